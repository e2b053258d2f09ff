"""Share sessions: the partitions from which a member of a share group reads on this broker, and its acknowledgements.

| epoch of the request | ShareFetch | ShareAcknowledge |
|---|---|---|
| 0 | begins a session | INVALID_SHARE_SESSION_EPOCH |
| the expected one | changes the partitions of the session | continues it |
| -1 | ends the session | ends the session |

The next request has the following epoch.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol, TypeAlias

from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.fetching import News
from millstream.broker.network.request import Session
from millstream.broker.partition import Partition
from millstream.broker.share_coordinator.records import SharePartitionId
from millstream.broker.share_partitions.record_locks import REJECT, RENEW, Acknowledgement
from millstream.broker.share_partitions.share_partition import SharePartition
from millstream.broker.share_partitions.table import SharePartitionTable
from millstream.broker.share_partitions.watch import ShareWatch
from millstream.protocol import TopicIdPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages import share_fetch
from millstream.protocol.messages.fetch import EPOCH_MAX, FINAL_EPOCH, INITIAL_EPOCH

MEMBER_ID_LENGTH_MAX = 36
# How many partitions of one request store their acknowledgements at the same time.
PARTITIONS_AT_ONCE = 50

# The result for one partition. None if it was successful.
Outcome: TypeAlias = KafkaError | None
Batches: TypeAlias = Sequence[share_fetch.AcknowledgementBatch]
# The first version of ShareFetch and ShareAcknowledge in which members may renew locks.
RENEW_MIN_VERSION = 2
# The maximum number of partitions in all sessions together. The cluster does not bound it, because clients can
# name partitions that do not exist.
PARTITIONS_MAX = 1_000_000
# A session may always have this many partitions, even if all sessions together have reached PARTITIONS_MAX.
PARTITIONS_FREE = 1000


@dataclass(eq=False, slots=True)
class ShareSession:
    """The share session of one member.

    `epoch` is the session epoch that its next request must have. `partitions` is used as an ordered set."""

    group_id: str
    member_id: str
    partitions: dict[TopicIdPartition, None]
    # The client connection that began this share session. The session ends when the connection closes.
    connection: Session
    epoch: int = 1
    has_ended: bool = False
    # The partitions that the last request has added. Its response lists them, even without records or errors.
    added: Collection[TopicIdPartition] = ()
    # The partitions that a fetch reads: all but those whose records are finished.
    news: News[TopicIdPartition] = field(default_factory=News)
    watches: dict[TopicIdPartition, ShareWatch] = field(default_factory=dict)
    _permissions: object = None

    def __post_init__(self) -> None:
        self.news.update(self.partitions)

    def in_turn(self, permissions: object = None) -> list[TopicIdPartition]:
        """The partitions with news, or all if the member's `permissions` have changed.

        Each request starts with another one, so that all of them are read equally often."""
        if permissions != self._permissions:
            self._permissions = permissions
            self.news.update(self.partitions)
        partitions = list(self.news)
        begin = self.epoch % len(partitions) if partitions else 0
        return partitions[begin:] + partitions[:begin]

    def watch(self, key: TopicIdPartition, share_partition: SharePartition) -> None:
        if (former := self.watches.get(key)) is not None:
            former.stop()
        if key in self.partitions:
            self.watches[key] = ShareWatch(share_partition, key, self.news)

    def found_topics(self) -> set[bytes]:
        return {topic_id for topic_id, _ in self.watches}

    def forget(self, key: TopicIdPartition) -> None:
        self.partitions.pop(key, None)
        self.news.pop(key, None)
        if (watch := self.watches.pop(key, None)) is not None:
            watch.stop()

    def end(self) -> None:
        self.has_ended = True
        watches, self.watches = self.watches, {}
        for watch in watches.values():
            watch.partition_changed()  # this also ends a fetch that waits


class ShareSessions:
    """All share sessions of this broker.

    `on_ended(session)` is called when a session ends, however it ends, but not if another one replaces it."""

    def __init__(self, sessions_max: int, on_ended: Callable[[ShareSession], None]) -> None:
        self._sessions_max = sessions_max
        self._on_ended = on_ended
        self._sessions: dict[tuple[str, str], ShareSession] = {}
        self._counts_by_group: Counter[str] = Counter()

    def __len__(self) -> int:
        return len(self._sessions)

    def has_group(self, group_id: str) -> bool:
        return group_id in self._counts_by_group

    def begin(
        self, group_id: str, member_id: str, partitions: Iterable[TopicIdPartition], connection: Session
    ) -> ShareSession:
        """Begin a session, which replaces the member's former one. Raises SHARE_SESSION_LIMIT_REACHED.

        If the member has a new connection, the former session ends, although its connection may still seem to be
        open. On the same connection, the member keeps its records."""
        key = (group_id, member_id)
        former = self._sessions.get(key)
        if former is not None and former.connection is not connection:
            self.end(former)
        if key not in self._sessions and len(self._sessions) >= self._sessions_max:
            raise KafkaError(ErrorCode.SHARE_SESSION_LIMIT_REACHED, "group.share.max.share.sessions is reached")
        named = dict.fromkeys(partitions)
        if len(named) > PARTITIONS_FREE and self._partition_count + len(named) > PARTITIONS_MAX:
            raise _too_many_partitions()
        if former is not None:
            former.end()
        if key not in self._sessions:
            self._counts_by_group[group_id] += 1
        session = self._sessions[key] = ShareSession(group_id, member_id, named, connection, added=tuple(named))
        connection.when_disconnected(key, lambda: self.end(session))
        return session

    def resume(
        self,
        group_id: str,
        member_id: str,
        epoch: int,
        added: Iterable[TopicIdPartition] = (),
        forgotten: Collection[TopicIdPartition] = (),
    ) -> ShareSession:
        """The session for a request that does not begin one. With FINAL_EPOCH, it does not change.

        Raises SHARE_SESSION_NOT_FOUND or INVALID_SHARE_SESSION_EPOCH. If the session gets too many partitions, it ends
        with SHARE_SESSION_LIMIT_REACHED."""
        if epoch == INITIAL_EPOCH:
            raise KafkaError(ErrorCode.INVALID_SHARE_SESSION_EPOCH, "only ShareFetch begins a session")
        session = self._sessions.get((group_id, member_id))
        if session is None:
            raise KafkaError(ErrorCode.SHARE_SESSION_NOT_FOUND, "the member has no share session on this broker")
        if epoch == FINAL_EPOCH:
            session.added = ()
            return session
        if epoch != session.epoch:
            message = f"the share session is at epoch {session.epoch}, not {epoch}"
            raise KafkaError(ErrorCode.INVALID_SHARE_SESSION_EPOCH, message)
        session.epoch = 1 if epoch == EPOCH_MAX else epoch + 1
        former_count = len(session.partitions)
        new = dict.fromkeys([partition for partition in added if partition not in session.partitions])
        session.partitions.update(new)
        session.news.update(new)
        for partition in forgotten:
            session.forget(partition)
            new.pop(partition, None)
        session.added = new
        if len(session.partitions) > max(former_count, PARTITIONS_FREE) and self._partition_count > PARTITIONS_MAX:
            self.end(session)
            raise _too_many_partitions()
        return session

    @property
    def _partition_count(self) -> int:
        return sum([len(session.partitions) for session in self._sessions.values()])

    def end(self, session: ShareSession) -> None:
        """End a session. Does nothing if it has ended, or was replaced."""
        key = (session.group_id, session.member_id)
        if self._sessions.get(key) is session:
            del self._sessions[key]
            self._counts_by_group[session.group_id] -= 1
            if not self._counts_by_group[session.group_id]:
                del self._counts_by_group[session.group_id]
            session.end()
            session.connection.forget_callback(key)
            self._on_ended(session)


def _too_many_partitions() -> KafkaError:
    return KafkaError(ErrorCode.SHARE_SESSION_LIMIT_REACHED, "the share sessions have too many partitions")


# --- members ---------------------------------------------------------------------------------------------------------


class Sender(Protocol):
    """The sender of a request."""

    @property
    def version(self) -> int: ...
    @property
    def session(self) -> Session: ...

    def find(self, topic_id: bytes, index: int) -> Partition:
        """A partition that this broker leads and the client may read. Raises KafkaError."""
        ...


class ShareMembers:
    def __init__(
        self,
        partitions: SharePartitionTable,
        *,
        sessions_max: int,
        loop: asyncio.AbstractEventLoop,
        slices: Slices,
    ) -> None:
        self.sessions = ShareSessions(sessions_max, self._session_ended)
        self._partitions = partitions
        self._loop = loop
        self._slices = slices
        # For each ended session: the task that waits until the release of its records is stored.
        self._settling: dict[ShareSession, asyncio.Task[None]] = {}

    async def acknowledge(
        self, session: ShareSession, sender: Sender, batches: Mapping[TopicIdPartition, Batches], *, is_renewal: bool
    ) -> dict[TopicIdPartition, Outcome]:
        outcomes: dict[TopicIdPartition, Outcome] = {}
        topic_partitions = list(batches)
        for start in range(0, len(topic_partitions), PARTITIONS_AT_ONCE):
            some = topic_partitions[start : start + PARTITIONS_AT_ONCE]
            results = await asyncio.gather(
                *(
                    self._acknowledge(session, sender, topic_partition, batches[topic_partition], is_renewal=is_renewal)
                    for topic_partition in some
                )
            )
            outcomes.update(zip(some, results, strict=True))
        return outcomes

    async def _acknowledge(
        self,
        session: ShareSession,
        sender: Sender,
        topic_partition: TopicIdPartition,
        batches: Batches,
        *,
        is_renewal: bool,
    ) -> Outcome:
        try:
            acknowledgements = await self._slices.run(_checked(batches, version=sender.version, is_renewal=is_renewal))
            sender.find(*topic_partition)
            share_partition = self._partitions.find(SharePartitionId(session.group_id, *topic_partition))
            if share_partition is None or not share_partition.loaded.done():
                raise KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "the group does not read this partition here")
            await share_partition.acknowledge(session.member_id, acknowledgements)
        except KafkaError as error:
            return error.with_traceback(None)
        return None

    # --- the end of a session ----------------------------------------------------------------------------------

    async def end(self, session: ShareSession) -> None:
        """Returns when the release of the member's records is stored."""
        self.sessions.end(session)
        settling = self._settling.get(session)
        if settling is not None:
            await asyncio.wait([settling])

    def _session_ended(self, session: ShareSession) -> None:
        """Release the member's records, also those of partitions that it does not read any more."""
        # Release now, not in the task below: a later release could take records from the member's next session.
        for share_partition in self._partitions.of_group(session.group_id):
            share_partition.release(session.member_id)
        self._partitions.member_limits.forget(session.group_id, session.member_id)
        task = self._settling[session] = start_task(
            self._settle(session), TaskKind.ROUTINE, name="release-shared-records", loop=self._loop
        )
        task.add_done_callback(lambda _: self._settling.pop(session))

    async def _settle(self, session: ShareSession) -> None:
        for share_partition in self._partitions.of_group(session.group_id):
            await share_partition.stored.settled()
        if not self.sessions.has_group(session.group_id):
            self._partitions.close_group(session.group_id)

    def close(self) -> None:
        for task in self._settling.values():
            task.cancel()


def check_names(group_id: str | None, member_id: str | None) -> tuple[str, str]:
    """Check and return the group id and member id of a request. Raises INVALID_REQUEST."""
    if group_id is None:
        raise KafkaError(ErrorCode.INVALID_REQUEST, "the request names no group")
    if not member_id or len(member_id) > MEMBER_ID_LENGTH_MAX:
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"a member id has 1 to {MEMBER_ID_LENGTH_MAX} characters")
    return group_id, member_id


def _checked(
    batches: Batches,
    *,
    version: int,
    is_renewal: bool,
) -> Steps[list[Acknowledgement]]:
    """The acknowledgements for one partition. `is_renewal` is the flag of the request. Raises INVALID_REQUEST."""
    newest_type = RENEW if version >= RENEW_MIN_VERSION else REJECT
    acknowledgements = []
    previous_last = -1
    for batch in batches:
        first, last, types = batch.first_offset, batch.last_offset, batch.acknowledge_types
        if first > last or first < previous_last:
            raise _invalid(f"the offsets {first} to {last} are not in order")
        if len(types) not in (1, last - first + 1):
            raise _invalid(f"{len(types)} acknowledgement types for the offsets {first} to {last}")
        if not 0 <= min(types) <= max(types) <= newest_type:
            raise _invalid(f"an acknowledgement type must be between 0 and {newest_type}")
        if RENEW in types and not is_renewal:
            raise _invalid("locks are renewed, but is_renew_ack is not set")
        acknowledgements.append(Acknowledgement(first, last, types))
        previous_last = last
        yield
    return acknowledgements


def _invalid(message: str) -> KafkaError:
    return KafkaError(ErrorCode.INVALID_REQUEST, message)
