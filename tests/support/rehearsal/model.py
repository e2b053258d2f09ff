"""What a cluster must have. The model writes every record itself, and a test tells it what the page gives up."""

from __future__ import annotations

import itertools
import time
from collections import defaultdict
from dataclasses import dataclass, field
from functools import partial

from millstream.broker.client.comparing import Log
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.client.offsets import end_offsets, first_offsets, list_offsets
from millstream.broker.client.producer import Producer
from millstream.broker.client.transactional_producer import encode_records
from millstream.protocol.messages.list_offsets import EARLIEST_LOCAL
from millstream.protocol.records import Record
from support.waiting import wait_until

DAY_MS = 86_400_000
OLD_MS = 30 * DAY_MS
SOON_MS = "100"
BATCH_RECORDS = 3
DELAY = ("deliver-after", b"2d")
_numbers = itertools.count()


def new_records(age_ms=0, header=("header", b"1")):
    """A batch with unique values. Its first key is new, and the others repeat."""
    timestamp, number = time.time_ns() // 1_000_000 - age_ms, next(_numbers)
    return [
        Record(index, timestamp, b"%d" % (-index or number), b"<value %d.%d>" % (number, index), [header])
        for index in range(BATCH_RECORDS)
    ]


@dataclass
class Model:
    """`records` has the committed ones by partition and offset. `inventory` has all other state.

    `processed` has the values that each group has finished. It must not get them again, unless they are in its set
    in `repeatable`."""

    settings: dict = field(default_factory=dict)
    records: dict = field(default_factory=dict)
    inventory: dict = field(default_factory=dict)
    processed: dict = field(default_factory=partial(defaultdict, set))
    repeatable: dict = field(default_factory=partial(defaultdict, set))

    def partitions(self, *topics):
        return [one for one in self.records if not topics or one[0] in topics]

    def due_values(self, *partitions, start=0):
        """The values of the records in these partitions from the offset `start` on, without the delayed jobs."""
        records = (record for one in partitions for offset, record in self.records[one].items() if offset >= start)
        return {value for _, value, _, headers in records if DELAY not in headers}

    def write(self, client, *topics, age_ms=0):
        """Write a batch to each partition of these topics, or of all."""
        for one in self.partitions(*topics):
            self.append(client, one, new_records(age_ms))

    def append(self, client, partition, records):
        topic, index = partition
        producer = Producer(client, topic, partition=index)
        for each in records:
            producer.add(each.key, each.value, each.headers, timestamp=each.timestamp)
        producer.flush()
        self.add(partition, producer.last_offsets[index], records)

    def begin_transaction(self, producer, *topics, age_ms=0):
        """Returns the arguments of `add`, for the case that it commits."""
        batches = {one: new_records(age_ms) for one in self.partitions(*topics)}
        offsets = producer.write({one: partial(encode_records, records) for one, records in batches.items()}).offsets
        return [(one, offsets[one], records) for one, records in batches.items()]

    def add(self, partition, first_offset, records):
        for offset, record in enumerate(records, first_offset):
            assert offset not in self.records[partition], f"{partition} has used the offset {offset} again"
            self.records[partition][offset] = _content(record)

    def lose(self, partition, start=0, end=2**63):
        self.records[partition] = {at: each for at, each in self.records[partition].items() if not start <= at < end}

    def forget(self, *topics):
        self.records = {one: records for one, records in self.records.items() if one[0] not in topics}
        self.settings = {topic: settings for topic, settings in self.settings.items() if topic not in topics}

    def expire(self, client, topic):
        """Write old records to a topic that has no newer ones, and wait until retention has deleted them."""
        self.write(client, topic, age_ms=OLD_MS)
        partitions = self.partitions(topic)
        wait_until(lambda: first_offsets(client, partitions) == end_offsets(client, partitions), f"{topic} expires")
        for one in partitions:
            self.lose(one)

    def wait_until_remote(self, client, *topics):
        for one, end in end_offsets(client, self.partitions(*topics)).items():
            wait_until(lambda one=one, end=end: local_start(client, one) >= end, f"{one} is only in the store")

    def wait_for_housekeeping(self, client):
        """Wait for uploads, local retention and compaction. A new leader cleans up its store before it uploads."""
        for topic, settings in self.settings.items():
            if settings.get("local.retention.ms") == SOON_MS:
                self.wait_until_remote(client, topic)
            for one in self.partitions(topic) if self._is_compacted(topic) else ():
                wait_until(lambda one=one: _is_clean(read(client, one)), f"{one} is compacted")

    def compare(self, client):
        described = describe_topics_configs(client, list(self.settings))
        for topic, settings in self.settings.items():
            assert {name: described[topic][name].value for name in settings} == settings, topic
            assert len(client.partitions(topic)) == len(self.partitions(topic)), topic
        for one, expected in self.records.items():
            found = read(client, one)
            if self._is_compacted(one[0]):
                found, expected = _newest(found), _newest(expected)
            missing, extra = (sorted(dict(a.items() - b.items())) for a, b in ((expected, found), (found, expected)))
            assert not missing and not extra, f"{one} lacks the records at {missing}, and has others at {extra}"

    def _is_compacted(self, topic):
        return self.settings[topic].get("cleanup.policy") == "compact"


def local_start(client, partition):
    return list_offsets(client, [partition], EARLIEST_LOCAL)[partition].offset


def read(client, partition):
    log, end = Log(client, partition), end_offsets(client, [partition])[partition]
    wait_until(lambda: log.end() >= end, f"the transactions of {log} have ended")
    return {record.offset: _content(record) for record in log.records(log.start(), end)}


def _content(record):
    return record.key, record.value, record.timestamp, tuple(record.headers)


def _is_clean(records):
    """Whether only the last batch, which is in the active segment, repeats keys."""
    return len(records) - len(_newest(records)) < BATCH_RECORDS


def _newest(records):
    offsets = {content[0]: offset for offset, content in sorted(records.items())}
    return {offset: records[offset] for offset in offsets.values()}
