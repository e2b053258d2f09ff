"""Notes when the consumers of a test get partitions, and when they begin to read them.

A member looks up where it begins only after its group is stable. With `auto.offset.reset=latest`, it never gets the
records that were written in between. So `Cluster.wait_for_group` and a reset compare these times of all nodes
(group_start.py). The nodes of a test run on one machine, and have the same monotonic clock.

| what | is noted at |
|---|---|
| a classic member gets partitions | its JoinGroup request, except for the partitions that it keeps |
| the same, if it may be aiokafka | its next OffsetFetch: until then, it reads as in the last generation |
| another member gets partitions | the first ConsumerGroupHeartbeat response that has them |
| a connection starts to read a partition | its last ListOffsets response, once it has fetched the partition |

A member may need no ListOffsets: it seeks to an offset, or keeps its position like kafka-python. But a Fetch alone
proves little, because aiokafka goes on with its old positions during a rebalance. So each Fetch counts as a start that
was `LOOKUP_S` earlier. A first Fetch with an invalid offset counts as none, which is noted as 0.

If its event loop stood still during a reset, aiokafka sends a Fetch with its old positions beside the heartbeat that
dismisses it. It would deliver those records twice, so its connections get none for `REJOIN_S`.

All notes of a connection end with that connection.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, TypeAlias

from millstream.broker.extensions.faults.injection import FULL, serve_request
from millstream.broker.network import Api, Connection
from millstream.broker.network.request import RequestContext, Session
from millstream.broker.platform.real_time import monotonic_s
from millstream.protocol import ApiKey, ProtocolError, TopicPartition, decode
from millstream.protocol.fetch_bytes import SplitFetch, fetch_layout
from millstream.protocol.messages.consumer_protocol import ConsumerProtocolSubscription, decode_embedded
from millstream.protocol.messages.fetch import FetchRequest, FetchResponse

# The time that a new member gets for its start, before a Fetch without ListOffsets can stand for it.
LOOKUP_S = 1.5
# How long after its JoinGroup a member that may be aiokafka gets its partitions, if it sends no OffsetFetch.
OFFSET_FETCH_S = 1.0
# A connection stood still during a reset if it sent no Fetch for so long before the end of the reset.
STALL_S = 3.0
# The time that its member then gets to join again, and the wait of each Fetch meanwhile.
REJOIN_S, EMPTY_FETCH_S = 2.0, 0.05

_Times: TypeAlias = dict[TopicPartition, float]


@dataclass(slots=True)
class _Member:
    """`joined_s` is 0 unless the member is classic. `owned_s` has the time since which it owns a partition.

    `confirmed` are the partitions that a member of the consumer protocol has last reported as its own, if it has."""

    member_id: str
    joined_s: float
    owned_s: _Times
    awaits_offsets: bool = False
    confirmed: set[TopicPartition] | None = None

    def disputed(self) -> list[TopicPartition]:
        """Java's client can take up an assignment after the next one has arrived, and then reads another's records."""
        return [] if self.confirmed is None else list(self.confirmed ^ self.owned_s.keys())


@dataclass(slots=True)
class _Notes:
    client_id: str
    members: dict[str, _Member] = field(default_factory=dict)
    looked_up_s: _Times = field(default_factory=dict)
    started_s: _Times = field(default_factory=dict)
    # The partitions and the time of the last Fetch.
    fetched: set[TopicPartition] = field(default_factory=set)
    fetched_s: float = 0.0
    # Until then, a connection that stood still during a reset gets no records.
    rejoined_s: float = 0.0

    def starts(self) -> _Times:
        started_s = {key: max(time_s, self.looked_up_s.get(key, 0.0)) for key, time_s in self.started_s.items()}
        reading = [key for key in self.fetched if started_s[key]]
        return started_s | {key: max(started_s[key], self.fetched_s - LOOKUP_S) for key in reading}


class ConsumerStarts:
    """The notes of one node."""

    def __init__(self) -> None:
        self._connections: dict[tuple[str, int], _Notes] = {}
        self._reset_s = 0.0

    def note_reset(self) -> None:
        """Call it at the end of a reset."""
        self._reset_s = monotonic_s()

    def apis(self, apis: Mapping[int, Api]) -> dict[int, Api]:
        """The same APIs, with handlers that take notes."""
        watchers = {
            ApiKey.JOIN_GROUP: self._join,
            ApiKey.CONSUMER_GROUP_HEARTBEAT: self._heartbeat,
            ApiKey.OFFSET_FETCH: self._offset_fetch,
            ApiKey.LIST_OFFSETS: self._list_offsets,
            ApiKey.FETCH: self._fetch,
        }
        watched = dict(apis)
        for key in watchers.keys() & apis.keys():
            watched[key] = replace(apis[key], handle=partial(_handle, apis[key], watchers[key]))
        if (fetch := watched.get(ApiKey.FETCH)) is not None and fetch.begin_fast is not None:
            watched[ApiKey.FETCH] = replace(fetch, begin_fast=partial(self._repeated_fetch, fetch.begin_fast))
        return watched

    def as_json(self) -> dict[str, object]:
        """The answer to GET /consumers."""
        every = self._connections.values()
        return {
            "members": [
                (group, notes.client_id, member.member_id, member.joined_s, _rows(member.owned_s))
                for notes in every
                for group, member in notes.members.items()
            ],
            "disputed": [
                (group, *key) for notes in every for group, member in notes.members.items() for key in member.disputed()
            ],
            "starts": [(notes.client_id, _rows(notes.starts())) for notes in every if notes.started_s],
        }

    def _join(self, api: Api, services: Any, context: RequestContext, request: Any) -> Any:
        kept: list[TopicPartition] = []
        for protocol in request.protocols[:1]:
            with suppress(ProtocolError):  # groups of Kafka Connect have another format
                owned = decode_embedded(ConsumerProtocolSubscription, protocol.metadata).owned_partitions
                kept = [(each.topic, index) for each in owned for index in each.partitions]
        member = _Member(request.member_id, monotonic_s(), dict.fromkeys(kept, 0.0))
        if context.session.software.reads_old_positions_until_offset_fetch:
            member.joined_s += OFFSET_FETCH_S
            member.awaits_offsets = True
        self._notes(context.session).members[request.group_id] = member
        return api.handle(services, context, request)

    def _offset_fetch(self, api: Api, services: Any, context: RequestContext, request: Any) -> Any:
        for member in self._notes(context.session).members.values():
            if member.awaits_offsets:
                member.joined_s, member.awaits_offsets = monotonic_s(), False
        return api.handle(services, context, request)

    async def _heartbeat(self, api: Api, services: Any, context: RequestContext, request: Any) -> Any:
        members = self._notes(context.session).members
        response = await serve_request(api, services, context, request)
        if not response.error_code and response.assignment is not None:
            if request.member_epoch > 0 and request.group_id in members:
                former = members[request.group_id].owned_s
            else:  # the member is new, or has a new connection
                former = dict.fromkeys(_assigned(services, request.topic_partitions or ()), 0.0)
            now_s = monotonic_s()
            owned_s = {key: former.get(key, now_s) for key in _assigned(services, response.assignment.topic_partitions)}
            confirmed = members[request.group_id].confirmed if request.group_id in members else None
            member_id = response.member_id or request.member_id
            members[request.group_id] = _Member(member_id, 0.0, owned_s, confirmed=confirmed)
        if not response.error_code and request.topic_partitions is not None and request.group_id in members:
            members[request.group_id].confirmed = set(_assigned(services, request.topic_partitions))
        return response

    async def _list_offsets(self, api: Api, services: Any, context: RequestContext, request: Any) -> Any:
        looked_up_s = self._notes(context.session).looked_up_s
        response = await serve_request(api, services, context, request)
        for topic in response.topics:
            for each in topic.partitions:
                if not each.error_code:
                    looked_up_s[topic.name, each.partition_index] = monotonic_s()
        return response

    def _fetch(self, api: Api, services: Any, context: RequestContext, request: Any) -> Any:
        if self._has_stalled(context.session):
            return _no_records()
        notes = self._notes(context.session)
        with suppress(ProtocolError):  # the handler reports it
            named = set(_existing(services, _fetched(context.api_version, request)))
            if isinstance(request, SplitFetch) or request.session_epoch <= FULL:
                notes.fetched = named
            else:
                forgotten = ((each.topic or each.topic_id, each.partitions) for each in request.forgotten_topics_data)
                notes.fetched = notes.fetched.difference(_existing(services, forgotten)) | named
            notes.fetched_s = monotonic_s()
            if new := named - notes.started_s.keys():
                valid = set(_existing(services, _with_valid_offsets(services, context.api_version, request)))
                notes.started_s.update({key: notes.fetched_s - LOOKUP_S if key in valid else 0.0 for key in new})
        return api.handle(services, context, request)

    def _has_stalled(self, session: Session) -> bool:
        """Whether this may be aiokafka with its positions from before a reset."""
        if not session.software.reads_old_positions_until_offset_fetch:
            return False
        notes, now_s = self._notes(session), monotonic_s()
        if 0 < notes.fetched_s < self._reset_s - STALL_S:
            notes.fetched_s, notes.rejoined_s = now_s, now_s + REJOIN_S
        return now_s < notes.rejoined_s

    def _repeated_fetch(self, begin_fast: Any, services: Any, connection: Connection, *arguments: Any) -> Any:
        """The fast path serves only a Fetch that has the same partitions as the last one."""
        pending = None if self._has_stalled(connection.session) else begin_fast(services, connection, *arguments)
        if pending is not None:
            self._notes(connection.session).fetched_s = monotonic_s()
        return pending

    def _notes(self, session: Session) -> _Notes:
        key = session.client_host, session.client_port
        if key not in self._connections:
            self._connections[key] = _Notes(session.client_id)
            session.when_disconnected(self, lambda: self._connections.pop(key, None))
        return self._connections[key]


def _handle(api: Api, watch: Any, services: Any, context: RequestContext, request: Any) -> Any:
    if context.session.is_internal or context.session.software.is_millstream:
        return api.handle(services, context, request)
    return watch(api, services, context, request)


async def _no_records() -> FetchResponse:
    await asyncio.sleep(EMPTY_FETCH_S)
    return FetchResponse()


def _fetched(version: int, request: Any) -> Iterator[tuple[str | bytes, Iterable[int]]]:
    """The name or id of each topic of a Fetch request, with the indexes of its partitions."""
    if not isinstance(request, SplitFetch):
        yield from ((it.topic or it.topic_id, [each.partition for each in it.partitions]) for it in request.topics)
        return
    layout = fetch_layout(version)
    for head, partitions in filter(None, map(layout.split_topic, request.topics)):
        yield layout.name_of(head), [int.from_bytes(each[:4]) for each in partitions]


def _with_valid_offsets(services: Any, version: int, request: Any) -> Iterator[tuple[str | bytes, Iterable[int]]]:
    """Like `_fetched`, without the partitions for which the consumer must look up another offset or leader."""
    decoded = decode(FetchRequest, version, request.body) if isinstance(request, SplitFetch) else request
    table = services.partitions
    for topic in decoded.topics:
        for each in topic.partitions:
            index = each.partition
            found = table.find(topic.topic, index) if topic.topic else table.find_by_id(topic.topic_id, index)
            if found and found.is_leader and found.log_start_offset <= each.fetch_offset <= found.log.log_end_offset:
                yield topic.topic or topic.topic_id, [index]


def _assigned(services: Any, topics: Iterable[Any]) -> Iterator[TopicPartition]:
    return _existing(services, ((each.topic_id, each.partitions) for each in topics))


def _existing(services: Any, topics: Iterable[tuple[str | bytes, Iterable[int]]]) -> Iterator[TopicPartition]:
    image = services.metadata.image
    for name_or_id, indexes in topics:
        topic = (image.topics_by_name if isinstance(name_or_id, str) else image.topics_by_id).get(name_or_id)
        if topic is not None:
            yield from ((topic.name, index) for index in indexes if 0 <= index < len(topic.partitions))


def _rows(times: _Times) -> list[tuple[str, int, float]]:
    return [(*key, time_s) for key, time_s in times.items()]
