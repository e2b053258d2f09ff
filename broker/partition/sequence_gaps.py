"""Tells a gap in a producer's sequences that its next retry closes from one that lasts.

After OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka bumps its epoch and renumbers the unacknowledged batches of all
partitions. Those that a former leader has stored are then stored twice. Two kinds of gap are likely to pass:

- This node has refused a missing batch, and could append again when the next batch of the pipeline arrived.
- The partition has a new leader. librdkafka skips a batch while it handles that batch's error from the former leader.

Such a gap gets NOT_LEADER_OR_FOLLOWER for a few attempts. Clients expect that error when leaders move, and retry it
with the same epoch. It does not count as a failed request, and does not suggest missing replicas. Every other gap, and
one that outlasts these attempts, gets Kafka's error. Nothing of this is stored.
"""

from __future__ import annotations

from collections import OrderedDict
from dataclasses import dataclass

from millstream.broker.log import PartitionLog, SequenceGap, is_later_sequence
from millstream.broker.partition.first_batches import REMEMBERED_MAX, FirstBatches
from millstream.protocol.errors import ErrorCode, KafkaError

# How long a leader counts as new. librdkafka waits up to a minute for the former leader's response.
NEW_LEADER_MS = 90_000
# How often a producer may send the batches after a gap before the gap is reported. sarama makes only four attempts,
# and may spend one of them on the former leader.
ATTEMPTS_MAX = 2
# The limits for a producer that repeats nothing. An attempt has at most five batches.
BATCHES_MAX = 5 * ATTEMPTS_MAX
PASSING_MS_MAX = 10_000


@dataclass(slots=True)
class _Gap:
    producer_epoch: int
    next_sequence: int
    # The base sequence of the latest batch that has met this gap.
    latest_sequence: int
    # From this time on (monotonic), the gap is reported.
    deadline_ms: int
    attempts: int = 1
    batches: int = 1
    is_reported: bool = False


class SequenceGaps:
    """The latest gap of each producer and partition. `refusals` knows the batches that this node has refused."""

    def __init__(self, refusals: FirstBatches) -> None:
        self._refusals = refusals
        # By topic id, partition and producer id.
        self._gaps: OrderedDict[tuple[bytes, int, int], _Gap] = OrderedDict()

    def check(self, log: PartitionLog, found: SequenceGap, now_ms: int, *, has_new_leader: bool) -> None:
        """Count a batch that has met a gap. Raises a retriable KafkaError if the gap may still pass."""
        header = found.header
        key = log.topic_id, log.partition, header.producer_id
        gap = self._gaps.pop(key, None)
        if gap is not None and gap.producer_epoch != header.producer_epoch:
            gap = None
        is_own = self._has_caused(log, found, gap)
        if gap is None or gap.next_sequence != found.next_sequence or is_own:
            deadline_ms = now_ms + PASSING_MS_MAX if is_own or has_new_leader else now_ms
            gap = _Gap(header.producer_epoch, found.next_sequence, header.base_sequence, deadline_ms)
        else:
            gap.attempts += not is_later_sequence(header.base_sequence, gap.latest_sequence)
            gap.batches += 1
            gap.latest_sequence = header.base_sequence
        self._gaps[key] = gap
        if len(self._gaps) > REMEMBERED_MAX:
            self._gaps.popitem(last=False)
        gap.is_reported = now_ms >= gap.deadline_ms or gap.attempts > ATTEMPTS_MAX or gap.batches > BATCHES_MAX
        if not gap.is_reported:
            raise KafkaError(
                ErrorCode.NOT_LEADER_OR_FOLLOWER,
                f"producer {header.producer_id} sent sequence {header.base_sequence}, but an earlier batch was not "
                f"stored: it must send its batches again, from sequence {found.next_sequence}",
            )

    def _has_caused(self, log: PartitionLog, found: SequenceGap, gap: _Gap | None) -> bool:
        """Whether the producer's latest refused batch is a missing one.

        A batch that was refused for this gap, or for a reported one, does not count: no gap excuses itself."""
        refused = self._refusals.latest_sequence(log, found.header)
        if refused is None:
            return False
        if gap and gap.latest_sequence == refused and (gap.is_reported or gap.next_sequence == found.next_sequence):
            return False
        is_stored = is_later_sequence(found.next_sequence, refused)
        return not is_stored and is_later_sequence(found.header.base_sequence, refused)
