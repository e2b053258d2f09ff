"""Reads the records of a test's topic, and explains what is missing."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import suppress

from millstream.broker.client.client import RETRY_BACKOFF_S, Client
from millstream.broker.client.configs import describe_configs
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.offsets import end_offsets, first_offsets
from millstream.broker.platform.real_time import monotonic_s
from millstream.broker.text import count_text
from millstream.broker.tools.testing.stored_record import StoredRecord
from millstream.protocol import ErrorCode, KafkaError, TopicPartition
from millstream.protocol.config_numbers import ResourceType

# How long `produce` waits for a topic that the broker will not create. The tested program may be creating it.
TOPIC_WAIT_S = 3.0
SHOWN_RECORDS_MAX = 5
SHOWN_CHARACTERS_MAX = 200
_AUTO_CREATE = "auto.create.topics.enable"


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
            self._found.setdefault(index, []).extend(
                StoredRecord(each.offset, each.timestamp, each.key, each.value, each.headers, index) for each in records
            )
        self._positions = {key: max(start, ends[key]) for key, start in starts.items()}
        return sum(map(len, self._found.values()))


def arrivals_text(client: Client, topic: str, records: Sequence[StoredRecord]) -> str:
    """What has arrived in a topic, for the error at a timeout."""
    if not _exists(client, topic):
        return missing_topic(client, topic)
    shown = [repr(each.value if each.key is None else (each.key, each.value)) for each in records[:SHOWN_RECORDS_MAX]]
    shown = [each if len(each) <= SHOWN_CHARACTERS_MAX else f"{each[:SHOWN_CHARACTERS_MAX]}..." for each in shown]
    more = ", ..." if len(records) > len(shown) else ""
    text = f"it has {count_text(len(records), 'record')}" + (f": {', '.join(shown)}{more}" if shown else "")
    ends = end_offsets(client, [(topic, index) for index in client.partitions(topic)])
    if any(stable < ends[key] for key, stable in end_offsets(client, ends, read_committed=True).items()):
        text += ". An open transaction holds back further records"
    return text


def require_topic(client: Client, topic: str, node_id: Callable[[], int]) -> None:
    """Raises KafkaError if the topic does not appear soon, and that node says that it creates no topics."""
    deadline = monotonic_s() + TOPIC_WAIT_S
    while not _exists(client, topic, create=True):
        if monotonic_s() > deadline:
            if _may_create_topics(client, node_id()):
                return
            reason = f"{_AUTO_CREATE} is false, and {missing_topic(client, topic)}"
            raise KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, reason)
        time.sleep(RETRY_BACKOFF_S)


def missing_topic(client: Client, topic: str) -> str:
    from millstream.broker.tools.cli.options import did_you_mean  # slow to import

    return f"topic {topic} does not exist{did_you_mean(topic, [each.name or '' for each in client.topics(None)])}"


def _exists(client: Client, topic: str, *, create: bool = False) -> bool:
    [found] = client.retry(lambda: client.metadata([topic], create=create)).topics
    return found.error_code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def _may_create_topics(client: Client, node_id: int) -> bool:
    with suppress(KafkaError):  # the user may lack the permission
        found = describe_configs(client, ResourceType.BROKER, str(node_id), keys=[_AUTO_CREATE])
        return all(each.value != "false" for each in found)
    return True
