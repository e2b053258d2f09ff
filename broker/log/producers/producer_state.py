"""Idempotent and transactional producers of one partition: finds batches that a producer sends twice.

Also finds gaps, fenced epochs and open transactions. In Kafka, `ProducerStateManager` has these rules:

| batch | result |
|---|---|
| unknown producer id | accepted; unlike in Kafka, `check_first` may refuse it, see partition/first_batches.py |
| only a marker of this epoch is known, and the batch is transactional | as for an unknown producer id |
| one of these two, in a transaction with its own epoch, sequence not 0 | OUT_OF_ORDER_SEQUENCE_NUMBER |
| epoch below the known one | INVALID_PRODUCER_EPOCH |
| epoch above the known one, sequence not 0 | OUT_OF_ORDER_SEQUENCE_NUMBER |
| same epoch, first and last sequence of one of the last five batches | duplicate: its old offsets |
| same epoch, sequence not the last one + 1 (2^31-1 is followed by 0) | OUT_OF_ORDER_SEQUENCE_NUMBER |
| not transactional while this producer has an open transaction here | INVALID_TXN_STATE |
| begins a transaction that its coordinator has not confirmed | NOT_ENOUGH_REPLICAS, which all clients retry |

If the sequence is above the expected one, the error is a `SequenceGap`: see partition/sequence_gaps.py.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator, Mapping
from itertools import chain, islice
from operator import itemgetter

from millstream.broker.event_loop.slices import Steps
from millstream.broker.log.producers.idle_producers import Expiration, IdleProducers
from millstream.broker.log.producers.producer_entry import (
    NO_OFFSET,
    ActiveProducer,
    ProducedBatch,
    ProducerEntry,
    is_later_sequence,
)
from millstream.broker.log.producers.producer_snapshot_format import (
    PRODUCERS_PER_BLOCK,
    EncodedProducers,
    StoredProducer,
    encode_producers,
    read_snapshot,
    snapshot_file,
)
from millstream.broker.log.segments.indexes import AbortedTransaction
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import TRANSACTIONAL_BIT, BatchHeader, HeaderFields

# How many producers of one partition are kept as Python objects. Further ones are kept encoded, in `IdleProducers`.
ACTIVE_MAX = 5_000
# How many producers are encoded at once. This takes about two milliseconds.
ENCODED_AT_ONCE = 500
# How many transaction verifications (KIP-890) a partition keeps while it waits for their first batch. Beyond that, the
# oldest is forgotten, and its producer has to retry.
VERIFICATIONS_MAX = 10_000
# An open transaction is late once its producer has written nothing for the maximum transaction timeout plus this time.
LATE_AFTER_TIMEOUT_MS = 5 * 60_000
# How many (time, log end offset) pairs `expire` remembers, to estimate when a producer last wrote. With 20, an idle
# producer expires at most 1/20 of `producer.id.expiration.ms` too late.
CHECKS_KEPT = 20
# The shortest time for which producers are kept after a start or a truncation, when it is unknown when they last wrote.
# They may still retry a batch, which clients do for at most five minutes by default.
RESTORED_KEPT_MS = 10 * 60_000

# Gets each batch of a producer whose next sequence is unknown. Raises KafkaError to refuse it.
CheckFirst = Callable[[BatchHeader], None]


class SequenceGap(KafkaError):
    """The log lacks a producer's records from `next_sequence` up to the batch with this `header`."""

    def __init__(self, message: str, header: BatchHeader, next_sequence: int) -> None:
        super().__init__(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, message)
        self.header = header
        self.next_sequence = next_sequence


class Verification:
    """Whether the coordinator has confirmed that a partition belongs to the open transaction of a producer.

    `has_own_epoch`: the producer is a V2 client (KIP-890), so its transaction has an epoch of its own, and starts at
    sequence 0.
    `first_sequence`: for other producers the lowest sequence of all batches that wait for the confirmation. That batch
    has to be appended first (KAFKA-14904)."""

    __slots__ = ("first_sequence", "has_own_epoch", "is_confirmed", "producer_epoch")

    def __init__(self, producer_epoch: int, first_sequence: int, *, has_own_epoch: bool) -> None:
        self.producer_epoch = producer_epoch
        self.first_sequence = first_sequence
        self.has_own_epoch = has_own_epoch
        self.is_confirmed = False

    def is_ended_by(self, marker_epoch: int) -> bool:
        """Whether a marker may end the transaction that is being verified, and not only an earlier one."""
        if self.has_own_epoch:
            return marker_epoch > self.producer_epoch  # KAFKA-18654: an equal epoch ends the previous transaction
        return marker_epoch >= self.producer_epoch


class ProducerStates:
    """All producers of one partition. `check` validates; `update` and `end_transaction` change the state."""

    __slots__ = (
        "_checks",
        "_ongoing",
        "_unreplicated",
        "_verifications",
        "changed",
        "entries",
        "idle",
        "old_until",
        "restored_until",
    )

    def __init__(self, entries: dict[int, ProducerEntry] | None = None) -> None:
        self.entries = entries or {}
        self.idle = IdleProducers()
        ongoing = sorted([(entry.transaction_first_offset, key) for key, entry in self.entries.items()])
        # Producer id -> first offset. Transactions are added in offset order, so the first value is the lowest.
        self._ongoing = {producer_id: first for first, producer_id in ongoing if first != NO_OFFSET}
        # (first offset, offset of the marker) of completed transactions whose marker is not below the high watermark.
        self._unreplicated: list[tuple[int, int]] = []
        self._verifications: dict[int, Verification] = {}
        self.changed = False  # since the last snapshot
        # All records below this offset were appended longer ago than the expiration time. Only producers whose last
        # record is below it can expire.
        self.old_until = 0
        # The log end offset at which this state was read from the disk. 0 after the first call of `expire`.
        self.restored_until = 0
        # (uptime, log end offset) of earlier calls of `expire`, oldest first.
        self._checks: list[tuple[int, int]] = []

    @classmethod
    def decode(cls, snapshot: bytes, path: str) -> ProducerStates:
        """Read a snapshot file. Raises CorruptionError."""
        idle: list[EncodedProducers] = []
        entries: dict[int, ProducerEntry] = {}
        for block in read_snapshot(snapshot, path):
            if block.has_open_transaction:
                entries.update(block.entries())
            else:
                idle.append(block)
        states = cls(entries)
        for block in idle:
            states.idle.add(block)
        return states

    def encode(self) -> bytes:
        """Returns the content of a snapshot file. Not for the event loop: it encodes all producers."""
        return b"".join(snapshot_file(self.encoded()))

    def encoded(self) -> list[EncodedProducers]:
        """Returns all producers, encoded as in a snapshot file."""
        return [*self.idle.blocks, encode_producers(self.entries.items())] if self.entries else self.idle.blocks

    def __len__(self) -> int:
        return len(self.entries) + len(self.idle)

    def find(self, producer_id: int) -> ProducerEntry | None:
        entry = self.entries.get(producer_id)
        if entry is None and self.idle:
            entry = self.idle.take(producer_id)
            if entry is not None:
                self._add(producer_id, entry)
        return entry

    def _add(self, producer_id: int, entry: ProducerEntry) -> None:
        if len(self.entries) >= ACTIVE_MAX:
            self.set_aside()
        self.entries[producer_id] = entry

    def set_aside(self) -> bool:
        """Move the producers that were added first from `entries` to the compact store `idle`. Returns whether any
        moved.

        Producers with an open transaction stay. An idle producer is taken back when it writes again."""
        oldest = list(islice(self.entries.items(), ENCODED_AT_ONCE))
        for producer_id, _ in oldest:
            del self.entries[producer_id]
        open_ones = {key: entry for key, entry in oldest if entry.transaction_first_offset != NO_OFFSET}
        self.entries.update(open_ones)
        for first in range(0, len(oldest), PRODUCERS_PER_BLOCK):
            block = [item for item in oldest[first : first + PRODUCERS_PER_BLOCK] if item[0] not in open_ones]
            if block:
                self.idle.add(encode_producers(block))
        return len(open_ones) < len(oldest)

    def check(self, header: BatchHeader, check_first: CheckFirst | None = None) -> ProducedBatch | None:
        """Returns the earlier batch if this data batch is a duplicate, or None if it is the next one.

        Raises KafkaError according to the table in the module docstring. Hot path, like `update`: the header is
        unpacked once."""
        _, _, _, _, _, attributes, last_offset_delta, _, _, producer_id, epoch, sequence, _ = header
        entry = self.entries.get(producer_id) or self.find(producer_id)
        is_transactional = attributes & TRANSACTIONAL_BIT
        if entry is None:
            self._check_first(header, check_first)
            return None
        if epoch == entry.producer_epoch:
            if sequence != entry.next_sequence:
                if is_transactional and entry.last_offset == NO_OFFSET:
                    # Only a transaction marker of this producer is known, so its next sequence is not. Its batches have
                    # expired, or were deleted before this replica was created.
                    self._check_first(header, check_first)
                    return None
                earlier = entry.find(sequence, last_offset_delta)
                if earlier is None:
                    raise out_of_order(header, entry.next_sequence, f"the next sequence is {entry.next_sequence}")
                return earlier
        elif epoch < entry.producer_epoch:
            raise stale_epoch(header, entry)
        elif sequence != 0:
            # KIP-360: a bumped epoch starts at sequence 0.
            raise out_of_order(header, 0, f"epoch {epoch} is new and must start at 0")
        if is_transactional:
            if entry.transaction_first_offset == NO_OFFSET or epoch != entry.producer_epoch:
                self._check_verified(header)
        elif entry.transaction_first_offset != NO_OFFSET:
            raise KafkaError(ErrorCode.INVALID_TXN_STATE, f"producer {producer_id} has an open transaction here")
        return None

    def _check_first(self, header: BatchHeader, check_first: CheckFirst | None) -> None:
        """Check a batch of a producer whose next sequence is unknown."""
        if header.is_transactional:
            verification = self._check_verified(header)
            if header.base_sequence > verification.first_sequence:
                if verification.has_own_epoch:
                    raise out_of_order(header, 0, "the transaction starts at 0")
                raise earlier_batch_missing(header)
        if check_first is not None:
            check_first(header)

    def check_coordinator_batch(self, header: BatchHeader) -> None:
        """Check offsets that a group coordinator writes for a transaction. Each of these batches has sequence 0.

        Raises INVALID_PRODUCER_EPOCH if the producer was fenced, and NOT_ENOUGH_REPLICAS."""
        entry = self.find(header.producer_id)
        if entry is not None and header.producer_epoch < entry.producer_epoch:
            raise stale_epoch(header, entry)
        if self.needs_verification(header.producer_id, header.producer_epoch):
            self._check_verified(header)

    # --- verification of transactions (KIP-890) --------------------------------------------------------------------

    def needs_verification(self, producer_id: int, producer_epoch: int) -> bool:
        """Whether a transactional batch would begin a transaction here, so that its coordinator must know of it."""
        entry = self.find(producer_id)
        if entry is None:
            return True
        if producer_epoch == entry.producer_epoch:
            return entry.transaction_first_offset == NO_OFFSET
        return producer_epoch > entry.producer_epoch

    def begin_verification(
        self, producer_id: int, producer_epoch: int, first_sequence: int, *, has_own_epoch: bool
    ) -> Verification:
        """Begin to verify a transaction. Call it before asking the coordinator; set `is_confirmed` after the answer.

        If a marker arrives in between, the answer was about the transaction that has ended, and has no effect
        (KAFKA-14884)."""
        if has_own_epoch:
            first_sequence = 0
        verification = self._verifications.get(producer_id)
        if verification is not None and verification.producer_epoch > producer_epoch:
            # A fenced producer must not replace the verification of its successor, so it gets one that is not stored.
            return Verification(producer_epoch, first_sequence, has_own_epoch=has_own_epoch)
        if verification is None or verification.producer_epoch != producer_epoch:
            if len(self._verifications) >= VERIFICATIONS_MAX:
                del self._verifications[next(iter(self._verifications))]
            verification = Verification(producer_epoch, first_sequence, has_own_epoch=has_own_epoch)
            self._verifications[producer_id] = verification
        verification.first_sequence = min(verification.first_sequence, first_sequence)
        return verification

    def _check_verified(self, header: BatchHeader) -> Verification:
        known = self._verifications.get(header.producer_id)
        if known is None or not known.is_confirmed or known.producer_epoch != header.producer_epoch:
            # Handlers return the coordinator's refusals themselves, so this is a race: the request waited while this
            # node became the leader, or while a marker arrived. The retry is verified again.
            raise KafkaError(
                ErrorCode.NOT_ENOUGH_REPLICAS,
                f"the partition changed while the transaction of producer {header.producer_id} was verified: send "
                "the batch again. The replicas are not the cause",
            )
        return known

    # --- changes ---------------------------------------------------------------------------------------------------

    def update(self, header: HeaderFields, first_offset: int) -> None:
        """Record an appended data batch of a producer.

        A batch that compaction has emptied does not open a transaction: that transaction has ended long ago, and its
        marker may have been removed."""
        _, _, _, _, _, attributes, last_offset_delta, _, timestamp, producer_id, epoch, sequence, record_count = header
        entry = self.entries.get(producer_id)
        if entry is None or entry.producer_epoch != epoch:
            entry = self._entry(producer_id, epoch)
        entry.add(sequence, last_offset_delta, first_offset, timestamp)
        if attributes & TRANSACTIONAL_BIT and entry.transaction_first_offset == NO_OFFSET and record_count:
            entry.transaction_first_offset = self._ongoing[producer_id] = first_offset
            self._verifications.pop(producer_id, None)
        self.changed = True

    def append_next(
        self, producer_id: int, epoch: int, sequence: int, offset: int, last_offset_delta: int, timestamp: int
    ) -> bool:
        """Fast path of `check` and `update` for the next batch of a known producer outside of transactions.

        Returns False without side effects in all other cases."""
        entry = self.entries.get(producer_id)
        if (
            entry is None
            or entry.producer_epoch != epoch
            or entry.next_sequence != sequence
            or entry.transaction_first_offset != NO_OFFSET
        ):
            return False
        entry.add(sequence, last_offset_delta, offset, timestamp)
        self.changed = True
        return True

    def _entry(self, producer_id: int, epoch: int) -> ProducerEntry:
        entry = self.find(producer_id)
        if entry is None:
            entry = ProducerEntry(epoch)
            self._add(producer_id, entry)
        elif entry.producer_epoch != epoch:
            entry.begin_epoch(epoch)
        return entry

    def check_marker(self, header: BatchHeader, coordinator_epoch: int) -> None:
        """Raises KafkaError if the marker is from a fenced producer epoch or an old transaction coordinator."""
        entry = self.find(header.producer_id)
        if entry is None:
            return
        if header.producer_epoch < entry.producer_epoch:
            raise stale_epoch(header, entry)
        if coordinator_epoch < entry.coordinator_epoch:
            raise KafkaError(
                ErrorCode.TRANSACTION_COORDINATOR_FENCED,
                f"coordinator epoch {coordinator_epoch} is older than {entry.coordinator_epoch}",
            )

    def check_marker_with_own_epoch(self, producer_id: int, producer_epoch: int) -> None:
        """Check the marker of a transaction that has an epoch of its own: the marker has the epoch after it (KIP-1228).

        An open transaction with the marker's epoch is therefore the next one, and the marker is a late repetition.
        Raises INVALID_PRODUCER_EPOCH."""
        entry = self.find(producer_id)
        if entry is not None and entry.transaction_first_offset != NO_OFFSET and entry.producer_epoch == producer_epoch:
            raise KafkaError(
                ErrorCode.INVALID_PRODUCER_EPOCH,
                f"the open transaction of producer {producer_id} has epoch {producer_epoch}, as the marker of the one "
                "before it",
            )

    def end_transaction(
        self, header: BatchHeader, offset: int, coordinator_epoch: int, *, aborted: bool
    ) -> AbortedTransaction | None:
        """Record the transaction marker at `offset`. Returns the index entry if it aborts an open transaction."""
        producer_id = header.producer_id
        verification = self._verifications.get(producer_id)
        if verification is not None and verification.is_ended_by(header.producer_epoch):
            del self._verifications[producer_id]
        entry = self._entry(producer_id, header.producer_epoch)
        entry.coordinator_epoch = coordinator_epoch
        entry.last_timestamp = header.max_timestamp
        self.changed = True
        first_offset = entry.transaction_first_offset
        if first_offset == NO_OFFSET:
            return None
        entry.transaction_first_offset = NO_OFFSET
        self._ongoing.pop(producer_id, None)
        self._unreplicated.append((first_offset, offset))
        if not aborted:
            return None
        stable_offset = min(next(iter(self._ongoing.values()), offset + 1), offset + 1)
        return AbortedTransaction(producer_id, first_offset, offset, stable_offset)

    def forget_all(self) -> None:
        """Forget every producer, as in an empty log. Transactions should have ended before.

        The producers of a mirrored log belong to another cluster, whose producer ids mean nothing here."""
        self.entries.clear()
        self._ongoing.clear()
        while self.idle:
            self.idle.forget_oldest()
        self._verifications.clear()
        self.changed = True

    def active(self) -> Iterator[ActiveProducer]:
        """Returns all producers as they are now, even if the state changes while the caller iterates."""
        active = [_described(producer_id, entry) for producer_id, entry in self.entries.items()]
        idle = (_described(stored.producer_id, stored) for block in self.idle.blocks for stored in block.stored())
        return chain(active, idle)

    @property
    def first_ongoing_offset(self) -> int | None:
        """First offset of the oldest open transaction, or None. For read_committed, use `first_unstable_offset`."""
        return next(iter(self._ongoing.values()), None)

    @property
    def ongoing(self) -> Mapping[int, int]:
        """The first offsets of open transactions by producer id, oldest first."""
        return self._ongoing

    def has_late_transaction(self, now_ms: int, timeout_max_ms: int) -> bool:
        """Whether the oldest open transaction should have ended long ago, by the rule of Kafka's metric.

        `timeout_max_ms` is the longest timeout of a transaction."""
        if not self._ongoing:
            return False
        silent_ms = now_ms - self.entries[next(iter(self._ongoing))].last_timestamp
        return silent_ms > timeout_max_ms + LATE_AFTER_TIMEOUT_MS

    def first_unstable_offset(self, high_watermark: int) -> int | None:
        """Returns the offset where read_committed must stop, or None.

        That is the start of the oldest transaction that is open, or whose marker is not below the high watermark and
        could still be lost. Pass only the real high watermark: transactions that ended below it are forgotten."""
        unreplicated = self._unreplicated
        if not unreplicated and not self._ongoing:
            return None
        self.forget_replicated(high_watermark)
        first = self.first_ongoing_offset
        if not unreplicated:
            return first
        oldest = min(start for start, _ in unreplicated)
        return oldest if first is None else min(first, oldest)

    def forget_replicated(self, high_watermark: int) -> None:
        """Forget the transactions whose marker is below the high watermark."""
        if self._unreplicated:
            del self._unreplicated[: bisect_left(self._unreplicated, high_watermark, key=itemgetter(1))]

    def expire(self, now_ms: int, expiration_ms: int, end_offset: int, uptime_ms: int) -> Steps[int]:
        """Remove producers that were idle for `expiration_ms` and have no open transaction. Returns their number.

        `end_offset` is the log end offset. It is remembered, so that later calls can tell which producers have written
        since. The time between calls is counted in `uptime_ms`, which does not jump."""
        if self.restored_until and expiration_ms > RESTORED_KEPT_MS:
            self._checks.append((uptime_ms + RESTORED_KEPT_MS - expiration_ms, self.restored_until))
        self.restored_until = 0
        while self._checks and self._checks[0][0] <= uptime_ms - expiration_ms:
            self.old_until = self._checks.pop(0)[1]
        if not self._checks or uptime_ms - self._checks[-1][0] >= expiration_ms // CHECKS_KEPT:
            self._checks.append((uptime_ms, end_offset))
        expiration = Expiration(now_ms - expiration_ms, self.old_until)
        old = [
            producer_id
            for producer_id, entry in self.entries.items()
            if entry.transaction_first_offset == NO_OFFSET
            and expiration.covers(entry.last_timestamp, entry.last_offset)
        ]
        for producer_id in old:
            del self.entries[producer_id]
        expired = len(old) + (yield from self.idle.expire(expiration))
        self.changed |= expired > 0
        return expired


def _described(producer_id: int, state: ProducerEntry | StoredProducer) -> ActiveProducer:
    return ActiveProducer(
        producer_id,
        state.producer_epoch,
        state.last_sequence,
        state.last_timestamp,
        state.coordinator_epoch,
        state.transaction_first_offset,
    )


def out_of_order(header: BatchHeader, next_sequence: int, why: str) -> KafkaError:
    message = f"producer {header.producer_id} (epoch {header.producer_epoch}) sent sequence {header.base_sequence}"
    if header.base_sequence >= 0 and is_later_sequence(header.base_sequence, next_sequence):
        return SequenceGap(f"{message}: {why}", header, next_sequence)
    return KafkaError(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, f"{message}: {why}")


def earlier_batch_missing(header: BatchHeader) -> KafkaError:
    """The error for a batch that overtakes its producer's first one. All clients retry it without a new epoch."""
    return KafkaError(
        ErrorCode.NOT_ENOUGH_REPLICAS,
        f"producer {header.producer_id} sent sequence {header.base_sequence}, but an earlier batch was not stored: it "
        "must send its batches again, the oldest first. The replicas are not the cause",
    )


def stale_epoch(header: BatchHeader, entry: ProducerEntry) -> KafkaError:
    return KafkaError(
        ErrorCode.INVALID_PRODUCER_EPOCH,
        f"producer {header.producer_id} sent epoch {header.producer_epoch}, the current one is {entry.producer_epoch}",
    )
