"""A ShareFetch request that reads records, and may wait for them."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import takewhile
from typing import Protocol

from millstream.broker.event_loop.slices import Slices, Steps, finish
from millstream.broker.fetching import News, hold_errors
from millstream.broker.network.request import Deferred
from millstream.broker.partition import Partition
from millstream.broker.platform.clock import Clock
from millstream.broker.share_partitions.sessions import Outcome, Sender, ShareSession
from millstream.broker.share_partitions.share_partition import Fetched, FetchLimits, SharePartition
from millstream.broker.share_partitions.table import SharePartitionTable
from millstream.protocol import TopicIdPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.share_fetch import (
    AcquiredRecords,
    PartitionData,
    ShareFetchableTopicResponse,
    ShareFetchResponse,
)
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

NOTHING = Fetched()
# Partitions that a waiting request reads in one event-loop iteration.
PARTITIONS_AT_ONCE = 50
# The longest wait of a fetch whose member already holds as many records as it may. It is short because franz-go fetches
# ahead, and cannot acknowledge its records until that fetch is answered.
FULL_MEMBER_WAIT_MS = 50
# Errors that last until a log is repaired. A response with one of them is delayed by up to DAMAGE_WAIT_MS, because
# clients would fetch again at once.
DAMAGE = (ErrorCode.CORRUPT_MESSAGE, ErrorCode.KAFKA_STORAGE_ERROR)
DAMAGE_WAIT_MS = 1000
# The errors of a partition that Java's client and librdkafka expect. Their `poll` fails with any other code, even a
# retriable one, so those are sent as REPLICA_NOT_AVAILABLE. The result of an acknowledgement may have any code.
EXPECTED_BY_CLIENTS = frozenset(
    {
        # Clients fetch again.
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.INCONSISTENT_TOPIC_ID,
        ErrorCode.KAFKA_STORAGE_ERROR,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.OFFSET_NOT_AVAILABLE,
        ErrorCode.REPLICA_NOT_AVAILABLE,
        ErrorCode.UNKNOWN_LEADER_EPOCH,
        ErrorCode.UNKNOWN_SERVER_ERROR,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        # Clients report these to the application.
        ErrorCode.CORRUPT_MESSAGE,
        ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    }
)


class FetchSender(Sender, Protocol):
    def complete(self, response: ShareFetchResponse, record_bytes: int) -> None:
        """Finish a response: add its throttle time, and the current leaders of partitions."""
        ...

    def permissions(self) -> object:
        """A value that stays equal as long as the sender's permissions need no further check."""
        ...


class FetchCall:
    """Reads the records for one ShareFetch request, and builds its response.

    `acknowledged` has the results of the acknowledgements in the same request."""

    def __init__(
        self,
        session: ShareSession,
        sender: FetchSender,
        acknowledged: Mapping[TopicIdPartition, Outcome],
        limits: FetchLimits,
        *,
        partitions: SharePartitionTable,
        clock: Clock,
        loop: asyncio.AbstractEventLoop,
        slices: Slices,
    ) -> None:
        self._session = session
        self._sender = sender
        self._acknowledged = acknowledged
        self._added = session.added
        self._limits = limits
        self._config = partitions.config_of(session.group_id)
        self._records_asked = limits.records
        self._opened: Sequence[SharePartition] = ()
        self._partitions = partitions
        self._clock = clock
        self._loop = loop
        self._slices = slices
        self._fetched: dict[TopicIdPartition, Fetched] = {}
        self._errors: dict[TopicIdPartition, KafkaError] = {}

    async def run(self, max_wait_ms: int) -> ShareFetchResponse | Deferred[ShareFetchResponse]:
        """Read the partitions with news. Waits if there are no records, acknowledgements or errors to return."""
        wait_until_ms = self._clock.monotonic_ms() + max_wait_ms
        partitions = await self._slices.run(self._find_partitions())
        # Stop opening share partitions once the session has ended, because nothing would close them.
        during_session = takewhile(lambda _: not self._session.has_ended, partitions)
        opened = self._opened = await self._partitions.open(self._session.group_id, during_session)
        loading = [each.loaded for each in opened if not each.loaded.done()]
        if loading:
            await asyncio.wait(loading, timeout=(wait_until_ms - self._clock.monotonic_ms()) / 1000)
        await self._slices.run(self._read(opened))
        left_ms = wait_until_ms - self._clock.monotonic_ms()
        if self._records_asked > 0 and not self._limits.records:
            left_ms = min(left_ms, FULL_MEMBER_WAIT_MS)
        has_news = bool(self._fetched or self._acknowledged)
        if self._has_urgent_error and not has_news:
            left_ms = min(left_ms, hold_errors(self._session.connection, self._clock.monotonic_ms()))
        elif self._errors:
            left_ms = min(left_ms, DAMAGE_WAIT_MS)
        if has_news or left_ms <= 0 or self._session.has_ended:
            return await self._slices.run(self.response())
        news, watches = self._session.news, self._session.watches
        waiting = WaitingFetch(
            news, read=self._read_now, answer=lambda: finish(self.response()), max_wait_ms=left_ms, loop=self._loop
        )
        for key in news:
            if key in watches and watches[key].has_changed and key not in self._errors:  # during a pause of the read
                waiting.wake(key)
        return waiting

    @property
    def _has_urgent_error(self) -> bool:
        return any(each.code not in DAMAGE for each in self._errors.values())

    def _find_partitions(self) -> Steps[Sequence[Partition]]:
        partitions = []
        for topic_partition in self._session.in_turn(self._sender.permissions()):
            try:
                partitions.append(self._sender.find(*topic_partition))
            except KafkaError as error:
                self._errors[topic_partition] = error.with_traceback(None)
            yield
        return partitions

    def _read(self, share_partitions: Collection[SharePartition]) -> Steps[None]:
        held_max = yield from self._apply_member_limit()
        for share_partition in share_partitions:
            if self._session.has_ended:
                return  # Records acquired after the end of the session would not be released.
            topic_partition = (share_partition.identity.topic_id, share_partition.identity.index)
            self._session.watch(topic_partition, share_partition)
            if not share_partition.loaded.done():
                continue  # The share partition is still loading. A later request gets its records.
            try:
                self._sender.find(*topic_partition)  # The permission may have been revoked during a wait.
                fetched = share_partition.fetch(self._session.member_id, self._limits)
            except KafkaError as error:
                self._errors[topic_partition] = error.with_traceback(None)
            except StorageError as error:
                # Handled here, because a fetch that was waiting has no caller that could handle it.
                logger.error("cannot read %s for a share group: %s", share_partition.partition, error)
                self._errors[topic_partition] = KafkaError(ErrorCode.KAFKA_STORAGE_ERROR, "the records cannot be read")
            else:
                if fetched.acquired:
                    self._fetched[topic_partition] = fetched
                    self._errors.pop(topic_partition, None)  # The log was repaired while the request waited.
                elif share_partition.is_quiet:
                    self._session.news.pop(topic_partition, None)
            yield
        if held_max is not None and self._fetched and not self._limits.records:
            session, now_ms = self._session, self._clock.monotonic_ms()
            self._partitions.member_limits.filled(session.group_id, session.member_id, held_max, now_ms)

    def _apply_member_limit(self) -> Steps[int | None]:
        """Lower `_limits` so that the member does not exceed its limit of locked records.

        Returns how many records the member can hold after this read, or None if it has no limit.

        The limit is computed again before each read, because locks can expire while the request waits."""
        group_id, member_id, members = self._session.group_id, self._session.member_id, self._partitions.member_limits
        if members.of(group_id, member_id, self._config) is None:
            return None
        held = 0
        for share_partition in self._opened:
            held += share_partition.held_by(member_id)
            yield
        if not held:
            members.emptied(group_id, member_id, self._config, self._clock.monotonic_ms())
        if (limit := members.of(group_id, member_id, self._config)) is None:
            self._limits.records = self._records_asked
            return None
        self._limits.records, self._limits.is_strict = max(0, min(self._records_asked, limit - held)), True
        return held + self._limits.records

    def _read_now(self, keys: Collection[TopicIdPartition]) -> bool:
        watches = self._session.watches
        if not self._session.has_ended:
            finish(self._read([watches[key].share_partition for key in keys if key in watches]))
        return bool(self._fetched) or self._has_urgent_error or self._session.has_ended

    def response(self) -> Steps[ShareFetchResponse]:
        """Build the response. It has the partitions with records, errors or acknowledgements, and newly added ones."""
        lock_ms = self._partitions.config_of(self._session.group_id).share_record_lock_duration_ms
        response = ShareFetchResponse(acquisition_lock_timeout_ms=lock_ms)
        topics: dict[bytes, ShareFetchableTopicResponse] = {}
        record_bytes = 0
        for topic_partition in dict.fromkeys([*self._fetched, *self._errors, *self._acknowledged, *self._added]):
            topic_id, _ = topic_partition
            if topic_id not in topics:
                topics[topic_id] = ShareFetchableTopicResponse(topic_id=topic_id)
                response.responses.append(topics[topic_id])
            data = self._partition_data(topic_partition)
            record_bytes += len(data.records)
            topics[topic_id].partitions.append(data)
            yield
        self._sender.complete(response, record_bytes)
        return response

    def _partition_data(self, topic_partition: TopicIdPartition) -> PartitionData:
        fetched, error = self._fetched.get(topic_partition, NOTHING), self._errors.get(topic_partition)
        data = PartitionData(
            partition_index=topic_partition[1],
            records=fetched.records[0] if len(fetched.records) == 1 else b"".join(fetched.records),
            acquired_records=[
                AcquiredRecords(first_offset=first, last_offset=last, delivery_count=delivery_count)
                for first, last, delivery_count in fetched.acquired
            ],
        )
        if error is not None:
            data.error_code, data.error_message = error.code, error.message
            if error.code not in EXPECTED_BY_CLIENTS:
                data.error_code, data.error_message = ErrorCode.REPLICA_NOT_AVAILABLE, str(error)
        outcome = self._acknowledged.get(topic_partition)
        if outcome is not None:
            data.acknowledge_error_code, data.acknowledge_error_message = outcome.code, outcome.message
        return data


def refused_later(error: KafkaError, max_wait_ms: int, loop: asyncio.AbstractEventLoop) -> Deferred[ShareFetchResponse]:
    """Refuse a request when its waiting time is over. Otherwise, the client would repeat it at once."""
    response = ShareFetchResponse(error_code=error.code, error_message=error.message)
    return WaitingFetch(News(), read=_nothing_to_read, answer=lambda: response, max_wait_ms=max_wait_ms, loop=loop)


def _nothing_to_read(_: Collection[TopicIdPartition]) -> bool:
    return False


class WaitingFetch(Deferred[ShareFetchResponse]):
    """Reads a partition when it has new records, or when records become free. Ends after `max_wait_ms`.

    `read` tries to get records from some of the partitions, and returns whether the response can be sent. `answer`
    returns the response."""

    __slots__ = ("_answer", "_loop", "_news", "_read", "_reading", "_timer", "_woken")

    def __init__(
        self,
        news: News[TopicIdPartition],
        *,
        read: Callable[[Collection[TopicIdPartition]], bool],
        answer: Callable[[], ShareFetchResponse],
        max_wait_ms: float,
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        super().__init__()
        self._read = read
        self._answer = answer
        self._loop = loop
        self._news = news
        # Share partitions that may have records now.
        self._woken: dict[TopicIdPartition, None] = {}
        self._reading: asyncio.Handle | None = None
        self._timer = loop.call_later(max(max_wait_ms, 0) / 1000, self._end)
        news.on_added = self.wake

    def wake(self, key: TopicIdPartition) -> None:
        self._woken[key] = None
        if self._reading is None:
            # Read in the next event-loop iteration, because the caller is still changing the partition's state.
            self._reading = self._loop.call_soon(self._read_woken)

    def _read_woken(self) -> None:
        self._reading = None
        some = list(self._woken)[:PARTITIONS_AT_ONCE]
        for key in some:
            del self._woken[key]
        if self._read(some):
            self._end()
        elif self._woken:
            self._reading = self._loop.call_soon(self._read_woken)

    def _end(self) -> None:
        if not self.resolved:
            self._stop_waiting()
            self.resolve(self._answer())

    def node_is_stopping(self) -> None:
        self._end()

    def abandon(self) -> None:
        """Stop waiting and send no response, because the client has disconnected."""
        if not self.resolved:
            self._stop_waiting()
            self.resolve(None)

    def _stop_waiting(self) -> None:
        self._timer.cancel()
        if self._reading is not None:
            self._reading.cancel()
        self._news.stop_notifying(self.wake)
