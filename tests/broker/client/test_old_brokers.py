"""The client uses only versions that the broker supports, back to those of Kafka 2.1."""

from __future__ import annotations

import socket
import socketserver
import threading
from typing import BinaryIO

import pytest
from support.processes.ports import free_ports
from support.processes.secure_broker import ALICE, PASSWORD, PLAIN_USERS

from millstream.broker.client.client import Bootstrap, Client
from millstream.broker.client.comparing import Log, end_alike
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.group_consumer import GroupConsumer
from millstream.broker.client.groups import delete_group, describe_group, group_lag, list_groups
from millstream.broker.client.offsets import list_offsets
from millstream.broker.client.producer import Producer
from millstream.broker.client.topics import create_topic, delete_topic
from millstream.broker.security.client_config import client_security
from millstream.protocol import ApiKey, ErrorCode, encode
from millstream.protocol.framing import frame
from millstream.protocol.headers import decode_request_header, response_header
from millstream.protocol.messages.api_versions import ApiVersion, ApiVersionsResponse
from millstream.protocol.messages.list_offsets import EARLIEST, LATEST
from millstream.protocol.messages.produce import ACKS_ALL
from millstream.protocol.records import Compression

pytestmark = pytest.mark.slow

# The newest versions of Kafka 2.1.1. The oldest are 0.
KAFKA_2_1 = {
    ApiKey.PRODUCE: 7, ApiKey.FETCH: 10, ApiKey.LIST_OFFSETS: 4, ApiKey.METADATA: 7, ApiKey.OFFSET_COMMIT: 6,
    ApiKey.OFFSET_FETCH: 5, ApiKey.FIND_COORDINATOR: 2, ApiKey.JOIN_GROUP: 3, ApiKey.HEARTBEAT: 2,
    ApiKey.LEAVE_GROUP: 2, ApiKey.SYNC_GROUP: 2, ApiKey.DESCRIBE_GROUPS: 2, ApiKey.LIST_GROUPS: 2,
    ApiKey.API_VERSIONS: 2, ApiKey.CREATE_TOPICS: 3, ApiKey.DELETE_TOPICS: 3, ApiKey.INIT_PRODUCER_ID: 1,
    ApiKey.DELETE_GROUPS: 1, ApiKey.SASL_HANDSHAKE: 1, ApiKey.SASL_AUTHENTICATE: 0,
}  # fmt: skip
# Brokers answer such requests with messages in the format before Kafka 0.11. Newer ones do the same for topics that
# have this format on the disk.
OLD_MESSAGES = KAFKA_2_1 | {ApiKey.FETCH: 3}


class OldBroker(socketserver.ThreadingTCPServer):
    """Passes requests on to a broker, and closes the connection if their version is not in `newest`."""

    daemon_threads = True

    def __init__(self, newest: dict[ApiKey, int]) -> None:
        super().__init__(("127.0.0.1", 0), _Connection)
        self.newest = newest
        self.target = ("", 0)
        threading.Thread(target=self.serve_forever, kwargs={"poll_interval": 0.01}, daemon=True).start()

    def __exit__(self, *exception: object) -> None:
        self.shutdown()
        self.server_close()


class _Connection(socketserver.StreamRequestHandler):
    server: OldBroker

    def handle(self) -> None:
        with socket.create_connection(self.server.target) as target, target.makefile("rb") as answers:
            while body := _read_frame(self.rfile):
                header, _ = decode_request_header(memoryview(body))
                if header.api_key == ApiKey.API_VERSIONS:
                    self.wfile.write(self._versions(header.api_version, header.correlation_id))
                    continue
                assert header.api_version <= self.server.newest[ApiKey(header.api_key)], header
                target.sendall(frame(b"", body))
                self.wfile.write(frame(b"", _read_frame(answers)))

    def _versions(self, version: int, correlation_id: int) -> bytes:
        is_known = version <= self.server.newest[ApiKey.API_VERSIONS]
        ranges = [ApiVersion(api_key=key, min_version=0, max_version=high) for key, high in self.server.newest.items()]
        response = (
            ApiVersionsResponse(api_keys=ranges)
            if is_known
            else ApiVersionsResponse(error_code=ErrorCode.UNSUPPORTED_VERSION)
        )
        head = response_header(ApiKey.API_VERSIONS, 0, correlation_id)
        return frame(head, encode(response, version if is_known else 0))


def _read_frame(file: BinaryIO) -> bytes:
    return file.read(int.from_bytes(file.read(4)))


@pytest.mark.exhaustive
def test_login_uses_the_versions_of_an_old_broker(start_broker):
    with OldBroker(KAFKA_2_1) as old:
        plain, port = free_ports(2)
        old.target = ("127.0.0.1", port)
        start_broker(
            {
                "listeners": f"PLAINTEXT://127.0.0.1:{plain},SASL_PLAINTEXT://127.0.0.1:{port}",
                "sasl.enabled.mechanisms": "PLAIN",
                "listener.name.sasl_plaintext.plain.sasl.jaas.config": PLAIN_USERS,
            }
        )
        login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
        login |= {"sasl.username": ALICE, "sasl.password": PASSWORD}
        client = Client(Bootstrap([("127.0.0.1", old.server_address[1])], 30, client_security(login, "the test")))
        assert client.metadata([]).cluster_id
        client.close()


@pytest.mark.exhaustive
@pytest.mark.parametrize("newest", [KAFKA_2_1, OLD_MESSAGES], ids=["2.1", "old messages"])
def test_records_and_groups_of_an_old_broker(newest, start_broker):
    with OldBroker(newest) as old:
        address = ("127.0.0.1", old.server_address[1])
        (port,) = free_ports(1)
        old.target = ("127.0.0.1", port)
        start_broker(
            {
                "listeners": f"PLAINTEXT://127.0.0.1:{port}",
                "advertised.listeners": f"PLAINTEXT://127.0.0.1:{address[1]}",
            }
        )
        client = Client(Bootstrap([address], timeout_s=30))
        create_topic(client, "orders", partitions=2, replication_factor=1)
        for compression in (Compression.NONE, Compression.GZIP):
            producer = Producer(client, "orders", acks=ACKS_ALL, compression=compression)
            for number in range(20):
                producer.add(str(number).encode(), b"x", [])
            producer.flush()

        partitions = [("orders", 0), ("orders", 1)]
        first, end = (list_offsets(client, partitions, time) for time in (EARLIEST, LATEST))
        progress = Progress(dict.fromkeys(first, 0), {one: found.offset for one, found in end.items()})
        read = [record.key for _, records in consume(client, progress) for record in records]
        assert sorted(read) == sorted(2 * [str(number).encode() for number in range(20)])

        # Old messages have no checksum of a batch, so their records are compared.
        first_log, second_log = (Log(client, one) for one in partitions)
        assert end_alike(first_log, first_log, 1)
        assert not end_alike(first_log, second_log, 1)

        member = GroupConsumer(
            client, "billing", joins=True, start_of=lambda assigned: dict.fromkeys(assigned, 0),
            follow=False, read_committed=True,
        )  # fmt: skip
        member.subscribe(partitions)
        assert sum(len(records) for _, records in member.batches()) == 40
        member.close()
        assert [group.group_id for group in list_groups(client)] == ["billing"]
        assert [lag.lag for lag in group_lag(client, "billing", describe_group(client, "billing").members)] == [0, 0]
        delete_group(client, "billing")
        delete_topic(client, "orders")
        assert [topic.name for topic in client.topics(None) if not topic.is_internal] == []
        client.close()
