"""The members of groups that are connected to this node, and their part in a reset.

A member notices the loss of its group only at its next heartbeat. Until then it would process records that it cannot
commit, and get them again. So a reset first *dismisses* the members: their heartbeats make them join again, and their
joins wait. A member that joins has finished its records. After the reset, they enter their new groups.

| member | its heartbeat gets | reason |
|---|---|---|
| Java or librdkafka with an eager assignor | REBALANCE_IN_PROGRESS | it can commit, and then gives up its partitions |
| any other | UNKNOWN_MEMBER_ID | it may keep its positions during a rebalance |

A member has *ended* if it has left its group, or has closed its connection while no fault could be the cause. The reset
can be the cause, too: in the newer protocols, librdkafka closes a connection whose join has waited for one heartbeat
interval. Such a member is *returning*, and the reset waits for its next connection as for a busy member.

A member is *late* if it does not react in time. Its test has not closed it, or it polls only later, or it is very busy.
The broker cannot tell these apart, so the reset removes the member, and goes on. If it returns, the next test may
already have written records. So OffsetFetch sends it to the first record, unless its group has committed an offset.
Before it joins again, it may commit the records that kept it busy. An error would end many applications, so that commit
succeeds. It is not stored, just as the reset has deleted the earlier ones.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping, Set
from dataclasses import dataclass, replace
from functools import partial
from math import inf
from typing import Any, TypeAlias

from millstream.broker.client.client import Client
from millstream.broker.client.groups import find_group, remove_members
from millstream.broker.extensions.faults.group_start import Reports, why_not_started
from millstream.broker.extensions.faults.holding import HEARTBEATS, wait_until_open
from millstream.broker.extensions.faults.injection import serve_request
from millstream.broker.extensions.faults.refusals import refusal
from millstream.broker.metadata import MetadataImage
from millstream.broker.network import Api
from millstream.broker.network.request import RequestContext, Session
from millstream.broker.platform.real_time import monotonic_s
from millstream.protocol import ApiKey, ErrorCode, KafkaError, TopicIdPartition

# How many members that have ended without leaving are remembered.
ENDED_MAX = 10_000
# For how long the first member is alone in a group of the consumer protocol. If librdkafka loses a partition within
# milliseconds, it goes on fetching it, and delivers those records when it gets the partition again.
FIRST_MEMBER_S = 0.3
# For how long a member may be busy without polling, before it is late.
BUSY_S_MAX = 6.0
# The least time that a member has after the heartbeat that dismisses it.
REACTION_S = 2.0
# The default time between two heartbeats in the classic protocol.
USUAL_INTERVAL_S = 3.0

_EAGER_ASSIGNORS = frozenset({"range", "roundrobin", "sticky"})
# After these errors, a client does not come back to this node by itself.
_REFUSALS = (ErrorCode.NOT_COORDINATOR, ErrorCode.GROUP_AUTHORIZATION_FAILED, ErrorCode.TOPIC_AUTHORIZATION_FAILED)

# The host and port of a client, and a group.
_Key: TypeAlias = tuple[str, int, str]


@dataclass(slots=True)
class Member:
    """A member on one connection. Times are those of the monotonic clock.

    It sends its next heartbeat by `heartbeat_due_s`. `asked_s` is the time of the response that it must poll for: a
    dismissal, or an assignment. It `has_started` when it has asked for the offsets of its partitions. It `may_time_out`
    from the moment that a reset holds its join until its next heartbeat."""

    group: str
    client_id: str
    member_id: str
    interval_s: float = USUAL_INTERVAL_S
    heartbeat_due_s: float = 0.0
    asked_s: float | None = None
    is_eager: bool = False
    is_joining: bool = False
    is_late: bool = False
    has_started: bool = False
    may_time_out: bool = False
    is_returning: bool = False

    def __str__(self) -> str:
        return f"member {self.member_id or 'without an id'} (client id {self.client_id}) of group {self.group}"


class OpenMembers:
    """The members on the connections of one node. `has_faults` tells whether fault rules exist."""

    def __init__(self, has_faults: Callable[[], bool]) -> None:
        self._has_faults = has_faults
        self._members: dict[_Key, Member] = {}
        self._ended: deque[tuple[str, str]] = deque(maxlen=ENDED_MAX)
        self._may_join = asyncio.Event()
        self._may_join.set()
        self._dismissed_s = 0.0
        # The members that were late for the last reset, also if they have joined since.
        self._latecomers: set[_Key] = set()
        # Where the partitions of kept topics began after the last reset. All others began at 0.
        self.first_offsets: Mapping[TopicIdPartition, int] = {}

    def apis(self, apis: Mapping[int, Api]) -> dict[int, Api]:
        """The same APIs, with handlers that note and dismiss members."""
        handlers = dict.fromkeys((ApiKey.JOIN_GROUP, ApiKey.HEARTBEAT, ApiKey.LEAVE_GROUP, *HEARTBEATS), self._handle)
        handlers |= {ApiKey.OFFSET_FETCH: self._fetch_offsets, ApiKey.OFFSET_COMMIT: self._commit}
        watched = handlers.keys() & apis.keys()
        return {**apis, **{key: replace(apis[key], handle=partial(handlers[key], apis[key])) for key in watched}}

    def dismiss(self) -> None:
        if self._may_join.is_set():  # the last reset has waited for all that it had disconnected
            self.give_up([each for each in self.awaited if each.is_returning])
        self._may_join.clear()
        self._dismissed_s = monotonic_s()
        for member in self.awaited:
            member.asked_s = None

    def admit(self) -> None:
        self._may_join.set()
        for member in self._members.values():
            if member.is_returning:
                member.asked_s = monotonic_s()

    def give_up(self, members: Collection[Member]) -> None:
        """Wait no more for these members, until they join."""
        for key, member in list(self._members.items()):
            if member not in members:
                continue
            if member.is_returning:
                self._end(key)
            else:
                member.is_late = True
                self._latecomers.add(key)

    @property
    def awaited(self) -> list[Member]:
        return [each for each in self._members.values() if not each.is_late]

    @property
    def expected_to_join(self) -> list[Member]:
        """The dismissed members that have not asked to join, and still have time for it."""
        now_s, busy_until_s = monotonic_s(), self._dismissed_s + BUSY_S_MAX
        return [
            each
            for each in self.awaited
            if not each.is_joining and now_s < max(busy_until_s, (each.asked_s or each.heartbeat_due_s) + REACTION_S)
        ]

    @property
    def idle(self) -> list[Member]:
        """The members that have joined in the background, but do not poll for the result."""
        overdue_s = monotonic_s() - BUSY_S_MAX
        return [each for each in self.awaited if not each.has_started and (each.asked_s or inf) < overdue_s]

    @property
    def known(self) -> set[tuple[str, str]]:
        """The group and id of each member that is connected or has ended."""
        return {*self._ended, *((each.group, each.member_id) for each in self._members.values())}

    async def _handle(self, api: Api, services: Any, context: RequestContext, request: Any) -> Any:
        session, epoch = context.session, getattr(request, "member_epoch", None)
        key = session.client_host, session.client_port, request.group_id
        if api.key is ApiKey.LEAVE_GROUP or (epoch is not None and epoch < 0):
            self._end(key)
            self._latecomers.discard(key)
            return await serve_request(api, services, context, request)
        if is_join := api.key is ApiKey.JOIN_GROUP or epoch == 0:
            member = self._note_join(session, key, request)
            if not self._may_join.is_set():
                if api.key is ApiKey.JOIN_GROUP and request.member_id and not member.is_eager:
                    member.asked_s = monotonic_s()
                    return refusal(api, request, ErrorCode.UNKNOWN_MEMBER_ID, context.api_version)
                member.may_time_out = api.key in HEARTBEATS
                await self._hold_join(api, request)
        try:
            response = await serve_request(api, services, context, request)
        except KafkaError as error:
            self._note_error(key, error.code)
            raise
        if response.error_code:
            self._note_error(key, response.error_code)
            return response
        if key not in self._members and not is_join:
            self._note(session, key, Member(request.group_id, session.client_id, request.member_id))
        if key in self._members:
            member = self._members[key]
            member.may_time_out &= is_join
            member.interval_s = getattr(response, "heartbeat_interval_ms", 0) / 1000 or member.interval_s
            member.heartbeat_due_s = monotonic_s() + member.interval_s
            if is_join:
                member.member_id, member.is_joining = response.member_id or request.member_id, False
            elif not self._may_join.is_set():
                member.asked_s = member.asked_s or monotonic_s()
                code = ErrorCode.REBALANCE_IN_PROGRESS if member.is_eager else ErrorCode.UNKNOWN_MEMBER_ID
                return refusal(api, request, code, context.api_version)
            if self._may_join.is_set() and _has_assignment(api, response):
                member.asked_s = monotonic_s()
        return response

    def _note_join(self, session: Session, key: _Key, join: Any) -> Member:
        member = Member(join.group_id, session.client_id, join.member_id, is_eager=_is_eager(session, join))
        member.is_joining = True
        # Kafka asks for three heartbeats or more in each session.
        member.interval_s = max(getattr(join, "session_timeout_ms", 0) / 3000, USUAL_INTERVAL_S)
        if not self._may_join.is_set():
            self._latecomers.discard(key)
        elif (former := self._members.get(key)) is not None and former.member_id == join.member_id:
            member.has_started = former.has_started
        self._note(session, key, member)
        return member

    async def _commit(self, api: Api, services: Any, context: RequestContext, request: Any) -> Any:
        member = self._members.get((context.session.client_host, context.session.client_port, request.group_id))
        if member is not None and member.is_late:
            return refusal(api, request, ErrorCode.NONE, context.api_version)
        return await serve_request(api, services, context, request)

    async def _fetch_offsets(self, api: Api, services: Any, context: RequestContext, request: Any) -> Any:
        response = await serve_request(api, services, context, request)
        answers = {each.group_id: each.topics for each in response.groups} or {request.group_id: response.topics}
        for group, topics in answers.items():
            key = context.session.client_host, context.session.client_port, group
            if key in self._members:
                self._members[key].has_started = True
            if key in self._latecomers:
                self._begin_at_first_records(services.metadata.image, topics)
        return response

    def _begin_at_first_records(self, image: MetadataImage, topics: Iterable[Any]) -> None:
        for answer in topics:
            topic = image.topics_by_name.get(answer.name) if answer.name else image.topics_by_id.get(answer.topic_id)
            for each in answer.partitions:
                if topic is not None and each.committed_offset < 0 and not each.error_code:
                    each.committed_offset = self.first_offsets.get((topic.topic_id, each.partition_index), 0)

    async def _hold_join(self, api: Api, request: Any) -> None:
        is_first = sum(each.is_joining and each.group == request.group_id for each in self._members.values()) == 1
        await wait_until_open(self._may_join)
        if api.key is ApiKey.JOIN_GROUP:
            request.member_id = ""  # librdkafka would pause for seconds after UNKNOWN_MEMBER_ID
        elif api.key is ApiKey.CONSUMER_GROUP_HEARTBEAT and not is_first:
            await asyncio.sleep(FIRST_MEMBER_S)

    def _note(self, session: Session, key: _Key, member: Member) -> None:
        if key in self._members and self._members[key].member_id != member.member_id:
            self._end(key)
        for former_key, former in list(self._members.items()):
            if former.is_returning and (former.group, former.member_id) == (member.group, member.member_id):
                del self._members[former_key]
        self._members[key] = member
        session.when_disconnected((self, key), partial(self._disconnected, key))

    def _note_error(self, key: _Key, code: int) -> None:
        if code in _REFUSALS:
            self._members.pop(key, None)
        elif (member := self._members.get(key)) is not None:
            member.asked_s = member.asked_s or monotonic_s()

    def _disconnected(self, key: _Key) -> None:
        self._latecomers.discard(key)
        if self._has_faults():
            self._members.pop(key, None)
        elif (member := self._members.get(key)) is not None and member.may_time_out:
            member.is_returning = member.is_joining = True
            member.asked_s = monotonic_s()
        else:
            self._end(key)

    def _end(self, key: _Key) -> None:
        if (member := self._members.pop(key, None)) is not None:
            self._ended.append((member.group, member.member_id))


def _is_eager(session: Session, join: Any) -> bool:
    is_known = session.software.drops_positions_in_eager_rebalances
    return is_known and any(each.name in _EAGER_ASSIGNORS for each in getattr(join, "protocols", ()))


def _has_assignment(api: Api, response: Any) -> bool:
    """Whether the member must poll after this response. A share group begins without its members (node_reset.py)."""
    if api.key is ApiKey.CONSUMER_GROUP_HEARTBEAT:
        return response.assignment is not None and bool(response.assignment.topic_partitions)
    return api.key is ApiKey.JOIN_GROUP


def has_absent_members(client: Client, groups: Iterable[str], known: Set[tuple[str, str]]) -> bool:
    """Whether a member may be about to connect, for example because its coordinator has restarted."""
    found = filter(None, (find_group(client, name) for name in groups))
    return any((group.group, each.member_id) not in known for group in found for each in group.members)


def not_reading(client: Client, members: Iterable[Member], reports: Reports) -> dict[str, str]:
    """The members that could miss a record that is written now, or get it twice. Returns the reason for each."""
    by_group: dict[str, list[Member]] = {}
    for member in members:
        by_group.setdefault(member.group, []).append(member)
    reasons: dict[str, str] = {}
    for name, expected in by_group.items():
        group = find_group(client, name)
        present = {each.member_id for each in group.members} if group else set()
        missing = [each for each in expected if each.is_joining or each.member_id not in present]
        if group is None or missing:
            reasons |= dict.fromkeys(map(str, missing), "has not joined again")
        elif reason := why_not_started(client, group, reports):
            reasons |= dict.fromkeys(map(str, expected), f"has joined again, but the group is not ready: {reason}")
    return reasons


def remove_from_groups(client: Client, members: Iterable[Member]) -> None:
    """Free the partitions of these members for the consumers of the next test."""
    for member in members:
        group = find_group(client, member.group)
        if found := [each for each in (group.members if group else ()) if each.member_id == member.member_id]:
            remove_members(client, member.group, found)
