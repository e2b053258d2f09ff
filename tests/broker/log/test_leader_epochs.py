"""Leader epochs: their start and end offsets (KIP-101), and their file."""

from __future__ import annotations

import pytest
from support.log import batch
from support.log.logs import LogOnDisk

from millstream.broker.log.segments.leader_epochs import LeaderEpochs
from millstream.wal import CorruptionError


def lineage() -> LeaderEpochs:
    epochs = LeaderEpochs()
    for epoch, start in ((2, 0), (5, 10), (6, 30)):
        epochs.assign(epoch, start)
    return epochs


@pytest.mark.parametrize(
    ("asked", "answer"),
    [
        (6, (6, 40)),
        (5, (5, 30)),
        (4, (2, 10)),
        (2, (2, 10)),
        (1, (1, 0)),
        (7, (-1, -1)),
        (-1, (-1, -1)),
    ],
)
def test_leader_epoch_ends_at_the_start_of_the_next(asked: int, answer: tuple[int, int]) -> None:
    assert lineage().end_offset_for(asked, 40) == answer


def test_empty_leader_epochs_return_no_end_offset() -> None:
    assert LeaderEpochs().end_offset_for(0, 0) == (-1, -1)


def test_leader_epoch_without_records_has_no_entry() -> None:
    epochs = lineage()
    epochs.assign(7, 40)
    epochs.assign(9, 40)
    assert epochs.entries == [(2, 0), (5, 10), (6, 30), (9, 40)]


def test_assigning_an_older_leader_epoch_changes_nothing() -> None:
    epochs = lineage()
    epochs.dirty = False
    epochs.assign(5, 35)
    epochs.assign(6, 38)
    assert epochs.entries == [(2, 0), (5, 10), (6, 30)]
    assert not epochs.dirty


def test_leader_epochs_are_truncated_at_both_ends() -> None:
    epochs = lineage()
    epochs.truncate_from_end(30)
    assert epochs.entries == [(2, 0), (5, 10)]
    assert epochs.latest == 5
    epochs.truncate_from_start(12)
    assert epochs.entries == [(5, 12)]
    epochs.truncate_from_end(0)
    assert (epochs.entries, epochs.latest) == ([], -1)


def test_epoch_of_returns_the_epoch_of_an_offset() -> None:
    assert [lineage().epoch_of(offset) for offset in (0, 9, 10, 29, 30, 99)] == [2, 2, 5, 5, 6, 6]
    epochs = lineage()
    epochs.truncate_from_start(12)
    assert epochs.epoch_of(11) == -1


def test_leader_epoch_file_has_kafkas_format() -> None:
    data = lineage().encode()
    assert data == b"0\n3\n2 0\n5 10\n6 30\n"
    assert LeaderEpochs.decode(data, "x").entries == lineage().entries


@pytest.mark.parametrize("data", [b"", b"0\n", b"1\n0\n", b"0\n2\n1 0\n", b"0\n1\n1 x\n", b"\xff"])
def test_invalid_leader_epoch_file_is_rejected(data: bytes) -> None:
    with pytest.raises(CorruptionError):
        LeaderEpochs.decode(data, "x")


def test_leader_epochs_are_restored_from_the_batches_when_the_file_is_missing() -> None:
    """An empty list would hide from followers where their logs diverge."""
    on_disk = LogOnDisk()
    for epoch in (1, 1, 4):
        on_disk.append(batch(b"value"), leader_epoch=epoch)
    on_disk.logs.close()
    on_disk.disk.remove(on_disk.log.leader_epochs_path)
    on_disk.start()
    assert on_disk.log.leader_epochs.entries == [(1, 0), (4, 2)]
