"""The console's addresses. Each page is HTML, or JSON for `Accept: application/json`.

| path | page |
|---|---|
| / | nodes, traffic, and what needs attention |
| /nodes/ID | disk, largest partitions and settings of a node |
| /topics | topics: `filter`, `sort`, `order`, `internal` |
| /topics/NAME | messages, partitions and settings; `message_query` parses the parameters that choose messages |
| /topics/NAME/groups | the consumer groups that read the topic |
| /topics/NAME/send | the form for a new message, filled from the message at `partition` and `offset` if given |
| /topics/NAME/download | all messages, or those of a page, as a file: `type` |
| /topics/NAME/erasure | preview of the values that erasing a key removes: `key`, or `partition` and `offset` |
| /topics/NAME/deletion | preview of which messages would be deleted: `before`, `partition`, `time`, `offset` |
| /topics/NAME/events | new messages as they arrive, as server-sent events: `bookmark` |
| /groups | consumer groups: `filter` |
| /groups/NAME | members, and lag by partition |
| /groups/NAME/queue | a share group as a queue: jobs that wait, are in work or failed |
| /groups/NAME/reset | preview of new offsets: `to`, `topic`, `time`, `offset` |
| /transactions | transactions that hold consumers back, and transactional ids: `filter` |
| /clients | who is connected: `topic`, `user`, `client-id`, `ip`, `nodes`, `sort` |
| /schemas | subjects of the schema registry: `filter` |
| /schemas/SUBJECT | two versions side by side: `left`, `right` |
| /connect | connectors of Kafka Connect |
| /connect/CLUSTER | what a new connector can be: `class`. CLUSTER is the address of a worker in `connect.url` |
| /connect/CLUSTER/NAME | a connector |
| /mirrors, /mirrors/NAME | topics that are copied from other clusters: `skip` |
| /mirrors/NAME/change | preview of a change: `action`, `topics` |
| /moves | partitions that move between nodes |
| /moves/plan | preview of new moves: `topic`, `replicas`, `nodes`; or `drain`: a node |
| /search | what has the letters `q` in its name |
| /access | users, ACLs and quotas |
| /access/acl | what changes without an ACL: its fields |
| /assets/... | stylesheet, script and icon |

GET requests change nothing. `actions.py` has the changes, which are POST requests with the fields of a form.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import AsyncIterator, Mapping, Sequence
from http import HTTPStatus
from importlib.resources import files
from typing import TYPE_CHECKING
from urllib.parse import unquote_to_bytes

import msgspec

from millstream.broker.extensions.console.actions import Done, change
from millstream.broker.extensions.console.confirmation import Unconfirmed, require_edit
from millstream.broker.extensions.console.gateway.gateway import Gateway
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.known_fields import NAME_LENGTH_MAX, FormRules, form_rules, parameter_warnings
from millstream.broker.extensions.console.messages.downloads import Download
from millstream.broker.extensions.console.messages.tail import follow
from millstream.broker.extensions.console.pages import Found, Pages
from millstream.broker.extensions.console.parameters import Parameters, bookmark_of, message_query
from millstream.broker.extensions.console.rendering.html import Html, address, path_parts
from millstream.broker.extensions.console.rendering.layout import (
    as_sentence,
    completed,
    error_page,
    form_page,
    parent_of,
    read_only,
)
from millstream.broker.metadata import TopicImage
from millstream.broker.network.http import HttpError, HttpRequest, HttpResponse, json_response
from millstream.broker.security import READ_TOPIC

if TYPE_CHECKING:
    from millstream.broker.extensions.admin.sources import MetricsSources

ASSETS = {
    "console.css": "text/css; charset=utf-8",
    "console.js": "text/javascript; charset=utf-8",
    "icon.svg": "image/svg+xml",
}
# Browsers that follow a topic at the same time.
FOLLOWERS_MAX = 16
# The memory for the new messages of all of them.
FOLLOWED_BYTES_MAX = 128 * 1024 * 1024
# A page may only load what this node serves. Other sites cannot show it in a frame.
HEADERS = {
    "Cache-Control": "no-store",
    "Content-Security-Policy": (
        "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; "
        "form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
    ),
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "same-origin",
    "Vary": "Accept",
    "X-Content-Type-Options": "nosniff",
}
_FIELD = re.compile(rb"(?=[^&])([^&=]*)=?([^&]*)")
# `unquote_to_bytes` needs about 200 bytes of memory for each %XX, so it gets a field in parts. None ends within a %XX.
_PART = re.compile(rb"(?s).{1,8192}[^%]{0,2}")


class Console:
    def __init__(self, sources: MetricsSources) -> None:
        self._gateway = Gateway(sources)
        self._pages = Pages(self._gateway)
        self._followers = 0

    def stop(self) -> None:
        self._pages.stop()

    async def answer(self, request: HttpRequest) -> HttpResponse:
        accepted = request.headers.get("accept", "")
        wants_json = "application/json" in accepted and "text/html" not in accepted
        path = [_decoded(part.replace("+", "%2B").encode("latin-1")) for part in path_parts(request.path)]
        user = None
        try:
            # Assets need no login, because the error page that asks for a login uses them, too.
            if path[0] == "assets" and request.method != "POST":
                return _asset("/".join(path[1:]))
            visitor = await self._gateway.log_in(request)
            user = visitor.user
            if request.method == "POST":
                return await self._change(path, request, visitor, wants_json=wants_json)
            if path[0] == "topics" and path[2:] == ["events"]:
                return self._follow(path[1], request, visitor)
            parameters = _parameters(request)
            warnings = list(parameter_warnings(path, parameters))
            if path[0] == "topics" and path[2:] == ["download"]:
                return await self._download(path[1], parameters, visitor, warnings)
            found = await self._pages.find(path, parameters, visitor)
            if wants_json and found.refusal is not None:
                raise found.refusal
        except HttpError as error:
            if wants_json:
                raise
            return _html(completed(error_page(str(error), path, error.status), user), error.status, error.headers)
        # On a thread, because rendering a page with many long messages would block the event loop.
        if wants_json:
            return await asyncio.to_thread(_json, found, warnings)
        return await asyncio.to_thread(self._rendered, found, user, warnings)

    def _rendered(self, found: Found, user: str | None, warnings: Sequence[str]) -> HttpResponse:
        whole = completed(found.page(), user, warnings)
        return _html(whole if self._gateway.can_change else read_only(whole))

    async def _download(self, name: str, parameters: Parameters, visitor: Visitor, warnings: list[str]) -> HttpResponse:
        file = Download(visitor, visitor.view.existing_topic(name), parameters)
        content = await file.begin(self._pages.downloads, self._pages.read)
        headers = {**HEADERS, "Content-Disposition": f'attachment; filename="{file.name}"'}
        if warnings := warnings + file.warnings:
            # JSON escapes line breaks, and all other characters that a header must not contain.
            headers["Millstream-Warnings"] = json.dumps(warnings)
        return HttpResponse(content, file.media_type, headers=headers)

    def _follow(self, name: str, request: HttpRequest, visitor: Visitor) -> HttpResponse:
        topic = visitor.view.existing_topic(name)
        visitor.require(READ_TOPIC, name)
        if self._followers >= FOLLOWERS_MAX:
            raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, f"{FOLLOWERS_MAX} browsers already follow topics")
        parameters = _parameters(request)
        query = message_query(parameters)
        # A browser that reconnects sends the id of its last event.
        bookmark = bookmark_of(request.headers.get("last-event-id") or parameters.get("bookmark", ""))

        async def find_topic() -> TopicImage | None:
            """Raises HttpError if the user was deleted, or may not read the topic any more."""
            return (await self._gateway.log_in(request)).view.topic(name, READ_TOPIC)

        def bytes_max() -> int:
            return self._gateway.memory.share(FOLLOWED_BYTES_MAX, 1 / 4) // self._followers

        async def events() -> AsyncIterator[bytes]:
            self._followers += 1
            try:
                async for event in follow(visitor, topic, find_topic, query, bookmark, bytes_max):
                    yield event
            finally:
                self._followers -= 1

        return HttpResponse(events(), "text/event-stream", headers=HEADERS)

    async def _change(
        self, path: Sequence[str], request: HttpRequest, visitor: Visitor, *, wants_json: bool
    ) -> HttpResponse:
        if not self._gateway.can_change:
            raise HttpError(HTTPStatus.FORBIDDEN, "this console only shows the cluster (admin.console.changes.enable)")
        rules = form_rules(path)
        # The audit log gets what is allowed from the requests that follow.
        if rules.permission is not None and not visitor.may(rules.permission, rules.resource_name(path)):
            visitor.require(rules.permission, rules.resource_name(path), rules.api)
        if request.query_text:
            raise HttpError(
                HTTPStatus.BAD_REQUEST, "nothing has changed. Send the fields in the body, not in the address"
            )
        # The two forms that send Kafka messages may contain arbitrary bytes. All other forms must be valid UTF-8.
        errors = "surrogateescape" if path[-1] in ("messages", "lines") else "strict"
        try:
            # On a thread, because parsing a form with a whole file of messages would block the event loop.
            form = await asyncio.to_thread(_form, request.body, rules, errors)
        except UnicodeDecodeError:
            raise HttpError(HTTPStatus.BAD_REQUEST, "the fields must be UTF-8") from None
        warnings: list[str] = []
        require_edit(form)
        try:
            done = await change(path, form, visitor, self._pages, lambda text: warnings.append(as_sentence(text)))
        except Unconfirmed as unconfirmed:
            section = unconfirmed.section(address(*path), parent_of(path))
            if wants_json:
                return json_response({"confirmation": section}, headers=HEADERS)
            return _html(completed(form_page(unconfirmed.effect.title, section, parent_of(path)), visitor.user))
        location, result = done if isinstance(done, Done) else (done, "")
        if wants_json:
            answer = {"location": location, "result": result, "warnings": warnings}
            return json_response({name: each for name, each in answer.items() if each}, headers=HEADERS)
        body = "".join([f"{each}\n" for each in warnings]).encode("utf-8", "replace")
        return HttpResponse(body, "text/plain", HTTPStatus.SEE_OTHER, {**HEADERS, "Location": location})


def _form(body: bytes, rules: FormRules, errors: str) -> dict[str, str]:
    """The fields of a form. Raises HttpError at the first one that is unknown, repeated or too long."""
    view = memoryview(body)  # a field can be a whole file, so it is not copied
    form = {}
    for each in _FIELD.finditer(body):
        name, text = (
            _decoded(view[slice(*each.span(1))][:NAME_LENGTH_MAX]),
            _decoded(view[slice(*each.span(2))], errors),
        )
        rules.check(name, text)
        if name in form:
            raise HttpError(HTTPStatus.BAD_REQUEST, f"nothing has changed, because the field {name} was sent twice")
        form[name] = text
    return form


def _parameters(request: HttpRequest) -> dict[str, str]:
    return {name: _decoded(value.encode("latin-1")) for name, value in request.query.items()}


def _decoded(data: bytes | memoryview, errors: str = "replace") -> str:
    """Decode a field in percent-encoded UTF-8. Tools such as curl also send UTF-8 without percent-encoding."""
    decoded = bytearray()
    for part in _PART.finditer(data):
        decoded += unquote_to_bytes(part[0].replace(b"+", b" "))
    return decoded.decode("utf-8", errors)


def _asset(name: str) -> HttpResponse:
    if name not in ASSETS:
        raise HttpError(HTTPStatus.NOT_FOUND, "there is no such file")
    return HttpResponse(files(__package__).joinpath(name).read_bytes(), ASSETS[name], headers=HEADERS)


def _json(found: Found, warnings: list[str]) -> HttpResponse:
    content = json.dumps(found.content() | ({"warnings": warnings} if warnings else {}), default=msgspec.to_builtins)
    return HttpResponse(content.encode() + b"\n", headers=HEADERS)


def _html(page: Html, status: HTTPStatus = HTTPStatus.OK, headers: Mapping[str, str] | None = None) -> HttpResponse:
    return HttpResponse(page.encode(), "text/html; charset=utf-8", status, {**HEADERS, **(headers or {})})
