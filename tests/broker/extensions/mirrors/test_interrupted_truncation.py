"""A failover while a failback truncates a tiered topic, whose remote records are cut before its local ones."""

import threading
from contextlib import ExitStack

import pytest
from support.mirrors import connected
from support.mirrors.commands import Commands, values
from support.mirrors.proxy import proxied_node
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import create_topic, deliver, producer
from support.tiering.offsets import listed_offset
from support.waiting import wait_until

from millstream.broker.client.mirrors import describe_mirrors
from millstream.protocol import ApiKey
from millstream.protocol.messages.list_offsets import EARLIEST, EARLIEST_LOCAL

pytestmark = pytest.mark.slow

TOPIC = "orders"
OWN_SETTINGS = "--set=topic.properties.exclude=.*"


class Failback:
    """The old cluster and the standby share 10 records, `s`. After them, the old cluster has 20 records `o`."""

    def __init__(self, stack, directory, capfd):
        self.store = directory / "store"
        for each in (self.store, directory / "old", directory / "standby"):
            each.mkdir()
        settings = {
            "remote.log.storage.system.enable": "true",
            "remote.log.manager.task.interval.ms": "100",
            "log.retention.check.interval.ms": "100",
            "rsm.config.url": self.store.as_uri(),
        }
        self.old = stack.enter_context(BrokerProcess(directory / "old", settings))
        self.standby = stack.enter_context(proxied_node(directory / "standby"))
        self.mirror = Commands(TOPIC, self.old.bootstrap, capfd)
        self._is_over = threading.Event()
        stack.callback(self._is_over.set)
        tiered = {"remote.storage.enable": "true", "local.retention.bytes": "1", "internal.segment.bytes": "4000"}
        create_topic(self.old.bootstrap, TOPIC, configs=tiered)
        write(self.old.bootstrap, b"s", 10)
        Commands(TOPIC, self.standby.direct, capfd).create("--from", self.old.bootstrap, "--once", OWN_SETTINGS)
        write(self.old.bootstrap, b"o", 20)
        write(self.standby.direct, b"n", 30)
        self.wait_until_tiered()

    def begin(self):
        self.mirror.create("--from", self.standby.bootstrap, "--existing", OWN_SETTINGS)

    def stall_source(self, api, condition=lambda: True):
        def answer(request, ask):
            if condition():
                self._is_over.wait()
            return ask()

        self.standby.changes[api] = answer

    def has_reported_cut(self):
        with connected(self.old.bootstrap) as client:
            mirrors = describe_mirrors(client)
        return any(each.events for mirror in mirrors for topic in mirror.topics for each in topic.partitions)

    def records(self):
        return b"".join(value[:1] for value in values(self.old.bootstrap, TOPIC))

    def wait_until_tiered(self):
        wait_until(lambda: listed_offset(self.old, TOPIC, EARLIEST_LOCAL) >= 20)

    def wait_for_remote_cut(self):
        """Until the local cut follows, consumers can read only the local records."""
        wait_until(lambda: self.has_reported_cut() and listed_offset(self.old, TOPIC, EARLIEST) >= 20)

    def wait_until_writable(self):
        wait_until(lambda: self.mirror.states() == {f"{TOPIC}-0": "STOPPED"})


def write(bootstrap, letter, count):
    writer = producer(bootstrap)
    for _ in range(count):
        deliver(writer, TOPIC, [{"value": letter * 500}])


@pytest.fixture
def failback(tmp_path, capfd):
    with ExitStack() as stack:
        yield Failback(stack, tmp_path, capfd)


@pytest.mark.parametrize("restarts", [False, True])
def test_shared_records_survive_a_failover_between_the_remote_and_the_local_cut(failback, restarts):
    failback.stall_source(ApiKey.METADATA, failback.has_reported_cut)
    failback.begin()
    failback.wait_for_remote_cut()
    if restarts:
        failback.old.kill()
        failback.old.start()

    code, said = failback.mirror.run("failover")

    assert not code, said
    write(failback.old.bootstrap, b"w", 20)
    failback.wait_until_tiered()
    assert failback.records() == b"s" * 10 + b"w" * 20


def test_failover_waits_for_the_object_store_when_the_local_cut_needs_it(failback):
    away = failback.store.rename(failback.store.with_name("away"))
    failback.begin()
    failback.wait_for_remote_cut()

    code, said = failback.mirror.run("failover", "--timeout", "1")
    assert code and failback.mirror.states() == {f"{TOPIC}-0": "STOPPING"}, said
    away.rename(failback.store)

    failback.wait_until_writable()
    assert failback.records() == b"s" * 10


def test_failover_keeps_all_records_when_no_cut_has_begun(failback):
    failback.stall_source(ApiKey.OFFSET_FOR_LEADER_EPOCH)
    failback.begin()

    code, said = failback.mirror.run("failover")

    assert not code, said
    assert failback.records() == b"s" * 10 + b"o" * 20
