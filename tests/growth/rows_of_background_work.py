"""Rows for the bytes that background work reads and writes, by the length of a log and the kind of its producers.

The costs are those of all nodes. Work on one segment may walk the list of segments, but not their files."""

from __future__ import annotations

from functools import partial
from math import inf
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from simulation.faults.stored_files import take
from simulation.invariants.history import History
from simulation.machines.mirror_source import CLUSTER_ID, SimulatedSource, SourcePartition, use_simulated_sources
from simulation.workloads import mirrored_topics

from growth.costs import RealDisks
from growth.long_log import PARTITION, SETTINGS, LongLog, Producers, long_log
from growth.rows import PROPORTIONAL, SAME, Row
from growth.rows_of_backups import copy_data_directory
from growth.storing_cluster import storing_cluster
from millstream.broker.controller.mirrors import SetMirror, SetTopicState
from millstream.broker.extensions.backup import create_backup, restore_backup
from millstream.broker.metadata import MirrorState
from millstream.protocol.records import ControlType, end_transaction_marker

TIERED = {"remote.storage.enable": "true"}
COMPACTED = {"cleanup.policy": "compact"}
# A start after a crash reads the last batches of each segment, to find missing files. So its rows have one segment.
ONE_SEGMENT = {"internal.segment.bytes": str(1 << 20)}
SIZE = 4
SAME_BYTES = {"read_bytes": SAME, "written_bytes": SAME}
# After a power loss, a start may also search the unused rest of its journal.
ONLY_SAME_BYTES = SAME_BYTES | {"calls": inf, "lines": inf}


def nothing(long):
    pass


# --- uploads, compaction, retention and checkpoints -------------------------------------------------------------------


def upload_all(producers, size, meter):
    with long_log(producers, size + 1, configs=TIERED) as long, long.cluster.counting(meter):
        long.upload()


def upload_next(event, producers, size, meter):
    with long_log(producers, size, nodes=3 if event is LongLog.change_leader else 1, configs=TIERED) as long:
        long.upload()
        long.grow(2)
        long.checkpoint()
        event(long)
        with long.cluster.counting(meter):
            long.upload()


def compact(long):
    long.cluster.housekeep(long.leader, lambda housekeeping: housekeeping.compactions.run())


def compact_all(producers, size, meter):
    with long_log(producers, size + 1, configs=COMPACTED) as long:
        size_bytes = long.log.size_bytes
        with long.cluster.counting(meter):
            compact(long)
        assert long.log.compaction_count == 1 and long.log.size_bytes < size_bytes


def find_nothing_to_compact(producers, size, meter):
    with long_log(producers, size, configs=COMPACTED) as long:
        compact(long)
        long.restart()
        with long.cluster.counting(meter):
            compact(long)
        assert long.log.compaction_count == 0


def delete_oldest(event, producers, size, meter):
    with long_log(producers, size) as long:
        event(long)
        count = len(long.log.segments)
        long.cluster.delete_records([PARTITION], long.log.segments[1].base_offset)
        with long.cluster.counting(meter):
            long.apply_retention()
        assert len(long.log.segments) == count - 1


def expire_all(producers, size, meter):
    with long_log(producers, size, configs={"retention.ms": "60000"}) as long:
        long.restart()
        long.cluster.world.run_for(61)
        with long.cluster.counting(meter):
            long.apply_retention()
        assert not long.log.size_bytes


def checkpoint(event, producers, size, meter):
    with long_log(producers, size) as long:
        event(long)
        with long.cluster.counting(meter):
            long.grow(2)
            long.checkpoint()
        assert long.log.recovery_point == long.log.log_end_offset


# --- a follower's return ----------------------------------------------------------------------------------------------


def stop(long, follower):
    long.cluster.stop(follower)


def lose_power(long, follower):
    follower.power_loss()


def lose_metadata(long, follower):
    """The follower compares its log with the leader's."""
    long.cluster.stop(follower)
    for name in ("metadata", "meta.properties"):
        take(follower.machine.disk, f"data/{name}")


def return_as_follower(leave, producers, size, meter):
    with long_log(producers, size, nodes=3, configs=ONE_SEGMENT if leave is lose_power else None) as long:
        leave(long, follower := long.cluster.brokers[2])
        long.grow(2)
        with long.cluster.counting_without_journals(meter):
            long.cluster.start(follower)
        assert follower.table.find(*PARTITION).log.log_end_offset == long.log.log_end_offset


def return_and_truncate(producers, size, meter):
    """The former leader has a batch, and a checkpoint of it, that no other replica has."""
    with long_log(producers, size, nodes=3, configs=ONE_SEGMENT) as long:
        cluster, former, end_offset = long.cluster, long.leader, long.log.log_end_offset
        cluster.world.network.cut("node-1", "node-2")
        long.grow(1, acks=1)
        long.checkpoint()
        former.power_loss()
        cluster.world.network.restore("node-1", "node-2")
        cluster.wait_until(lambda: cluster.brokers[2].leads(*PARTITION))
        with cluster.counting_without_journals(meter):
            cluster.start(former)
            long.checkpoint()
        assert former.table.find(*PARTITION).log.log_end_offset == end_offset


def return_with_empty_disk(producers, size, meter):
    with long_log(producers, size, nodes=3) as long:
        long.cluster.replace_disk(follower := long.cluster.brokers[2])
        with long.cluster.counting_without_journals(meter):
            long.cluster.start(follower)
        assert follower.table.find(*PARTITION).log.size_bytes == long.log.size_bytes


# --- backups ----------------------------------------------------------------------------------------------------------


def back_up_and_restore(producers, size, meter):
    """With transactions, the last one is open."""
    with TemporaryDirectory() as root:
        with long_log(producers, size + 1) as long:
            size_bytes = long.log.size_bytes
            copy_data_directory(long.cluster, Path(root))
        with meter.counting(RealDisks()):
            create_backup(f"{root}/data", f"{root}/backup", bytes_per_second=10**15)
            restore_backup(f"{root}/backup", f"{root}/restored")
        assert sum(path.stat().st_size for path in Path(root).glob("restored/long-0/*.log")) >= size_bytes


# --- mirrors ----------------------------------------------------------------------------------------------------------


class Mirror:
    """A mirror of one partition of a simulated source."""

    def __init__(self, cluster, producers):
        self._cluster, self._producers, self._written = cluster, producers, 0
        self.broker = cluster.brokers[1]
        use_simulated_sources(cluster.world)
        source = SimulatedSource(cluster.world, History(lambda: 0), Random(1), mirrored_topics.TOPIC, 1)
        source.stop()
        source.is_away, source.partitions = False, [SourcePartition()]
        cluster.world.mirror_source, self._source = source, source.partitions[0]

    def begin(self):
        self._change(SetMirror(mirrored_topics.MIRROR, CLUSTER_ID, mirrored_topics.SETTINGS, is_new=True))

    def promote(self):
        [topic_id] = self.broker.image.mirror_topics
        self._change(SetTopicState(mirrored_topics.MIRROR, [topic_id], MirrorState.STOPPING))
        self._cluster.wait_until(lambda: self.broker.image.mirror_topics[topic_id].state == MirrorState.STOPPED)

    def _change(self, change):
        self._cluster.run_on(self.broker, mirrored_topics.carry_out(self.broker.node, change))

    def grow(self, segments):
        now_ms = self.broker.machine.clock.now_ms()
        for number in range(self._written, self._written + segments):
            self._add(self._producers.batch(number, now_ms))
            if self._producers.has_transactions and number % 2:
                outcome = ControlType.COMMIT if number % 4 == 1 else ControlType.ABORT
                self._add(
                    end_transaction_marker(
                        outcome, producer_id=7, producer_epoch=0, coordinator_epoch=0, timestamp_ms=now_ms
                    )
                )
        self._written += segments

    def _add(self, batch):
        """The source's leader sets the base offset and the leader epoch."""
        offset = self._source.end_offset
        self._source.batches.append((0, offset, offset + 1, offset.to_bytes(8) + batch[8:12] + bytes(4) + batch[16:]))

    def wait_until_copied(self):
        def is_copied():
            partition = self.broker.table.find(mirrored_topics.TOPIC, 0)
            return partition is not None and partition.high_watermark == self._source.end_offset

        self._cluster.wait_until(is_copied)


def mirror_all(producers, size, meter):
    with storing_cluster(settings=SETTINGS) as cluster:
        mirror = Mirror(cluster, producers)
        mirror.grow(size)
        with cluster.counting(meter):
            mirror.begin()
            mirror.wait_until_copied()


def resume_and_promote(producers, size, meter):
    with storing_cluster(settings=SETTINGS) as cluster:
        mirror = Mirror(cluster, producers)
        mirror.grow(size)
        mirror.begin()
        mirror.wait_until_copied()
        cluster.stop(mirror.broker)
        mirror.grow(3)
        with cluster.counting_without_journals(meter):
            cluster.start(mirror.broker)
            mirror.wait_until_copied()
            mirror.promote()


def rows(operation, run, limits=None, kinds=tuple(Producers), by="segments"):
    """One row for each kind of producer. Without `limits`, the work is on the whole log."""
    # The journal prepares its next file at any time, with many syncs. Other rows watch the memory.
    limits = {"syncs": inf, "objects": inf, **(limits or {})}
    return [Row(f"{operation} with {each.value}", by, PROPORTIONAL, partial(run, each), SIZE, limits) for each in kinds]


AT_SOURCE = (Producers.PLAIN, Producers.IDEMPOTENT, Producers.TRANSACTIONAL)
ROWS = [
    *rows("upload all", upload_all),
    *rows("upload the next", partial(upload_next, nothing), SAME_BYTES),
    *rows("upload the next after a restart", partial(upload_next, LongLog.restart), SAME_BYTES),
    *rows("upload the next after a kill", partial(upload_next, LongLog.kill_and_restart), SAME_BYTES),
    *rows("upload the next as a new leader", partial(upload_next, LongLog.change_leader), SAME_BYTES),
    *rows("compact all", compact_all),
    *rows("compact nothing after a restart", find_nothing_to_compact, SAME_BYTES),
    *rows("delete the oldest", partial(delete_oldest, nothing), SAME_BYTES),
    *rows("delete the oldest after a restart", partial(delete_oldest, LongLog.restart), SAME_BYTES),
    *rows("expire all after a restart", expire_all),
    *rows("checkpoint", partial(checkpoint, nothing), SAME_BYTES),
    *rows("checkpoint after a kill", partial(checkpoint, LongLog.kill_and_restart), SAME_BYTES),
    *rows("return after a stop", partial(return_as_follower, stop), SAME_BYTES),
    *rows("return after a power loss", partial(return_as_follower, lose_power), ONLY_SAME_BYTES, by="batches"),
    *rows("return without metadata", partial(return_as_follower, lose_metadata), SAME_BYTES),
    *rows("return and truncate", return_and_truncate, ONLY_SAME_BYTES, by="batches"),
    *rows("return with an empty disk", return_with_empty_disk),
    *rows("back up and restore", back_up_and_restore),
    *rows("mirror all", mirror_all, kinds=AT_SOURCE, by="batches"),
    *rows("resume and promote a mirror", resume_and_promote, SAME_BYTES, AT_SOURCE, by="batches"),
]
