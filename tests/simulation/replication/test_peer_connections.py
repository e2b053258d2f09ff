"""The rules for connections between nodes, against a scripted node. The kernel gives no help, as behind a proxy."""

import asyncio

import pytest

from millstream.broker.network import OtherCluster, PeerConnector, PeerRefused, PeerUnreachable, identity_field
from millstream.broker.platform.host_names import HostNames
from millstream.protocol import encode
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.framing import FrameSplitter, frame
from millstream.protocol.headers import decode_request_header, response_header
from millstream.protocol.messages import RESPONSES
from millstream.protocol.messages.api_versions import ApiVersion, ApiVersionsResponse
from millstream.protocol.messages.fetch import FetchRequest, ReplicaState
from millstream.protocol.messages.internal import RaftMessagesRequest
from millstream.protocol.messages.transactions import WriteTxnMarkersRequest
from simulation.machines.world import World

PORT = 9092
RAFT = RaftMessagesRequest()
FETCH = FetchRequest(max_wait_ms=500, replica_state=ReplicaState(replica_id=1))
MARKERS = WriteTxnMarkersRequest()
APIS = [ApiKey.API_VERSIONS, *(request.__schema__.api for request in (RAFT, FETCH, MARKERS))]


class OtherNode:
    """Answers ApiVersions at once, and other requests after `delay_s`, with `byte_s` between their bytes."""

    def __init__(self, world, name, identity=(2, "ours")):
        self.process = world.machine(name).start_process()
        self.versions = ApiVersionsResponse(api_keys=[ApiVersion(api_key=key, max_version=99) for key in APIS])
        self.versions.unknown_tagged_fields = identity_field(*identity)
        self.delay_s = self.byte_s = self.connections = 0
        self.is_deaf = False
        world.network.listen(self.process, lambda: Served(self), PORT, is_serving=True)


class Served(asyncio.Protocol):
    def __init__(self, node):
        self.node, self.frames, self.is_deaf = node, FrameSplitter(1 << 30), node.is_deaf
        node.connections += 1

    def connection_made(self, transport):
        self.write = transport.write

    def data_received(self, data):
        node = self.node
        for request in () if self.is_deaf else self.frames.feed(data):
            header, _ = decode_request_header(request)
            key, version = header.api_key, header.api_version
            head = response_header(key, version, header.correlation_id)
            if key == ApiKey.API_VERSIONS:
                self.write(frame(head, encode(node.versions if version else ApiVersionsResponse(), version)))
                continue
            for place, byte in enumerate(frame(head, encode(RESPONSES[key](), version))):
                node.process.loop.call_later(node.delay_s + place * node.byte_s, self.write, bytes([byte]))


class Nodes:
    def __init__(self):
        self.world = World(1)
        self.network = self.world.network
        self.process = self.world.machine("here").start_process()
        self.other = OtherNode(self.world, "there")
        names = HostNames(self.network.look_up, self.process.loop.time)
        self.connector = PeerConnector(self.process.loop, jitter=lambda: 0.5, names=names, cluster_id=lambda: "ours")

    def peer(self, host="there"):
        return self.connector.connection(lambda: (host, PORT), client_id="test", node_id=2)

    def connected(self, host="there", within_s=0.1):
        peer = self.peer(host)
        self.result(self.send(peer), within_s)
        return peer

    def send(self, peer, request=RAFT, timeout_ms=30_000):
        schema = request.__schema__
        sending = peer.send(request, RESPONSES[schema.api], version=schema.versions[1], timeout_ms=timeout_ms)
        return self.process.spawn(outcome_of(sending))

    def result(self, task, within_s):
        self.world.run_until(task.done, within_s=within_s)
        if isinstance(task.result(), Exception):
            raise task.result()
        return task.result()


async def outcome_of(sending):
    try:
        return await sending
    except PeerUnreachable as error:
        return error


@pytest.fixture
def nodes():
    nodes = Nodes()
    yield nodes
    assert not nodes.world.faults
    nodes.world.close()


@pytest.mark.parametrize("sent", [RAFT, FETCH])
def test_forgotten_connection_is_replaced_together_with_those_whose_requests_may_take_long(nodes, sent):
    peer, patient, idle = (nodes.connected() for _ in range(3))
    nodes.network.forget_connections("here", "there")

    for task in [nodes.send(peer, sent), nodes.send(patient, MARKERS)]:
        with pytest.raises(PeerUnreachable, match="a new connection works"):
            nodes.result(task, within_s=2.1)

    assert all(nodes.result(nodes.send(each), within_s=0.1) for each in (peer, patient, idle))


def test_requests_fail_when_the_link_is_cut_and_work_soon_after_it_is_back(nodes):
    peer = nodes.connected()
    nodes.network.cut("here", "there")
    with pytest.raises(PeerUnreachable, match="a new connection failed: there:9092 does not answer"):
        nodes.result(nodes.send(peer), within_s=4)

    again = nodes.send(peer)
    nodes.world.run_for(0.1)
    nodes.network.restore("here", "there")

    assert nodes.result(again, within_s=1.1)


def test_idle_connection_is_kept_in_use(nodes):
    peer = nodes.connected()
    nodes.world.run_for(60)

    nodes.network.forget_connections("here", "there", idle_s=6)

    assert nodes.result(nodes.send(peer), within_s=0.1) and nodes.other.connections == 1


def test_request_survives_a_pause_of_the_other_node(nodes):
    peer = nodes.connected()
    nodes.other.process.loop.pause()
    task = nodes.send(peer)
    nodes.world.run_for(8)

    nodes.other.process.loop.resume()
    nodes.world.run_for(2)

    assert nodes.result(task, within_s=0.1) and peer.is_connected
    assert len(nodes.process.endpoints) == 1, "the other attempts are closed"


def test_own_pause_does_not_count_towards_a_timeout(nodes):
    nodes.other.delay_s = 60.5
    task = nodes.send(nodes.peer(), timeout_ms=2_000)
    nodes.world.run_for(0.1)

    nodes.process.loop.pause()
    nodes.world.run_for(60)
    nodes.process.loop.resume()

    assert nodes.result(task, within_s=1)


def test_response_may_take_longer_than_the_timeout_while_its_bytes_arrive(nodes):
    nodes.other.byte_s = 0.7
    assert nodes.result(nodes.send(nodes.peer(), FETCH, timeout_ms=2_000), within_s=60)


@pytest.mark.parametrize("sent", [MARKERS, RaftMessagesRequest(messages=[bytes(1_000_000)])])
def test_connection_is_kept_when_a_request_may_wait_or_is_large(nodes, sent):
    nodes.other.delay_s = 20
    assert nodes.result(nodes.send(nodes.peer(), sent), within_s=21) and nodes.other.connections == 1


def test_node_that_always_answers_late_gets_more_time(nodes):
    peer, nodes.other.delay_s = nodes.peer(), 4
    for _ in range(2):
        with pytest.raises(PeerUnreachable):
            nodes.result(nodes.send(peer, FETCH), within_s=5)

    assert all(nodes.result(nodes.send(peer, FETCH), within_s=5) for _ in range(3))


def test_another_attempt_runs_when_a_proxy_has_lost_the_first(nodes):
    nodes.other.is_deaf = True
    task = nodes.send(nodes.peer())
    nodes.world.run_for(0.1)

    nodes.other.is_deaf = False

    assert nodes.result(task, within_s=3)


def test_all_addresses_are_tried_and_the_one_that_worked_comes_first_next_time(nodes):
    wrong, deaf = OtherNode(nodes.world, "wrong", (3, "ours")), OtherNode(nodes.world, "deaf")
    deaf.is_deaf = True
    nodes.world.machine("refusing")
    nodes.network.cut("here", nodes.world.machine("silent").name)
    nodes.network.names["name"] = ["silent", "refusing", "wrong", "deaf", "there"]

    nodes.connected("name", within_s=0.7)
    nodes.connected("name")

    assert (wrong.connections, deaf.connections, nodes.other.connections) == (1, 1, 2)


def test_refusal_at_a_stale_address_does_not_mean_that_the_process_ended(nodes):
    nodes.network.names["name"] = [nodes.world.machine("refusing").name, "there"]
    nodes.connected("name")
    nodes.network.cut("here", "there")

    with pytest.raises(PeerUnreachable, match=r"\(there\) does not answer; .*refused") as raised:
        nodes.connected("name", within_s=3)

    assert not isinstance(raised.value, PeerRefused)


@pytest.mark.parametrize(
    ("identity", "error", "text"),
    [((3, "ours"), PeerUnreachable, "leads to node 3, not to node 2"), ((2, "theirs"), OtherCluster, "theirs")],
)
def test_another_node_is_not_accepted(nodes, identity, error, text):
    OtherNode(nodes.world, "wrong", identity)
    with pytest.raises(error, match=text):
        nodes.connected("wrong")


def test_node_without_a_cluster_is_accepted(nodes):
    OtherNode(nodes.world, "other", (2, ""))
    assert nodes.connected("other").is_connected


def test_slow_lookup_serves_a_later_attempt_and_delays_no_other_name(nodes):
    nodes.network.names["slow"], nodes.network.lookup_delays_s["slow"] = ["there"], 5
    with pytest.raises(PeerUnreachable, match="cannot look up slow: the name server has not answered"):
        nodes.connected("slow", within_s=3)

    assert nodes.connected().is_connected
    nodes.world.run_for(3)
    assert nodes.connected("slow").is_connected


def test_last_address_serves_while_lookups_hang_and_fail(nodes):
    nodes.connected()
    nodes.network.names["there"], nodes.network.lookup_delays_s["there"] = [], 10

    for _ in range(4):
        nodes.world.run_for(6)
        assert nodes.connected().is_connected
