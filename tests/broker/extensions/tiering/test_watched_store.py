"""A store that hangs is noticed, and one that is only slow is left alone."""

import asyncio
from contextlib import closing

import pytest
from support.groups.loop import LoopClock, VirtualTimeLoop
from support.tiering.memory_store import MemoryStore

from millstream.broker.extensions.tiering.cloud_options import SLOWEST_LINK_BYTES_PER_S
from millstream.broker.extensions.tiering.watched_store import ANSWER_S, WatchedStore
from millstream.broker.partition import StoreWork


def overdue_during(work, latency_s=0):
    """The kinds of work that were overdue at some time."""

    async def watch():
        running, seen = asyncio.ensure_future(work(watched)), set()
        while not (await asyncio.wait([running], timeout=1))[0]:
            seen.update(watched.overdue())
        running.result()
        assert not watched.overdue()
        return seen

    store = MemoryStore()
    store.objects["a"], store.latency_s = b"x", latency_s
    with closing(VirtualTimeLoop()) as loop:
        watched = WatchedStore(store, LoopClock(loop, 0), reads=StoreWork.READ)
        return loop.run(watch())


@pytest.mark.parametrize(("size_bytes", "overdue"), [(1, {StoreWork.READ}), (60 * SLOWEST_LINK_BYTES_PER_S, set())])
def test_read_is_overdue_unless_its_size_explains_the_wait(size_bytes, overdue):
    assert overdue_during(lambda store: store.get_range("a", 0, size_bytes), latency_s=60) == overdue


def test_read_is_not_overdue_while_the_store_answers_others():
    async def busy(store):
        slow = asyncio.create_task(store.get_range("a", 0, 1))
        while not (await asyncio.wait([slow], timeout=ANSWER_S / 2))[0]:
            await store.head("a")

    assert not overdue_during(busy, latency_s=60)


def test_throttled_upload_is_not_overdue():
    async def parts():
        for _ in range(2):
            await asyncio.sleep(2 * ANSWER_S)
            yield b"x"

    assert not overdue_during(lambda store: store.put("b", parts()))


@pytest.mark.parametrize(
    ("durations_s", "overdue"),
    [([10] * 10, False), ([5] * 10, True), ([1000, 1], True)],
    ids=["slow", "hangs", "small"],
)
def test_concurrent_reads_get_the_time_that_they_need_on_a_shared_link(durations_s, overdue):
    def reads(store):
        return asyncio.gather(*(store.get_range("a", 0, each * SLOWEST_LINK_BYTES_PER_S) for each in durations_s))

    assert bool(overdue_during(reads, latency_s=100)) == overdue
