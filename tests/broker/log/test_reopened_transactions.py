"""A truncation that removes a marker opens its transaction again, also if the log has forgotten the producer since."""

from __future__ import annotations

import pytest
from support.log import batch
from support.log.batches import NOW_MS
from support.log.logs import LogOnDisk

from millstream.broker.event_loop.slices import finish
from millstream.broker.log import AppendOrigin
from millstream.protocol.records import ControlType, Record, build_batch, end_transaction_marker


def end(on_disk, outcome):
    marker = end_transaction_marker(outcome, producer_id=7, producer_epoch=0, coordinator_epoch=0, timestamp_ms=NOW_MS)
    on_disk.append(marker, origin=AppendOrigin.COORDINATOR)


def promote(log):
    record = Record(2, NOW_MS, int(ControlType.MIRROR_PID_RESET).to_bytes(4), bytes(2))
    reset = build_batch(
        [record], base_offset=2, partition_leader_epoch=1, producer_id=0, producer_epoch=0, control=True
    )
    log.appender.append_as_follower(reset)


def expire(log):
    for days in (2, 4):
        finish(log.expire_producers(NOW_MS + days * 86_400_000, 1000, days * 86_400_000))


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("forget", [promote, expire])
def test_records_are_hidden_when_a_failback_replaces_a_commit_by_an_abort(forget, restarts):
    on_disk = LogOnDisk()
    on_disk.append(batch(b"undecided", producer_id=7, producer_epoch=0, base_sequence=0, transactional=True))
    end(on_disk, ControlType.COMMIT)
    forget(on_disk.log)
    assert not list(on_disk.log.producers())
    on_disk.append(batch(b"later"))
    on_disk.logs.checkpoint(0)
    if restarts:
        on_disk.restart()

    on_disk.log.truncate_to(1)
    end(on_disk, ControlType.ABORT)

    assert [each.first_offset for each in on_disk.log.aborted_transactions(0, 2)] == [0]


def test_truncated_log_without_producers_needs_no_scan():
    on_disk = LogOnDisk()
    for _ in range(3):
        on_disk.append(batch(b"plain"))
    on_disk.logs.checkpoint(0)

    on_disk.log.truncate_to(2)

    assert on_disk.log.producer_snapshots.empty_until == 2
