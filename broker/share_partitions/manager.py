"""The requests of members of share groups: ShareFetch and ShareAcknowledge."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence

from millstream.broker.config import BrokerConfig
from millstream.broker.config.group_configs import GroupConfig
from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.metadata import MetadataPublisher
from millstream.broker.network.request import Deferred
from millstream.broker.partition import Partition, PartitionTable, RemoteRecords
from millstream.broker.platform.clock import ExpiryClock
from millstream.broker.share_coordinator.client import ShareStateClient
from millstream.broker.share_coordinator.records import SharePartitionId
from millstream.broker.share_partitions.dead_letter_queues import DeadLetterCounts, DeadLetterQueues
from millstream.broker.share_partitions.dead_letters import WaitingLetters
from millstream.broker.share_partitions.deletion_watch import DeletionWatch
from millstream.broker.share_partitions.fetch import FetchCall, FetchSender, refused_later
from millstream.broker.share_partitions.member_limits import fetch_wait_ms
from millstream.broker.share_partitions.sessions import (
    RENEW_MIN_VERSION,
    Batches,
    Outcome,
    Sender,
    ShareMembers,
    check_names,
)
from millstream.broker.share_partitions.share_partition import FetchLimits, Jobs
from millstream.broker.share_partitions.table import SharePartitionTable
from millstream.protocol import TopicIdPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.fetch import FINAL_EPOCH, INITIAL_EPOCH
from millstream.protocol.messages.share_fetch import ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse

# The share acquire mode in which a member never gets more than max_records (KIP-1206).
STRICT_MODE = 1


class SharePartitionManager:
    def __init__(
        self,
        config: BrokerConfig,
        *,
        clock: ExpiryClock,
        loop: asyncio.AbstractEventLoop,
        slices: Slices,
        states: ShareStateClient,
        partitions: PartitionTable,
        publisher: MetadataPublisher,
        config_of: Callable[[str], GroupConfig],
        queues: DeadLetterQueues,
        remote_records: RemoteRecords | None = None,
    ) -> None:
        """Create the manager. `config_of(group id)` returns the settings of a share group."""
        self._share_partitions = SharePartitionTable(
            states, config_of, clock=clock, loop=loop, slices=slices, queues=queues, remote_records=remote_records
        )
        self.config_of = config_of
        self.expired_locks = self._share_partitions.expired_locks
        self._queues = queues
        self._publisher = publisher
        self._partitions = partitions
        partitions.on_leadership(self._share_partitions.leadership_changed)
        self._members = ShareMembers(
            self._share_partitions,
            sessions_max=config.group_share_max_share_sessions,
            loop=loop,
            slices=slices,
        )
        self.deletions = DeletionWatch(
            self._share_partitions,
            states,
            led=self._led,
            has_members=self._members.sessions.has_group,
            publisher=publisher,
            clock=clock,
            loop=loop,
            slices=slices,
        )
        self._clock = clock
        self._loop = loop
        self._slices = slices

    def close(self) -> None:
        self.deletions.close()
        self._members.close()
        self._share_partitions.close()
        self._queues.close()

    @property
    def dead_letter_counts(self) -> DeadLetterCounts:
        return self._queues.counts

    def waiting_letters(self) -> Mapping[SharePartitionId, WaitingLetters]:
        """The dead letters that are not written yet, of the partitions that this broker leads."""
        return self._share_partitions.waiting_letters()

    def jobs(self, group_id: str) -> Mapping[SharePartitionId, Jobs]:
        """The job counts of a group in the partitions that this broker leads. Only jobs that fetches reached count."""
        return self._share_partitions.jobs(group_id)

    async def delayed_jobs(self) -> Mapping[str, int]:
        """The number of jobs that are not due yet, by group, also without members. It takes up to a second."""
        table = self._share_partitions

        async def count(group_id: str) -> int:
            loaded = [(each.identity.topic_id, each.identity.index) for each in table.of_group(group_id)]
            partitions = self._led(dict.fromkeys([*loaded, *self.deletions.partitions_of(group_id)]))
            counted = await table.counter.count(group_id, partitions, table.config_of(group_id))
            return sum(each.delayed for each in counted.values())

        groups = await self._slices.run(self._delaying(sorted({*table.groups, *self.deletions.groups})))
        counts = await asyncio.gather(*map(count, groups))
        return {group_id: count for group_id, count in zip(groups, counts, strict=True) if count}

    def _delaying(self, groups: Sequence[str]) -> Steps[list[str]]:
        found = []
        for group_id in groups:
            if self.config_of(group_id).share_delivery_delay_enable:
                found.append(group_id)
            yield
        return found

    def records_in_backoff(self) -> Mapping[str, int]:
        """The number of released records that are not delivered again yet, by group."""
        return self._share_partitions.records_in_backoff()

    async def write_dead_letters(self, group_id: str, partitions: Collection[TopicIdPartition]) -> None:
        """Write the dead letters that former leaders of these partitions left unwritten, even without members."""
        for share_partition in await self._share_partitions.load(group_id, self._led(partitions)):
            if not self._members.sessions.has_group(group_id):
                share_partition.close_when_unused()

    async def count_jobs(
        self, group_id: str, partitions: Collection[TopicIdPartition]
    ) -> Mapping[SharePartitionId, Jobs]:
        """Count a group's jobs in `partitions`, including those that no fetch has reached. Takes up to 1.5 seconds."""
        table = self._share_partitions
        self.deletions.watch(group_id, partitions)
        await self.deletions.check_now(group_id)
        return await table.counter.count(group_id, self._led(partitions), table.config_of(group_id))

    def _led(self, partitions: Collection[TopicIdPartition]) -> list[Partition]:
        found = [self._partitions.find_by_id(*each) for each in partitions]
        return [each for each in found if each is not None and each.check_leader() is ErrorCode.NONE]

    def pass_time(self, ms: int) -> None:
        """For tests: make the locks, backoffs and delays of existing records end `ms` earlier."""
        self._share_partitions.pass_time(ms)

    def forget_passed_time(self) -> None:
        """For the reset of a test's cluster: `pass_time` must not affect later records with an old timestamp."""
        self._share_partitions.forget_passed_time()

    async def begin_group(self, group_id: str, partitions: Collection[TopicIdPartition]) -> None:
        """For the reset of a test's cluster: store the start offsets that the first fetch of a member would choose."""
        await self.write_dead_letters(group_id, partitions)

    def forget_groups(self) -> None:
        """For the reset of a test's cluster, which deletes groups while their members still have sessions here."""
        self._share_partitions.close()

    # Errors of a whole request are raised as KafkaError.

    async def fetch(
        self, sender: FetchSender, request: ShareFetchRequest, *, bytes_max: int
    ) -> ShareFetchResponse | Deferred[ShareFetchResponse]:
        began_ms = self._clock.monotonic_ms()
        group_id, member_id = check_names(request.group_id, request.member_id)
        if request.is_renew_ack and (
            request.max_bytes or request.min_bytes or request.max_records or request.max_wait_ms
        ):
            message = "a request that renews locks fetches no records: its limits must be 0"
            raise KafkaError(ErrorCode.INVALID_REQUEST, message)
        named, acknowledgements = await self._slices.run(_named_partitions(request))
        sessions, epoch = self._members.sessions, request.share_session_epoch
        if epoch != INITIAL_EPOCH:
            forgotten = [(topic.topic_id, each) for topic in request.forgotten_topics_data for each in topic.partitions]
            session = sessions.resume(group_id, member_id, epoch, named, forgotten)
        elif acknowledgements:
            message = "the first request of a share session cannot acknowledge records"
            raise KafkaError(ErrorCode.INVALID_REQUEST, message)
        else:
            try:
                session = sessions.begin(group_id, member_id, named, sender.session)
            except KafkaError as error:
                return refused_later(error, request.max_wait_ms, self._loop)
            if sender.version < RENEW_MIN_VERSION:
                member_limits = self._share_partitions.member_limits
                member_limits.joined(group_id, member_id, self.config_of(group_id), sender.session.software)
            await self._share_partitions.close_replaced(group_id)
        sender.session.activity.fetching = session
        acknowledged = await self._members.acknowledge(
            session, sender, acknowledgements, is_renewal=request.is_renew_ack
        )
        limits = FetchLimits(
            records=request.max_records,
            size_bytes=min(request.max_bytes, bytes_max),
            batch_size=max(request.batch_size, 1),
            is_strict=request.share_acquire_mode == STRICT_MODE,
        )
        call = FetchCall(
            session,
            sender,
            acknowledged,
            limits,
            partitions=self._share_partitions,
            clock=self._clock,
            loop=self._loop,
            slices=self._slices,
        )
        if epoch == FINAL_EPOCH:
            await self._members.end(session)
        if epoch == FINAL_EPOCH or request.is_renew_ack:
            return await self._slices.run(call.response())
        wait_ms = fetch_wait_ms(
            request.max_wait_ms,
            self.config_of(group_id),
            sender.session.software,
            brokers=len(self._publisher.image.brokers),
            sessions=len(sessions),
        )
        return await call.run(began_ms + wait_ms - self._clock.monotonic_ms())

    async def acknowledge(
        self, sender: Sender, request: ShareAcknowledgeRequest
    ) -> tuple[Mapping[TopicIdPartition, Outcome], int]:
        """Handle ShareAcknowledge. Returns the result for each partition, and the duration of a lock in ms."""
        group_id, member_id = check_names(request.group_id, request.member_id)
        session = self._members.sessions.resume(group_id, member_id, request.share_session_epoch)
        _, acknowledgements = await self._slices.run(_named_partitions(request))
        outcomes = await self._members.acknowledge(session, sender, acknowledgements, is_renewal=request.is_renew_ack)
        if request.share_session_epoch == FINAL_EPOCH:
            await self._members.end(session)
        return outcomes, self._share_partitions.config_of(group_id).share_record_lock_duration_ms


def _named_partitions(
    request: ShareFetchRequest | ShareAcknowledgeRequest,
) -> Steps[tuple[Sequence[TopicIdPartition], Mapping[TopicIdPartition, Batches]]]:
    """The partitions that a request names, and the acknowledgements for some of them."""
    named: list[TopicIdPartition] = []
    acknowledgements: dict[TopicIdPartition, Batches] = {}
    for topic in request.topics:
        for each in topic.partitions:
            topic_partition = (topic.topic_id, each.partition_index)
            named.append(topic_partition)
            if each.acknowledgement_batches:
                acknowledgements[topic_partition] = each.acknowledgement_batches
            yield
        yield
    return named, acknowledgements
