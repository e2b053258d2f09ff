"""A client that commits offsets without joining the group, and one that reads the committed offsets."""

from __future__ import annotations

from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.committed_offsets import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
)
from simulation.clients.client import REQUEST_TIMEOUT_S, Client, ClientContext, CoordinatorType
from simulation.clients.connection import Connection, Disconnected, NeverSent
from simulation.invariants.history import CommittedRead, Outcome

OFFSET_COMMIT_VERSION = 8
OFFSET_FETCH_VERSION = 8

# Nothing was committed. NOT_COORDINATOR is missing here: a coordinator also returns it when it loses its partition
# while it waits for the replicas, and then the commit may have succeeded.
REJECTIONS = frozenset(
    {
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    }
)


class GroupClient(Client):
    """Finds the coordinator of its group, also after it has moved."""

    def __init__(
        self,
        name: str,
        context: ClientContext,
        group: str,
        partition: TopicPartition,
        *,
        pause_s: float = 0.2,
    ) -> None:
        super().__init__(name, context)
        self.group = group
        self.partition = partition
        self.pause_s = pause_s

    async def coordinator(self) -> Connection:
        """Raises Disconnected, also if there is no coordinator yet."""
        return await self.coordinator_of(CoordinatorType.GROUP, self.group)

    def forget_group_coordinator(self) -> None:
        self.forget_coordinator(CoordinatorType.GROUP, self.group)

    async def read(self) -> str | None:
        """Read the committed offset and record it. Returns None if that succeeded. Raises Disconnected."""
        topic, index = self.partition
        topics = [OffsetFetchRequestTopics(name=topic, partition_indexes=[index])]
        request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=self.group, topics=topics)])
        connection = await self.coordinator()
        began = self.history.moment()
        try:
            response = await connection.call(request, version=OFFSET_FETCH_VERSION, within_s=REQUEST_TIMEOUT_S)
        except Disconnected:
            self.forget_group_coordinator()
            raise
        [group] = response.groups
        error = group.error_code
        if error == ErrorCode.NONE:
            [answer] = group.topics[0].partitions
            error = answer.error_code
        if error != ErrorCode.NONE:
            self.forget_group_coordinator()
            return ErrorCode(error).name
        self.history.committed_reads.append(
            CommittedRead(
                client=self.name,
                group=self.group,
                partition=self.partition,
                offset=answer.committed_offset,
                label=answer.metadata or "",
                began=began,
                ended=self.history.moment(),
            )
        )
        return None


class OffsetCommitter(GroupClient):
    """Commits increasing offsets with a unique label for each attempt, and sometimes reads the committed offset."""

    def __init__(self, *arguments: object, **named: object) -> None:
        super().__init__(*arguments, **named)  # type: ignore[arg-type]
        self._next_offset = 0

    async def run(self) -> None:
        while not self.is_stopping:
            self._next_offset += self.rng.randint(1, 5)
            await self.retry(f"to commit {self._next_offset} for {self.group}", self._commit)
            if self.rng.random() < 0.3:
                await self.retry(f"to read the offset of {self.group}", self.read)
            await self.pause(self.rng.expovariate(1 / self.pause_s))
        await self.retry(f"to read the offset of {self.group}", self.read)
        self.close()

    async def _commit(self) -> str | None:
        topic, index = self.partition
        connection = await self.coordinator()
        commit = self.history.begin_commit(self.group, self.partition, self._next_offset)
        partition = OffsetCommitRequestPartition(
            partition_index=index, committed_offset=commit.offset, committed_metadata=commit.label
        )
        request = OffsetCommitRequest(
            group_id=self.group, topics=[OffsetCommitRequestTopic(name=topic, partitions=[partition])]
        )
        try:
            response = await connection.call(request, version=OFFSET_COMMIT_VERSION, within_s=REQUEST_TIMEOUT_S)
        except Disconnected as error:
            self.forget_group_coordinator()
            never_sent = isinstance(error, NeverSent)
            self.history.end_commit(commit, Outcome.FAILED if never_sent else Outcome.UNKNOWN)
            raise
        [answer] = response.topics[0].partitions
        error_code = ErrorCode(answer.error_code)
        if error_code is ErrorCode.NONE:
            self.history.end_commit(commit, Outcome.ACKNOWLEDGED)
            return None
        self.history.end_commit(commit, Outcome.FAILED if error_code in REJECTIONS else Outcome.UNKNOWN)
        self.forget_group_coordinator()
        return error_code.name


class OffsetReader(GroupClient):
    """Reads the offsets that other clients commit."""

    async def run(self) -> None:
        while not self.is_stopping:
            await self.retry(f"to read the offset of {self.group}", self.read)
            await self.pause(self.rng.expovariate(1 / self.pause_s))
        await self.retry(f"to read the offset of {self.group}", self.read)
        self.close()
