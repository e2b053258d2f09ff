"""How far an outgoing mirror has sent each partition, as the node that runs it knows.

The target's table of offsets says where copying resumes. This progress follows it, and is never ahead of a committed
transaction. `backlog.py` stores it in the metadata, so that it is known while the target is unreachable.

The mirror's thread writes `_reached` and adds to `_accepted`, and the event loop does the rest. Both only replace
whole values.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping

from millstream.broker.extensions.mirrors.outgoing.rounds import Refusal, SentPartition
from millstream.broker.extensions.mirrors.outgoing.site_table import Stretches
from millstream.broker.metadata import (
    METADATA_VERSION,
    SITES_MIN_LEVEL,
    MetadataImage,
    SentOffsets,
    SentProgress,
    finalized,
)
from millstream.protocol import TopicIdPartition, TopicPartition


class Progress:
    def __init__(self, name: str, image: Callable[[], MetadataImage]) -> None:
        self._name = name
        self._image = image
        self._reached: dict[TopicIdPartition, SentProgress] = {}
        # The accepted losses after a skip, until the metadata have them. The operator has given these records up.
        self._accepted: dict[TopicIdPartition, int] = {}
        # The first offsets of partitions that the mirror had not sent when it first saw them.
        self._starts: dict[TopicIdPartition, SentProgress] = {}
        # The leaders' log start offsets, as of the last measurement.
        self._log_starts: dict[TopicIdPartition, int] = {}
        # The topics and their numbers of partitions when the mirror began on this node.
        self._first_topics = image().topics_by_id

    def of(self, key: TopicIdPartition) -> SentProgress | None:
        """None until the mirror knows where an older partition starts."""
        if (reached := self._reached.get(key)) is not None:
            return reached
        if (stored := self.stored(key)) is not None:
            return stored.progress
        topic = self._first_topics.get(key[0])
        is_new = topic is None or key[1] >= len(topic.partitions)
        # A new partition owes the target all its records, unless it began as the copy of another mirror.
        return SentProgress(0) if is_new and key[0] not in self._image().mirror_topics else self._starts.get(key)

    def stored(self, key: TopicIdPartition) -> SentOffsets | None:
        return self._image().sent_offsets.get(self._name, {}).get(key)

    def accepted_records(self, key: TopicIdPartition) -> int:
        """How many of the lost records an operator has accepted or skipped."""
        stored = self.stored(key)
        return max(self._accepted.get(key, 0), 0 if stored is None else stored.accepted_records)

    def has_begun(self, key: TopicIdPartition) -> bool:
        """Whether the target has accepted this partition, now or before a restart."""
        return key in self._reached or (
            (stored := self.stored(key)) is not None and stored.progress.copied_end_offset > 0
        )

    def is_confirmed(self, key: TopicIdPartition) -> bool:
        """Whether the progress was compared with the target since the mirror began on this node."""
        return key in self._reached

    # --- for the event loop -----------------------------------------------------------------------------------------

    def note_start(self, key: TopicIdPartition, start_offset: int) -> None:
        """Records that were deleted before the mirror existed are not lost."""
        self._log_starts[key] = start_offset
        if self.of(key) is None:
            self._starts[key] = SentProgress(start_offset)

    def keep_only(self, keys: Collection[TopicIdPartition]) -> None:
        """Forget the partitions of deleted topics. The next round of the thread restores any others."""
        for known in (self._reached, self._starts, self._log_starts):
            for key in [key for key in list(known) if key not in keys]:
                del known[key]
        for key, count in list(self._accepted.items()):
            stored = self.stored(key)
            if key not in keys or (stored is not None and stored.accepted_records >= count):
                del self._accepted[key]

    # --- for the mirror's thread ------------------------------------------------------------------------------------

    def resume(self, key: TopicIdPartition, sent: SentPartition) -> None:
        """Add what the target's table lacks to a partition that a new connection begins to copy."""
        sent.key = key
        known = self.of(key) or SentProgress(sent.position, copied_end_offset=sent.copied_end_offset)
        sent.lost = _unnoted_losses(sent, known)
        if sent.copied_end_offset == known.copied_end_offset:
            sent.settled_offset = known.offset
        if sent.copied_end_offset:
            sent.first_offset = known.first_offset
        elif isinstance(sent.offsets, Stretches) and finalized(self._image())[METADATA_VERSION] >= SITES_MIN_LEVEL:
            sent.first_offset = max(0, sent.position - sent.lost)

    def after_round(
        self, partitions: Mapping[TopicPartition, SentPartition], refusals: Mapping[TopicPartition, Refusal]
    ) -> None:
        """Note the progress of a round, and end the wait for refused records that are skipped or deleted."""
        stored = self._image().sent_offsets.get(self._name, {})
        for one, sent in partitions.items():
            refusal, known = refusals.get(one), self._reached.get(sent.key)
            if refusal is not None and refusal.record_offset >= 0 and sent.key in stored:
                sent.skipped_end_offset = stored[sent.key].skipped_end_offset
                if refusal.record_offset < max(sent.skipped_end_offset, self._log_starts.get(sent.key, 0)):
                    refusal.retry_at_s = 0.0
            if sent.skipped:
                self._accepted[sent.key], sent.skipped = self.accepted_records(sent.key) + sent.skipped, 0
            # The position means nothing while this log may have other records before it than the target.
            is_doubtful = sent.checksum >= 0 or (refusal is not None and refusal.retry_at_s == math.inf)
            if is_doubtful or sent.position < sent.settled_offset:
                continue
            lost = sent.offsets.lost_records + sent.lost
            reached = sent.position, sent.leader_epoch, sent.copied_end_offset, lost
            if (
                known is None
                or (known.offset, known.leader_epoch, known.copied_end_offset, known.lost_records) != reached
            ):
                self._reached[sent.key] = SentProgress(*reached, first_offset=sent.first_offset)


def _unnoted_losses(sent: SentPartition, known: SentProgress) -> int:
    """How many offsets before the position of `sent` are lost, besides those that the target's table counts."""
    if 0 < sent.copied_end_offset < known.copied_end_offset:
        return 0  # the target has lost records. The rounds pass these offsets again, and count what is gone
    if not sent.copied_end_offset and known.copied_end_offset and known.first_offset >= 0:
        return max(0, sent.position - known.first_offset)  # it has lost all, and gets only what is left
    lost = max(0, known.lost_records - sent.offsets.lost_records)
    if sent.copied_end_offset in (0, known.copied_end_offset):
        # A copy without entries begins at the first offset that is left.
        lost += max(0, sent.position - known.offset)
    return lost
