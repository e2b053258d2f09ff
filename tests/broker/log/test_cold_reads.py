"""Records that are not in the page cache are read by threads, for every kind of reader. The files are real."""

from __future__ import annotations

import asyncio
import os
import sys
import threading
from functools import partial
from types import SimpleNamespace

import pytest
from support.fetching import OTHER_NODE, Client, scene
from support.log.batches import NOW_MS, batch, records_of
from support.log.cold_files import WatchedFiles, evict

from millstream.broker.fetching import Follower, ReplicaSessions
from millstream.broker.handlers import list_offsets
from millstream.broker.share_partitions.log_reader import LogReader
from millstream.protocol import ErrorCode, KafkaError, replica_window
from millstream.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic

OLD, NEW = ("orders", 0), ("orders", 1)
BATCHES = 40


@pytest.fixture
def node(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with scene("orders", partitions=2, filesystem=WatchedFiles()) as node:
        partition = node.partitions.find(*OLD)
        for number in range(BATCHES):
            partition.append(batch(bytes(50_000), timestamp=NOW_MS + number), now_ms=NOW_MS)
        partition.log.roll()
        partition.append(batch(b""), now_ms=NOW_MS)
        node.append(NEW, b"new")
        node.commit(OLD, partition.log.log_end_offset)
        evict(partition.log.directory, "0" * 20 + ".*")
        yield node
        assert threading.current_thread() not in node.disk.misses


@pytest.mark.parametrize("max_bytes", [1, 200_000, 1_000_000])
def test_consumer_gets_old_records_although_it_does_not_want_to_wait(node, max_bytes) -> None:
    client = Client(node, [OLD], version=16, is_committed=True)
    client.offsets[OLD], client.partition_max_bytes = 7, max_bytes
    offsets = [offset for offset, _ in client.fetch(max_wait_ms=0)[OLD].records]
    assert offsets == list(range(7, 7 + max(1, max_bytes // 50_100)))
    assert node.disk.misses


def test_batch_that_this_process_has_written_is_verified_when_it_returns_from_the_disk(node) -> None:
    log = node.partitions.find(*OLD).log
    with open(log.segments[0].log_path, "r+b") as file:
        file.seek(120_000)
        file.write(b"\x01")
    evict(log.directory, "0" * 20 + ".*")
    client = Client(node, [OLD], version=16)
    client.partition_max_bytes = 1_000_000
    assert [offset for offset, _ in client.fetch(max_wait_ms=0)[OLD].records] == [0, 1]


def test_long_read_is_loaded_where_sendfile_needs_a_socket(node, monkeypatch) -> None:
    monkeypatch.setattr("sys.platform", "darwin")
    client = Client(node, [OLD], version=16)
    client.partition_max_bytes = 1_000_000
    assert len(client.fetch(max_wait_ms=0)[OLD].records) == 19
    assert node.disk.misses


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux gets this advice")
@pytest.mark.parametrize(("latency_s", "is_requested"), [(0.0001, False), (0.008, True)])
def test_whole_step_is_requested_at_once_only_from_a_distant_disk(node, monkeypatch, latency_s, is_requested) -> None:
    advise, calls = os.posix_fadvise, []
    monkeypatch.setattr(os, "posix_fadvise", lambda *call: calls.append(call) or advise(*call))
    node.partitions.find(*OLD).log.disk.volume.estimate.latency_s = latency_s
    client = Client(node, [OLD], version=16)
    client.partition_max_bytes = 1_000_000
    assert len(client.fetch(max_wait_ms=0)[OLD].records) == 19
    assert (sum(length for *_, length, advice in calls if advice == os.POSIX_FADV_WILLNEED) > 900_000) == is_requested


def test_consumer_at_the_end_gets_the_newest_records_from_memory(node) -> None:
    node.commit(NEW)
    client = Client(node, [NEW], version=16)
    client.fetch()
    node.append(NEW, b"newest")
    node.commit(NEW)
    evict(node.partitions.find(*NEW).log.directory)
    assert [offset for offset, _ in client.fetch()[NEW].records] == [1]
    assert not node.disk.misses


def test_offset_is_found_by_its_time(node) -> None:
    topic = ListOffsetsTopic(name="orders", partitions=[ListOffsetsPartition(timestamp=NOW_MS + 23)])
    response = node.begin(list_offsets.handle, ListOffsetsRequest(replica_id=-1, topics=[topic]), version=7)
    assert response.topics[0].partitions[0].offset == 23
    assert node.disk.misses


def test_follower_gets_new_records_without_waiting_for_the_old_ones_of_another_partition(node) -> None:
    async def fetch_until_old() -> list[int]:
        sessions, indexes = (
            ReplicaSessions(choose_id=lambda: 7, loop=node.metadata.loop, end_of_iteration=node.end_of_iteration),
            [],
        )
        request = Client(node, [OLD, NEW], version=18, uses_session=True).request(max_wait_ms=600_000)
        session = sessions.open(request, Follower(OTHER_NODE, 1), "fetcher")
        while OLD[1] not in indexes:
            response, request.topics = session.fetch(request, node.partitions.find_by_id), []
            if hasattr(response, "deliver_to"):
                response.deliver_to((answer := asyncio.Future()).set_result)
                response = await answer
            indexes += [
                data.partition_index for topic in response.responses for data in topic.partitions if data.records
            ]
        return indexes

    assert node.metadata.run(fetch_until_old()) == [NEW[1], OLD[1]]


def test_follower_with_a_window_gets_each_old_record_once_and_in_order(node) -> None:
    async def catch_up() -> list[int]:
        sessions = ReplicaSessions(choose_id=lambda: 7, loop=node.metadata.loop, end_of_iteration=node.end_of_iteration)
        client, offsets = Client(node, [OLD], version=18, uses_session=True), []
        client.partition_max_bytes = 200_000
        session = None
        while BATCHES not in offsets:
            request = client.request(max_wait_ms=600_000)
            acknowledged = [(node.ids["orders"], OLD[1], last + 1, 0, False) for last in offsets[-1:]]
            replica_window.add_to_request(request, 0.0, acknowledged)
            session = session or sessions.open(request, Follower(OTHER_NODE, 1), "fetcher")
            session.fetch(request, node.partitions.find_by_id).deliver_to((answer := asyncio.Future()).set_result)
            [topic] = (await answer).responses
            offsets += [record.offset for record in records_of(topic.partitions[0].records)]
        return offsets

    assert node.metadata.run(catch_up()) == list(range(BATCHES + 1))
    assert node.disk.misses


def test_follower_gets_its_other_partitions_when_no_thread_can_load_old_records(node, monkeypatch) -> None:
    def refuse(*arguments):
        raise RuntimeError("can't start new thread")

    async def fetch():
        sessions = ReplicaSessions(choose_id=lambda: 7, loop=node.metadata.loop, end_of_iteration=node.end_of_iteration)
        request = Client(node, [NEW, OLD], version=18, uses_session=True).request(max_wait_ms=0)
        with monkeypatch.context() as patch:
            patch.setattr("concurrent.futures.ThreadPoolExecutor.submit", refuse)
            return sessions.open(request, Follower(OTHER_NODE, 1), "fetcher").fetch(request, node.partitions.find_by_id)

    new, old = node.metadata.run(fetch()).responses[0].partitions
    assert new.records
    assert old.error_code == ErrorCode.UNKNOWN_SERVER_ERROR


def test_share_group_is_notified_when_it_can_read(node) -> None:
    async def read():
        arrived, config = asyncio.Event(), SimpleNamespace(share_isolation_level="read_committed")
        reader = LogReader(node.partitions.find(*OLD), None, on_read=arrived.set, loop=node.metadata.loop)
        while not (records := reader.read(9, config, max_bytes=1, at_least_one_batch=True)[0]):
            await arrived.wait()
            arrived.clear()
        return records

    assert [record.offset for record in records_of(node.metadata.run(read()))] == [9]
    assert node.disk.misses


def test_read_fails_when_its_records_are_deleted_while_they_are_loaded(node) -> None:
    async def read():
        log = node.partitions.find(*OLD).log
        reading = node.services.slices.start(
            log.without_blocking(partial(log.read, 0, max_bytes=1, max_offset=BATCHES))
        )
        log.delete_oldest_segments(1)
        await reading

    with pytest.raises(KafkaError) as refused:
        node.metadata.run(read())
    assert refused.value.code is ErrorCode.OFFSET_OUT_OF_RANGE
