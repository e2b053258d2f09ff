"""Asks a cluster for the facts from which `health/groups.py` derives the causes of a lag."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import islice

from millstream.broker.client.client import Client, partitions_in
from millstream.broker.client.connected_clients import throttled_clients
from millstream.broker.client.errors import ClientError
from millstream.broker.client.groups import GroupDescription, existing_partitions, missing_topics
from millstream.broker.client.offsets import committed_offsets, end_offsets, first_offsets
from millstream.broker.client.record_ages import waiting_records
from millstream.broker.client.share_groups import share_offsets
from millstream.broker.client.transactions import coordinated_transactions, open_transactions
from millstream.broker.health.groups import (
    NAMED_MAX,
    Cause,
    GroupFacts,
    Holder,
    deleted_unread,
    held_back,
    lag_causes,
    stuck_candidates,
)
from millstream.broker.security import QuotaKey
from millstream.broker.wire.group_history import Recent
from millstream.protocol import KafkaError, TopicPartition
from millstream.protocol.messages.groups import SHARE_PROTOCOL

_READING_QUOTAS = {QuotaKey.CONSUMER_BYTE_RATE, QuotaKey.REQUEST_PERCENTAGE}


def find_causes(
    client: Client,
    group: GroupDescription,
    positions: Mapping[TopicPartition, int | None],
    lagging: Sequence[TopicPartition],
    *,
    is_paused: bool,
    may_read: Callable[[str], bool] = lambda _: True,
    refusal: type[Exception] = ClientError,
) -> list[Cause]:
    """`positions` has the committed offset of each partition of the group, or None.

    Producers and records are only looked up in the topics that the caller `may_read`. `refusal` is what the client
    raises if a quota forbids the reading."""
    has_leader = existing_partitions(client, positions)
    readable = [key for key in lagging if has_leader.get(key)]
    firsts = first_offsets(client, readable)
    # The ends come before the stable offsets. Otherwise records in between would seem to be held back.
    ends = end_offsets(client, readable)
    held = held_back(positions, firsts, end_offsets(client, readable, read_committed=True), ends)
    if deleted := deleted_unread(positions, firsts, ends):
        deleted = deleted_unread(_current_positions(client, group), firsts, ends)
    stable = {key: each.stable_offset for key, each in islice(held.items(), NAMED_MAX) if may_read(key[0])}
    facts = GroupFacts(
        state=group.state,
        is_shared=group.protocol_type == SHARE_PROTOCOL,
        assignments=[member.assignment for member in group.members],
        lagging=lagging,
        leaderless=sorted(key for key, is_led in has_leader.items() if not is_led),
        held_back=held,
        holders=_holders(client, stable),
        recent=group.recent or Recent(),
        deleted=deleted,
        missing_topics=missing_topics(client, group.subscribed - {topic for topic, _ in has_leader}),
        name=group.group,
        is_paused=is_paused,
    )
    with suppress(refusal, ClientError, KafkaError):
        facts = replace(facts, quotas=_quotas(client, group, readable))
    waiting = {key: at for key, at in stuck_candidates(facts, positions).items() if may_read(key[0])}
    with suppress(refusal):
        facts = replace(facts, waiting_records=waiting_records(client, waiting, ends))
    return lag_causes(facts)


def _current_positions(client: Client, group: GroupDescription) -> Mapping[TopicPartition, int | None]:
    if group.protocol_type == SHARE_PROTOCOL:
        return {key: each.start for key, each in share_offsets(client, group.group).items()}
    return committed_offsets(client, group.group)


def _quotas(client: Client, group: GroupDescription, lagging: Sequence[TopicPartition]) -> dict[str, str]:
    """The quotas with which the leaders of the `lagging` partitions throttle members, by client id."""
    members = {(member.client_id, member.host.removeprefix("/")) for member in group.members}
    if not members or not lagging:
        return {}
    partitions = partitions_in(client.topics(sorted({topic for topic, _ in lagging})))
    leaders = {partitions[key].leader_id for key in lagging if key in partitions}
    quotas = {}
    for row in throttled_clients(client, sorted(leader for leader in leaders if leader >= 0)):
        if (row.client_id, row.host) in members and row.quotas.keys() & _READING_QUOTAS:
            quotas[row.client_id or ""] = row.quotas_text
    return dict(sorted(quotas.items()))


def _holders(client: Client, stable_offsets: Mapping[TopicPartition, int]) -> dict[TopicPartition, Holder]:
    """The transactions that begin at these offsets."""
    holders: dict[TopicPartition, Holder] = {}
    # These requests need more permissions than a group, and brokers before Kafka 3.0 lack them. The cause is then named
    # without its producer.
    with suppress(KafkaError, ClientError):
        producer_ids = {
            (each.topic, each.partition): each.producer.producer_id
            for each in open_transactions(client, list(stable_offsets))
            if each.producer.current_txn_start_offset == stable_offsets[each.topic, each.partition]
        }
        known = coordinated_transactions(client, set(producer_ids.values())) if producer_ids else {}
        for key, producer_id in producer_ids.items():
            if state := known.get((producer_id, *key)):
                open_ms = max(0, round(time.time() * 1000) - state.transaction_start_time_ms)
                holders[key] = Holder(state.transactional_id, open_ms, state.transaction_timeout_ms)
    return holders
