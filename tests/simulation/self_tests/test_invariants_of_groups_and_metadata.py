"""Tests for the invariants of offsets, leaders and metadata: a valid run passes, and each violation is detected."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from millstream.protocol import TopicPartition
from simulation.invariants import groups_and_metadata as invariants
from simulation.invariants.history import Commit, CommittedRead, Fetch, History, LeaderView, Outcome, Ownership
from simulation.invariants.run_result import RunResult

PARTITION: TopicPartition = ("orders", 0)
GROUP = "billing"
TOPIC_ID = b"t" * 16


class Run:
    def __init__(self) -> None:
        self.time_s = 0.0
        self.history = History(self._now)
        self.images: dict[int, dict[str, object]] = {
            node_id: {"topic orders": 1, "partition orders-0": (1, 2, 3)} for node_id in (1, 2, 3)
        }
        self.topics = {"orders"}

    def _now(self) -> float:
        self.time_s += 0.001
        return self.time_s

    @property
    def run_result(self) -> RunResult:
        return RunResult(self.history, {}, self.images, frozenset(self.topics))

    def commit(self, offset: int, outcome: Outcome = Outcome.ACKNOWLEDGED) -> Commit:
        commit = self.history.begin_commit(GROUP, PARTITION, offset)
        if outcome is not Outcome.PENDING:
            self.history.end_commit(commit, outcome)
        return commit

    def read(self, commit: Commit | None, *, began_before: Commit | None = None) -> None:
        """Record that the group read this commit, or nothing. The read may begin before another commit."""
        began = self.history.moment() if began_before is None else began_before.began
        offset, label = (-1, "") if commit is None else (commit.offset, commit.label)
        self.history.committed_reads.append(
            CommittedRead("reader", GROUP, PARTITION, offset, label, began, self.history.moment())
        )

    def view(self, leader_id: int, epoch: int, *, connection: int = 1, topic_id: bytes = TOPIC_ID) -> None:
        now = self.history.moment()
        self.history.leader_views.append(LeaderView("c", connection, 1, PARTITION, topic_id, leader_id, epoch, now))

    def fetch(self, node_id: int, epoch: int) -> None:
        began, ended = self.history.moment(), self.history.moment()
        self.history.fetches.append(Fetch("c", node_id, PARTITION, epoch, 0, 0, 0, (), began, ended))

    def own(self, member: str) -> None:
        began, ended = self.history.moment(), self.history.moment()
        self.history.ownerships.append(Ownership(member, GROUP, PARTITION, began, ended))

    def change(self, name: str, outcome: Outcome = Outcome.ACKNOWLEDGED, *, creates: bool) -> None:
        change = self.history.begin_topic_change("operator", name, creates=creates)
        if outcome is not Outcome.PENDING:
            self.history.end_topic_change(change, outcome)


def valid_run() -> Run:
    run = Run()
    run.read(None)
    first = run.commit(10)
    run.read(first)
    lost = run.commit(20, Outcome.UNKNOWN)
    run.commit(25, Outcome.FAILED)
    run.read(first)
    run.read(lost)
    last = run.commit(30)
    run.read(last)
    run.view(1, 4)
    run.view(-1, 5)
    run.view(2, 5)
    run.view(1, 4, connection=2)
    run.fetch(1, 4)
    run.fetch(2, 5)
    for member in ("member-1", "member-2"):
        run.own(member)
    run.change("a", creates=True)
    run.change("a", creates=False)
    run.change("orders", creates=True)
    run.history.producer_ids += [("p1", PARTITION, 1), ("p1", ("orders", 1), 2), ("p2", PARTITION, 3)]
    return run


def violation_of(invariant: Callable[[RunResult], str | None], run: Run) -> str:
    why = invariant(run.run_result)
    assert why is not None, f"{invariant.__name__} detected nothing"
    return why


@pytest.mark.parametrize("invariant", invariants.INVARIANTS, ids=lambda invariant: invariant.__name__)
def test_valid_run_passes(invariant: Callable[[RunResult], str | None]) -> None:
    assert invariant(valid_run().run_result) is None


class TestCommittedOffsets:
    def test_violation_when_an_older_commit_is_read(self) -> None:
        run = Run()
        older, newer = run.commit(10), run.commit(20)
        run.read(older)
        why = violation_of(invariants.committed_offsets_never_regress, run)
        assert why.startswith(f"{newer.offset} was committed for billing") and "reader read 10" in why

    def test_valid_when_a_later_commit_has_a_lower_offset(self) -> None:
        run = Run()
        run.commit(20)
        run.read(run.commit(10))
        assert invariants.committed_offsets_never_regress(run.run_result) is None

    def test_violation_when_no_offset_is_read_after_a_commit(self) -> None:
        run = Run()
        run.commit(10)
        run.read(None)
        assert "reader read -1 (nothing)" in violation_of(invariants.committed_offsets_never_regress, run)

    @pytest.mark.parametrize("outcome", [Outcome.UNKNOWN, Outcome.PENDING])
    def test_valid_when_a_commit_without_a_response_takes_effect_late(self, outcome: Outcome) -> None:
        run = Run()
        unanswered = run.commit(10, outcome)
        run.commit(20)
        run.read(unanswered)
        assert invariants.committed_offsets_never_regress(run.run_result) is None

    def test_valid_when_a_concurrent_read_returns_the_previous_commit(self) -> None:
        run = Run()
        older = run.commit(10)
        newer = run.commit(20)
        run.read(older, began_before=newer)
        assert invariants.committed_offsets_never_regress(run.run_result) is None

    @pytest.mark.parametrize("what_then", ["the older", "nothing"])
    def test_violation_when_a_later_read_returns_an_older_commit(self, what_then: str) -> None:
        """The newer commit was not acknowledged, but a client has read it."""
        run = Run()
        older = run.commit(10)
        run.read(run.commit(20, Outcome.UNKNOWN))
        run.read(older if what_then == "the older" else None)
        assert "reader read 20" in violation_of(invariants.a_group_that_read_a_commit_never_reads_an_older_one, run)

    def test_valid_when_the_older_of_two_commits_without_a_response_takes_effect_last(self) -> None:
        run = Run()
        older = run.commit(10, Outcome.UNKNOWN)
        run.read(run.commit(20, Outcome.UNKNOWN))
        run.read(older)
        assert invariants.a_group_that_read_a_commit_never_reads_an_older_one(run.run_result) is None

    def test_violation_when_an_offset_was_never_committed(self) -> None:
        run = Run()
        commit = run.commit(10)
        commit.offset = 11
        run.read(commit)
        commit.offset = 10
        assert "reader read 11" in violation_of(invariants.a_group_reads_only_its_own_commits, run)

    def test_violation_when_a_rejected_commit_is_read(self) -> None:
        run = Run()
        run.read(run.commit(10, Outcome.FAILED))
        assert "reader read 10" in violation_of(invariants.a_group_reads_only_its_own_commits, run)


class TestMembers:
    def test_violation_when_two_members_have_a_partition(self) -> None:
        run = valid_run()
        began = run.history.moment()
        run.own("late")
        run.history.ownerships.append(Ownership("early", GROUP, PARTITION, began, run.history.moment()))
        why = violation_of(invariants.a_partition_has_one_member_at_a_time, run)
        assert "early had orders-0" in why and "late had it" in why


class TestLeaders:
    def test_violation_when_an_epoch_has_two_leaders(self) -> None:
        run = valid_run()
        run.view(3, 5, connection=9)
        why = violation_of(invariants.one_leader_per_epoch, run)
        assert "epoch 5 of orders-0" in why and "node 2" in why and "node 3" in why

    def test_valid_when_a_recreated_topic_has_another_leader_in_the_same_epoch(self) -> None:
        run = valid_run()
        run.view(3, 5, connection=9, topic_id=b"u" * 16)
        assert invariants.one_leader_per_epoch(run.run_result) is None
        assert invariants.the_leader_epoch_never_decreases_on_a_connection(run.run_result) is None

    def test_violation_when_two_nodes_serve_the_same_epoch(self) -> None:
        run = valid_run()
        run.fetch(3, 5)
        assert "epoch 5" in violation_of(invariants.one_node_serves_an_epoch, run)

    def test_violation_when_the_leader_epoch_decreases_on_a_connection(self) -> None:
        run = valid_run()
        run.view(1, 4)
        assert "epoch 5" in violation_of(invariants.the_leader_epoch_never_decreases_on_a_connection, run)


class TestMetadata:
    def test_violation_when_images_have_different_values(self) -> None:
        run = valid_run()
        run.images[3]["partition orders-0"] = (1, 2)
        why = violation_of(invariants.metadata_images_converge, run)
        assert why == "partition orders-0 is (1, 2, 3) on node 1 and (1, 2) on node 3"

    @pytest.mark.parametrize("node_id", [1, 2])
    def test_violation_when_one_image_has_an_additional_part(self, node_id: int) -> None:
        run = valid_run()
        run.images[node_id]["broker 4"] = "there"
        assert "broker 4" in violation_of(invariants.metadata_images_converge, run)

    def test_violation_when_a_created_topic_is_missing(self) -> None:
        run = valid_run()
        run.topics.clear()
        assert "orders was created" in violation_of(invariants.a_topic_exists_if_its_last_change_created_it, run)

    def test_violation_when_a_deleted_topic_exists(self) -> None:
        run = valid_run()
        run.topics.add("a")
        assert "a was deleted" in violation_of(invariants.a_topic_exists_if_its_last_change_created_it, run)

    @pytest.mark.parametrize("outcome", [Outcome.UNKNOWN, Outcome.PENDING])
    def test_valid_when_a_change_without_a_response_took_effect(self, outcome: Outcome) -> None:
        run = valid_run()
        run.change("orders", outcome, creates=False)
        run.topics.clear()
        assert invariants.a_topic_exists_if_its_last_change_created_it(run.run_result) is None

    def test_valid_when_a_slow_change_was_forwarded_twice(self) -> None:
        run = valid_run()
        run.time_s += 1
        slow = run.history.begin_topic_change("operator", "a", creates=True)
        run.time_s += 1
        run.history.end_topic_change(slow, Outcome.ACKNOWLEDGED)
        run.change("a", creates=False)
        run.topics.add("a")
        assert invariants.a_topic_exists_if_its_last_change_created_it(run.run_result) is None

    def test_violation_when_two_producers_have_the_same_id(self) -> None:
        run = valid_run()
        run.history.producer_ids.append(("p3", PARTITION, 2))
        assert "2 was given to p1 for orders-1 and to p3" in violation_of(
            invariants.a_producer_id_is_assigned_once, run
        )
