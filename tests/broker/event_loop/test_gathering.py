"""The one rule by which commits and responses gather records, in virtual time."""

import asyncio
import heapq
import itertools
import random
import selectors
import statistics
from contextlib import closing
from functools import partial

import pytest
from support.groups.loop import VirtualTimeLoop

from millstream.broker.event_loop.loop_iteration import GATHERED_S_MAX, EndOfIteration
from millstream.broker.event_loop.slices import Slices
from millstream.broker.fetching import WaitingFetches

LIMIT_MS = round(1000 * GATHERED_S_MAX)
# The processor time of a poll, of a commit, and of a request or a response.
POLL_S, COMMIT_S, MESSAGE_S = 5e-6, 100e-6, 40e-6


@pytest.mark.parametrize(
    ("iteration_ms", "count", "expected_ms"),
    [(1, 1, [1]), (1, 2, [2]), (1, 2 * LIMIT_MS + 1, [LIMIT_MS, 2 * LIMIT_MS, 2 * LIMIT_MS + 1]), (50, 2, [50, 100])],
    ids=["one request", "until idle", "always busy", "long iterations"],
)
def test_work_gathers_until_the_loop_is_idle_or_the_time_is_up(iteration_ms, count, expected_ms):
    ran_ms = []

    def work():
        ran_ms.append(loop.now_ms)

    async def requests():
        for _ in range(count):
            end.mark_busy()
            loop.now_ms += iteration_ms
            if not end.gather(work):
                work()
            await asyncio.sleep(0)

    with closing(VirtualTimeLoop()) as loop:
        end = EndOfIteration(loop)
        loop.run(requests())
        assert ran_ms == expected_ms
        assert not end.gather(work)


class Node(selectors.SelectSelector):
    """A model of sockets and a disk. Each client sends a record, and the next when its consumer has received it."""

    def __init__(self, sync_s):
        super().__init__()
        self.now_s, self.sync_s, self.rng = 0.0, sync_s, random.Random(1)
        self.events, self.numbers = [], itertools.count()
        self.loop = asyncio.SelectorEventLoop(self)
        self.loop.time = lambda: self.now_s
        self.end = EndOfIteration(self.loop)
        slices = Slices(self.loop, now_ms=lambda: 0)
        self.fetches = WaitingFetches(self.loop, self.end, slices, lambda: len(self.appended) + len(self.syncing))
        self.appended, self.syncing, self.woken_count = [], [], 0
        self.wants_commit = False
        self.latencies_s = []

    def select(self, timeout=None):
        self.now_s += POLL_S
        if timeout != 0:
            assert not self.woken_count, "the loop sleeps while a consumer waits"
            assert self.syncing or not self.appended, "the loop and the disk sleep while a producer waits"
            if not self.events:
                self.loop.stop()
                return []
            self.now_s = max(self.now_s, self.events[0][0])
        while self.events and self.events[0][0] <= self.now_s:
            self.loop.call_soon(heapq.heappop(self.events)[2])
        return []

    def after(self, delay_s, event):
        heapq.heappush(self.events, (self.now_s + delay_s, next(self.numbers), event))

    def produce(self, client):
        self.now_s += MESSAGE_S
        self.appended.append(client)
        self.end.mark_busy()
        assert self.end.gather(self.commit)

    def commit(self):
        self.wants_commit = bool(self.syncing)
        if self.appended and not self.syncing:
            self.now_s += COMMIT_S
            self.syncing, self.appended = self.appended, []
            self.after(self.sync_s, self.committed)

    def committed(self):
        for client in self.syncing:
            self.woken_count += 1
            self.fetches.wake(client)
        self.syncing = []
        if self.wants_commit:
            self.commit()


class Application:
    def __init__(self, node, record_count):
        self.node, self.left = node, record_count
        self.send()

    def send(self):
        self.sent_s = self.node.now_s
        self.node.after(self.node.rng.uniform(100e-6, 300e-6), partial(self.node.produce, self))

    def resume(self):
        self.node.now_s += MESSAGE_S
        self.node.woken_count -= 1
        self.node.latencies_s.append(self.node.now_s - self.sent_s)
        self.left -= 1
        if self.left:
            self.send()


def mean_latency_s(client_count, sync_s, record_count=4):
    node = Node(sync_s)
    with closing(node.loop):
        for _ in range(client_count):
            Application(node, record_count)
        node.loop.run_forever()
    assert len(node.latencies_s) == client_count * record_count
    return statistics.fmean(node.latencies_s)


@pytest.mark.parametrize("sync_s", [0.0001, 0.001, 0.01])
@pytest.mark.parametrize("clients_max", [20, pytest.param(256, marks=pytest.mark.exhaustive)])
def test_one_more_client_adds_no_step_to_the_latency(clients_max, sync_s):
    """It adds its own messages. A record may also find the disk busy with another commit, or not."""
    alone_s = mean_latency_s(1, sync_s)
    for count in range(2, clients_max + 1):
        assert mean_latency_s(count, sync_s) <= alone_s + (sync_s + COMMIT_S) + count * 2 * (MESSAGE_S + POLL_S), count
