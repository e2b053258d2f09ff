"""Data of release 0.5.0 opens whole, and that release can use it again until `metadata.version` is raised."""

from __future__ import annotations

import shutil

import pytest
from support.faults.wire import Wire
from support.log import batch, keyed_batch, records_of
from support.processes.broker_process import BrokerProcess
from support.processes.former_version import former_version
from support.waiting import wait_until

from millstream.broker.metadata import CHECKED_STORAGE_MIN_LEVEL, METADATA_VERSION
from millstream.broker.tools.cli.app import run
from millstream.protocol.messages.cluster import FeatureUpdateKey, UpdateFeaturesRequest
from millstream.wal.segment_file import SALTED_VERSION

pytestmark = pytest.mark.exhaustive

RELEASE = "71a15fa6"


def is_salted(node, journal):
    return int.from_bytes(max((node.data_directory / journal).glob("*.wal")).read_bytes()[12:16]) == SALTED_VERSION


def test_journals_become_salted_only_when_the_level_is_raised(tmp_path):
    release, node = former_version(RELEASE, tmp_path / "release"), BrokerProcess(tmp_path / "node")
    values, topics = [b"small", bytes(300_000), b"in the journal"], []
    update = FeatureUpdateKey(feature=METADATA_VERSION, max_version_level=CHECKED_STORAGE_MIN_LEVEL)

    for node.source, is_raised in ((release, False), (None, False), (release, False), (None, True), (None, True)):
        with node, Wire(node.bootstrap) as wire:  # ends with kill -9
            for topic in topics:
                assert [record.value for record in records_of(wire.fetch(topic).records)] == values
            if is_raised:
                assert not wire.call(UpdateFeaturesRequest(feature_updates=[update]), 2).error_code
            topics.append(f"run-{len(topics)}")
            wire.create_topic(topics[-1])
            assert [wire.produce(topics[-1], batch(value)).base_offset for value in values] == [0, 1, 2]
        assert is_salted(node, "journal") == is_salted(node, "metadata") == is_raised
        # Only the journal can restore the last record.
        segment = node.data_directory / f"{topics[-1]}-0" / "00000000000000000000.log"
        segment.write_bytes(segment.read_bytes()[:-5])


def test_every_fetch_finds_the_next_record_in_a_log_that_the_release_compacted(tmp_path):
    settings = {"log.cleaner.backoff.ms": "200", "log.flush.offset.checkpoint.interval.ms": "300"}
    node, large = BrokerProcess(tmp_path / "node", settings), bytes(600_000)
    # Each large record begins a segment. Compaction empties the last batch of the first, and cuts that of the second.
    replaced = (b"replaced", b"x")
    batches = [[(b"a", large)], [replaced], [(b"b", large), replaced], [(b"c", large), replaced], [(b"d", large)]]

    def next_offsets(wire):
        fetched = [records_of(wire.fetch("state", at, partition_max_bytes=1).records) for at in range(7)]
        return [next((each.offset for each in got if each.offset >= at), None) for at, got in enumerate(fetched)]

    node.source = former_version(RELEASE, tmp_path / "release")
    with node, Wire(node.bootstrap) as wire:
        wire.create_topic("state", cleanup_policy="compact", segment_bytes="1048576", min_cleanable_dirty_ratio="0.01")
        assert not any(wire.produce("state", keyed_batch(pairs)).error_code for pairs in batches)
        wait_until(lambda: next_offsets(wire) == [0, None, 2, None, 4, 5, 6], "the log is compacted")
    node.source = None
    with node, Wire(node.bootstrap) as wire:
        assert next_offsets(wire) == [0, 2, 2, 4, 4, 5, 6]


def test_loss_of_an_only_replica_can_be_accepted_at_a_level_that_stores_no_unclean_elections(tmp_path):
    node = BrokerProcess(tmp_path / "node")
    node.source = former_version("39dd1ea6", tmp_path / "release")
    with node, Wire(node.bootstrap) as wire:
        wire.create_topic("orders")
        assert not wire.produce("orders", batch(b"lost")).error_code
    shutil.rmtree(node.data_directory / "orders-0")
    node.source = None
    with node, Wire(node.bootstrap) as wire:
        assert wire.produce("orders", batch(b"refused")).error_code
        assert run(["partitions", "elect-leaders", "orders:0", "--unclean", "--yes", "-b", node.bootstrap]) == 0
        assert wire.produce("orders", batch(b"new")).base_offset == 0
