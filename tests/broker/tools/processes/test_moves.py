"""What a service remembers about its processes."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from millstream.broker.tools.processes.member import Member
from millstream.broker.tools.processes.moves import Moves, has_partitions, remove_remains
from millstream.broker.tools.processes.plan import ProcessPlan


def test_data_of_processes_stay_when_the_remains_of_others_are_removed(tmp_path: Path) -> None:
    directory = tmp_path / "processes"
    for name in ("1", "2-removed"):
        (directory / name / "orders-0").mkdir(parents=True)
    (directory / "spread-over").write_text("3")

    remove_remains(str(directory))
    assert [path.name for path in directory.iterdir()] == ["1"]

    (directory / "1").rename(directory / "1-removed")
    remove_remains(str(directory))
    assert not directory.exists()
    remove_remains(str(directory))


def test_files_of_others_stay_when_the_remains_of_a_process_are_removed(tmp_path: Path) -> None:
    foreign = {"not-to-be-removed/meta.properties", "2-removed/notes.txt", "2-removed/journal/notes.tmp"}
    for name in (*foreign, "2-removed/meta.properties", "2-removed/metadata/snapshot", "2-removed/journal/zeros.spare"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()

    remove_remains(str(tmp_path))

    assert {str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*") if path.is_file()} == foreign


def test_process_that_leaves_keeps_its_directory_while_it_has_records(tmp_path: Path) -> None:
    """The program that moves partitions sees only the topics that its user may describe."""
    member = Member(ProcessPlan(1, 1001, str(tmp_path), is_leaving=True, settings={}))
    (tmp_path / "metadata").mkdir()
    for name, stays in ((f"orders-0.{0:032}-delete", False), ("orders-1.0123-stray", True), ("orders-2", True)):
        (tmp_path / name).mkdir()
        (tmp_path / name / "partition.metadata").touch()
        assert has_partitions(member) is stays
        (tmp_path / name / "partition.metadata").unlink()
    assert not has_partitions(member)

    unreadable = tmp_path / "file"
    unreadable.touch()
    assert has_partitions(Member(ProcessPlan(1, 1001, str(unreadable), is_leaving=True, settings={})))
    assert not has_partitions(Member(ProcessPlan(1, 1001, str(tmp_path / "none"), is_leaving=True, settings={})))


@pytest.mark.slow
def test_process_is_tried_again_when_the_system_cannot_start_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The supervisor, and with it all other processes, must not end."""
    monkeypatch.setattr(sys, "executable", str(tmp_path / "python"))
    member = Member(ProcessPlan(1, 1001, str(tmp_path), is_leaving=False, settings={}))
    for start_at_s in (100.0, 100.5, 101.0):
        assert member.load("millstream.broker.tools.cli.serve_process", 100.0) is None
        assert member.start_at_s == start_at_s


def test_supervisor_has_nothing_to_do_at_a_certain_time_if_no_move_has_failed(tmp_path: Path) -> None:
    """Otherwise, it would not wait for messages, and use a whole core."""
    assert Moves(str(tmp_path), 2, has_former=False, log_level="INFO").next_s is None
    assert Moves(str(tmp_path), 2, has_former=True, log_level="INFO").next_s is None
