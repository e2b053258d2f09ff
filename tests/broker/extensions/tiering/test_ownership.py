"""Who owns an object, and which lost segments a partition takes back."""

from __future__ import annotations

import re
import shutil
from contextlib import suppress
from functools import partial

import msgspec
import pytest
from simulation.simulated_clock import SimulatedClock
from simulation.world import World
from support.tiering.memory_store import MemoryStore
from support.tiering.tiered_node import tiered_node

from millstream.broker.config import BrokerConfig, ConfigError
from millstream.broker.extensions.tiering.lost_segments import chain_of, is_ambiguous
from millstream.broker.extensions.tiering.object_store import (
    LOG,
    ObjectsRefused,
    ObjectStoreError,
    object_key,
    segment_of_key,
)
from millstream.broker.extensions.tiering.ownership import LIST_ATTEMPTS, LIST_WAIT_MS_MAX, Ownership
from millstream.broker.metadata import (
    EMPTY_IMAGE,
    MetadataDelta,
    Place,
    RemoteLog,
    RemoteSegment,
    RemoteSegmentRecord,
    RemoteState,
    is_own,
    new_owner_records,
    writer_of,
)
from millstream.broker.metadata.remote_logs import OWNER_MAX
from millstream.broker.platform.platform import locate

# The names that 0.7.0 deletes if its metadata does not know them.
DELETED_BY_RELEASES = re.compile(r"[0-9a-f]{32}/[0-9]+/[0-9]{10}-[0-9]{20}-[0-9a-f]{32}\.(log|indexes)(\.tmp)?")


def segment(start, end, writer=1):
    return RemoteSegment(b"%016d" % start, writer, start, start, end, 100, 5, 5, ((1, start),))


@pytest.mark.parametrize("owner", [1, OWNER_MAX])
@pytest.mark.parametrize("epoch", [0, 2**31 - 1])
def test_name_has_the_owner_and_is_left_alone_by_earlier_releases(owner, epoch):
    stored = msgspec.msgpack.encode(segment(0, 5, writer_of(owner, epoch)))
    key = object_key(bytes(16), 0, msgspec.msgpack.decode(stored, type=RemoteSegment), LOG)

    assert not DELETED_BY_RELEASES.fullmatch(key)
    assert (segment_of_key(key).owner, segment_of_key(key).leader_epoch) == (owner, epoch)


def test_object_of_an_earlier_release_keeps_its_name_and_belongs_only_to_the_original():
    released, delta = segment(0, 5, writer=7), MetadataDelta(EMPTY_IMAGE)
    delta.replay_all(new_owner_records(EMPTY_IMAGE, b"random"))

    assert DELETED_BY_RELEASES.fullmatch(object_key(bytes(16), 0, released, LOG))
    assert is_own(EMPTY_IMAGE, released.owner)
    assert not is_own(delta.complete(1), released.owner)


@pytest.mark.parametrize(
    ("changed", "is_copy"),
    [
        ("inode", True),
        ("location address", True),
        ("location", False),
        ("address", False),
        ("directory_id inode", False),
    ],
)
def test_copies_and_snapshots_differ_from_moves_and_new_disks(changed, is_copy):
    former = Place("id", "inode", "host:/data", "host:9092")
    assert msgspec.structs.replace(former, **dict.fromkeys(changed.split(), "other")).is_copy_of(former) is is_copy


def test_directory_keeps_its_inode_when_renamed_but_not_when_copied(tmp_path):
    (original := tmp_path / "original").mkdir()
    inode, _ = locate(str(original))

    assert locate(str(shutil.copytree(original, tmp_path / "copy")))[0] != inode
    assert locate(str(original.rename(tmp_path / "renamed")))[0] == inode


def test_hand_over_is_refused_in_a_configuration_file():
    with pytest.raises(ConfigError, match="configs alter broker"):
        BrokerConfig.from_properties({"remote.log.delete.inherited": "true"})


@pytest.mark.parametrize(
    ("known", "found", "expected"),
    [
        ([], [(10, 30), (0, 15), (5, 12)], [(0, 15), (15, 30)]),
        ([], [(0, 10), (20, 30)], [(20, 30)]),
        ([], [(0, 10)], []),
        ([(0, 10)], [(0, 10), (20, 30)], [(10, 30)]),
    ],
)
def test_lost_segments_are_joined_up_to_the_local_log(known, found, expected):
    log = RemoteLog(end_offset=10 if known else 0, segments=tuple(segment(*each) for each in known))
    chain = chain_of([segment(*each) for each in found], log, local_start=30)
    assert [(each.start_offset, each.end_offset) for each in chain] == expected


@pytest.mark.parametrize(
    ("start", "end", "is_refused"), [(10, 20, True), (5, 25, True), (0, 10, False), (20, 30, False)]
)
def test_gap_stays_open_only_if_another_cluster_could_fill_it_too(start, end, is_refused):
    known = RemoteLog(end_offset=10, segments=(segment(0, 10),))
    found = [segment(0, 10), segment(10, 20), segment(start, end, writer_of(2, 1))]

    assert is_ambiguous(found, known) == is_refused


@pytest.mark.parametrize(("other", "expected"), [((1, 12), True), ((4, 9), True), ((4, 12), False), ((9, 12), False)])
def test_segment_with_other_boundaries_competes_unless_it_only_continues(other, expected):
    found = [segment(0, 3), segment(3, 9), segment(*other, writer_of(2, 0))]
    assert is_ambiguous(found, RemoteLog()) is expected


CHECKS_MAX = LIST_WAIT_MS_MAX // 30_000  # the default of remote.log.manager.task.interval.ms
ONLY_LISTINGS_FAIL = {"list": ObjectStoreError}
OUTAGE = dict.fromkeys(["list", "head", "put"], ObjectStoreError)
EXPIRED_KEY = dict.fromkeys(["list", "head", "put"], ObjectsRefused)


class FailingStore(MemoryStore):
    """An object store whose methods raise their entry in `errors`. It recovers after `failures_max` failures."""

    def __init__(self, failures_max=float("inf")):
        super().__init__()
        self.errors, self.failures_max, self.succeeded = {}, failures_max, set()
        for name in OUTAGE:
            setattr(self, name, partial(self._call, name, getattr(self, name)))

    async def _call(self, name, method, *arguments):
        if name in self.errors and self.failures_max:
            self.failures_max -= 1
            raise self.errors[name]
        self.succeeded.add(name)
        return await method(*arguments)


def failed_checks(store, errors_of_checks):
    """Returns how many comparisons with the store fail before one ends. None if all fail."""
    with tiered_node() as tiered:
        metadata, clock = tiered.node.metadata, SimulatedClock(World(1))
        ownership = Ownership(store, None, publisher=metadata.publisher, config=lambda: metadata.config, clock=clock)
        for count, errors in enumerate(errors_of_checks):
            store.errors = errors
            with suppress(ObjectStoreError):
                metadata.run(ownership.compare_with_store())
            if ownership.is_known:
                return count
    return None


@pytest.mark.parametrize(
    ("errors", "expected"),
    [
        ({"list": ObjectsRefused}, 0),
        # S3 does not tell a key that may not list that an object was removed.
        (dict.fromkeys(["list", "head"], ObjectsRefused), 0),
        (dict.fromkeys(["list", "put"], ObjectsRefused), 0),
        (ONLY_LISTINGS_FAIL, CHECKS_MAX),
        (OUTAGE | {"list": ObjectsRefused}, None),
        (OUTAGE, None),
        (EXPIRED_KEY, None),
    ],
)
def test_comparison_ends_without_a_listing_only_if_the_store_accepts_other_requests(errors, expected, caplog):
    store = FailingStore()

    assert failed_checks(store, [errors] * 2 * CHECKS_MAX) == expected
    assert ("cannot be listed" in caplog.text) == (expected is not None)
    assert not store.objects


def test_key_that_cannot_list_works_after_the_objects_of_a_deleted_topic_were_removed_by_hand():
    class Unlisted(MemoryStore):
        async def list(self, prefix):
            raise ObjectsRefused

        async def head(self, key):
            if key not in tiered.store.objects:
                raise ObjectsRefused  # S3 does not tell such a key that an object is missing
            return await tiered.store.head(key)

    newest = msgspec.structs.replace(segment(0, 5), copied_ms=2**62)
    with tiered_node() as tiered:
        metadata, clock = tiered.node.metadata, tiered.node.services.clock
        metadata.run(tiered._propose([RemoteSegmentRecord(b"a deleted topic.", 0, newest, RemoteState.COPIED)]))
        ownership = Ownership(
            Unlisted(), None, publisher=metadata.publisher, config=lambda: metadata.config, clock=clock
        )
        metadata.run(ownership.compare_with_store())

    assert ownership.is_known


def test_outage_does_not_shorten_the_wait_for_a_listing():
    errors = [ONLY_LISTINGS_FAIL] + [OUTAGE] * CHECKS_MAX + [ONLY_LISTINGS_FAIL] * CHECKS_MAX
    assert failed_checks(FailingStore(), errors) == 2 * CHECKS_MAX


@pytest.mark.parametrize("failures", range(1, LIST_ATTEMPTS + 3))
def test_store_is_listed_if_its_key_is_renewed_during_the_comparison(failures):
    store = FailingStore(failures)

    assert failed_checks(store, [EXPIRED_KEY] * 2) is not None
    assert "list" in store.succeeded
