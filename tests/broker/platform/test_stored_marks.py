"""The marks that released versions have stored keep their values. No value in this file may change."""

import os
from pathlib import Path

from millstream.broker.metadata import NODE_SETTINGS, OBJECT_OWNER, ConfigRecord, power_failure_mark
from millstream.broker.metadata.object_owners import recovered_end_record, recovered_record
from millstream.broker.metadata.rebuilt import rebuilt_record
from millstream.broker.metadata.remote_logs import writer_of
from millstream.broker.platform import stored_marks
from millstream.broker.platform.data_directory import DirectoryLock, was_claimed_without_lineage
from millstream.protocol.records import CHOSEN_PRODUCER_ID_MIN

RELEASED = {
    "NODE_SETTINGS_RESOURCE": "static",
    "OBJECTS_RESOURCE": "objects",
    "OWNER_KEY": "owner",
    "RECOVERED_KEY_PREFIX": "recovered.",
    "END_KEY_PREFIX": "end.",
    "REBUILT_RESOURCE": "rebuilt",
    "REBUILT_KEY": "cluster.id",
    "APART_SUFFIX": "+",
    "MIN_ISR_BY_REPLICAS": "min.insync.replicas.by.replicas",
    "AUTOMATIC": "+",
    "FILES_LOST": bytes.fromhex("ffffffffffffffffffffffffffffffff"),
    "MAY_BE_OLD": bytes.fromhex("fefefefefefefefefefefefefefefefe"),
    "POWER_FAILURE_PREFIX": bytes.fromhex("fdfdfdfdfdfdfdfd"),
    "WRITER_EPOCHS": 10_000_000_000,
    "NO_OWNER": 0,
    "LOCK_ENDING": b"\n\n",
    "LOCK_ENDING_WITHOUT_LINEAGE": b"\n",
}


def test_marks_are_those_that_were_released():
    assert {name: value for name, value in vars(stored_marks).items() if name.isupper()} == RELEASED
    assert CHOSEN_PRODUCER_ID_MIN == 2**52


def test_records_contain_the_marks_as_released():
    assert (NODE_SETTINGS, OBJECT_OWNER) == ((4, "static"), (4, "objects"))
    assert rebuilt_record("id") == ConfigRecord(4, "rebuilt", "cluster.id", "id")
    assert recovered_record(b"\xab") == ConfigRecord(4, "objects", "recovered.ab", "true")
    assert recovered_end_record(b"\xab", 2, 70) == ConfigRecord(4, "objects", "end.ab.2", "70")
    assert power_failure_mark(258).hex() == "fdfdfdfdfdfdfdfd0000000000000102"
    assert writer_of(7, 3) == 7_0000000003


def test_second_line_of_the_lock_tells_releases_apart(tmp_path: Path):
    (tmp_path / ".lock").write_bytes(b"4711\n")
    assert was_claimed_without_lineage(str(tmp_path))

    lock = DirectoryLock(str(tmp_path))
    lock.claim()
    lock.release()

    assert (tmp_path / ".lock").read_text() == f"{os.getpid()}\n\n"
    assert not was_claimed_without_lineage(str(tmp_path))
