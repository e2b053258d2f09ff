"""Finds topics, groups, schemas, users and connectors by a few letters of their names."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from functools import partial
from heapq import nsmallest
from itertools import chain

from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.extensions.console.access.access import all_users
from millstream.broker.extensions.console.gateway.nodes import ask_coordinators
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.groups.group_views import group_names
from millstream.broker.extensions.console.rendering.html import Html, address, element
from millstream.broker.extensions.console.rendering.layout import page
from millstream.broker.metadata import CONSUMER_OFFSETS, SCHEMAS
from millstream.broker.network import PeerConnection
from millstream.broker.network.http import HttpError
from millstream.broker.security import DESCRIBE_CLUSTER, READ_TOPIC

MATCHES_PER_KIND = 6
TEXT_CHARACTERS_MAX = 250
# The time limit for each node, Connect cluster and registry. The result leaves out those that take longer.
TIMEOUT_S = 1.0


@dataclass(frozen=True, slots=True)
class Match:
    kind: str
    name: str
    address: str


@dataclass(frozen=True, slots=True)
class Matches:
    """The best matches of each kind. `notes` say what is missing."""

    matches: list[Match]
    notes: list[str]


async def search(visitor: Visitor, text: str, slices: Slices) -> Matches:
    """Find the topics, groups and other resources whose names contain the letters of `text` in that order.

    The result has only resources that the visitor may see."""
    text = text[:TEXT_CHARACTERS_MAX]
    if not text.strip():
        return Matches([], [])
    notes: list[str] = []

    async def best(kind: str, names: Iterable[str], link: Callable[[str], str]) -> list[Match]:
        return [Match(kind, name, link(name)) for name in await slices.run(_best(names, text))]

    async def topics() -> list[Match]:
        names = (topic.name for topic in await slices.run(visitor.view.topics()))
        return await best("topic", names, partial(address, "topics"))

    async def groups() -> list[Match]:
        async def ask_node(_: int, peer: PeerConnection) -> list[str]:
            return await group_names(visitor, peer)

        of_nodes = await ask_coordinators(visitor, CONSUMER_OFFSETS, ask_node, "Groups", notes, TIMEOUT_S)
        return await best("group", chain(*of_nodes), partial(address, "groups"))

    async def schemas() -> list[Match]:
        ask = visitor.registry_to_read() if visitor.may(READ_TOPIC, SCHEMAS) else None
        if ask is None:
            return []
        subjects = await ask("/subjects", "")
        if subjects is None:
            notes.append("Schemas are missing: the schema registry did not answer.")
        return await best("schema", subjects or [], partial(address, "schemas"))

    async def users() -> list[Match]:
        try:
            names = [user.name for user in await all_users(visitor)]
        except HttpError:
            return []  # the visitor may not see them
        return await best("user", names, lambda name: address("access", filter=name))

    async def connectors() -> list[Match]:
        if not visitor.may(DESCRIBE_CLUSTER):
            return []
        clusters_of: dict[str, list[str]] = {}
        for cluster, names in (await visitor.connectors_to_read().names(notes, TIMEOUT_S)).items():
            for name in names:
                clusters_of.setdefault(name, []).append(cluster)
        found = await slices.run(_best(clusters_of, text))
        return [
            Match("connector", name, address("connect", cluster, name))
            for name in found
            for cluster in clusters_of[name]
        ]

    async def limited(kind: str, find: Callable[[], Awaitable[list[Match]]]) -> list[Match]:
        try:
            async with asyncio.timeout(TIMEOUT_S):
                return await find()
        except TimeoutError:
            notes.append(f"{kind} are missing: they took longer than {TIMEOUT_S:.0f} second.")
            return []

    found = await asyncio.gather(topics(), groups(), limited("Schemas", schemas), limited("Users", users), connectors())
    return Matches([match for matches in found for match in matches], notes)


def _best(names: Iterable[str], text: str) -> Steps[list[str]]:
    """The `MATCHES_PER_KIND` names that match `text` best.

    Names that begin with the text come first, then names with a word that begins with it, then names that contain it,
    and then names that only have its letters in order.

    Phone keyboards add a space after a word. So names that match only without such spaces are found too, but come
    last."""
    typed = text.lower()
    wanted = typed.strip()
    word = re.compile(rf"[^a-z0-9]{re.escape(wanted)}")
    found = []
    for name in names:
        yield
        lower = name.lower()
        if not _has_letters(lower, wanted):
            continue
        rank = 0 if lower.startswith(wanted) else 1 if word.search(lower) else 2 if wanted in lower else 3
        found.append((typed not in lower, rank, len(name), name))
    return [name for *_, name in nsmallest(MATCHES_PER_KIND, found)]


def _has_letters(name: str, wanted: str) -> bool:
    """Whether `wanted` is a subsequence of `name`. A regular expression for this could backtrack for very long."""
    position = 0
    for letter in wanted:
        position = name.find(letter, position) + 1
        if not position:
            return False
    return True


def search_page(view: Matches, text: str) -> Html:
    rows = [
        element(
            "li",
            element("a", element("span", match.name), " ", element("small", match.kind), href=match.address),
        )
        for match in view.matches
    ]
    if not rows and not view.notes:
        rows = [
            element("li", "Nothing has these letters in its name." if text.strip() else "Type a few letters above.")
        ]
    rows += [element("li", note, class_="quiet") for note in view.notes]
    return page("Find", element("h1", "Find"), element("ul", *rows, class_="matches"), searched=text)
