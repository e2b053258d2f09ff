"""An upload reads no older segments, and still has the producer state that all batches before its end give."""

from __future__ import annotations

import pytest
from simulation.faults.stored_files import take

from growth.long_log import SEGMENT_BYTES, LongLog, Producers, long_log
from growth.rows_of_background_work import nothing
from millstream.broker.extensions.tiering.object_store import INDEXES, LOG, decode_indexes, object_key
from millstream.broker.log import ProducerStates
from millstream.broker.log.producers.producer_snapshots import replay_batches
from millstream.protocol.records import iterate_batches

pytestmark = pytest.mark.exhaustive

TIERED = {"remote.storage.enable": "true", "local.retention.bytes": "0"}


def key_of(long, segment, suffix):
    return object_key(long.log.topic_id, 0, segment, suffix)


def uploaded_state(long, segment):
    stored = decode_indexes(long.cluster.world.object_store.objects[key_of(long, segment, INDEXES)], "")
    return ProducerStates.decode(stored.producer_snapshot, "") if stored.producer_snapshot else ProducerStates()


def by_id(states):
    return {each.producer_id: each for each in states.active()}


def assert_uploads_agree_with_their_batches(long):
    replayed = ProducerStates()
    for segment in long.remote_log.segments:
        records = long.cluster.world.object_store.objects[key_of(long, segment, LOG)]
        first = next(at for at, header in iterate_batches(records) if header.base_offset >= segment.start_offset)
        replay_batches(replayed, records[first:])
        uploaded = uploaded_state(long, segment)
        assert (by_id(uploaded), uploaded.ongoing) == (by_id(replayed), replayed.ongoing)


@pytest.mark.parametrize("event", [LongLog.change_leader, LongLog.restart, LongLog.kill_and_restart, nothing])
@pytest.mark.parametrize("producers", [Producers.MANY, Producers.TRANSACTIONAL, Producers.IDEMPOTENT])
def test_upload_has_the_producers_of_segments_that_retention_has_deleted(producers, event):
    with long_log(producers, 4, nodes=3, configs=TIERED) as long:
        long.upload()
        long.grow(3)
        long.apply_retention()
        long.cluster.settle()
        long.apply_retention()
        event(long)
        assert long.log.segments[0].base_offset == long.remote_log.end_offset

        long.upload()

        assert_uploads_agree_with_their_batches(long)


@pytest.mark.parametrize("producers", [Producers.MANY, Producers.TRANSACTIONAL])
def test_new_leader_continues_an_upload_that_ends_within_its_own_segment(producers):
    with long_log(producers, 2, nodes=3, configs=TIERED | {"internal.segment.bytes": str(4 * SEGMENT_BYTES)}) as long:
        long.log.roll()  # only on the leader
        long.upload()
        long.grow(8)
        long.change_leader()
        end_offset = long.remote_log.end_offset

        long.upload()

        assert long.remote_log.find(end_offset).base_offset < end_offset
        assert_uploads_agree_with_their_batches(long)


def test_uploads_go_on_with_the_right_producers_while_the_store_cannot_be_read():
    with long_log(Producers.MANY, 3, configs=TIERED) as long:
        long.upload()
        long.grow(3)
        long.restart()
        long.cluster.world.object_store.refused = {"get_range"}

        long.upload()

        assert_uploads_agree_with_their_batches(long)


def test_upload_waits_for_the_store_when_only_that_has_the_earlier_producers():
    with long_log(Producers.MANY, 4, configs=TIERED) as long:
        long.upload()
        long.grow(3)
        long.apply_retention()
        long.restart()
        store, uploaded = long.cluster.world.object_store, long.remote_log
        store.refused = {"get_range"}

        long.try_upload()
        assert long.remote_log == uploaded

        store.refused = set()
        long.upload()
        assert_uploads_agree_with_their_batches(long)


@pytest.mark.parametrize(("suffix", "content"), [(INDEXES, None), (LOG, b"damaged")])
def test_upload_warns_and_goes_on_when_the_only_earlier_producers_are_lost(caplog, suffix, content):
    with long_log(Producers.MANY, 4, configs=TIERED) as long:
        long.upload()
        long.grow(3)
        long.apply_retention()
        long.restart()
        objects, key = long.cluster.world.object_store.objects, key_of(long, long.remote_log.segments[-1], suffix)
        del objects[key]
        if content is not None:
            objects[key] = content

        long.upload()

        assert caplog.text.count("uploads continue without the producers") == 1


def test_upload_leaves_out_a_producer_that_has_expired():
    with long_log(Producers.EXPIRED, 5, configs=TIERED) as long:
        long.upload()

        assert not uploaded_state(long, long.remote_log.segments[-1])


def test_upload_does_not_fail_when_retention_deletes_its_segment(caplog):
    with long_log(Producers.PLAIN, 3, configs=TIERED) as long:
        leader, log, tiering = long.leader, long.log, long.leader.node._partition_services.tiering
        long.cluster.run_on(leader, tiering.check())
        long.cluster.world.run_until(lambda: long.remote_log.copying, within_s=10)

        path = log.segments[0].log_path
        log.delete_oldest_segments(1)
        take(leader.machine.disk, path)
        long.cluster.wait_until(lambda: not tiering._tasks)

        assert [each.base_offset for each in long.remote_log.segments] == [1]
        assert "ERROR" not in caplog.text and not tiering.counts.errors
