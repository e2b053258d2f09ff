"""Reads topics for a consumer group, with the classic protocol (JoinGroup, SyncGroup, Heartbeat, LeaveGroup).

The member supports only the "range" assignor, as every Kafka client does. The coordinator chooses one member as the
leader, and the leader assigns the partitions to all members.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping, Sequence

from millstream.broker.client.client import Client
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
PROTOCOL_TYPE = "consumer"
ASSIGNOR = "range"
# The partitions of a killed member are assigned to the other members after this time.
SESSION_TIMEOUT_MS = 10_000
# How long a rebalance waits for this member.
REBALANCE_TIMEOUT_MS = 60_000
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


class GroupConsumer:
    """Consumes topics for a group. Commits the positions every `INTERVAL_S`, before a rebalance, and in `close`.

    With `joins`, it joins the group and reads the partitions that are assigned to it. Otherwise it reads all those of
    `subscribe`. `start_of` returns the start positions of partitions without a committed offset.
    `may_commit` is asked before each commit.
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
        may_commit: Callable[[], bool] = lambda: True,
    ) -> None:
        self._client = client
        self._group = group
        self._start_of = start_of
        self._follow = follow
        self._until_ms = until_ms
        self._may_commit = may_commit
        self._membership = Membership(client, group) if joins else None
        self._committed: dict[TopicPartition, int] = {}
        self._next_commit_s = 0.0
        self._partitions: list[TopicPartition] = []
        self.progress = Progress({}, read_committed=read_committed)

    def subscribe(self, partitions: Sequence[TopicPartition]) -> None:
        """Commit, and begin again with these partitions. A member of the group subscribes to their topics."""
        self._commit_unless_rebalancing()
        self._partitions = list(partitions)
        if self._membership is not None:
            self._membership.topics = sorted({topic for topic, _ in partitions})
        self._resume()

    def batches(self) -> Batches:
        """Yields a partition and its records. They count as read when the caller requests the next batch."""
        while not self.progress.has_timed_out:
            self._commit_and_heartbeat()
            if not self._follow and not self.progress.unfinished():
                return
            yield from self.poll()

    def poll(self) -> Batches:
        """Like `batches`, but fetches only once."""
        self._commit_and_heartbeat()
        if partitions := self.progress.unfinished():
            for batch in fetch_once(self._client, self.progress, partitions):
                if self._commit_and_heartbeat():
                    break  # the fetched partitions may now belong to another member
                yield batch
        else:
            time.sleep(INTERVAL_S)  # no partition is assigned to this member
            self.progress.idle_s += INTERVAL_S

    def close(self) -> None:
        """Commit and leave the group."""
        self._commit_unless_rebalancing()
        if self._membership is not None:
            self._membership.leave()

    def _commit_unless_rebalancing(self) -> None:
        try:
            self._commit()
        except KafkaError as error:
            # During a rebalance the commit is rejected, and other members read the last records again.
            if self._membership is None or error.code not in REJOIN_CODES:
                raise

    def _commit_and_heartbeat(self) -> bool:
        """Commit and send a heartbeat, at most once every `INTERVAL_S`. Returns whether there was a rebalance."""
        now_s = time.monotonic()
        if now_s < self._next_commit_s:
            return False
        self._next_commit_s = now_s + INTERVAL_S
        if self._membership is None:
            self._commit()
            return False
        try:
            self._commit()
            self._membership.heartbeat()
        except KafkaError as error:
            if error.code not in REJOIN_CODES:
                raise
            self._resume()
            return True
        return False

    def _resume(self) -> None:
        """Join the group, and continue at its committed offsets. Records deleted since the last commit are skipped."""
        partitions = self._partitions if self._membership is None else self._membership.join()
        committed = committed_offsets(self._client, self._group)
        self._committed = {one: committed[one] for one in partitions if one in committed}
        first = first_offsets(self._client, self._committed)
        resumed = {one: max(offset, first[one]) for one, offset in self._committed.items()}
        uncommitted = [one for one in partitions if one not in resumed]
        starts = resumed | (self._start_of(uncommitted) if uncommitted else {})
        self.progress.positions = {one: starts[one] for one in partitions}
        if not self._follow:
            ends = end_offsets(self._client, partitions, read_committed=self.progress.read_committed)
            self.progress.ends = ends_before(self._client, ends, self._until_ms)

    def _commit(self) -> None:
        moved = {one: at for one, at in self.progress.positions.items() if at != self._committed.get(one)}
        if not moved or not self._may_commit():
            return
        if self._membership is None:
            commit_offsets(self._client, self._group, moved)
        else:
            self._membership.commit(moved)
        self._committed |= moved


class Membership:
    """A group member that subscribes to `topics` when it joins.

    `heartbeat` and `commit` raise KafkaError with one of REJOIN_CODES when the caller must call `join` again.
    """

    def __init__(self, client: Client, group: str, *topics: str) -> None:
        self._client = client
        self._group = group
        self.topics = list(topics)
        self._generation_id = -1
        self._member_id = ""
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
            response = self._client.coordinator(self._group).send(request, HeartbeatResponse)
            check(response.error_code, None, about=f"group {self._group}")

        self._client.retry(send)
        if self._assigned_counts and time.monotonic() >= self._next_check_s:
            self._next_check_s = time.monotonic() + PARTITIONS_CHECK_S
            if self._partition_counts(self._assigned_counts) != self._assigned_counts:
                raise KafkaError(ErrorCode.REBALANCE_IN_PROGRESS, f"the partitions of group {self._group} have changed")

    def commit(self, offsets: Mapping[TopicPartition, int]) -> None:
        commit_offsets(self._client, self._group, offsets, generation_id=self._generation_id, member_id=self._member_id)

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
        join = JoinGroupRequest(
            group_id=self._group,
            session_timeout_ms=SESSION_TIMEOUT_MS,
            rebalance_timeout_ms=REBALANCE_TIMEOUT_MS,
            member_id=self._member_id,
            protocol_type=PROTOCOL_TYPE,
            protocols=[JoinGroupRequestProtocol(name=ASSIGNOR, metadata=subscription)],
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
            protocol_name=ASSIGNOR,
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
