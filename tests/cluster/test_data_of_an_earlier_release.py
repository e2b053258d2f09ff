"""Data of every release opens whole."""

from __future__ import annotations

import pytest
from support.faults.wire import Wire
from support.log import keyed_batch, records_of
from support.processes.broker_process import BrokerProcess
from support.processes.former_version import former_version
from support.waiting import wait_until

pytestmark = pytest.mark.exhaustive

RELEASE = "71a15fa6"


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
