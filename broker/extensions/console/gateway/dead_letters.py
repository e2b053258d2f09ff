"""Reads a share group's failed jobs from its dead letter topic, and writes them back to their original topics.

For both, the node must read the original records, and how far the dead letters were already written back. The console
user (the visitor) may lack the permission for that. So the requests are sent with the node's permissions, and this
module checks the visitor's permissions itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import closing
from http import HTTPStatus
from itertools import islice
from typing import TypeVar

from millstream.broker.client.dead_letters import DeadLetter, DeadLetterQueue, Outcome
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.own_thread import on_own_thread
from millstream.broker.network.http import HttpError
from millstream.broker.security import READ_GROUP, READ_TOPIC, WRITE_TOPIC

CLIENT_TIMEOUT_S = 5.0

T = TypeVar("T")


class DeadLetters:
    """Reads and gives back dead letters for visitors. The methods raise HttpError, ClientError and KafkaError."""

    def __init__(self, node: Visitor) -> None:
        self._node = node

    async def first(self, visitor: Visitor, group: str, count: int, until_s: float) -> list[DeadLetter]:
        """Up to `count` dead letters that were not yet written back. Reading stops at the monotonic time `until_s`."""
        return await self._run(visitor, group, lambda queue: list(islice(queue.letters(until_s), count)))

    async def give_back(self, visitor: Visitor, group: str, wanted: str, count: int) -> Outcome:
        """Write up to `count` dead letters back to their original topics.

        `wanted` is the name of one dead letter, such as jobs-failed-0@12, or empty for all."""
        visitor.require(READ_GROUP, f"{group}-redrive")
        loop = asyncio.get_running_loop()

        async def check_sources(topics: set[str]) -> None:
            for source in topics:
                visitor.require(WRITE_TOPIC, source)

        def give(queue: DeadLetterQueue) -> Outcome:
            chosen = list(islice((letter for letter in queue.letters() if wanted in ("", letter.name)), count))
            # Check that the visitor may write to the original topics. This function runs on a worker thread, but only
            # the event loop may use the authorizer.
            asyncio.run_coroutine_threadsafe(check_sources({letter.source[0] for letter in chosen}), loop).result()
            return queue.give_back(chosen, lambda _: None)

        return await self._run(visitor, group, give)

    async def _run(self, visitor: Visitor, group: str, work: Callable[[DeadLetterQueue], T]) -> T:
        """Run `work` in a thread, because the client blocks."""
        topic = visitor.view.dead_letter_topic(group)
        if not topic:
            raise HttpError(HTTPStatus.BAD_REQUEST, f"group {group} does not keep its failed jobs")
        visitor.require(READ_TOPIC, topic)
        with closing(self._node.blocking_client(CLIENT_TIMEOUT_S)) as client:
            return await on_own_thread(lambda: work(DeadLetterQueue(client, group, topic)))
