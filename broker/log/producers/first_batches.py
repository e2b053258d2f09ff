"""Decides whether a partition accepts a batch from an idempotent producer for which it has no state.

A first sequence above 0 has two explanations:

- The batch has overtaken an earlier one, which was refused or went to a former leader. If it were appended, the earlier
  one could never be, and librdkafka would report that one as delivered (KAFKA-15591).
- The partition no longer knows the producer: the state has expired, or the topic was created again, restored or
  mirrored. The batch must be appended. librdkafka dies of OUT_OF_ORDER_SEQUENCE_NUMBER for its oldest batch, and
  kafkajs and aiokafka repeat that sequence or skip it, but never start again at 0.

The producer knows which is true, and shows it: after a retriable error, it repeats its batches from the oldest one on.

| first batch | result |
|---|---|
| sequence 0 | appended |
| from the lowest refused sequence up to the one that was refused last | appended: it is the producer's oldest batch |
| nothing was refused, and this leader has forgotten the producer or a newer one | appended |
| any other | NOT_ENOUGH_REPLICAS, which all clients retry without a new epoch |

Nothing of this is stored. A new leader starts without it, which costs a forgotten producer one retry.
"""

from __future__ import annotations

from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import CHOSEN_PRODUCER_ID_MIN, BatchHeader

# A partition remembers the refused first batches of at most this many producers. Beyond that it forgets the oldest
# producer, which then needs one more retry.
REFUSED_PRODUCERS_MAX = 10_000


class FirstBatches:
    """Checks the first batch of each producer that is unknown in a partition, and remembers which were refused."""

    __slots__ = ("_forgotten_id_max", "_refused")

    def __init__(self) -> None:
        # By producer id: its epoch, and the base sequences that are accepted when it retries. They range from the
        # lowest refused batch to the most recently refused one.
        self._refused: dict[int, tuple[int, range]] = {}
        self._forgotten_id_max = -1

    def check(self, header: BatchHeader) -> None:
        """Raises KafkaError unless an unknown producer may begin with this batch."""
        sequence, sequences = header.base_sequence, self._sequences_of(header)
        is_oldest = sequence in sequences if sequences else header.producer_id <= self._forgotten_id_max
        if sequence != 0 and not is_oldest:
            raise self.refuse(header)
        self._refused.pop(header.producer_id, None)

    def refuse(self, header: BatchHeader) -> KafkaError:
        """Record the refusal, and return a retriable error. The producer then resends its batches, oldest first."""
        self.refused(header)
        return KafkaError(
            ErrorCode.NOT_ENOUGH_REPLICAS,
            f"producer {header.producer_id} is unknown here and sent sequence {header.base_sequence}, so earlier "
            "batches may be missing: it must send its batches again, the oldest first. The replicas are not the cause",
        )

    def refused(self, header: BatchHeader) -> None:
        """Record that a batch of an unknown producer was not appended, for any reason.

        `check` then refuses the producer's later batches, so that they cannot overtake this one."""
        sequence, sequences = header.base_sequence, self._sequences_of(header)
        lowest = min(sequences.start, sequence) if sequences else sequence
        if header.producer_id not in self._refused and len(self._refused) >= REFUSED_PRODUCERS_MAX:
            del self._refused[next(iter(self._refused))]
        self._refused[header.producer_id] = header.producer_epoch, range(lowest, sequence + 1)

    def forgotten(self, producer_id: int) -> None:
        """Record that the partition has dropped this producer's state, because it expired or did not fit in memory."""
        # Track the highest forgotten id: `check` assumes that producers with lower ids are older, and were forgotten
        # too. This holds only for ids that brokers assign, in rising order, and not for the larger ids that programs
        # choose themselves.
        if producer_id < CHOSEN_PRODUCER_ID_MIN:
            self._forgotten_id_max = max(self._forgotten_id_max, producer_id)

    def clear(self) -> None:
        """Forget all refused batches and dropped producers. Called when this replica becomes the leader.

        They are outdated, because another leader may have refused other batches in the meantime."""
        self._refused.clear()
        self._forgotten_id_max = -1

    def _sequences_of(self, header: BatchHeader) -> range:
        epoch, sequences = self._refused.get(header.producer_id, (-1, range(0)))
        return sequences if epoch == header.producer_epoch else range(0)
