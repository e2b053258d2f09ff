"""Blocking connections to names that have several addresses, or whose look-ups are slow."""

import itertools
import socket
from concurrent.futures import Future
from contextlib import closing

import pytest

from millstream.broker.client.connection import open_socket
from millstream.broker.client.dialing import Dialer
from millstream.broker.client.errors import NoBroker
from millstream.broker.platform.host_names import HostNames


class NameServer:
    """Never answers for a name that it does not know."""

    def __init__(self, **known):
        self.known, self.asked = known, []
        self.dialer = Dialer(HostNames(self.look_up, itertools.count().__next__))

    def look_up(self, host):
        self.asked.append(host)
        found = Future()
        if host in self.known:
            found.set_result(self.known[host])
        return found


@pytest.fixture
def port():
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server.getsockname()[1]


def reached(names, port):
    with names.dialer.connect(("broker", port), 3600) as connected:
        return connected.getpeername()[0]


def test_next_address_is_tried_when_one_is_silent_or_refuses(port):
    try:
        silent = socket.create_server(("127.0.0.2", port), backlog=0)
    except OSError:
        pytest.skip("this system has one loopback address")
    # With a full backlog, Linux drops further attempts.
    with silent, socket.create_connection(silent.getsockname()), socket.socket() as refusing:
        refusing.bind(("127.0.0.3", port))
        assert reached(NameServer(broker=["127.0.0.2", "127.0.0.3", "127.0.0.1"]), port) == "127.0.0.1"


def test_last_address_serves_and_one_lookup_runs_while_the_name_server_hangs(port):
    names = NameServer(broker=["127.0.0.1"])
    reached(names, port)
    names.known, names.asked = {}, []

    assert [reached(names, port), reached(names, port)] == ["127.0.0.1"] * 2
    assert names.asked == ["broker"]


def test_slow_name_does_not_delay_other_bootstrap_servers():
    ordered = NameServer(b=["127.0.0.1"], c=["127.0.0.1"]).dialer.as_looked_up([("a", 1), ("b", 1), ("c", 1)])
    assert [next(ordered), next(ordered)] == [("b", 1), ("c", 1)]


def test_broker_has_moved_only_when_its_name_is_known_to_lead_elsewhere():
    dialer = NameServer(same=["::1", "127.0.0.1"], moved=["127.0.0.2"], local=["0.0.0.0"]).dialer
    assert [host for host in ("same", "moved", "local", "slow") if dialer.has_moved(host, "127.0.0.1")] == ["moved"]


def test_connection_by_name_has_keepalive(port):
    with closing(open_socket(("localhost", port), 60)) as connected:
        assert connected.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)


def test_impossible_name_is_reported():
    with pytest.raises(NoBroker, match="invalid host name"):
        open_socket(("a..b", 1), 60)
