"""The log that a history implies: which record has which offset, and which records are committed."""

from __future__ import annotations

from collections import defaultdict

from histories.history import Deletion, FinalLog, History, Outcome, Poll, Send, Topic
from millstream.protocol import TopicPartition


class LogModel:
    """A send with an unknown outcome counts as committed once it was read as committed, and so does its transaction."""

    def __init__(self, history: History) -> None:
        self.history = history
        self.topics: dict[str, Topic] = {topic.name: topic for topic in history.of(Topic)}
        self.sends: dict[str, Send] = {send.id: send for send in history.of(Send)}
        self.final_logs: list[FinalLog] = history.of(FinalLog)
        self.reads: list[Poll | FinalLog] = [*history.of(Poll), *self.final_logs]
        self.sends_to: dict[TopicPartition, list[Send]] = defaultdict(list)
        self.deletions: dict[TopicPartition, list[Deletion]] = defaultdict(list)
        self.ids_at: dict[tuple[TopicPartition, int], set[str]] = defaultdict(set)
        self.offsets_of: dict[str, set[int]] = defaultdict(set)
        self._seen_transactions = set()
        for deletion in history.of(Deletion):
            self.deletions[deletion.partition].append(deletion)
        for send in self.sends.values():
            self.sends_to[send.partition].append(send)
            if send.offset is not None:
                self._place(send.partition, send.offset, send.id)
        for read in self.reads:
            for record in read.records:
                self._place(record.partition, record.offset, record.id)
                if record.id in self.sends and reads_committed(read):
                    self._seen_transactions.add(self.sends[record.id].transaction)
        # By partition, in the order of their offsets.
        self.committed: dict[TopicPartition, list[tuple[int, Send]]] = defaultdict(list)
        for send in filter(self.is_committed, self.sends.values()):
            self.committed[send.partition] += [(offset, send) for offset in self.offsets_of[send.id]]
        for placed in self.committed.values():
            placed.sort(key=lambda each: each[0])

    def _place(self, partition: TopicPartition, offset: int, id: str) -> None:
        self.ids_at[partition, offset].add(id)
        self.offsets_of[id].add(offset)

    def is_failed(self, send: Send) -> bool:
        return Outcome.FAILED in (send.outcome, send.transaction and send.transaction.outcome)

    def is_committed(self, send: Send) -> bool:
        if self.is_failed(send):
            return False
        if send.transaction is None:
            return send.outcome is Outcome.OK or bool(self.offsets_of[send.id])
        return send.transaction.outcome is Outcome.OK or send.transaction in self._seen_transactions

    def start_max(self, partition: TopicPartition, moment: float) -> int:
        """The highest offset at which the partition may begin at `moment`, by deletions and retention."""
        asked = [each for each in self.deletions[partition] if each.began < moment]
        start = max((each.offset for each in asked if each.outcome is not Outcome.FAILED), default=0)
        if not self.topics[partition[0]].expires:
            return start
        return max(start, self._first_retained(partition, moment))

    def _first_retained(self, partition: TopicPartition, moment: float) -> int:
        """The first committed offset that retention must keep. Sizes are overestimated: the model knows no batches."""
        topic = self.topics[partition[0]]
        sends = [send for send in self.sends_to[partition] if send.began < moment]
        for offset, send in self.committed[partition]:
            is_old = topic.retention_ms is not None and (moment - send.began) * 1000 >= topic.retention_ms
            if is_old:
                continue
            if topic.retention_bytes is None:
                return offset
            later = [each for each in sends if each.offset is None or each.offset > offset]
            if sum(map(stored_bytes_max, later)) < topic.retention_bytes:
                return offset
        return OFFSET_MAX


OFFSET_MAX = 2**63 - 1
# A batch for the record alone, its key and header, and a marker.
OVERHEAD_BYTES_MAX = 250
# Without idempotence, each retry may store a record again.
COPIES_MAX = 3


def stored_bytes_max(send: Send) -> int:
    return (len(send.value or "") + OVERHEAD_BYTES_MAX) * (1 if send.is_idempotent else COPIES_MAX)


def reads_committed(read: Poll | FinalLog) -> bool:
    return isinstance(read, FinalLog) or read.read_committed
