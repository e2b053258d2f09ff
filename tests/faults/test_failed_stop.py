"""The exit status of a node says whether its stop has stored everything."""

from __future__ import annotations

import resource
import sys
import time

import pytest
from support.faults.wire import Wire
from support.log.batches import batch

FILE_BYTES_MAX = 100_000


@pytest.mark.skipif(sys.platform != "linux", reason="changes a limit of another process")
@pytest.mark.parametrize("fails", [True, False])
def test_exit_status_is_1_only_when_the_last_commit_of_the_journal_fails(start_broker, fails):
    broker = start_broker({"flush": "interval", "log.flush.interval.ms": "600000"})
    with Wire(broker.bootstrap) as wire:
        wire.create_topic("t")
        records = batch(bytes(2 * FILE_BYTES_MAX), timestamp=int(time.time() * 1000))
        assert not wire.produce("t", records).error_code
    if fails:
        # Only the journal still has to write the records. All other files that a stop writes are small.
        resource.prlimit(broker.process.pid, resource.RLIMIT_FSIZE, (FILE_BYTES_MAX, FILE_BYTES_MAX))

    status = broker.stop()

    log = broker.log_text()
    assert (status, "STORAGE FAILED" in log, "was not clean" in log) == (int(fails), fails, False)
