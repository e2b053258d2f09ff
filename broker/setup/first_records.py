"""Plans and writes a topic's first records: those of the file with which a set-up fills a new topic.

Each record is written exactly once, even if several runs apply the set-up. Every run uses the same idempotent producer,
whose id is derived from the file. So the broker drops duplicates, and its producer state shows where a stopped run has
to continue. A transaction could not do this: most consumers also read aborted records, and would get them twice.

| the topic | what happens |
|---|---|
| has never had a record | all records of the file are written |
| has some records from this producer | the remaining records are written |
| has had only other records, even if it is empty now | nothing is written |

A producer id has 53 bits, so that it is exact in JSON: a one, 20 bits for the number of records, and 32 of their
digest. Brokers count their own ids from 0, and never reach these.
"""

from __future__ import annotations

import secrets
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import replace
from functools import partial

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_configs
from millstream.broker.client.errors import ignoring
from millstream.broker.client.offsets import end_offsets, first_offsets
from millstream.broker.client.resumable_producer import counts_in_log, counts_of_leaders, write_once
from millstream.broker.operations.retention import RETENTION
from millstream.broker.setup.description import RecordsFile, Setting, Topic, texts_of
from millstream.broker.setup.plan import Change, SetupPlan
from millstream.broker.setup.record_files import (
    FileSummary,
    PackedRecords,
    is_compacted,
    message_bytes_max,
    read_records,
)
from millstream.broker.setup.subjects import Subjects
from millstream.broker.setup.topics import TopicState, wait_for_topics
from millstream.broker.text.printing import count_text
from millstream.protocol import ErrorCode
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.records import CHOSEN_PRODUCER_ID_MIN

_DIGEST_BITS = 32


class FirstRecords:
    """Plans and writes the records with which a set-up fills new topics.

    The summary of a file is cached until the topic's partition count, retention or schemas change. Its records are
    only in memory while they are written."""

    def __init__(self, client: Client, subjects: Subjects) -> None:
        self._client = client
        self._subjects = subjects
        self._files: dict[str, tuple[object, FileSummary]] = {}

    def without_retention(self, topics: Mapping[str, Topic], states: Mapping[str, TopicState]) -> dict[str, Topic]:
        """The topics that need `retention.ms=-1` to keep their first records, with that setting.

        Only a cluster for tests has any. Elsewhere the retention may be a duty, so `plan` refuses such records."""
        expired = []
        for name, topic in topics.items():
            # The state lacks a retention of the file that is held back, because it would delete these very records.
            wanted = replace(states[name], settings={**states[name].settings, **texts_of(topic.settings)})
            if topic.records is not None and self._read(name, topic.records, wanted).is_expired:
                expired.append(topic)
        if not expired or not _is_for_tests(self._client):
            return {}
        return {
            topic.name: replace(topic, settings={**topic.settings, RETENTION: Setting(topic.place, "-1")})
            for topic in expired
        }

    def plan(self, plan: SetupPlan, topic: Topic, state: TopicState) -> None:
        if topic.records is None:
            return
        records = self._read(topic.name, topic.records, state)
        written = self._written(plan, topic, records, state)
        missing = 0 if written is None else records.count - sum(written.values())
        plan.warnings += records.warnings
        if missing or written == {}:  # a file that is refused at its first line has no records
            records.check()
        if missing:
            rest = "" if missing == records.count else "the last "
            change = Change("write", "records", topic.name, f"{rest}{count_text(missing, 'record')} of {records.path}")
            plan.add(change, partial(self._write, topic, topic.records, state, plan.partition_counts[topic.name]))

    def write_again(self, topic: Topic, state: TopicState) -> None:
        """Write all records to a topic that a reset has emptied.

        The producer id gets a random digest, because the brokers would drop the batches of a former one."""
        assert topic.records is not None
        by_partition: defaultdict[int, PackedRecords] = defaultdict(PackedRecords)
        records = self._read(topic.name, topic.records, state, by_partition)
        records.check()
        bytes_max = message_bytes_max(state.settings)
        producer_id = _producer_id(records) ^ secrets.randbits(_DIGEST_BITS)
        write_once(self._client, topic.name, producer_id, by_partition, {}, bytes_max, records.batch_ends)

    def _read(
        self, topic: str, file: RecordsFile, state: TopicState, into: defaultdict[int, PackedRecords] | None = None
    ) -> FileSummary:
        subjects = (f"{topic}-key", f"{topic}-value")
        purpose = (state.partitions, state.settings.get(RETENTION), *map(self._subjects.id_of, subjects))
        if into is not None or topic not in self._files or self._files[topic][0] != purpose:
            encoders = self._subjects.encoders(topic, file)
            self._files[topic] = (purpose, read_records(file, encoders, state.partitions, state.settings, into))
        return self._files[topic][1]

    def _write(self, topic: Topic, file: RecordsFile, state: TopicState, partitions_min: int) -> bool:
        wait_for_topics(self._client, {topic.name: partitions_min})
        partitions = len(self._client.partitions(topic.name))
        state = replace(state, present_partitions=partitions, partitions=partitions)
        by_partition: defaultdict[int, PackedRecords] = defaultdict(PackedRecords)
        records = self._read(topic.name, file, state, by_partition)
        written = self._written(SetupPlan(), topic, records, state)
        if written is None:
            return False
        producer_id, bytes_max = _producer_id(records), message_bytes_max(state.settings)
        return write_once(self._client, topic.name, producer_id, by_partition, written, bytes_max, records.batch_ends)

    def _written(
        self, plan: SetupPlan, topic: Topic, records: FileSummary, state: TopicState
    ) -> Mapping[int, int] | None:
        """How many of the file's records each partition has already got. None if the topic began with other records."""
        assert topic.records is not None
        client, name, producer_id = self._client, topic.name, _producer_id(records)
        partitions = [(name, index) for index in range(state.present_partitions)]
        ends = {index: end for (_, index), end in end_offsets(client, partitions).items()}
        used = [index for index, end in ends.items() if end]
        if not used:
            return {}
        wanted = records.counts
        counts = counts_of_leaders(client, name, used)
        starts = {index: start for (_, index), start in first_offsets(client, [(name, i) for i in used]).items()}
        # The partitions in which retention or compaction may have deleted the file's records. If such a partition has
        # no state or batch of our producer any more, assume that it got all its records.
        cleaned = {i for i in used if starts[i] or (is_compacted(state.settings) and ends[i] >= wanted.get(i, 0))}
        # Leaders forget a producer after a day, but its batches are still in the log. So where a leader does not know
        # our producer, search the start of the log for them, but only if an earlier run seems to have stopped halfway.
        # The rest of the log is read further down, and only if our producer was found.
        unknown = [index for index in used if producer_id not in counts[index]]
        if any(ends.get(index, 0) < count for index, count in wanted.items()):
            doubtful = unknown
        else:
            doubtful = [i for i in unknown if i in wanted and i not in cleaned] if unknown != used else []
        read_until = {index: max(starts[index], min(ends[index], wanted.get(index, 1))) for index in doubtful}
        for index, end in read_until.items():
            counts[index] |= counts_in_log(client, (name, index), starts[index], end)
        producer_ids = {each for found in counts.values() for each in found}
        if producer_id not in producer_ids:
            _explain(plan, topic.name, topic.records, max(map(_record_count, producer_ids), default=0), ends)
            return None
        written = {}
        for index, count in wanted.items():
            found, end = counts.get(index, {}), ends.get(index, 0)
            if index in read_until and found.get(producer_id) != count:
                found |= counts_in_log(client, (name, index), read_until[index], end)
            # Records above the high watermark do not count as written. They are sent again, and the broker answers
            # those duplicates only when the replicas have them.
            written[index] = min(found.get(producer_id, count if index in cleaned else 0), end)
        return written


def _is_for_tests(client: Client) -> bool:
    """False also if the user may not read the settings of brokers."""
    broker = str(min(client.retry(client.brokers)))
    with ignoring(ErrorCode.CLUSTER_AUTHORIZATION_FAILED):
        ports = describe_configs(client, ResourceType.BROKER, broker, keys=["test.control.port"])
        return any(int(port.value or -1) >= 0 for port in ports)
    return False


def _explain(plan: SetupPlan, topic: str, file: RecordsFile, other_count: int, ends: Mapping[int, int]) -> None:
    """Add a note or a conflict to the plan that says why the file's records are not written.

    If a set-up has written to the topic from a different file, `other_count` is the number of records in that file.
    Otherwise it is 0."""
    if sum(ends.values()) < other_count:
        plan.conflicts.append(
            f"{file.place}: topic {topic} has only a part of {other_count:,} other first records, because a run was "
            "stopped. Apply the former file again, or delete the topic"
        )
    else:
        plan.notes.append(f"Topic {topic} has had records before, so those of {file.path} are not written")


def _producer_id(records: FileSummary) -> int:
    return CHOSEN_PRODUCER_ID_MIN | records.count << _DIGEST_BITS | int.from_bytes(records.digest[: _DIGEST_BITS // 8])


def _record_count(producer_id: int) -> int:
    """The number of records that a producer id encodes. 0 for the ids of other programs."""
    is_ours = CHOSEN_PRODUCER_ID_MIN <= producer_id < 2 * CHOSEN_PRODUCER_ID_MIN
    return (producer_id - CHOSEN_PRODUCER_ID_MIN) >> _DIGEST_BITS if is_ours else 0
