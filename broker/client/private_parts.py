"""Recognises a Millstream broker, and keeps Millstream's additions to the protocol away from other brokers.

API keys and tagged fields from 10000 on are not Kafka's. Other vendors, such as Confluent, use the same numbers with
other meanings. So only a broker that names its release of Millstream is sent ours, or is believed to send ours.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from copy import copy
from functools import cache
from typing import TypeVar

from millstream.protocol import Request, Response, Struct
from millstream.protocol.api_keys import PrivateApiKey
from millstream.protocol.fields import ArrayOf, StructOf
from millstream.protocol.messages.cluster import RELEASE_TAG

FIRST_PRIVATE_TAG = 10_000
_RELEASE = re.compile(rb"\d+\.\d+\.\d+[-+.\w]*")

R = TypeVar("R", bound=Request)


def release_named_in(response: Response) -> str | None:
    """The release of Millstream in a response to ApiVersions or DescribeCluster, if there is one."""
    release = bytes(dict(response.unknown_tagged_fields or ()).get(RELEASE_TAG, b""))
    return release.decode() if _RELEASE.fullmatch(release) else None


def may_be_older_release(api_keys: Collection[int]) -> bool:
    """Whether a broker has the APIs of Millstream before 0.15.0, which names its release only in DescribeCluster."""
    return PrivateApiKey.MIRRORS in api_keys and PrivateApiKey.FORWARD not in api_keys


def without_private_tags(request: R) -> R:
    """Requests have private tags only at their top level."""
    if request.unknown_tagged_fields is None:
        return request
    plain = copy(request)
    plain.unknown_tagged_fields = _kafkas_tags(request.unknown_tagged_fields)
    return plain


def drop_private_tags(part: Struct) -> None:
    """Remove the private tags from a response, or a part of one, at all levels."""
    if part.unknown_tagged_fields is not None:
        part.unknown_tagged_fields = _kafkas_tags(part.unknown_tagged_fields)
    for name in _fields_with_structs(type(part)):
        value = getattr(part, name)
        for inner in [value] if isinstance(value, Struct) else value or ():
            drop_private_tags(inner)


def _kafkas_tags(tags: Iterable[tuple[int, bytes]]) -> list[tuple[int, bytes]] | None:
    return [(tag, value) for tag, value in tags if tag < FIRST_PRIVATE_TAG] or None


@cache
def _fields_with_structs(struct_class: type[Struct]) -> list[str]:
    return [
        field.name
        for field in struct_class.__schema__.fields
        if isinstance(field.wire.item if isinstance(field.wire, ArrayOf) else field.wire, StructOf)
    ]
