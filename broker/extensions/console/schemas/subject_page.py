"""The page of a schema registry subject: compares two of its versions side by side, and registers new versions."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from urllib.parse import quote

from millstream.broker.client.schema_checks import conflict_in
from millstream.broker.client.schema_files import unwrapped
from millstream.broker.extensions.console.confirmation import (
    Unchanged,
    is_from_page,
    obtain_consent,
)
from millstream.broker.extensions.console.gateway.permissions import ALTER_TOPIC, DELETE_TOPIC
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.messages.contents import indent
from millstream.broker.extensions.console.operations import blocking_registry, run_operation
from millstream.broker.extensions.console.own_thread import on_own_thread
from millstream.broker.extensions.console.parameters import whole_number
from millstream.broker.extensions.console.rendering.html import Html, address, element, join
from millstream.broker.extensions.console.rendering.layout import (
    action,
    deletion,
    folded,
    hidden_fields,
    item_page,
    labelled,
    select,
    spaced,
    text_field,
)
from millstream.broker.metadata import name_some
from millstream.broker.network.http import HttpError
from millstream.broker.operations.subjects import SubjectDeletion, plan_change, plan_deletion, plan_registration
from millstream.broker.schemas.refusals import TYPES, load_explanation
from millstream.broker.schemas.values.schemas import AskRegistry
from millstream.broker.security import WRITE_TOPIC

LEVELS = ("BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE", "NONE")
# The most pairs of lines that the diff of two versions compares. If it would need more, everything between the first
# and the last difference is marked as changed.
COMPARISONS_MAX = 500_000
CHARACTERS_MAX = 200_000
# Shorter equal parts of two versions are not folded.
FOLDED_LINES_MIN = 20
LINES_AROUND_CHANGE = 3


@dataclass(frozen=True, slots=True)
class VersionView:
    version: int
    id: int
    type: str
    schema: str


@dataclass(frozen=True, slots=True)
class SubjectVersions:
    """What the page of a subject shows.

    `left` is the older one of the versions that are compared. None if there is only one."""

    subject: str
    versions: list[int]
    left: VersionView | None
    right: VersionView
    compatibility: str


async def subject_versions(ask: AskRegistry | None, subject: str, parameters: Mapping[str, str]) -> SubjectVersions:
    """Load the two versions to compare, which the URL parameters `left` and `right` name. Raises HttpError.

    By default, `right` is the latest version, and `left` is the one before `right`."""
    path = f"/subjects/{quote(subject, safe='')}/versions"
    versions = None if ask is None else await ask(path, "")
    if ask is None or not versions:
        reason = "" if ask is None or versions == [] else ", or the schema registry did not answer"
        raise HttpError(HTTPStatus.NOT_FOUND, f"there is no subject {subject}{reason}")

    async def view(version: int) -> VersionView:
        found = await ask(f"{path}/{version}", "") if version in versions else None
        if found is None:
            raise HttpError(HTTPStatus.NOT_FOUND, f"subject {subject} has no version {version}")
        return VersionView(found["version"], found["id"], found.get("schemaType", "AVRO"), found["schema"])

    right = whole_number(parameters, "right") or versions[-1]
    earlier = [each for each in versions if each < right]
    left = whole_number(parameters, "left") or (earlier[-1] if earlier else None)
    config = await ask(f"/config/{quote(subject, safe='')}", "defaultToGlobal=true")
    if config is None:
        raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, "the schema registry did not answer")
    older = None if left is None else await view(left)
    return SubjectVersions(subject, versions, older, await view(right), config.get("compatibilityLevel", ""))


async def register(visitor: Visitor, form: Mapping[str, str]) -> str:
    """Register a version, which the registry first compares with the earlier ones. Returns the subject."""
    for name in ("subject", "schema"):
        if not form.get(name, "").strip():
            raise HttpError(HTTPStatus.BAD_REQUEST, f"{name} is missing")
    subject, kind = form["subject"], form.get("type") or "AVRO"
    content = {"schema": form["schema"].replace("\r\n", "\n"), "schemaType": kind}
    path = f"/subjects/{quote(subject, safe='')}/versions"
    if (version := whole_number(form, "references_of")) and (ask := visitor.registry_to_read()):
        if (former := await ask(f"{path}/{version}", "")) is None:
            raise HttpError(HTTPStatus.NOT_FOUND, f"subject {subject} has no version {version}")
        content |= {"references": former["references"]} if former.get("references") else {}
    wrapped = await asyncio.to_thread(unwrapped, content["schema"])
    content |= wrapped or {}
    body = json.dumps(content).encode()
    if await visitor.is_registered(path, body):
        if is_from_page(form):
            raise Unchanged(f"{subject} has this schema already")
        return subject
    call_registry = visitor.registry_to_change(WRITE_TOPIC)
    if call_registry is None:
        raise HttpError(HTTPStatus.BAD_REQUEST, "this cluster has no schema registry (schema.registry.enable)")
    if subject != subject.strip() and not await call_registry(path, ""):
        raise HttpError(
            HTTPStatus.BAD_REQUEST, "the subject begins or ends with a space, so it would look like another one"
        )
    try:
        await run_operation(visitor, plan_registration(blocking_registry(call_registry), subject, content).apply)
    except HttpError as error:
        reason = str(error)
        if error.status == HTTPStatus.CONFLICT:
            explain = await load_explanation(call_registry, subject, content, conflict_in([reason]))
            reason = ". ".join(await asyncio.to_thread(explain))
        raise HttpError(error.status, f"the schema was not registered: {reason}") from None
    return subject


async def change_subject(visitor: Visitor, subject: str, what: str, form: Mapping[str, str]) -> None:
    """Change a subject. `what` is `compatibility` to set the level, or `delete`. Raises HttpError."""
    call_registry = visitor.registry_to_change(DELETE_TOPIC if what == "delete" else ALTER_TOPIC)
    if call_registry is None or what not in ("compatibility", "delete"):
        raise HttpError(HTTPStatus.NOT_FOUND, "nothing can be changed here")
    ask = blocking_registry(call_registry)
    if is_from_page(form):
        present = await subject_versions(visitor.registry_to_read(), subject, {})
        if form.get("level") == present.compatibility:
            raise Unchanged(f"the level is {present.compatibility} already")
    if what == "compatibility":
        await run_operation(visitor, plan_change(ask, subject, what, form.get("level", "")).apply)
        return
    plan = SubjectDeletion(ask=ask, subject=subject)
    if is_from_page(form):
        plan = await on_own_thread(partial(plan_deletion, ask, subject))
    if plan.referrers:
        raise HttpError(
            HTTPStatus.CONFLICT, f"other subjects refer to {subject}: first delete {name_some(plan.referrers)}"
        )
    obtain_consent(form, plan, "Delete", basis=plan.versions)
    await run_operation(visitor, plan.apply)


def registration(subject: str = "", kind: str = "AVRO", text: str = "", version: int = 0) -> Html:
    """A new version of a subject gets the references of the `version` whose text it begins with."""
    kept = {"subject": subject, "references_of": str(version)}
    return action(
        "Register a new version" if subject else "Register a schema",
        "/schemas",
        element("p", "It is only registered if it is compatible with the earlier versions.", class_="quiet"),
        join(*hidden_fields(kept))
        if subject
        else labelled("Subject", text_field("subject", required=True, placeholder="orders-value")),
        labelled("Type", select("type", TYPES.items(), kind)),
        labelled("Schema", element("textarea", text, name="schema", rows=min(text.count("\n") + 4, 24), required=True)),
        button="Check and register",
        present={**kept, "type": kind, "schema": text} if subject else None,
    )


def subject_page(view: SubjectVersions) -> Html:
    left, right = view.left, view.right
    versions = [(str(each), str(each)) for each in reversed(view.versions)]
    text = _text(right)
    if left is None:
        compared = element("pre", text, tabindex="0")
    else:
        old, new = _compared(_text(left), text)
        compared = element(
            "div",
            *[
                element("section", element("h2", f"Version {each.version} ", element("small", _about(each))), content)
                for each, content in ((left, old), (right, new))
            ],
            class_="compared",
        )
    comparison = (
        element(
            "form",
            labelled("Compare version", select("left", versions, str(left.version))),
            labelled("with", select("right", versions, str(right.version))),
            element("button", "Show"),
            class_="bar",
        )
        if left is not None
        else element("p", f"Version {right.version}, {_about(right)}", class_="quiet")
    )
    new_version = registration(view.subject, right.type, text, right.version) if len(text) <= CHARACTERS_MAX else None
    return item_page(view.subject, "Schemas", comparison, compared, new_version, *_changes(view))


def _changes(view: SubjectVersions) -> Iterable[Html]:
    path = address("schemas", view.subject)
    yield action(
        f"Compatibility: {view.compatibility.lower().replace('_', ' ')}",
        f"{path}/compatibility",
        element("p", "What a new version is compared with, and in which direction.", class_="quiet"),
        labelled("Level", select("level", [(level, level) for level in LEVELS], view.compatibility)),
        button="Change",
        present={"level": view.compatibility},
    )
    yield deletion(f"Delete {view.subject}", f"{path}/delete")


def _about(each: VersionView) -> str:
    return f"{TYPES.get(each.type, each.type)}, id {each.id}"


def _text(each: VersionView) -> str:
    return each.schema if each.type == "PROTOBUF" else indent(each.schema, CHARACTERS_MAX)


def _compared(old: str, new: str) -> tuple[Html, Html]:
    """Both versions as HTML.

    Lines that the other one does not have are marked, and long parts that both have are folded."""
    left, right = old.expandtabs(4).splitlines(), new.expandtabs(4).splitlines()
    kept_left, kept_right = common_lines(left, right)
    folds = [] if left == right else equal_parts(kept_left, kept_right)
    return (
        _marked("del", left, kept_left, [(start, start + length) for start, _, length in folds]),
        _marked("ins", right, kept_right, [(start, start + length) for _, start, length in folds]),
    )


def common_lines(left: Sequence[str], right: Sequence[str]) -> tuple[set[int], set[int]]:
    """The indexes of the lines in `left` and in `right` that belong to their longest common subsequence.

    `difflib` takes minutes for schemas with many equal lines. This takes a limited time."""
    start, shorter = 0, min(len(left), len(right))
    while start < shorter and left[start] == right[start]:
        start += 1
    end = 0
    while end < shorter - start and left[-1 - end] == right[-1 - end]:
        end += 1
    kept_left = {*range(start), *range(len(left) - end, len(left))}
    kept_right = {*range(start), *range(len(right) - end, len(right))}
    old, new = left[start : len(left) - end], right[start : len(right) - end]
    if len(old) * len(new) > COMPARISONS_MAX:
        return kept_left, kept_right
    # lengths[i][j]: that of the longest common subsequence of old[i:] and new[j:].
    lengths = [[0] * (len(new) + 1) for _ in range(len(old) + 1)]
    for i in reversed(range(len(old))):
        row, below = lengths[i], lengths[i + 1]
        for j in reversed(range(len(new))):
            row[j] = below[j + 1] + 1 if old[i] == new[j] else max(below[j], row[j + 1])
    i = j = 0
    while i < len(old) and j < len(new):
        if old[i] == new[j]:
            kept_left.add(start + i)
            kept_right.add(start + j)
            i, j = i + 1, j + 1
        elif lengths[i + 1][j] >= lengths[i][j + 1]:
            i += 1
        else:
            j += 1
    return kept_left, kept_right


def equal_parts(kept_left: set[int], kept_right: set[int]) -> list[tuple[int, int, int]]:
    """The runs of equal lines that the diff folds away, as (left index, right index, length).

    A run leaves out `LINES_AROUND_CHANGE` lines at each end, and must still have `FOLDED_LINES_MIN` lines. The
    arguments are the result of `common_lines`."""
    parts = []
    pairs = list(zip(sorted(kept_left), sorted(kept_right), strict=True))
    begin = 0
    for place in range(1, len(pairs) + 1):
        left, right = pairs[place - 1]
        if place == len(pairs) or pairs[place] != (left + 1, right + 1):
            length = place - begin - 2 * LINES_AROUND_CHANGE
            if length >= FOLDED_LINES_MIN:
                left, right = pairs[begin]
                parts.append((left + LINES_AROUND_CHANGE, right + LINES_AROUND_CHANGE, length))
            begin = place
    return parts


def _marked(tag: str, lines: Sequence[str], kept: set[int], folds: Iterable[tuple[int, int]]) -> Html:
    def text(start: int, end: int) -> Html:
        marked = [lines[place] if place in kept else element(tag, lines[place]) for place in range(start, end)]
        return element("pre", *[part for line in marked for part in (line, "\n")], tabindex="0")

    parts = []
    shown = 0
    for start, end in folds:
        parts += [text(shown, start), folded(f"{end - start:,} equal lines", text(start, end))]
        shown = end
    return join(*parts, text(shown, len(lines)))


def subject_link(subject: str) -> Html:
    return element("a", spaced(subject), href=address("schemas", subject))
