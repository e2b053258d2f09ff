"""Faults of the simulation that report no error: disks that block, and connections that stay silent."""

from __future__ import annotations

import asyncio

import pytest

from millstream.broker.log.checkpoint.checkpoint_files import CheckpointFiles
from simulation.machines.blocking import SYNCS, WRITES
from simulation.machines.world import World


@pytest.fixture
def world():
    world = World(1)
    yield world
    assert not world.faults
    world.close()


def start(world):
    machine = world.machine("machine")
    return machine, machine.start_process(), machine.disk.open("file", create=True)


def test_hung_sync_blocks_only_its_thread_until_it_is_released(world):
    machine, process, file = start(world)
    machine.disk_delays.hang(SYNCS)

    sync = process.spawn(asyncio.to_thread(file.datasync))
    write = process.spawn(asyncio.to_thread(file.append, [b"data"]))
    world.run_for(100)

    assert write.done() and not sync.done()
    machine.disk_delays.release()
    world.run_until(sync.done, within_s=0.1)


def test_slow_write_on_the_event_loop_stops_the_process_meanwhile(world):
    machine, process, file = start(world)
    machine.disk_delays.slow_down(WRITES, 5)

    async def write():
        file.append([b"data"])

    process.spawn(write())
    other = process.spawn(asyncio.sleep(0))
    world.run_for(4.9)

    assert not other.done() and file.size() == 0
    world.run_until(other.done, within_s=0.2)
    assert file.size() == 4


def test_blocked_thread_keeps_the_locks_of_the_broker(world):
    machine, process, file = start(world)
    machine.disk_delays.hang(SYNCS)
    entered = []

    def sync(lock):
        with lock:
            entered.append(world.now_s)
            file.datasync()

    async def sync_twice():
        lock = CheckpointFiles("data").lock
        await asyncio.gather(asyncio.to_thread(sync, lock), asyncio.to_thread(sync, lock))

    both = process.spawn(sync_twice())
    world.run_for(10)
    machine.disk_delays.release()
    world.run_until(both.done, within_s=0.1)

    assert [round(at_s) for at_s in entered] == [0, 10]


def connected(world):
    """Returns a function that opens a connection from "a" to "b", and the data that "b" receives."""
    received = bytearray()

    class Receiver(asyncio.Protocol):
        data_received = received.extend

    world.network.listen(world.machine("b").start_process(), Receiver, 1, is_serving=True)
    process = world.machine("a").start_process()

    def connect():
        task = process.spawn(process.loop.create_connection(asyncio.Protocol, "b", 1))
        world.run_until(task.done, within_s=1)
        return task.result()[0]

    return connect, received


def test_forgotten_connection_stays_silent_while_a_new_one_works(world):
    connect, received = connected(world)
    old = connect()

    world.network.forget_connections("a", "b")
    old.write(b"old")
    connect().write(b"new")
    world.run_for(100)

    assert received == b"new" and not old.is_closing()


def test_old_connection_continues_late_after_a_long_cut(world):
    connect, received = connected(world)
    world.network.backs_off = True
    old = connect()
    world.network.cut("a", "b")
    old.write(b"old")
    world.run_for(30)

    world.network.restore("a", "b")
    world.run_until(lambda: received, within_s=30)

    assert round(world.now_s) == 51
