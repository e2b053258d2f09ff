"""How far moves have come, from the sizes of their replicas. The speed is measured between visits of the page."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from millstream.broker.extensions.console.gateway.nodes import ask_nodes
from millstream.broker.extensions.console.gateway.partition_logs import INTERVAL_MIN_S, replica_sizes
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.metadata import MetadataImage
from millstream.broker.network import PeerConnection
from millstream.broker.operations.placement import Move
from millstream.broker.text.printing import duration_text
from millstream.protocol import TopicPartition

# The speed is the average over this many readings. A browser makes one every few seconds.
READINGS_MAX = 12
# A move that has come no nearer to its end for this long is stalled.
STALLED_S = 30.0


@dataclass(frozen=True, slots=True)
class RunningMove(Move):
    """A move with its progress. Unknown numbers are None. `stalled` says why it does not go on, if that is so."""

    copied_bytes: int | None = None
    seconds_left: float | None = None
    stalled: str = ""


@dataclass(slots=True)
class Remainder:
    """The bytes that one move still has to copy, over time. `gained_s` is when they last fell."""

    gained_s: float
    readings: deque[tuple[float, int]] = field(default_factory=lambda: deque(maxlen=READINGS_MAX))

    def add(self, time_s: float, left_bytes: int) -> tuple[float | None, str]:
        """Returns the seconds that are left, or why the move is stalled."""
        if not self.readings or time_s - self.readings[-1][0] >= INTERVAL_MIN_S:
            if self.readings and left_bytes < self.readings[-1][1]:
                self.gained_s = time_s
            self.readings.append((time_s, left_bytes))
        if time_s - self.gained_s >= STALLED_S:
            return None, f"It has come no nearer to its end for {duration_text(time_s - self.gained_s)}."
        first_s, first_bytes = self.readings[0]
        gained_bytes = first_bytes - left_bytes
        return (left_bytes * (time_s - first_s) / gained_bytes if gained_bytes > 0 else None), ""


class MoveProgress:
    def __init__(self) -> None:
        # By topic id, partition and partition epoch, so that a move that begins again is a new one.
        self._remainders: dict[tuple[bytes, int, int], Remainder] = {}

    async def measure(self, visitor: Visitor, image: MetadataImage, moves: Sequence[Move]) -> list[RunningMove]:
        keys = [(each.topic, each.partition) for each in moves]
        sizes: dict[int, Mapping[TopicPartition, int]] = {}

        async def ask(node_id: int, peer: PeerConnection) -> None:
            sizes[node_id] = await replica_sizes(peer, keys)

        await ask_nodes(visitor.view.active_nodes(), visitor.connect, ask, "The sizes", [])
        time_s, former, self._remainders = time.monotonic(), self._remainders, {}
        measured = []
        for key, move in zip(keys, moves, strict=True):
            topic = image.topics_by_name[move.topic]
            partition = topic.partitions[move.partition]
            full, parts = sizes.get(partition.leader, {}).get(key), (*key, move.before, move.after)
            total = (full or 0) * len(move.added)
            if full is None:
                measured.append(RunningMove(*parts, stalled="The partition has no leader that answers."))
            elif absent := [node for node in move.added if node not in sizes]:
                measured.append(RunningMove(*parts, total, stalled=f"Node {absent[0]} does not answer."))
            else:
                copied = sum(min(sizes[node].get(key, 0), full) for node in move.added)
                identity = topic.topic_id, move.partition, partition.partition_epoch
                remainder = self._remainders[identity] = former.get(identity) or Remainder(time_s)
                measured.append(RunningMove(*parts, total, copied, *remainder.add(time_s, total - copied)))
        return measured
