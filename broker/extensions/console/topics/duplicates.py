"""Duplicates a topic: creates a new one with the same settings, and optionally copies the messages in the background.

Each partition is copied in order, up to the end offset that it had at the start. Keys, headers and timestamps
are kept. Messages of open and aborted transactions are left out. The producer is idempotent, so nothing is written
twice when a leader moves. The work pauses for at least half of the time, so that clients are served meanwhile. Its
progress is only in this node's memory, so it does not continue after a restart.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from functools import partial
from http import HTTPStatus

from millstream.broker.client.consumer import complete_batches
from millstream.broker.client.errors import ClientError
from millstream.broker.client.new_records import NewRecord, NewRecords
from millstream.broker.event_loop.task_failures import note_failure
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.extensions.console.cluster.cluster_views import DuplicateProgress
from millstream.broker.extensions.console.gateway.permissions import DESCRIBE_TOPIC_SETTINGS
from millstream.broker.extensions.console.gateway.quotas import Usage
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.messages.found_records import (
    Fetched,
    Part,
    Selection,
    find_records,
    in_blocks,
)
from millstream.broker.extensions.console.messages.topic_client import TopicClient
from millstream.broker.extensions.console.messages.topic_reader import TopicReader
from millstream.broker.extensions.console.operations import run_operation
from millstream.broker.extensions.console.own_thread import on_own_thread
from millstream.broker.extensions.console.parameters import is_checked
from millstream.broker.extensions.console.rendering.html import Html, address, element, join
from millstream.broker.extensions.console.rendering.layout import (
    REFRESH_S,
    action,
    button,
    check_box,
    labelled,
    topic_name_field,
)
from millstream.broker.metadata import TopicImage
from millstream.broker.network.http import HttpError
from millstream.broker.operations.copying import create_copy
from millstream.broker.operations.imports import Import, Wish
from millstream.broker.partition import IsolationLevel
from millstream.broker.security import READ_TOPIC, WRITE_TOPIC
from millstream.broker.text.printing import count_text
from millstream.protocol import KafkaError
from millstream.protocol.messages.list_offsets import EARLIEST, LATEST
from millstream.protocol.records import Compression, Record, read_batch_header

logger = logging.getLogger(__name__)

# The most topics that this node duplicates at the same time, and the most whose progress or result it remembers.
RUNNING_MAX = 2
KEPT_MAX = 20
# How long after its success the page of a duplicate still reports it.
SHOWN_S = 600.0
# How much is written between two checks of the quota, before compression.
BATCH_BYTES = 512 * 1024
# The timeout of the client that writes the duplicate, for each request and for its retries.
WRITE_TIMEOUT_S = 30.0
# After each step, copying pauses for as long as the step took, up to this time. The step may have waited for a quota.
STEP_PAUSE_S_MAX = 1.0
_AFTER_REFUSAL = (
    "A copy gets the settings of its source, so the next one would stop here, too. Delete this topic, and first change "
    "that setting of the source."
)


class _Stopped(Exception):
    """Duplicating a topic cannot go on. The message says why."""


class Duplicates:
    def __init__(self) -> None:
        self._duplicates: dict[str, _Duplicate] = {}
        self._beginning = asyncio.Lock()

    def progress(self, topic: TopicImage) -> DuplicateProgress | None:
        """The progress of copying messages to `topic`.

        None if this node does not copy to it, or completed the duplicate more than `SHOWN_S` ago."""
        duplicate = self._duplicates.get(topic.name)
        if duplicate is None or duplicate.target_id != topic.topic_id or duplicate.is_history:
            return None
        return duplicate.progress

    def stop(self) -> None:
        for duplicate in self._duplicates.values():
            duplicate.stop()

    def stop_filling(self, visitor: Visitor, topic: str) -> None:
        visitor.require(WRITE_TOPIC, topic)
        duplicate = self._duplicates.get(topic)
        if duplicate is None or not duplicate.progress.is_running:
            raise HttpError(HTTPStatus.BAD_REQUEST, f"no messages are being copied to {topic} by this node")
        duplicate.stop()

    async def begin(self, visitor: Visitor, source: TopicImage, form: Mapping[str, str]) -> str:
        """Create a topic with the settings of `source`, and return its name, which is in the form field `to`.

        If the field `messages` is set, this also starts copying the messages in the background."""
        # Handle one request at a time, so that concurrent requests cannot exceed RUNNING_MAX.
        async with self._beginning:
            return await self._begin(visitor, source, form)

    async def _begin(self, visitor: Visitor, source: TopicImage, form: Mapping[str, str]) -> str:
        name, with_messages = form.get("to", "").strip(), is_checked(form, "messages")
        visitor.require(DESCRIBE_TOPIC_SETTINGS, source.name)
        if with_messages:
            visitor.require(READ_TOPIC, source.name)
            visitor.require(WRITE_TOPIC, name)
            if sum(duplicate.progress.is_running for duplicate in self._duplicates.values()) >= RUNNING_MAX:
                reason = f"this node copies {RUNNING_MAX} topics already. Wait until one of them is complete"
                raise HttpError(HTTPStatus.CONFLICT, reason)
        first = source.partitions[0]
        shape = len(source.partitions), len(first.replicas) - len(first.removing_replicas)
        created = await run_operation(visitor, lambda client: create_copy(client, source.name, name, *shape))
        # A topic with this name may have been deleted while messages were being copied to it. Stop that work.
        if name in self._duplicates:
            self._duplicates.pop(name).stop()
        if with_messages:
            while len(self._duplicates) >= KEPT_MAX:
                del self._duplicates[
                    next(key for key, duplicate in self._duplicates.items() if not duplicate.progress.is_running)
                ]
            self._duplicates[name] = _Duplicate(visitor, source, name, created)
        return name


class _Duplicate:
    """Copies the messages of one topic to its duplicate."""

    def __init__(self, visitor: Visitor, source: TopicImage, target: str, target_id: bytes) -> None:
        self.progress = DuplicateProgress(source.name)
        self._visitor = visitor
        self.target_id = target_id
        self._target = target
        self._writer = visitor.blocking_client(WRITE_TIMEOUT_S)
        self._producers: dict[Compression, Import] = {}
        self._reader = TopicReader(visitor, source, IsolationLevel.READ_UNCOMMITTED)
        loop = asyncio.get_running_loop()
        self._clock = loop.time
        self._ended_s = 0.0
        self._task = start_task(self._run(), TaskKind.ROUTINE, name=f"duplicate of {source.name}", loop=loop)

    @property
    def is_history(self) -> bool:
        """Whether it succeeded more than `SHOWN_S` ago, so that the topic's page no longer mentions it."""
        is_complete = not self.progress.is_running and not self.progress.error
        return is_complete and self._clock() > self._ended_s + SHOWN_S

    def stop(self) -> None:
        self._task.cancel()
        self._writer.interrupt()

    async def _run(self) -> None:
        progress = self.progress
        error = "it ended unexpectedly, see the log of this node"
        try:
            starts, ends = await self._reader.retry(self._ranges)
            progress.total = sum(ends[partition] - starts[partition] for partition in ends)
            for partition, end in ends.items():
                await self._fill_partition(partition, starts[partition], end)
            error = ""
        except (_Stopped, HttpError, ClientError, KafkaError) as stopped:
            error = str(stopped)
        except asyncio.CancelledError:
            error = "somebody stopped it"
            raise
        except Exception as unexpected:  # logged here, with the names of the topics
            note_failure(asyncio.get_running_loop(), "duplicates of topics", unexpected)
            logger.exception("duplicating topic %s to %s failed", progress.source, self._target)
        finally:
            progress.is_running, progress.error = False, error
            self._ended_s = self._clock()
            self._writer.close()
            self._reader.close()

    async def _fill_partition(self, partition: int, offset: int, end: int) -> None:
        while offset < end:
            began_s = self._clock()
            _, fetched = await self._reader.fetch_committed(partition, offset, end)
            self.progress.open_transactions = len(self._reader.open_producers)
            part, batches, compression = await asyncio.to_thread(_read, fetched, partition, offset, end)
            if part.notes:
                raise _Stopped(f"partition {partition}: {part.notes[0]}")
            for records in batches:
                await self._visitor.wait_for_quota(Usage.WRITING)
                if self._visitor.view.topic_with_id(self.target_id) is None:
                    raise _Stopped("a topic was deleted")
                await on_own_thread(partial(self._write, partition, records, compression))
            self.progress.done += part.next_offset - offset
            offset = part.next_offset
            await asyncio.sleep(min(self._clock() - began_s, STEP_PAUSE_S_MAX))

    def _write(self, partition: int, records: list[Record], compression: Compression) -> None:
        """Produce the records to the duplicate, on a worker thread. Raises _Stopped if one is refused."""
        if compression not in self._producers:
            self._producers[compression] = Import(self._writer, self._target, Wish(), compression=compression)
        producer = self._producers[compression]
        rows = (
            NewRecord(each.offset, each.key, each.value, each.headers, partition, each.timestamp) for each in records
        )
        producer.add_all(NewRecords.of(rows))
        refused = producer.drain()
        self.progress.messages += len(records) - len(refused)
        if refused:
            self.progress.is_refused = True
            raise _Stopped(f"Partition {partition} refused the message: {refused[min(refused)]}.")

    async def _ranges(self, client: TopicClient) -> tuple[dict[int, int], dict[int, int]] | None:
        """The first and the end offset of each partition. None if one of them is not known."""
        # The duplicate was just created, and may not be in this node's metadata yet.
        if self._visitor.view.topic_with_id(self.target_id) is None:
            client.note("a topic was deleted")
            return None
        partitions = range(len(client.topic.partitions))
        starts = await client.offsets(partitions, EARLIEST)
        ends = await client.offsets(partitions, LATEST)
        return (starts, ends) if len(starts) == len(ends) == len(partitions) else None


def _read(fetched: Fetched, partition: int, first: int, end: int) -> tuple[Part, list[list[Record]], Compression]:
    """The batches to write. Call it on a thread: a small response can have a million records."""
    part = find_records(fetched, partition, first, end, Selection(is_committed_only=True))
    return part, list(in_blocks(part.found, BATCH_BYTES)), _compression(fetched)


def _compression(fetched: Fetched) -> Compression:
    """The codec with which to write the duplicate: that of the first compressed batch in `fetched`.

    Without compression, a message could be larger than the topic allows."""
    codecs = (read_batch_header(fetched.data, position).compression for position, _ in complete_batches(fetched.data))
    return next((each for each in codecs if each is not Compression.NONE), Compression.NONE)


def duplicate_form(topic: str) -> Html:
    return action(
        "Copy this topic",
        address("topics", topic, "duplicate"),
        element("p", "The new topic has the same settings, and as many partitions and replicas.", class_="quiet"),
        labelled("Name of the new topic", topic_name_field("to")),
        check_box("messages", "With its present messages. This goes on in the background until this node stops"),
        button="Copy",
    )


def progress_section(topic: str, progress: DuplicateProgress) -> Html:
    """The progress of duplicating a topic, for the top of the new topic's page."""
    source = element("a", progress.source, href=address("topics", progress.source))
    if progress.is_running:
        share = progress.done / progress.total if progress.total else 0
        text = join("Copying from ", source, f": {progress.messages:,} messages so far, {share:.0%}.")
        stop = button("Stop copying", address("topics", topic, "stop-copying"))
        content = element("div", element("p", text), stop, class_="empty")
    elif progress.error:
        text = join("This copy of ", source, f" is incomplete, with {progress.messages:,} messages: ")
        advice = _AFTER_REFUSAL if progress.is_refused else "Delete this topic, and copy it again."
        content = element("p", text, f"{progress.error.rstrip('.')}. {advice}", class_="problem")
    elif progress.open_transactions:
        text = join(f"{progress.messages:,} committed messages of ", source, " are copied. ")
        left_out = f"Those of {count_text(progress.open_transactions, 'open transaction')} are left out."
        content = element("p", text, left_out, class_="notice")
    else:
        content = element("p", f"All {progress.messages:,} messages of ", source, " are copied.", class_="fine")
    return element("div", content, id="copying", data_refresh=REFRESH_S if progress.is_running else None)
