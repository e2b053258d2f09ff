"""Quotas with real clients: they are slowed down, lose nothing and keep the order."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from confluent_kafka import Message, ThrottleEvent, TopicPartition
from support.log.batches import batch
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import consumer, create_topic, deliver, poll_until, producer, read_partition
from support.processes.raw_client import RawClient
from support.waiting import wait_until

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from millstream.protocol.messages.quotas import (
    AlterClientQuotasRequest,
    AlterClientQuotasRequestEntryData,
    ComponentData,
    DescribeClientQuotasRequest,
    EntityData,
    OpData,
)
from millstream.protocol.messages.topics import CreatableTopic, CreateTopicsRequest

RECORDS, RECORD_BYTES = 400, 3000
# Ten seconds' worth of a quota may be used at once. With ten records for each second, a client exceeds it on any
# computer before it has all records. The tests then remove the quota, so they wait for less than a second.
RATE = 10 * RECORD_BYTES
VALUES = [b"%d " % number + bytes(RECORD_BYTES) for number in range(RECORDS)]
# How DescribeClientQuotas compares names.
EXACT, DEFAULT = 0, 1
SMALL_BATCHES: dict[str, Any] = {"linger_ms": 0, "batch_size": 10_000}


def alter(broker: BrokerProcess, entity: dict[str, str | None], **quotas: float | None) -> None:
    parts = [EntityData(entity_type=kind.replace("_", "-"), entity_name=name) for kind, name in entity.items()]
    changes = [OpData(key=key, value=value or 0.0, remove=value is None) for key, value in quotas.items()]
    with RawClient(broker.bootstrap) as client:
        request = AlterClientQuotasRequest(entries=[AlterClientQuotasRequestEntryData(entity=parts, ops=changes)])
        (result,) = client.call(request, version=1).entries
        assert result.error_code == ErrorCode.NONE, result


def wait_until_applied(broker: BrokerProcess, entity: dict[str, str | None]) -> None:
    """Kafka answers AlterClientQuotas before the quota is in effect."""
    parts = [
        ComponentData(entity_type=kind.replace("_", "-"), match_type=DEFAULT if name is None else EXACT, match=name)
        for kind, name in entity.items()
    ]
    with RawClient(broker.bootstrap) as client:
        wait_until(lambda: client.call(DescribeClientQuotasRequest(components=parts, strict=True), version=1).entries)


@contextmanager
def quota(broker: BrokerProcess, entity: dict[str, str | None], **quotas: float) -> Iterator[None]:
    alter(broker, entity, **quotas)
    wait_until_applied(broker, entity)
    try:
        yield
    finally:
        alter(broker, entity, **dict.fromkeys(quotas))


class Throttled:
    """Collects the throttle times that a client receives."""

    def __init__(self) -> None:
        self.times_s: list[float] = []

    def __call__(self, event: ThrottleEvent) -> None:
        self.times_s.append(event.throttle_time)


def test_throttled_producer_loses_nothing_and_keeps_the_order(broker: BrokerProcess) -> None:
    throttled, values = Throttled(), deque(VALUES)
    client = producer(broker.bootstrap, client_id="slow", throttle_cb=throttled, max_in_flight=5, **SMALL_BATCHES)
    reports = []
    with quota(broker, {"client_id": "slow"}, producer_byte_rate=RATE):
        while not throttled.times_s:
            reports += deliver(client, "produced", [{"value": values.popleft()} for _ in range(10)])
    reports += deliver(client, "produced", [{"value": value} for value in values])
    assert [report.offset() for report in reports] == list(range(RECORDS))
    assert [record.value() for record in read_partition(broker.bootstrap, "produced")] == VALUES


@pytest.mark.exhaustive
def test_throttled_consumer_reads_everything(broker: BrokerProcess) -> None:
    deliver(producer(broker.bootstrap, **SMALL_BATCHES), "consumed", [{"value": value} for value in VALUES])
    throttled = Throttled()
    records: list[Message] = []
    settings: dict[str, Any] = {"client_id": "slow", "throttle_cb": throttled, "fetch_message_max_bytes": 10_000}
    client = consumer(broker.bootstrap, **settings)
    with quota(broker, {"user": None, "client_id": "slow"}, consumer_byte_rate=RATE):
        client.assign([TopicPartition("consumed", 0, 0)])
        poll_until(client, lambda: bool(throttled.times_s), records.append)
    poll_until(client, lambda: len(records) == RECORDS, records.append)
    client.close()
    assert [record.value() for record in records] == VALUES


@pytest.mark.exhaustive
def test_throttled_fetch_is_empty_and_its_session_continues(broker: BrokerProcess) -> None:
    topic = "session"
    create_topic(broker.bootstrap, topic)
    data = batch(bytes(5000))
    partition = FetchPartition(partition=0, fetch_offset=0, partition_max_bytes=1)
    request = FetchRequest(topics=[FetchTopic(topic=topic, partitions=[partition])], session_epoch=0)
    with RawClient(broker.bootstrap) as client:
        client.produce(topic, data)

        def fetch() -> FetchResponse:
            response: FetchResponse = client.call(request, version=11)
            request.session_id = request.session_id or response.session_id
            request.session_epoch += 1
            assert (response.error_code, response.session_id) == (ErrorCode.NONE, request.session_id)
            assert bool(response.throttle_time_ms) is not bool(response.responses)
            return response

        with quota(broker, {"user": "ANONYMOUS"}, consumer_byte_rate=2 * len(data)):
            while not fetch().throttle_time_ms:
                pass
        while not (response := fetch()).responses:
            pass
        assert len(response.responses[0].partitions[0].records or b"") == len(data)


def test_quotas_are_described(broker: BrokerProcess) -> None:
    with quota(broker, {"ip": "127.0.0.9"}, connection_creation_rate=5.0), RawClient(broker.bootstrap) as client:
        request = DescribeClientQuotasRequest(components=[ComponentData(entity_type="ip", match_type=2, match=None)])
        for version in (0, 1):
            (entry,) = client.call(request, version=version).entries
            assert [(part.entity_type, part.entity_name) for part in entry.entity] == [("ip", "127.0.0.9")]
            assert [(value.key, value.value) for value in entry.values] == [("connection_creation_rate", 5.0)]
        request.components[0].match_type = 0
        assert client.call(request, version=1).error_code == ErrorCode.INVALID_REQUEST


def create(broker: BrokerProcess, name: str, *, version: int, partitions: int) -> tuple[int, int]:
    """Returns the error of the topic, and the throttle time."""
    topic = CreatableTopic(name=name, num_partitions=partitions, replication_factor=1)
    with RawClient(broker.bootstrap) as client:
        response = client.call(CreateTopicsRequest(topics=[topic], timeout_ms=30_000), version=version)
    return response.topics[0].error_code, response.throttle_time_ms


def test_topics_above_the_quota_are_refused_or_throttled_afterwards(broker: BrokerProcess) -> None:
    with quota(broker, {"client_id": "raw"}, controller_mutation_rate=1.0):
        # The quota allows 11 partitions at once. The first request exceeds that by 49, and is accepted all the same.
        # Later ones are refused for 49 seconds.
        assert create(broker, "first", version=7, partitions=60) == (ErrorCode.NONE, 0)
        error, throttle_ms = create(broker, "second", version=7, partitions=1)
        assert error == ErrorCode.THROTTLING_QUOTA_EXCEEDED
        assert throttle_ms > 0
        error, throttle_ms = create(broker, "second", version=5, partitions=1)
        assert error == ErrorCode.NONE
        assert throttle_ms > 0


@pytest.mark.exhaustive
def test_new_connections_above_the_quota_of_their_address_are_closed(broker: BrokerProcess) -> None:
    with quota(broker, {"ip": "127.0.0.9"}, connection_creation_rate=1.0):
        # Ten seconds' worth of connections may come at once.
        accepted = 0
        with pytest.raises(ConnectionError):
            while True:
                with RawClient(broker.bootstrap, source_host="127.0.0.9") as client:
                    client.call(DescribeClientQuotasRequest(), version=1)
                accepted += 1
        assert accepted >= 10
        with RawClient(broker.bootstrap) as other:
            other.call(DescribeClientQuotasRequest(), version=1)
