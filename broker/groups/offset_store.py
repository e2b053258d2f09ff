"""The committed offsets of all groups of one `__consumer_offsets` partition.

Offsets that were committed in a transaction are pending until its marker. They then replace older offsets. An offset
that was committed outside of the transaction in the meantime is newer, and stays.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterator, Set

from millstream.broker.groups.records import CommittedOffset, OffsetRecord
from millstream.protocol import TopicPartition

Partitions = dict[int, CommittedOffset]


class OffsetStore:
    def __init__(self) -> None:
        self._groups: dict[str, dict[str, Partitions]] = {}
        # The ids of the groups that have offsets for a topic, as an ordered set.
        self._groups_of_topic: dict[str, dict[str, None]] = {}
        # Offsets that were committed in open transactions: by producer id, then by group id, topic and partition.
        self._pending: dict[int, dict[tuple[str, str, int], CommittedOffset]] = {}
        # How many transactions have a pending offset for a partition, by group id.
        self._unstable: dict[str, Counter[TopicPartition]] = {}

    def replay(self, record: OffsetRecord, record_offset: int) -> None:
        if isinstance(record, CommittedOffset):
            record.record_offset = record_offset
            self._commit(record)
            return
        self._drop_pending(record)
        topics = self._groups.get(record.group_id, {})
        partitions = topics.get(record.topic, {})
        partitions.pop(record.partition, None)
        if not partitions and topics.pop(record.topic, None) is not None:
            del self._groups_of_topic[record.topic][record.group_id]
            if not self._groups_of_topic[record.topic]:
                del self._groups_of_topic[record.topic]
        if not topics:
            self._groups.pop(record.group_id, None)

    def _commit(self, committed: CommittedOffset) -> None:
        committed.since_ms = committed.commit_timestamp_ms
        try:
            partitions = self._groups[committed.group_id][committed.topic]
        except KeyError:
            partitions = self._groups.setdefault(committed.group_id, {})[committed.topic] = {}
            self._groups_of_topic.setdefault(committed.topic, {})[committed.group_id] = None
        else:
            # Share the names with the other offsets, instead of keeping a copy for each partition.
            other = partitions.get(committed.partition) or next(reversed(partitions.values()))
            committed.group_id, committed.topic = other.group_id, other.topic
            if other.offset == committed.offset and other.partition == committed.partition:
                committed.since_ms = other.since_ms
        partitions[committed.partition] = committed

    # --- transactions ----------------------------------------------------------------------------------------------

    def replay_pending(self, record: OffsetRecord, record_offset: int, producer_id: int) -> None:
        """Store an offset that a producer committed in its open transaction. It is pending until the marker."""
        assert isinstance(record, CommittedOffset), "transactions do not delete offsets"
        key = (record.group_id, record.topic, record.partition)
        pending = self._pending.setdefault(producer_id, {})
        if key not in pending:
            self._unstable.setdefault(record.group_id, Counter())[record.topic, record.partition] += 1
        record.record_offset = record_offset
        pending[key] = record

    def end_transaction(self, producer_id: int, *, committed: bool) -> None:
        for (group_id, topic, partition), offset in self._pending.pop(producer_id, {}).items():
            self._forget_unstable(group_id, topic, partition)
            present = self.of_topic(group_id, topic).get(partition)
            if committed and (present is None or present.record_offset < offset.record_offset):
                self._commit(offset)

    def unstable_partitions(self, group_id: str) -> Set[TopicPartition]:
        """The partitions for which an open transaction has committed an offset."""
        return self._unstable.get(group_id, Counter()).keys()

    def unstable_of(self, topics: Container[str]) -> Iterator[tuple[str, str, int]]:
        """Yields group id, topic and partition for the pending offsets of `topics`."""
        for group_id, counts in self._unstable.items():
            for topic, partition in counts:
                if topic in topics:
                    yield group_id, topic, partition

    def _drop_pending(self, record: OffsetRecord) -> None:
        if (record.topic, record.partition) not in self.unstable_partitions(record.group_id):
            return
        for pending in self._pending.values():
            if pending.pop((record.group_id, record.topic, record.partition), None) is not None:
                self._forget_unstable(record.group_id, record.topic, record.partition)

    def _forget_unstable(self, group_id: str, topic: str, partition: int) -> None:
        counts = self._unstable[group_id]
        counts[topic, partition] -= 1
        if not counts[topic, partition]:
            del counts[topic, partition]
        if not counts:
            del self._unstable[group_id]

    # --- reading ---------------------------------------------------------------------------------------------------

    def of_group(self, group_id: str) -> dict[str, Partitions]:
        """The offsets of a group by topic and partition. Callers must not change them."""
        return self._groups.get(group_id, {})

    def copy_of_group(self, group_id: str, topics: frozenset[str] | None) -> dict[str, Partitions]:
        """A copy of a group's offsets, for callers that pause while they read it. `topics=None` means all topics."""
        committed = self.of_group(group_id)
        names = committed if topics is None else topics & committed.keys()
        return {topic: dict(committed[topic]) for topic in names}

    def of_topic(self, group_id: str, topic: str) -> Partitions:
        return self._groups.get(group_id, {}).get(topic, {})

    def topics(self) -> Set[str]:
        """All topics for which any group has an offset."""
        return self._groups_of_topic.keys()

    def of_topics(self, topics: Set[str]) -> Iterator[tuple[str, str, int, CommittedOffset]]:
        """Yields group id, topic, partition and offset for all offsets of `topics`."""
        for topic in topics:
            for group_id in self._groups_of_topic.get(topic, ()):
                for partition, committed in self._groups[group_id][topic].items():
                    yield group_id, topic, partition, committed

    def __contains__(self, group_id: str) -> bool:
        return group_id in self._groups

    def __len__(self) -> int:
        return sum(len(partitions) for topics in self._groups.values() for partitions in topics.values())
