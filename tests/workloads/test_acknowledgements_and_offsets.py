"""Known bugs of Chronik, as regression tests: acknowledgements, offsets, order and checksums.

Names like A1 refer to Chronik's own list: A is about acknowledgements and durability, B about offsets, order and CRCs.
"""

from __future__ import annotations

import threading
from collections.abc import Callable

import pytest
from confluent_kafka import Producer
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import create_topic, deliver, read_partition
from support.processes.raw_client import RawClient, produce_request

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from millstream.protocol.messages.transactions import InitProducerIdRequest
from millstream.protocol.records import Record, build_batch, iterate_batches, read_batch_header, read_records

pytestmark = pytest.mark.exhaustive

StartBroker = Callable[..., BrokerProcess]


def batch(*values: bytes, base_offset: int = 0, producer_id: int = -1, sequence: int = -1) -> bytes:
    records = [Record(offset=base_offset + n, timestamp=1_000, key=None, value=value) for n, value in enumerate(values)]
    epoch = 0 if producer_id >= 0 else -1
    return build_batch(
        records, base_offset=base_offset, producer_id=producer_id, producer_epoch=epoch, base_sequence=sequence
    )


@pytest.mark.parametrize("acks", ["1", "all"])
def test_acknowledged_records_are_stored_after_repeated_kill_9(
    start_broker: StartBroker, topic: str, acks: str
) -> None:
    """A1: records were acknowledged before they were durable."""
    running = start_broker()
    create_topic(running.bootstrap, topic, 4)
    for round_number in range(3):
        client = Producer({"bootstrap.servers": running.bootstrap, "acks": acks, "linger.ms": 0})
        deliver(client, topic, ({"value": b"%d" % round_number, "partition": n % 4} for n in range(400)))
        running.kill()
        running.start()

    for partition in range(4):
        values = [record.value() for record in read_partition(running.bootstrap, topic, partition)]
        assert values == [b"0"] * 100 + [b"1"] * 100 + [b"2"] * 100


def test_request_memory_is_released_after_each_request(start_broker: StartBroker, topic: str) -> None:
    """A2: a memory counter was never reduced. When it was full, records were dropped but acknowledged."""
    running = start_broker({"flush": "os", "log.segment.bytes": "67108864", "message.max.bytes": "4194304"})
    value = bytes(1_000_000)
    client = Producer({"bootstrap.servers": running.bootstrap, "linger.ms": 0, "message.max.bytes": 2_000_000})

    for _ in range(11):  # 660 MB in total, more than the limit of 512 MiB for unfinished requests
        deliver(client, topic, ({"value": value} for _ in range(60)))

    with RawClient(running.bootstrap) as raw:
        assert raw.list_offset(topic, -1).offset == 660


def test_produce_returns_an_error_code_when_a_batch_is_rejected(broker: BrokerProcess, topic: str) -> None:
    """A3: unknown errors were reported as success with base offset -1."""
    create_topic(broker.bootstrap, topic)
    good = batch(b"good")
    damaged = good[:-1] + bytes([good[-1] ^ 1])
    cut = good[:-3]
    of_magic_9 = good[:16] + b"\x09" + good[17:]
    two = batch(b"one", b"two")
    miscounted = two[:57] + (1).to_bytes(4, "big") + two[61:]
    with RawClient(broker.bootstrap) as raw:
        for name, records in {"damaged": damaged, "cut": cut, "magic": of_magic_9, "count": miscounted}.items():
            answer = raw.produce(topic, records)
            assert answer.error_code != ErrorCode.NONE, name
            assert answer.base_offset == -1, name
        assert raw.produce(topic, good, partition=7).error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert raw.produce(topic, good, acks=7).error_code == ErrorCode.INVALID_REQUIRED_ACKS

        assert raw.list_offset(topic, -1).offset == 0, "a rejected batch was stored"


def test_duplicate_batch_does_not_lower_the_high_watermark(broker: BrokerProcess, topic: str) -> None:
    """A5: a duplicate set the high watermark to a lower value, so consumers missed records."""
    create_topic(broker.bootstrap, topic)
    with RawClient(broker.bootstrap) as raw:
        producer_id = raw.call(InitProducerIdRequest(transactional_id=None), version=4).producer_id
        batches = [batch(b"%d" % n, producer_id=producer_id, sequence=n) for n in range(4)]
        for n, records in enumerate(batches):
            assert raw.produce(topic, records).base_offset == n

        again = raw.produce(topic, batches[1])

        # B16: the duplicate gets the offset of the original.
        assert (again.error_code, again.base_offset) == (ErrorCode.NONE, 1)
        assert raw.list_offset(topic, -1).offset == 4
        assert raw.fetch(topic, 0).high_watermark == 4
        gap = raw.produce(topic, batch(b"9", producer_id=producer_id, sequence=9))
        assert gap.error_code == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    assert [record.value() for record in read_partition(broker.bootstrap, topic)] == [b"0", b"1", b"2", b"3"]


def test_acknowledged_record_is_visible_to_fetch_and_list_offsets_at_once(broker: BrokerProcess, topic: str) -> None:
    """A5: ListOffsets, Fetch and DeleteRecords each had their own high watermark, so records were invisible."""
    create_topic(broker.bootstrap, topic)
    with RawClient(broker.bootstrap) as raw:
        for n in range(1, 50):
            assert raw.produce(topic, batch(b"x")).error_code == ErrorCode.NONE
            assert raw.list_offset(topic, -1).offset == n
            fetched = raw.fetch(topic, n - 1)
            assert (fetched.high_watermark, fetched.last_stable_offset) == (n, n)
            assert fetched.records


def test_every_batch_gets_its_own_offsets_with_many_producers(broker: BrokerProcess, topic: str) -> None:
    """B11: the next offset was read and updated in separate steps, so two batches could get the same one."""
    create_topic(broker.bootstrap, topic)
    taken: list[int] = []

    def produce(count: int) -> None:
        with RawClient(broker.bootstrap) as raw:
            taken.extend(raw.produce(topic, batch(b"a", b"b", b"c"), acks=1).base_offset for _ in range(count))

    threads = [threading.Thread(target=produce, args=(40,)) for _ in range(16)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    assert sorted(taken) == list(range(0, 16 * 40 * 3, 3))
    offsets = [record.offset() for record in read_partition(broker.bootstrap, topic)]
    assert offsets == list(range(16 * 40 * 3))


def test_pipelined_requests_are_appended_and_answered_in_order(broker: BrokerProcess, topic: str) -> None:
    """B12: each request ran in its own task, which mixed up responses and sequences."""
    create_topic(broker.bootstrap, topic, 2)
    with RawClient(broker.bootstrap) as raw:
        producer_id = raw.call(InitProducerIdRequest(transactional_id=None), version=4).producer_id
        asked: list[int] = []
        for n in range(200):
            records = batch(b"%d" % n, producer_id=producer_id, sequence=n)
            asked.append(raw.send(produce_request(topic, records, acks=1 if n % 2 else -1), version=8))
            if n % 10 == 0:  # other requests keep their order, too
                topics = [MetadataRequestTopic(name=topic)]
                asked.append(raw.send(MetadataRequest(topics=topics), version=9))

        answered = [raw.receive() for _ in asked]

        assert [correlation_id for correlation_id, _ in answered] == asked
        produced = [response for _, response in answered if hasattr(response, "responses")]
        offsets = [response.responses[0].partition_responses[0].base_offset for response in produced]
        assert offsets == list(range(200))


def test_batch_is_returned_unchanged_except_for_offset_and_leader_epoch(broker: BrokerProcess, topic: str) -> None:
    """B13: batches were encoded again, with wrong checksums. The CRC does not cover the two fields that may change."""
    create_topic(broker.bootstrap, topic)
    sent = batch(b"first", b"second" * 100)
    with RawClient(broker.bootstrap) as raw:
        raw.produce(topic, batch(b"before"))
        raw.produce(topic, sent)

        fetched = bytes(raw.fetch(topic, 1).records or b"")

    header = read_batch_header(fetched)
    assert header.base_offset == 1
    assert header.partition_leader_epoch >= 0
    assert fetched[8:12] == sent[8:12]
    assert fetched[16:] == sent[16:]


def test_broker_assigns_offsets_regardless_of_the_base_offset_in_the_batch(broker: BrokerProcess, topic: str) -> None:
    """B14: the broker used the client's base offset. As in Kafka, a base offset other than 0 is rejected."""
    create_topic(broker.bootstrap, topic)
    with RawClient(broker.bootstrap) as raw:
        assert raw.produce(topic, batch(b"a", b"b")).base_offset == 0
        assert raw.produce(topic, batch(b"x", base_offset=12_345)).error_code == ErrorCode.INVALID_RECORD
        assert raw.produce(topic, batch(b"c")).base_offset == 2

    assert [record.offset() for record in read_partition(broker.bootstrap, topic)] == [0, 1, 2]


def test_fetch_returns_all_batches_up_to_the_size_limit(broker: BrokerProcess, topic: str) -> None:
    """B14: readers stopped after the first batch of a response."""
    create_topic(broker.bootstrap, topic)
    with RawClient(broker.bootstrap) as raw:
        for n in range(100):
            raw.produce(topic, batch(b"%d" % n), acks=1)

        records = bytes(raw.fetch(topic, 10).records or b"")

        headers = list(iterate_batches(records))
        assert [header.base_offset for _, header in headers] == list(range(10, 100))
        values = [
            record.value
            for position, header in headers
            for record in read_records(records, position, header, decompressed_bytes_max=1 << 20)
        ]
        assert values == [b"%d" % n for n in range(10, 100)]
        # A fetch returns at least one batch, even if it is larger than the limit.
        assert len(list(iterate_batches(bytes(raw.fetch(topic, 0, max_bytes=1).records or b"")))) == 1
