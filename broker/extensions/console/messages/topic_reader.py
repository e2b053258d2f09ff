"""Reads long ranges of a topic, for downloads and duplicates. It waits for quotas and for new leaders."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from http import HTTPStatus
from typing import TypeVar

from millstream.broker.event_loop.background import growing_pause_s
from millstream.broker.extensions.console.gateway.quotas import Usage
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.messages.found_records import Fetched
from millstream.broker.extensions.console.messages.topic_client import TopicClient
from millstream.broker.metadata import TopicImage
from millstream.broker.network.http import HttpError
from millstream.broker.operations.copying import Outcomes
from millstream.broker.partition import IsolationLevel
from millstream.protocol.messages.list_offsets import EARLIEST
from millstream.protocol.records import RECORD_BATCH_HEADER_SIZE

# How often a step is tried while leaders move, with growing pauses.
ATTEMPTS_MAX = 10
PAUSE_S, PAUSE_S_MAX = 0.2, 5.0
# A download asks for offsets before its response begins, so that step is tried less often.
OFFSET_ATTEMPTS_MAX = 4

T = TypeVar("T")


class TopicReader:
    """The methods raise HttpError if the topic stays unreadable. Close the reader after use."""

    def __init__(self, visitor: Visitor, topic: TopicImage, isolation: IsolationLevel) -> None:
        self._visitor = visitor
        self._isolation = isolation
        self._client = TopicClient(topic, visitor.connect)
        # The producers whose transactions `fetch_committed` has found open.
        self.open_producers: set[int] = set()
        self._outcomes: dict[tuple[int, int], Outcomes] = {}

    def close(self) -> None:
        self._client.close()

    async def offsets(self, partitions: Sequence[int], timestamp: int, isolation: IsolationLevel) -> dict[int, int]:
        """Like `TopicClient.offsets`, with every partition."""

        async def ask(client: TopicClient) -> dict[int, int] | None:
            found = await client.offsets(partitions, timestamp, isolation)
            return found if len(found) == len(partitions) else None

        return await self.retry(ask, OFFSET_ATTEMPTS_MAX)

    async def fetch(self, partition: int, offset: int, end: int) -> tuple[int, Fetched]:
        """Batches from `offset` on, or from the first offset that retention has left. Returns that offset, too."""

        async def fetch(client: TopicClient) -> tuple[int, Fetched] | None:
            await self._visitor.wait_for_quota(Usage.READING)
            first, fetched = offset, await client.fetch(partition, offset)
            if fetched is None:
                first = max(offset, (await client.offsets([partition], EARLIEST)).get(partition, offset))
                if first >= end:
                    return end, Fetched(b"")
                if first > offset:
                    fetched = await client.fetch(partition, first)
            # Just after an election, the new leader's high watermark can be lower than the former leader's. The
            # partition then seems to end here, or its transactions seem to be open.
            if fetched is None or len(fetched.data) < RECORD_BATCH_HEADER_SIZE:
                return None
            is_early = fetched.aborted is None and self._isolation is IsolationLevel.READ_COMMITTED
            return None if is_early else (first, fetched)

        return await self.retry(fetch)

    async def fetch_committed(self, partition: int, offset: int, end: int) -> tuple[int, Fetched]:
        """Like `fetch`, but also behind an open transaction. One that has no marker before `end` counts as aborted.

        It needs the isolation READ_UNCOMMITTED, and growing offsets for each `end`."""
        first, fetched = await self.fetch(partition, offset, end)
        if fetched.aborted is None and (partition, end) not in self._outcomes:
            self._outcomes = {(partition, end): await self._scanned(partition, first, end)}
        outcomes = self._outcomes.get((partition, end))
        return first, fetched if outcomes is None else Fetched(fetched.data, outcomes.uncommitted(first))

    async def _scanned(self, partition: int, offset: int, end: int) -> Outcomes:
        outcomes = Outcomes(offset, end)
        while outcomes.next_offset < end:
            outcomes.next_offset, fetched = await self.fetch(partition, outcomes.next_offset, end)
            await asyncio.to_thread(outcomes.scan, fetched.data)
        self.open_producers |= outcomes.open.keys()
        return outcomes

    async def retry(self, step: Callable[[TopicClient], Awaitable[T | None]], attempts_max: int = ATTEMPTS_MAX) -> T:
        """Run `step` with a client for the topic until its result is not None, and return that."""
        for attempt in range(attempts_max):
            if attempt:
                await asyncio.sleep(growing_pause_s(attempt, PAUSE_S, PAUSE_S_MAX))
            topic = self._visitor.view.topic_with_id(self._client.topic.topic_id)
            if topic is None:
                raise HttpError(HTTPStatus.NOT_FOUND, "a topic was deleted")
            self._client.renew(topic)
            if (result := await step(self._client)) is not None:
                return result
        reason = " ".join(self._client.notes).rstrip(".") or "the last messages cannot be read"
        raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, reason)
