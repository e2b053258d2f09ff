"""The appends of an event-loop iteration are written together, and requests wait for them together."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

import pytest
from support.groups.loop import VirtualTimeLoop

from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.partition import FollowerRole
from millstream.broker.partition.write_scheduler import WRITE_MS_MAX, WriteScheduler
from millstream.wal import Buffer


class Disk:
    """A `Durability` whose callbacks the test runs. `pending` has the oldest first."""

    def __init__(self) -> None:
        self.pending: list[Callable[[], None]] = []
        self.wakes = 0

    references = None

    def append(
        self, kind: int, parts: Sequence[Buffer], on_durable: Callable[[], None], *, record_count: int = 1
    ) -> None: ...

    def append_durably(self, kind: int, payload: Buffer, on_durable: Callable[[], None]) -> None: ...

    def after_all(self, on_durable: Callable[[], None]) -> None:
        self.pending.append(on_durable)

    def wake(self, request_count: int = 0) -> None:
        self.wakes += 1


class Appended:
    """A partition with appends. `on_write` is called when it writes them."""

    following = None

    def __init__(self, on_write: Callable[[], None] = lambda: None) -> None:
        self._on_write = on_write
        self.writes = 0

    def write_part(self) -> bool:
        return False

    def write_and_journal(self) -> None:
        self.writes += 1
        self._on_write()


class World:
    def __init__(self) -> None:
        self.loop, self.disk = VirtualTimeLoop(), Disk()
        self.now_ms = 0
        self.end_of_iteration = EndOfIteration(self.loop)
        self.scheduler = WriteScheduler(self.disk, self.end_of_iteration, lambda: self.now_ms)
        self.resumed: list[str] = []

    def request(self, name: str) -> None:
        self.scheduler.when_durable(lambda: self.resumed.append(name))


@pytest.fixture
def world() -> Iterator[World]:
    world = World()
    yield world
    world.loop.close()


def test_requests_resume_when_their_iteration_is_durable(world: World) -> None:
    world.request("first")
    world.request("second")
    world.loop.settle()
    world.request("third")
    world.loop.settle()
    world.disk.pending[0]()
    assert world.resumed == ["first", "second"]
    world.disk.pending[1]()
    assert world.resumed == ["first", "second", "third"]


@pytest.mark.parametrize("expected", [["fetch", "produce"], ["produce", "write", "fetch"]])
def test_woken_fetches_are_answered_first_unless_a_write_would_delay_the_producer(world: World, expected) -> None:
    world.request("produce")
    world.loop.settle()
    if "write" in expected:
        world.scheduler.schedule_write(Appended(lambda: world.resumed.append("write")))
    world.end_of_iteration.add(lambda: world.resumed.append("fetch"))

    world.disk.pending[0]()
    world.loop.settle()

    assert world.resumed == expected


def test_appends_are_written_once_and_nothing_waits_when_no_request_does(world: World) -> None:
    partition = Appended()
    world.scheduler.schedule_write(partition)
    world.scheduler.write_all()
    world.loop.settle()
    assert (partition.writes, world.disk.wakes) == (1, 1)
    assert not world.disk.pending


def test_append_that_follows_from_a_failed_write_is_written_too(world: World) -> None:
    """Otherwise no partition of the node would be written any more, because each append would wait for this one."""
    other = Appended()
    world.scheduler.schedule_write(Appended(on_write=lambda: world.scheduler.schedule_write(other)))
    world.request("waits")
    world.loop.settle()
    assert other.writes == 1


def test_requests_resume_once_when_the_journal_failed(world: World) -> None:
    world.request("first")
    world.loop.settle()
    world.scheduler.end_all()
    world.request("later")
    world.loop.settle()
    world.disk.pending[0]()
    assert world.resumed == ["first"]


def test_other_requests_resume_when_one_raises(world: World) -> None:
    world.scheduler.when_durable(lambda: [][0])
    world.request("second")
    world.loop.settle()
    world.disk.pending[0]()
    assert world.resumed == ["second"]


@pytest.mark.parametrize(("following", "gathers"), [(None, True), (FollowerRole(2, 0), False)])
def test_commit_gathers_records_of_clients_but_not_those_of_a_leader(world, following, gathers):
    partition = Appended()
    partition.following = following

    world.scheduler.schedule_write(partition)

    assert world.end_of_iteration.gather(lambda: None) is gathers


class Large(Appended):
    """A partition with ten parts to write, each of which takes `part_ms`."""

    def __init__(self, world, part_ms):
        super().__init__()
        self._world, self._part_ms, self.parts = world, part_ms, 0
        world.scheduler.schedule_write(self)

    def write_part(self):
        if self.parts == 10:
            return False
        self.parts += 1
        self._world.now_ms += self._part_ms
        return True


def test_slow_writes_pause_and_no_request_waits_for_the_disk_before_they_end(world):
    large = Large(world, WRITE_MS_MAX // 2)
    world.request("first")
    world.scheduler.write_some()
    world.request("second")
    world.scheduler.write_some()
    assert (large.parts, world.disk.pending, world.scheduler.waiter_count) == (2, [], 2)

    world.loop.settle()
    for on_durable in world.disk.pending:
        on_durable()
    assert (large.writes, world.resumed) == (1, ["first", "second"])


def test_fast_writes_do_not_pause(world):
    large = Large(world, 1)
    world.scheduler.write_some()
    assert large.writes == 1


def test_write_all_finishes_the_paused_group_and_the_next(world):
    paused = Large(world, WRITE_MS_MAX)
    world.scheduler.write_some()
    later = Large(world, WRITE_MS_MAX)
    world.scheduler.write_all()
    assert (paused.writes, later.writes) == (1, 1)
