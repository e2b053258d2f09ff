"""Builds a request of any API from values by field name, and reads a response of any API."""

import time

from millstream.protocol import ErrorCode
from millstream.protocol.fields import ArrayOf, StructOf
from millstream.protocol.messages import REQUESTS
from millstream.protocol.records import Record, build_batch
from millstream.protocol.schema import Struct

# As the value of a structure or an array: it has one element, which is filled like the request.
ONE = object()


def build(api, values):
    """A field at any depth gets the value of its name, or else keeps its default."""
    request = _struct(REQUESTS[api].__schema__, values)
    request.unknown_tagged_fields = values.get("tags")
    return request


def _struct(schema, values):
    given = [field for field in schema.fields if field.name in values]
    return schema.cls(**{field.name: _value(field.wire, values[field.name], values) for field in given})


def _value(wire, value, values):
    if value is not ONE:
        return value
    if isinstance(wire, ArrayOf):
        return [_value(wire.item, ONE, values)]
    return _struct(wire.schema, values) if isinstance(wire, StructOf) else 0


def batch(value, headers=(), **fields):
    """With the present time, so that retention neither rolls nor deletes a segment."""
    return build_batch([Record(0, int(time.time() * 1000), None, value, headers)], **fields)


def leaves(value, name=""):
    """The name and value of each field of a message, at any depth."""
    if isinstance(value, Struct):
        for field in (*type(value).__slots__, "unknown_tagged_fields"):
            yield from leaves(getattr(value, field), field)
    elif isinstance(value, list | tuple):
        for item in value:
            yield from leaves(item, name)
    else:
        yield name, value


def errors_in(response):
    names = ("error_code", "partition_error_code", "acknowledge_error_code")
    return {ErrorCode(value) for name, value in leaves(response) if name in names and value}


def text_of(message):
    """All fields as `name=value`, each followed by a space."""
    return "".join(f"{name}={as_text(value)} " for name, value in leaves(message))


def as_text(value):
    return bytes(value).decode("latin-1") if isinstance(value, bytes | memoryview) else str(value)
