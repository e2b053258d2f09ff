"""Decides what to store when `millstream apply` or a node has applied a set-up file."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from millstream.broker.metadata.applied_setups import AppliedSetups, Entries
from millstream.broker.metadata.records import AppliedEntriesRecord

# The entries of one request, and the latest values that the cluster keeps. It forgets the oldest ones first.
ENTRIES_MAX = 200_000
# Keeps an entry of the metadata log small enough to replicate.
ENTRIES_PER_RECORD = 10_000


def decide_applied(stored: AppliedSetups, applied: Entries) -> list[AppliedEntriesRecord]:
    changed = _changed(stored.latest, applied)
    excess = len(stored.latest) + sum(key not in stored.latest for key in changed) - ENTRIES_MAX
    oldest = islice((key for key in stored.latest if key not in applied), max(0, excess))
    return list(_records(None, changed, list(oldest)))


def decide_node_file(stored: AppliedSetups, node_id: int, entries: Entries) -> list[AppliedEntriesRecord]:
    """The cluster forgets an entry that has left the node's file, so that a start applies the entry if it returns."""
    former = stored.of_nodes.get(node_id, {})
    removed = [key for key in former if key not in entries]
    forgotten = [key for key in removed if stored.latest.get(key) == former[key]]
    records = [*_records(node_id, _changed(former, entries), removed), *_records(None, {}, forgotten)]
    return records if records or node_id in stored.of_nodes else [AppliedEntriesRecord(node_id, {})]


def _changed(former: Entries, entries: Entries) -> Entries:
    return {key: value for key, value in entries.items() if former.get(key) != value}


def _records(node_id: int | None, entries: Entries, removed: list[bytes]) -> Iterator[AppliedEntriesRecord]:
    items = list(entries.items())
    for start in range(0, max(len(items), len(removed)), ENTRIES_PER_RECORD):
        part = slice(start, start + ENTRIES_PER_RECORD)
        yield AppliedEntriesRecord(node_id, dict(items[part]), removed[part])
