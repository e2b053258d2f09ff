"""Invalid requests, slow and silent clients, and many connections. Other clients are served meanwhile."""

from __future__ import annotations

import resource
import socket
import struct
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from support.faults.wire import Wire, new_topic_name, produce_request
from support.log.batches import batch, records_of
from support.processes.broker_process import BrokerProcess

from millstream.protocol import encode
from millstream.protocol.messages.api_versions import ApiVersionsRequest
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from millstream.protocol.messages.metadata import MetadataRequest
from millstream.protocol.messages.produce import ProduceRequest

StartBroker = Callable[..., BrokerProcess]

IDLE_CONNECTIONS = 10_000
MEGABYTE = 1 << 20


@pytest.fixture
def wire(broker: BrokerProcess) -> Iterator[Wire]:
    with Wire(broker.bootstrap) as client:
        yield client


def now_ms() -> int:
    return int(time.time() * 1000)


def check_served(broker: BrokerProcess) -> None:
    """A new client creates a topic, produces and consumes."""
    name = new_topic_name()
    with Wire(broker.bootstrap) as client:
        client.create_topic(name)
        assert client.produce(name, batch(b"served", timestamp=now_ms())).error_code == 0
        assert [record.value for record in records_of(client.fetch(name).records)] == [b"served"]


def memory_bytes(broker: BrokerProcess, field: str) -> int:
    """`field` is `VmRSS` (current memory) or `VmHWM` (peak memory)."""
    assert broker.process is not None
    status = Path(f"/proc/{broker.process.pid}/status").read_text()
    (line,) = [line for line in status.splitlines() if line.startswith(field)]
    return int(line.split()[1]) * 1024


# --- invalid requests ---

CLIENT_HELLO = bytes.fromhex("16030100") + b"\xc8\x01\x00\x00\xc4\x03\x03" + bytes(190)

INVALID = {
    "a TLS handshake": CLIENT_HELLO,
    "an HTTP request": b"GET / HTTP/1.1\r\nHost: kafka\r\n\r\n",
    "an SSH greeting": b"SSH-2.0-OpenSSH_9.6\r\n",
    "a length of 2 GiB": struct.pack(">i", 2**31 - 1),
    "a negative length": struct.pack(">i", -1),
    "a length of zero": struct.pack(">i", 0),
    "a truncated header": struct.pack(">ihhi", 8, 3, 9, 1),
    "a client id longer than its frame": struct.pack(">ihhih", 10, 3, 0, 1, 3000),
    "a random body": struct.pack(">ihhih", 60, 0, 3, 1, -1) + bytes(range(200, 250)),
    "an array of two billion": struct.pack(">ihhihi", 14, 3, 1, 1, -1, 2**31 - 1),
}


@pytest.mark.parametrize("what", INVALID)
def test_invalid_request_closes_only_its_own_connection(broker: BrokerProcess, wire: Wire, what: str) -> None:
    wire.call(MetadataRequest(topics=[]), 9)
    with Wire(broker.bootstrap) as client:
        client.send_bytes(INVALID[what])
        assert client.is_closed()
    wire.call(MetadataRequest(topics=[]), 9)
    assert "Traceback" not in broker.log_text()


def test_log_names_the_client_and_a_probable_cause_when_a_request_is_invalid(broker: BrokerProcess) -> None:
    with Wire(broker.bootstrap) as client:
        client.send_bytes(CLIENT_HELLO)
        assert client.is_closed()
    assert "closing the connection of 127.0.0.1" in broker.log_text()
    assert "the client uses TLS, but this listener does not" in broker.log_text()


def test_connection_is_closed_when_a_request_exceeds_socket_request_max_bytes(start_broker: StartBroker) -> None:
    broker = start_broker({"socket.request.max.bytes": "5000"})
    with Wire(broker.bootstrap) as client:
        client.create_topic("t")
        assert client.produce("t", batch(b"x" * 4500, timestamp=now_ms())).error_code == 0
        client.send(produce_request("t", {0: batch(b"x" * 5000, timestamp=now_ms())}), 9)
        assert client.is_closed()
    assert "outside 8..5000 (socket.request.max.bytes)" in broker.log_text()
    check_served(broker)


# --- slow and silent clients ---


def test_other_clients_are_served_when_a_request_is_incomplete(broker: BrokerProcess) -> None:
    with Wire(broker.bootstrap) as client:
        client.send_bytes(struct.pack(">i", 1000) + b"half")
        check_served(broker)
    with Wire(broker.bootstrap) as client:
        client.send_bytes(b"\0\0")
        check_served(broker)


def test_other_clients_are_served_when_a_request_arrives_byte_by_byte(broker: BrokerProcess, wire: Wire) -> None:
    """A Slowloris client."""
    request = struct.pack(">hhih", 18, 0, 77, -1) + encode(ApiVersionsRequest(), 0)
    with Wire(broker.bootstrap) as slow:
        slow.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for byte in struct.pack(">i", len(request)) + request:
            slow.send_bytes(bytes([byte]))
            wire.call(MetadataRequest(topics=[]), 9)
        assert slow.receive_frame()[:4] == struct.pack(">i", 77)


def test_pipelined_produce_requests_get_responses_in_order_when_the_client_reads_late(wire: Wire) -> None:
    name = new_topic_name()
    wire.create_topic(name)
    sent = [
        wire.send(produce_request(name, {0: batch(b"%d" % number, timestamp=now_ms())}, acks=1), 9)
        for number in range(4000)
    ]
    offsets = [wire.receive(ProduceRequest, 9, each).responses[0].partition_responses[0].base_offset for each in sent]
    assert offsets == list(range(4000))


@pytest.mark.exhaustive
def test_memory_is_limited_when_clients_do_not_read_their_responses(start_broker: StartBroker) -> None:
    """Each request has about 100 bytes and its response 40 MB. They must not all be read into memory at once."""
    broker = start_broker()
    with ExitStack() as clients:
        client = clients.enter_context(Wire(broker.bootstrap))
        client.create_topic("t")
        for _ in range(40):
            assert client.produce("t", batch(b"x" * 1_000_000, timestamp=now_ms())).error_code == 0
        before = memory_bytes(broker, "VmHWM")
        for _ in range(3):
            silent = clients.enter_context(Wire(broker.bootstrap, receive_buffer_bytes=4096))
            for _ in range(60):
                silent.send(fetch_everything("t"), 12)
        # After these requests, the event loop has also processed the requests of the silent clients.
        for _ in range(200):
            client.call(MetadataRequest(topics=[]), 9)
        grown = memory_bytes(broker, "VmHWM") - before
        assert grown < 600 * MEGABYTE, f"{grown // MEGABYTE} MB for three clients that do not read"
        check_served(broker)
        # When a silent client starts to read, it receives its response.
        assert len(silent.receive_frame()) > 40 * 1_000_000
    assert broker.stop() == 0, "the broker did not stop, because of clients that do not read"


def fetch_everything(topic: str) -> FetchRequest:
    partition = FetchPartition(partition=0, fetch_offset=0, partition_max_bytes=64 * MEGABYTE)
    return FetchRequest(
        max_wait_ms=0,
        min_bytes=0,
        max_bytes=64 * MEGABYTE,
        session_epoch=-1,
        topics=[FetchTopic(topic=topic, partitions=[partition])],
    )


# --- many connections ---


def test_broker_closes_its_side_when_clients_disconnect(broker: BrokerProcess) -> None:
    host, _, port = broker.bootstrap.rpartition(":")
    assert broker.process is not None
    descriptors = Path(f"/proc/{broker.process.pid}/fd")
    for number in range(1500):
        with socket.create_connection((host, int(port))) as client:
            if number % 3 == 0:
                client.sendall(b"\0\0\0\x64half")
            if number % 5 == 0:  # close with a reset (RST)
                client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    while len(list(descriptors.iterdir())) > 200:
        check_served(broker)  # each round gives the broker time to notice closed connections
    check_served(broker)


@pytest.mark.exhaustive
def test_broker_serves_ten_thousand_idle_connections(start_broker: StartBroker) -> None:
    needed = IDLE_CONNECTIONS + 500
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY and hard < needed + 500:
        pytest.skip(f"the limit of open files is {hard} (ulimit -Hn): 10,000 connections are NOT tested")
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, needed), hard))
    broker = start_broker()
    host, _, port = broker.bootstrap.rpartition(":")
    check_served(broker)
    before = memory_bytes(broker, "VmRSS")
    try:
        with ExitStack() as clients:
            sockets = [
                clients.enter_context(socket.create_connection((host, int(port)))) for _ in range(IDLE_CONNECTIONS)
            ]
            # The broker accepts connections in order, so it has accepted all of them when the last one gets a response.
            with Wire(broker.bootstrap) as client:
                client.call(MetadataRequest(topics=[]), 9)
            each = (memory_bytes(broker, "VmRSS") - before) / IDLE_CONNECTIONS
            assert each < 16 * 1024, f"an idle connection takes {each:.0f} bytes"
            check_served(broker)
            for idle in (sockets[0], sockets[-1]):
                idle.sendall(struct.pack(">ihhih", 10, 18, 0, 5, -1))
                assert idle.recv(8)[4:] == struct.pack(">i", 5)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    check_served(broker)


@pytest.mark.exhaustive
def test_storage_keeps_file_descriptors_when_there_are_too_many_connections(tmp_path: Path) -> None:
    """Without descriptors, partitions cannot be opened, and a journal that cannot open its next segment stops the node.
    So connections are refused before that. One log line reports all of them."""
    limited = BrokerProcess(tmp_path, {"log.segment.bytes": "1048576"})
    limited.launcher = ["sh", "-c", 'ulimit -n 120 && exec "$@"', "sh"]
    with limited as broker, ExitStack() as clients:
        host, _, port = broker.bootstrap.rpartition(":")
        client = clients.enter_context(Wire(broker.bootstrap))
        idle = [clients.enter_context(socket.create_connection((host, int(port)))) for _ in range(300)]

        client.create_topic("t", 50)
        for partition in range(50):
            assert client.produce("t", batch(b"x" * 900_000, timestamp=now_ms()), partition=partition).error_code == 0
            assert client.produce("t", batch(b"x" * 900_000, timestamp=now_ms()), partition=partition).error_code == 0
        assert broker.log_text().count("refused") == 1
        assert "(max.connections, or the open files limit)" in broker.log_text()
        assert "EMFILE" not in broker.log_text()

        for connection in idle:
            connection.close()
        check_served_again(broker)


@pytest.mark.exhaustive
def test_broker_recovers_when_it_had_no_file_descriptors_left(start_broker: StartBroker) -> None:
    """The limit is lowered while the broker runs. Accepting fails (EMFILE), but existing connections are served."""
    broker = start_broker()
    assert broker.process is not None
    host, _, port = broker.bootstrap.rpartition(":")
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with ExitStack() as clients:
        client = clients.enter_context(Wire(broker.bootstrap))
        client.create_topic("t")
        assert client.produce("t", batch(b"its files are open", timestamp=now_ms())).error_code == 0
        in_use = len(list(Path(f"/proc/{broker.process.pid}/fd").iterdir()))
        resource.prlimit(broker.process.pid, resource.RLIMIT_NOFILE, (in_use + 10, hard))
        for _ in range(200):
            clients.enter_context(socket.create_connection((host, int(port))))
        for _ in range(50):
            assert client.produce("t", batch(b"x", timestamp=now_ms())).error_code == 0, broker.log_text()
        produce_until_logged(client, broker, "no file descriptor is left")
        resource.prlimit(broker.process.pid, resource.RLIMIT_NOFILE, (hard, hard))
        check_served_again(broker)
        produce_until_logged(client, broker, "file descriptors are available again")
    assert broker.log_text().count("\n") < 20


def produce_until_logged(client: Wire, broker: BrokerProcess, line: str) -> None:
    """Existing connections are served while waiting for the log line."""
    deadline = time.monotonic() + 60
    while line not in broker.log_text():
        assert time.monotonic() < deadline, broker.log_text()
        assert client.produce("t", batch(b"x", timestamp=now_ms())).error_code == 0, broker.log_text()


def check_served_again(broker: BrokerProcess) -> None:
    """Retry until the broker has noticed that the idle connections were closed."""
    for _ in range(1000):
        try:
            check_served(broker)
        except ConnectionError:
            continue
        return
    raise AssertionError("the broker did not recover")
