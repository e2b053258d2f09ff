"""The parameters of the console's addresses. Empty ones are ignored, as a form sends all of its fields.

The functions that read them raise HttpError if a parameter is wrong."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import replace
from http import HTTPStatus
from operator import attrgetter
from typing import Annotated, TypeVar

import msgspec

from millstream.broker.extensions.console.cluster.cluster_views import SORT_KEYS, TopicQuery
from millstream.broker.extensions.console.messages.chosen_fields import FIELDS_MAX
from millstream.broker.extensions.console.messages.condition import Condition, Place
from millstream.broker.extensions.console.messages.contents import CHOICES, Format
from millstream.broker.extensions.console.messages.messages import COUNT_DEFAULT, MESSAGES_MAX, MessageQuery
from millstream.broker.extensions.console.messages.positions import Bookmark, parse_positions
from millstream.broker.network.http import HttpError
from millstream.broker.operations.partitioners import Partitioner
from millstream.broker.schemas.values.exact_key import ExactKey
from millstream.broker.text.amounts import relative_time_ms
from millstream.broker.text.number_types import NumberType
from millstream.broker.text.times import check_milliseconds, iso_milliseconds

OFFSET_MAX = 2**63 - 1
# The largest replication factor and number of partitions that fit into the fields of a request.
INT16_MAX, INT32_MAX = 2**15 - 1, 2**31 - 1
_OFF = ("", "false", "0", "no", "off")
_ON = ("true", "1", "yes", "on")
_HOLE = re.compile(r"(\d{1,9}):(\d{1,18})-(\d{1,18})", re.ASCII)

Parameters = Mapping[str, str]
Choice = TypeVar("Choice", bound=str)
T = TypeVar("T")
# The number of a partition or node, and an offset, in a field with JSON.
Index = Annotated[int, msgspec.Meta(ge=0, le=INT32_MAX)]
Offset = Annotated[int, msgspec.Meta(ge=0, le=OFFSET_MAX)]


def topic_query(parameters: Parameters) -> TopicQuery:
    return TopicQuery(
        parameters.get("filter", ""),
        one_of(parameters, "sort", SORT_KEYS, SORT_KEYS[0]),
        parameters.get("order") == "desc",
        is_checked(parameters, "internal"),
        whole_number(parameters, "skip") or 0,
    )


def message_query(parameters: Parameters) -> MessageQuery:
    key_type, value_type = _number_type(parameters, "key_type"), _number_type(parameters, "value_type")
    shown_as = one_of(parameters, "as", CHOICES, Format.AUTO)
    return MessageQuery(
        partition=whole_number(parameters, "partition"),
        offset=whole_number(parameters, "offset"),
        time_ms=milliseconds(parameters, "time"),
        until_ms=milliseconds(parameters, "until"),
        since=_positions(parameters, "since"),
        before=_positions(parameters, "before"),
        count=min(max(whole_number(parameters, "count") or COUNT_DEFAULT, 1), MESSAGES_MAX),
        format=shown_as,
        condition=_condition(parameters, key_type, value_type, shown_as),
        is_committed_only=is_checked(parameters, "committed"),
        key_type=key_type,
        value_type=value_type,
        fields=_field_paths(parameters),
    )


def download_query(parameters: Parameters) -> MessageQuery:
    """An import would commit aborted messages, so a download only has them if `committed` is turned off."""
    is_committed_only = is_checked(parameters, "committed") or not parameters.get("committed")
    return replace(message_query(parameters), is_download=True, is_committed_only=is_committed_only)


def holes_of(parameters: Parameters) -> dict[int, list[range]]:
    """The offsets that a download leaves out, by partition and in their order."""
    holes: dict[int, list[range]] = {}
    for text in filter(None, parameters.get("without", "").split(",")):
        if (hole := _HOLE.fullmatch(text)) is None:
            raise HttpError(HTTPStatus.BAD_REQUEST, "without must look like 0:10-19,1:5-7")
        holes.setdefault(int(hole[1]), []).append(range(int(hole[2]), int(hole[3]) + 1))
    return {partition: sorted(filter(None, ranges), key=attrgetter("start")) for partition, ranges in holes.items()}


def bookmark_of(text: str) -> Bookmark | None:
    try:
        return Bookmark.parse(text) if text else None
    except ValueError:
        raise HttpError(HTTPStatus.BAD_REQUEST, "bookmark must be the id of an event") from None


def _condition(
    parameters: Parameters, key_type: NumberType | None, value_type: NumberType | None, shown_as: Format
) -> Condition | None:
    text, key_text = parameters.get("find", ""), parameters.get("key", "")
    place = one_of(parameters, "find_in", [*Place, "exact_key"], Place.ANYWHERE.value)
    if place == "exact_key":
        if text and key_text:
            raise HttpError(HTTPStatus.BAD_REQUEST, "use either key or find_in=exact_key")
        text, key_text, place = "", key_text or text, Place.ANYWHERE
    try:
        key = ExactKey(key_text, key_type) if key_text else None
    except ValueError as error:
        raise HttpError(HTTPStatus.BAD_REQUEST, f"the key to find {error}") from None
    return Condition(text, Place(place), key, key_text, key_type, value_type, shown_as) if text or key else None


def _number_type(parameters: Parameters, name: str) -> NumberType | None:
    return one_of(parameters, name, list(NumberType)) if parameters.get(name) else None


def chosen_partitioner(parameters: Parameters) -> Partitioner | None:
    return one_of(parameters, "partitioner", list(Partitioner)) if parameters.get("partitioner") else None


def _field_paths(parameters: Parameters) -> tuple[str, ...]:
    paths = tuple(dict.fromkeys(filter(None, map(str.strip, parameters.get("fields", "").split(",")))))
    if len(paths) > FIELDS_MAX:
        raise HttpError(HTTPStatus.BAD_REQUEST, f"fields can name up to {FIELDS_MAX} fields")
    return paths


def is_checked(parameters: Parameters, name: str) -> bool:
    """Whether a check box is on. A browser omits one that is off, but a script may send a word. Raises HttpError."""
    word = parameters.get(name, "").lower()
    if word not in (*_ON, *_OFF):
        raise HttpError(HTTPStatus.BAD_REQUEST, f"the field {name} is neither true nor false")
    return word in _ON


def whole_number(parameters: Parameters, name: str, most: int = OFFSET_MAX) -> int | None:
    text = parameters.get(name, "").strip()
    if not text:
        return None
    if not (text.isascii() and text.isdigit() and len(text) < 20 and int(text) <= most):
        raise HttpError(HTTPStatus.BAD_REQUEST, f"{name} must be a whole number up to {most}")
    return int(text)


def milliseconds(parameters: Parameters, name: str) -> int | None:
    """A time such as 2026-01-31T12:00, in UTC unless it names a zone, or -5m, or milliseconds since 1970."""
    text = parameters.get(name, "").strip()
    if not text:
        return None
    if (time_ms := relative_time_ms(text)) is not None:
        return time_ms
    try:
        if text.isdecimal() and len(text) != len("20260131"):
            return check_milliseconds(int(text))
        return iso_milliseconds(text)
    except ValueError as error:
        sentence = f"{name} must look like 2026-01-31T12:00 or -5m, or be in milliseconds since 1970: {text} {error}"
        raise HttpError(HTTPStatus.BAD_REQUEST, sentence) from None


def unused_field(parameters: Parameters, select: str, chosen: str, choices: Mapping[Choice, str]) -> str | None:
    """An error message if the form's field `time` or `offset` is filled in, but would be ignored. Otherwise None.

    Each of the two fields is only used if `chosen` is its name. `select` is the name of the drop-down list in which the
    user chose, and `choices` has the labels of its options."""
    texts = {str(choice): text for choice, text in choices.items()}
    for name in ("time", "offset"):
        if name != chosen and parameters.get(name, "").strip():
            return (
                f'the {name} is filled in, but "{texts[chosen]}" is chosen, which does not use it. '
                f'Choose "{texts[name]}" ({select}={name}), or leave the {name} empty'
            )
    return None


def pairs_of(parameters: Parameters, name: str, separator: str) -> list[tuple[str, str]]:
    """Parse a form field with a key, `separator` and a value in each line. Spaces are kept."""
    pairs = []
    for line in re.split(r"\r?\n", parameters.get(name, "")):
        key, found, value = line.partition(separator)
        if found:
            pairs.append((key, value))
        elif line.strip():
            example = "name: value" if separator == ":" else "retention.ms=1000"
            problem = f"a line of {name} has no {separator!r}: {line.strip()[:80]}. Write it like {example}"
            raise HttpError(HTTPStatus.BAD_REQUEST, problem)
    return pairs


def headers_of(parameters: Parameters) -> list[tuple[str, str]]:
    """Parse the form field `headers`, which has one `name: value` per line.

    One space after the colon is dropped. All other spaces are part of the name or value."""
    return [(name, value.removeprefix(" ")) for name, value in pairs_of(parameters, "headers", ":")]


def _positions(parameters: Parameters, name: str) -> dict[int, int]:
    """Offsets by partition, such as 0:120,1:99."""
    try:
        return parse_positions(parameters.get(name, ""))
    except ValueError:
        raise HttpError(
            HTTPStatus.BAD_REQUEST, f"{name} must look like 0:120,1:99, with partitions and offsets"
        ) from None


def one_of(parameters: Parameters, name: str, choices: Collection[Choice], default: Choice | None = None) -> Choice:
    """The value of a parameter that allows only `choices`. Without a `default`, it is required."""
    for choice in choices:
        if choice == (parameters.get(name) or default):
            return choice
    raise HttpError(HTTPStatus.BAD_REQUEST, f"{name} must be one of {', '.join(choices)}")


def json_field(parameters: Parameters, name: str, kind: type[T], example: str) -> T:
    try:
        return msgspec.json.decode(parameters.get(name, ""), type=kind)
    except msgspec.DecodeError as error:
        raise HttpError(HTTPStatus.BAD_REQUEST, f"{name} must look like {example}: {error}") from None
