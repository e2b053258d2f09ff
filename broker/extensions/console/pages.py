"""Maps each URL to the data of its page, and to the function that renders that data. console.py lists the URLs."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from millstream.broker.extensions.console.access.access import access_view
from millstream.broker.extensions.console.access.access_page import access_page, acl_page
from millstream.broker.extensions.console.access.permissions import acl_details
from millstream.broker.extensions.console.blocking_transactions import BlockingTransactions
from millstream.broker.extensions.console.cluster.cluster_views import topic_details, topic_list
from millstream.broker.extensions.console.cluster.move_limits import MoveLimits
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
from millstream.broker.extensions.console.groups.group_views import GroupReader, HighestLags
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
from millstream.broker.extensions.console.topics.record_deletion import DeletionView, deletion_page, preview_deletion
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


@dataclass(frozen=True, slots=True)
class Visit:
    """One HTTP request for a page. `rest` has the path segments after the first: ["orders"] for /topics/orders."""

    rest: Sequence[str]
    query: Parameters
    visitor: Visitor
    has_client_left: Callable[[], bool]


class Pages:
    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway
        self.can_change, self.slices, self.logs = gateway.can_change, gateway.slices, gateway.logs
        self.duplicates = Duplicates()
        self.redriver = Redriver()
        self.move_limits = MoveLimits(self.slices)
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
        # The function for each first part of the path. It returns None if there is no such page.
        self._sections: dict[str, Callable[[Visit], Awaitable[Found | None]]] = {
            "": self._find_overview,
            "nodes": self._find_node,
            "topics": self._find_topic,
            "groups": self._find_group,
            "transactions": self._find_transactions,
            "schemas": self._find_schema,
            "connect": self._find_connector,
            "mirrors": self._find_mirror,
            "moves": self._find_moves,
            "search": self._find_matches,
            "access": self._find_access,
        }

    def stop(self) -> None:
        self._gateway.traffic.stop()
        self.duplicates.stop()
        self.move_limits.stop()

    async def find(
        self, path: Sequence[str], query: Parameters, visitor: Visitor, has_client_left: Callable[[], bool]
    ) -> Found:
        """What an address shows. Raises HttpError."""
        section, *rest = path
        if section in self._sections:
            found = await self._sections[section](Visit(rest, query, visitor, has_client_left))
            if found is not None:
                return found
        raise HttpError(HTTPStatus.NOT_FOUND, "there is no such page")

    async def _find_overview(self, visit: Visit) -> Found | None:
        if visit.rest:
            return None
        totals, behind = await self._overview(visit.visitor)
        traffic = self._gateway.traffic.visit()
        if traffic and (traffic[-1].sync_ms or 0) > SLOW_SYNC_MS:
            totals.problems.append(f"Producers wait {traffic[-1].sync_ms:.0f} ms for each sync to disk.")
        return Found([totals, behind], partial(overview_page, totals, traffic, behind))

    async def _find_node(self, visit: Visit) -> Found | None:
        if len(visit.rest) != 1:
            return None
        [number] = visit.rest
        nodes = [each for each in await self._gateway.totals.nodes() if str(each.node_id) == number]
        if not nodes:
            raise HttpError(HTTPStatus.NOT_FOUND, f"there is no node {number}")
        details = await node_details(visit.visitor, nodes[0], self.slices)
        return Found([details], partial(node_page, details, can_change=self.can_change))

    async def _find_topic(self, visit: Visit) -> Found | None:
        visitor, query = visit.visitor, visit.query
        match visit.rest:
            case []:
                wanted = topic_query(query)
                topics = await topic_list(visitor, wanted, self.logs, self.slices)
                return Found([topics], partial(topics_page, topics, wanted, can_change=self.can_change))
            case [name]:
                return await self._topic(self.topic_image(name, visitor), visit)
            case [name, "send"]:
                topic = self.topic_image(name, visitor)
                message = await new_message(visitor, topic, query)
                return Found([message], partial(sending_page, message))
            case [name, "groups"]:
                readers = await self.groups.of_topic(visitor, self.topic_image(name, visitor).name)
                return Found([readers], partial(topic_groups_page, name, readers))
            case [name, "deletion"]:
                topic = self.topic_image(name, visitor)
                deletion = await preview_deletion(visitor, topic, query)
                return Found([DeletionView.of(deletion, name)], partial(deletion_page, deletion, topic))
        return None

    async def _find_group(self, visit: Visit) -> Found | None:
        visitor, query = visit.visitor, visit.query
        match visit.rest:
            case []:
                text = query.get("filter", "")
                groups = await self.groups.read(visitor, text)
                return Found([groups], partial(groups_page, groups, text=text))
            case [name]:
                group, found, causes = await self.groups.explain(visitor, name)
                history = self.groups.history.of(visitor.principal, name)
                return Found(
                    [group, causes], partial(group_page, group, found, causes, history, can_change=self.can_change)
                )
            case [name, "queue"]:
                group, _ = await self.groups.find(visitor, name)
                queue = await queue_view(visitor, group, self.redriver)
                return Found([queue], partial(queue_page, queue, can_change=self.can_change))
            case [name, "reset"]:
                return await self._reset(name, query, visitor)
        return None

    async def _find_transactions(self, visit: Visit) -> Found | None:
        if visit.rest:
            return None
        text = visit.query.get("filter", "")
        ids, blocking = await asyncio.gather(transaction_list(visit.visitor, text), self.blocking.read(visit.visitor))
        return Found([ids, blocking], partial(transactions_page, ids, blocking, text, can_change=self.can_change))

    async def _find_schema(self, visit: Visit) -> Found | None:
        ask = visit.visitor.registry_to_read()
        match visit.rest:
            case []:
                text = visit.query.get("filter", "")
                subjects = await subject_list(ask, text)
                return Found([subjects], partial(schemas_page, subjects, text, can_change=self.can_change))
            case [subject]:
                versions = await subject_versions(ask, subject, visit.query)
                return Found([versions], partial(subject_page, versions, can_change=self.can_change))
        return None

    async def _find_connector(self, visit: Visit) -> Found | None:
        clusters = visit.visitor.connectors_to_read()
        match visit.rest:
            case []:
                connectors = await clusters.read()
                return Found([connectors], partial(connect_page, connectors, can_change=self.can_change))
            case [cluster]:
                choices = await clusters.choices(cluster, visit.query.get("class", ""))
                return Found([choices], partial(creation_page, choices))
            case [cluster, name]:
                connector = await clusters.find(cluster, name)
                return Found([connector], partial(connector_page, connector, can_change=self.can_change))
        return None

    async def _find_mirror(self, visit: Visit) -> Found | None:
        match visit.rest:
            case []:
                mirrors, sites = await mirror_list(visit.visitor), await site_list(visit.visitor)
                return Found([MirrorList(mirrors, sites)], partial(mirrors_page, mirrors, sites))
            case [name]:
                skip = whole_number(visit.query, "skip") or 0
                [mirror] = await mirror_list(visit.visitor, name, skip)
                shown = partial(mirror_page, mirror, can_change=self.can_change, skip=skip)
                return Found([MirrorList([mirror])], shown)
            case [name, "change"]:
                change = await plan_change(visit.visitor, name, visit.query)
                return Found([change], partial(plan_page, change))
        return None

    async def _find_moves(self, visit: Visit) -> Found | None:
        match visit.rest:
            case []:
                moves = await running_moves(visit.visitor, self._move_progress, self.slices)
                return Found([moves], partial(moves_page, moves, can_change=self.can_change))
            case ["plan"]:
                planned = await plan_moves(visit.visitor, visit.query, self.logs, self.slices)
                return Found([planned], partial(move_plan_page, planned, await move_effect(visit.visitor, planned)))
        return None

    async def _find_matches(self, visit: Visit) -> Found | None:
        if visit.rest:
            return None
        text = visit.query.get("q", "")
        matches = await search(visit.visitor, text, self.slices)
        return Found([matches], partial(search_page, matches, text))

    async def _find_access(self, visit: Visit) -> Found | None:
        match visit.rest:
            case []:
                access, text = await access_view(visit.visitor), visit.query.get("filter", "")
                return Found([access], partial(access_page, access, text, can_change=self.can_change))
            case ["acl"]:
                acl = await acl_details(visit.visitor, visit.query)
                return Found([acl], partial(acl_page, acl, can_change=self.can_change))
        return None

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

    def topic_image(self, name: str, visitor: Visitor) -> TopicImage:
        topic = visitor.view.topic(name)
        if topic is None:
            raise HttpError(HTTPStatus.NOT_FOUND, f"there is no topic {name}")
        return topic

    async def _topic(self, topic: TopicImage, visit: Visit) -> Found:
        time, until = visit.query.get("time", ""), visit.query.get("until", "")
        query, visitor = message_query({**visit.query, "time": "", "until": ""}), visit.visitor
        refusals: list[HttpError] = []
        try:
            query = message_query(visit.query)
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
                return await self.read(topic, query, visit.has_client_left, visitor)
            except HttpError as error:  # the page keeps the search, so that it can be corrected
                refusals.append(error)
                return Messages(notes=[as_sentence(str(error))])

        details, messages = await asyncio.gather(
            topic_details(visitor, topic, self.logs, self.slices), messages_found()
        )
        copying = self.duplicates.progress(topic)
        if copying is not None and visitor.may(DESCRIBE_TOPIC, copying.source):
            details = dataclasses.replace(details, copying=copying)
        page = partial(topic_page, details, messages, query, time=time, until=until, can_change=self.can_change)
        return Found([details, messages], page, next(iter(refusals), None))

    async def read(
        self, topic: TopicImage, query: MessageQuery, has_client_left: Callable[[], bool], visitor: Visitor
    ) -> Messages:
        """Read one page of messages. Raises HttpError."""
        async with self._readers:
            try:
                return await read_messages(
                    topic, query, visitor.connect, has_client_left, visitor.schemas, self._found_bytes_max
                )
            except KafkaError as error:  # the regular expression is invalid or takes too long
                raise HttpError(HTTPStatus.BAD_REQUEST, error.message) from None

    async def _reset(self, name: str, query: Parameters, visitor: Visitor) -> Found:
        group, _ = await self.groups.find(visitor, name)
        refused = partial(refused_reset_page, group, query)
        try:
            preview = await preview_reset(visitor, group, query)
        except HttpError as error:
            if error.status is not HTTPStatus.BAD_REQUEST:
                raise
            return Found([], partial(refused, str(error)), error)
        if reason := unused_field(query, "to", query["to"], TARGETS):
            # The user filled in a time or offset that the chosen target ignores. A browser gets the form again, so that
            # the user corrects it. A script may always send all fields, so JSON gets the plan with a note.
            preview.notes.append(as_sentence(reason))
            return Found([preview.view()], partial(refused, reason))
        return Found([preview.view()], partial(reset_page, preview, group, query))
