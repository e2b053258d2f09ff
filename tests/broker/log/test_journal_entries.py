"""The byte layout of journal entries. Stored journals have these bytes, so a change needs a new kind."""

from __future__ import annotations

import pytest

from millstream.broker.log import journal_entries
from millstream.broker.log.files.journal_entries import (
    APPEND,
    CONTINUED,
    KINDS,
    LOG_START,
    REMOVED,
    RESTARTED,
    SYNCED,
    TRUNCATE,
)
from millstream.wal import CorruptionError

TOPIC_ID = b"0123456789abcdef"
WHERE = TOPIC_ID + b"\0\0\0\7"
OFFSET = b"\0\0\0\0\0\0\1\2"


def test_journal_entries_keep_their_byte_layout() -> None:
    stored = {
        APPEND: journal_entries.encode_append_header(TOPIC_ID, 7, 3, 258),
        TRUNCATE: journal_entries.encode_truncate(TOPIC_ID, 7, 258),
        LOG_START: journal_entries.encode_log_start(TOPIC_ID, 7, 258),
        REMOVED: journal_entries.encode_removed(TOPIC_ID, 7),
        RESTARTED: journal_entries.encode_restarted(TOPIC_ID, 7, 258),
        CONTINUED: journal_entries.encode_continued(TOPIC_ID, 7, 258, b"earlier"),
        SYNCED: journal_entries.encode_synced(TOPIC_ID, 7, 258, 5, 9),
    }
    assert stored.keys() == KINDS.keys() == {1, 2, 3, 4, 5, 6, 7}
    assert stored == {
        1: WHERE + b"\0\0\0\3" + OFFSET,
        2: WHERE + OFFSET,
        3: WHERE + OFFSET,
        4: WHERE,
        5: WHERE + OFFSET,
        6: WHERE + OFFSET + b"earlier",
        7: WHERE + OFFSET + b"\0\0\0\0\0\0\0\5" + b"\0\0\0\0\0\0\0\x09",
    }


@pytest.mark.parametrize("encode", [journal_entries.encode_truncate, journal_entries.encode_restarted])
def test_creation_id_follows_what_earlier_versions_read(encode):
    assert encode(TOPIC_ID, 7, 258, 5) == WHERE + OFFSET + b"\0\0\0\0\0\0\0\5"


def test_decoded_journal_entry_equals_the_encoded_one() -> None:
    entry = journal_entries.decode(APPEND, WHERE + b"\0\0\0\3" + OFFSET + b"batches")
    assert (entry.topic_id, entry.partition, entry.leader_epoch, entry.offset) == (TOPIC_ID, 7, 3, 258)
    assert bytes(entry.records) == b"batches"


@pytest.mark.parametrize(
    ("kind", "payload"), [(8, WHERE + OFFSET), (SYNCED, WHERE + OFFSET), (0, WHERE), (TRUNCATE, WHERE), (APPEND, WHERE)]
)
def test_unknown_or_incomplete_journal_entry_is_rejected_with_advice(kind: int, payload: bytes) -> None:
    with pytest.raises(CorruptionError, match=rf"kind {kind} .*start the version that wrote it, or a newer one"):
        journal_entries.decode(kind, payload)
