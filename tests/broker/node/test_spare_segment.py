"""A node fills the spare segment of its journal in steps, and only until a checkpoint is due."""

from __future__ import annotations

import asyncio
from contextlib import closing
from dataclasses import replace

from support.groups.loop import VirtualTimeLoop
from support.processes.data_node import data_node

from millstream.broker.node import housekeeping as housekeeping_module
from millstream.broker.platform.volume_budget import Work
from millstream.wal import Journal, JournalLimits
from millstream.wal.directory import PIECE_BYTES

PIECES = 8
LIMITS = replace(JournalLimits.named("low"), segment_bytes=PIECES * PIECE_BYTES)
SPARE = "data/other-journal/zeros.spare"


def grow(journal, size_bytes):
    journal.enqueue(1, [bytes(size_bytes)])
    journal.commit()


def after_first_piece(node, action):
    def before(operation, path):
        if path == SPARE and "sync" in operation:
            node.disk.before_operation = None
            action()

    node.disk.before_operation = before


def test_each_piece_is_a_step_of_the_volume():
    with data_node() as node, closing(VirtualTimeLoop()) as loop:
        journal = Journal.open(node.disk, "data/other-journal", LIMITS)
        grow(journal, PIECE_BYTES)

        loop.run(node.housekeeping(journal)._maintain_journal())

        assert node.disk.size(SPARE) == LIMITS.segment_bytes
        assert node.services.logs.disk.volume.usage[Work.SPARE].size_bytes == LIMITS.segment_bytes


def test_checkpoint_does_not_wait_for_the_spare_and_replaces_it(monkeypatch):
    monkeypatch.setattr(housekeeping_module, "JOURNAL_BYTES_PER_CHECKPOINT", LIMITS.segment_bytes)
    with data_node() as node, closing(VirtualTimeLoop()) as loop:
        journal = Journal.open(node.disk, "data/other-journal", LIMITS)
        grow(journal, PIECE_BYTES)
        after_first_piece(node, lambda: grow(journal, LIMITS.segment_bytes))

        loop.run(node.housekeeping(journal)._prepare_spare())
        assert node.disk.size(SPARE) == PIECE_BYTES

        journal.trim(journal.next_sequence)
        assert not node.disk.exists(SPARE)
        assert not journal.wants_spare


def test_no_piece_is_written_while_another_task_makes_a_checkpoint():
    async def scenario(housekeeping):
        async with housekeeping._checkpoint_lock:
            preparing = asyncio.ensure_future(housekeeping._prepare_spare())
            await asyncio.wait([preparing], timeout=1)
            assert not node.disk.exists(SPARE)
        await preparing

    with data_node() as node, closing(VirtualTimeLoop()) as loop:
        journal = Journal.open(node.disk, "data/other-journal", LIMITS)
        grow(journal, PIECE_BYTES)

        loop.run(scenario(node.housekeeping(journal)))

        assert node.disk.size(SPARE) == LIMITS.segment_bytes


def test_no_piece_is_written_while_the_disk_is_full():
    with data_node() as node, closing(VirtualTimeLoop()) as loop:
        space = node.services.logs.space
        journal = Journal.open(node.disk, "data/other-journal", LIMITS)
        housekeeping = node.housekeeping(journal)
        grow(journal, PIECE_BYTES)
        after_first_piece(node, lambda: space.refused(1000))

        loop.run(housekeeping._maintain_journal())
        assert node.disk.size(SPARE) == PIECE_BYTES

        space.check()
        loop.run(housekeeping._maintain_journal())
        assert node.disk.size(SPARE) == LIMITS.segment_bytes
