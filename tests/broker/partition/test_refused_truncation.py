"""A follower keeps committed records that its leader lacks, unless their loss was accepted."""

from __future__ import annotations

import asyncio

import pytest
from simulation import SimulatedFilesystem
from support.log.batches import NOW_MS, batch
from support.processes.partition_host import StandaloneHost

from millstream.broker.durability import PageCache
from millstream.broker.log import LogManager
from millstream.broker.partition import Partition, require_accepted, restart_at
from millstream.broker.partition.truncation import LeaderLacksRecords

LEADER, EPOCH = 2, 7


class Host(StandaloneHost):
    reports = 0

    def follower_is_ahead(self, partition: Partition) -> None:
        self.reports += 1


def follower(*, high_watermark: int, unclean_leader_epoch: int = 0, may_lose_records: bool = False) -> Partition:
    """It has ten records of epoch 5, and follows a leader of epoch 7."""
    log = LogManager(SimulatedFilesystem(), "data").get_or_create("t", bytes(range(16)), 0)
    for _ in range(10):
        log.appender.append_as_leader(batch(b"x"), leader_epoch=5, now_ms=NOW_MS)
    log.write_out()
    host = Host(PageCache(loop=asyncio.new_event_loop()), lambda partition: None, may_lose_records=may_lose_records)
    partition = Partition(log, host, high_watermark=high_watermark)
    partition.follow(LEADER, EPOCH, unclean_leader_epoch)
    return partition


def reports_of(partition: Partition) -> int:
    host = partition._host
    assert isinstance(host, Host)
    return host.reports


def test_follower_can_replace_a_leader_that_lacks_committed_records() -> None:
    partition = follower(high_watermark=8)
    with pytest.raises(LeaderLacksRecords):
        require_accepted(partition, 6, leader_high_watermark=6)
    assert reports_of(partition) == 1


def test_follower_keeps_its_records_when_the_leader_has_committed_others() -> None:
    partition = follower(high_watermark=8)
    with pytest.raises(LeaderLacksRecords):
        require_accepted(partition, 6, leader_high_watermark=9)
    assert reports_of(partition) == 0


def test_follower_truncates_records_that_are_not_committed() -> None:
    require_accepted(follower(high_watermark=8), 8, leader_high_watermark=8)


@pytest.mark.parametrize(("unclean_leader_epoch", "is_accepted"), [(5, False), (6, True)])
def test_follower_truncates_committed_records_after_an_unclean_election(
    unclean_leader_epoch: int, is_accepted: bool
) -> None:
    """Records of the unclean leader's own epoch were committed after the election, so their loss was not accepted."""
    partition = follower(high_watermark=8, unclean_leader_epoch=unclean_leader_epoch)
    if is_accepted:
        require_accepted(partition, 6, leader_high_watermark=6)
    else:
        with pytest.raises(LeaderLacksRecords):
            require_accepted(partition, 6, leader_high_watermark=6)


def test_follower_truncates_uncommitted_records_also_without_flush_commit() -> None:
    partition = follower(high_watermark=3, may_lose_records=True)
    require_accepted(partition, 6, leader_high_watermark=6)
    assert reports_of(partition) == 0


@pytest.mark.parametrize(("leader_start", "level"), [(20, "INFO"), (10, "INFO"), (4, "WARNING")])
def test_follower_warns_only_when_it_deletes_more_than_its_leader_has_deleted(leader_start, level, caplog):
    caplog.set_level("INFO", restart_at.__module__)
    restart_at(follower(high_watermark=0), leader_start)
    [line] = [each for each in caplog.records if each.name == restart_at.__module__]
    assert (line.levelname, "deleting all records" in line.message) == (level, level == "WARNING")


def test_follower_does_not_replace_a_leader_that_has_all_its_records():
    partition = follower(high_watermark=8, may_lose_records=True)
    require_accepted(partition, 10, leader_high_watermark=8)
    assert reports_of(partition) == 0
