"""Idempotent producers that a partition does not know: new ones lose nothing, and forgotten ones get on."""

from __future__ import annotations

import asyncio
from contextlib import closing

import aiokafka
import confluent_kafka
import kafka
import pytest
from support.exhaustive import mostly_exhaustive
from support.processes.raw_client import RawClient

import millstream
from millstream.protocol.messages.transaction_states import DescribeProducersRequest, TopicRequest

HEADERS = [("origin", b"test")]


class Librdkafka:
    """Each record is a batch. `send` returns when all are reported as delivered."""

    def __init__(self, bootstrap, **settings):
        own = {"enable.idempotence": True, "batch.num.messages": 1, "message.max.bytes": 10**7, "log_level": 0}
        self._producer = confluent_kafka.Producer({"bootstrap.servers": bootstrap, **own, **settings})

    def send(self, topic, values):
        errors = []
        for value in values:
            self._producer.produce(topic, value, b"key", headers=HEADERS, on_delivery=lambda e, _: errors.append(e))
        assert not self._producer.flush(30)
        assert [str(error) for error in errors] == ["None"] * len(values)

    def close(self):
        self._producer.close()


class TransactionalLibrdkafka(Librdkafka):
    def __init__(self, bootstrap):
        super().__init__(bootstrap, **{"transactional.id": "unknown-producers"})
        self._producer.init_transactions(30)

    def send(self, topic, values):
        self._producer.begin_transaction()
        super().send(topic, values)
        self._producer.commit_transaction(30)


class KafkaPython:
    def __init__(self, bootstrap):
        self._producer = kafka.KafkaProducer(bootstrap_servers=bootstrap, enable_idempotence=True, batch_size=1)

    def send(self, topic, values):
        for sent in [self._producer.send(topic, value, b"key", HEADERS) for value in values]:
            sent.get(30)

    def close(self):
        self._producer.close()


class Aiokafka:
    def __init__(self, bootstrap):
        self._runner = asyncio.Runner()
        self._runner.run(self._start(bootstrap))

    async def _start(self, bootstrap):
        self._producer = aiokafka.AIOKafkaProducer(
            bootstrap_servers=bootstrap, enable_idempotence=True, max_batch_size=1
        )
        await self._producer.start()

    def send(self, topic, values):
        async def send_all():
            await asyncio.gather(*[await self._producer.send(topic, each, b"key", headers=HEADERS) for each in values])

        self._runner.run(send_all())

    def close(self):
        self._runner.run(self._producer.stop())
        self._runner.close()


every_client = pytest.mark.parametrize("client", [Librdkafka, TransactionalLibrdkafka, KafkaPython, Aiokafka])
VALUES = [b"%d" % number for number in range(8)]


@pytest.fixture(scope="module")
def cluster():
    with millstream.Cluster() as running:
        yield running


@pytest.fixture(scope="module")
def forgetful():
    with millstream.Cluster(settings={"producer.id.expiration.ms": "1"}) as running:
        yield running


def stored(cluster, topic):
    return [record.value for record in cluster.records(topic)]


def expire_producers(cluster, topic):
    request = DescribeProducersRequest(topics=[TopicRequest(name=topic, partition_indexes=[0])])
    with RawClient(cluster.bootstrap) as raw:
        while raw.call(request, version=0).topics[0].partitions[0].active_producers:
            cluster.apply_retention()


@every_client
@pytest.mark.parametrize("earlier", mostly_exhaustive([[], [b"earlier"]]))
def test_records_arrive_in_order_when_the_first_batch_is_refused(cluster, topic, client, earlier):
    cluster.create_topic(topic)
    cluster.produce(topic, earlier)
    with closing(client(cluster.bootstrap)) as producer:
        fault = cluster.fail("Produce", topic=topic, error="NOT_ENOUGH_REPLICAS", times=1)
        producer.send(topic, VALUES)
    assert fault.applied == 1
    assert stored(cluster, topic) == earlier + VALUES


@every_client
def test_known_producer_keeps_its_epoch_when_a_batch_of_its_pipeline_is_refused(cluster, topic, client):
    def epochs():
        request = DescribeProducersRequest(topics=[TopicRequest(name=topic, partition_indexes=[0])])
        with RawClient(cluster.bootstrap) as raw:
            producers = raw.call(request, version=0).topics[0].partitions[0].active_producers
        return [(each.producer_id, each.producer_epoch) for each in producers]

    cluster.create_topic(topic)
    with closing(client(cluster.bootstrap)) as producer:
        producer.send(topic, [b"earlier"])
        before = epochs()
        fault = cluster.fail("Produce", topic=topic, error="NOT_ENOUGH_REPLICAS", times=1)
        producer.send(topic, VALUES)
    assert (fault.applied, epochs()) == (1, before)
    assert stored(cluster, topic) == [b"earlier", *VALUES]


@pytest.mark.exhaustive
def test_batches_that_a_worker_validates_wait_for_the_first_one(cluster, topic):
    cluster.create_topic(topic)
    values = [value * 9_000_000 for value in VALUES[:3]]
    with closing(Librdkafka(cluster.bootstrap, **{"compression.type": "zstd"})) as producer:
        cluster.fail("Produce", topic=topic, error="NOT_ENOUGH_REPLICAS", times=1)
        producer.send(topic, values)
    assert [value[:1] for value in stored(cluster, topic)] == VALUES[:3]


@every_client
@pytest.mark.parametrize("refusals", mostly_exhaustive([0, 1]))
def test_producer_gets_on_when_its_state_has_expired(forgetful, topic, client, refusals):
    forgetful.create_topic(topic)
    with closing(client(forgetful.bootstrap)) as producer:
        producer.send(topic, [b"earlier"])
        expire_producers(forgetful, topic)
        if refusals:
            forgetful.fail("Produce", topic=topic, error="NOT_ENOUGH_REPLICAS", times=refusals)
        producer.send(topic, VALUES)
    assert stored(forgetful, topic) == [b"earlier", *VALUES]


@every_client
def test_producer_gets_on_when_its_topic_was_created_again(cluster, topic, client):
    cluster.create_topic(topic)
    with closing(client(cluster.bootstrap)) as producer:
        producer.send(topic, [b"earlier"])
        cluster.delete_topic(topic)
        cluster.create_topic(topic)
        producer.send(topic, VALUES)
    assert stored(cluster, topic) == VALUES


@pytest.mark.exhaustive
@every_client
def test_producer_gets_on_when_its_state_has_expired_before_a_restart(forgetful, topic, client):
    forgetful.create_topic(topic)
    with closing(client(forgetful.bootstrap)) as producer:
        producer.send(topic, [b"earlier"])
        expire_producers(forgetful, topic)
        forgetful.stop()
        forgetful.start()
        producer.send(topic, VALUES)
    assert stored(forgetful, topic) == [b"earlier", *VALUES]
