"""A stop cancels a checkpoint wherever it waits, or is cancelled itself. Then the power fails."""

from __future__ import annotations

import asyncio
from contextlib import closing
from itertools import count

import pytest

from millstream.broker.log.checkpoint.checkpointing import Checkpoint
from simulation.clients import admin_create_topic
from simulation.machines.blocking import SYNCS
from simulation.machines.cluster import SimulatedCluster
from simulation.machines.world import World
from simulation.replication.test_cluster_scenarios import TOPIC
from simulation.replication.test_start_inside_batch import log_of, produce
from simulation.replication.test_transaction_scenarios import run

pytestmark = pytest.mark.exhaustive

SYNC_S = 0.01


def node_in_a_checkpoint(world, flush):
    """The checkpoint has taken several unsynced segments. With `flush=interval`, it must wait for the journal."""
    settings = {"flush": flush, "min.insync.replicas": "1", "log.flush.scheduler.interval.ms": "600000"}
    cluster = SimulatedCluster(world, nodes=1, settings=settings)
    cluster.start()
    world.run_until(cluster.is_ready, within_s=10)
    broker = cluster.brokers[1]
    run(cluster, admin_create_topic(cluster.bootstrap[0], TOPIC, 2, 1, {"internal.segment.bytes": "400"}))
    produce(cluster, broker, 3)
    broker.machine.disk_delays.slow_down(SYNCS, SYNC_S, path_part="journal")
    world.run_until(lambda: not log_of(broker).is_dirty, within_s=10)
    assert len(log_of(broker).segments) == 3 and not log_of(broker).recovery_point
    return broker


def check_after_power_loss(broker, written):
    broker.power_loss()
    broker.machine.disk_delays.release()
    broker.start()
    broker.world.poll_until(lambda: broker.leads(TOPIC, 0), within_s=30, what="the partition has its leader again")
    assert broker.records(TOPIC, 0) == written


def stop_after_each_event_of_a_checkpoint(flush):
    for events in count():
        with closing(World(seed=1)) as world:
            broker = node_in_a_checkpoint(world, flush)
            written, log = broker.records(TOPIC, 0), log_of(broker)
            for _ in range(events):
                world.step()
            if log.recovery_point:
                break
            broker.ask_to_stop()
            while broker.is_running:
                world.step()
            assert all(broker.machine.disk.names.content(each.log_path).is_durable for each in log.segments), "unsynced"
            check_after_power_loss(broker, written)
    return events


@pytest.mark.parametrize("flush", ["commit", "interval", "os"])
def test_clean_stop_syncs_everything_when_it_cancels_a_checkpoint(flush):
    assert stop_after_each_event_of_a_checkpoint(flush) > 1


def test_simulation_detects_a_stop_that_forgets_the_cancelled_checkpoint(monkeypatch):
    monkeypatch.setattr(Checkpoint, "return_work", lambda checkpoint: None)
    with pytest.raises(AssertionError, match="unsynced"):
        stop_after_each_event_of_a_checkpoint("interval")


def test_records_survive_when_the_stop_is_cancelled_at_any_await():
    for events in count(1):
        with closing(World(seed=1)) as world:
            broker = node_in_a_checkpoint(world, "commit")
            written, loop = broker.records(TOPIC, 0), broker.process.loop
            [stopping] = [task for task in asyncio.all_tasks(loop) if task.get_name() == "node"]
            broker.ask_to_stop()
            for _ in range(events):
                world.step()
            if not stopping.cancel():
                break
            world.run_for(0.1)
            check_after_power_loss(broker, written)
    assert events > 5
