"""Queues over the wire. Each test also runs with Apache Kafka 4.4, if Java and Maven are installed."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.codecs.kafka_java import KAFKA_4_4
from support.log import keyed_batch, records_of
from support.processes.broker_process import BrokerProcess, StartBroker
from support.processes.confluent import create_topic
from support.processes.raw_client import RawClient
from support.processes.settings import change_settings
from support.processes.share_consumers import configure_group
from support.share_groups.wire import Batches, Leader, Member
from support.toolchains.plain_kafka import PlainKafka
from support.waiting import pause, wait_until

from millstream.broker.metadata import SHARE_VERSION, FeatureLevelRecord
from millstream.broker.metadata.records import encode_records
from millstream.broker.metadata_log.log_storage import _ENTRY, ENTRY
from millstream.broker.share_coordinator.state_batches import RecordState
from millstream.broker.tools.cli.app import run
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.cluster import FeatureUpdateKey, UpdateFeaturesRequest
from millstream.protocol.messages.configs import (
    AlterableConfig,
    AlterConfigsResource,
    DescribeConfigsRequest,
    DescribeConfigsResource,
    IncrementalAlterConfigsRequest,
)
from millstream.protocol.messages.metadata import MetadataRequest
from millstream.protocol.messages.share_groups import ShareGroupHeartbeatRequest
from millstream.protocol.messages.topics import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from millstream.protocol.records import Compression, Record
from millstream.raft import EntryKind
from millstream.wal import Journal, OsFilesystem

pytestmark = pytest.mark.slow

ACCEPT, RELEASE, REJECT, RENEW = 1, 2, 3, 4
REJECTED, TOO_OFTEN = "Offset rejected by client.", "Offset delivery count exceeded the threshold."
UPGRADE = 1
QUEUE_CONFIGS = {"errors.deadletterqueue.group.enable": "true"}
TIMEOUT_MS = 25_000

# Key, value, offset, delivery count, message.
Letter = tuple[bytes | None, bytes | None, int, int, str]
Broker = BrokerProcess | PlainKafka
SETTINGS = {"group.share.min.record.lock.duration.ms": "1000"}
MAX_WAIT_MS = 500


@pytest.fixture(scope="module", params=["millstream", pytest.param("kafka", marks=pytest.mark.toolchain)])
def broker(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    directory = tmp_path_factory.mktemp("broker")
    if request.param == "kafka":
        with PlainKafka(directory, SETTINGS, release=KAFKA_4_4) as kafka:
            yield kafka
    else:
        with BrokerProcess(directory, SETTINGS) as running:
            yield running


class Jobs:
    """A topic, and a group of its own that reads it from the first record on and has a dead letter queue."""

    def __init__(self, broker: Broker, topic: str, *, partition: int = 0) -> None:
        self.bootstrap, self.topic, self.queue = broker.bootstrap, topic, f"dlq.{topic}"
        self.partition = partition
        create_topic(broker.bootstrap, topic, partition + 1)
        self.leader = Leader(broker.bootstrap, topic, topic)
        while self.leader.initialize(0, partition=partition) is not ErrorCode.NONE:
            pause()  # The coordinator does not know the topic yet.
        self.configure(errors_deadletterqueue_topic_name=self.queue, errors_deadletterqueue_copy_record_enable="true")
        self.member = self.join("m1")

    def join(self, member_id: str) -> Member:
        return Member(self.bootstrap, self.topic, member_id, self.topic, partition=self.partition)

    def configure(self, **settings: str) -> None:
        configure_group(self.bootstrap, self.topic, **settings)

    def write(self, *values: bytes | None, compression: Compression = Compression.NONE) -> None:
        pairs = [(b"k%d" % place, value) for place, value in enumerate(values)]
        batch = keyed_batch(pairs, compression=compression)
        produced = self.leader.produce(self.topic, batch, partition=self.partition)
        assert produced.error_code == ErrorCode.NONE

    def take(self) -> Batches:
        while not (taken := self.member.take(max_wait_ms=MAX_WAIT_MS)):
            pass
        return taken

    def letters(self, count: int, partition: int = 0) -> list[Letter]:
        """Waits until a partition of the queue has `count` dead letters."""
        while len(records := records_of(self.leader.fetch(self.queue, 0, partition=partition).records or b"")) < count:
            pause()
        return [self._letter(each) for each in records]

    def _letter(self, record: Record) -> Letter:
        names = [name for name, _ in record.headers]
        prefix = "__dlq.errors."
        assert names == [
            prefix + each for each in ("topic", "partition", "offset", "group", "delivery.count", "message")
        ]
        topic, partition, offset, group, count, message = [(value or b"").decode() for _, value in record.headers]
        assert (topic, partition, group) == (self.topic, str(self.partition), self.topic)
        return record.key, record.value, int(offset), int(count), message

    def wait_until_finished(self, end_offset: int) -> None:
        """Waits until all records before `end_offset` are accepted or archived. Kafka moves the start offset later."""
        finished = 0
        while finished < end_offset:
            _, finished, batches = self.leader.read()
            for first, last, state, _ in batches:
                if first == finished and state in (RecordState.ACKNOWLEDGED, RecordState.ARCHIVED):
                    finished = last + 1

    def close(self) -> None:
        self.leader.close()
        self.member.close()


@pytest.fixture
def jobs(broker: Broker, topic: str) -> Iterator[Jobs]:
    jobs = Jobs(broker, topic)
    yield jobs
    jobs.close()


def test_dead_letters_are_those_of_kafka(jobs: Jobs) -> None:
    create_topic(jobs.bootstrap, jobs.queue, configs={**QUEUE_CONFIGS, "max.message.bytes": "2000"})
    jobs.write(b"a", None, b"x" * 3000, b"d", b"e")
    assert jobs.take() == [(0, 4, 1, 0)]

    assert jobs.member.acknowledge(0, 3, ACCEPT, REJECT, REJECT, REJECT) is ErrorCode.NONE
    assert sorted(jobs.letters(3), key=lambda each: each[2]) == [
        (b"k1", None, 1, 1, REJECTED),
        (None, None, 2, 1, REJECTED),
        (b"k3", b"d", 3, 1, REJECTED),
    ]
    jobs.wait_until_finished(4)

    jobs.configure(errors_deadletterqueue_copy_record_enable="false", share_delivery_count_limit="2")
    assert jobs.member.acknowledge(4, 4, RELEASE) is ErrorCode.NONE
    assert jobs.take() == [(4, 4, 2, 0)]
    assert jobs.member.acknowledge(4, 4, RELEASE) is ErrorCode.NONE
    assert jobs.letters(4)[3] == (None, None, 4, 2, TOO_OFTEN)
    jobs.wait_until_finished(5)


@pytest.mark.exhaustive
@pytest.mark.parametrize("ending", ["the lock expires", "the member leaves"])
def test_record_becomes_a_dead_letter_after_two_deliveries_without_a_result(jobs: Jobs, ending: str) -> None:
    create_topic(jobs.bootstrap, jobs.queue, configs=QUEUE_CONFIGS)
    jobs.configure(share_delivery_count_limit="2", share_record_lock_duration_ms="1000")
    jobs.write(b"a")

    for delivery_count in (1, 2):
        assert jobs.take() == [(0, 0, delivery_count, 0)]
        if ending == "the member leaves":
            assert jobs.member.end_session() is ErrorCode.NONE
            jobs.member.epoch = 0

    assert jobs.letters(1) == [(b"k0", b"a", 0, 2, TOO_OFTEN)]


def test_released_record_is_delivered_again_below_the_limit(jobs: Jobs) -> None:
    create_topic(jobs.bootstrap, jobs.queue, configs=QUEUE_CONFIGS)
    jobs.write(b"a")
    jobs.take()

    assert jobs.member.acknowledge(0, 0, RELEASE) is ErrorCode.NONE
    assert jobs.take() == [(0, 0, 2, 0)]
    assert jobs.member.acknowledge(0, 0, REJECT) is ErrorCode.NONE

    assert jobs.letters(1) == [(b"k0", b"a", 0, 2, REJECTED)]


def test_partition_of_the_queue_follows_from_that_of_the_record(broker: Broker, topic: str) -> None:
    jobs = Jobs(broker, topic, partition=5)
    create_topic(jobs.bootstrap, jobs.queue, 3, configs=QUEUE_CONFIGS)
    jobs.write(b"a")
    jobs.take()

    assert jobs.member.acknowledge(0, 0, REJECT) is ErrorCode.NONE

    assert jobs.letters(1, partition=2) == [(b"k0", b"a", 0, 1, REJECTED)]
    jobs.close()


@pytest.mark.parametrize("problem", ["it does not exist", "it does not allow dead letters", "it has a wrong prefix"])
def test_record_is_lost_when_the_queue_cannot_be_used(broker: Broker, jobs: Jobs, problem: str) -> None:
    """Millstream does that only if the group wants it."""
    allow_new_queues(jobs, is_allowed=False)
    if problem == "it has a wrong prefix":
        jobs.queue = f"failed.{jobs.topic}"
        jobs.configure(errors_deadletterqueue_topic_name=jobs.queue)
    if problem != "it does not exist":
        create_topic(jobs.bootstrap, jobs.queue, configs=QUEUE_CONFIGS if jobs.queue.startswith("failed") else {})
    if not isinstance(broker, PlainKafka):
        jobs.configure(errors_deadletterqueue_drop_on_error_enable="true")
    jobs.write(b"a")
    jobs.take()

    assert jobs.member.acknowledge(0, 0, REJECT) is ErrorCode.NONE

    jobs.wait_until_finished(1)


@pytest.mark.exhaustive
def test_record_is_delivered_once_while_its_lock_is_renewed(jobs: Jobs) -> None:
    jobs.configure(share_record_lock_duration_ms="3000")
    jobs.write(b"a")
    jobs.take()
    other = jobs.join("m2")

    for _ in range(40):  # often, so that nearly the whole lock is left when a process stalls
        assert other.take(max_wait_ms=90) == []
        assert jobs.member.acknowledge(0, 0, RENEW, is_renewal=True) is ErrorCode.NONE

    assert jobs.member.acknowledge(0, 0, ACCEPT) is ErrorCode.NONE
    other.close()


def test_share_group_begins_where_a_consumer_group_stands(broker: Broker, topic: str) -> None:
    create_topic(broker.bootstrap, topic)
    with RawClient(broker.bootstrap) as client:
        batch = keyed_batch([(None, b"%d" % n) for n in range(6)])
        if isinstance(broker, PlainKafka):
            wait_until(lambda: not client.produce(topic, batch).error_code, "Kafka leads the new topic")
        else:
            assert client.produce(topic, batch).error_code == ErrorCode.NONE
        old, queue = f"{topic}.old", f"{topic}.queue"
        reset = ["groups", "reset-offsets", "-b", broker.bootstrap, "--execute"]
        assert run([*reset, old, "-t", topic, "--to-offset", "3"]) == 0

        assert run([*reset, queue, "--share", "--from-group", old]) == 0

        member = Member(broker.bootstrap, topic, "m1", queue)
        while not (taken := member.take(max_wait_ms=MAX_WAIT_MS)):
            pass
        assert taken == [(3, 5, 1, 0)]
        member.close()
        joining = ShareGroupHeartbeatRequest(
            group_id=queue, member_id="m1", member_epoch=0, subscribed_topic_names=[topic]
        )
        assert client.call(joining, version=1).error_code == ErrorCode.NONE
        assert run([*reset, queue, "--share", "--from-group", old]) != 0, "the group has a member"


def test_compressed_records_are_copied(jobs: Jobs) -> None:
    create_topic(jobs.bootstrap, jobs.queue, configs=QUEUE_CONFIGS)
    jobs.write(b"a" * 100, b"b" * 100, compression=Compression.GZIP)
    jobs.take()

    assert jobs.member.acknowledge(0, 1, REJECT) is ErrorCode.NONE

    assert [value for _, value, *_ in jobs.letters(2)] == [b"a" * 100, b"b" * 100]


def test_record_that_was_deleted_under_a_lock_becomes_an_empty_dead_letter(jobs: Jobs) -> None:
    create_topic(jobs.bootstrap, jobs.queue, configs=QUEUE_CONFIGS)
    jobs.write(b"a", b"b")
    jobs.take()
    deletion = DeleteRecordsTopic(name=jobs.topic, partitions=[DeleteRecordsPartition(partition_index=0, offset=2)])
    jobs.leader.call(DeleteRecordsRequest(topics=[deletion], timeout_ms=TIMEOUT_MS), version=2)

    assert jobs.member.acknowledge(0, 1, REJECT) is ErrorCode.NONE

    assert jobs.letters(2) == [(None, None, 0, 1, REJECTED), (None, None, 1, 1, REJECTED)]


def test_name_of_the_queue_is_checked_when_the_group_is_configured(broker: Broker, topic: str) -> None:
    def set_queue(name: str) -> ErrorCode:
        config = AlterableConfig(name="errors.deadletterqueue.topic.name", value=name)
        resource = AlterConfigsResource(resource_type=ResourceType.GROUP, resource_name=topic, configs=[config])
        with RawClient(broker.bootstrap) as client:
            [response] = client.call(IncrementalAlterConfigsRequest(resources=[resource]), version=1).responses
        return ErrorCode(response.error_code)

    assert set_queue("__jobs") is ErrorCode.INVALID_CONFIG
    assert set_queue("no such topic") is ErrorCode.NONE


def allow_new_queues(jobs: Jobs, *, is_allowed: bool) -> None:
    settings = {"errors.deadletterqueue.auto.create.topics.enable": "true" if is_allowed else "false"}
    [node] = jobs.leader.call(MetadataRequest(topics=[]), version=9).brokers
    change_settings(jobs.leader, ResourceType.BROKER, "", settings, applied_to=str(node.node_id))


def test_missing_queue_is_created(jobs: Jobs) -> None:
    allow_new_queues(jobs, is_allowed=True)
    jobs.write(b"a")
    jobs.take()

    assert jobs.member.acknowledge(0, 0, REJECT) is ErrorCode.NONE

    assert jobs.letters(1) == [(b"k0", b"a", 0, 1, REJECTED)]
    names = ["errors.deadletterqueue.group.enable", "message.timestamp.type"]
    described = DescribeConfigsResource(
        resource_type=ResourceType.TOPIC, resource_name=jobs.queue, configuration_keys=names
    )
    [result] = jobs.leader.call(DescribeConfigsRequest(resources=[described]), version=4).results
    assert {each.name: each.value for each in result.configs} == dict(zip(names, ("true", "CreateTime"), strict=True))


def test_nothing_is_written_before_the_cluster_has_share_version_2(start_broker: StartBroker, topic: str) -> None:
    broker = start_broker()
    broker.stop()
    store_share_version_1(broker.data_directory)
    broker.start()
    jobs = Jobs(broker, topic)
    create_topic(jobs.bootstrap, jobs.queue, configs=QUEUE_CONFIGS)
    jobs.write(b"a", b"b")
    jobs.take()

    assert jobs.member.acknowledge(0, 0, REJECT) is ErrorCode.NONE
    jobs.wait_until_finished(1)
    update = FeatureUpdateKey(feature=SHARE_VERSION, max_version_level=2, upgrade_type=UPGRADE)
    response = jobs.leader.call(UpdateFeaturesRequest(feature_updates=[update], timeout_ms=TIMEOUT_MS), version=1)
    assert response.error_code == ErrorCode.NONE, response
    assert jobs.member.acknowledge(1, 1, REJECT) is ErrorCode.NONE

    assert jobs.letters(1) == [(b"k1", b"b", 1, 1, REJECTED)]
    jobs.close()


def store_share_version_1(data: Path) -> None:
    """The level of a running cluster cannot be lowered."""
    journal = Journal.open(OsFilesystem(), str(data / "metadata"))
    last = [entry for entry in journal.replay() if entry.kind == ENTRY][-1]
    term, index, _ = _ENTRY.unpack_from(last.payload)
    content = encode_records([FeatureLevelRecord(SHARE_VERSION, 1)])
    journal.enqueue(ENTRY, [_ENTRY.pack(term, index + 1, EntryKind.NORMAL), content])
    journal.commit()
    journal.close()
