"""Every place where an operator may look says the same about a node that has a problem."""

import json
import re
import urllib.error
import urllib.request

import pytest
from confluent_kafka import Producer
from support.faults.small_disk import mounted
from support.network.certificates import Identity, write_key_store
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import deliver
from support.processes.health import warning_kinds
from support.processes.ports import free_ports
from support.waiting import wait_until

from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.slow

TIMEOUT_S = 60.0


def get(node, path):
    """Status and text of a page."""
    address = re.findall(r"health and metrics are at (\S+)", node.log_text())[-1]
    try:
        with urllib.request.urlopen(address + path, timeout=TIMEOUT_S) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def said_by(node, capfd):
    """What each surface says."""
    capfd.readouterr()
    code = run(["cluster", "health", "-b", node.bootstrap])
    command, errors = capfd.readouterr()
    assert code == (" needs attention." in command), errors
    problems = re.findall(r'^millstream_problems\{.*problem="([^"]*)"', get(node, "/metrics")[1], re.MULTILINE)
    return {"command": command, "console": get(node, "/")[1], "metrics": "\n".join(problems)}


@pytest.mark.exhaustive
def test_warnings_about_a_certificate_end_when_it_is_replaced(tmp_path, capfd):
    certificate = tmp_path / "node.pem"
    root = Identity("root", is_authority=True)
    write_key_store(certificate, Identity("kafka", root, days=(-9, -1)))
    plain, encrypted = free_ports(2)
    settings = {
        "admin.port": "0",
        "listeners": f"PLAINTEXT://127.0.0.1:{plain},SSL://127.0.0.1:{encrypted}",
        "ssl.keystore.location": str(certificate),
    }
    with BrokerProcess(tmp_path / "node", settings) as node:
        node.port = plain
        expected = re.compile(rf"The certificate CN=kafka.* in the key store {certificate} of node \d expired on ")
        surfaces = said_by(node, capfd) | {"log": node.log_text()}
        del surfaces["console"]  # with TLS, it needs a login
        assert {name: bool(expected.search(text)) for name, text in surfaces.items()} == dict.fromkeys(surfaces, True)
        assert get(node, "/health/ready")[0] == 200, "clients without TLS can use the node"
        assert warning_kinds(node.bootstrap) == {"certificate_invalid"}

        for days, kinds in (
            ((-1, 9), {"certificate_expires"}),
            ((-9, -1), {"certificate_expires", "certificate_refused"}),
            ((-1, 365), set()),
        ):
            write_key_store(certificate, Identity("kafka", root, days=days))
            wait_until(lambda kinds=kinds: warning_kinds(node.bootstrap) == kinds)
        client = {"bootstrap.servers": f"127.0.0.1:{encrypted}", "security.protocol": "SSL", "ssl.ca.pem": root.pem}
        deliver(Producer(client), "orders", [{"value": b"x"}])


def test_full_disk_is_reported_until_there_is_space_again(tmp_path, capfd):
    with mounted(tmp_path / "disk", megabytes=64) as disk:
        settings = {"admin.port": "0", "journal.profile": "low", "log.dirs": str(disk.path / "data")}
        with BrokerProcess(tmp_path / "node", settings) as node:
            assert run(["topics", "create", "orders", "-b", node.bootstrap]) == 0
            assert get(node, "/health/ready")[0] == 200
            disk.fill()

            expected = re.compile(r"The disk of node \d is full, so the node refuses writes")
            surfaces = said_by(node, capfd)
            surfaces["ready"] = json.loads(get(node, "/health/ready")[1])["reason"]
            found = {name: bool(expected.search(text)) for name, text in surfaces.items()}
            assert found == dict.fromkeys(surfaces, True)
            assert get(node, "/health/ready?writes=false")[0] == 200, "clients must reach the node to free space"
            assert get(node, "/health/live")[0] == 200, "a restart would not help"
            assert get(node, "/health/safe-to-stop")[0] == 200

            disk.free()
            wait_until(lambda: get(node, "/health/ready")[0] == 200, "the node is ready again")
            producer = Producer({"bootstrap.servers": node.bootstrap})
            producer.produce("orders", b"x")
            assert producer.flush(TIMEOUT_S) == 0
            assert not any(map(expected.search, said_by(node, capfd).values()))


def test_only_a_start_after_a_crash_reports_one(start_broker):
    def reports():
        [started_s] = re.findall(r"millstream_unclean_start_timestamp_seconds\{.*\} (\S+)", get(node, "/metrics")[1])
        return node.log_text().count("did not shut down cleanly"), float(started_s) > 0

    node = start_broker({"admin.port": "0"})
    assert reports() == (0, False)

    node.kill()
    node.start()
    assert reports() == (1, True)

    node.stop()
    node.start()
    assert reports() == (1, False)
