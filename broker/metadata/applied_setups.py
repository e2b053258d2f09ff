"""Which entries of set-up files were applied to the cluster. `setup/entries.py` defines the entries.

Only digests of keys and values are stored, and no request returns them. The cluster has the value that was applied
last for each key, by any file. Each node has the entries that its file had at its last start. A start applies an entry
only if it is in neither, so it undoes neither another file nor a newer version of its own.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

import msgspec

from millstream.broker.metadata.records import AppliedEntriesRecord, SetupSaltRecord
from millstream.protocol.messages.internal import SETUP_DIGEST_BYTES

# The digest of the value, by the digest of the key.
Entries = Mapping[bytes, bytes]


@dataclass(frozen=True, slots=True)
class AppliedSetups:
    """`salt` is that of the values' digests, and empty until the first set-up. `latest` has the entries of each
    sender from the oldest to the newest. `senders` has their principals by key."""

    salt: bytes = b""
    latest: Entries = field(default_factory=dict, repr=False)
    senders: Mapping[bytes, str] = field(default_factory=dict, repr=False)
    of_nodes: Mapping[int, Entries] = field(default_factory=dict, repr=False)

    def has(self, node_id: int, key: bytes, value: bytes) -> bool:
        """Whether a start of this node leaves the entry alone. A new node also trusts the files of the others."""
        files = [self.of_nodes[node_id]] if node_id in self.of_nodes else self.of_nodes.values()
        return any(each.get(key) == value for each in (self.latest, *files))

    def after(self, record: SetupSaltRecord | AppliedEntriesRecord) -> AppliedSetups:
        if isinstance(record, SetupSaltRecord):
            return replace(self, salt=record.salt)
        entries = dict(self.latest if record.node_id is None else self.of_nodes.get(record.node_id, {}))
        for key in (*record.removed, *record.entries):
            entries.pop(key, None)
        entries |= record.entries
        if record.node_id is not None:
            return replace(self, of_nodes={**self.of_nodes, record.node_id: entries})
        senders = {**self.senders, **dict.fromkeys(record.entries, record.sender)}
        for key in record.removed:
            senders.pop(key, None)
        return replace(self, latest=entries, senders=senders)

    def without_node(self, node_id: int) -> AppliedSetups:
        """For an unregistered node. The keys that only its file has stay applied, as the oldest entries."""
        others = {each: entries for each, entries in self.of_nodes.items() if each != node_id}
        own = {key: value for key, value in self.of_nodes.get(node_id, {}).items() if key not in self.latest}
        senders = {**self.senders, **dict.fromkeys(own, "")}
        return replace(self, latest={**own, **self.latest}, senders=senders, of_nodes=others)

    def records(self) -> list[SetupSaltRecord | AppliedEntriesRecord]:
        """For a snapshot."""
        by_sender: dict[str, dict[bytes, bytes]] = {}
        for key, value in self.latest.items():
            by_sender.setdefault(self.senders[key], {})[key] = value
        latest = [AppliedEntriesRecord(None, each, sender=sender) for sender, each in by_sender.items()]
        of_nodes = [AppliedEntriesRecord(node_id, dict(each)) for node_id, each in self.of_nodes.items()]
        return [SetupSaltRecord(self.salt), *latest, *of_nodes] if self.salt else []


def key_digest(key: Sequence[str]) -> bytes:
    return hashlib.sha256(msgspec.json.encode(key)).digest()[:SETUP_DIGEST_BYTES]
