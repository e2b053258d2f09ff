"""Three nodes that all get the same set-up file."""

import json
import os
import shutil
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from subprocess import PIPE

import pytest
from support.processes import confluent
from support.processes.cluster_process import ClusterProcess
from support.processes.ports import free_ports, free_run_of_ports

import millstream
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.health import HEALTHY, UNHEALTHY, check

pytestmark = pytest.mark.exhaustive

POLL_S = 0.05
NUMBERS = [str(number).encode() for number in range(30)]
SETUP = """\
topics:
  orders:
    partitions: 3
    records: {file: numbers.txt, key_separator: ":"}
  single:
    partitions: 3
    replicas: 1
    records: {file: numbers.txt, key_separator: ":"}
"""
ACCESS = """\
users:
  broker: {password: between-nodes}
  carol: {password: of-carol}
acls:
  - {allow: "User:broker", operations: all, topics: "*", cluster: true}
  - {allow: "User:carol", operations: consumer, topics: orders, groups: "*"}
"""


@pytest.fixture
def file(tmp_path):
    (tmp_path / "numbers.txt").write_bytes(b"".join(b"%b:%b\n" % (number, number) for number in NUMBERS))
    path = tmp_path / "setup.yaml"
    path.write_text(SETUP)
    return path


def values(cluster, topic):
    return sorted((record.value for record in cluster.records(topic)), key=int)


def test_records_are_written_once_and_nodes_restart_while_another_is_down(file, tmp_path):
    (tmp_path / "id.avsc").write_text('"int"')
    file.write_text(SETUP + "schemas: {ids-value: id.avsc}")
    with millstream.Cluster(nodes=3, setup=file, settings={"schema.registry.enable": True}) as cluster:
        assert values(cluster, "orders") == values(cluster, "single") == NUMBERS
        assert {cluster.leader("single", partition) for partition in range(3)} == {1, 2, 3}

        for node in cluster.nodes:
            cluster.stop(node)
            cluster.start(node)
            cluster.wait_until_in_sync("orders")
        cluster.kill(3)
        cluster.stop(1)
        file.write_text(file.read_text().replace("topics:\n", "topics:\n  new: {records: numbers.txt}\n"))
        with open(tmp_path / "numbers.txt", "ab") as numbers:
            numbers.write(b"30:30\n")
        cluster.start(1)

        assert len(cluster.records("new")) == len(NUMBERS) + 1
        assert "the first records of single are checked at the next start" in cluster.log_tail(200)
        cluster.start(3)
        assert values(cluster, "orders") == values(cluster, "single") == NUMBERS


def test_manual_changes_outlast_a_rolling_change_of_the_file_and_a_replaced_disk(file, capfd):
    def command(text):
        capfd.readouterr()
        assert run([*text.split(), "-b", cluster.bootstrap]) == 0
        return capfd.readouterr().out

    text = "topics: {orders: {settings: {retention.ms: DAYS}}}\nusers: {intern: {password: of-intern}}"
    file.write_text(text.replace("DAYS", "1d"))
    with millstream.Cluster(nodes=3, setup=file) as cluster:
        command("users delete intern")
        file.write_text(text.replace("DAYS", "2d"))
        cluster.stop(1)
        cluster.start(1)
        assert "172800000" in command("configs describe topic orders --json")
        command("configs alter topic orders --set retention.ms=123456789000")

        cluster.stop(2)
        cluster.start(2)
        cluster.wait_until_in_sync("orders")
        cluster.stop(3)
        shutil.rmtree(cluster.directory / "node-3" / "data")
        cluster.start(3)
        cluster.wait_until_in_sync("orders")

        assert "123456789000" in command("configs describe topic orders --json")
        assert "intern" not in command("users list")


def test_new_cluster_is_not_ready_and_says_why_until_its_third_node_comes(file, tmp_path, capfd):
    cluster = ClusterProcess(tmp_path, settings={"setup.file": str(file)})
    for node in cluster.nodes.values():  # the third node is no voter, so that the cluster begins without it
        node.settings["controller.quorum.voters"] = node.settings["controller.quorum.voters"].rpartition(",")[0]
    third = cluster.nodes[3].settings
    third |= {"process.roles": "broker", "listeners": third["listeners"].partition(",")[0]}
    [admin_port] = free_ports(1)
    cluster.nodes[1].settings["admin.port"] = str(admin_port)
    try:
        cluster.nodes[2].begin()
        cluster.nodes[1].begin()
        while "is larger than the number of registered brokers" not in capfd.readouterr().err:
            assert check("127.0.0.1", admin_port) == UNHEALTHY
            time.sleep(POLL_S)  # polls another process until the test's timeout
        assert check("127.0.0.1", admin_port, "/health/live") == HEALTHY
        assert cluster.nodes[2].stop() == 0

        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda node: cluster.nodes[node].start(), (2, 3)))

        assert check("127.0.0.1", admin_port, wait_s=60) == HEALTHY
        assert run(["apply", str(file), "--dry-run", "-b", cluster.bootstrap]) == 0
    finally:
        cluster.__exit__()


def test_file_creates_the_user_and_the_permissions_with_which_nodes_reach_each_other(file, tmp_path):
    file.write_text(SETUP + ACCESS)
    module = 'org.apache.kafka.common.security.scram.ScramLoginModule required username="broker"'
    settings = {
        "setup.file": str(file),
        "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "sasl.enabled.mechanisms": "SCRAM-SHA-256",
        "sasl.mechanism.inter.broker.protocol": "SCRAM-SHA-256",
        "listener.name.plaintext.scram-sha-256.sasl.jaas.config": f'{module} password="between-nodes";',
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",  # of the controller listener
    }
    login = {"security_protocol": "SASL_PLAINTEXT", "sasl_mechanism": "SCRAM-SHA-256"}
    login |= {"sasl_username": "carol", "sasl_password": "of-carol"}
    cluster = ClusterProcess(tmp_path, settings=settings)
    try:
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda node: node.start(), cluster.nodes.values()))

        read = [confluent.read_partition(cluster.bootstrap, "orders", index, **login) for index in range(3)]

        assert sorted((record.value() for records in read for record in records), key=int) == NUMBERS
    finally:
        cluster.__exit__()


def test_command_of_cluster_run_finds_the_file_and_the_variable_applied(file):
    command = [sys.executable, "-m", "millstream", "cluster", "run", "--nodes", "3", "--setup", file.name, "--"]
    command += ["sh", "-c", f"millstream apply {file.name} --dry-run && millstream topics describe more"]

    outcome = subprocess.run(
        command, cwd=file.parent, env={**os.environ, "KAFKA_CREATE_TOPICS": "more:2:3"}, capture_output=True, text=True
    )

    assert outcome.returncode == 0, outcome.stdout + outcome.stderr


def write_doubtful_time(file):
    (file.parent / "numbers.txt").write_text("1700000000")
    (file.parent / "time.avsc").write_text('{"type": "long", "logicalType": "timestamp-millis"}')
    file.write_text("{topics: {orders: {records: numbers.txt}}, schemas: {orders-value: time.avsc}}")


def test_cluster_run_prints_warnings_apart_from_the_output_of_its_command(file):
    write_doubtful_time(file)
    command = [sys.executable, "-m", "millstream", "cluster", "run", "--setup", str(file)]
    command += ["--set", "schema.registry.enable=true", "--", "echo", "done"]

    outcome = subprocess.run(command, capture_output=True, text=True)

    assert (outcome.returncode, outcome.stdout) == (0, "done\n")
    [warning] = outcome.stderr.splitlines()
    assert warning.startswith("Warning: ")
    assert "numbers.txt" in warning


def test_cluster_start_prints_warnings_apart_from_its_json(file, tmp_path):
    write_doubtful_time(file)
    command = [sys.executable, "-m", "millstream", "cluster", "start", "--setup", str(file), "--nodes", "1", "--json"]
    command += ["--data", str(tmp_path / "cluster"), "--port", str(free_run_of_ports(2)), "--set", "num.io.threads=4"]
    command += ["--set", f"admin.port={free_ports(1)[0]}"]
    command += ["--set", "schema.registry.enable=true", "--set", "schema.registry.port=0"]

    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=PIPE, stderr=PIPE, text=True) as process:
        ready = process.stdout.readline()
        process.terminate()
        errors = process.communicate()[1]

    assert "bootstrap" in json.loads(ready)
    of_setting, of_file = [line for line in errors.splitlines() if line.startswith("Warning: ")]
    assert "num.io.threads" in of_setting
    assert "numbers.txt" in of_file


@pytest.mark.parametrize("options", [[], ["--secure"]], ids=["plain", "secure"])
def test_mistake_stops_cluster_start_before_its_directory_exists(options, file, tmp_path):
    file.write_text("topics:\n  orders:\n    replicas: 4")
    command = [sys.executable, "-m", "millstream", "cluster", "start", "--setup", str(file), *options]
    command += ["--data", str(tmp_path / "cluster"), "--port", str(free_run_of_ports(6))]

    outcome = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)

    assert outcome.returncode == 2
    assert "setup.yaml, line 3: topic orders cannot have 4 replicas on 3 brokers" in outcome.stderr
    assert not (tmp_path / "cluster").exists()
