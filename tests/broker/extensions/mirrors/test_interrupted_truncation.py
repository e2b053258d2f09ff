"""Interruptions of a failback that truncates a tiered topic. The remote records are cut before the local ones."""

import threading
from contextlib import ExitStack, contextmanager

import pytest
from support.mirrors import connected
from support.mirrors.commands import Commands, alter, values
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
        # Only the active segment is left. An upload that is just beginning would create the store again in `half_cut`.
        wait_until(lambda: listed_offset(self.old, TOPIC, EARLIEST_LOCAL) == 28)

    def begin(self):
        self.mirror.create("--from", self.standby.bootstrap, "--existing", OWN_SETTINGS)

    def stall_source(self):
        """The command that creates the mirror still gets its answers."""

        def answer(request, ask):
            with connected(self.old.bootstrap) as client:
                is_created = any(mirror.topics for mirror in describe_mirrors(client))
            if is_created:
                self._is_over.wait()
            return ask()

        self.standby.changes[ApiKey.OFFSET_FOR_LEADER_EPOCH] = answer

    @contextmanager
    def half_cut(self):
        """Begin the failback while the object store is away. The local cut needs it, but the remote cut does not."""
        away = self.store.rename(self.store.with_name("away"))
        self.begin()
        wait_until(lambda: self.cuts() and listed_offset(self.old, TOPIC, EARLIEST) >= 20)
        yield
        away.rename(self.store)

    def cuts(self):
        [topic] = self.mirror.status().topics
        return [(event.offset, event.end_offset) for event in topic.partitions[0].events]

    def records(self):
        return b"".join(value[:1] for value in values(self.old.bootstrap, TOPIC))

    def wait_until_tiered(self):
        wait_until(lambda: listed_offset(self.old, TOPIC, EARLIEST_LOCAL) >= 20)

    def wait_for_state(self, state):
        wait_until(lambda: self.mirror.states() == {f"{TOPIC}-0": state})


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
    with failback.half_cut():
        code, said = failback.mirror.run("failover", "--timeout", "1")
        assert code and failback.mirror.states() == {f"{TOPIC}-0": "STOPPING"}, said
        if restarts:
            failback.old.kill()
            failback.old.start()

    failback.wait_for_state("STOPPED")
    write(failback.old.bootstrap, b"w", 20)
    failback.wait_until_tiered()
    assert failback.records() == b"s" * 10 + b"w" * 20


def test_cut_is_completed_and_reported_once_when_the_store_returns(failback):
    with failback.half_cut():
        pass

    failback.wait_for_state("MIRRORING")
    failback.mirror.wait_until_synced()
    assert failback.records() == b"s" * 10 + b"n" * 30
    assert failback.cuts() == [(10, 30)]


def test_cut_is_completed_without_asking_the_source_again(failback):
    """A source that has regained the records would report no difference, and the hole would stay."""
    with failback.half_cut():
        failback.stall_source()

    wait_until(lambda: listed_offset(failback.old, TOPIC, EARLIEST) == 0)
    assert failback.records() == b"s" * 10


def test_failover_ends_when_the_user_gives_up_the_remote_records(failback):
    with failback.half_cut():
        failback.mirror.run("failover", "--timeout", "1")
        alter(
            failback.old.bootstrap, "topic", TOPIC, "remote.storage.enable=false", "remote.log.delete.on.disable=true"
        )

        failback.wait_for_state("STOPPED")
        write(failback.old.bootstrap, b"w", 1)
        assert failback.records().endswith(b"w")


def test_failover_keeps_all_records_when_no_cut_has_begun(failback):
    failback.stall_source()
    failback.begin()

    code, said = failback.mirror.run("failover")

    assert not code, said
    assert (failback.records(), failback.cuts()) == (b"s" * 10 + b"o" * 20, [])
