"""Maps each URL to the data of its page, and to the function that renders that data. console.py lists the URLs."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from millstream.broker.extensions.console.access.access import access_view
from millstream.broker.extensions.console.access.access_page import access_page, acl_page
from millstream.broker.extensions.console.access.permissions import acl_details
from millstream.broker.extensions.console.blocking_transactions import BlockingTransactions
from millstream.broker.extensions.console.clients_page import clients_page, clients_view
from millstream.broker.extensions.console.cluster.cluster_views import topic_details, topic_list
from millstream.broker.extensions.console.cluster.move_progress import MoveProgress
from millstream.broker.extensions.console.cluster.moves_page import move_effect, moves_page, plan_moves, running_moves
from millstream.broker.extensions.console.cluster.moves_page import plan_page as move_plan_page
from millstream.broker.extensions.console.cluster.node_details import node_details, node_page
from millstream.broker.extensions.console.cluster.overview import overview_page
from millstream.broker.extensions.console.connect.connect_pages import connect_page, connector_page, creation_page
from millstream.broker.extensions.console.gateway.gateway import Gateway
from millstream.broker.extensions.console.gateway.totals import Overview
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.groups.group_actions import TARGETS, preview_reset
from millstream.broker.extensions.console.groups.group_pages import (
    group_page,
    groups_page,
    refused_reset_page,
    reset_page,
)
from millstream.broker.extensions.console.groups.group_views import GroupReader, HighestLags, group_causes
from millstream.broker.extensions.console.groups.queue_page import Redriver, queue_page, queue_view
from millstream.broker.extensions.console.messages.line_sending import LineSender
from millstream.broker.extensions.console.messages.messages import (
    BYTES_MAX,
    SEARCH_BYTES_MAX,
    MessageQuery,
    Messages,
    read_messages,
)
from millstream.broker.extensions.console.messages.sending import new_message, sending_page
from millstream.broker.extensions.console.mirror_pages import (
    MirrorList,
    mirror_list,
    mirror_page,
    mirrors_page,
    plan_change,
    plan_page,
    site_list,
)
from millstream.broker.extensions.console.parameters import (
    Parameters,
    message_query,
    topic_query,
    unused_field,
    whole_number,
)
from millstream.broker.extensions.console.rendering.html import Html
from millstream.broker.extensions.console.rendering.layout import as_sentence
from millstream.broker.extensions.console.schemas.schemas_page import schemas_page, subject_list
from millstream.broker.extensions.console.schemas.subject_page import subject_page, subject_versions
from millstream.broker.extensions.console.search import search, search_page
from millstream.broker.extensions.console.topics.duplicates import Duplicates
from millstream.broker.extensions.console.topics.key_erasure import (
    ErasureView,
    erasure_page,
    preview_erasure,
    refused_erasure_page,
    with_key_of_message,
)
from millstream.broker.extensions.console.topics.record_deletion import (
    DeletionView,
    deletion_page,
    preview_deletion,
    refused_deletion_page,
)
from millstream.broker.extensions.console.topics.topic_pages import topic_groups_page, topic_page, topics_page
from millstream.broker.extensions.console.transactions import transaction_list, transactions_page
from millstream.broker.metadata import TopicImage
from millstream.broker.network.http import HttpError
from millstream.broker.security import DESCRIBE_TOPIC, READ_TOPIC
from millstream.protocol.errors import KafkaError

if TYPE_CHECKING:
    from _typeshed import DataclassInstance

# Pages that read messages at the same time. Others wait.
READERS_MAX = 4
SLOW_SYNC_MS = 100
# With more partitions than this, the overview is cached for `OVERVIEW_AGE_S`.
LARGE_CLUSTER = 1_000
OVERVIEW_AGE_S = 15.0


@dataclass(frozen=True, slots=True)
class Found:
    """The data of a page (`views`), and a function that renders it as HTML.

    `refusal` is an error that the HTML page shows, so that the user can correct the input. A request for JSON gets only
    the error."""

    views: Sequence[DataclassInstance]
    page: Callable[[], Html]
    refusal: HttpError | None = None

    def content(self) -> dict[str, Any]:
        """The fields of all views in one dictionary, for the JSON response."""
        return {key: value for view in self.views for key, value in dataclasses.asdict(view).items()}


@dataclass(frozen=True, slots=True)
class _Overview:
    """A cached overview. It is reused for the same `Visitor.access` until the event loop's time `ends_s`."""

    access: object
    ends_s: float
    totals: Overview
    behind: HighestLags


class Pages:
    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway
        self.slices, self.logs = gateway.slices, gateway.logs
        self.duplicates = Duplicates()
        self.redriver = Redriver()
        self.blocking = BlockingTransactions(self.slices)
        self._move_progress = MoveProgress()
        self.line_sender = LineSender()
        self.groups = GroupReader(self.slices, gateway.lags)
        reading_bytes = max(BYTES_MAX, gateway.memory.share(READERS_MAX * SEARCH_BYTES_MAX, 1 / 2))
        readers = min(READERS_MAX, reading_bytes // BYTES_MAX)
        self._readers, self._found_bytes_max = asyncio.Semaphore(readers), reading_bytes // readers
        # A download holds the records of one fetch response until its client has read them.
        self.downloads = asyncio.Semaphore(readers)
        self._last: _Overview | None = None

    def stop(self) -> None:
        self._gateway.traffic.stop()
        self.duplicates.stop()

    async def find(self, path: Sequence[str], query: Parameters, visitor: Visitor) -> Found:
        """What an address shows. Raises HttpError."""
        match path:
            case [""]:
                return await self._start_page(visitor)
            case ["nodes", number]:
                return await self._node(number, visitor)
            case ["topics", name]:
                return await self._topic(visitor.view.existing_topic(name), query, visitor)
            case ["clients"]:
                clients = await clients_view(visitor, query)
                return Found([clients], partial(clients_page, clients, query))
            case ["search"]:
                matches = await search(visitor, query.get("q", ""), self.slices)
                return Found([matches], partial(search_page, matches, query.get("q", "")))
        for find in (self._of_topics, self._of_groups, self._of_cluster, _of_services):
            if (found := await find(path, query, visitor)) is not None:
                return found
        raise HttpError(HTTPStatus.NOT_FOUND, "there is no such page")

    async def _of_topics(self, path: Sequence[str], query: Parameters, visitor: Visitor) -> Found | None:
        match path:
            case ["topics"]:
                wanted = topic_query(query)
                topics = await topic_list(visitor, wanted, self.logs, self.slices)
                return Found([topics], partial(topics_page, topics, wanted))
            case ["topics", name, "send"]:
                message = await new_message(visitor, visitor.view.existing_topic(name), query)
                return Found([message], partial(sending_page, message))
            case ["topics", name, "groups"]:
                readers = await self.groups.of_topic(visitor, visitor.view.existing_topic(name).name)
                return Found([readers], partial(topic_groups_page, name, readers))
            case ["topics", name, "erasure"]:
                return await _erasure(visitor.view.existing_topic(name), query, visitor)
            case ["topics", name, "deletion"]:
                return await _deletion(visitor.view.existing_topic(name), query, visitor)
        return None

    async def _of_groups(self, path: Sequence[str], query: Parameters, visitor: Visitor) -> Found | None:
        match path:
            case ["groups"]:
                text = query.get("filter", "")
                groups = await self.groups.read(visitor, text)
                return Found([groups], partial(groups_page, groups, text=text))
            case ["groups", name]:
                notes: list[str] = []
                group = await self.groups.find(visitor, name, notes)
                causes = await group_causes(visitor, group, notes)
                history = self.groups.history.of(visitor.principal, name)
                return Found([group, causes], partial(group_page, group, causes, history))
            case ["groups", name, "queue"]:
                queue = await queue_view(visitor, await self.groups.find(visitor, name), self.redriver)
                return Found([queue], partial(queue_page, queue))
            case ["groups", name, "reset"]:
                return await self._reset(name, query, visitor)
        return None

    async def _of_cluster(self, path: Sequence[str], query: Parameters, visitor: Visitor) -> Found | None:
        text = query.get("filter", "")
        match path:
            case ["transactions"]:
                ids, blocking = await asyncio.gather(transaction_list(visitor, text), self.blocking.read(visitor))
                return Found([ids, blocking], partial(transactions_page, ids, blocking, text))
            case ["moves"]:
                moves = await running_moves(visitor, self._move_progress, self.slices)
                return Found([moves], partial(moves_page, moves))
            case ["moves", "plan"]:
                planned = await plan_moves(visitor, query, self.logs, self.slices)
                return Found([planned], partial(move_plan_page, planned, await move_effect(visitor, planned)))
            case ["access"]:
                access = await access_view(visitor)
                return Found([access], partial(access_page, access, text))
            case ["access", "acl"]:
                acl = await acl_details(visitor, query)
                return Found([acl], partial(acl_page, acl))
        return None

    async def _start_page(self, visitor: Visitor) -> Found:
        totals, behind = await self._overview(visitor)
        traffic = self._gateway.traffic.visit()
        if traffic and (traffic[-1].sync_ms or 0) > SLOW_SYNC_MS:
            totals.problems.append(f"Producers wait {traffic[-1].sync_ms:.0f} ms for each sync to disk.")
        return Found([totals, behind], partial(overview_page, totals, traffic, behind))

    async def _node(self, number: str, visitor: Visitor) -> Found:
        nodes = [each for each in await self._gateway.totals.nodes() if str(each.node_id) == number]
        if not nodes:
            raise HttpError(HTTPStatus.NOT_FOUND, f"there is no node {number}")
        details = await node_details(visitor, nodes[0], self.slices)
        return Found([details], partial(node_page, details))

    async def _overview(self, visitor: Visitor) -> tuple[Overview, HighestLags]:
        """The totals and the groups with the highest lag. In a large cluster they take long, so they are cached."""
        now_s = asyncio.get_running_loop().time()
        if self._last is None or now_s > self._last.ends_s or visitor.access != self._last.access:
            notes: list[str] = []
            totals, behind = await asyncio.gather(
                self._gateway.totals.overview(visitor), self.groups.highest_lags(visitor, notes)
            )
            totals.problems += notes
            lasts_s = OVERVIEW_AGE_S if totals.partitions > LARGE_CLUSTER else 0
            self._last = _Overview(visitor.access, now_s + lasts_s, totals, behind)
        totals = self._last.totals
        return dataclasses.replace(totals, problems=[*totals.problems]), self._last.behind

    async def _topic(self, topic: TopicImage, given: Parameters, visitor: Visitor) -> Found:
        time, until = given.get("time", ""), given.get("until", "")
        query = message_query({**given, "time": "", "until": ""})
        refusals: list[HttpError] = []
        try:
            query = message_query(given)
        except HttpError as error:  # the page keeps a mistyped time, so that it can be corrected
            refusals.append(error)
        if query.partition is not None and query.partition >= len(topic.partitions):
            raise HttpError(HTTPStatus.NOT_FOUND, f"topic {topic.name} has no partition {query.partition}")

        async def messages_found() -> Messages:
            if refusals:
                return Messages(notes=[as_sentence(str(refusals[0]))])
            if not visitor.may(READ_TOPIC, topic.name):
                return Messages(notes=["You may not read the messages of this topic."])
            try:
                return await self.read(visitor, topic, query)
            except HttpError as error:  # the page keeps the search, so that it can be corrected
                refusals.append(error)
                return Messages(notes=[as_sentence(str(error))])

        details, messages = await asyncio.gather(
            topic_details(visitor, topic, self.logs, self.slices), messages_found()
        )
        copying = self.duplicates.progress(topic)
        if copying is not None and visitor.may(DESCRIBE_TOPIC, copying.source):
            details = dataclasses.replace(details, copying=copying)
        page = partial(topic_page, details, messages, query, time=time, until=until)
        return Found([details, messages], page, next(iter(refusals), None))

    async def read(self, visitor: Visitor, topic: TopicImage, query: MessageQuery) -> Messages:
        """Read one page of messages. Raises HttpError."""
        async with self._readers:
            try:
                return await read_messages(
                    topic, query, visitor.connect, visitor.has_client_left, visitor.schemas, self._found_bytes_max
                )
            except KafkaError as error:  # the regular expression is invalid or takes too long
                raise HttpError(HTTPStatus.BAD_REQUEST, error.message) from None

    async def _reset(self, name: str, query: Parameters, visitor: Visitor) -> Found:
        group = await self.groups.find(visitor, name)
        refused = partial(refused_reset_page, group, query)
        try:
            preview = await preview_reset(visitor, group, query)
        except HttpError as error:
            return _to_correct(error, refused)
        if reason := unused_field(query, "to", query["to"], TARGETS):
            # The user filled in a time or offset that the chosen target ignores. A browser gets the form again, so that
            # the user corrects it. A script may always send all fields, so JSON gets the plan with a note.
            preview.notes.append(as_sentence(reason))
            return Found([preview.view()], partial(refused, reason))
        return Found([preview.view()], partial(reset_page, preview, group, query))


async def _deletion(topic: TopicImage, query: Parameters, visitor: Visitor) -> Found:
    try:
        plan = await preview_deletion(visitor, topic, query)
    except HttpError as error:
        return _to_correct(error, partial(refused_deletion_page, topic, query))
    return Found([DeletionView.of(plan, topic.name)], partial(deletion_page, plan, topic))


async def _erasure(topic: TopicImage, query: Parameters, visitor: Visitor) -> Found:
    try:
        query = await with_key_of_message(visitor, topic, query)
        plan = await preview_erasure(visitor, topic, query)
    except HttpError as error:
        return _to_correct(error, partial(refused_erasure_page, topic, query))
    return Found([ErasureView.of(plan)], partial(erasure_page, plan, topic, query))


def _to_correct(error: HttpError, form_page: Callable[[str], Html]) -> Found:
    """The page with the form and the reason, if the input was wrong. Raises other errors."""
    if error.status is not HTTPStatus.BAD_REQUEST:
        raise error
    return Found([], partial(form_page, str(error)), error)


async def _of_services(path: Sequence[str], query: Parameters, visitor: Visitor) -> Found | None:
    """The pages of the schema registry, Kafka Connect and mirrors."""
    match path:
        case ["schemas"]:
            text = query.get("filter", "")
            subjects = await subject_list(visitor.registry_to_read(), text)
            return Found([subjects], partial(schemas_page, subjects, text))
        case ["schemas", subject]:
            versions = await subject_versions(visitor.registry_to_read(), subject, query)
            return Found([versions], partial(subject_page, versions))
        case ["connect"]:
            connectors = await visitor.connectors_to_read().read()
            return Found([connectors], partial(connect_page, connectors))
        case ["connect", cluster]:
            choices = await visitor.connectors_to_read().choices(cluster, query.get("class", ""))
            return Found([choices], partial(creation_page, choices))
        case ["connect", cluster, name]:
            connector = await visitor.connectors_to_read().find(cluster, name)
            return Found([connector], partial(connector_page, connector))
        case ["mirrors"]:
            mirrors, sites = await mirror_list(visitor), await site_list(visitor)
            return Found([MirrorList(mirrors, sites)], partial(mirrors_page, mirrors, sites))
        case ["mirrors", name]:
            skip = whole_number(query, "skip") or 0
            [mirror] = await mirror_list(visitor, name, skip)
            return Found([MirrorList([mirror])], partial(mirror_page, mirror, skip=skip))
        case ["mirrors", name, "change"]:
            change = await plan_change(visitor, name, query)
            return Found([change], partial(plan_page, change))
    return None
