"""Followers for which no producer waits: those of mirrored partitions, and those that catch up."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import partial
from typing import Any

import pytest
from support.network.served import until
from support.processes.data_node import DataNode, data_node

from millstream.broker.event_loop.background import in_worker
from millstream.broker.log import LogManager
from millstream.broker.metadata import METADATA_VERSION
from millstream.broker.metadata.features import NEWEST_LEVEL
from millstream.broker.metadata.records import FeatureLevelRecord
from millstream.broker.partition import BulkRecords, Partition
from millstream.broker.platform.volume_budget import Work
from millstream.broker.replication import FetchBounds, Fetcher, FetcherLimits, FetchSessionHandler, FollowerServices
from millstream.broker.replication.fetcher_assignment import BulkAppends, FetcherAssignment
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.fetch import FetchableTopicResponse, FetchRequest, FetchResponse, PartitionData
from millstream.protocol.records import Record, build_batch
from millstream.wal import Journal

LEADER = 7
LIMITS = FetcherLimits(FetchBounds(100, 1 << 20, 1 << 20), timeout_ms=10_000, backoff_s_max=0.05)
RECORDS = build_batch([Record(0, 1, None, bytes(300_000))], base_offset=0)


class Leader:
    """Answers when the test says so."""

    def __init__(self) -> None:
        self.fetch_offsets: list[int] = []
        self.answers: list[asyncio.Future[FetchResponse]] = []

    def begin(
        self, request: FetchRequest, response_type: type[FetchResponse], *, version: int, timeout_ms: float
    ) -> asyncio.Future[FetchResponse]:
        self.fetch_offsets += [each.fetch_offset for topic in request.topics for each in topic.partitions]
        self.answers.append(asyncio.get_running_loop().create_future())
        return self.answers[-1]

    async def answer(self, number: int, partition: Partition, **data: Any) -> None:
        """Answer the request with this number, as soon as it has arrived. `data` is that of the partition."""
        await until(lambda: len(self.answers) > number)
        partitions = [PartitionData(log_start_offset=0, **data)] if data else []
        topics = [FetchableTopicResponse(topic_id=partition.topic_id, partitions=partitions)]
        self.answers[number].set_result(FetchResponse(session_id=5, responses=topics))

    def close(self) -> None:
        """Nothing to close."""


@contextmanager
def node_with_copy() -> Iterator[tuple[DataNode, Partition]]:
    with data_node() as node:
        node.metadata.propose(FeatureLevelRecord(METADATA_VERSION, NEWEST_LEVEL))  # as in every new cluster
        node.services.logs.new_creation_id = lambda: 1  # large records are then written once, as in every node
        copied = node.create("copied")
        yield node, copied


def fetcher_of(node: DataNode, leader: Leader) -> Fetcher:
    loop = asyncio.get_running_loop()
    return Fetcher(
        LEADER,
        leader,
        FollowerServices(
            loop,
            node.partitions.end_of_iteration,
            node.partitions.write_all,
            partial(BulkAppends(node.partitions, loop).append, Work.MIRROR),
        ),
        new_session=lambda: FetchSessionHandler(1, 1),
        limits=lambda: LIMITS,
    )


def follow(fetcher: Fetcher, partition: Partition) -> None:
    partition.follow(LEADER, partition.leader_epoch + 1)
    fetcher.add(partition)


def test_follower_syncs_copied_records_apart_from_other_clients_and_before_it_fetches_more() -> None:
    with node_with_copy() as (node, copied):
        leader = Leader()

        async def begin() -> Fetcher:
            follow(fetcher := fetcher_of(node, leader), copied)
            await leader.answer(0, copied, high_watermark=0, records=RECORDS)
            await until(lambda: copied.log.journalled_end_offset == 1)
            return fetcher

        fetcher = node.metadata.run(begin())
        synced_before = len(node.disk.trace)
        assert leader.fetch_offsets == [0]
        node.commit()
        synced = {path for operation, path in node.disk.trace[synced_before:] if operation == "datasync"}
        assert synced and not [path for path in synced if "copied-0" in path]
        node.metadata.run(until(lambda: len(leader.fetch_offsets) > 1))
        assert leader.fetch_offsets == [0, 1]
        node.metadata.run(fetcher.stop())


@pytest.mark.parametrize("is_in_sync", [False, True])
def test_replica_syncs_its_records_apart_from_commits_only_while_it_catches_up(is_in_sync: bool) -> None:
    with node_with_copy() as (node, replica):

        async def append() -> None:
            bulk_appends = BulkAppends(node.partitions, asyncio.get_running_loop())
            replica.follow(LEADER, replica.leader_epoch + 1)
            assignment = FetcherAssignment(lambda: node.metadata.config, bulk_appends, lambda _: is_in_sync)
            assignment.of(replica).append(replica, RECORDS)
            await until(lambda: replica.log.journalled_end_offset == 1)

        node.metadata.run(append())
        synced_before = len(node.disk.trace)
        node.commit()
        assert (("datasync", replica.log.active.log_path) in node.disk.trace[synced_before:]) == is_in_sync
        assert replica.durable_end_offset == 1


def test_worker_threads_stay_free_while_many_replicas_wait_for_their_syncs() -> None:
    with node_with_copy() as (node, _):
        replicas = [node.create(f"replica-{number}") for number in range(33)]  # asyncio has at most 32 threads
        disk_answers, loop_thread = threading.Event(), threading.current_thread()
        node.disk.wait = lambda *_: threading.current_thread() is loop_thread or disk_answers.wait()
        bulk_appends = BulkAppends(node.partitions, node.metadata.loop)

        def caught_up() -> int:
            return sum(replica.log.journalled_end_offset for replica in replicas)

        try:
            for replica in replicas:
                replica.follow(LEADER, replica.leader_epoch + 1)
                bulk_appends.append(Work.CATCH_UP, replica, RECORDS)
            node.run_loop()
            assert node.metadata.run(in_worker(caught_up)) == 0
        finally:
            disk_answers.set()
        node.metadata.run(until(lambda: caught_up() == len(replicas)))


def test_answer_about_a_former_position_does_not_delete_records_that_are_being_synced() -> None:
    """Two requests wait at the leader. After it has answered the first one, it deletes the same record."""
    with node_with_copy() as (node, copied):
        leader, other = Leader(), node.create("other")

        async def begin() -> Fetcher:
            follow(fetcher := fetcher_of(node, leader), copied)
            await leader.answer(0, copied)
            await until(lambda: len(leader.answers) == 2)
            follow(fetcher, other)
            await leader.answer(1, copied, high_watermark=1, records=RECORDS)
            await leader.answer(2, copied, high_watermark=0, error_code=ErrorCode.OFFSET_OUT_OF_RANGE)
            await until(lambda: copied.log.journalled_end_offset == 1)
            return fetcher

        fetcher = node.metadata.run(begin())
        assert not copied.is_truncating
        node.commit()
        node.metadata.run(until(lambda: len(leader.fetch_offsets) > 2))
        assert leader.fetch_offsets == [0, 0, 1]
        node.metadata.run(fetcher.stop())


@pytest.mark.parametrize("is_from_leader", [True, False])
def test_log_start_is_not_durable_before_the_records_that_lead_to_it(is_from_leader: bool) -> None:
    """The leader's log starts inside the fetched batch. The power fails before the worker has synced that batch."""
    with node_with_copy() as (node, replica):
        records = build_batch([Record(offset, 1, None, bytes(150_000)) for offset in range(2)], base_offset=0)

        async def append() -> None:
            replica.follow(LEADER, replica.leader_epoch + 1)
            BulkRecords(replica, node.partitions, Work.CATCH_UP).append(records)
            replica.apply_leader_offsets(high_watermark=2, log_start_offset=int(is_from_leader))
            replica.delete_below(1)

        node.metadata.run(append())
        node.commit()

        for _ in range(5):  # each keeps other parts of what was not synced
            disk = node.disk.power_loss()
            logs = LogManager(disk, "data/logs")
            with closing(Journal.open(disk, "data/journal")) as journal:
                logs.load_all()
                logs.replay_journal(journal)
            assert [(log.log_start_offset, log.log_end_offset) for log in logs.logs.values()] == [(1, 2)]
