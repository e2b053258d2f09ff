"""The subjects of the schema registry."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from http import HTTPStatus
from urllib.parse import quote

from millstream.broker.extensions.console.messages.contents import indent
from millstream.broker.extensions.console.rendering.html import Html, element
from millstream.broker.extensions.console.rendering.layout import (
    filter_form,
    folded,
    found_line,
    list_page,
    nothing,
    table,
)
from millstream.broker.extensions.console.schemas.subject_page import registration, subject_link
from millstream.broker.network.http import HttpError
from millstream.broker.schemas.values.schemas import AskRegistry

SUBJECTS_MAX = 200
# How much of each schema the page shows.
CHARACTERS_MAX = 20_000


@dataclass(frozen=True, slots=True)
class SubjectView:
    """The latest version of a subject."""

    subject: str
    version: int
    id: int
    type: str
    schema: str


@dataclass(frozen=True, slots=True)
class SubjectList:
    """The first `SUBJECTS_MAX` of the `found` subjects."""

    subjects: list[SubjectView]
    found: int
    has_registry: bool = True


async def subject_list(ask: AskRegistry | None, text: str) -> SubjectList:
    """The subjects whose names contain `text`, in any case."""
    if ask is None:
        return SubjectList([], 0, has_registry=False)
    names = await ask("/subjects", "")
    if names is None:
        raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, "the schema registry did not answer")
    names = [name for name in names if text.lower() in name.lower()]
    subjects = []
    for name in names[:SUBJECTS_MAX]:
        latest = await ask(f"/subjects/{quote(name, safe='')}/versions/latest", "")
        # Skip a subject that cannot be read, such as one that was deleted after the names were listed.
        if latest is not None:
            kind = latest.get("schemaType", "AVRO")
            subjects.append(SubjectView(name, latest["version"], latest["id"], kind, latest["schema"]))
    return SubjectList(subjects, len(names))


def schemas_page(view: SubjectList, text: str) -> Html:
    if not view.has_registry:
        reason = "This cluster has no schema registry. To start it, set schema.registry.enable=true on every broker."
        return list_page("Schemas", element("p", reason, class_="empty"))
    if view.subjects:
        results = table(("Subject", "Type", "#Version", "#Id", "Schema"), map(_row, view.subjects))
    else:
        reason = "No subject has this text in its name." if text else "There are no schemas yet."
        results = nothing(reason, is_partial=bool(view.found))
    return list_page(
        "Schemas",
        registration(),
        filter_form(text, "Filter subjects"),
        found_line(len(view.subjects), view.found, "subject"),
        element("div", results, id="results"),
    )


def _row(each: SubjectView) -> Sequence[object]:
    text = each.schema if each.type == "PROTOBUF" else indent(each.schema, CHARACTERS_MAX)
    rest = element("p", "Only the beginning is shown.", class_="quiet") if len(text) > CHARACTERS_MAX else None
    shown = folded("Show", element("pre", text[:CHARACTERS_MAX], tabindex="0"), rest)
    return subject_link(each.subject), each.type, each.version, each.id, shown
