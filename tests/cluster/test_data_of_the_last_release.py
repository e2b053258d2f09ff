"""Data of release 0.5.0 opens whole, and that release can use it again until `metadata.version` is raised."""

from __future__ import annotations

import pytest
from support.faults.wire import Wire
from support.log import batch, records_of
from support.processes.broker_process import BrokerProcess
from support.processes.former_version import former_version

from millstream.broker.metadata import CHECKED_STORAGE_MIN_LEVEL, METADATA_VERSION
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
