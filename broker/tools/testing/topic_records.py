"""Reads the records of a test's topic, and explains what is missing."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from itertools import repeat

from millstream.broker.client.auto_creation import AUTO_CREATE, is_missing, stays_missing
from millstream.broker.client.client import Client
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.offsets import end_offsets, first_offsets
from millstream.broker.text.printing import count_text
from millstream.broker.tools.testing.stored_record import StoredRecord
from millstream.protocol import ErrorCode, KafkaError, TopicPartition

SHOWN_RECORDS_MAX = 5
SHOWN_CHARACTERS_MAX = 200


class TopicReader:
    """Collects the committed records of a topic. Each `read` fetches only the new ones."""

    def __init__(self, topic: str) -> None:
        self._topic = topic
        self._topic_id = b""
        self._positions: dict[TopicPartition, int] = {}
        self._found: dict[int, list[StoredRecord]] = {}

    @property
    def records(self) -> list[StoredRecord]:
        return [record for index in sorted(self._found) for record in self._found[index]]

    def read(self, client: Client) -> int:
        """Returns the number of all records so far. Raises UnknownTopic."""
        [topic] = client.topics([self._topic])
        if topic.topic_id != self._topic_id:
            self._topic_id, self._positions, self._found = topic.topic_id, {}, {}
        firsts = first_offsets(client, [(self._topic, each.partition_index) for each in topic.partitions])
        starts = {key: max(first, self._positions.get(key, 0)) for key, first in firsts.items()}
        ends = end_offsets(client, starts, read_committed=True)
        for (_, index), records in consume(client, Progress(dict(starts), ends, read_committed=True)):
            columns = records.offsets, records.timestamps, records.keys, records.values, map(list, records.headers)
            self._found.setdefault(index, []).extend(map(StoredRecord, *columns, repeat(index)))
        self._positions = {key: max(start, ends[key]) for key, start in starts.items()}
        return sum(map(len, self._found.values()))


def arrivals_text(client: Client, topic: str, records: Sequence[StoredRecord]) -> str:
    """What has arrived in a topic, for the error at a timeout."""
    if is_missing(client, topic):
        return missing_topic(client, topic)
    shown = [repr(each.value if each.key is None else (each.key, each.value)) for each in records[:SHOWN_RECORDS_MAX]]
    shown = [each if len(each) <= SHOWN_CHARACTERS_MAX else f"{each[:SHOWN_CHARACTERS_MAX]}..." for each in shown]
    more = ", ..." if len(records) > len(shown) else ""
    text = f"it has {count_text(len(records), 'record')}" + (f": {', '.join(shown)}{more}" if shown else "")
    ends = end_offsets(client, [(topic, index) for index in client.partitions(topic)])
    if any(stable < ends[key] for key, stable in end_offsets(client, ends, read_committed=True).items()):
        text += ". An open transaction holds back further records"
    return text


def require_topic(client: Client, topic: str, brokers: Callable[[], Collection[int]]) -> None:
    """Raises KafkaError if the topic does not appear soon, and the brokers create no topics."""
    if stays_missing(client, topic, brokers):
        reason = f"{AUTO_CREATE} is false, and {missing_topic(client, topic)}"
        raise KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, reason)


def missing_topic(client: Client, topic: str) -> str:
    from millstream.broker.tools.cli.options import did_you_mean  # slow to import

    return f"topic {topic} does not exist{did_you_mean(topic, [each.name or '' for each in client.topics(None)])}"
