"""Reads topics for a consumer group, with the classic protocol (JoinGroup, SyncGroup, Heartbeat, LeaveGroup).

The member supports only the "range" assignor, as every Kafka client does. The coordinator chooses one member as the
leader, and the leader assigns the partitions to all members.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Protocol

from millstream.broker.client.client import Client
from millstream.broker.client.connection import Connection
from millstream.broker.client.consumer import Batches, Progress, fetch_once
from millstream.broker.client.errors import check
from millstream.broker.client.offsets import commit_offsets, committed_offsets, end_offsets, ends_before, first_offsets
from millstream.protocol import ErrorCode, KafkaError, TopicPartition
from millstream.protocol.messages.consumer_protocol import (
    ConsumerProtocolAssignment,
    ConsumerProtocolSubscription,
    decode_embedded,
    encode_embedded,
)
from millstream.protocol.messages.consumer_protocol import TopicPartition as AssignedTopic
from millstream.protocol.messages.groups import (
    HeartbeatRequest,
    HeartbeatResponse,
    JoinGroupRequest,
    JoinGroupRequestProtocol,
    JoinGroupResponse,
    JoinGroupResponseMember,
    LeaveGroupRequest,
    LeaveGroupResponse,
    MemberIdentity,
    SyncGroupRequest,
    SyncGroupRequestAssignment,
    SyncGroupResponse,
)

# The time between heartbeats, and between commits.
INTERVAL_S = 1.0
# The same while a quota holds the fetches back, because these requests count for request_percentage, too.
THROTTLED_INTERVAL_S = 3.0
PROTOCOL_TYPE = "consumer"
ASSIGNOR = "range"
# The partitions of a killed member are assigned to the other members after this time.
SESSION_TIMEOUT_MS = 10_000
# How long a rebalance waits for this member and its `Receiver`: the default of Java's max.poll.interval.ms.
REBALANCE_TIMEOUT_MS = 300_000
# How long this member waits for the others in a rebalance. Java clients have up to 5 minutes (max.poll.interval.ms).
JOIN_WAIT_S = 330.0
# How often the leader checks whether a topic has new partitions.
PARTITIONS_CHECK_S = 5.0
# After these errors the member must join again: the group is rebalancing, or it no longer contains this member.
REJOIN_CODES = frozenset(
    {
        ErrorCode.ILLEGAL_GENERATION,
        ErrorCode.MEMBER_ID_REQUIRED,
        ErrorCode.REBALANCE_IN_PROGRESS,
        ErrorCode.UNKNOWN_MEMBER_ID,
    }
)


class Receiver(Protocol):
    """A program that receives records some time after they were read, as through a pipe."""

    def first_unreceived(self) -> Mapping[TopicPartition, int]:
        """The lowest offset of each partition that is still on its way. Another thread calls this."""

    def wait(self) -> None:
        """Wait until all records are received, or that can no longer be expected."""

    def forget(self) -> None:
        """Reading begins again at the committed offsets, so the records on their way no longer matter."""


class GroupConsumer:
    """Consumes topics for a group. Commits the positions every `INTERVAL_S`, before a rebalance, and in `close`.

    With `joins`, it joins the group and reads the partitions that are assigned to it. Otherwise it reads all those of
    `subscribe`. `start_of` returns the start positions of partitions without a committed offset. Nothing is committed
    without `commits`, and no record before the `receiver` has it.

    A thread sends the commits and heartbeats, because the caller can wait for longer than a session: for a slow
    receiver, or for a broker that enforces a quota. Such a broker ignores the connection of the fetches (KIP-219), so
    the group has connections of its own.
    """

    def __init__(
        self,
        client: Client,
        group: str,
        *,
        joins: bool,
        start_of: Callable[[list[TopicPartition]], dict[TopicPartition, int]],
        follow: bool,
        read_committed: bool,
        until_ms: int | None = None,
        commits: bool = True,
        receiver: Receiver | None = None,
    ) -> None:
        self._client = client
        self._group = group
        self._joins = joins
        self._start_of = start_of
        self._follow = follow
        self._until_ms = until_ms
        self._commits = commits
        self._receiver = receiver
        self._partitions: list[TopicPartition] = []
        self.progress = Progress({}, read_committed=read_committed)
        self._thread = threading.Thread(target=self._keep_up, name="group-consumer", daemon=True)
        self._is_stopped = threading.Event()
        self._must_rejoin = threading.Event()
        # Why the thread's last attempt has failed. The caller's thread raises it.
        self._failure: Exception | None = None
        # Both threads hold the lock while they use the following fields. `subscribe` creates the client.
        self._lock = threading.Lock()
        self._group_client = client
        self._membership: Membership | None = None
        self._committed: dict[TopicPartition, int] = {}

    def subscribe(self, partitions: Sequence[TopicPartition]) -> None:
        """Commit, and begin again with these partitions. A member of the group subscribes to their topics."""
        if self._group_client is self._client:
            self._group_client = self._client.twin()
            self._membership = Membership(self._group_client, self._group) if self._joins else None
        self._partitions = list(partitions)
        self._resume()

    def batches(self) -> Batches:
        """Yields a partition and its records. They count as read when the caller requests the next batch."""
        while not self.progress.has_timed_out:
            self._attend_to_group()
            if not self._follow and not self.progress.unfinished():
                return
            yield from self.poll()

    def poll(self) -> Batches:
        """Like `batches`, but fetches only once."""
        self._attend_to_group()
        if partitions := self.progress.unfinished():
            for batch in fetch_once(self._client, self.progress, partitions):
                if self._attend_to_group():
                    break  # the fetched partitions may now belong to another member
                yield batch
        elif not self._must_rejoin.wait(INTERVAL_S):  # no partition is assigned to this member
            self.progress.idle_s += INTERVAL_S

    def close(self) -> None:
        """Commit and leave the group. It does not wait for the receiver."""
        self._is_stopped.set()
        try:
            with self._lock:
                self._commit_unless_rebalancing()
                if self._membership is not None:
                    self._membership.leave()
        finally:
            self.abandon()

    def abandon(self) -> None:
        """Stop without a further request."""
        self._is_stopped.set()
        if self._group_client is not self._client:
            self._group_client.abandon()
            if self._thread.is_alive():
                self._thread.join(INTERVAL_S)  # only an attempt to connect takes longer
            self._group_client.close()

    def _attend_to_group(self) -> bool:
        """Raise the thread's failure, or join again for a rebalance. Returns whether there was one."""
        if (failure := self._failure) is not None:
            self._failure = None
            raise failure
        if not self._must_rejoin.is_set():
            return False
        self._resume()
        return True

    def _resume(self) -> None:
        """Commit, join the group, and continue at its committed offsets. Records deleted meanwhile are skipped."""
        if self._receiver is not None:
            self._receiver.wait()
        with self._lock:
            self._commit_unless_rebalancing()
            self.progress.positions = {}
            if self._receiver is not None:
                self._receiver.forget()
            partitions = self._partitions
            if self._membership is not None:
                self._membership.topics = sorted({topic for topic, _ in partitions})
                partitions = self._membership.join()
            self._must_rejoin.clear()
            self._failure = None
            committed = committed_offsets(self._group_client, self._group)
            self._committed = {one: committed[one] for one in partitions if one in committed}
        if self._thread.ident is None:
            self._thread.start()
        self._begin_at(self._committed, partitions)
        with self._lock:
            self._commit_unless_rebalancing()  # so that a group that starts at the end misses no later record

    def _begin_at(self, committed: Mapping[TopicPartition, int], partitions: list[TopicPartition]) -> None:
        first = first_offsets(self._client, committed)
        resumed = {one: max(offset, first[one]) for one, offset in committed.items()}
        uncommitted = [one for one in partitions if one not in resumed]
        starts = resumed | (self._start_of(uncommitted) if uncommitted else {})
        self.progress.positions = {one: starts[one] for one in partitions}
        if not self._follow:
            ends = end_offsets(self._client, partitions, read_committed=self.progress.read_committed)
            self.progress.ends = ends_before(self._client, ends, self._until_ms)

    def _keep_up(self) -> None:
        """The thread. It goes on during a rebalance and after a failure, because the caller may still be waiting."""
        while not self._is_stopped.wait(THROTTLED_INTERVAL_S if self.progress.throttled_s else INTERVAL_S):
            with self._lock:
                if self._is_stopped.is_set():
                    return
                try:
                    self._commit()
                    if self._membership is not None:
                        self._membership.heartbeat()
                    self._failure = None
                except Exception as error:  # noqa: BLE001 - the thread of the caller raises it
                    if self._asks_to_rejoin(error):
                        self._must_rejoin.set()
                    else:
                        self._failure = error

    def _commit_unless_rebalancing(self) -> None:
        try:
            self._commit()
        except KafkaError as error:
            # During a rebalance the commit is rejected, and other members read the last records again.
            if not self._asks_to_rejoin(error):
                raise

    def _asks_to_rejoin(self, error: Exception) -> bool:
        return self._joins and isinstance(error, KafkaError) and error.code in REJOIN_CODES

    def _commit(self) -> None:
        # The positions are copied first: the receiver learns of a record before the position moves past it.
        positions = self.progress.positions.copy()
        unreceived = {} if self._receiver is None else self._receiver.first_unreceived()
        received = {one: min(at, unreceived.get(one, at)) for one, at in positions.items()}
        moved = {one: at for one, at in received.items() if at != self._committed.get(one)}
        if not moved or not self._commits:
            return
        if self._membership is None:
            commit_offsets(self._group_client, self._group, moved)
        else:
            self._membership.commit(moved)
        self._committed |= moved


class Membership:
    """A group member that subscribes to `topics` when it joins.

    `heartbeat` and `commit` raise KafkaError with one of REJOIN_CODES when the caller must call `join` again.

    With `alone`, it names an assignor that no other member has. So the coordinator admits only one such member at a
    time, and `join` raises KafkaError(INCONSISTENT_GROUP_PROTOCOL) for the others.
    """

    def __init__(self, client: Client, group: str, *topics: str, alone: bool = False) -> None:
        self._client = client
        self._group = group
        self._is_alone = alone
        self.topics = list(topics)
        self._generation_id = -1
        self._member_id = ""
        # The connection of the last heartbeat, if that has succeeded.
        self._coordinator: Connection | None = None
        # If this member is the leader: the partition counts that it used for the assignment.
        self._assigned_counts: dict[str, int] = {}
        self._next_check_s = 0.0

    def join(self) -> list[TopicPartition]:
        """Join the group, or join it again for a rebalance. Returns the partitions that are assigned to this member."""
        while True:
            try:
                return self._client.retry(self._join_and_sync)
            except KafkaError as error:
                if error.code not in REJOIN_CODES:
                    raise
                if error.code is ErrorCode.UNKNOWN_MEMBER_ID:
                    self._member_id = ""

    def heartbeat(self) -> None:
        """Send a heartbeat. The leader also checks for new partitions, which need a rebalance."""
        request = HeartbeatRequest(group_id=self._group, generation_id=self._generation_id, member_id=self._member_id)

        def send() -> None:
            coordinator, self._coordinator = self._coordinator or self._client.coordinator(self._group), None
            check(coordinator.send(request, HeartbeatResponse).error_code, None, about=f"group {self._group}")
            self._coordinator = coordinator

        self._client.retry(send)
        if self._assigned_counts and time.monotonic() >= self._next_check_s:
            self._next_check_s = time.monotonic() + PARTITIONS_CHECK_S
            if self._partition_counts(self._assigned_counts) != self._assigned_counts:
                raise KafkaError(ErrorCode.REBALANCE_IN_PROGRESS, f"the partitions of group {self._group} have changed")

    def commit(
        self, offsets: Mapping[TopicPartition, int], metadata: str = "", retention_ms: int | None = None
    ) -> None:
        commit_offsets(
            self._client,
            self._group,
            offsets,
            generation_id=self._generation_id,
            member_id=self._member_id,
            metadata=metadata,
            retention_ms=retention_ms,
        )

    def leave(self) -> None:
        """Leave the group, so that its partitions are reassigned immediately."""
        if not self._member_id:
            return
        request = LeaveGroupRequest(
            group_id=self._group, member_id=self._member_id, members=[MemberIdentity(member_id=self._member_id)]
        )
        # The response is ignored: the only error is that the member has already been removed.
        self._client.retry(lambda: self._client.coordinator(self._group).send(request, LeaveGroupResponse))

    def _join_and_sync(self) -> list[TopicPartition]:
        coordinator = self._client.coordinator(self._group)
        subscription = encode_embedded(ConsumerProtocolSubscription(topics=self.topics), 0)
        assignor = f"only-{self._member_id}" if self._is_alone else ASSIGNOR
        join = JoinGroupRequest(
            group_id=self._group,
            session_timeout_ms=SESSION_TIMEOUT_MS,
            rebalance_timeout_ms=REBALANCE_TIMEOUT_MS,
            member_id=self._member_id,
            protocol_type=PROTOCOL_TYPE,
            protocols=[JoinGroupRequestProtocol(name=assignor, metadata=subscription)],
        )
        joined = coordinator.send(join, JoinGroupResponse, extra_wait_s=JOIN_WAIT_S)
        self._member_id = joined.member_id or self._member_id
        check(joined.error_code, None, about=f"cannot join group {self._group}")
        self._generation_id = joined.generation_id
        self._assigned_counts = {}
        sync = SyncGroupRequest(
            group_id=self._group,
            generation_id=self._generation_id,
            member_id=self._member_id,
            protocol_type=PROTOCOL_TYPE,
            protocol_name=assignor,
            assignments=self._assign(joined.members) if joined.leader == self._member_id else [],
        )
        synced = coordinator.send(sync, SyncGroupResponse, extra_wait_s=JOIN_WAIT_S)
        check(synced.error_code, None, about=f"cannot join group {self._group}")
        if not synced.assignment:
            return []
        assignment = decode_embedded(ConsumerProtocolAssignment, synced.assignment)
        return [(entry.topic, partition) for entry in assignment.assigned_partitions for partition in entry.partitions]

    def _assign(self, members: Sequence[JoinGroupResponseMember]) -> list[SyncGroupRequestAssignment]:
        """Assign the partitions to all members. Only the leader does this."""
        topics_of = {
            member.member_id: decode_embedded(ConsumerProtocolSubscription, member.metadata).topics
            for member in members
        }
        self._assigned_counts = self._partition_counts({topic for topics in topics_of.values() for topic in topics})
        return [
            SyncGroupRequestAssignment(member_id=member_id, assignment=encode_embedded(assignment, 0))
            for member_id, assignment in assign_ranges(topics_of, self._assigned_counts).items()
        ]

    def _partition_counts(self, topics: Iterable[str]) -> dict[str, int]:
        found = self._client.retry(lambda: self._client.metadata(sorted(topics)).topics)
        return {topic.name: len(topic.partitions) for topic in found if topic.name}


def assign_ranges(
    topics_of: Mapping[str, Sequence[str]], partition_counts: Mapping[str, int]
) -> dict[str, ConsumerProtocolAssignment]:
    """Kafka's range assignor. Returns the assignment of each member.

    Each subscriber of a topic gets a contiguous range of its partitions. The first ones get one more if the partitions
    cannot be divided evenly.
    """
    assignments: dict[str, ConsumerProtocolAssignment] = {member: ConsumerProtocolAssignment() for member in topics_of}
    for topic, count in sorted(partition_counts.items()):
        members = sorted(member for member, topics in topics_of.items() if topic in topics)
        first = 0
        for index, member in enumerate(members):
            end = first + count // len(members) + (index < count % len(members))
            if first < end:
                assigned = AssignedTopic(topic=topic, partitions=list(range(first, end)))
                assignments[member].assigned_partitions.append(assigned)
            first = end
    return assignments
