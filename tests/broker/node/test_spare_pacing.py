"""A node fills the spare segment of its journal slowly, unless the journal grows fast."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace

import pytest
from support.groups.loop import VirtualTimeLoop
from support.processes.data_node import data_node

from millstream.broker.node.housekeeping import SPARE_PACED_BYTES_MAX, SPARE_PIECE_PERIOD_MS
from millstream.wal import Journal, JournalLimits
from millstream.wal.directory import PIECE_BYTES

PIECES = 8
LIMITS = replace(JournalLimits.named("low"), segment_bytes=PIECES * PIECE_BYTES)


@pytest.mark.parametrize(("grown_bytes", "pauses"), [(1000, PIECES), (SPARE_PACED_BYTES_MAX, 1)])
def test_pauses_between_pieces_end_only_when_the_journal_has_grown_much(grown_bytes, pauses):
    with data_node() as node, closing(VirtualTimeLoop()) as loop:
        journal = Journal.open(node.disk, "data/other-journal", LIMITS)

        def grow(size_bytes):
            journal.enqueue(1, [bytes(size_bytes)])
            journal.commit()

        grow(PIECE_BYTES)
        loop.call_later(0.001, grow, grown_bytes)

        loop.run(node.housekeeping(journal)._maintain_journal())

        assert node.disk.size("data/other-journal/zeros.spare") == LIMITS.segment_bytes
        assert loop.now_ms == pauses * SPARE_PIECE_PERIOD_MS
