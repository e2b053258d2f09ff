"""`millstream serve --processes N`: several nodes that start, stop and fail as one service."""

from __future__ import annotations

import os
import signal
import socket
import sys
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from itertools import count
from pathlib import Path

import pytest
from confluent_kafka import KafkaError, Message, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from support.faults.wire import Wire
from support.processes import confluent
from support.processes.broker_process import BrokerProcess
from support.processes.ports import free_ports, free_run_of_ports
from support.waiting import wait_until

from millstream.broker.platform.cores import usable_cores
from millstream.protocol.messages.topics import CreatableTopic, CreateTopicsRequest

TOPIC = "orders"
PARTITIONS = 6
TIMEOUT_S = 60.0
POLL_S = 0.02
# Each record has a value of its own.
NUMBERS = count()


class Service(BrokerProcess):
    """`processes` can change between two starts."""

    def __init__(self, directory: Path, processes: int, **settings: str) -> None:
        named = {key.replace("_", "."): value for key, value in settings.items()}
        super().__init__(directory, named, port=free_run_of_ports(4))
        self.processes = processes

    def start(self) -> BrokerProcess:
        self.settings["processes"] = str(self.processes)
        return super().start()

    def pids(self) -> dict[int, int]:
        """The running processes by node id."""
        assert self.process is not None
        path = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children")
        found = {}
        for pid in path.read_text().split():
            with suppress(OSError):  # it has just ended
                arguments = Path(f"/proc/{pid}/cmdline").read_bytes().decode().split("\0")
                if title := next((each for each in arguments if "(node " in each), ""):
                    found[int(title.rpartition("node ")[2].rstrip(")"))] = int(pid)
        return found

    def leaders(self) -> set[int]:
        found = AdminClient({"bootstrap.servers": self.bootstrap, "log_level": 0}).list_topics(TOPIC, timeout=TIMEOUT_S)
        return {partition.leader for partition in found.topics[TOPIC].partitions.values()}


@contextmanager
def producing(bootstrap: str) -> Iterator[set[bytes]]:
    """Write to all partitions meanwhile. The set has the values that were acknowledged."""
    acknowledged: set[bytes] = set()
    failures = []

    def delivered(error: object, message: Message) -> None:
        failures.append(error) if error else acknowledged.add(message.value())

    client = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "linger.ms": 5, "log_level": 0})
    has_ended = threading.Event()

    def write() -> None:
        while not has_ended.is_set():
            number = next(NUMBERS)
            client.produce(TOPIC, b"%d" % number, partition=number % PARTITIONS, on_delivery=delivered)
            client.poll(0.002)

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield acknowledged
    finally:
        has_ended.set()
        writer.join()
        assert client.flush(TIMEOUT_S) == 0
    assert failures == []


def values(service: Service) -> set[bytes]:
    found = [
        m.value() for index in range(PARTITIONS) for m in confluent.read_partition(service.bootstrap, TOPIC, index)
    ]
    assert len(found) == len(set(found)), "a record is there twice"
    return set(found)


@pytest.mark.exhaustive
def test_partitions_follow_the_number_of_processes_and_nothing_is_lost(tmp_path: Path) -> None:
    with Service(tmp_path, 1, **{"admin.port": str(free_ports(1)[0])}) as service:
        confluent.create_topic(service.bootstrap, TOPIC, PARTITIONS)
        written = set()
        for processes, expected in ((3, {1, 1001, 2001}), (2, {1, 1001}), (1, {1})):
            service.stop()
            service.processes = processes
            service.start()
            with producing(service.bootstrap) as acknowledged:
                wait_until(lambda expected=expected: service.leaders() == expected)
                wait_until(lambda: acknowledged)
            assert acknowledged <= values(service)
            written |= acknowledged
        wait_until(lambda: not (service.data_directory / "processes").exists())
        assert answer(service, "/health/ready") == 200
        assert service.stop() == 0
        service.start()
        assert service.pids() == {}, "one process needs no supervisor"
        assert written <= values(service)


@pytest.mark.exhaustive
def test_topic_of_the_very_first_client_is_spread_over_all_processes(tmp_path: Path) -> None:
    """Programs in a compose file only wait until the port is open."""
    service = Service(tmp_path, 2)
    service.settings["processes"] = "2"
    service.begin()
    try:
        wait_until(lambda: is_open(service.port))
        with Wire(service.bootstrap) as wire:
            topic = CreatableTopic(name=TOPIC, num_partitions=PARTITIONS, replication_factor=1)
            assert wire.call(CreateTopicsRequest(topics=[topic], timeout_ms=60_000), 5).topics[0].error_code == 0
        assert service.leaders() == {1, 1001}
    finally:
        service.stop()


def is_open(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def test_a_killed_process_starts_again_while_the_others_serve(tmp_path: Path) -> None:
    with Service(tmp_path, 2, **{"admin.port": str(free_ports(1)[0])}) as service:
        confluent.create_topic(service.bootstrap, TOPIC, PARTITIONS)
        assert service.leaders() == {1, 1001}
        with producing(service.bootstrap) as acknowledged:
            for node_id in (1001, 1):
                former = service.pids()
                os.kill(former[node_id], signal.SIGKILL)
                wait_until(
                    lambda former=former: (
                        answer(service, "/health/ready") == 200 and len(service.pids().items() - former.items()) == 1
                    )
                )
        assert acknowledged == values(service)
        if usable_cores() == len(os.sched_getaffinity(0)) == 2:
            wait_until(lambda: {len(os.sched_getaffinity(pid)) for pid in service.pids().values()} == {1})
        assert "process 1 (node 1001) ended with status -9, and starts again" in service.log_text()
        assert {1, 1001} == service.leaders()


def answer(service: Service, path: str) -> int:
    try:
        with urllib.request.urlopen(
            f"http://127.0.0.1:{service.settings['admin.port']}{path}", timeout=TIMEOUT_S
        ) as found:
            return int(found.status)
    except urllib.error.HTTPError as error:
        return error.code
    except OSError:
        return 0


@pytest.mark.exhaustive
def test_no_process_survives_its_supervisor_and_the_next_start_works(tmp_path: Path) -> None:
    with Service(tmp_path, 2) as service:
        confluent.create_topic(service.bootstrap, TOPIC, PARTITIONS)
        with producing(service.bootstrap) as acknowledged:
            wait_until(lambda: len(acknowledged) > PARTITIONS)
            pids = service.pids()
            # A paused process could not end by itself.
            os.kill(pids[1001], signal.SIGSTOP)
            service.kill()
            service.start()
        assert set(pids.values()).isdisjoint(service.pids().values())
        assert acknowledged == values(service)


@pytest.mark.exhaustive
def test_service_ends_with_the_exit_status_of_a_process_that_refuses_its_start(tmp_path: Path) -> None:
    service = Service(tmp_path, 2)
    with socket.create_server(("127.0.0.1", service.port + 1)):
        with pytest.raises(AssertionError, match="another process uses this port"):
            service.start()
        assert "process 1 (node 1001) does not start, so the others stop, too" in service.log_text()
    service.settings["admin.port"] = str(service.port + 1)
    with pytest.raises(AssertionError, match=f"which admin.port={service.port + 1} has"):
        service.start()


@pytest.mark.exhaustive
@pytest.mark.parametrize("has_controller_listener", [True, False])
def test_clients_of_a_secured_service_log_in_and_its_processes_need_no_settings_for_it(
    tmp_path: Path, has_controller_listener: bool
) -> None:
    login = "org.apache.kafka.common.security.plain.PlainLoginModule required user_admin=secret user_alice=secret;"
    settings = {
        "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.plaintext.plain.sasl.jaas.config": login,
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin",
    }
    service = Service(tmp_path, 2, **settings)
    if has_controller_listener:
        [port] = free_ports(1)
        service.settings |= {
            "listeners": f"PLAINTEXT://127.0.0.1:{service.port},CONTROLLER://127.0.0.1:{port}",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": f"1@127.0.0.1:{port}",
        }
    with service:
        client = {"security_protocol": "SASL_PLAINTEXT", "sasl_mechanism": "PLAIN", "sasl_password": "secret"}
        admin = confluent.producer(service.bootstrap, sasl_username="admin", **client)
        records = [{"value": b"%d" % number, "key": b"%d" % number} for number in range(20)]
        confluent.deliver(admin, TOPIC, records)
        alice = confluent.producer(service.bootstrap, sasl_username="alice", **client)
        assert confluent.delivery_error(alice, TOPIC, value=b"x").code() == KafkaError.TOPIC_AUTHORIZATION_FAILED


# Runs a service whose nodes hang at SIGUSR2, and which notices it soon.
HANGING = """
import signal, sys, time
from millstream.broker.tools.cli import serve_process

def main():
    serve_process.ALIVE_S = 0.2
    signal.signal(signal.SIGUSR2, lambda *_: time.sleep(1000))
    serve_process.main()

if __name__ == "__main__":
    from millstream.broker.tools.cli.app import run
    from millstream.broker.tools.processes import supervisor

    supervisor.HANGS_S, supervisor.DIAGNOSTICS_S, supervisor.NODE_PROGRAM = 5.0, 0.5, "hanging"
    sys.exit(run(sys.argv[1:]))
"""

# The arguments are the usual command, `python -m millstream` and so on.
RUN_HANGING = "import os, sys; os.execv(sys.executable, [sys.executable, '-m', 'hanging', *sys.argv[4:]])"


@pytest.mark.exhaustive
def test_a_process_that_hangs_writes_its_stacks_and_is_replaced(tmp_path: Path) -> None:
    (tmp_path / "hanging.py").write_text(HANGING)
    service = Service(tmp_path, 2)
    service.environment = {**os.environ, "PYTHONPATH": str(tmp_path)}
    service.launcher = [sys.executable, "-c", RUN_HANGING]
    with service:
        former = service.pids()[1001]
        os.kill(former, signal.SIGUSR2)
        wait_until(lambda: "process 1 (node 1001) ended with status -9" in service.log_text())
        log = service.log_text()
        assert "process 1 (node 1001) hangs: it is killed, and starts again" in log
        assert "hanging.py" in log.partition("hangs: ")[2]
        wait_until(lambda: 1001 in service.pids())


@pytest.mark.exhaustive
def test_machines_with_several_processes_form_one_cluster_and_replace_each_other(tmp_path: Path) -> None:
    ports = free_ports(3)
    voters = ",".join(f"{node_id}@127.0.0.1:{port}" for node_id, port in enumerate(ports, 1))

    def machine(node_id: int) -> Service:
        settings = {"node.id": str(node_id), "controller.quorum.voters": voters, "controller.listener.names": "C"}
        service = Service(tmp_path / str(node_id), 2, **settings)
        addresses = f"PLAINTEXT://127.0.0.1:{service.port},C://127.0.0.1:{ports[node_id - 1]}"
        service.settings |= {"listeners": addresses, "min.insync.replicas": "1"}
        return service

    machines = [machine(node_id) for node_id in (1, 2, 3)]
    with ThreadPoolExecutor() as threads, ExitStack() as running:
        for each in threads.map(Service.start, machines):
            running.push(each)
        admin = AdminClient({"bootstrap.servers": machines[0].bootstrap})
        admin.create_topics([NewTopic(TOPIC, PARTITIONS, 2)])[TOPIC].result()
        placed = admin.list_topics(TOPIC, timeout=TIMEOUT_S).topics[TOPIC].partitions.values()
        assert {partition.leader for partition in placed} == {1, 2, 3, 1001, 1002, 1003}
        assert all(len({replica % 1000 for replica in partition.replicas}) == 2 for partition in placed)
        with producing(machines[0].bootstrap) as acknowledged:
            wait_until(lambda: len(acknowledged) > PARTITIONS)
            machines[1].kill()
            wait_until(lambda: machines[0].leaders() == {1, 3, 1001, 1003})
            machines[1].start()
            assert machines[2].stop() == 0
            machines[2].start()
        assert acknowledged == values(machines[0])
