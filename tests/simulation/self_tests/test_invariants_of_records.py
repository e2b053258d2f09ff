"""Tests for the invariants of records: a valid run passes, and each violation is detected."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

import pytest

from millstream.protocol import TopicPartition
from simulation.invariants import records as invariants
from simulation.invariants.checker import check
from simulation.invariants.history import Fetch, History, Loss, Outcome, SeenRecord
from simulation.invariants.run_result import RunResult
from simulation.invariants.watchers import InvariantViolation

PARTITION: TopicPartition = ("orders", 0)
NODES = (1, 2, 3)


@dataclass(frozen=True)
class LogRecord:
    """A record in a log."""

    offset: int
    value: bytes | None
    leader_epoch: int = 1
    producer_id: int = 7
    producer_epoch: int = 0
    sequence: int = 0
    key: bytes | None = None
    is_transactional: bool = False
    is_control: bool = False


class Run:
    """A valid run. Two batches are acknowledged, two have an unknown outcome and one of them is stored, and one failed.
    All stored records were read. Each test changes one detail."""

    def __init__(self) -> None:
        self.time_s = 0.0
        self.history = History(self._now)
        self.sends = [
            self.send((b"a", b"b"), Outcome.ACKNOWLEDGED, 0),
            self.send((b"c",), Outcome.UNKNOWN),
            self.send((b"d",), Outcome.UNKNOWN),
            self.send((b"e", b"f"), Outcome.ACKNOWLEDGED, 3),
            self.send((b"g",), Outcome.FAILED),
        ]
        self.values: dict[int, list[bytes | None]] = {node_id: [b"a", b"b", b"c", b"e", b"f"] for node_id in NODES}
        self.logs = {PARTITION: {node_id: self.log(self.values[node_id]) for node_id in NODES}}
        self.fetch("c1", 0, [b"a", b"b"], high_watermark=2)
        self.fetch("c1", 2, [b"c", b"e", b"f"], high_watermark=5)
        self.fetch("c2", 0, [b"a", b"b", b"c"], high_watermark=3, node_id=2, leader_epoch=2)

    def _now(self) -> float:
        self.time_s += 1
        return self.time_s

    def send(
        self, values: tuple[bytes, ...], outcome: Outcome, base_offset: int = -1, *, is_idempotent: bool = True
    ) -> int:
        send = self.history.begin_send("p", PARTITION, values, is_idempotent=is_idempotent)
        self.history.end_send(send, outcome, base_offset)
        return len(self.history.sends) - 1

    @staticmethod
    def log(values: list[bytes | None]) -> list[LogRecord]:
        return [LogRecord(offset, value) for offset, value in enumerate(values)]

    def set_log(self, node_id: int, values: list[bytes | None]) -> None:
        self.logs[PARTITION][node_id] = self.log(values)

    def set_all_logs(self, values: list[bytes | None]) -> None:
        for node_id in NODES:
            self.set_log(node_id, values)

    def change(self, node_id: int, at: int, **what: object) -> None:
        log = self.logs[PARTITION][node_id]
        log[at] = replace(log[at], **what)  # type: ignore[arg-type]

    def fetch(
        self,
        client: str,
        offset: int,
        values: list[bytes],
        *,
        high_watermark: int,
        node_id: int = 1,
        leader_epoch: int = 1,
        record_epoch: int = 1,
    ) -> None:
        records = tuple(SeenRecord(at, record_epoch, value) for at, value in enumerate(values, offset))
        began, ended = self.history.moment(), self.history.moment()
        self.history.fetches.append(
            Fetch(client, node_id, PARTITION, leader_epoch, offset, high_watermark, 0, records, began, ended)
        )

    @property
    def run_result(self) -> RunResult:
        return RunResult(self.history, self.logs)


def violation_of(invariant: Callable[[RunResult], str | None], run: Run) -> str:
    why = invariant(run.run_result)
    assert why is not None, f"{invariant.__name__} detected nothing"
    return why


@pytest.mark.parametrize("invariant", invariants.INVARIANTS, ids=lambda invariant: invariant.__name__)
def test_valid_run_passes(invariant: Callable[[RunResult], str | None]) -> None:
    assert invariant(Run().run_result) is None


def test_error_describes_the_first_violation_and_names_the_others() -> None:
    run = Run()
    run.set_log(3, [b"a", b"b", b"c", b"e"])

    with pytest.raises(InvariantViolation) as broken:
        check(run.run_result)

    first, others = str(broken.value).split("\n")
    assert first == (
        "every acknowledged record is on every in sync replica: 'f' was acknowledged to p at 8.000 s for offset 4 of "
        "orders-0; on node 3 it is missing, the log has 4 records"
    )
    assert others == "also violated: a batch is whole or absent, in sync replicas are identical"


class TestReplicas:
    def test_violation_when_a_replica_misses_an_acknowledged_record(self) -> None:
        run = Run()
        run.set_log(2, [b"a", b"b", b"c"])
        why = violation_of(invariants.every_acknowledged_record_is_on_every_in_sync_replica, run)
        assert "'e'" in why and "node 2 it is missing" in why

    def test_violation_when_an_acknowledged_record_has_another_offset(self) -> None:
        run = Run()
        run.set_all_logs([b"c", b"a", b"b", b"e", b"f"])
        why = violation_of(invariants.every_acknowledged_record_is_on_every_in_sync_replica, run)
        assert "for offset 0" in why and "it is at 1" in why

    def test_violation_when_an_acknowledged_duplicate_is_not_stored(self) -> None:
        run = Run()
        run.send((b"h",), Outcome.ACKNOWLEDGED, -1)
        assert "'h'" in violation_of(invariants.every_acknowledged_record_is_on_every_in_sync_replica, run)
        run.set_all_logs([b"a", b"b", b"c", b"e", b"f", b"h"])
        assert invariants.every_acknowledged_record_is_on_every_in_sync_replica(run.run_result) is None

    def test_violation_when_a_written_partition_has_no_replica(self) -> None:
        run = Run()
        run.logs.clear()
        assert "orders-0" in violation_of(invariants.every_written_partition_has_in_sync_replicas, run)

    def test_violation_when_a_record_is_stored_twice(self) -> None:
        run = Run()
        run.set_log(3, [b"a", b"b", b"c", b"e", b"f", b"c"])
        assert "at 2 and at 5" in violation_of(invariants.no_record_is_stored_twice, run)

    def test_violation_when_records_are_out_of_order(self) -> None:
        run = Run()
        run.set_all_logs([b"a", b"b", b"e", b"f", b"c"])
        assert "'c' comes after 'f'" in violation_of(invariants.records_are_in_the_order_in_which_they_were_sent, run)

    def test_valid_when_a_batch_without_sequences_is_appended_late(self) -> None:
        run = Run()
        run.history.sends[1].is_idempotent = False
        run.set_all_logs([b"a", b"b", b"e", b"f", b"c"])
        assert invariants.records_are_in_the_order_in_which_they_were_sent(run.run_result) is None

    @pytest.mark.parametrize("log", [[b"a", b"c", b"e", b"f"], [b"a", b"c", b"b", b"e", b"f"]])
    def test_violation_when_a_batch_is_incomplete_or_split(self, log: list[bytes | None]) -> None:
        run = Run()
        run.set_log(1, log)
        assert "node 1" in violation_of(invariants.a_batch_is_whole_or_absent, run)

    def test_violation_when_a_rejected_record_is_stored(self) -> None:
        run = Run()
        run.set_log(2, [b"a", b"b", b"c", b"e", b"f", b"g"])
        assert "'g' is at 5" in violation_of(invariants.rejected_records_are_not_stored, run)

    def test_violation_when_a_consumer_reads_a_rejected_record(self) -> None:
        run = Run()
        run.fetch("c3", 5, [b"g"], high_watermark=6)
        assert "c3 read 'g' at 5" in violation_of(invariants.rejected_records_are_not_stored, run)

    @pytest.mark.parametrize("value", [b"z", b"", None])
    def test_violation_when_a_stored_record_was_never_sent(self, value: bytes | None) -> None:
        run = Run()
        run.change(1, 2, value=value)
        assert "at 2" in violation_of(invariants.every_stored_record_was_sent, run)

    def test_violation_when_a_record_is_in_the_wrong_partition(self) -> None:
        run = Run()
        run.logs["orders", 1] = {1: run.log([b"a"])}
        assert "orders-1" in violation_of(invariants.every_stored_record_was_sent, run)

    def test_violation_when_a_consumer_reads_a_record_that_was_never_sent(self) -> None:
        run = Run()
        run.fetch("c3", 5, [b"z"], high_watermark=6)
        assert "c3 read 'z'" in violation_of(invariants.every_stored_record_was_sent, run)

    def test_violation_when_an_offset_is_acknowledged_for_two_records(self) -> None:
        run = Run()
        run.history.sends[3].base_offset = 1
        assert "offset 1" in violation_of(invariants.an_offset_is_acknowledged_for_one_record, run)

    @pytest.mark.parametrize("offset", [0, 2])
    def test_violation_when_a_log_has_a_gap(self, offset: int) -> None:
        run = Run()
        del run.logs[PARTITION][2][offset]
        assert f"instead of {offset}" in violation_of(invariants.a_log_has_no_gaps, run)

    def test_violation_when_the_leader_epoch_decreases_in_a_log(self) -> None:
        run = Run()
        run.change(1, 1, leader_epoch=2)
        assert "offset 2" in violation_of(invariants.leader_epochs_in_a_log_never_decrease, run)

    @pytest.mark.parametrize(
        "difference", [{"value": b"x"}, {"leader_epoch": 2}, {"producer_id": 8}, {"sequence": 5}, {"offset": 9}]
    )
    def test_violation_when_replicas_have_different_records(self, difference: dict[str, object]) -> None:
        run = Run()
        run.change(3, 4, **difference)
        assert "at 4 of orders-0 node 1" in violation_of(invariants.in_sync_replicas_are_identical, run)

    def test_violation_when_replicas_have_different_lengths(self) -> None:
        run = Run()
        run.set_log(2, [b"a", b"b", b"c", b"e", b"f", b"d"])
        assert "5 records on node 1 and 6 on node 2" in violation_of(invariants.in_sync_replicas_are_identical, run)


class TestConsumers:
    def test_violation_when_consumers_read_different_records_at_an_offset(self) -> None:
        run = Run()
        run.logs.clear()
        run.fetch("c3", 2, [b"d"], high_watermark=5)
        why = violation_of(invariants.consumers_read_identical_records, run)
        assert "offset 2" in why and "c1" in why and "c3" in why

    def test_violation_when_consumers_read_different_epochs_at_an_offset(self) -> None:
        run = Run()
        run.fetch("c3", 0, [b"a"], high_watermark=5, record_epoch=0)
        assert "of epoch 0 to c3" in violation_of(invariants.consumers_read_identical_records, run)

    def test_violation_when_no_replica_has_a_consumed_record(self) -> None:
        run = Run()
        run.fetch("c2", 5, [b"d"], high_watermark=6)
        assert "no replica has it at the end" in violation_of(invariants.consumers_read_identical_records, run)

    def test_violation_when_a_replica_differs_from_a_consumed_record(self) -> None:
        run = Run()
        run.set_all_logs([b"a", b"b", b"d", b"e", b"f"])
        assert "at the end and 'c'" in violation_of(invariants.consumers_read_identical_records, run)

    def test_violation_when_a_consumer_reads_above_the_high_watermark(self) -> None:
        run = Run()
        run.fetch("c2", 3, [b"e", b"f"], high_watermark=4)
        assert "offset 4" in violation_of(invariants.no_consumer_reads_above_the_high_watermark, run)

    def test_violation_when_a_consumer_misses_a_record(self) -> None:
        run = Run()
        run.fetch("c2", 4, [b"f"], high_watermark=5)
        assert "c2 read offset 4" in violation_of(invariants.a_consumer_reads_without_gaps, run)

    def test_violation_when_a_consumed_record_is_truncated(self) -> None:
        run = Run()
        run.history.losses.append(Loss("c1", 2, PARTITION, 3, 5, "OFFSET_OUT_OF_RANGE", run.history.moment()))
        assert "had read orders-0 to 5" in violation_of(invariants.consumed_records_are_never_truncated, run)

    def test_violation_when_a_later_fetch_returns_a_lower_high_watermark(self) -> None:
        run = Run()
        run.fetch("c3", 0, [b"a"], high_watermark=4)
        why = violation_of(invariants.the_high_watermark_of_a_leader_never_decreases, run)
        assert "returned 5 to c1" in why and "later 4 to c3" in why

    def test_valid_when_concurrent_fetches_return_different_high_watermarks(self) -> None:
        run = Run()
        run.fetch("c3", 0, [b"a"], high_watermark=4)
        late = run.history.fetches[-1]
        run.history.fetches[-1] = replace(late, began=run.history.fetches[0].began)
        assert invariants.the_high_watermark_of_a_leader_never_decreases(run.run_result) is None

    @pytest.mark.parametrize("elsewhere", [{"leader_epoch": 3}, {"node_id": 3}])
    def test_valid_when_another_leader_has_a_lower_high_watermark(self, elsewhere: dict[str, int]) -> None:
        run = Run()
        run.fetch("c3", 0, [b"a"], high_watermark=1, **elsewhere)
        assert invariants.the_high_watermark_of_a_leader_never_decreases(run.run_result) is None
