"""The table of storage failures: what follows from each cause, and from any sequence of them."""

from __future__ import annotations

from random import Random

import pytest

from millstream.broker.cluster import FINAL_FOR_A_LOG, Cause, DiskReport, StorageFailures
from millstream.broker.cluster.storage_failures import (
    FAILED_WRITES_OF_A_DISK,
    JOURNAL_STOP_MS,
    LOG_STOP_MS,
    REPORTED_REPLICAS_MAX,
    WRITE_FORGOTTEN_MS,
    WRITE_RETRY_MS,
)

KEY = (bytes(16), 0)
OF_REPLICAS = (Cause.SEGMENT_WRITE, Cause.OFFLINE_LOG, Cause.NEW_COPY, *FINAL_FOR_A_LOG)
NOTHING, REPLICA, ALL = DiskReport(), DiskReport(failed_replicas=frozenset([KEY])), DiskReport(refuses_writes=True)
# By cause: the report, whether appends are refused without a try, and whether the node stops if that is confirmed.
TABLE = {
    Cause.CHECKPOINT: (NOTHING, False, False),
    Cause.SEGMENT_SYNC: (NOTHING, False, True),
    Cause.NEW_COPY: (REPLICA, False, False),
    Cause.SEGMENT_WRITE: (REPLICA, False, False),
    Cause.OFFLINE_LOG: (REPLICA, False, False),
    Cause.FAILED_LOG: (REPLICA, False, False),
    Cause.REMOVED_FILES: (REPLICA, False, False),
    Cause.NEEDED_LOG: (NOTHING, False, True),
    Cause.REFUSING_DISK: (ALL, False, False),
    Cause.HANGING_DISK: (NOTHING, True, False),
    Cause.FULL_JOURNAL: (ALL, True, False),
    Cause.JOURNAL: (ALL, True, True),
    Cause.METADATA_LOG: (ALL, True, True),
}


@pytest.fixture
def failures():
    return StorageFailures()


def fail(failures, cause, count=1):
    if cause not in OF_REPLICAS:
        failures.failed(cause, cause.name)
        return
    for index in range(count):
        failures.replica_failed(cause, (KEY[0], index), cause.name)


def report(failures):
    return failures.report(NOTHING, lambda key: True)


def stops(failures, *, is_confirmed=False, is_registered=True, is_left_behind=True):
    return bool(
        failures.reason_to_stop(is_registered=is_registered, is_left_behind=is_left_behind, is_confirmed=is_confirmed)
    )


@pytest.mark.parametrize("cause", Cause)
def test_each_cause_has_the_effects_of_its_row(failures, cause):
    fail(failures, cause)
    failures.tick(WRITE_RETRY_MS)
    early = report(failures), bool(failures.refusal)

    failures.files_saved(KEY)
    failures.tick(LOG_STOP_MS)

    assert (*early, stops(failures, is_confirmed=True)) == TABLE[cause]
    assert stops(failures) == (cause is Cause.METADATA_LOG)
    assert not stops(failures, is_left_behind=False)
    assert stops(failures, is_registered=False) == (cause in (Cause.JOURNAL, Cause.METADATA_LOG))


@pytest.mark.parametrize(("cause", "wait_ms"), [(Cause.JOURNAL, JOURNAL_STOP_MS), (Cause.NEEDED_LOG, LOG_STOP_MS)])
def test_node_asks_to_stop_when_the_others_have_had_time_to_report(failures, cause, wait_ms):
    fail(failures, cause)
    failures.tick(wait_ms - 1)
    assert not report(failures).asks_to_stop

    failures.tick(1)
    assert report(failures).asks_to_stop


def test_failed_write_counts_only_after_its_retries_and_while_it_is_repeated(failures):
    fail(failures, Cause.SEGMENT_WRITE)
    failures.tick(WRITE_RETRY_MS - 1)
    assert report(failures) == NOTHING

    fail(failures, Cause.SEGMENT_WRITE)
    failures.tick(WRITE_FORGOTTEN_MS - 1)
    assert report(failures) == REPLICA

    failures.tick(1)
    assert report(failures) == NOTHING


def test_failed_writes_end_with_the_full_disk_that_caused_them(failures):
    fail(failures, Cause.SEGMENT_WRITE)
    fail(failures, Cause.REFUSING_DISK)
    failures.tick(WRITE_RETRY_MS)
    assert not failures.failed_writes

    failures.recovered(Cause.REFUSING_DISK)
    assert report(failures) == NOTHING


@pytest.mark.parametrize(
    ("cause", "count"), [(Cause.SEGMENT_WRITE, FAILED_WRITES_OF_A_DISK), (Cause.FAILED_LOG, REPORTED_REPLICAS_MAX + 1)]
)
def test_whole_disk_is_reported_when_many_replicated_partitions_fail(failures, cause, count):
    fail(failures, cause, count)
    failures.tick(WRITE_RETRY_MS)

    assert report(failures) == ALL
    assert len(failures.report(NOTHING, lambda key: key != KEY).failed_replicas) == count - 1


def test_invariants_hold_for_any_order_of_failures_and_recoveries():
    for seed in range(100):
        rng, failures, present = Random(seed), StorageFailures(), set()
        for cause in rng.choices([each for each in Cause if each is not Cause.METADATA_LOG], k=20):
            if cause not in present or cause in (Cause.JOURNAL, Cause.SEGMENT_WRITE):
                fail(failures, cause)
                present.add(cause)
            else:
                failures.replica_recovered(cause, KEY) if cause in OF_REPLICAS else failures.recovered(cause)
                present.remove(cause)
            failures.tick(rng.choice((250, LOG_STOP_MS)))

            reported, has_journal = report(failures), Cause.JOURNAL not in present
            assert not stops(failures), "no stop without a confirmation"
            assert has_journal or failures.refusal == "JOURNAL", "no recovery ends a failure of the journal"
            assert not (reported.asks_to_stop and Cause.REMOVED_FILES in present), "no stop before files are saved"
            assert not (reported.asks_to_stop and reported.refuses_writes and has_journal), "no stop of a full node"


def test_new_copy_is_still_reported_when_the_whole_disk_refuses_writes(failures):
    failures.copy_began(KEY, 5)

    failures.failed(Cause.REFUSING_DISK, "it is full")

    assert report(failures) == DiskReport(refuses_writes=True, failed_replicas=frozenset([KEY]))
