"""Where partitions go when the number of processes on a machine changes."""

from __future__ import annotations

from collections import Counter

import pytest

from millstream.broker.client.errors import ClientError
from millstream.broker.operations.placement import Move
from millstream.broker.platform.data_directory import DiskSpace
from millstream.broker.tools.cli.process_moves import SharedDisk, spread, without_nodes

PARTITIONS = 12


def test_partitions_of_each_topic_are_spread_over_the_processes() -> None:
    before = {(topic, index): [1] for topic in ("a", "b") for index in range(PARTITIONS)}

    after = spread(before, [1, 1001, 2001])

    for topic in ("a", "b"):
        assert Counter(after[topic, index][0] for index in range(PARTITIONS)) == {1: 4, 1001: 4, 2001: 4}
    assert spread(after, [1, 1001, 2001]) == after


def test_replicas_of_other_machines_stay_and_leaders_are_spread_on_their_own() -> None:
    before = {("a", index): [[1, 2], [2, 1], [2, 3]][index % 3] for index in range(PARTITIONS)}

    after = spread(before, [1, 1001])

    assert Counter(replicas[0] for replicas in after.values()) == {1: 2, 1001: 2, 2: 8}
    assert Counter(replicas[1] for replicas in after.values()) == {1: 2, 1001: 2, 2: 4, 3: 4}


def test_replicas_leave_a_process_for_another_one_on_the_same_machine() -> None:
    before = {("a", 0): [1001, 2], ("a", 1): [2, 1], ("a", 2): [2001]}
    assert without_nodes(before, [1], [1001, 2001], [1, 2, 1001, 2001]) == {
        ("a", 0): [1, 2],
        ("a", 1): [2, 1],
        ("a", 2): [1],
    }


def test_partition_keeps_its_number_of_replicas_if_another_machine_has_room() -> None:
    before = {("a", 0): [1, 1001]}
    assert without_nodes(before, [1], [1001], [1, 2, 1001]) == {("a", 0): [1, 2]}
    assert without_nodes(before, [1], [1001], [1, 1001]) == {("a", 0): [1]}


def test_partition_keeps_its_replicas_while_another_machine_is_stopped() -> None:
    """Machines restart one after the other when their settings change."""
    before = {("a", 0): [1, 1001, 2]}
    assert without_nodes(before, [1], [1001], [1, 3, 1001], [2]) == {("a", 0): [1, 3, 2]}
    assert without_nodes(before, [1], [1001], [1, 1001], [2]) == {("a", 0): [1, 2]}
    with pytest.raises(ClientError, match="needs node 1002"):
        without_nodes(before, [1], [1001], [1, 1001], [2, 1002])


GB = 1_000_000_000


def fitting(free_gb: float, sizes_gb: list[float], to: int = 1001) -> list[int]:
    """The partitions that move together on a disk of 100 GB."""
    disk = SharedDisk({1, 1001}, lambda: DiskSpace(100 * GB, int(free_gb * GB)))
    moves = [Move("a", index, [1], [to]) for index in range(len(sizes_gb))]
    sizes = {("a", index): int(size * GB) for index, size in enumerate(sizes_gb)}
    return sorted(move.partition for move in disk.fitting(moves, sizes))


def test_moves_leave_the_disk_less_than_nearly_full() -> None:
    assert fitting(37, [10] * 6) == [0, 1]
    assert fitting(90, [10] * 6) == [0, 1, 2, 3, 4, 5]
    assert fitting(9, [0, 1]) == []


def test_small_partitions_move_when_a_large_one_does_not_fit() -> None:
    assert fitting(37, [50, 1, 2]) == [1, 2]


def test_move_to_another_machine_needs_no_space() -> None:
    assert fitting(0, [50], to=2) == [0]


def test_disk_runs_out_when_clients_have_taken_half_of_what_was_left() -> None:
    assert not SharedDisk({1}, lambda: DiskSpace(100 * GB, 6 * GB)).is_running_out
    assert SharedDisk({1}, lambda: DiskSpace(100 * GB, 4 * GB)).is_running_out
