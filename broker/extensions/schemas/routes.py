"""The addresses of the REST interface.

`/contexts/:.NAME:` in front of an address chooses a context.

Unlike Confluent's registry:
- no schema is fetched from the address in a reference, because clients could make the broker send requests to any
  host. Register it, and list it in `references`.
- associations are always empty, because a subject needs none: serializers then use its usual name.
- tags inside a schema cannot be changed or listed (`findTags` is refused if the schema may have such a tag), and
  logical types and the registry of encryption keys are missing. They are for Confluent's data catalog, and for its
  encryption of fields.
- the settings `validateRules` and `aliasForDeks` cannot be switched on, because nothing would act on them.
- a config can name its level `compatibilityLevel`, as a response does. One with nothing but unknown fields is refused.
  A subject with a config of its own still inherits `normalize` and `compatibilityGroup`.
- mode IMPORT stores a text exactly as it came, with the `guid` in the request if there is one. Confluent's registry
  formats it again, and refuses Avro that Java cannot parse.
- more schemas are accepted: all that protoc compiles, such as editions, all that the meta-schema of their JSON Schema
  draft allows, and Avro names with any letters.
- more Protobuf schemas are the same without `normalize`: types can have short or full names, options any order, and a
  descriptor is the same as its source. Of several versions that are the same, a look-up finds the closest spelling.
- a stored text keeps what Confluent's loses or changes, and then has another GUID. In Protobuf: weak imports, groups,
  octal numbers, the quotation marks of bytes, and a nested message before a map. In Avro: the name of a type that is
  nested in a reference. In JSON Schema: `NaN` and `-0.0`. `normalize` rounds no number, and removes no default value
  and no empty namespace.
- a schema is found by its id even if the parameter `subject` names a subject that lacks it. `/schemas/ids/ID/versions`
  lists all versions with the id, not only the last one of each subject.
- lists are complete unless the request has a `limit`. A schema has no `ts`, and `deleted` only if it is true.
- the response is JSON, whatever the client accepts, so that a browser can show it. Confluent's registry answers 406.
- `/v1/metadata/version` has the version of Millstream.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any
from urllib.parse import parse_qs, unquote

import msgspec

from millstream.broker.extensions.schemas import deletion, registration, settings
from millstream.broker.extensions.schemas.records import StoredSchema
from millstream.broker.extensions.schemas.registration import INT_MAX, LATEST, NO_ID, Outcome, requested_schema
from millstream.broker.extensions.schemas.state import RegistryState
from millstream.broker.extensions.schemas.stored_schemas import with_format
from millstream.broker.schemas.errors import (
    INVALID_SCHEMA,
    RegistryError,
    invalid_version,
    not_permitted,
    schema_not_found,
    subject_not_found,
    version_not_found,
)
from millstream.broker.schemas.parsing import supported_types
from millstream.broker.schemas.subjects import (
    DEFAULT_CONTEXT,
    EVERY_CONTEXT,
    context_in_path,
    context_of,
    normalized,
    prefix_of,
    qualified,
    split,
)

# A method of our own, for a user who may only read: a registration that fails unless the subject has the schema.
FIND = "FIND"
_ASSOCIATION_FILTERS = {"resourceType", "associationType", "lifecycle"}


class PlainText(str):
    """A response that is not JSON: the text of a schema."""

    __slots__ = ()


@dataclass(frozen=True, slots=True)
class RegistryRequest:
    """An HTTP request to the registry. `query` is the part behind the question mark."""

    method: str
    path: str
    query: str = ""
    body: bytes = b""

    @property
    def segments(self) -> list[str]:
        """The segments of the URL path, without a leading `/contexts/NAME`."""
        segments = [unquote(each) for each in self.path.split("/") if each]
        return segments[2:] if _has_context(segments) else segments

    @property
    def is_change(self) -> bool:
        """Whether the request may change the registry."""
        is_registration = self.method == "POST" and self.segments[:1] == ["subjects"] and len(self.segments) > 2
        return self.method in ("PUT", "DELETE") or is_registration

    @property
    def is_forced(self) -> bool:
        """Whether the request asks to skip the check of compatibility, or of an empty subject."""
        return parse_qs(self.query, keep_blank_values=True).get("force", [""])[0].lower() == "true"

    @property
    def is_fast(self) -> bool:
        """Whether the response needs no parsing of schemas."""
        return self.method == "GET" and "format=" not in self.query


def answer(
    state: RegistryState, request: RegistryRequest, why_closed: Callable[[str], str] = lambda subject: ""
) -> Outcome:
    """Route a request, and return its response and records. Raises RegistryError.

    `why_closed` says why a subject accepts only imported schemas, or returns ""."""
    if request.method == FIND:
        outcome = answer(state, replace(request, method="POST"))
        if outcome.records:
            raise schema_not_found()
        return outcome
    path = [unquote(each) for each in request.path.split("/") if each]
    parameters = parse_qs(request.query, keep_blank_values=True, errors="replace")
    context = context_in_path(path[1]) if _has_context(path) else None
    segments = request.segments
    call = _Call(state, request, parameters, context, why_closed)
    allowed = _methods(segments)
    if allowed and request.method not in allowed:
        raise RegistryError(405, "HTTP 405 Method Not Allowed")
    match request.method:
        case "GET":
            return Outcome(_get(call, segments))
        case "POST":
            return _post(call, segments)
        case "PUT":
            return _put(call, segments)
        case "DELETE":
            return _delete(call, segments)
    raise call.not_found()


def _methods(segments: list[str]) -> set[str]:
    """The HTTP methods that a path allows. Empty for an unknown path."""
    match segments:
        case []:
            return {"GET", "POST"}
        case ["subjects"] | ["schemas", *_] | ["contexts"]:
            return {"GET"}
        case ["subjects", _]:
            return {"POST", "DELETE"}
        case ["subjects", _, "versions"]:
            return {"GET", "POST"}
        case ["subjects", _, "versions", _]:
            return {"GET", "DELETE"}
        case ["subjects", _, "metadata"] | ["subjects", _, "versions", _, "schema" | "referencedby"]:
            return {"GET"}
        case ["compatibility", "subjects", _, "versions", *rest] if len(rest) < 2:
            return {"POST"}
        case ["config" | "mode", *rest] if len(rest) < 2:
            return {"GET", "PUT", "DELETE"}
        case ["contexts", _]:
            return {"DELETE"}
    return set()


def _has_context(path: list[str]) -> bool:
    return path[:1] == ["contexts"] and len(path) > 2


@dataclass(frozen=True, slots=True)
class _Call:
    """One request to answer, with the registry's state and the parsed query parameters.

    `context` is the schema context (a namespace of subjects and ids) that the request's path chooses, if any."""

    state: RegistryState
    request: RegistryRequest
    parameters: Mapping[str, list[str]]
    context: str | None
    why_closed: Callable[[str], str]

    def parameter(self, name: str, default: str = "") -> str:
        return self.parameters.get(name, [default])[0]

    def flag(self, name: str) -> bool:
        return self.parameter(name).lower() == "true"

    def scope(self, names: list[str]) -> str:
        """The full name of the subject that a config or mode request is about. Without a name, it is the context."""
        name = names[0] if names else ""
        return normalized(name if name.startswith(":.") else prefix_of(self.context or DEFAULT_CONTEXT) + name)

    def subject(self, name: str) -> str:
        """The full name of the subject `name`. If its config has an `alias`, the subject that the alias points to."""
        subject = self.scope([name])
        alias = self.state.configs.get(subject, {}).get("alias") if name else None
        return normalized(qualified(alias, subject)) if alias else subject

    def not_found(self) -> RegistryError:
        return RegistryError(404, f"HTTP 404 Not Found: {self.request.method} {self.request.path} is not served")

    @property
    def body(self) -> Mapping[str, Any]:
        if self.request.body.strip() in (b"", b"null"):
            raise RegistryError(422, "the request must not be null")
        try:
            content = json.loads(self.request.body)
            json.dumps(content, ensure_ascii=False).encode()  # refuses a lone surrogate, which is not valid UTF-8
        except (ValueError, RecursionError) as error:
            raise RegistryError(400, f"the request has no valid JSON: {error}") from None
        if not isinstance(content, dict):
            raise RegistryError(400, "the request must be a JSON object")
        return content

    def schema(self, subject: str) -> StoredSchema:
        """The schema in the body."""
        try:
            return requested_schema(subject, self.body)
        except (KeyError, TypeError, ValueError, AttributeError, OverflowError, msgspec.ValidationError) as error:
            raise RegistryError(400, f"the request has no valid schema: {error!r}") from None

    def page(self, items: Iterable[Any]) -> list[Any]:
        """The part of a list that `offset` and `limit` choose."""
        first, limit = self._number("offset", 0), self._number("limit", -1)
        return list(items)[first : first + limit if limit > 0 else None]

    def _number(self, name: str, default: int) -> int:
        try:
            return max(int(self.parameter(name) or default), default)
        except ValueError:
            raise self.not_found() from None


def _get(call: _Call, segments: list[str]) -> Any:
    state = call.state
    match segments:
        case []:
            return {}
        case ["subjects"]:
            return call.page(_subject_names(call))
        case ["subjects", subject, "metadata"]:
            return described(_with_format(call, _latest_with_metadata(call, call.subject(subject))))
        case ["subjects", subject, "versions"]:
            return call.page(_version_numbers(call, call.subject(subject)))
        case ["subjects", subject, "versions", version]:
            return _described_version(call, _version(call, subject, version))
        case ["subjects", subject, "versions", version, "schema"]:
            return PlainText(_with_format(call, _version(call, subject, version)).text)
        case ["subjects", subject, "versions", version, "referencedby"]:
            schema = _version(call, subject, version, deleted=True)
            referring = registration.referring(state, schema, deleted=call.flag("deleted"))
            return call.page(sorted({each.id for each in referring}))
        case ["schemas"]:
            return _described_schemas(call)
        case ["schemas", "types"]:
            return supported_types()
        case ["schemas", "ids", schema_id, *rest]:
            return _by_id(call, schema_id, rest)
        case ["schemas", "guids", guid]:
            found = next((each for each in state.all_schemas() if each.guid == guid), None)
            if found is None:
                raise schema_not_found(guid)
            return _without_place(described(_with_format(call, found)))
        case ["schemas", "guids", guid, "ids"]:
            ids = {(context_of(each.subject), each.id) for each in state.all_schemas() if each.guid == guid}
            return [{"context": context, "id": schema_id} for context, schema_id in sorted(ids)]
        case ["config", *rest] if len(rest) < 2:
            return settings.get_config(state, call.scope(rest), default_to_global=call.flag("defaultToGlobal"))
        case ["mode", *rest] if len(rest) < 2:
            return settings.get_mode(state, call.scope(rest), default_to_global=call.flag("defaultToGlobal"))
        case ["associations", *_]:
            # Associations are not supported, but serializers ask for them before they use the usual subject name.
            return []
        case ["contexts"]:
            contexts = [DEFAULT_CONTEXT, *sorted(state.contexts)]
            return call.page([each for each in contexts if each.startswith(call.parameter("contextPrefix"))])
    raise call.not_found()


def _post(call: _Call, segments: list[str]) -> Outcome:
    state, normalize = call.state, call.flag("normalize")
    match segments:
        case []:
            return Outcome({})
        case ["subjects", name]:
            subject = call.subject(name)
            found = registration.look_up(state, call.schema(subject), normalize=normalize, deleted=call.flag("deleted"))
            return Outcome(described(_with_format(call, found)))
        case ["subjects", name, "versions"]:
            subject = call.subject(name)
            requested = call.schema(subject)
            force = call.request.is_forced
            outcome = registration.register(state, subject, requested, normalize=normalize, force=force)
            if outcome.records and requested.id == NO_ID and (why := call.why_closed(subject)):
                raise not_permitted(f"Subject {subject} accepts no new schema here: {why}")
            schema: StoredSchema = outcome.response
            # Return the schema in the form in which the client sent it. Clients cache this response for its inherited
            # rules, and Python clients can read Protobuf only as a descriptor, not as text.
            has_format = bool(call.parameter("format"))
            text = _with_format(call, schema).text if has_format else requested.text or schema.text
            response = described(replace(schema, text=text))
            return Outcome({name: each for name, each in response.items() if name != "subject"}, outcome.records)
        case ["compatibility", "subjects", name, "versions", *rest] if len(rest) < 2:
            return Outcome(_compatibility(call, call.subject(name), *rest))
    raise call.not_found()


def _put(call: _Call, segments: list[str]) -> Outcome:
    match segments:
        case ["config", *rest] if len(rest) < 2:
            return settings.set_config(call.state, call.scope(rest), call.body)
        case ["mode", *rest] if len(rest) < 2:
            return settings.set_mode(call.state, call.scope(rest), call.body, force=call.request.is_forced)
    raise call.not_found()


def _delete(call: _Call, segments: list[str]) -> Outcome:
    state, permanent = call.state, call.flag("permanent")
    match segments:
        case ["subjects", name]:
            return deletion.delete_subject(state, call.subject(name), permanent=permanent)
        case ["subjects", name, "versions", version]:
            return deletion.delete_version(state, call.subject(name), _version_number(version), permanent=permanent)
        case ["config", *rest] if len(rest) < 2:
            return settings.delete_config(state, call.scope(rest))
        case ["mode", *rest] if len(rest) < 2:
            return settings.delete_mode(state, call.scope(rest), recursive=call.flag("recursive"))
        case ["contexts", name]:
            return deletion.delete_context(state, context_in_path(name))
    raise call.not_found()


# --- schemas -------------------------------------------------------------------------------------------------------


def described(schema: StoredSchema) -> dict[str, Any]:
    """A schema as the JSON of a response. Even empty metadata and rules are shown: they count in the GUID."""
    fields = {
        "subject": schema.subject,
        "version": schema.version,
        "id": schema.id,
        "guid": schema.guid,
        "schemaType": schema.type,
        "references": [each._asdict() for each in schema.references] or None,
        "metadata": schema.metadata,
        "ruleSet": schema.rule_set,
        "schema": schema.text,
        "deleted": schema.deleted or None,
    }
    return {name: value for name, value in fields.items() if value is not None}


def _described_version(call: _Call, schema: StoredSchema) -> dict[str, Any]:
    """The response for one version or id. It lists no tags, which is right only if `findTags` would find none."""
    text = schema.text
    has_tags = "confluent:tags" in text or ("_meta" in text and "tags" in text)
    if has_tags and any(tag == "*" or (tag and tag in text) for tag in call.parameters.get("findTags", ())):
        raise RegistryError(422, "findTags is not supported: tags in the text of schemas cannot be listed")
    return described(_with_references(call, _with_format(call, schema)))


def _without_place(description: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in description.items() if name not in ("subject", "version", "id")}


def _with_format(call: _Call, schema: StoredSchema) -> StoredSchema:
    name = call.parameter("format").lower()
    return replace(schema, text=with_format(call.state, schema, name)) if name else schema


def _with_references(call: _Call, schema: StoredSchema) -> StoredSchema:
    """With `referenceFormat=qualified`, add the context prefix to the subject of each reference."""
    if call.parameter("referenceFormat") != "qualified":
        return schema
    references = [each._replace(subject=qualified(each.subject, schema.subject)) for each in schema.references]
    return replace(schema, references=tuple(references))


def _has_rule(schema: StoredSchema, kind: str) -> bool:
    """Whether the schema has a rule of the type `kind`. Always true if `kind` is empty."""
    rules = [rule for group in (schema.rule_set or {}).values() if isinstance(group, list) for rule in group]
    return not kind or any(rule.get("type") == kind for rule in rules)


def _version_number(text: str) -> int:
    text = text.strip()
    if text.lower() in ("latest", "-1"):
        return LATEST
    number = _integer(text)
    if number is None or number < 1:
        raise invalid_version(text)
    return number


def _integer(text: str) -> int | None:
    """Parse an id or a version. None if the text is not a number of 32 bits."""
    return int(text) if re.fullmatch(r"[+-]?[0-9]{1,10}", text) and abs(int(text)) <= INT_MAX else None


def _version(call: _Call, name: str, version: str, *, deleted: bool = False) -> StoredSchema:
    """Find one version of a subject. A subject without a context is also found in other contexts."""
    subject, number = call.subject(name), _version_number(version)
    deleted = deleted or call.flag("deleted")
    for full_name in call.state.in_any_context(subject):
        versions = call.state.versions(full_name, deleted=deleted and number != LATEST)
        found = next((each for each in reversed(versions) if number in (LATEST, each.version)), None)
        if found is not None:
            return found
    raise version_not_found(number) if call.state.versions(subject, deleted=deleted) else subject_not_found(subject)


def _subject_names(call: _Call) -> list[str]:
    """A subject counts as deleted if all its versions are."""
    prefix = call.parameter("subjectPrefix", EVERY_CONTEXT if call.context is None else "")
    names = _with_prefix(call, call.state.subjects, prefix)
    if call.flag("deletedOnly"):
        return [name for name in names if not call.state.versions(name)]
    return [name for name in names if call.state.versions(name, deleted=call.flag("deleted"))]


def _with_prefix(call: _Call, subjects: Iterable[str], prefix: str) -> list[str]:
    """The subjects that begin with `prefix`, sorted.

    If `prefix` begins with `:*:`, the rest of it is matched against the subjects of every context."""
    if prefix.startswith(EVERY_CONTEXT):
        return sorted([each for each in subjects if split(each)[1].startswith(prefix.removeprefix(EVERY_CONTEXT))])
    if prefix.startswith(":.") and ":" not in prefix[1:]:  # the beginning of the name of a context
        return sorted([each for each in subjects if each.startswith(prefix)])
    prefix = call.scope([prefix])
    return sorted([each for each in subjects if context_of(each) == context_of(prefix) and each.startswith(prefix)])


def _described_schemas(call: _Call) -> list[dict[str, Any]]:
    """With `aliases`, the prefix also chooses aliases: the subjects that they stand for are listed."""
    state, prefix = call.state, call.parameter("subjectPrefix")
    # No subject has an association, so filters for one leave nothing.
    if call.parameters.keys() & _ASSOCIATION_FILTERS and "NONE" not in call.parameters.get("lifecycle", ()):
        return []
    aliases: dict[str, list[str]] = {}
    for name in _with_prefix(call, state.configs, prefix) if call.flag("aliases") else ():
        if alias := state.configs[name].get("alias"):
            aliases.setdefault(normalized(qualified(alias, name)), []).append(name)
    only_deleted = call.flag("deletedOnly")
    found = []
    for subject in sorted({*_with_prefix(call, state.subjects, prefix), *aliases}):
        versions = state.versions(subject, deleted=only_deleted or call.flag("deleted"))
        versions = [each for each in versions if each.deleted or not only_deleted]
        found += versions[-1:] if call.flag("latestOnly") else versions
    return [
        described(each) | ({"aliases": aliases[each.subject]} if each.subject in aliases else {})
        for each in call.page([each for each in found if _has_rule(each, call.parameter("ruleType"))])
    ]


def _latest_with_metadata(call: _Call, subject: str) -> StoredSchema:
    """The latest version whose metadata has all properties in the parameters `key` and `value`."""
    wanted = dict(zip(call.parameters.get("key", ()), call.parameters.get("value", ()), strict=False))
    versions = call.state.versions(subject, deleted=call.flag("deleted"))
    if not versions:
        raise subject_not_found(subject)
    for schema in reversed(versions):
        if schema.metadata is not None and wanted.items() <= (schema.metadata.get("properties") or {}).items():
            return schema
    raise schema_not_found()


def _version_numbers(call: _Call, subject: str) -> list[int]:
    only_deleted = call.flag("deletedOnly")
    versions = call.state.versions(subject, deleted=only_deleted or call.flag("deleted"))
    if not versions:
        raise subject_not_found(subject)
    if call.flag("deletedAsNegative"):
        every_version = call.state.versions(subject, deleted=True)
        return [-each.version if each.deleted else each.version for each in every_version]
    return [each.version for each in versions if each.deleted or not only_deleted]


def _by_id(call: _Call, text: str, rest: list[str]) -> Any:
    schema_id = _integer(text)
    if schema_id is None:
        raise call.not_found()
    subject = call.subject(call.parameter("subject"))
    found = _with_id(call.state, schema_id, subject)
    if not found:
        raise schema_not_found(None if rest and rest != ["schema"] else schema_id)
    visible = [each for each in found if not each.deleted or call.flag("deleted")]
    match rest:
        case []:
            description = _described_version(call, found[0])
            if call.flag("fetchMaxId"):
                description["maxId"] = call.state.highest_ids[context_of(found[0].subject)]
            del description["id"]
            return description
        case ["schema"]:
            return PlainText(_with_format(call, found[0]).text)
        case ["subjects"]:
            return call.page(dict.fromkeys([each.subject for each in visible]))
        case ["versions"]:
            return call.page([{"subject": each.subject, "version": each.version} for each in visible])
    raise call.not_found()


def _with_id(state: RegistryState, schema_id: int, subject: str) -> list[StoredSchema]:
    """All versions that have this schema id, with the version of `subject` first.

    If `subject` has no context prefix and does not have the id in the default context, other contexts are searched for
    a subject of that name that has it."""
    context, name = split(subject)
    own = state.with_id(context, schema_id)
    if name and not any(each.subject == subject for each in own) and context == DEFAULT_CONTEXT:
        for other in sorted(state.contexts):
            others = state.with_id(other, schema_id)
            if any(each.subject == prefix_of(other) + name for each in others):
                own, subject = others, prefix_of(other) + name
                break
    return sorted(own, key=lambda each: each.subject != subject)


def _compatibility(call: _Call, subject: str, version: str | None = None) -> dict[str, Any]:
    """Check the request's schema for compatibility with `version` of the subject.

    Without `version`, the subject's compatibility level decides which earlier versions are checked."""
    previous = call.state.versions(subject)
    if version is not None:
        number = _version_number(version)
        previous = [each for each in previous if number in (LATEST, each.version)][-1:]
        if not previous and number != LATEST:
            raise version_not_found(number)
    requested, is_verbose = call.schema(subject), call.flag("verbose")
    try:
        messages = registration.check_compatibility(call.state, requested, previous, normalize=call.flag("normalize"))
    except RegistryError as error:
        if not is_verbose or error.code != INVALID_SCHEMA:
            raise
        messages = [str(error)]
    result: dict[str, Any] = {"is_compatible": not messages}
    return {**result, "messages": messages} if is_verbose else result
