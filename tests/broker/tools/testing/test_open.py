"""`millstream.open`: a durable broker for any Python program."""

import asyncio
import fcntl
import os
import select
import signal
import socket
import subprocess
import sys
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress

import pytest
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import consumer, take
from support.processes.ended import wait_until_ended
from support.waiting import wait_until

import millstream
from millstream.broker.client.errors import ClientError
from millstream.broker.tools.cli.announcement import Announcement, RunningNode, running_node
from millstream.broker.tools.testing import durable_node, host_process

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]
PIPES = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
SETTINGS = {"num.partitions": 2, "ssl.key.password": "first secret", "group.initial.rebalance.delay.ms": 0}


@pytest.fixture(scope="module")
def opened(tmp_path_factory):
    folder = tmp_path_factory.mktemp("open")
    (folder / "setup.yaml").write_text("topics: {prices: }")
    with millstream.open(folder / "data", settings=SETTINGS, setup=folder / "setup.yaml") as broker:
        yield broker


def node_pid(directory):
    return int((directory / ".lock").read_text().split()[0])


def port_of(broker):
    return int(broker.bootstrap.rpartition(":")[2])


def values(broker, topic):
    return [record.value for record in broker.records(topic)]


def is_alive(pid):
    return os.path.exists(f"/proc/{pid}")


def lower_limit_of_hosts(monkeypatch, name, value):
    """A host is a new Python, so it must lower the limit itself."""
    program = f"from millstream.broker.tools.testing import durable_node, host; durable_node.{name} = {value}"
    monkeypatch.setattr(host_process, "python_command", lambda _: [sys.executable, "-c", f"{program}; host.main()"])


def test_folder_keeps_its_records_groups_and_ports(tmp_path, monkeypatch):
    (tmp_path / "Acme, Inc").mkdir()
    monkeypatch.chdir(tmp_path / "Acme, Inc")
    with millstream.open("new/kafka", settings={"group.initial.rebalance.delay.ms": 0}) as first:
        first.produce("orders", ["tea"])
        reader = consumer(first.bootstrap, group_id="billing")
        reader.subscribe(["orders"])
        take(reader, 1)
        reader.commit(asynchronous=False)
        reader.close()
        node = node_pid(first.directory)
    assert not is_alive(node)
    assert (first.directory / ".kafka_cleanshutdown").exists()
    with pytest.raises(millstream.ClusterError, match="this broker is closed"):
        first.topics()

    with millstream.open(first.directory) as second:
        assert (second.bootstrap, second.console) == (first.bootstrap, first.console)
        assert values(second, "orders") == [b"tea"]
        second.wait_until_consumed("billing", "orders")
    assert "did not make" not in (second.directory / ".run/node.log").read_text()


def test_it_is_durable_and_local_with_a_console_and_without_faults(opened):
    with millstream.open(opened.directory, settings={"flush": "commit", "test.control.port": -1}) as same:
        assert same is opened
    assert opened.bootstrap.startswith("127.0.0.1:")
    assert opened.client_settings == {"bootstrap.servers": opened.bootstrap}
    assert "prices" in opened.topics()
    with urllib.request.urlopen(f"{opened.console}/health/ready") as response:
        assert response.status == 200
    with pytest.raises(millstream.ClusterError, match="keeps its data"):
        opened.reset()


def test_same_path_and_values_give_the_same_broker_and_its_with_block_stops_nothing(opened, tmp_path):
    (tmp_path / "link").symlink_to(opened.directory)

    def use(arguments):
        with millstream.open(tmp_path / "link", **arguments) as broker:
            return broker

    setup = opened.directory / "../setup.yaml"
    calls = [
        {},
        {"settings": SETTINGS, "setup": setup},
        {"settings": {"num.partitions": "02"}, "port": port_of(opened)},
    ]
    with ThreadPoolExecutor(3) as pool:
        assert list(pool.map(use, calls)) == [opened] * 3
    assert "prices" in opened.topics()


def test_other_values_are_named_without_secrets(opened):
    settings = {"num.partitions": 3, "flush": "os", "ssl.key.password": "second secret"}
    with pytest.raises(millstream.ClusterError) as refused:
        millstream.open(opened.directory, settings=settings, port=1)

    assert str(refused.value).endswith(
        "num.partitions is 2, and not 3; flush is commit, and not os; ssl.key.password has another value; its address "
        f"is {opened.bootstrap}, and not port 1. To change them, call close() on it first. To use it as it is, leave "
        "them out"
    )
    assert "secret" not in (opened.directory / ".run/node.json").read_text()


def test_ports_that_were_chosen_for_the_folder_count_as_its_settings(opened):
    console_port = opened.console.rpartition(":")[2]
    with millstream.open(opened.directory, settings={"admin.port": console_port}) as same:
        assert same is opened
    with pytest.raises(millstream.ClusterError, match=rf"admin\.port is {console_port}, and not -1"):
        millstream.open(opened.directory, settings={"admin.port": -1})


def test_changed_setup_file_is_not_ignored(opened):
    setup = opened.directory.parent / "setup.yaml"
    former = setup.read_text()
    setup.write_text("topics: {prices: , stock: }")
    try:
        with pytest.raises(millstream.ClusterError, match=r"setup\.yaml has changed since its start"):
            millstream.open(opened.directory, setup=setup)
    finally:
        setup.write_text(former)


def test_crashed_node_is_started_again_on_its_port(opened, topic):
    opened.produce(topic, "tea")
    crashed = node_pid(opened.directory)

    os.kill(crashed, signal.SIGKILL)
    opened._disconnect()  # like a broker whose methods were not used yet

    assert values(opened, topic) == [b"tea"]
    assert node_pid(opened.directory) != crashed
    with millstream.open(opened.directory) as again:
        assert again is opened


def test_crashed_node_stays_down_after_the_last_attempt_and_a_new_log_says_why(tmp_path, monkeypatch):
    lower_limit_of_hosts(monkeypatch, "RESTART_PAUSES_S", (0, 0))
    log = tmp_path / ".run/node.log"
    with millstream.open(tmp_path) as broker:
        (tmp_path / "meta.properties").write_text("damaged")
        os.truncate(log, durable_node.LOG_BYTES_MAX + 1)

        os.kill(node_pid(tmp_path), signal.SIGKILL)

        wait_until(broker._host.has_ended)
    assert running_node(tmp_path) is None
    assert log.read_text().count("millstream.open: the broker did not start") == 2
    assert log.read_text().endswith("the node stays down after 2 attempts: call millstream.open again\n")
    assert log.with_name("node.log.old").stat().st_size > durable_node.LOG_BYTES_MAX


def test_start_fails_and_frees_the_folder_when_the_node_is_not_ready_in_time(tmp_path, monkeypatch):
    lower_limit_of_hosts(monkeypatch, "READY_TIMEOUT_S", 0)

    with pytest.raises(millstream.ClusterError, match="the broker was not ready after 0 s"):
        millstream.open(tmp_path)

    assert running_node(tmp_path) is None
    for name in (".lock", ".run/host.lock"):
        with open(tmp_path / name, "ab") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)


def test_wait_for_the_process_that_has_the_folder_ends_with_its_broker_or_at_the_limit(tmp_path, monkeypatch):
    other, announcement = RunningNode("other", False, "", "", {}, ""), Announcement(tmp_path)

    def join(wait):
        with closing(durable_node.DurableNode(tmp_path, {}, 0, os.getpid(), wait)) as node:
            return node.join_or_start()

    with open(tmp_path / ".lock", "wb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # like a node that recovers its logs
        assert join(wait=lambda *_: announcement.publish(other)) == other
        announcement.withdraw()

        monkeypatch.setattr(durable_node, "OTHER_PROCESS_WAIT_S", 0)
        with pytest.raises(ClientError, match=r"has not announced a broker within 0 s.*\.lock there has its process"):
            join(wait=lambda *_: False)


def test_node_that_was_stopped_by_a_signal_stays_down_until_the_next_call(tmp_path):
    first = millstream.open(tmp_path)
    node = node_pid(tmp_path)
    os.kill(node, signal.SIGTERM)
    wait_until(first._host.has_ended)
    assert running_node(tmp_path) is None

    with millstream.open(tmp_path) as second:
        assert (second.bootstrap, second.topics()) == (first.bootstrap, [])


def test_broker_in_a_systemd_service_notifies_nobody_and_stops_cleanly_at_two_sigterms(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("NOTIFY_SOCKET", "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind("notify")
        with millstream.open("data") as broker, socket.create_connection(("127.0.0.1", port_of(broker))) as connection:
            broker.produce("orders", "tea")
            node = node_pid(broker.directory)
            os.kill(node, signal.SIGTERM)
            assert connection.recv(1) == b""  # the stop has begun
            with suppress(ProcessLookupError):
                os.kill(node, signal.SIGTERM)

        assert (broker.directory / ".kafka_cleanshutdown").exists()
        assert select.select([manager], [], [], 0)[0] == []


def test_temporary_data_is_deleted_if_the_host_gets_sigterm():
    with millstream.open() as broker:
        broker._host._process.terminate()
        wait_until(broker._host.has_ended)
        assert not broker.directory.exists()


def test_folder_that_was_deleted_gets_a_new_broker(tmp_path):
    first = millstream.open(tmp_path / "data")
    first.produce("orders", "tea")
    node = node_pid(first.directory)
    first.directory.rename(tmp_path / "deleted")

    with millstream.open(tmp_path / "data") as second:
        assert not is_alive(node)
        assert second.topics() == []


def test_notebook_shows_addresses_and_topics_and_names_stay_text(opened, monkeypatch):
    monkeypatch.setattr(opened, "directory", opened.directory / "<script>")
    html = opened._repr_html_()
    assert all(part in html for part in (opened.bootstrap, f'href="{opened.console}"', "prices", "&lt;script&gt;"))
    assert "<script>" not in html


def test_it_connects_to_millstream_serve_and_does_not_stop_it(tmp_path):
    with BrokerProcess(tmp_path, {"num.partitions": "3"}) as served:
        with millstream.open(served.data_directory, settings={"num.partitions": 3}) as broker:
            assert broker.bootstrap == served.bootstrap
            broker.produce("orders", "tea")
        with pytest.raises(millstream.ClusterError, match=r"is 3, and not 4\. To change them, stop `millstream serve`"):
            millstream.open(served.data_directory, settings={"num.partitions": 4})
        assert served.stop() == 0

    with millstream.open(served.data_directory) as broker:
        assert values(broker, "orders") == [b"tea"]


def test_it_finds_the_listener_without_authentication_of_a_node_with_several_processes(tmp_path):
    settings = {
        "processes": "2",
        "listeners": "SASL_PLAINTEXT://127.0.0.1:0,PLAINTEXT://127.0.0.1:0",
        "sasl.enabled.mechanisms": "SCRAM-SHA-256",
    }
    with BrokerProcess(tmp_path, settings) as served, millstream.open(served.data_directory) as broker:
        assert broker.topics() == []


def test_methods_name_the_missing_login_of_a_node_without_an_open_listener(tmp_path):
    settings = {"listeners": "SASL_PLAINTEXT://127.0.0.1:0", "sasl.enabled.mechanisms": "SCRAM-SHA-256"}

    with (
        millstream.open(tmp_path, settings=settings) as broker,
        pytest.raises(millstream.ClusterError, match="no login"),
    ):
        broker.topics()


def test_temporary_broker_is_one_for_the_process_and_is_deleted_at_the_end():
    async def scenario():
        async with millstream.open_async() as broker:
            waiting = asyncio.create_task(broker.wait_for_records("orders"))
            async with await millstream.open_async() as again:
                await again.produce("orders", "tea")
            assert [record.value for record in await waiting] == [b"tea"]
        return broker.directory

    assert not asyncio.run(scenario()).exists()


def test_kept_port_in_use_is_replaced_but_a_chosen_one_is_not(tmp_path):
    with millstream.open(tmp_path) as first:
        port = port_of(first)
    with socket.create_server(("127.0.0.1", port)):
        with pytest.raises(millstream.ClusterError, match=f"cannot use port {port}"):
            millstream.open(tmp_path, port=port)
        with pytest.warns(UserWarning, match=f"port {port} is in use"), millstream.open(tmp_path) as second:
            assert second.topics() == []


def test_refused_calls_say_why_and_change_nothing(tmp_path):
    for folder in ("cluster/node-1", "several/processes/1"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "cluster/cluster.json").touch()
    controller = {
        "process.roles": "controller",
        "listeners": "CONTROLLER://127.0.0.1:1",
        "controller.listener.names": "CONTROLLER",
        "controller.quorum.voters": "1@127.0.0.1:1",
    }
    with pytest.raises(millstream.ClusterError, match="the path is empty"):
        millstream.open("")
    for name, arguments, reason in [
        ("new", {"settings": {"num.partitions": "many"}}, "num.partitions=many is not valid"),
        ("new", {"settings": {"log.dirs": "other"}}, "remove the setting log.dirs"),
        ("new", {"settings": {"port": 9092}}, "port is not a broker setting"),
        ("new", {"port": 65536}, "the port must be from 1 to 65535"),
        ("new", {"port": 1, "settings": {"listeners": "A://:0,B://:0"}}, "cannot be used with several listeners"),
        ("new", {"settings": controller}, "needs a node for clients"),
        ("new/a,b", {}, "cannot have a comma"),
        ("cluster", {}, "has the nodes of a cluster"),
        ("several", {}, "no node with several processes"),
    ]:
        with pytest.raises(millstream.ClusterError, match=reason):
            millstream.open(tmp_path / name, **arguments)
    assert not (tmp_path / "new").exists()
    assert not list(tmp_path.rglob("meta.properties"))


PROGRAM = """
import atexit, millstream, signal, sys
atexit.register(lambda: "writes at exit" in sys.argv and broker.produce("orders", "last"))
print("loaded", millstream.open.__name__, flush=True)
sys.stdin.readline()
broker = millstream.open(sys.argv[1])
broker.produce("orders", "tea")
try:
    print(broker.bootstrap, "own" if broker._host else "joined", flush=True)
    sys.stdin.readline()
except KeyboardInterrupt:
    print(len(broker.records("orders")), flush=True)
    sys.stdin.readline()
"""


def start_programs(stack, count, *arguments):
    """Returns the processes, and the line that each has printed after it has opened the folder at the same moment."""
    command = [sys.executable, "-c", PROGRAM, *arguments]
    programs = [stack.enter_context(subprocess.Popen(command, **PIPES, start_new_session=True)) for _ in range(count)]
    for program in programs:
        program.stdout.readline()
    for program in programs:
        print(file=program.stdin, flush=True)
    return programs, [program.stdout.readline().split() for program in programs]


def test_processes_that_open_a_path_at_once_get_one_broker_which_ends_with_its_starter(tmp_path, capfd):
    with ExitStack() as stack:
        programs, lines = start_programs(stack, 4, tmp_path, "writes at exit")
        assert len({address for address, _ in lines}) == 1
        [owner] = [program for program, (_, role) in zip(programs, lines, strict=True) if role == "own"]
        node = node_pid(tmp_path)

        for program in set(programs) - {owner}:
            program.communicate()
        os.killpg(owner.pid, signal.SIGINT)
        assert owner.stdout.readline() == "7\n"
        assert node_pid(tmp_path) == node
        owner.communicate()
        assert not is_alive(node)

    assert capfd.readouterr().err == ""
    with millstream.open(tmp_path) as broker:
        assert sorted(values(broker, "orders")) == [b"last"] * 4 + [b"tea"] * 4


@pytest.mark.parametrize("kills_node", [True, False])
def test_records_are_there_at_once_after_the_program_was_killed(tmp_path, kills_node):
    with ExitStack() as stack:
        [program], [(address, _)] = start_programs(stack, 1, tmp_path)
        node = node_pid(tmp_path)
        if kills_node:
            os.kill(node, signal.SIGKILL)
        program.kill()

    with millstream.open(tmp_path) as broker:
        wait_until_ended(node, deadline_s=60)
        assert (broker.bootstrap, values(broker, "orders")) == (address, [b"tea"])
