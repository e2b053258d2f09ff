"""The members of groups that are connected to this node, and their part in a reset.

A member notices the loss of its group only at its next heartbeat. Until then it would process records that it cannot
commit, and get them again. So a reset first *dismisses* the members: their heartbeats make them join again, and their
joins wait. A member that joins has finished its records. After the reset, they enter their new groups.

| member | its heartbeat gets | reason |
|---|---|---|
| Java or librdkafka with an eager assignor | REBALANCE_IN_PROGRESS | it can commit, and then gives up its partitions |
| any other | UNKNOWN_MEMBER_ID | it may keep its positions during a rebalance |

A member has *ended* if it has left its group, or has closed its connection while no fault could be the cause.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Set
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, TypeAlias

from millstream.broker.client.client import Client
from millstream.broker.client.groups import find_group
from millstream.broker.extensions.faults.group_start import Reports, why_not_started
from millstream.broker.extensions.faults.holding import HEARTBEATS, wait_until_open
from millstream.broker.extensions.faults.injection import serve_request
from millstream.broker.extensions.faults.refusals import refusal
from millstream.broker.network import Api
from millstream.broker.request import RequestContext, Session
from millstream.protocol import ApiKey, ErrorCode, KafkaError

# How many members that have ended without leaving are remembered.
ENDED_MAX = 10_000
# For how long the first member is alone in a group of the consumer protocol. If librdkafka loses a partition within
# milliseconds, it goes on fetching it, and delivers those records when it gets the partition again.
FIRST_MEMBER_S = 0.3

_EAGER_ASSIGNORS = frozenset({"range", "roundrobin", "sticky"})
# After these errors, a client does not come back to this node by itself.
_REFUSALS = (ErrorCode.NOT_COORDINATOR, ErrorCode.GROUP_AUTHORIZATION_FAILED, ErrorCode.TOPIC_AUTHORIZATION_FAILED)

# The host and port of a client, and a group.
_Key: TypeAlias = tuple[str, int, str]


@dataclass(frozen=True, slots=True)
class Member:
    """`is_late` if a reset has waited in vain for it. No reset waits for it again before it joins."""

    group: str
    client_id: str
    member_id: str
    is_eager: bool = False
    is_joining: bool = False
    is_late: bool = False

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

    def apis(self, apis: Mapping[int, Api]) -> dict[int, Api]:
        """The same APIs, with handlers that note and dismiss members."""
        watched = apis.keys() & {ApiKey.JOIN_GROUP, ApiKey.HEARTBEAT, ApiKey.LEAVE_GROUP, *HEARTBEATS}
        return {**apis, **{key: replace(apis[key], handle=partial(self._handle, apis[key])) for key in watched}}

    def dismiss(self) -> None:
        self._may_join.clear()

    def admit(self) -> None:
        self._may_join.set()

    def give_up(self) -> None:
        """Wait no more for the members that have not asked to join."""
        self._members |= {key: replace(it, is_late=True) for key, it in self._members.items() if not it.is_joining}

    @property
    def awaited(self) -> list[Member]:
        return [each for each in self._members.values() if not each.is_late]

    @property
    def known(self) -> set[tuple[str, str]]:
        """The group and id of each member that is connected or has ended."""
        return {*self._ended, *((each.group, each.member_id) for each in self._members.values())}

    async def _handle(self, api: Api, services: Any, context: RequestContext, request: Any) -> Any:
        session, epoch = context.session, getattr(request, "member_epoch", None)
        key = session.client_host, session.client_port, request.group_id
        if api.key is ApiKey.LEAVE_GROUP or (epoch is not None and epoch < 0):
            self._end(key)
            return await serve_request(api, services, context, request)
        member = Member(request.group_id, session.client_id, request.member_id)
        if is_join := api.key is ApiKey.JOIN_GROUP or epoch == 0:
            is_eager = _is_eager(session, request)
            self._note(session, key, replace(member, is_eager=is_eager, is_joining=True))
            if not self._may_join.is_set():
                if api.key is ApiKey.JOIN_GROUP and request.member_id and not is_eager:
                    return refusal(api, request, ErrorCode.UNKNOWN_MEMBER_ID, context.api_version)
                await self._hold_join(api, request)
        try:
            response = await serve_request(api, services, context, request)
        except KafkaError as error:
            self._note_error(key, error.code)
            raise
        if response.error_code:
            self._note_error(key, response.error_code)
        elif is_join and key in self._members:
            member_id = response.member_id or request.member_id
            self._members[key] = replace(self._members[key], member_id=member_id, is_joining=False)
        elif not is_join:
            if key not in self._members:
                self._note(session, key, member)
            if not self._may_join.is_set():
                code = ErrorCode.REBALANCE_IN_PROGRESS if self._members[key].is_eager else ErrorCode.UNKNOWN_MEMBER_ID
                return refusal(api, request, code, context.api_version)
        return response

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
        self._members[key] = member
        session.when_disconnected((self, key), partial(self._disconnected, key))

    def _note_error(self, key: _Key, code: int) -> None:
        if code in _REFUSALS:
            self._members.pop(key, None)

    def _disconnected(self, key: _Key) -> None:
        if self._has_faults():
            self._members.pop(key, None)
        self._end(key)

    def _end(self, key: _Key) -> None:
        if (member := self._members.pop(key, None)) is not None:
            self._ended.append((member.group, member.member_id))


def _is_eager(session: Session, join: Any) -> bool:
    is_known = session.software.drops_positions_in_eager_rebalances
    return is_known and any(each.name in _EAGER_ASSIGNORS for each in getattr(join, "protocols", ()))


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
