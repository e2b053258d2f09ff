"""Builds the response to a request that fails as a whole, for any API.

Kafka has errors at three places: for the whole response, for each element of the request, or for each partition.
"""

from __future__ import annotations

from typing import Any

from millstream.broker.network import Api
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode
from millstream.protocol.fields import ArrayOf, Schema, StructOf
from millstream.protocol.schema import Struct

ERROR_FIELDS = ("error_code", "partition_error_code")
# The fields that identify an element of a request or response, such as a topic or a partition. Each inner tuple has the
# different names that Kafka's messages use for such a field.
TEXTS = (
    ("name", "topic", "group_id", "key", "transactional_id", "user", "feature"),
    ("resource_name",),
    ("member_id",),
)
NUMBERS = (("partition_index", "index", "partition", "partition_id"), ("topic_id",), ("resource_type",))


def refusal(api: Api, request: Any, error: ErrorCode, version: int) -> Any:
    """The response that reports `error` for everything in `request`."""
    response = api.response()
    if api.key is ApiKey.FETCH:
        # In Fetch, the top-level error code is only for session errors, so set the error in each partition.
        _refuse_elements(response, request, error, version)
    else:
        _refuse(response, request, error, version)
    return response


def _refuse(answer: Struct, asked: object, error: ErrorCode, version: int) -> None:
    """Set the error in `answer`, or in its elements if it has no error of its own."""
    own = next((name for name in ERROR_FIELDS if name in _fields(type(answer), version)), None)
    if own is not None:
        setattr(answer, own, error)
    else:
        _refuse_elements(answer, asked, error, version)


def _refuse_elements(answer: Struct, asked: object, error: ErrorCode, version: int) -> None:
    """Fill the list in `answer` that reports errors: one element for each element that was asked for."""
    for name, element in _fields(type(answer), version).items():
        if element is not None and _reports_errors(element, version):
            setattr(answer, name, [_refused(element, each, error, version) for each in _elements(asked)])
            return


def _refused(kind: type[Any], asked: object, error: ErrorCode, version: int) -> Any:
    """An element of a response, with the same name or index as the one that was asked for."""
    answer = kind()
    for names in (*TEXTS, *NUMBERS):
        own = next((name for name in names if name in kind.__slots__), None)
        value: object = None
        if isinstance(asked, Struct):
            value = next((getattr(asked, name) for name in names if hasattr(asked, name)), None)
        elif names == (TEXTS if isinstance(asked, str) else NUMBERS)[0]:
            value = asked  # the request lists plain names or partition indexes, not structs
        if own is not None and value is not None:
            setattr(answer, own, value)
    if hasattr(answer, "records"):
        answer.records = b""  # clients expect an empty batch, not null
    _refuse(answer, asked, error, version)
    return answer


def _elements(asked: object) -> list[Any]:
    """The first list of a request that is not empty."""
    if not isinstance(asked, Struct):
        return []
    values = (getattr(asked, name) for name in type(asked).__slots__)
    return next((value for value in values if isinstance(value, list) and value), [])


def _reports_errors(kind: type[Any], version: int) -> bool:
    fields = _fields(kind, version)
    return any(name in fields for name in ERROR_FIELDS) or any(
        element is not None and _reports_errors(element, version) for element in fields.values()
    )


def _fields(kind: type[Any], version: int) -> dict[str, type[Any] | None]:
    """The fields of a message in this version. For a list of structs, the value is the type of its elements."""
    schema: Schema = kind.__schema__
    return {
        field.name: field.wire.item.schema.cls
        if isinstance(field.wire, ArrayOf) and isinstance(field.wire.item, StructOf)
        else None
        for field in schema.fields
        if field.in_version(version)
    }
