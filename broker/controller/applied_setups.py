"""Decides what to store when `millstream apply` or a node has applied a set-up file."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from heapq import nlargest

from millstream.broker.metadata.applied_setups import AppliedSetups, Entries
from millstream.broker.metadata.records import AppliedEntriesRecord

# The entries of one request, and the latest values that the cluster keeps.
ENTRIES_MAX = 200_000
# Keeps an entry of the metadata log small enough to replicate.
ENTRIES_PER_RECORD = 10_000


def decide_applied(stored: AppliedSetups, applied: Entries, sender: str) -> list[AppliedEntriesRecord]:
    """At the limit, the principal with the most entries loses its oldest ones. So nobody can displace the others."""
    changed = _changed(stored.latest, applied)
    excess = len(stored.latest) + sum(key not in stored.latest for key in changed) - ENTRIES_MAX
    if excess <= 0:
        return list(_records(None, changed, [], sender))
    senders = {**stored.senders, **dict.fromkeys(changed, sender)}
    forgotten = _oldest([*stored.latest, *applied], senders, excess)
    kept = {key: value for key, value in changed.items() if key not in forgotten}
    return list(_records(None, kept, [key for key in forgotten if key in stored.latest], sender))


def decide_node_file(stored: AppliedSetups, node_id: int, entries: Entries) -> list[AppliedEntriesRecord]:
    """The cluster forgets an entry that has left the node's file, so that a start applies the entry if it returns."""
    former = stored.of_nodes.get(node_id, {})
    removed = [key for key in former if key not in entries]
    forgotten = [key for key in removed if stored.latest.get(key) == former[key]]
    records = [*_records(node_id, _changed(former, entries), removed), *_records(None, {}, forgotten)]
    return records if records or node_id in stored.of_nodes else [AppliedEntriesRecord(node_id, {})]


def _oldest(keys: list[bytes], senders: Mapping[bytes, str], count: int) -> dict[bytes, None]:
    """Those keys whose senders have the most later ones. Of a repeated key, the last place counts."""
    ranks: dict[bytes, int] = {}
    newer: Counter[str] = Counter()
    for key in reversed(keys):
        if key not in ranks:
            newer[senders[key]] += 1
            ranks[key] = newer[senders[key]]
    return dict.fromkeys(nlargest(count, ranks, key=ranks.__getitem__))


def _changed(former: Entries, entries: Entries) -> Entries:
    return {key: value for key, value in entries.items() if former.get(key) != value}


def _records(
    node_id: int | None, entries: Entries, removed: list[bytes], sender: str = ""
) -> Iterator[AppliedEntriesRecord]:
    items = list(entries.items())
    for start in range(0, max(len(items), len(removed)), ENTRIES_PER_RECORD):
        part = slice(start, start + ENTRIES_PER_RECORD)
        yield AppliedEntriesRecord(node_id, dict(items[part]), removed[part], sender)
