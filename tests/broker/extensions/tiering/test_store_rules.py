"""What a leader may upload to the object store, and delete from it."""

from __future__ import annotations

import asyncio

import pytest
from msgspec.structs import replace
from support.log import batch
from support.tiering.tiered_node import FIRST_TIMESTAMP, RECORDS, tiered_node

from millstream.broker.extensions.admin.partition_metrics import tiering_families
from millstream.broker.extensions.tiering.object_store import ObjectsRefused, ObjectStoreError, object_keys
from millstream.broker.log import LogConfig
from millstream.broker.metadata import (
    METADATA_VERSION,
    NEWEST_LEVEL,
    FeatureLevelRecord,
    MetadataDelta,
    RemoteSegmentRecord,
    RemoteState,
    is_from_clone,
    new_owner_records,
    owner_of,
    writer_of,
)
from millstream.broker.partition import StoreWork

KEPT = LogConfig(remote_storage_enable=True, retention_ms=-1)


@pytest.fixture
def tiered():
    with tiered_node(keeps_committing=True) as tiered:
        tiered.node.metadata.run(tiered._propose([FeatureLevelRecord(METADATA_VERSION, NEWEST_LEVEL)]))
        tiered.partition.log.update_config(KEPT)
        tiered.node.partitions.log_config_of = lambda topic: KEPT
        yield tiered


def check(tiered):
    async def run():
        await tiered.tiering.check()
        await asyncio.gather(*tiered.tiering._tasks.values())

    tiered.node.metadata.run(run())


def become_a_copy(tiered):
    tiered.node.metadata.run(tiered._propose(new_owner_records(tiered.node.metadata.publisher.image, b"random")))


def deletes_first_segment(tiered):
    partition = tiered.partition
    first = tiered.tiering.remote_log_of(partition).segments[0]
    tiered.node.metadata.run(tiered.tiering.delete_records_before(partition, first.end_offset))
    check(tiered)
    return not tiered.store.objects.keys() >= set(object_keys(partition.topic_id, 0, first))


def own_segment(tiered, name, offset):
    known = tiered.tiering.remote_log_of(tiered.partition).segments[0]
    writer = writer_of(owner_of(tiered.node.metadata.publisher.image), 0)
    return replace(known, segment_id=name * 16, writer=writer, base_offset=offset, start_offset=offset, copied_ms=2**62)


def refuse(tiered, method, error):
    async def fail(*_):
        raise error

    setattr(tiered.store, method, fail)


def uploads(tiered, partition):
    """Whether a new segment of the partition is uploaded."""
    partition.log.update_config(KEPT)
    partition.append(batch(b"new"), now_ms=FIRST_TIMESTAMP)
    tiered.wait_until_committed(partition)
    partition.log.roll()
    check(tiered)
    return tiered.tiering.remote_log_of(partition).end_offset == partition.log.log_end_offset


def test_original_deletes_its_objects(tiered):
    assert deletes_first_segment(tiered)


def test_copy_deletes_no_inherited_objects(tiered):
    become_a_copy(tiered)
    assert not deletes_first_segment(tiered)


def test_uploads_end_at_the_last_stable_offset(tiered):
    partition = tiered.partition
    partition.log.roll()
    partition.log.producer_states.begin_verification(7, 0, 0, has_own_epoch=False).is_confirmed = True
    records = batch(b"open", producer_id=7, producer_epoch=0, base_sequence=0, transactional=True)
    partition.append(records, now_ms=FIRST_TIMESTAMP)

    assert not uploads(tiered, partition)
    assert tiered.tiering.remote_log_of(partition).end_offset == RECORDS < partition.high_watermark


@pytest.mark.parametrize("where", ["after the known segments", "among them", "in another topic"])
def test_clone_deletes_nothing_when_its_original_uploads_after_its_start(tiered, where):
    check(tiered)
    topic_id = tiered.partition.topic_id
    if where == "in another topic":
        topic_id = b"t" * 16
        record = RemoteSegmentRecord(topic_id, 0, own_segment(tiered, b"a", 0), RemoteState.COPIED)
        tiered.node.metadata.run(tiered._propose([record]))
    later = own_segment(tiered, b"b", 1 if where == "among them" else RECORDS)
    tiered.store.objects |= dict.fromkeys(object_keys(topic_id, 0, later), b"x")

    assert not deletes_first_segment(tiered)
    assert tiered.tiering.inherited_objects() == [tiered.partition]


def upload_under_new_number(tiered, *, has_clone):
    """Another cluster with the same metadata takes a new number, and uploads a segment."""
    image = tiered.node.metadata.publisher.image
    delta = MetadataDelta(image)
    delta.replay_all(new_owner_records(image, b"other", has_clone=has_clone))
    later = replace(own_segment(tiered, b"b", RECORDS), writer=writer_of(owner_of(delta.complete(10**6)), 0))
    tiered.store.objects |= dict.fromkeys(object_keys(tiered.partition.topic_id, 0, later), b"x")
    return later


def test_clone_deletes_nothing_when_its_original_has_noticed_it_first(tiered):
    later = upload_under_new_number(tiered, has_clone=True)

    assert not deletes_first_segment(tiered)
    assert not is_from_clone(tiered.node.metadata.publisher.image, (tiered.partition.topic_id, 0), later)


def test_original_that_has_noticed_its_clone_stays_recognisable_for_it(tiered):
    image_of_clone, topic_id = tiered.node.metadata.publisher.image, tiered.partition.topic_id
    tiered.store.objects |= dict.fromkeys(object_keys(topic_id, 0, own_segment(tiered, b"b", RECORDS)), b"x")
    check(tiered)

    assert uploads(tiered, tiered.partition)
    latest = tiered.tiering.remote_log_of(tiered.partition).segments[-1]
    assert latest.owner != owner_of(image_of_clone)
    assert is_from_clone(image_of_clone, (topic_id, 0), latest)


def test_original_deletes_its_objects_although_a_restored_copy_uploads(tiered):
    upload_under_new_number(tiered, has_clone=False)
    assert deletes_first_segment(tiered)


def test_incomplete_uploads_and_those_of_other_clusters_stop_no_deletion(tiered):
    topic_id, late = tiered.partition.topic_id, own_segment(tiered, b"a", RECORDS)
    foreign = object_keys(topic_id, 0, replace(late, writer=writer_of(5, 0)))
    tiered.store.objects |= dict.fromkeys([object_keys(topic_id, 0, late)[0], *foreign], b"x")

    assert deletes_first_segment(tiered)


@pytest.mark.parametrize(
    ("error", "is_handed_over", "deletes"),
    [(ObjectsRefused, False, False), (ObjectsRefused, True, True), (ObjectStoreError, True, False)],
)
def test_failed_listing_stops_deletions_but_no_uploads(tiered, error, is_handed_over, deletes):
    refuse(tiered, "list", error)
    tiered.set(remote_log_delete_inherited=is_handed_over)

    assert deletes_first_segment(tiered) is deletes
    assert uploads(tiered, tiered.partition)


def test_failed_deletion_is_counted(tiered):
    refuse(tiered, "delete", ObjectsRefused)

    assert not deletes_first_segment(tiered)
    assert 'remotedeleteerrors_total{topic="orders"} 1' in "".join(tiering_families(tiered.tiering, []))


def test_missing_objects_of_the_latest_uploads_stop_no_other_topic(tiered):
    topic_ids = [tiered.node.create(name).topic_id for name in "abc"]
    lost = [RemoteSegmentRecord(each, 0, own_segment(tiered, b"a", 0), RemoteState.COPIED) for each in topic_ids]
    tiered.node.metadata.run(tiered._propose(lost))

    assert uploads(tiered, tiered.partition)


@pytest.mark.parametrize("is_copy", [False, True])
@pytest.mark.parametrize("others", ["", "ab"])
def test_empty_store_stops_all_uploads_until_one_object_returns(tiered, is_copy, others):
    lacking = [tiered.node.create(name) for name in others]
    for each in lacking:
        record = RemoteSegmentRecord(each.topic_id, 0, own_segment(tiered, b"a", 0), RemoteState.COPIED)
        tiered.node.metadata.run(tiered._propose([record]))
    mounted, tiered.store.objects = tiered.store.objects, {}
    if is_copy:
        become_a_copy(tiered)
    new = tiered.node.create("new")

    assert not uploads(tiered, tiered.partition)
    assert not uploads(tiered, new)
    [failure] = tiered.tiering.failures()
    assert (failure.work, set(failure.partitions)) == (StoreWork.FIND, {tiered.partition, *lacking})

    tiered.store.objects = mounted
    assert uploads(tiered, new)
