"""Each invariant of failovers and repairs reports its violation, and accepts what is only unusual."""

from __future__ import annotations

import pytest

from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.protocol.errors import ErrorCode
from millstream.protocol.records import Record, build_batch
from simulation.invariants import healing as invariants
from simulation.invariants.history import History, Outcome, ProducerFailure, ProducerPair, Reset
from simulation.invariants.replica_files import leftovers, stored_batches
from simulation.machines.filesystem import SimulatedFilesystem

PARTITION = ("orders", 1)


@pytest.fixture
def history():
    return History(lambda: 0.0)


def disk_with(files):
    disk = SimulatedFilesystem()
    for path, data in files.items():
        disk.make_directory(f"data/{path.partition('/')[0]}")
        disk.open(f"data/{path}", create=True).append([data])
    return disk


@pytest.mark.parametrize(
    "invariant",
    [invariants.kills_alone_lose_no_acknowledged_record, invariants.a_repair_never_deletes_the_last_intact_copy],
)
def test_record_may_be_missing_only_if_it_was_not_acknowledged(history, invariant):
    history.end_send(history.begin_send("p", PARTITION, (b"sure",)), Outcome.ACKNOWLEDGED, 0)
    history.end_send(history.begin_send("p", PARTITION, (b"unsure",)), Outcome.UNKNOWN)

    assert invariant(history, {PARTITION: {b"sure"}}) is None
    assert "'sure' of orders-1" in invariant(history, {PARTITION: {b"unsure"}})


def test_copy_counts_in_a_former_directory_but_not_when_it_is_corrupt_or_torn():
    one, two = (bytes(build_batch([Record(0, 0, None, value, [])])) for value in (b"one", b"two"))
    disk = disk_with(
        {"orders-1/0.log": one[:-1] + b"?" + one[:30], "orders-1.a-stray/0.log": two, "orders-10/0.log": one}
    )

    assert [batch.values for batch in stored_batches(disk, PARTITION)] == [(), (b"two",)]


@pytest.mark.parametrize(("code", "is_fatal"), [("KAFKA_STORAGE_ERROR", False), ("INVALID_TIMESTAMP", True)])
def test_error_is_fatal_unless_clients_retry_it(history, code, is_fatal):
    history.add_error("p", PARTITION, ErrorCode[code])

    assert bool(invariants.a_correct_client_gets_no_fatal_error(history)) == is_fatal


@pytest.mark.parametrize(("code", "is_fatal"), [("PRODUCER_FENCED", False), ("INVALID_TXN_STATE", True)])
def test_transactional_producer_may_end_only_by_fencing(history, code, is_fatal):
    now = history.moment()
    history.producer_failures.append(
        ProducerFailure("p", "a", ProducerPair(1, 0), "Produce", ErrorCode[code], now, 6, now)
    )

    assert bool(invariants.a_correct_client_gets_no_fatal_error(history)) == is_fatal


def test_reset_of_a_consumer_is_reported(history):
    assert invariants.a_correct_client_skips_no_record(history) is None

    history.resets.append(Reset("c", 2, PARTITION, 5, 9, history.moment()))

    assert "from offset 5 of orders-1 to 9" in invariants.a_correct_client_skips_no_record(history)


def test_rising_epoch_is_reported_but_not_a_new_or_deleted_topic():
    assert invariants.leader_epochs_stop_rising({PARTITION: 4, ("old", 0): 1}, {PARTITION: 4, ("new", 0): 2}) is None
    assert "from epoch 4 to 5" in invariants.leader_epochs_stop_rising({PARTITION: 4}, {PARTITION: 5})


def test_consumer_is_reported_until_it_has_reached_the_end(history):
    history.final_offsets["c", PARTITION] = 7
    assert "offset 7" in invariants.consumers_reach_the_end(history)

    history.finished.add(("c", PARTITION))

    assert invariants.consumers_reach_the_end(history) is None


@pytest.mark.parametrize(
    ("path", "problem", "partitions"),
    [
        ("orders-1.a-stray/0.log", "", ("orders-1",)),
        ("journal/1.kept", "*.kept", ()),
        ("journal/1.kept.tmp", "1.kept.tmp", ()),
    ],
)
def test_leftover_needs_a_finding_that_names_it(path, problem, partitions):
    found = leftovers(disk_with({path: b"abc", "orders-1/0.log": b"in use"}))
    naming = Finding(Kind.LEFTOVER_FILES, Severity.WARNING, problem, partitions=partitions)
    other = Finding(Kind.DISK_FULL, Severity.CRITICAL, "The disk is full")

    assert invariants.health_names_all_space_that_a_repair_has_left(1, found, [other, naming]) is None
    assert "takes 3 bytes" in invariants.health_names_all_space_that_a_repair_has_left(1, found, [other])
