"""A node fills the spare segment of its journal slowly, unless the journal grows fast."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace

import pytest
from support.groups.loop import VirtualTimeLoop
from support.processes.data_node import data_node

from millstream.broker.node.housekeeping import SPARE_PACED_BYTES_MAX, SPARE_PIECE_PERIOD_MS
from millstream.broker.platform.disk_reserve import DiskReserve
from millstream.wal import Journal, JournalLimits
from millstream.wal.directory import PIECE_BYTES

PIECES = 8
LIMITS = replace(JournalLimits.named("low"), segment_bytes=PIECES * PIECE_BYTES)
SPARE = "data/other-journal/zeros.spare"


def grow(journal, size_bytes):
    journal.enqueue(1, [bytes(size_bytes)])
    journal.commit()


@pytest.mark.parametrize(("grown_bytes", "pauses"), [(1000, PIECES), (LIMITS.segment_bytes // 3, 1)])
def test_pauses_between_pieces_end_only_when_the_journal_has_grown_much(grown_bytes, pauses):
    with data_node() as node, closing(VirtualTimeLoop()) as loop:
        journal = Journal.open(node.disk, "data/other-journal", LIMITS)
        grow(journal, PIECE_BYTES)
        loop.call_later(0.001, grow, journal, grown_bytes)

        loop.run(node.housekeeping(journal)._maintain_journal())

        assert node.disk.size(SPARE) == LIMITS.segment_bytes
        assert loop.now_ms == pauses * SPARE_PIECE_PERIOD_MS


def test_pauses_end_after_a_fixed_growth_when_segments_are_large():
    with data_node() as node, closing(VirtualTimeLoop()) as loop:
        journal = Journal.open(node.disk, "data/other-journal", JournalLimits.named("high"))
        grow(journal, PIECE_BYTES)
        loop.call_later(0.001, grow, journal, SPARE_PACED_BYTES_MAX)

        loop.run(node.housekeeping(journal)._maintain_journal())

        assert node.disk.size(SPARE) == 64 * 1024 * 1024
        assert loop.now_ms == SPARE_PIECE_PERIOD_MS


def test_no_piece_is_written_while_the_disk_is_full(tmp_path):
    with data_node() as node, closing(VirtualTimeLoop()) as loop:
        reserve = node.services.logs.disk.reserve = DiskReserve(str(tmp_path), bytes_max=4096)
        journal = Journal.open(node.disk, "data/other-journal", LIMITS)
        housekeeping = node.housekeeping(journal)
        grow(journal, PIECE_BYTES)
        loop.call_later(0.001, setattr, reserve, "is_in_use", True)

        loop.run(housekeeping._maintain_journal())
        assert node.disk.size(SPARE) == PIECE_BYTES

        reserve.restore()
        loop.run(housekeeping._maintain_journal())
        assert node.disk.size(SPARE) == LIMITS.segment_bytes
