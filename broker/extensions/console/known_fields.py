"""The fields of each form and the parameters of pages, with warnings about those that a script has misspelled.

Most fields have a default, which hides a misspelled name. They are not refused, because a script may send more fields
than a request needs. In the paths, `*` stands for a name.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from millstream.broker.extensions.console.parameters import Parameters, is_checked, is_true

# The limits for the unknown fields that one warning names.
UNKNOWN_FIELDS_MAX, NAME_LENGTH_MAX = 10, 50

Fields = Mapping[str, Sequence[str]]

_FORMATS = ("format", "key_format", "value_format")
_ACL = ("principal", "host", "permission", "operation", "resource", "pattern", "name")
_MESSAGES = (
    "partition", "offset", "time", "since", "before", "count", "as", "find", "find_in", "committed",
    "key_type", "value_type", "fields",
)  # fmt: skip
_CHECK_BOXES = ("is_null", "keeps_empty_key", "as_written", "messages", "keep_number", "internal", "committed")

FORMS: Fields = {
    "topics": ("name", "partitions", "replicas", "settings"),
    "topics/*/partitions": ("partitions",),
    "topics/*/settings": ("name", "value"),
    "topics/*/messages": ("key", "value", "headers", "partition", *_FORMATS, "is_null", "keeps_empty_key"),
    "topics/*/lines": ("lines", "file_name", "key_separator", *_FORMATS, "as_written"),
    "topics/*/copies": ("partition", "offset", "to"),
    "topics/*/duplicate": ("to", "messages"),
    "topics/*/stop-copying": (),
    "topics/*/deletion": ("offsets", "confirm"),
    "topics/*/delete": ("confirm",),
    "nodes/*/settings": ("name", "value", "for"),
    "groups/*/pause": ("paused",),
    "groups/*/redrive": ("letter",),
    "groups/*/forget": ("topic",),
    "groups/*/offsets": ("offsets",),
    "groups/*/delete": ("confirm",),
    "connect/*": ("name", "settings"),
    "connect/*/*": ("action", "task", "settings", "confirm"),
    "schemas": ("subject", "type", "schema"),
    "schemas/*/compatibility": ("level",),
    "schemas/*/delete": ("confirm",),
    "mirrors/*": ("action", "topics", "confirm"),
    "moves": ("replicas", "keep_number", "throttle"),
    "moves/limit": ("throttle",),
    "access/users": ("name", "password"),
    "access/users/delete": ("name", "confirm"),
    "access/acls": (*_ACL, "as_written"),
    "access/acls/delete": _ACL,
    "access/permissions": ("sentence", *_ACL, "as_written"),
    "access/quotas": ("user", "client-id", "ip", "quota", "value"),
}
PAGES: Fields = {
    **dict.fromkeys(("groups", "transactions", "schemas", "access"), ("filter",)),
    "topics": ("filter", "sort", "order", "internal", "skip"),
    "topics/*": _MESSAGES,
    "topics/*/download": (*_MESSAGES, "type"),
    "topics/*/send": ("partition", "offset"),
    "topics/*/deletion": ("before", "partition", "time", "offset"),
    "groups/*/reset": ("to", "topic", "time", "offset"),
    "schemas/*": ("left", "right"),
    "connect/*": ("class",),
    "mirrors/*": ("skip",),
    "mirrors/*/change": ("action", "topics"),
    "moves/plan": ("topic", "replicas", "nodes", "drain"),
    "search": ("q",),
    "access/acl": _ACL,
}


def field_warnings(fields: Fields, path: Sequence[str], given: Parameters) -> Iterator[str]:
    """Sentences about what is probably misspelled in a request. `fields` is `FORMS` or `PAGES`."""
    known = next((names for pattern, names in fields.items() if _matches(pattern.split("/"), path)), ())
    if unknown := [name[:NAME_LENGTH_MAX] for name in given if name and name not in known]:
        advice = f"Use {', '.join(known)}" if known else "This request has no fields"
        yield f"Unknown fields are ignored: {', '.join(unknown[:UNKNOWN_FIELDS_MAX])}. {advice}."
    for name in known:
        if name in _CHECK_BOXES and is_checked(given, name) and not is_true(given, name):
            yield f"The field {name} is neither true nor false, so check the result."
    if "order" in known and given.get("order", "") not in ("", "asc", "desc"):
        yield "The field order is neither asc nor desc, so the order is ascending."


def _matches(pattern: Sequence[str], path: Sequence[str]) -> bool:
    return len(pattern) == len(path) and all(each in ("*", part) for each, part in zip(pattern, path, strict=True))
