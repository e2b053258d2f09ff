"""New messages of a topic as they arrive, as server-sent events.

A busy topic has more messages than a person can read, so each event has only the newest ones. The pauses between polls
are chosen so that following a topic takes about the fraction `BUSY_SHARE` of the node's time.
"""

from __future__ import annotations

import asyncio
import json
from bisect import bisect_right
from collections.abc import AsyncIterator, Awaitable, Callable
from itertools import accumulate

from millstream.broker.extensions.console.messages.found_records import FoundRecord
from millstream.broker.extensions.console.messages.message_section import message_row
from millstream.broker.extensions.console.messages.messages import MessageQuery, Search, present
from millstream.broker.extensions.console.messages.positions import positions_text
from millstream.broker.extensions.console.messages.topic_client import TopicClient
from millstream.broker.extensions.console.rendering.html import join
from millstream.broker.extensions.console.rendering.layout import as_sentence
from millstream.broker.extensions.schemas.values.decoding import SchemaCache, Schemas
from millstream.broker.extensions.schemas.values.framing import schema_names
from millstream.broker.handler_support.end_offsets import Connect
from millstream.broker.metadata import TopicImage
from millstream.broker.network.http import HttpError
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages.list_offsets import EARLIEST, LATEST

MESSAGES_PER_EVENT = 50
# The most messages per partition that a search examines for one event.
EXAMINED_PER_EVENT = 5_000
INTERVAL_S = 0.5
# The longest pause between two polls. The pause grows with the time that a poll took, such as on a slow node.
INTERVAL_S_MAX = 5.0
BUSY_SHARE = 0.005
# While polls find no message, a server-sent comment line is written once in this many polls. The write detects a
# browser that has left. If the first poll finds nothing, it writes a comment too, which shows the client that the
# stream has started.
IDLE_EVENTS_MAX = 30
# The longest event id. The id lists an offset per partition, and the browser sends it back in an HTTP header. So events
# of a topic with very many partitions have no id.
ID_LENGTH_MAX = 8 * 1024


async def follow(
    find_topic: Callable[[], Awaitable[TopicImage | None]],
    query: MessageQuery,
    connect: Connect,
    has_client_left: Callable[[], bool],
    schemas: SchemaCache,
    bytes_max: Callable[[], int],
) -> AsyncIterator[bytes]:
    clock = asyncio.get_running_loop().time
    positions = dict(query.since)
    search = Search(query, schemas)
    skipped = idle = 0
    client: TopicClient | None = None
    try:
        while (topic := await find_topic()) is not None and not has_client_left():
            began = clock()
            if client is None or client.topic is not topic or client.notes:
                # Use a new client at the start, after the topic's metadata has changed, and after a failed request.
                if client is not None:
                    client.close()
                client = TopicClient(topic, connect)
                await _skip_deleted(client, positions)
            found, left_out = await _new_messages(client, query, search, positions, bytes_max())
            skipped += left_out
            idle = 0 if found or left_out else idle + 1
            if not idle:
                known = await schemas.load(topic.name, schema_names(each.record for each in found))
                yield await asyncio.to_thread(
                    _event, topic.name, found, query, skipped, known, positions_text(positions)
                )
            elif idle % IDLE_EVENTS_MAX == 1:
                yield b": waiting\n\n"
            await asyncio.sleep(min(max(INTERVAL_S, (clock() - began) / BUSY_SHARE), INTERVAL_S_MAX))
    except HttpError:
        return  # the visitor has just lost the permission
    except KafkaError as error:
        yield f"event: refused\ndata: {json.dumps(as_sentence(error.message))}\n\n".encode()
    finally:
        if client is not None:
            client.close()


async def _skip_deleted(client: TopicClient, positions: dict[int, int]) -> None:
    """Advance each offset in `positions` to the log start offset, if the records before that were deleted."""
    known = [partition for partition in positions if partition < len(client.topic.partitions)]
    for partition, start in (await client.offsets(known, EARLIEST)).items():
        positions[partition] = max(positions[partition], start)


async def _new_messages(
    client: TopicClient, query: MessageQuery, search: Search, positions: dict[int, int], bytes_max: int
) -> tuple[list[FoundRecord], int]:
    """Read the messages after `positions`, and advance `positions`.

    Returns the newest messages that fit into an event, and the number of messages that were skipped."""
    wanted = [each.partition for each in client.topic.partitions if query.partition in (None, each.partition)]
    ends = await client.offsets(wanted, LATEST, query.isolation)
    found: list[FoundRecord] = []
    length = MESSAGES_PER_EVENT if query.condition is None else EXAMINED_PER_EVENT
    skipped = 0
    for partition, end in ends.items():
        begin = positions.get(partition, end)
        first = max(begin, end - length)
        skipped += first - begin
        while first < end:
            fetched = await client.fetch(partition, first)
            if fetched is None or not fetched.data:
                break
            part = await search.find(client.topic.name, fetched, partition, first, end)
            kept = _newest(found + part.found, bytes_max)
            found, skipped = kept, skipped + len(found) + len(part.found) - len(kept)
            first = part.next_offset
        positions[partition] = max(first, begin)
    return found, skipped


def _newest(found: list[FoundRecord], bytes_max: int) -> list[FoundRecord]:
    newest = sorted(found, key=lambda each: each.record.timestamp, reverse=True)[:MESSAGES_PER_EVENT]
    return newest[: max(1, bisect_right(list(accumulate(each.size_bytes for each in newest)), bytes_max))]


def _event(
    topic: str, found: list[FoundRecord], query: MessageQuery, skipped: int, schemas: Schemas, reached: str
) -> bytes:
    rows = [message_row(topic, present(each, query, schemas), query) for each in found]
    event_id = f"id: {reached}\n" if len(reached) <= ID_LENGTH_MAX else ""
    return f"{event_id}data: {json.dumps({'html': join(*rows), 'skipped': skipped})}\n\n".encode()
