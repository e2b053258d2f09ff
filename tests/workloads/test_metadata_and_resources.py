"""Known bugs of Chronik, as regression tests: metadata, protocol, and resource usage.

Names like C17 refer to Chronik's own list: C is about metadata and leadership, D about the protocol, E about
performance.
"""

from __future__ import annotations

import asyncio
import socket
import struct
from collections.abc import Callable
from pathlib import Path

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import DEADLINE_S, create_topic, deliver
from support.processes.group_members import Members
from support.processes.raw_client import RawClient

from millstream.protocol import ApiKey, encode
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import REQUESTS
from millstream.protocol.messages.api_versions import ApiVersionsRequest
from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from millstream.protocol.messages.offset_for_leader_epoch import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)
from millstream.protocol.messages.topics import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest

pytestmark = pytest.mark.exhaustive

StartBroker = Callable[..., BrokerProcess]


def test_topics_are_created_when_128_clients_request_them_at_once(broker: BrokerProcess, topic: str) -> None:
    """C17: concurrent topic creation was slow. Each client here creates its own topic and one common topic."""

    def one_client(n: int) -> int:
        with RawClient(broker.bootstrap) as raw:
            wanted = [MetadataRequestTopic(name=f"{topic}.{n}"), MetadataRequestTopic(name=f"{topic}.shared")]
            answered = raw.call(MetadataRequest(topics=wanted, allow_auto_topic_creation=True), version=9)
            assert [found.error_code for found in answered.topics] == [0, 0]
            return sum(len(found.partitions) for found in answered.topics)

    async def all_clients() -> list[int]:
        return await asyncio.gather(*(asyncio.to_thread(one_client, n) for n in range(128)))

    assert asyncio.run(all_clients()) == [2] * 128


def test_metadata_is_unchanged_after_kill_9(start_broker: StartBroker, topic: str) -> None:
    """C19: metadata was in two stores that could differ, so topics reappeared or were missing."""
    running = start_broker()

    def topics_and_ids() -> dict[str, tuple[bytes, int]]:
        with RawClient(running.bootstrap) as raw:
            answered = raw.call(MetadataRequest(topics=None), version=12)
            # C22: brokers were missing in metadata unless they had been leader recently.
            assert [(node.host, node.port) for node in answered.brokers] == [("127.0.0.1", running.port)]
            return {found.name: (found.topic_id, len(found.partitions)) for found in answered.topics}

    for n in range(20):
        create_topic(running.bootstrap, f"{topic}.{n}", n % 4 + 1)
    admin = AdminClient({"bootstrap.servers": running.bootstrap})
    for future in admin.delete_topics([f"{topic}.{n}" for n in range(0, 20, 3)]).values():
        future.result(DEADLINE_S)
    before = topics_and_ids()
    assert len(before) == 13

    running.kill()
    running.start()

    assert topics_and_ids() == before


def test_every_partition_has_a_leader_when_a_request_creates_several_topics(broker: BrokerProcess, topic: str) -> None:
    """C20: only the first topic of a request got leaders, and produce requests to the others never returned."""
    names = [f"{topic}.{n}" for n in range(6)]
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    for future in admin.create_topics([NewTopic(name, 4, 1) for name in names]).values():
        future.result(DEADLINE_S)

    client = Producer({"bootstrap.servers": broker.bootstrap, "acks": "all", "linger.ms": 0})
    for name in names:
        reports = deliver(client, name, ({"value": b"x", "partition": n} for n in range(4)))
        assert sorted(report.partition() for report in reports) == [0, 1, 2, 3]


def test_list_offsets_and_offset_for_leader_epoch_use_the_current_leader_epoch(
    broker: BrokerProcess, topic: str
) -> None:
    """C23: ListOffsets returned epoch 0, OffsetForLeaderEpoch returned nothing, and old leaders accepted writes."""
    create_topic(broker.bootstrap, topic)
    deliver(Producer({"bootstrap.servers": broker.bootstrap}), topic, [{"value": b"x"}] * 3)
    with RawClient(broker.bootstrap) as raw:
        wanted = [MetadataRequestTopic(name=topic)]
        [described] = raw.call(MetadataRequest(topics=wanted), version=9).topics
        epoch = described.partitions[0].leader_epoch
        assert epoch >= 0
        assert raw.list_offset(topic, -1).leader_epoch == epoch
        newer = raw.list_offset(topic, -1, current_leader_epoch=epoch + 1)
        assert newer.error_code == ErrorCode.UNKNOWN_LEADER_EPOCH

        asked = OffsetForLeaderPartition(partition=0, current_leader_epoch=-1, leader_epoch=epoch)
        topics = [OffsetForLeaderTopic(topic=topic, partitions=[asked])]
        answered = raw.call(OffsetForLeaderEpochRequest(replica_id=-1, topics=topics), version=4)
        [end] = answered.topics[0].partitions
        assert (end.error_code, end.leader_epoch, end.end_offset) == (ErrorCode.NONE, epoch, 3)


def test_api_versions_returns_unsupported_version_and_keeps_the_connection_open(broker: BrokerProcess) -> None:
    with RawClient(broker.bootstrap) as raw:
        body = encode(ApiVersionsRequest(client_software_name="x", client_software_version="1"), 3)
        asked = raw.send_bytes(ApiKey.API_VERSIONS, 99, body)
        frame = raw.receive_frame()

        # The response has the format of version 0, which every client can read.
        correlation_id, error_code = struct.unpack_from(">ih", frame)
        assert (correlation_id, error_code) == (asked, ErrorCode.UNSUPPORTED_VERSION)
        # The connection can still be used.
        assert raw.call(ApiVersionsRequest(), version=0).error_code == ErrorCode.NONE


def test_every_advertised_api_version_is_supported(broker: BrokerProcess) -> None:
    """D26: ApiVersions contained APIs that were not implemented, and clients used them."""
    with RawClient(broker.bootstrap) as raw:
        advertised = {ApiKey(api.api_key): api for api in raw.call(ApiVersionsRequest(), version=0).api_keys}
    refused = []
    for key, api in sorted(advertised.items()):
        for version in range(api.min_version, api.max_version + 1):
            with RawClient(broker.bootstrap) as raw:
                # Without acks, a produce request gets no response.
                request = REQUESTS[key](acks=1) if key == ApiKey.PRODUCE else REQUESTS[key]()
                response = raw.call(request, version=version)
                if getattr(response, "error_code", None) == ErrorCode.UNSUPPORTED_VERSION:
                    refused.append((key.name, version))
    assert refused == []


@pytest.mark.parametrize("version", range(2, 8))
def test_create_topics_rejects_only_the_invalid_topics_of_a_request(
    broker: BrokerProcess, topic: str, version: int
) -> None:
    """D26: null arrays crashed the broker; duplicates, the names "." and "..", and invalid configs were accepted."""

    def new(name: str, **configs: str | None) -> CreatableTopic:
        entries = [CreatableTopicConfig(name=key.replace("_", "."), value=value) for key, value in configs.items()]
        return CreatableTopic(name=name, num_partitions=1, replication_factor=1, configs=entries)

    wanted = [new("."), new(".."), new(f"{topic}.a", retention_ms="x"), new(f"{topic}.b"), new(""), new(f"{topic}.c")]
    with RawClient(broker.bootstrap) as raw:
        first = raw.call(CreateTopicsRequest(topics=wanted), version=version)
        again = raw.call(CreateTopicsRequest(topics=[new(f"{topic}.b")]), version=version)
        twice = raw.call(CreateTopicsRequest(topics=[new(f"{topic}.d"), new(f"{topic}.d")]), version=version)

    assert {result.name: result.error_code for result in first.topics} == {
        ".": ErrorCode.INVALID_TOPIC_EXCEPTION,
        "..": ErrorCode.INVALID_TOPIC_EXCEPTION,
        "": ErrorCode.INVALID_TOPIC_EXCEPTION,
        f"{topic}.a": ErrorCode.INVALID_CONFIG,
        f"{topic}.b": ErrorCode.NONE,
        f"{topic}.c": ErrorCode.NONE,
    }
    assert [result.error_code for result in again.topics] == [ErrorCode.TOPIC_ALREADY_EXISTS]
    assert {result.error_code for result in twice.topics} == {ErrorCode.INVALID_REQUEST}


def test_partitions_are_shared_when_a_second_consumer_joins(broker: BrokerProcess, topic: str) -> None:
    """D28: JoinGroup did not wait for the other members, so the first one kept all partitions."""
    create_topic(broker.bootstrap, topic, 4)
    with Members(broker.bootstrap, topic, topic) as members:
        members.join("first")
        members.until(lambda: members.cover(4))
        members.join("second")

        members.until(lambda: members.cover(4) and members.shares() == [2, 2])


@pytest.mark.own_network
def test_wildcard_address_is_not_advertised(start_broker: StartBroker) -> None:
    """D29: the address 0.0.0.0 was advertised, which clients take for their own host."""
    try:
        running = start_broker({"listeners": "PLAINTEXT://0.0.0.0:0"})
    except AssertionError as refused:  # as in Kafka, advertised.listeners is then required
        assert "advertised.listeners" in str(refused)
        return
    with RawClient(f"127.0.0.1:{running.port}") as raw:
        [node] = raw.call(MetadataRequest(topics=[]), version=9).brokers
        assert node.host not in ("0.0.0.0", "::", "")


def test_broker_closes_the_connection_when_the_client_stops_sending(broker: BrokerProcess) -> None:
    """D30: after the end of the stream, the broker kept reading and used 100 % CPU."""
    clients = [RawClient(broker.bootstrap) for _ in range(20)]
    for n, client in enumerate(clients):
        if n % 2:
            client.socket.sendall(b"\0\0\0\x20half")
        client.socket.shutdown(socket.SHUT_WR)

    for client in clients:
        assert client.socket.recv(1) == b""
        client.close()


def test_requests_write_no_log_lines(broker: BrokerProcess, topic: str) -> None:
    """E31: log lines for each request cost more than half of the throughput."""
    create_topic(broker.bootstrap, topic)
    client = Producer({"bootstrap.servers": broker.bootstrap, "linger.ms": 0, "batch.num.messages": 1})
    deliver(client, topic, [{"value": b"x"}])
    before = broker.log_text().count("\n")

    deliver(client, topic, [{"value": b"x"}] * 500)
    with RawClient(broker.bootstrap) as raw:
        for n in range(500):
            raw.fetch(topic, n)

    # On a busy machine, the node may log a few warnings during these 1,000 requests.
    assert broker.log_text().count("\n") - before < 20


def test_broker_with_1000_topics_uses_less_than_256_mib(start_broker: StartBroker, topic: str) -> None:
    """E36: the broker ran out of memory at 1,200 topics."""
    running = start_broker()
    with RawClient(running.bootstrap) as raw:
        for hundred in range(10):
            names = [f"{topic}.{hundred * 100 + n}" for n in range(100)]
            wanted = [CreatableTopic(name=name, num_partitions=1, replication_factor=1) for name in names]
            created = raw.call(CreateTopicsRequest(topics=wanted), version=7)
            assert {result.error_code for result in created.topics} == {ErrorCode.NONE}
        assert len(raw.call(MetadataRequest(topics=None), version=9).topics) == 1000

    assert running.process is not None
    status = Path(f"/proc/{running.process.pid}/status").read_text()
    [peak_kib] = [int(line.split()[1]) for line in status.splitlines() if line.startswith("VmHWM:")]
    assert peak_kib < 256 * 1024
