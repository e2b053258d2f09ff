"""A partition of a simulated cluster that grows by whole segments, with each kind of producer."""

from __future__ import annotations

from contextlib import contextmanager
from enum import Enum

import pytest
from simulation.machines import object_store
from support.log.batches import keyed_batch

from growth.storing_cluster import storing_cluster
from millstream.broker.log.producers.producer_state import ENCODED_AT_ONCE
from millstream.protocol.messages.transactions import (
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
)

TOPIC = "long"
PARTITION = (TOPIC, 0)
PRODUCER_ID = 7
# One such value fills a segment. It is larger than the metadata and the checkpoints that a row writes.
VALUE = b"v" * 16_000
SEGMENT_BYTES = 24_000
# Background work runs only when a row asks for it.
SETTINGS = {
    "log.retention.check.interval.ms": "86400000",
    "log.cleaner.backoff.ms": "600000",
    "remote.log.manager.task.interval.ms": "600000",
}
TIERED_SETTINGS = {"remote.log.storage.system.enable": "true", "rsm.config.url": "simulated:"}


class Producers(Enum):
    PLAIN = "plain producers"
    IDEMPOTENT = "an idempotent producer"
    # Each transaction spans two segments, and every other one is aborted.
    TRANSACTIONAL = "a transactional producer"
    # Only the first segment is from an idempotent producer.
    EXPIRED = "an expired producer"
    # Too many for a snapshot at each roll have written before a transactional one.
    MANY = "many producers"

    @property
    def has_transactions(self):
        return self in (Producers.TRANSACTIONAL, Producers.MANY)

    def batch(self, number, now_ms, **fields):
        """The batch that fills the segment `number`. Each key occurs twice."""
        if self is not Producers.PLAIN and not (self is Producers.EXPIRED and number):
            fields |= {"producer_id": PRODUCER_ID, "producer_epoch": 0, "base_sequence": number}
        pairs = [(b"%d" % (number // 2), VALUE)]
        return keyed_batch(pairs, timestamp=now_ms, transactional=self.has_transactions, **fields)


class LongLog:
    def __init__(self, cluster, producers, configs):
        self.cluster = cluster
        self.producers = producers
        self.written = 0
        replicas = sorted(cluster.brokers)[:2]
        cluster.create([TOPIC], 1, replicas, {"internal.segment.bytes": str(SEGMENT_BYTES), **configs})
        cluster.settle()

    @property
    def leader(self):
        return next(each for each in self.cluster.cluster.running if each.leads(*PARTITION))

    @property
    def partition(self):
        return self.leader.table.find(*PARTITION)

    @property
    def log(self):
        return self.partition.log

    @property
    def remote_log(self):
        return self.partition.whole.remote

    def grow(self, segments, acks=-1):
        for number in range(self.written, self.written + segments):
            self._write(number, acks)
        self.written += segments

    def _write(self, number, acks):
        cluster, leader, producers = self.cluster, self.leader, self.producers
        now_ms = leader.machine.clock.now_ms()
        if producers.has_transactions:
            cluster.run_on(leader, self._append_without_coordinator(number, now_ms))
            cluster.wait_until(lambda: acks == 1 or self.partition.high_watermark == self.log.log_end_offset)
        else:
            cluster.produce([PARTITION], producers.batch(number, now_ms), acks=acks, node_id=leader.node_id)
        if producers.has_transactions and number % 2:
            topics = [WritableTxnMarkerTopic(name=TOPIC, partition_indexes=[0])]
            marker = WritableTxnMarker(producer_id=PRODUCER_ID, transaction_result=number % 4 == 1, topics=topics)
            response = cluster.ask(WriteTxnMarkersRequest(markers=[marker]), 1, leader.node_id)
            assert not response.markers[0].topics[0].partitions[0].error_code
        if producers is Producers.EXPIRED and number == 1:
            for _ in range(3):
                cluster.world.run_for(1)
                self.apply_retention()
            assert not self.log.producer_states

    async def _append_without_coordinator(self, number, now_ms):
        if self.producers is Producers.MANY and not number:
            for other in range(100, 101 + ENCODED_AT_ONCE):
                fields = {"producer_id": other, "producer_epoch": 0, "base_sequence": 0}
                self.partition.append(keyed_batch([(b"k", b"")], timestamp=now_ms, **fields), now_ms=now_ms)
        self.log.producer_states.begin_verification(PRODUCER_ID, 0, number, has_own_epoch=False).is_confirmed = True
        self.partition.append(self.producers.batch(number, now_ms), now_ms=now_ms)

    def checkpoint(self):
        for broker in self.cluster.cluster.running:
            self.cluster.housekeep(broker, lambda housekeeping: housekeeping._checkpoint())

    def apply_retention(self):
        for broker in self.cluster.cluster.running:
            self.cluster.housekeep(broker, lambda housekeeping: housekeeping.apply_retention())

    def upload(self):
        """Upload the closed segments."""
        end_offset = self.log.active.base_offset
        self.try_upload()
        assert self.remote_log.end_offset == end_offset

    def try_upload(self):
        tiering = self.leader.node._partition_services.tiering
        self.cluster.run_on(self.leader, tiering.check())
        self.cluster.wait_until(lambda: not tiering._tasks)

    def restart(self):
        self.cluster.stop(leader := self.leader)
        self.cluster.start(leader)

    def kill_and_restart(self):
        (leader := self.leader).kill()
        self.cluster.start(leader)

    def change_leader(self):
        self.cluster.stop(former := self.leader)
        self.cluster.start(former)
        assert self.leader is not former


@contextmanager
def long_log(producers, segments, *, nodes=1, configs=None):
    """The log has had a checkpoint. With three nodes, node 1 leads and node 2 follows."""
    configs = configs or {}
    settings = SETTINGS | (TIERED_SETTINGS if "remote.storage.enable" in configs else {})
    if producers is Producers.EXPIRED:
        settings |= {"producer.id.expiration.ms": "1000"}
    with pytest.MonkeyPatch.context() as patches, storing_cluster(nodes, settings) as cluster:
        # A lost request would repeat an upload.
        patches.setattr(object_store, "LOST_SHARE", 0)
        patches.setattr(object_store, "WAY_S", (0.001,))
        long = LongLog(cluster, producers, configs)
        long.grow(segments)
        long.checkpoint()
        yield long
