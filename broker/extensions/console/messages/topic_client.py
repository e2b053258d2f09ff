"""Reads a topic at the leaders of its partitions, as other clients do."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TypeVar

from millstream.broker.extensions.console.gateway.quotas import QuotaUsedUp
from millstream.broker.extensions.console.messages.found_records import Fetched
from millstream.broker.extensions.console.rendering.layout import as_sentence
from millstream.broker.handler_support.end_offsets import LIST_OFFSETS_VERSION, PARTITIONS_PER_REQUEST, Connect
from millstream.broker.metadata import NO_LEADER, TopicImage
from millstream.broker.network import PeerConnection, PeerUnreachable
from millstream.broker.partition import IsolationLevel
from millstream.broker.wire.requests import CONSUMER_REPLICA, list_offsets_request
from millstream.protocol import Request, Response
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from millstream.protocol.messages.list_offsets import ListOffsetsResponse

# The last version that identifies topics by name.
FETCH_VERSION = 12
FETCH_BYTES = 256 * 1024
TIMEOUT_MS = 5_000

R = TypeVar("R", bound=Response)


class TopicClient:
    """A client for one topic. `notes` say what is missing in its results, and why. Close the client after use."""

    def __init__(self, topic: TopicImage, connect: Connect) -> None:
        self.topic = topic
        self._connect = connect
        self._peers: dict[int, PeerConnection] = {}
        self._lost: set[int] = set()
        self.notes: list[str] = []

    def close(self) -> None:
        for peer in self._peers.values():
            peer.close()

    def renew(self, topic: TopicImage) -> None:
        """Start again with new connections, if `topic` is newer metadata or a request has failed."""
        if topic is not self.topic or self.notes:
            self.close()
            self.topic, self._peers, self._lost, self.notes = topic, {}, set(), []

    async def offsets(
        self,
        partitions: Iterable[int],
        timestamp: int,
        isolation: IsolationLevel = IsolationLevel.READ_UNCOMMITTED,
    ) -> dict[int, int]:
        """Send ListOffsets: the first offset at or after `timestamp` in each partition, or -1 if there is none.

        With the `timestamp` EARLIEST or LATEST, the result has the start or end offsets."""
        by_leader: dict[int, list[int]] = {}
        for partition in partitions:
            by_leader.setdefault(self.topic.partitions[partition].leader, []).append(partition)
        parts = [
            (leader, all_led[start : start + PARTITIONS_PER_REQUEST])
            for leader, all_led in by_leader.items()
            for start in range(0, len(all_led), PARTITIONS_PER_REQUEST)
        ]
        found = {}
        for leader, led in parts:
            request = list_offsets_request([(self.topic.name, index) for index in led], timestamp, isolation)
            response = await self._send(leader, request, ListOffsetsResponse, LIST_OFFSETS_VERSION, led)
            for topic in [] if response is None else response.topics:
                for each in topic.partitions:
                    if self._is_readable(each.partition_index, each.error_code):
                        found[each.partition_index] = each.offset
        return found

    async def fetch(self, partition: int, offset: int) -> Fetched | None:
        """Batches from `offset` on. The first one can begin earlier, and the last one can be incomplete. Empty at the
        end of the log, and None if the partition cannot be read."""
        try:
            return await self.fetch_within_quota(partition, offset)
        except QuotaUsedUp as error:
            self.note(as_sentence(str(error)))
            return None

    async def fetch_within_quota(self, partition: int, offset: int) -> Fetched | None:
        """Like `fetch`, but raises QuotaUsedUp."""
        committed = await self._fetch(partition, offset, IsolationLevel.READ_COMMITTED)
        if committed is None or committed.data:
            return committed
        # An empty result can mean that `offset` is at or after the last stable offset. Only READ_UNCOMMITTED returns
        # records there.
        return await self._fetch(partition, offset, IsolationLevel.READ_UNCOMMITTED)

    async def _fetch(self, partition: int, offset: int, isolation: IsolationLevel) -> Fetched | None:
        wanted = FetchPartition(partition=partition, fetch_offset=offset, partition_max_bytes=FETCH_BYTES)
        request = FetchRequest(
            replica_id=CONSUMER_REPLICA,
            max_bytes=FETCH_BYTES,
            isolation_level=isolation,
            topics=[FetchTopic(topic=self.topic.name, partitions=[wanted])],
        )
        leader = self.topic.partitions[partition].leader
        response = await self._send(leader, request, FetchResponse, FETCH_VERSION, [partition])
        for topic in [] if response is None else response.responses:
            for found in topic.partitions:
                if not self._is_readable(partition, found.error_code):
                    return None
                aborted = found.aborted_transactions or ()
                return Fetched(found.records or b"", aborted if isolation is IsolationLevel.READ_COMMITTED else None)
        return None

    async def _send(
        self, leader: int, request: Request, response_type: type[R], version: int, partitions: Sequence[int]
    ) -> R | None:
        if leader == NO_LEADER:
            self.note(f"Without a leader: {_names(partitions)}.")
            return None
        if leader in self._lost:
            return None
        if leader not in self._peers:
            self._peers[leader] = self._connect(leader, "console")
        try:
            return await self._peers[leader].send(request, response_type, version=version, timeout_ms=TIMEOUT_MS)
        except PeerUnreachable as error:
            self._lost.add(leader)
            self.note(f"Node {leader}, which leads {_names(partitions)}, did not answer: {error}.")
            return None

    def _is_readable(self, partition: int, error_code: int) -> bool:
        if error_code:
            self.note(f"Partition {partition} cannot be read: {ErrorCode(error_code).name}.")
        return not error_code

    def note(self, note: str) -> None:
        if note not in self.notes:
            self.notes.append(note)


def _names(partitions: Sequence[int]) -> str:
    return f"partition{'s' if len(partitions) > 1 else ''} {', '.join(map(str, partitions))}"
