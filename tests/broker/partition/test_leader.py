"""The in-sync sets that a leader requests from the controller."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from types import MappingProxyType

import pytest
from simulation import SimulatedFilesystem
from support.log import batch
from support.log.batches import NOW_MS
from support.log.logs import append_entry
from support.processes.partition_host import NODE_ID, SessionOfFollower, StandaloneHost

from millstream.broker.durability import PageCache
from millstream.broker.log import LogConfig, LogManager
from millstream.broker.metadata import PartitionImage
from millstream.broker.partition import LeaderRole, Partition

FOLLOWER, ABSENT = 2, 3


def leader(
    isr: tuple[int, ...], loop: asyncio.AbstractEventLoop, *, machines: Mapping[int, str] = MappingProxyType({})
) -> LeaderRole:
    manager = LogManager(SimulatedFilesystem(seed=1), "data")
    manager.load_all()
    log = manager.get_or_create("orders", bytes(range(16)), 0, config=LogConfig(min_insync_replicas=1))
    partition = Partition(log, StandaloneHost(PageCache(loop=loop), lambda partition: None, machines=machines))
    partition.lead(PartitionImage(0, (NODE_ID, FOLLOWER, ABSENT), isr, leader=NODE_ID, leader_epoch=1))
    role = partition.leading
    assert role is not None
    return role


@pytest.mark.parametrize(
    ("durable", "followers", "expected"),
    [
        (10, [], 10),
        (10, [10, 10], 10),
        (10, [12, 9], 9),
        (10, [12, 12], 10),  # the leader's own disk does not have these records yet
        (10, [10, -1], 0),  # this follower has not fetched yet: the high watermark must not move
    ],
)
def test_high_watermark_is_the_lowest_end_offset(durable, followers, expected):
    with asyncio.Runner() as runner:
        role = leader((NODE_ID, FOLLOWER, ABSENT)[: 1 + len(followers)], runner.get_loop())
    role._durable_end.offset = durable
    for follower, end_offset in zip(role.followers.values(), followers, strict=False):
        follower.end_offset = end_offset
    role.advance_high_watermark()
    assert role.committed.progress == expected


def test_proposal_has_the_broker_epoch_that_fetched() -> None:
    """KIP-903: the broker may have restarted with an empty disk since, so the metadata's present epoch would
    be wrong."""
    with asyncio.Runner() as runner:
        role = leader((NODE_ID,), runner.get_loop())
        role.fetched(FOLLOWER, 0, 0, broker_epoch=77, session=SessionOfFollower(), now_ms=0)
        proposal = role.propose(0)
    assert proposal is not None
    assert dict(zip(proposal.isr, proposal.broker_epochs, strict=True)) == {NODE_ID: -1, FOLLOWER: 77}


def test_follower_is_not_proposed_when_it_does_not_fetch() -> None:
    """Its last known end offset is outdated. If it rejoined, acks=all requests would wait for it in vain."""
    with asyncio.Runner() as runner:
        role = leader((NODE_ID, FOLLOWER), runner.get_loop())
        lag_ms = role._host.lag_time_max_ms
        session = SessionOfFollower()
        role.fetched(FOLLOWER, 0, 0, broker_epoch=77, session=session, now_ms=0)
        role.adopt(PartitionImage(0, (NODE_ID, FOLLOWER), (NODE_ID,), NODE_ID, 1, partition_epoch=1), 10)
        session.is_in_use = False
        assert role.propose(lag_ms) is None
        session.is_in_use = True
        proposal = role.propose(lag_ms)
    assert proposal is not None
    assert set(proposal.isr) == {NODE_ID, FOLLOWER}


def test_lagging_follower_is_proposed_again_when_it_reaches_the_log_end() -> None:
    """While a follower is in sync, the high watermark never passes it. So having all committed records does not prove
    that it keeps up."""
    with asyncio.Runner() as runner:
        role = leader((NODE_ID, FOLLOWER), runner.get_loop())
        lag_ms = role._host.lag_time_max_ms
        session = SessionOfFollower()
        role.fetched(FOLLOWER, 0, 0, broker_epoch=77, session=session, now_ms=0)
        role._log.appender.append_as_leader(batch(b"x"), leader_epoch=1, now_ms=NOW_MS)
        append_entry(role._log)
        late_ms = lag_ms + 1
        shrunk = role.propose(late_ms)
        assert shrunk is not None and shrunk.isr == (NODE_ID,)
        role.adopt(PartitionImage(0, (NODE_ID, FOLLOWER), (NODE_ID,), NODE_ID, 1, partition_epoch=1), late_ms)
        assert role.propose(late_ms) is None
        role.fetched(FOLLOWER, 1, 0, broker_epoch=77, session=session, now_ms=late_ms)
        joined = role.propose(late_ms)
    assert joined is not None and set(joined.isr) == {NODE_ID, FOLLOWER}


def test_follower_stays_in_sync_while_a_mirror_syncs_what_it_has_appended() -> None:
    """Followers get these records afterwards. The partition had no new ones for a long time."""
    with asyncio.Runner() as runner:
        role = leader((NODE_ID, FOLLOWER), runner.get_loop())
        role.adopt(PartitionImage(0, (NODE_ID, FOLLOWER), (NODE_ID, FOLLOWER), NODE_ID, 1, partition_epoch=1), 0)
        role.fetched(FOLLOWER, 0, 0, broker_epoch=77, session=SessionOfFollower(), now_ms=0)
        role._log.appender.append_as_leader(batch(b"x"), leader_epoch=1, now_ms=NOW_MS)
        role._log.write_pending()
        assert role.propose(role._host.lag_time_max_ms + 1) is None


def test_high_watermark_waits_for_a_proposed_replica_that_fell_behind() -> None:
    """The controller may already have accepted the proposal, and may elect that replica at any time."""
    with asyncio.Runner() as runner:
        role = leader((NODE_ID,), runner.get_loop())
        session = SessionOfFollower()
        role.fetched(FOLLOWER, 0, 0, broker_epoch=77, session=session, now_ms=0)
        assert role.propose(0) is not None
        session.is_in_use = False
        role.drop_lagging_joiners(0)
        role._log.appender.append_as_leader(batch(b"x"), leader_epoch=1, now_ms=NOW_MS)
        append_entry(role._log)
        role._durable_end.offset = 1
        assert not role.advance_high_watermark()


def test_single_replica_accepts_writes_while_another_one_is_added() -> None:
    """min.insync.replicas=2 must not stop the partition until the other node has caught up."""
    with asyncio.Runner() as runner:
        role = leader((NODE_ID,), runner.get_loop())
        role._log.update_config(LogConfig(min_insync_replicas=2))
        moving = PartitionImage(
            0, (NODE_ID, FOLLOWER), (NODE_ID,), NODE_ID, 1, partition_epoch=1, adding_replicas=(FOLLOWER,)
        )
        role.adopt(moving, 0)
        assert not role.under_min_isr and not role.is_under_replicated
        role.adopt(PartitionImage(0, (NODE_ID, FOLLOWER), (NODE_ID,), NODE_ID, 1, partition_epoch=2), 0)
        assert role.under_min_isr and role.is_under_replicated


def test_single_replica_accepts_writes_when_one_of_two_added_replicas_falls_behind() -> None:
    """The answer of the controller does not say that both are still being added."""
    with asyncio.Runner() as runner:
        role = leader((NODE_ID,), runner.get_loop())
        role._log.update_config(LogConfig(min_insync_replicas=2))
        replicas, both = (NODE_ID, FOLLOWER, ABSENT), (NODE_ID, FOLLOWER)
        role.adopt(PartitionImage(0, replicas, both, NODE_ID, 1, partition_epoch=1, adding_replicas=replicas[1:]), 0)
        role.accepted(PartitionImage(0, replicas, (NODE_ID,), NODE_ID, 1, partition_epoch=2), 0)
        assert not role.under_min_isr
        role.accepted(PartitionImage(0, replicas, replicas, NODE_ID, 1, partition_epoch=3), 0)
        role.accepted(PartitionImage(0, replicas, (NODE_ID,), NODE_ID, 1, partition_epoch=4), 0)
        assert role.under_min_isr


def test_replicas_on_one_machine_count_as_one_for_the_minimum() -> None:
    """They fail together."""
    with asyncio.Runner() as runner:
        role = leader((NODE_ID, FOLLOWER), runner.get_loop(), machines={NODE_ID: "m", FOLLOWER: "m"})
        role._log.update_config(LogConfig(min_insync_replicas=2))
        role.isr_or_config_changed()
        assert role.under_min_isr
        replicas = (NODE_ID, FOLLOWER, ABSENT)
        role.adopt(PartitionImage(0, replicas, (NODE_ID, ABSENT), NODE_ID, 1, partition_epoch=1), 0)
        assert not role.under_min_isr
        # No other machine has a replica, so nothing else would help.
        role.adopt(PartitionImage(0, (NODE_ID, FOLLOWER), (NODE_ID,), NODE_ID, 1, partition_epoch=2), 0)
        assert not role.under_min_isr


def test_replica_that_has_not_fetched_from_a_new_leader_may_have_other_records() -> None:
    with asyncio.Runner() as runner:
        role = leader((NODE_ID, FOLLOWER), runner.get_loop())
        assert not role.all_in_sync_have_fetched
        role.fetched(FOLLOWER, 0, 0, broker_epoch=77, session=SessionOfFollower(), now_ms=0)
        assert role.all_in_sync_have_fetched


def test_follower_joins_a_provisional_leader_only_with_all_acknowledged_records() -> None:
    """Below min.insync.replicas, the high watermark stays behind the records of acks=1."""
    with asyncio.Runner() as runner:
        role = leader((NODE_ID,), runner.get_loop())
        role.under_min_isr = True
        role._durable_end.offset = 5
        role.set_provisional(True)
        role.fetched(FOLLOWER, 4, 0, broker_epoch=77, session=SessionOfFollower(), now_ms=0)
        assert role.has_handed_over and role.propose(0) is None
        role.fetched(FOLLOWER, 5, 0, broker_epoch=77, session=SessionOfFollower(), now_ms=0)
        assert role.propose(0) is not None


def test_older_metadata_does_not_remove_a_replica_that_the_controller_has_added_since():
    replicas = (NODE_ID, FOLLOWER, ABSENT)
    with asyncio.Runner() as runner:
        role = leader((NODE_ID,), runner.get_loop())
    role.accepted(PartitionImage(0, replicas, replicas, NODE_ID, 1, partition_epoch=2), 0)
    role.adopt(PartitionImage(0, replicas, replicas[:2], NODE_ID, 1, partition_epoch=1), 0)
    assert role.isr == replicas
