"""The page that shows a share group as a job queue, with its waiting, running and failed jobs.

It can also pause the queue, and write failed jobs back to their topics."""

from __future__ import annotations

import asyncio
import shlex
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass, field
from http import HTTPStatus
from itertools import islice
from typing import TypeVar

from millstream.broker.client.dead_letters import DeadLetterQueue, Outcome
from millstream.broker.client.errors import ClientError
from millstream.broker.client.share_groups import Queue, queue_request, read_queue
from millstream.broker.config.group_configs import PAUSE
from millstream.broker.extensions.admin.share_lag import DESCRIBE_OFFSETS_VERSION
from millstream.broker.extensions.console.gateway.nodes import ask_nodes
from millstream.broker.extensions.console.gateway.permissions import DESCRIBE_GROUP_SETTINGS
from millstream.broker.extensions.console.gateway.visitor import Visitor, refusal
from millstream.broker.extensions.console.groups.group_views import GroupView
from millstream.broker.extensions.console.messages.contents import Content, Format, read_side
from millstream.broker.extensions.console.messages.message_section import content_text, short_text
from millstream.broker.extensions.console.own_thread import on_own_thread
from millstream.broker.extensions.console.rendering.html import Html, address, element, join
from millstream.broker.extensions.console.rendering.layout import (
    REFRESH_S,
    UNKNOWN,
    button,
    deletion,
    duration,
    fact_list,
    number,
    page,
)
from millstream.broker.extensions.console.rendering.times import time_element
from millstream.broker.extensions.console.topics.settings import change_setting
from millstream.broker.extensions.schemas.values.framing import schema_names
from millstream.broker.handler_support.end_offsets import TIMEOUT_MS
from millstream.broker.network import PeerConnection
from millstream.broker.network.http import HttpError
from millstream.broker.security import READ_TOPIC
from millstream.broker.text import count_text
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages.groups import SHARE_PROTOCOL
from millstream.protocol.messages.share_groups import DescribeShareGroupOffsetsResponse
from millstream.protocol.records import Record

FAILED_SHOWN = 50
# How many failed jobs one click gives back. The rest needs another click.
RETURNED_MAX = 1000
CHARACTERS_MAX = 4_000
# How long a page reads dead letters, and how many pages may read them at the same time.
READ_S = 3.0
READERS_MAX = 2
CLIENT_TIMEOUT_S = 5.0

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class FailedJob:
    """A job in the dead letter queue.

    `letter` is the place of its record in the dead letter topic, for example jobs-failed-0@12. The other fields
    describe the original job."""

    letter: str
    topic: str
    partition: int
    offset: int
    deliveries: int
    reason: str
    failed_ms: int
    key: Content
    value: Content


@dataclass(slots=True)
class QueueView:
    """What the queue page of a share group shows.

    `next_due_ms` is when the next delayed job is due. `failed` are the oldest failed jobs that were not yet written
    back to their topics.

    `dead_letters` is the name of the group's dead letter topic, or empty if the group has none. Without
    `are_failed_known`, a note says why the failed jobs are missing."""

    group: str
    paused: bool
    waiting: int
    delayed: int
    next_due_ms: int | None
    in_work: int
    retrying: int
    dead_letters: str
    now_ms: int
    expired_locks: int = 0
    failed: list[FailedJob] = field(default_factory=list)
    has_more_failed: bool = False
    are_failed_known: bool = False
    notes: list[str] = field(default_factory=list)


class Redriver:
    """Shows and gives back dead letters, and limits how many visitors do so at the same time."""

    def __init__(self) -> None:
        self._running = asyncio.Lock()
        self._readers = asyncio.Semaphore(READERS_MAX)

    async def failed(self, visitor: Visitor, view: QueueView) -> None:
        """Add the failed jobs to the view."""
        if not visitor.may(DESCRIBE_GROUP_SETTINGS, view.group):
            view.notes.append("You may not see the settings of this group, which say where its failed jobs are.")
            return
        view.dead_letters = visitor.view.dead_letter_topic(view.group)
        if not view.dead_letters:
            view.are_failed_known = True
            return
        if not visitor.may(READ_TOPIC, view.dead_letters):
            view.notes.append(f"You may not read the failed jobs in {view.dead_letters}.")
            return
        if self._readers.locked():
            view.notes.append("Too many people read failed jobs at the moment. Load the page again.")
            return
        ends_s = time.monotonic() + READ_S
        try:
            async with self._readers:
                letters = await _with_letters(
                    visitor, view.group, lambda queue: list(islice(queue.letters(ends_s), FAILED_SHOWN + 1))
                )
        except (ClientError, HttpError, KafkaError) as error:
            view.notes.append(f"The failed jobs cannot be read: {error}.")
            return
        view.are_failed_known = True
        view.has_more_failed = len(letters) > FAILED_SHOWN
        if not view.has_more_failed and time.monotonic() > ends_s:
            view.has_more_failed = True
            view.notes.append(f"There may be more failed jobs: {view.dead_letters} could not be read to its end.")
        records: dict[str, list[Record]] = {}
        for letter in letters[:FAILED_SHOWN]:
            records.setdefault(letter.source[0], []).append(letter.record)
        known = {topic: await visitor.schemas.load(topic, schema_names(each)) for topic, each in records.items()}

        def present() -> list[FailedJob]:
            return [
                FailedJob(
                    letter.name,
                    *letter.source,
                    letter.offset,
                    letter.delivery_count,
                    letter.reason,
                    letter.record.timestamp,
                    read_side(letter.record, "key", Format.AUTO, CHARACTERS_MAX, known[letter.source[0]]),
                    read_side(letter.record, "value", Format.AUTO, CHARACTERS_MAX, known[letter.source[0]]),
                )
                for letter in letters[:FAILED_SHOWN]
            ]

        view.failed = await asyncio.to_thread(present)

    async def give_back(self, visitor: Visitor, group: str, wanted: str) -> None:
        """Write failed jobs back to their topics.

        `wanted` names one dead letter. Empty for the first `RETURNED_MAX`. Raises HttpError if none can go back."""
        if self._running.locked():
            raise HttpError(HTTPStatus.CONFLICT, "failed jobs are being given back already. Wait a moment")

        def give(queue: DeadLetterQueue) -> Outcome:
            chosen = (letter for letter in queue.letters() if wanted in ("", letter.name))
            return queue.give_back(list(islice(chosen, 1 if wanted else RETURNED_MAX)), lambda _: None)

        async with self._running:
            try:
                outcome = await _with_letters(visitor, group, give)
            except KafkaError as error:
                raise refusal(error.code, f"nothing was given back: {error}") from None
            except ClientError as error:
                raise HttpError(HTTPStatus.BAD_REQUEST, f"nothing was given back: {error}") from None
        returned, refused = outcome.returned, [reason for _, reason in outcome.refused]
        if refused:
            raise HttpError(HTTPStatus.BAD_REQUEST, f"given back: {returned}, refused: {len(refused)}. {refused[0]}")
        if not returned:
            raise HttpError(HTTPStatus.BAD_REQUEST, "this job was given back already")


async def _with_letters(visitor: Visitor, group: str, work: Callable[[DeadLetterQueue], T]) -> T:
    """Run `work` on a thread. It sends the requests of `millstream groups redrive`, so it needs the same permissions.

    Raises HttpError, ClientError and KafkaError."""
    topic = visitor.view.dead_letter_topic(group)
    if not topic:
        raise HttpError(HTTPStatus.BAD_REQUEST, f"group {group} does not keep its failed jobs")
    visitor.require(READ_TOPIC, topic)
    with closing(visitor.blocking_client(CLIENT_TIMEOUT_S)) as client:
        return await on_own_thread(lambda: work(DeadLetterQueue(client, group, topic)))


async def queue_view(visitor: Visitor, group: GroupView, redriver: Redriver) -> QueueView:
    """Count the jobs of a share group.

    Raises HttpError if this is no share group, or if its coordinator does not answer."""
    if group.group_type != SHARE_PROTOCOL:
        raise HttpError(HTTPStatus.NOT_FOUND, f"group {group.group} is no share group, so it has no queue")
    notes: list[str] = []

    async def ask(_: int, peer: PeerConnection) -> Queue:
        response = await peer.send(
            queue_request(group.group),
            DescribeShareGroupOffsetsResponse,
            version=DESCRIBE_OFFSETS_VERSION,
            timeout_ms=TIMEOUT_MS,
        )
        return read_queue(response)

    try:
        answered = await ask_nodes([group.coordinator], visitor.connect, ask, "The jobs", notes)
    except KafkaError as error:
        raise refusal(error.code, error.message) from None
    if not answered:
        raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, " ".join(notes))
    found = list(answered[0].partitions.values())
    due = [each.next_due_ms for each in found if each.next_due_ms is not None]
    view = QueueView(
        group=group.group,
        paused=answered[0].is_paused,
        waiting=sum(
            max(0, (each.lag or 0) - each.delayed - each.in_work - each.retried - each.waiting_letters)
            for each in found
        ),
        delayed=sum(each.delayed for each in found),
        next_due_ms=min(due, default=None),
        in_work=sum(each.in_work for each in found),
        retrying=sum(each.retried for each in found),
        dead_letters="",
        now_ms=visitor.view.now_ms(),
        expired_locks=sum(each.expired_locks for each in found),
        notes=[
            f"Failed jobs of {topic}, partition {partition}, cannot be kept: {each.problem}."
            for (topic, partition), each in answered[0].partitions.items()
            if each.problem
        ],
    )
    if view.expired_locks:
        view.notes.append(
            f"{count_text(view.expired_locks, 'lock')} expired before a worker answered, so jobs may run twice. "
            "Set share.member.max.record.locks of the group, or raise share.record.lock.duration.ms."
        )
    if any(each.may_have_more_delayed for each in found):
        view.notes.append("Some waiting jobs may be delayed: not all due times are read yet.")
    await redriver.failed(visitor, view)
    return view


async def pause_queue(visitor: Visitor, group: str, form: Mapping[str, str]) -> None:
    """Pause or resume a share group. The field `paused` is true or false."""
    if form.get("paused") not in ("true", "false"):
        raise HttpError(HTTPStatus.BAD_REQUEST, "paused must be true or false")
    change = {"name": PAUSE, "value": "true" if form["paused"] == "true" else ""}
    await change_setting(visitor, ResourceType.GROUP, group, change)


def queue_page(view: QueueView, *, can_change: bool) -> Html:
    path = address("groups", view.group)
    next_one = None
    if view.next_due_ms is not None:
        next_one = f"next one in {duration(max(0, view.next_due_ms - view.now_ms) / 1000)}"
    return page(
        f"Queue of {view.group}",
        element("p", element("a", view.group, href=path), class_="path"),
        element(
            "div",
            element("h1", "Queue"),
            button(
                "Resume the queue" if view.paused else "Pause the queue",
                f"{path}/pause",
                paused="false" if view.paused else "true",
            )
            if can_change
            else None,
            class_="heading",
        ),
        element("p", "It is paused: nobody gets jobs until it is resumed.", class_="problem") if view.paused else None,
        element(
            "div",
            *[element("p", note, class_="problem") for note in view.notes],
            fact_list(
                ("Waiting", number(view.waiting)),
                ("Delayed", join(number(view.delayed), element("small", next_one) if next_one else None)),
                ("In work", number(view.in_work)),
                ("Tried again later", number(view.retrying)),
                ("Failed", _failed_count(view)),
            ),
            id="live",
            data_refresh=REFRESH_S,
        ),
        element(
            "div",
            element("h2", "Failed jobs"),
            button("Give all back", f"{path}/redrive") if can_change and view.failed else None,
            class_="heading",
        ),
        *_failed_section(view, can_change=can_change),
        deletion(f"Delete {view.group}", f"{path}/delete", view.group) if can_change else None,
        section="groups",
    )


def _failed_count(view: QueueView) -> str:
    if not view.dead_letters or not view.are_failed_known:
        return UNKNOWN
    return f"{len(view.failed)}{'+' if view.has_more_failed else ''}"


def _failed_section(view: QueueView, *, can_change: bool) -> Iterator[Html]:
    if not view.are_failed_known:
        yield element("p", "They are not shown, for the reason above.", class_="empty")
        return
    if not view.dead_letters:
        text = "This group does not keep its failed jobs. This keeps them from now on:"
        command = (
            f"millstream configs alter group {shlex.quote(view.group)} --set errors.deadletterqueue.topic.name=TOPIC"
        )
        yield element("div", element("p", text), element("pre", command), class_="empty")
        return
    if not view.failed:
        yield element("p", "No job has failed, or all were given back.", class_="empty")
        return
    path = address("groups", view.group, "redrive")
    yield element(
        "div", *[_failed_row(each, path, can_change=can_change) for each in view.failed], class_="messages jobs"
    )
    rest = "These are the oldest ones. All are in " if view.has_more_failed else "They are in "
    link = element("a", view.dead_letters, href=address("topics", view.dead_letters))
    yield element(
        "p", "Jobs that you give back are done again, after the waiting ones. ", rest, link, ".", class_="quiet"
    )


def _failed_row(job: FailedJob, path: str, *, can_change: bool) -> Html:
    origin = address("topics", job.topic, partition=job.partition, offset=job.offset, count=1) + "#messages"
    return element(
        "details",
        element(
            "summary",
            element("span", time_element(job.failed_ms), class_="time"),
            element("span", count_text(job.deliveries, "attempt"), class_="place"),
            element("span", short_text(job.key, UNKNOWN), class_="key", title="key"),
            element("span", job.reason or "no reason", class_="value"),
        ),
        element(
            "div",
            element("p", job.reason),
            element("p", element("a", f"{job.topic}, {job.partition}:{job.offset}", href=origin)),
            element("h3", "Value"),
            content_text(job.value),
            button("Give back", path, letter=job.letter) if can_change else None,
            class_="message",
        ),
    )
