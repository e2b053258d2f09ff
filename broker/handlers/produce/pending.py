"""A produce request that waits until its records are durable or replicated. The general path and `fast_path` use it.

| acks | what the request waits for |
|---|---|
| 0, 1 | the group commit of everything that it appended |
| all, no followers | the same |
| all, with followers | the high watermark of each partition |
| 1, while no controller answers | the group commit, and then the high watermark (`replication/leases.py`) |

A group commit covers all partitions, so the request waits for it once. A partition may fail or change its in-sync set
during that wait. So each append takes a `Promise`, an object that records such an event, and the request checks it
after the commit.
"""

from __future__ import annotations

from functools import partial

from millstream.broker.handler_support import Services
from millstream.broker.log import AppendResult, InvalidRecords
from millstream.broker.partition import Partition, Promise
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.produce import ACKS_ALL, BatchIndexAndErrorMessage, PartitionProduceResponse
from millstream.protocol.records import RECORD_BATCH_HEADER_SIZE, BatchTooLarge, Compression, is_legacy

RECORD_BATCHES_MIN_VERSION = 3
ZSTD_MIN_VERSION = 7
# Low byte of a batch's attributes: compression in bits 0–2, transactional in bit 4. Reading one byte is cheaper than
# decoding the header, which the log's validation does right afterwards.
_ATTRIBUTES_LOW = 22
_CODEC_MASK = 0x07
_TRANSACTIONAL = 0x10

# When a request has used the event loop for this long, `LargeBatches` appends its remaining batches.
LOOP_MS_MAX = 10

# The error message that a producer gets with a storage error. It is generic, because a failed write passes only an
# error code to the requests that wait for it.
STORAGE_MESSAGE = "the disk of the broker refused the records; `millstream cluster health` and the broker's log say why"

# A placeholder in `PendingProduce.promises` for a partition whose result does not depend on the group commit.
NO_PROMISE = Promise(None)


class PendingProduce:
    """Tracks what one produce request still waits for: large batches, the group commit, and replicas.

    `place` is the position of a partition in the request, counted over all topics. Subclasses make the response.
    """

    __slots__ = (
        "acks",
        "has_transactional_id",
        "outstanding",
        "promises",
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
        # One `Promise` for each partition, in the order of the request. After the group commit, it says whether the
        # partition has failed or changed its in-sync set since the append.
        self.promises: list[Promise] = []
        # How many batches of this request still wait in `LargeBatches`, which appends the slow ones later.
        self.unappended = 0
        # The number of events that the response still waits for. It starts at 1, for the group commit; see `durable`.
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

    def append(self, partition: Partition, records: bytes | memoryview, now_ms: int) -> AppendResult | None:
        """Append a batch, and start waiting for it. `now_ms` is when the request began. Raises KafkaError.

        Returns None if the batch would block the event loop for too long. `LargeBatches` then appends it later."""
        check_records(self.version, records, has_transactional_id=self.has_transactional_id)
        large_batches, is_large = self.services.large_batches, False
        has_time = self.services.clock.now_ms() <= now_ms + LOOP_MS_MAX
        if has_time and not large_batches.must_append(partition, records):
            try:
                result = partition.append(records, now_ms=now_ms, required_acks=self.acks)
            except BatchTooLarge:
                is_large = True
            else:
                role = partition.leading
                assert role is not None, "only a leader appends"
                if self.acks == ACKS_ALL and role.followers:
                    self.wait_for_replicas(partition, result.last_offset + 1)
                else:
                    self.promises.append(role.promise)
                return result
        on_appended = partial(self._appended_later, len(self.promises), partition)
        large_batches.append(partition, records, required_acks=self.acks, on_appended=on_appended, is_large=is_large)
        self.promises.append(NO_PROMISE)
        self.outstanding += 1
        self.unappended += 1
        return None

    def _appended_later(self, place: int, partition: Partition, outcome: AppendResult | KafkaError) -> None:
        if isinstance(outcome, KafkaError):
            self.refuse(place, outcome)
            self._wait_ended()
        else:
            fill_in(self.response_at(place), outcome)
            role = partition.leading
            assert role is not None, "only a leader appends"
            if self.acks == ACKS_ALL and role.followers:
                self._when_replicated(place, partition, outcome.last_offset + 1)
            else:
                self.services.partitions.when_durable(partial(self._durable_later, place, role.promise))
        self.unappended -= 1
        if not self.unappended:
            self.all_appended()

    def wait_for_replicas(self, partition: Partition, end_offset: int) -> None:
        """Add the request's next partition. The response waits until its high watermark reaches `end_offset`."""
        place = len(self.promises)
        self.promises.append(NO_PROMISE)
        self.outstanding += 1
        self._when_replicated(place, partition, end_offset)

    def _when_replicated(self, place: int, partition: Partition, end_offset: int) -> None:
        partition.when_committed(end_offset, partial(self.replicated, place), timeout_ms=self.timeout_ms)

    def replicated(self, place: int, error: ErrorCode) -> None:
        """Called when the wait for the high watermark of a partition has ended."""
        if error is not ErrorCode.NONE:
            self.refuse(place, KafkaError(error))
        self._wait_ended()

    def durable(self) -> None:
        """Called when the group commit is complete, or the journal has failed. Hot path."""
        for promise in self.promises:
            if not promise.intact:
                self._check_promises()
                break
        self.outstanding -= 1
        if not self.outstanding:
            self.complete()

    def _durable_later(self, place: int, promise: Promise) -> None:
        self._check_promise(place, promise)
        self._wait_ended()

    def _check_promises(self) -> None:
        for place, promise in enumerate(self.promises):
            self._check_promise(place, promise)

    def _check_promise(self, place: int, promise: Promise) -> None:
        if promise.intact:
            return
        error = promise.error
        if error is not ErrorCode.NONE:
            self.refuse(place, KafkaError(error))
        elif promise.role is not None and (self.acks == ACKS_ALL or (self.acks and promise.role.is_provisional)):
            # Other replicas may need the records, too: the in-sync set has changed, or one of them may lead by now.
            self.outstanding += 1
            deadline_ms = self.services.clock.monotonic_ms() + self.timeout_ms
            promise.role.when_log_end_committed(partial(self.replicated, place), deadline_ms)

    def _wait_ended(self) -> None:
        self.outstanding -= 1
        if not self.outstanding:
            self.complete()

    def refuse(self, place: int, error: KafkaError) -> None:
        """Fill in the response of a partition whose records were refused or lost."""
        self.services.produce_errors[error.code] += 1
        response = self.response_at(place)
        response.error_code = error.code
        response.base_offset = response.log_append_time_ms = response.log_start_offset = -1
        reason = STORAGE_MESSAGE if error.code is ErrorCode.KAFKA_STORAGE_ERROR else None
        response.error_message = error.message or reason
        if isinstance(error, InvalidRecords):
            response.record_errors = [
                BatchIndexAndErrorMessage(batch_index=position, batch_index_error_message=message)
                for position, message in error.record_errors
            ]


def fill_in(response: PartitionProduceResponse, result: AppendResult) -> None:
    response.base_offset = result.base_offset
    response.log_append_time_ms = result.log_append_time_ms
    response.log_start_offset = result.log_start_offset


def check_records(version: int, records: bytes | memoryview, *, has_transactional_id: bool) -> None:
    """Check what depends on the version of the request. The log checks the rest. Raises KafkaError."""
    if len(records) > _ATTRIBUTES_LOW and is_legacy(records):
        if version >= RECORD_BATCHES_MIN_VERSION:
            raise KafkaError(ErrorCode.INVALID_RECORD, f"Produce v{version} carries record batches, not message sets")
        return
    if version < RECORD_BATCHES_MIN_VERSION:
        raise KafkaError(ErrorCode.INVALID_RECORD, f"Produce v{version} carries message sets, not record batches")
    if len(records) < RECORD_BATCH_HEADER_SIZE or len(records) < 12 + int.from_bytes(records[8:12], "big"):
        # Not CORRUPT_MESSAGE, which clients retry: the client built a truncated batch, and would send it again.
        raise KafkaError(ErrorCode.INVALID_RECORD, "the request does not hold a whole record batch")
    attributes = records[_ATTRIBUTES_LOW]
    if attributes & _TRANSACTIONAL and not has_transactional_id:
        # Kafka returns this error code, because it checks the permission for the missing transactional id.
        raise KafkaError(ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED, "the request has no transactional id")
    if version < ZSTD_MIN_VERSION and attributes & _CODEC_MASK == Compression.ZSTD:
        raise KafkaError(ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, f"zstd needs Produce v{ZSTD_MIN_VERSION} or newer")


def is_transactional(records: bytes | memoryview | None) -> bool:
    """Whether the batch belongs to a transaction."""
    return (
        records is not None
        and len(records) > _ATTRIBUTES_LOW
        and not is_legacy(records)
        and bool(records[_ATTRIBUTES_LOW] & _TRANSACTIONAL)
    )
