"""`millstream log dump` on what a killed broker left behind."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.processes.broker_process import BrokerProcess

from millstream.broker.cluster import write_first_users
from millstream.broker.share_coordinator.records import SharePartitionId, ShareSnapshot, ShareUpdate
from millstream.broker.share_coordinator.records import encode_record as encode_share_record
from millstream.broker.share_coordinator.state_batches import StateBatch
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.data_directory.log_dump import dump_path
from millstream.broker.transactions.records import TransactionRecord, encode_record
from millstream.broker.transactions.transaction import V2, Transaction
from millstream.protocol.records import Record, build_batch
from millstream.wal import OsFilesystem

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def data_directory(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The data directory of a broker that was killed after it received three records with keys."""
    directory = tmp_path_factory.mktemp("dumped")
    lines = directory / "lines"
    lines.write_text("a:one\nb:two\nc:three\n")
    broker = BrokerProcess(directory)
    write_first_users(OsFilesystem(), str(broker.data_directory), {"alice": "secret"}, ["SCRAM-SHA-256"])
    with broker:
        assert run(["configs", "alter", "broker", "--set", "ssl.key.password=secret", "-b", broker.bootstrap]) == 0
        assert run(["topics", "create", "words", "-b", broker.bootstrap]) == 0
        assert run(["produce", "words", "-K", ":", "-f", str(lines), "-b", broker.bootstrap, "-z", "zstd"]) == 0
        broker.kill()
        yield broker.data_directory


@pytest.fixture
def dump(data_directory: Path, capfd: pytest.CaptureFixture[str]) -> Any:
    def call(*arguments: str, code: int = 0) -> list[dict[str, Any]]:
        capfd.readouterr()
        assert run(["log", "dump", "--json", str(data_directory / arguments[0]), *arguments[1:]]) == code
        return [json.loads(line) for line in capfd.readouterr().out.splitlines()]

    return call


SEGMENT = "words-0/00000000000000000000.log"


def test_segment_dump_shows_batches_and_records(dump: Any) -> None:
    (batch,) = dump(SEGMENT)
    assert (batch["base_offset"], batch["last_offset"], batch["records"]) == (0, 2, 3)
    assert (batch["compression"], batch["base_sequence"]) == ("zstd", 0)

    _, *records = dump(SEGMENT, "--records")
    assert [(one["offset"], one["key"], one["value"]) for one in records] == [
        (0, "a", "one"),
        (1, "b", "two"),
        (2, "c", "three"),
    ]


@pytest.mark.parametrize("suffix", [".set-aside", ".2.set-aside", ".damaged", ".12.damaged", ".swap", ".deleted"])
def test_segment_is_dumped_when_the_node_has_renamed_it(
    dump: Any, data_directory: Path, tmp_path: Path, suffix: str
) -> None:
    renamed = tmp_path / f"00000000000000000000.log{suffix}"
    renamed.write_bytes((data_directory / SEGMENT).read_bytes())
    assert dump(str(renamed), "--records") == dump(SEGMENT, "--records")


def test_journal_dump_shows_appends(dump: Any) -> None:
    appends = [entry for entry in dump("journal") if entry["kind"] == "append"]
    assert [(entry["partition"], entry["offset"]) for entry in appends] == [(0, 0)]
    assert {"a", "b", "c"} == {entry["key"] for entry in dump("journal", "--records") if "key" in entry}


def test_metadata_dump_shows_records(dump: Any) -> None:
    assert "words" in [entry.get("name") for entry in dump("metadata") if entry.get("kind") == "topic"]


def test_metadata_dump_hides_passwords_and_keys(dump: Any) -> None:
    entries = dump("metadata")
    (password,) = [entry["value"] for entry in entries if entry.get("key") == "ssl.key.password"]
    (user,) = [entry for entry in entries if entry.get("kind") == "user_scram_credential"]
    assert {password, user["salt"], user["stored_key"], user["server_key"]} == {"(hidden)"}


def test_transaction_records_are_decoded(tmp_path: Path) -> None:
    key, value = encode_record(TransactionRecord("payments", Transaction(7, 1, 60_000)), V2)
    directory = tmp_path / "__transaction_state-3"
    directory.mkdir()
    segment = directory / "00000000000000000000.log"
    segment.write_bytes(build_batch([Record(0, 5, key, value), Record(1, 6, key, None), Record(2, 7, b"\0\0", None)]))
    _, empty, deleted, damaged = dump_path(str(segment), records=True)
    assert (empty["transactional_id"], empty["state"], empty["producer_epoch"]) == ("payments", "Empty", 1)
    assert (deleted["transactional_id"], deleted["state"]) == ("payments", None)
    assert "problem" in damaged


def test_states_of_share_groups_are_decoded(tmp_path: Path) -> None:
    partition = SharePartitionId("workers", bytes(16), 2)
    update = ShareUpdate(partition, 1, 0, 7, 1, (StateBatch(8, 9, 2, 1),))
    records = [encode_share_record(record) for record in (update, ShareSnapshot(partition, None))]
    directory = tmp_path / "__share_group_state-3"
    directory.mkdir()
    segment = directory / "00000000000000000000.log"
    segment.write_bytes(build_batch([Record(offset, 5, *record) for offset, record in enumerate(records)]))

    _, updated, deleted = dump_path(str(segment), records=True)

    assert (updated["type"], updated["start_offset"], updated["batches"]) == ("update", 7, [[8, 9, 2, 1]])
    assert deleted["share_partition"] == "workers:AAAAAAAAAAAAAAAAAAAAAA:2"


def test_text_file_dump_shows_lines(dump: Any) -> None:
    assert {"line": "node.id=1"} in dump("meta.properties")
    assert dump("words-0/partition.metadata")[0] == {"line": "version: 0"}


@pytest.mark.parametrize(
    ("name", "content", "items"),
    [
        ("7.index", (3).to_bytes(4, "big") + (99).to_bytes(4, "big"), [{"offset": 10, "position": 99}]),
        ("7.index.cleaned", (3).to_bytes(4, "big") + (99).to_bytes(4, "big"), [{"offset": 10, "position": 99}]),
        ("7.timeindex", (5).to_bytes(8, "big") + (3).to_bytes(4, "big"), [{"timestamp": 5, "offset": 10}]),
        (
            "7.txnindex",
            bytes(2) + b"".join(number.to_bytes(8, "big") for number in (1, 2, 3, 4)),
            [{"producer_id": 1, "first_offset": 2, "last_offset": 3, "last_stable_offset": 4}],
        ),
        ("7.log", b"", []),
    ],
)
def test_index_dump_shows_entries(
    dump: Any, tmp_path: Path, name: str, content: bytes, items: list[dict[str, int]]
) -> None:
    (tmp_path / name).write_bytes(content)
    assert dump(str(tmp_path / name)) == items


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        (lambda data: data[:-1], "longer than"),
        (lambda data: data[:-1] + bytes([data[-1] ^ 1]), "checksum"),
        (lambda data: data[:70] + bytes(1000), "checksum"),
        (lambda data: data + b"\0" * 100, "batch"),
    ],
    ids=["cut", "flipped", "zeroed", "followed by zeros"],
)
def test_dump_reports_a_problem_when_a_segment_is_damaged(
    dump: Any, data_directory: Path, tmp_path: Path, change: Any, problem: str
) -> None:
    (tmp_path / "0.log").write_bytes(change((data_directory / SEGMENT).read_bytes()))
    items = dump(str(tmp_path / "0.log"), code=1)
    assert problem in " ".join(item.get("problem", "") for item in items)


def test_dump_reports_a_problem_when_a_snapshot_is_invalid(dump: Any, tmp_path: Path) -> None:
    (tmp_path / "00000000000000000000.snapshot").write_bytes(b"nothing of the kind")
    (item,) = dump(str(tmp_path / "00000000000000000000.snapshot"), code=1)
    assert "problem" in item


def test_dump_fails_when_the_file_is_missing_or_of_unknown_type(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "photo.jpeg").write_bytes(b"\xff")
    assert run(["log", "dump", str(tmp_path / "photo.jpeg")]) == 2
    assert "is not a known file type" in capfd.readouterr().err
    assert run(["log", "dump", str(tmp_path / "absent.log")]) == 2
    assert "does not exist" in capfd.readouterr().err
