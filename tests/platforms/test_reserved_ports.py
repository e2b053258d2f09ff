"""The ports of a local cluster stay free for its nodes, on Linux and on macOS."""

import socket
import subprocess
import sys

import pytest
from support.macos import macos_environment
from support.network.own_network import limit_ephemeral_ports
from support.processes.ports import free_ports

pytestmark = pytest.mark.exhaustive


@pytest.fixture(params=["linux", "macos"])
def run_code(request, tmp_path):
    environment = macos_environment() if request.param == "macos" else None

    def run(code, *arguments):
        command = [sys.executable, "-c", code, *map(str, arguments)]
        outcome = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)
        assert outcome.returncode == 0, outcome.stdout + outcome.stderr
        return outcome.stdout.split()

    return run


# Other servers take all ephemeral ports. They keep only those that the node needs, because clients need some too.
OTHER_SERVERS = """
import contextlib, socket, millstream
with millstream.Cluster() as cluster:
    cluster.create_topic("orders")
    cluster.produce("orders", [b"one"])
    cluster.kill()
    settings, servers = (cluster.directory / "node-1" / "node.properties").read_text(), []
    with contextlib.suppress(OSError):
        while True:
            servers.append(socket.create_server(("127.0.0.1", 0)))
    for server in servers:
        if str(server.getsockname()[1]) not in settings:
            server.close()
    cluster.start()
    print(*(record.value.decode() for record in cluster.records("orders")))
"""


@pytest.mark.own_network
def test_node_starts_again_when_other_programs_asked_for_free_ports(run_code):
    limit_ephemeral_ports(50_000, 50_199)

    assert run_code(OTHER_SERVERS) == ["one"]


MANY_RESERVATIONS = """
from millstream.broker.platform.ports import reserve_port
reservations = [reserve_port(0) for _ in range(500)]
print(*(each.port for each in reservations))
"""


def test_reservations_get_different_ports_although_nothing_listens(run_code):
    assert len(set(run_code(MANY_RESERVATIONS))) == 500


TAKEN_AND_RELEASED = """
import socket
from millstream.broker.platform.ports import reserve_if_free, reserve_port
first = reserve_port(0)
print(reserve_if_free(first.port))
with socket.create_server(("127.0.0.1", first.port)):
    first.close()
    print(reserve_if_free(first.port))
chosen = reserve_port(first.port)
print(reserve_if_free(first.port))
chosen.close()
print(reserve_if_free(first.port).port == first.port)
"""


@pytest.mark.own_network
def test_port_is_free_only_without_a_reservation_and_a_server(run_code):
    assert run_code(TAKEN_AND_RELEASED) == ["None", "None", "None", "True"]


CHOSEN_PORT = """
import errno, sys
from millstream.broker.platform.ports import reserve_port
try:
    print(reserve_port(int(sys.argv[1])).port)
except OSError as error:
    print(errno.errorcode[error.errno])
"""


def test_chosen_port_is_refused_when_a_program_listens_on_it(run_code):
    with socket.create_server(("127.0.0.1", 0)) as server:
        assert run_code(CHOSEN_PORT, server.getsockname()[1]) == ["EADDRINUSE"]


def test_chosen_port_is_reserved_when_only_its_udp_port_is_in_use(run_code):
    [port] = free_ports(1)  # its claim binds the UDP port

    assert run_code(CHOSEN_PORT, port) == [str(port)]


ALL_CLAIMED = """
from millstream.broker.platform.descriptors import raise_descriptor_limit
from millstream.broker.platform.ports import UNASSIGNED_PORTS, claim_port, reserve_port
if raise_descriptor_limit() > len(UNASSIGNED_PORTS) + 100:
    claims = [claim_port(port) for port in UNASSIGNED_PORTS]
    print(reserve_port(0).port > UNASSIGNED_PORTS[-1])
"""


@pytest.mark.own_network
def test_system_chooses_the_port_when_none_can_be_claimed(run_code):
    if not (printed := run_code(ALL_CLAIMED)):
        pytest.skip("needs a higher limit of open files")
    assert printed == ["True"]
