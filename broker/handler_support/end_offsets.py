"""Finds the ends and starts of partitions, also of those that other brokers lead."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence

from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.handler_support import Services
from millstream.broker.metadata import NO_LEADER, MetadataImage
from millstream.broker.network import PeerConnection, PeerUnreachable
from millstream.broker.partition import PartitionTable
from millstream.broker.wire.requests import list_offsets_request
from millstream.protocol import TopicPartition
from millstream.protocol.messages.list_offsets import EARLIEST, LATEST, ListOffsetsResponse

logger = logging.getLogger(__name__)

LIST_OFFSETS_VERSION = 7
# The most partitions in one ListOffsets request. A larger response would take too long to decode.
PARTITIONS_PER_REQUEST = 1_000
# How long to wait for another broker. A scrape of the metrics usually has to end within 10 s.
TIMEOUT_MS = 2_000

Connect = Callable[[int, str], PeerConnection]


async def end_offsets(
    wanted: Iterable[TopicPartition], services: Services, connect: Connect, slices: Slices
) -> dict[TopicPartition, int]:
    """The ends of partitions, as consumers see them. Partitions whose leader does not respond are missing."""
    return await _offsets(wanted, LATEST, services, connect, slices)


async def start_offsets(
    wanted: Iterable[TopicPartition], services: Services, connect: Connect, slices: Slices
) -> dict[TopicPartition, int]:
    """The offset of the first record of each partition. Partitions whose leader does not respond are missing."""
    return await _offsets(wanted, EARLIEST, services, connect, slices)


async def _offsets(
    wanted: Iterable[TopicPartition], timestamp: int, services: Services, connect: Connect, slices: Slices
) -> dict[TopicPartition, int]:
    ends, of_leader = await slices.run(_ends_here(wanted, timestamp, services.partitions, services.metadata.image))

    async def ask(leader: int, led: Sequence[TopicPartition]) -> None:
        peer = connect(leader, "end-offsets")
        try:
            ends.update(await list_offsets(peer, led, timestamp))
        except PeerUnreachable as error:
            logger.info("the ends of partitions that broker %d leads are unknown: %s", leader, error)
        finally:
            peer.close()

    await asyncio.gather(*[ask(leader, led) for leader, led in of_leader.items()])
    return ends


def _ends_here(
    wanted: Iterable[TopicPartition], timestamp: int, partitions: PartitionTable, image: MetadataImage
) -> Steps[tuple[dict[TopicPartition, int], dict[int, list[TopicPartition]]]]:
    """The LATEST or EARLIEST offsets of partitions that this node leads, and the other partitions by leader."""
    ends: dict[TopicPartition, int] = {}
    of_leader: dict[int, list[TopicPartition]] = {}
    seen: set[TopicPartition] = set()
    for key in wanted:
        yield
        if key in seen:
            continue
        seen.add(key)
        partition = partitions.of_topic(key[0]).get(key[1])
        assigned = image.partition(*key)
        if partition is not None and partition.is_leader:
            ends[key] = partition.high_watermark if timestamp == LATEST else partition.log_start_offset
        elif assigned is not None and assigned.leader not in (NO_LEADER, partitions.node_id):
            of_leader.setdefault(assigned.leader, []).append(key)
    return ends, of_leader


async def list_offsets(
    peer: PeerConnection, partitions: Sequence[TopicPartition], timestamp: int, *, read_committed: bool = False
) -> dict[TopicPartition, int]:
    """Offsets of partitions that the other node leads. Partitions with an error are missing.

    Raises PeerUnreachable."""
    found = {}
    for start in range(0, len(partitions), PARTITIONS_PER_REQUEST):
        request = list_offsets_request(
            partitions[start : start + PARTITIONS_PER_REQUEST], timestamp, int(read_committed)
        )
        response = await peer.send(request, ListOffsetsResponse, version=LIST_OFFSETS_VERSION, timeout_ms=TIMEOUT_MS)
        for answered in response.topics:
            for each in answered.partitions:
                if not each.error_code:
                    found[answered.name, each.partition_index] = each.offset
    return found
