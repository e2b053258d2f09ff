"""A produce request that waits until its records are durable or replicated. Both paths use it.

| acks | what the request waits for |
|---|---|
| 0, 1 | the group commit of everything that it appended |
| all, no followers | the same |
| all, with followers | the high watermark of each partition |
| 1, while another broker may take over | the group commit, and then the high watermark (`cluster/node_status.py`) |
| 1, while followers are silent | the group commit, and then a sign of life (`replication/silent_followers.py`) |

A group commit covers all partitions, so the request waits for it once. A partition may fail or change its in-sync set
during that wait. So each append takes an `IsrState`, which records such an event, and the request checks it
after the commit.

Even acks=0 waits, so that the request's bytes count as memory in use until the commit. Otherwise a producer that is
faster than the disk could fill the memory.

This module is compiled if possible, with the types in pending.pxd.
"""

from __future__ import annotations

from functools import partial
from types import MethodType

from millstream.broker.handler_support import Services
from millstream.broker.handlers.produce.record_formats import check_records
from millstream.broker.handlers.produce.responses import fill_in, fill_in_error
from millstream.broker.log import AppendResult
from millstream.broker.partition import IsrState, Partition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.produce import ACKS_ALL, PartitionProduceResponse
from millstream.protocol.records import BatchTooLarge

# When a request has used the event loop for this long, `LargeBatches` appends its remaining batches.
LOOP_MS_MAX = 10

# Like `partial` with one argument, but several times as fast.
_bind = MethodType


class PendingProduce:
    """Tracks what one produce request still waits for: large batches, the group commit, and replicas.

    `place` is the position of a partition in the request, counted over all topics. Subclasses make the response.
    """

    __slots__ = (
        "acks",
        "has_transactional_id",
        "isr_states",
        "outstanding",
        "services",
        "timeout_ms",
        "unappended",
        "version",
    )

    def __init__(
        self, services: Services, version: int, acks: int, timeout_ms: int, has_transactional_id: bool = False
    ) -> None:
        self.services = services
        self.version = version
        self.acks = acks
        self.timeout_ms = timeout_ms
        self.has_transactional_id = has_transactional_id
        # The places, ISR states and end offsets of the batches that wait for the disk, since the last `end_appends`.
        self.isr_states: list[tuple[int, IsrState, int]] = []
        # How many batches of this request still wait in `LargeBatches`, which appends the slow ones later.
        self.unappended = 0
        # The number of events that the response still waits for. The first one is `end_appends`.
        self.outstanding = 1

    def response_at(self, place: int) -> PartitionProduceResponse:
        """The response of a partition, to be filled in."""
        raise NotImplementedError

    def all_appended(self) -> None:
        """Called when `LargeBatches` has appended or refused all its batches of this request."""
        raise NotImplementedError

    def complete(self) -> None:
        """Send the response. Called when the request has nothing left to wait for."""
        raise NotImplementedError

    def append(self, place: int, partition: Partition, records: bytes | memoryview, now_ms: int) -> AppendResult | None:
        """Append a batch, and start waiting for it. `now_ms` is when the request began. Raises KafkaError.

        Returns None if the batch is held, or would block the event loop for too long. `LargeBatches` then has it."""
        check_records(self.version, records, has_transactional_id=self.has_transactional_id)
        large_batches, is_large = self.services.large_batches, False
        has_time = self.services.clock.now_ms() <= now_ms + LOOP_MS_MAX
        if has_time and not large_batches.must_append(partition, records, self.acks):
            try:
                result = partition.append(records, now_ms=now_ms, required_acks=self.acks)
            except BatchTooLarge:
                is_large = True
            except KafkaError as error:
                if not large_batches.must_repeat(error):
                    raise
            else:
                self.wait_for(place, partition, result.last_offset + 1)
                return result
        on_appended = partial(self._appended_later, place, partition, records)
        large_batches.append(partition, records, required_acks=self.acks, on_appended=on_appended, is_large=is_large)
        self.outstanding += 1
        self.unappended += 1
        return None

    def _appended_later(
        self, place: int, partition: Partition, records: bytes | memoryview, outcome: AppendResult | KafkaError
    ) -> None:
        if isinstance(outcome, KafkaError):
            self.services.partitions.batch_refused(partition.topic_id, partition.index, records)
            self.refuse(place, outcome)
        else:
            fill_in(self.response_at(place), outcome)
            self.wait_for(place, partition, outcome.last_offset + 1)
        self.end_appends()
        self.unappended -= 1
        if not self.unappended:
            self.all_appended()

    def wait_for(self, place: int, partition: Partition, end_offset: int) -> None:
        """Let the response wait for a batch that was just appended: for the followers, or else for the disk."""
        role = partition.leading
        assert role is not None, "only a leader appends"
        if self.acks == ACKS_ALL and role.followers:
            self.outstanding += 1
            partition.when_committed(end_offset, _bind(self._replicated, place), self.timeout_ms)
        else:
            self.isr_states.append((place, role.isr_state, end_offset))

    def end_appends(self) -> None:
        """Call it when all but the large batches are appended. Those that wait for the disk share one group commit."""
        if self.isr_states:
            self.services.partitions.when_durable(_bind(self._durable, self.isr_states))
            self.isr_states = []
        else:
            self._wait_ended()

    def _durable(self, isr_states: list[tuple[int, IsrState, int]]) -> None:
        """Called when the group commit is complete, or the journal has failed."""
        for place, state, end_offset in isr_states:
            if not state.intact:
                self._isr_state_ended(place, state, end_offset)
        self._wait_ended()

    def _isr_state_ended(self, place: int, state: IsrState, end_offset: int) -> None:
        error = state.error
        if error is ErrorCode.NOT_LEADER_OR_FOLLOWER and state.role and state.role.committed.progress >= end_offset:
            return  # the group commit has ended only after the handover, because of other partitions
        if error:
            self._wait_failed(place, error)
        elif state.role is not None and self.acks:
            # Other replicas may need the records, too: the in-sync set has changed, or one of them may lead by now.
            self.outstanding += 1
            deadline_ms = self.services.clock.monotonic_ms() + self.timeout_ms
            wait = state.role.when_committed if self.acks == ACKS_ALL else state.role.when_acknowledged
            wait(end_offset, _bind(self._replicated, place), deadline_ms)

    def _replicated(self, place: int, error: ErrorCode) -> None:
        """Called when the wait for the high watermark of a partition has ended."""
        if error:
            self._wait_failed(place, error)
            if error is ErrorCode.REQUEST_TIMED_OUT:
                # The disk may be the cause. The request's bytes must count as in use while the journal holds them.
                self.services.partitions.when_durable(_bind(self._durable, []))
                return
        self._wait_ended()

    def _wait_failed(self, place: int, error: ErrorCode) -> None:
        """As in Kafka, the response keeps the offsets of a batch that is in the log, but may never be committed."""
        if error is ErrorCode.KAFKA_STORAGE_ERROR:
            self.refuse(place, KafkaError(error))
        else:
            self.services.produce_errors[error] += 1
            self.response_at(place).error_code = error

    def _wait_ended(self) -> None:
        self.outstanding -= 1
        if not self.outstanding:
            self.complete()

    def refuse(self, place: int, error: KafkaError) -> None:
        """Fill in the response of a partition whose records were refused or lost."""
        self.services.produce_errors[error.code] += 1
        fill_in_error(self.response_at(place), error)
