"""What `millstream groups describe` says about the causes of a lag."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from itertools import islice

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.group_history import Recent
from millstream.broker.client.groups import GroupDescription, existing_partitions, missing_topics
from millstream.broker.client.offsets import committed_offsets, end_offsets, first_offsets
from millstream.broker.client.record_ages import waiting_records
from millstream.broker.client.share_groups import share_offsets
from millstream.broker.client.transactions import describe_transaction, list_transactions, open_transactions
from millstream.broker.health.groups import (
    NAMED_MAX,
    Cause,
    GroupFacts,
    Holder,
    deleted_unread,
    event_text,
    held_back,
    lag_causes,
    stuck_candidates,
)
from millstream.broker.tools.cli.output import say
from millstream.protocol import KafkaError, TopicPartition
from millstream.protocol.messages.groups import SHARE_PROTOCOL


@dataclass(frozen=True, slots=True)
class Explanation:
    """`recent` is None if the coordinator does not report the history of its groups."""

    causes: list[Cause]
    recent: Recent | None
    shows_history: bool

    def as_json(self) -> dict[str, object]:
        recent = {} if self.recent is None else asdict(self.recent)
        history = {key: recent.get(key) for key in ("rebalances", "timeouts")}
        return {"causes": [asdict(cause) for cause in self.causes], **history}

    def say(self) -> None:
        """Print to stderr, so that the table on stdout stays one. A group that keeps up needs no explanation."""
        for cause in self.causes:
            say(cause.text)
        if self.recent is not None and self.recent.rebalances and self.shows_history:
            say("Recent rebalances:")
            for event in self.recent.rebalances:
                say(f"  {event_text(event)}")


def explain(
    client: Client,
    group: GroupDescription,
    positions: Mapping[TopicPartition, int | None],
    lagging: Sequence[TopicPartition],
    *,
    is_paused: bool,
) -> Explanation:
    """Find the causes. `positions` has the committed offset of each partition of the group, or None."""
    has_leader = existing_partitions(client, positions)
    readable = [key for key in lagging if has_leader.get(key)]
    firsts = first_offsets(client, readable)
    # The ends come before the stable offsets. Otherwise records in between would seem to be held back.
    ends = end_offsets(client, readable)
    held = held_back(positions, firsts, end_offsets(client, readable, read_committed=True), ends)
    if deleted := deleted_unread(positions, firsts, ends):
        deleted = deleted_unread(_current_positions(client, group), firsts, ends)
    facts = GroupFacts(
        state=group.state,
        is_shared=group.protocol_type == SHARE_PROTOCOL,
        assignments=[member.assignment for member in group.members],
        lagging=lagging,
        leaderless=sorted(key for key, is_led in has_leader.items() if not is_led),
        held_back=held,
        holders=_holders(client, {key: each.stable_offset for key, each in islice(held.items(), NAMED_MAX)}),
        recent=group.recent or Recent(),
        deleted=deleted,
        missing_topics=missing_topics(client, group.subscribed - {topic for topic, _ in has_leader}),
        name=group.group,
        is_paused=is_paused,
    )
    facts = replace(facts, waiting_records=waiting_records(client, stuck_candidates(facts, positions), ends))
    causes = lag_causes(facts)
    return Explanation(causes, group.recent, bool(causes or lagging) and not is_paused)


def _current_positions(client: Client, group: GroupDescription) -> Mapping[TopicPartition, int | None]:
    if group.protocol_type == SHARE_PROTOCOL:
        return {key: each.start for key, each in share_offsets(client, group.group).items()}
    return committed_offsets(client, group.group)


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
        for listed in list_transactions(client, producer_ids={*producer_ids.values()}) if producer_ids else ():
            described = describe_transaction(client, listed.transactional_id)
            open_ms = max(0, round(time.time() * 1000) - described.state.transaction_start_time_ms)
            holder = Holder(listed.transactional_id, open_ms, described.state.transaction_timeout_ms)
            holders |= {key: holder for key in described.partitions if producer_ids.get(key) == listed.producer_id}
    return holders
