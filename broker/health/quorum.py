"""What only the active controller knows: the voters, damaged partitions, and nodes that were started twice.

The DescribeQuorum response reports what Kafka lacks in tagged fields, in its entry for the metadata log.
Kafka numbers its tags from 0, so Millstream's start at 10000:

    10000: partitions whose replicas are all damaged. For each one, the topic id and the partition index (32 bits)
    10001: second processes of nodes, as MessagePack. For each one, the node id and the address
    10002: nodes that may run, because they have not refused a connection. Their ids, as MessagePack
    10003: nodes that run in another cluster, as MessagePack. For each one, the node id and the id of that cluster
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Mapping, Set
from dataclasses import dataclass
from itertools import islice

import msgspec

from millstream.protocol.messages.quorum import DescribeQuorumResponsePartitionData, ReplicaState

# A voter that is more entries than this behind the high watermark of the metadata log does not count as available.
LAG_MAX = 100
# A voter that has not answered for longer than this has failed. Idle voters of Kafka fetch twice a second.
SILENCE_MS_MAX = 5_000
UNREADABLE_TAG = 10_000
SECOND_PROCESSES_TAG = 10_001
MAY_RUN_TAG = 10_002
OTHER_CLUSTERS_TAG = 10_003
# The most unreadable partitions that a DescribeQuorum response lists.
UNREADABLE_MAX = 1_000

_PARTITION = struct.Struct(">16si")


@dataclass(frozen=True, slots=True)
class QuorumState:
    """The controller quorum as the active controller sees it.

    `available` voters answer, and have all entries or nearly all.

    `unreadable`: (topic id, partition index) of each leaderless partition that no running node could open.
    `second_processes`: node id and address of processes that cannot join, because another one has the same id.
    `may_run`: nodes whose process was not seen to end. If one is missing, its network may be the cause.
    `other_clusters`: node id and cluster id of nodes that run with the data directory of another cluster."""

    leader_id: int
    voters: frozenset[int]
    available: frozenset[int]
    unreadable: frozenset[tuple[bytes, int]] = frozenset()
    second_processes: tuple[tuple[int, str], ...] = ()
    may_run: frozenset[int] = frozenset()
    other_clusters: tuple[tuple[int, str], ...] = ()

    @property
    def spare(self) -> int:
        """How many of the available voters may fail before the cluster stops."""
        return len(self.available) - self._majority

    def survives_without(self, node_ids: Set[int]) -> bool:
        """Whether the available voters are still a majority if `node_ids` stop. Ids of non-voters are ignored."""
        return len(self.available - node_ids) >= self._majority

    @property
    def _majority(self) -> int:
        return len(self.voters) // 2 + 1


def quorum_state(described: DescribeQuorumResponsePartitionData) -> QuorumState:
    """Read the state from the answer of the active controller, of this or another Kafka-compatible cluster."""
    voters = described.current_voters
    newest_ms = max([voter.last_fetch_timestamp for voter in voters], default=-1)
    available = [
        voter.replica_id
        for voter in voters
        if voter.replica_id == described.leader_id
        or (_is_near(voter, described.high_watermark) and voter.last_fetch_timestamp >= newest_ms - SILENCE_MS_MAX)
    ]
    tagged = dict(described.unknown_tagged_fields or ())
    packed = tagged.get(UNREADABLE_TAG, b"")
    return QuorumState(
        described.leader_id,
        frozenset([voter.replica_id for voter in voters]),
        frozenset(available),
        frozenset(_PARTITION.iter_unpack(packed[: len(packed) // _PARTITION.size * _PARTITION.size])),
        _texts_by_node(tagged.get(SECOND_PROCESSES_TAG)),
        msgspec.msgpack.decode(tagged[MAY_RUN_TAG], type=frozenset[int]) if MAY_RUN_TAG in tagged else frozenset(),
        _texts_by_node(tagged.get(OTHER_CLUSTERS_TAG)),
    )


def unreadable_field(partitions: Iterable[tuple[bytes, int]]) -> list[tuple[int, bytes]]:
    """Encode unreadable partitions as a tagged field of a DescribeQuorum response. Empty if there are none."""
    packed = b"".join(_PARTITION.pack(*key) for key in islice(partitions, UNREADABLE_MAX))
    return [(UNREADABLE_TAG, packed)] if packed else []


def second_processes_field(addresses: Mapping[int, str]) -> list[tuple[int, bytes]]:
    return [(SECOND_PROCESSES_TAG, msgspec.msgpack.encode(sorted(addresses.items())))] if addresses else []


def may_run_field(node_ids: Set[int]) -> list[tuple[int, bytes]]:
    return [(MAY_RUN_TAG, msgspec.msgpack.encode(sorted(node_ids)))] if node_ids else []


def other_clusters_field(cluster_ids: Mapping[int, str]) -> list[tuple[int, bytes]]:
    return [(OTHER_CLUSTERS_TAG, msgspec.msgpack.encode(sorted(cluster_ids.items())))] if cluster_ids else []


def _texts_by_node(field: bytes | None) -> tuple[tuple[int, str], ...]:
    return () if field is None else msgspec.msgpack.decode(field, type=tuple[tuple[int, str], ...])


def _is_near(voter: ReplicaState, high_watermark: int) -> bool:
    return high_watermark - voter.log_end_offset <= LAG_MAX
