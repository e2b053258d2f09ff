"""Restarts with damaged, truncated or missing files.

The broker repairs what it can. A partition that it cannot repair goes offline, and the others are served: each test
checks the intact topic `bystander`. If starting could lose acknowledged records (a journal damaged in the middle, a
missing metadata log), the broker refuses to start.
"""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from support.exhaustive import mostly_exhaustive
from support.faults.refusals import refused_start
from support.faults.wire import Wire, produce_request
from support.log.batches import batch, records_of
from support.processes.broker_process import BrokerProcess

from millstream.broker.tools.cli.app import run
from millstream.protocol.errors import ErrorCode

StartBroker = Callable[..., BrokerProcess]

# A segment of 1 MiB holds about 100 records: two sealed segments and an active one.
VALUES = [b"%d/" % number + bytes(range(256)) * 40 for number in range(260)]
BYSTANDER = [b"%d" % number for number in range(10)]
# Sent at once. The journal has the records of such a small commit, too, even on a saturated disk.
TOGETHER = 4


def now_ms() -> int:
    return int(time.time() * 1000)


def fill(broker: BrokerProcess) -> None:
    with Wire(broker.bootstrap) as wire:
        wire.create_topic("t", segment_bytes="1048576")
        wire.create_topic("bystander")
        for name, values in (("t", VALUES), ("bystander", BYSTANDER)):
            requests = [produce_request(name, {0: batch(value, timestamp=now_ms())}) for value in values]
            for start in range(0, len(requests), TOGETHER):
                for request, sent in [(each, wire.send(each, 9)) for each in requests[start : start + TOGETHER]]:
                    answer = wire.receive(type(request), 9, sent)
                    assert answer.responses[0].partition_responses[0].error_code == 0


def await_checkpoint(broker: BrokerProcess) -> None:
    """Wait until the checkpoint file contains the end of `t-0`. The broker does not report checkpoints elsewhere."""
    points = broker.data_directory / "logs-checkpoint"  # it is written last, and a start prefers it
    while not points.exists() or f"t 0 {len(VALUES)}" not in points.read_text():
        assert broker.is_running


@pytest.fixture(scope="module")
def data_directories(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    """Data directories after a clean stop, after kill -9, and after a checkpoint followed by kill -9."""
    directories: dict[str, Path] = {}
    for end in ("stopped", "killed", "checkpointed"):
        interval_ms = "200" if end == "checkpointed" else "3600000"
        settings = {"log.flush.offset.checkpoint.interval.ms": interval_ms}
        with BrokerProcess(tmp_path_factory.mktemp(end), settings) as broker:
            fill(broker)
            if end == "checkpointed":
                await_checkpoint(broker)
            if end == "stopped":
                assert broker.stop() == 0
            else:
                broker.kill()
        directories[end] = broker.data_directory
    return directories


class Damaged:
    """A copy of a data directory. `start` starts a broker on it after the test has damaged it."""

    def __init__(self, data: Path, start_broker: StartBroker) -> None:
        self.data = data
        self._start_broker = start_broker

    def start(self) -> BrokerProcess:
        broker = self._start_broker()
        assert broker.data_directory == self.data
        return broker


@pytest.fixture
def damage(data_directories: dict[str, Path], tmp_path: Path, start_broker: StartBroker) -> Callable[[str], Damaged]:
    def copy(end: str) -> Damaged:
        shutil.copytree(data_directories[end], tmp_path / "broker" / "data")
        return Damaged(tmp_path / "broker" / "data", start_broker)

    return copy


Damage = Callable[[str], Damaged]


def segments(damaged: Damaged) -> list[Path]:
    found = sorted((damaged.data / "t-0").glob("*.log"))
    assert len(found) == 3
    return found


def flip(path: Path, position: int, count: int = 20) -> None:
    data = bytearray(path.read_bytes())
    for at in range(position, position + count):
        data[at] ^= 0xFF
    path.write_bytes(data)


def read(wire: Wire, topic: str) -> list[bytes | None]:
    values: list[bytes | None] = []
    offset = 0
    while records := records_of(wire.fetch(topic, offset).records):
        values += [record.value for record in records]
        offset = records[-1].offset + 1
    return values


def check_whole(broker: BrokerProcess) -> None:
    """All acknowledged records are there, and new ones follow them, also after another restart."""
    for more in range(2):
        with Wire(broker.bootstrap) as wire:
            assert read(wire, "t")[: len(VALUES)] == VALUES
            answer = wire.produce("t", batch(b"more", timestamp=now_ms()))
            assert (answer.error_code, answer.base_offset) == (0, len(VALUES) + more)
            assert read(wire, "bystander") == BYSTANDER
        broker.restart()


def check_offline(broker: BrokerProcess) -> None:
    """The damaged partition returns storage errors. The topic `bystander` accepts and returns records."""
    with Wire(broker.bootstrap) as wire:
        assert ErrorCode(wire.fetch("t").error_code) is ErrorCode.KAFKA_STORAGE_ERROR
        refused = wire.produce("t", batch(b"x", timestamp=now_ms()))
        assert ErrorCode(refused.error_code) is ErrorCode.KAFKA_STORAGE_ERROR
        assert read(wire, "bystander") == BYSTANDER
        assert wire.produce("bystander", batch(b"x", timestamp=now_ms())).error_code == 0
    assert broker.log_text().count("partition t-0 is offline") == 1


# --- segments ---


@pytest.mark.parametrize(("segment", "position"), mostly_exhaustive([(0, 50_000), (2, 50_000), (2, -200)]))
def test_damaged_records_are_restored_from_the_journal_when_they_were_not_synced(
    damage: Damage, segment: int, position: int
) -> None:
    damaged = damage("killed")
    path = segments(damaged)[segment]
    flip(path, position if position > 0 else path.stat().st_size + position)

    broker = damaged.start()

    check_whole(broker)
    assert "t-0: truncated" in broker.log_text()


def test_partition_is_offline_when_its_segment_lost_synced_records(damage: Damage) -> None:
    damaged = damage("checkpointed")
    os.truncate(segments(damaged)[2], 100_000)

    broker = damaged.start()

    check_offline(broker)


def test_large_append_that_was_damaged_after_its_sync_is_kept_but_not_sent(start_broker: StartBroker) -> None:
    """Only the segment has such records, so the journal cannot restore them."""
    broker = start_broker()
    with Wire(broker.bootstrap) as wire:
        wire.create_topic("t")
        wire.create_topic("bystander")
        for _ in range(2):
            assert wire.produce("t", batch(bytes(500_000), timestamp=now_ms())).error_code == 0
        for value in BYSTANDER:
            assert wire.produce("bystander", batch(value, timestamp=now_ms())).error_code == 0
    broker.kill()
    [segment] = (broker.data_directory / "t-0").glob("*.log")
    flip(segment, 250_000)
    damaged = segment.read_bytes()

    broker.start()

    with Wire(broker.bootstrap) as wire:
        assert ErrorCode(wire.fetch("t").error_code) is ErrorCode.CORRUPT_MESSAGE
        assert [record.offset for record in records_of(wire.fetch("t", 1).records)] == [1]
        assert read(wire, "bystander") == BYSTANDER
    assert "t-0: found damaged bytes" in broker.log_text()
    assert segment.read_bytes() == damaged


def test_flipped_bytes_in_a_sealed_segment_are_not_served(damage: Damage) -> None:
    damaged = damage("checkpointed")
    flip(segments(damaged)[0], 50_000)

    broker = damaged.start()

    with Wire(broker.bootstrap) as wire:
        assert read(wire, "bystander") == BYSTANDER
        assert [record.value for record in records_of(wire.fetch("t").records)] == VALUES[:4]
        assert wire.fetch("t", 4).error_code == ErrorCode.CORRUPT_MESSAGE
        assert [record.value for record in records_of(wire.fetch("t", 5, partition_max_bytes=1).records)] == [VALUES[5]]


def remove(path: Path) -> None:
    path.unlink()


def overwrite(path: Path) -> None:
    path.write_bytes(b"\x5a\xa5\x00\xff" * 200 + b"odd")


def halve(path: Path) -> None:
    os.truncate(path, path.stat().st_size // 2 + 1)


@pytest.mark.parametrize(
    ("end", "by_segment"),
    mostly_exhaustive(
        [
            ("stopped", (remove, overwrite, halve)),
            ("checkpointed", (overwrite, halve, remove)),
            ("checkpointed", (halve, remove, overwrite)),
        ]
    ),
    ids=["stopped", "checkpointed", "checkpointed, last overwritten"],
)
def test_index_files_are_rebuilt_when_missing_or_damaged(
    damage: Damage, end: str, by_segment: tuple[Callable[[Path], None], ...]
) -> None:
    damaged = damage(end)
    for segment, harm in zip(segments(damaged), by_segment, strict=True):
        harm(segment.with_suffix(".index"))
        harm(segment.with_suffix(".timeindex"))

    broker = damaged.start()

    check_whole(broker)


def test_leader_epochs_are_restored_from_the_batches_when_their_file_is_damaged(damage: Damage) -> None:
    damaged = damage("stopped")
    (damaged.data / "t-0" / "leader-epoch-checkpoint").write_bytes(b"\xff\xfe")
    broker = damaged.start()
    check_whole(broker)
    assert "the leader epochs are restored from the batches" in broker.log_text()


def test_partition_is_offline_when_its_partition_metadata_is_damaged(damage: Damage) -> None:
    damaged = damage("stopped")
    (damaged.data / "t-0" / "partition.metadata").write_bytes(b"\xff\xfe")
    broker = damaged.start()
    check_offline(broker)


@pytest.mark.parametrize("end", ["stopped", "killed"])
def test_partition_without_its_directory_starts_empty_once_the_loss_is_accepted(damage: Damage, end: str) -> None:
    """Old journal entries must not come back over the new records at the next restart."""
    damaged = damage(end)
    shutil.rmtree(damaged.data / "t-0")

    broker = damaged.start()

    assert "t-0 (waits for the files of broker 1)" in broker.log_text()
    assert run(["partitions", "elect-leaders", "t:0", "--unclean", "--yes", "-b", broker.bootstrap]) == 0
    with Wire(broker.bootstrap) as wire:
        assert read(wire, "t") == []
        assert wire.produce("t", batch(b"new", timestamp=now_ms())).base_offset == 0
    broker.kill()
    broker.start()
    with Wire(broker.bootstrap) as wire:
        assert read(wire, "t") == [b"new"]
        assert read(wire, "bystander") == BYSTANDER


def test_unknown_files_in_the_data_directory_are_left_unchanged(damage: Damage) -> None:
    damaged = damage("stopped")
    data = damaged.data
    (data / "lost+found").mkdir()
    (data / "photos-2024").mkdir()
    (data / "photos-2024" / "cat.jpg").write_bytes(b"cat")
    (data / "notes.txt").write_text("hello")
    (data / "t-0" / "core").write_text("dump")

    broker = damaged.start()

    check_whole(broker)
    assert (data / "photos-2024" / "cat.jpg").exists()
    assert (data / "notes.txt").exists()


# --- checkpoints ---


@pytest.mark.exhaustive
@pytest.mark.parametrize("how", ["gone", "garbage", "cut"])
@pytest.mark.parametrize("end", ["stopped", "checkpointed"])
def test_no_record_is_lost_when_checkpoint_files_are_missing_or_damaged(damage: Damage, end: str, how: str) -> None:
    damaged = damage(end)
    for path in damaged.data.glob("*-checkpoint"):
        if how == "gone":
            path.unlink()
        elif how == "garbage":
            path.write_bytes(b"\xff\x00 nonsense")
        else:
            os.truncate(path, path.stat().st_size // 2)

    broker = damaged.start()

    check_whole(broker)
    assert how == "gone" or "is not a checkpoint file" in broker.log_text()


# --- journal and metadata log ---


def test_broker_starts_when_the_end_of_the_journal_is_torn(damage: Damage) -> None:
    damaged = damage("killed")
    journal = max((damaged.data / "journal").glob("*.wal"))
    flip(journal, len(journal.read_bytes().rstrip(b"\0")) - 60)
    broker = damaged.start()
    check_whole(broker)


def test_broker_refuses_to_start_when_the_journal_is_damaged_in_the_middle(damage: Damage) -> None:
    """The journal may contain the only copy of acknowledged records."""
    damaged = damage("killed")
    flip(min((damaged.data / "journal").glob("*.wal")), 500_000)

    status, errors = refused_start(damaged.data)

    assert status == 1
    assert "is damaged at byte" in errors
    assert "restore the file from a copy" in errors


def test_broker_refuses_to_start_when_the_metadata_log_is_damaged_in_the_middle(damage: Damage) -> None:
    damaged = damage("stopped")
    path = max((damaged.data / "metadata").glob("*.wal"))
    flip(path, path.read_bytes().index(b"segment.bytes"), 4)

    status, errors = refused_start(damaged.data)

    assert status == 1
    assert "is damaged at byte" in errors


def test_broker_refuses_to_start_when_the_metadata_log_is_missing(damage: Damage) -> None:
    """Without metadata, no partition belongs to a known topic. They must not be deleted as strays."""
    damaged = damage("stopped")
    data = damaged.data
    (data / "metadata").rename(data.parent / "kept")

    status, errors = refused_start(data)

    assert status == 1
    assert "its metadata log is missing" in errors
    (data.parent / "kept").rename(data / "metadata")
    broker = damaged.start()
    check_whole(broker)


def test_partition_files_are_kept_when_the_metadata_log_lost_their_topic(damage: Damage) -> None:
    """A damaged last entry looks like a torn write and is removed. Here it created a topic, which is then unknown. The
    files of its partitions must be kept, because they contain records."""
    damaged = damage("stopped")
    path = max((damaged.data / "metadata").glob("*.wal"))
    flip(path, path.read_bytes().rindex(b"bystander"), 4)

    broker = damaged.start()

    with Wire(broker.bootstrap) as wire:
        assert ErrorCode(wire.fetch("bystander").error_code) is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert read(wire, "t") == VALUES
        wire.create_topic("newer")
    # The metadata becomes newer than the partition, but it still lacks what it has lost.
    for _ in range(2):
        broker.restart()
        assert (damaged.data / "bystander-0" / "00000000000000000000.log").stat().st_size > 0
    assert "1 partitions in" in broker.log_text()
