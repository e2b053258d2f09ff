"""The page that shows a share group as a job queue, with its waiting, running and failed jobs.

It can also pause the queue, and write failed jobs back to their topics."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from http import HTTPStatus
from typing import Any

from millstream.broker.client.share_groups import describe_queue
from millstream.broker.config.group_configs import DEAD_LETTER_QUEUE, PAUSE
from millstream.broker.extensions.console.confirmation import (
    Form,
    Unchanged,
    is_from_page,
    obtain_consent,
)
from millstream.broker.extensions.console.gateway.nodes import TIMEOUT_S
from millstream.broker.extensions.console.gateway.permissions import DESCRIBE_GROUP_SETTINGS
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.groups.group_views import GroupReader, GroupView
from millstream.broker.extensions.console.messages.contents import Content, Format, read_side
from millstream.broker.extensions.console.messages.message_section import content_text, short_text
from millstream.broker.extensions.console.operations import run_operation
from millstream.broker.extensions.console.parameters import is_checked, whole_number
from millstream.broker.extensions.console.rendering.html import Html, address, element, join
from millstream.broker.extensions.console.rendering.layout import (
    NONE,
    UNKNOWN,
    at_least,
    button,
    deletion,
    duration,
    fact_list,
    link_up,
    live,
    nothing,
    number,
    page,
    problems,
)
from millstream.broker.extensions.console.rendering.times import time_element
from millstream.broker.metadata import name_some
from millstream.broker.network.http import HttpError
from millstream.broker.operations.queues import plan_pause
from millstream.broker.operations.redrives import Choice, Redrive, plan_redrive
from millstream.broker.schemas.values.framing import schema_names
from millstream.broker.security import DESCRIBE_GROUP, READ_TOPIC
from millstream.broker.text.printing import count_text
from millstream.protocol.messages.groups import SHARE_PROTOCOL
from millstream.protocol.records import Record

FAILED_SHOWN = 50
# How many failed jobs one click gives back. The rest needs another click.
RETURNED_MAX = 1000
# How many failed jobs a page counts.
COUNTED_MAX = 10_000
CHARACTERS_MAX = 4_000
# How long a page reads dead letters, and how many pages may read them at the same time.
READ_S = 3.0
READERS_MAX = 2
CLIENT_TIMEOUT_S = 5.0


@dataclass(frozen=True, slots=True)
class FailedJob:
    """A job in the dead letter queue.

    `letter` is the place of its record in the dead letter topic, for example jobs-failed-0@12. The other fields
    describe the original job. Without `has_copy`, the letter lacks its key and value."""

    letter: str
    topic: str
    partition: int
    offset: int
    deliveries: int
    reason: str
    failed_ms: int
    has_copy: bool
    key: Content
    value: Content


@dataclass(slots=True)
class QueueView:
    """What the queue page of a share group shows.

    `waiting` counts offsets. It is None if a partition has not reported them, and the other numbers then lack that
    partition. `next_due_ms` is when the next delayed job is due. `failed` are the oldest failed jobs that were not yet
    written back to their topics. `failed_count` is the number of all, or with `is_failed_count_partial`, the least.

    `dead_letters` is the name of the group's dead letter topic, or empty if the group has none. Without
    `are_failed_known`, a note says why the failed jobs are missing."""

    group: str
    paused: bool
    waiting: int | None
    delayed: int
    next_due_ms: int | None
    in_work: int
    retrying: int
    dead_letters: str
    now_ms: int
    expired_locks: int = 0
    failed: list[FailedJob] = field(default_factory=list)
    has_more_failed: bool = False
    failed_count: int | None = None
    is_failed_count_partial: bool = False
    are_failed_known: bool = False
    notes: list[str] = field(default_factory=list)


class Redriver:
    """Shows and gives back dead letters, and limits how many visitors read them at the same time."""

    def __init__(self) -> None:
        self._readers = asyncio.Semaphore(READERS_MAX)

    async def failed(self, visitor: Visitor, view: QueueView) -> None:
        """Add the failed jobs to the view."""
        if not visitor.may(DESCRIBE_GROUP_SETTINGS, view.group):
            view.notes.append("You may not see the settings of this group, which say where its failed jobs are.")
            return
        view.dead_letters = visitor.view.group_settings(view.group).get(DEAD_LETTER_QUEUE, "")
        if not view.dead_letters:
            view.are_failed_known = True
            return
        if not visitor.may(READ_TOPIC, view.dead_letters):
            view.notes.append(f"You may not read the failed jobs in {view.dead_letters}.")
            return
        if self._readers.locked():
            view.notes.append("Too many people read failed jobs at the moment. Load the page again.")
            return
        count = partial(
            plan_redrive,
            group=view.group,
            queue=view.dead_letters,
            choice=Choice(limit=COUNTED_MAX),
            listed_max=FAILED_SHOWN,
            read_s=READ_S,
        )
        try:
            async with self._readers:
                found = await run_operation(visitor, count, CLIENT_TIMEOUT_S)
        except HttpError as error:
            view.notes.append(f"The failed jobs cannot be read: {error}.")
            return
        letters, view.failed_count, view.is_failed_count_partial = found.letters, found.count, found.is_partial
        view.are_failed_known, view.has_more_failed = True, found.is_partial or found.count > len(letters)
        records: dict[str, list[Record]] = {}
        for letter in letters:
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
                    letter.has_copy,
                    read_side(letter.record, "key", Format.AUTO, CHARACTERS_MAX, known[letter.source[0]]),
                    read_side(letter.record, "value", Format.AUTO, CHARACTERS_MAX, known[letter.source[0]]),
                )
                for letter in letters
            ]

        view.failed = await asyncio.to_thread(present)

    async def give_back(self, visitor: Visitor, group: str, form: Form, groups: GroupReader) -> None:
        """Write failed jobs back to their topics. Raises HttpError if none can go back.

        The field `letter` names one dead letter. Without it, the first `count` go back, up to `RETURNED_MAX`."""
        topic, wanted = visitor.view.group_settings(group).get(DEAD_LETTER_QUEUE), form.get("letter", "")
        if not topic:
            raise HttpError(HTTPStatus.BAD_REQUEST, f"group {group} does not keep its failed jobs")
        visitor.require(READ_TOPIC, topic)
        limit = 1 if wanted else whole_number(form, "count", RETURNED_MAX)
        choice = Choice(name=wanted, limit=RETURNED_MAX if limit is None else limit)
        plan = Redrive(group=group, queue=topic, choice=choice)
        if is_from_page(form):
            count = partial(plan_redrive, group=group, queue=topic, choice=choice, listed_max=0)
            plan = await run_operation(visitor, count, CLIENT_TIMEOUT_S)
            if appearance := await _redrive_appearance(visitor, plan, groups):
                # The confirmation posts the number that it has shown, so jobs that fail meanwhile stay.
                obtain_consent({**form, "count": str(plan.count)}, plan, has_preview=True, **appearance)
        outcome = (await run_operation(visitor, plan.apply, CLIENT_TIMEOUT_S)).done
        returned, refused = outcome.returned, [reason for _, reason in outcome.refused]
        if refused:
            raise HttpError(HTTPStatus.BAD_REQUEST, f"given back: {returned}, refused: {len(refused)}. {refused[0]}")
        if not returned:
            raise HttpError(HTTPStatus.BAD_REQUEST, "this job was given back already")


async def _redrive_appearance(visitor: Visitor, plan: Redrive, groups: GroupReader) -> dict[str, Any] | None:
    """None if there is no job, or if only the queue gets the one job that the user has chosen."""
    readers = [await groups.of_topic(visitor, topic) for topic in plan.topics]
    others = sorted({each.group for found in readers for each in found.groups} - {plan.group})
    notes = list(dict.fromkeys(note for found in readers for note in found.notes))
    if not plan.count or (plan.choice.name and not others and not notes):
        return None
    who = (
        f"Besides {plan.group}, these groups get them again: {name_some(others)}."
        if others
        else "No other group was found."
    )
    rest = ["Later ones need another redrive."] if plan.is_partial and not plan.choice.name else []
    return {
        "button": f"Give {count_text(plan.count, 'job')} back",
        "losses": [*plan.losses, who],
        "counts": [*plan.counts, *rest],
        "notes": [*plan.notes, *notes],
    }


async def queue_view(visitor: Visitor, group: GroupView, redriver: Redriver) -> QueueView:
    """Count the jobs of a share group.

    Raises HttpError if this is no share group, or if its coordinator does not answer."""
    if group.group_type != SHARE_PROTOCOL:
        raise HttpError(HTTPStatus.NOT_FOUND, f"group {group.group} is no share group, so it has no queue")
    queue = await run_operation(visitor, partial(describe_queue, group=group.group), TIMEOUT_S)
    found = list(queue.partitions.values())
    due = [each.next_due_ms for each in found if each.next_due_ms is not None]
    waiting = [(each.lag or 0) - each.delayed - each.in_work - each.retried - each.waiting_letters for each in found]
    is_known = group.lag is not None and all(each.lag is not None or each.start is None for each in found)
    view = QueueView(
        group=group.group,
        paused=queue.is_paused,
        waiting=sum(max(0, count) for count in waiting) if is_known else None,
        delayed=sum(each.delayed for each in found),
        next_due_ms=min(due, default=None),
        in_work=sum(each.in_work for each in found),
        retrying=sum(each.retried for each in found),
        dead_letters="",
        now_ms=visitor.view.now_ms(),
        expired_locks=sum(each.expired_locks for each in found),
        notes=[
            f"Failed jobs of {topic}, partition {partition}, cannot be kept: {each.problem}."
            for (topic, partition), each in queue.partitions.items()
            if each.problem
        ],
    )
    if not is_known:
        view.notes.append("The jobs of some partitions are unknown, because they have no leader that answers.")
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
    if not form.get("paused"):
        raise HttpError(HTTPStatus.BAD_REQUEST, "paused must be true or false")
    paused, may_describe = is_checked(form, "paused"), visitor.may(DESCRIBE_GROUP, group)
    plan = await run_operation(visitor, partial(plan_pause, group=group, paused=paused, may_describe=may_describe))
    if is_from_page(form) and paused == (visitor.view.group_settings(group).get(PAUSE) == "true"):
        raise Unchanged(f"the queue is {'paused already' if paused else 'not paused'}")
    await run_operation(visitor, plan.apply)


def queue_page(view: QueueView) -> Html:
    path = address("groups", view.group)
    next_one = None
    if view.next_due_ms is not None:
        next_one = f"next one in {duration(max(0, view.next_due_ms - view.now_ms) / 1000)}"
    count = partial(at_least, is_complete=view.waiting is not None)
    pause = button(
        "Resume the queue" if view.paused else "Pause the queue", f"{path}/pause", paused=str(not view.paused).lower()
    )
    return page(
        f"Queue of {view.group}",
        link_up(view.group, path),
        live(
            element("div", element("h1", "Queue"), pause, class_="heading"),
            problems(["It is paused: nobody gets jobs until it is resumed."] if view.paused else []),
            problems(view.notes),
            fact_list(
                ("Waiting", join(number(view.waiting), element("small", "counted in offsets"))),
                ("Delayed", join(count(view.delayed), element("small", next_one) if next_one else None)),
                ("In work", count(view.in_work)),
                ("Tried again later", count(view.retrying)),
                ("Failed", _failed_count(view)),
            ),
            element(
                "div",
                element("h2", "Failed jobs"),
                button("Give all back…", f"{path}/redrive") if view.failed else None,
                class_="heading",
            ),
            *_failed_section(view),
        ),
        deletion(f"Delete {view.group}", f"{path}/delete"),
        section="groups",
    )


def _failed_count(view: QueueView) -> str:
    if view.failed_count is None:
        return "not kept" if view.are_failed_known else UNKNOWN
    return at_least(view.failed_count, is_complete=not view.is_failed_count_partial)


def _failed_section(view: QueueView) -> Iterator[Html]:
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
        yield nothing("No job has failed, or all were given back.", is_partial=view.is_failed_count_partial)
        return
    path = address("groups", view.group, "redrive")
    yield element("div", *[_failed_row(each, path) for each in view.failed], class_="messages jobs")
    rest = "These are the oldest ones. All are in " if view.has_more_failed else "They are in "
    link = element("a", view.dead_letters, href=address("topics", view.dead_letters))
    yield element(
        "p", "Jobs that you give back are done again, after the waiting ones. ", rest, link, ".", class_="quiet"
    )


def _failed_row(job: FailedJob, path: str) -> Html:
    origin = address("topics", job.topic, partition=job.partition, offset=job.offset, count=1) + "#messages"
    return element(
        "details",
        element(
            "summary",
            element("span", time_element(job.failed_ms), class_="time"),
            element("span", count_text(job.deliveries, "attempt"), class_="place"),
            element("span", short_text(job.key, NONE) if job.has_copy else NONE, class_="key", title="key"),
            element("span", job.reason or "no reason", class_="value"),
        ),
        element(
            "div",
            element("p", job.reason),
            element("p", element("a", f"{job.topic}, {job.partition}:{job.offset}", href=origin)),
            join(element("h3", "Value"), content_text(job.value))
            if job.has_copy
            else element(
                "p", "The dead letter has no copy of the key and value. The link leads to the original.", class_="quiet"
            ),
            button("Give back", path, letter=job.letter),
            class_="message",
        ),
    )
