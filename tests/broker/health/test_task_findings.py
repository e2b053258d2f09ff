"""Exceptions of background work reach health if they recur, whatever their type."""

import asyncio
import socket
import threading
from contextlib import closing
from itertools import cycle

import pytest
import uvloop
from support.groups.loop import VirtualTimeLoop
from support.mirrors.on_threads import TopicMirror
from support.processes.health import warnings_of
from support.processes.node_logs import node_logs
from support.thread_node import ThreadNode
from support.waiting import wait_until

from millstream.broker.event_loop.background import BackgroundTasks, Drainer
from millstream.broker.event_loop.slices import Slices
from millstream.broker.event_loop.task_failures import (
    QUIET_S,
    RECURS_AFTER_S,
    SETTLED_S,
    failures_of,
    note_unhandled,
)
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.health.background import task_findings
from millstream.broker.metadata import MetadataPublisher
from millstream.broker.share_coordinator.reminders import CHECK_S, Reminders


class Panic(BaseException):
    """Like the exception of a Rust library."""


@pytest.fixture
def loop():
    with closing(VirtualTimeLoop()) as loop:
        yield loop


def findings_before_each_run(loop, errors, period_s):
    """Each run of a periodic task raises the next of `errors`, unless that is None."""
    seen, errors, done = [], cycle(errors), asyncio.Event()

    async def run():
        seen.append(list(task_findings(1, loop)))
        if len(seen) == 6:
            done.set()
        if error := next(errors):
            raise error("secret")

    async def scenario():
        background = BackgroundTasks()
        background.every(period_s, "retention", run)
        await done.wait()
        await background.stop()

    loop.run(scenario())
    return seen


@pytest.mark.parametrize("error", [KeyError, OSError, MemoryError, Panic, SystemExit, asyncio.CancelledError])
def test_periodic_task_is_reported_until_it_works_again(loop, error):
    seen = findings_before_each_run(loop, [error] * 3 + [None] * 3, period_s=30)

    assert [len(each) for each in seen] == [0, 0, 1, 1, 0, 0]
    [finding] = seen[2]
    assert finding.kind == "background_task_fails"
    assert "retention" in finding.text and error.__name__ in finding.text and "secret" not in finding.text


def test_task_that_fails_every_other_time_is_reported(loop):
    assert all(findings_before_each_run(loop, [KeyError, None], period_s=5)[3:])


def test_short_burst_of_failures_is_not_reported(loop):
    assert not any(findings_before_each_run(loop, [KeyError] * 3 + [None] * 3, period_s=1))


def test_failure_ends_when_each_subject_that_has_failed_succeeds(loop):
    failures = failures_of(loop)
    for now_s, subject in ((0, "a"), (RECURS_AFTER_S, "b")):
        failures.failed("uploads", KeyError(), now_s, subject=subject)

    for subject in ("a", "c"):
        failures.succeeded("uploads", 10, subject=subject)
    assert failures.recurring(100)

    failures.succeeded("uploads", 100, subject="b")
    assert not failures.recurring(100 + SETTLED_S)


async def drain():
    raise Panic


def tick():
    raise Panic


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop])
def test_unhandled_exceptions_of_tasks_and_callbacks_count_but_not_those_of_connections(new_loop):
    with closing(new_loop()) as loop:
        failures = failures_of(loop)
        for name in ("drain", "tick", "event loop"):
            failures.failed(name, KeyError(), loop.time() - 2 * RECURS_AFTER_S)
        loop.set_exception_handler(note_unhandled)

        Drainer("queue", drain, loop=loop).begin()
        loop.call_soon(tick)
        loop.call_exception_handler({"message": "", "exception": Panic(), "transport": None})
        loop.run_until_complete(asyncio.sleep(0))

        assert failures.recurring(loop.time()) == {"drain": "Panic", "tick": "Panic"}
        assert not failures.recurring(loop.time() + QUIET_S)


def test_crashed_task_is_logged_and_stays_reported(loop, caplog):
    async def scenario():
        background = BackgroundTasks()
        background.every(tick, "retention", drain)  # its period raises
        await asyncio.sleep(2 * QUIET_S)
        await background.stop()

    loop.set_exception_handler(None)
    loop.run(scenario())

    [finding] = task_findings(1, loop)
    assert "'retention' of node 1 has crashed. Cause: Panic" in finding.text
    assert [each.exc_info[0] for each in caplog.records] == [Panic]


@pytest.mark.parametrize(
    ("kind", "counts", "words"),
    [
        (TaskKind.VITAL, [1, 1, 1], "'copier' of node 1 has crashed"),
        (TaskKind.ROUTINE, [0, 1, 0], "'drain' of node 1 keeps failing"),
    ],
)
def test_exception_of_a_task_that_its_owner_keeps_is_logged_once_and_reported(loop, caplog, kind, counts, words):
    loop.set_exception_handler(None)
    kept, seen = [], []

    for _ in range(2):
        kept.append(start_task(drain(), kind, name="copier", loop=loop))
        loop.advance(round(RECURS_AFTER_S * 1000))
        seen.append(list(task_findings(1, loop)))
    kept.clear()
    loop.advance(round(QUIET_S * 1000))
    seen.append(list(task_findings(1, loop)))

    assert [len(each) for each in seen] == counts
    assert words in seen[1][0].text
    assert [each.exc_info[0] for each in caplog.records] == [Panic, Panic]


def test_crash_of_the_reminders_of_share_groups_stays_reported(loop):
    loop.set_exception_handler(None)
    slices = Slices(loop, now_ms=lambda: loop.now_ms)
    reminders = Reminders(
        node_id=1, publisher=MetadataPublisher(), connect=None, write=None, watch=None, loop=loop, slices=slices
    )

    reminders.keep_watched({}.popitem)
    loop.advance(round((CHECK_S + QUIET_S) * 1000))

    [finding] = task_findings(1, loop)
    assert "'remind-of-share-groups' of node 1 has crashed. Cause: KeyError" in finding.text


def test_exception_of_an_awaited_task_reaches_only_its_caller(loop):
    async def scenario():
        for kept_in in (None, set()):
            with pytest.raises(Panic):
                await start_task(drain(), TaskKind.AWAITED, kept_in=kept_in)
            await asyncio.sleep(RECURS_AFTER_S)

    loop.run(scenario())

    assert not loop.failures and not list(task_findings(1, loop))


@pytest.mark.parametrize("kind", TaskKind)
def test_task_that_returns_or_is_cancelled_has_not_crashed(loop, kind):
    kept = set()
    for _ in range(2):
        tasks = [start_task(asyncio.sleep(1), kind, loop=loop, kept_in=kept) for _ in range(3)]
        tasks[0].cancel()  # before its first step
        loop.settle()
        tasks[1].cancel()
        loop.settle()
        assert kept == {tasks[2]}
        loop.advance(round(RECURS_AFTER_S * 1000))

    assert not kept and not loop.failures and not list(task_findings(1, loop))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("direction", "thread", "task"),
    [("in", "mirror-main", "refresh of mirrors"), ("out", "mirror-main-groups", "groups of mirrors")],
)
def test_recurring_exception_on_a_thread_of_a_mirror_is_reported(direction, thread, task, tmp_path, monkeypatch):
    def send(*arguments, usual=socket.socket.sendall):
        if threading.current_thread().name == thread:
            raise Panic
        return usual(*arguments)

    node_logs.expect("Panic")
    with ThreadNode(tmp_path / "other") as other, ThreadNode(tmp_path / "node") as node:
        (other if direction == "in" else node).create("copied", "A")
        with TopicMirror(other, node, "copied") as mirror, monkeypatch.context() as patches:
            mirror.create("copied", mirror_direction=direction)
            mirror.wait_for_partitions("copied")
            patches.setattr(socket.socket, "sendall", send)

            words = f"'{task}' of node 1 keeps failing. Cause: Panic"
            wait_until(lambda: any(words in each.text for each in warnings_of(node.bootstrap)))
