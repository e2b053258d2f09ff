"""The fields and the permission of each form, and the parameters of pages. In the paths, `*` stands for a name.

Most fields have a default, which would hide a misspelled name. So a change with an unknown field is refused. A page
with an unknown parameter gets a warning, because other programs add parameters to links.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import TypeVar

from millstream.broker.extensions.admin.admin_port import MESSAGE_BYTES_MAX
from millstream.broker.extensions.console.gateway.permissions import (
    ALTER_CLUSTER_SETTINGS,
    ALTER_GROUP_SETTINGS,
    ALTER_TOPIC,
    ALTER_TOPIC_SETTINGS,
    DELETE_RECORDS,
    DELETE_TOPIC,
    DESCRIBE_GROUP_SETTINGS,
    DESCRIBE_TOPIC_SETTINGS,
)
from millstream.broker.extensions.console.parameters import Parameters
from millstream.broker.extensions.console.rendering.layout import SHOWN
from millstream.broker.metadata import SCHEMAS
from millstream.broker.network.http import HttpError
from millstream.broker.security import (
    ALTER_CLUSTER,
    CLUSTER_NAME,
    DELETE_GROUP,
    READ_GROUP,
    READ_TOPIC,
    WRITE_TOPIC,
    Permission,
    Resource,
)
from millstream.protocol import ApiKey

# The limits for the unknown fields that one message names.
UNKNOWN_FIELDS_MAX, NAME_LENGTH_MAX = 10, 50
# The limit of most fields, in characters. Kafka's protocol has no longer strings.
TEXT_MAX = 2**15 - 1
# The limit of fields with many entries, which are parsed on the event loop.
LIST_MAX = 1_000_000

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class FormRules:
    """What a change needs and accepts.

    `permission` is checked before the form is parsed. It is for the resource `on`, or else for the one that the path
    names, and None if only the form names the resource. `limits` has the fields that may exceed `TEXT_MAX`."""

    permission: Permission | None
    fields: Sequence[str]
    limits: Mapping[str, int] = field(default_factory=dict)
    on: str = ""
    # The request that the audit log names for a denial.
    api: ApiKey = ApiKey.METADATA

    def resource_name(self, path: Sequence[str]) -> str:
        is_cluster = self.permission is None or self.permission.resource is Resource.CLUSTER
        return self.on or (CLUSTER_NAME if is_cluster else path[1])

    def check(self, name: str, text: str) -> None:
        """Raises HttpError if the form has no such field, or if `text` does not fit it."""
        limit = self.limits.get(name, TEXT_MAX)
        if name not in (*self.fields, SHOWN):
            problem = f"the field {name} is unknown. {_advice(self.fields)}"
        elif len(text) > limit:
            problem = f"the field {name} has more than {limit:,} characters"
        else:
            return
        raise HttpError(HTTPStatus.BAD_REQUEST, f"nothing has changed, because {problem}")


_FORMATS = ("format", "key_format", "value_format")
_ACL = ("principal", "host", "permission", "operation", "resource", "pattern", "name")
_MESSAGES = (
    "partition", "offset", "time", "until", "since", "before", "count", "as", "find", "find_in", "committed",
    "key", "key_type", "value_type", "fields",
)  # fmt: skip

FORMS = {
    "topics": FormRules(None, ("name", "partitions", "replicas", "retention", "settings")),
    "topics/*/partitions": FormRules(ALTER_TOPIC, ("partitions", "confirm"), api=ApiKey.CREATE_PARTITIONS),
    "topics/*/settings": FormRules(ALTER_TOPIC_SETTINGS, ("name", "value"), api=ApiKey.INCREMENTAL_ALTER_CONFIGS),
    "topics/*/messages": FormRules(
        WRITE_TOPIC,
        ("key", "value", "headers", "partition", "partitioner", *_FORMATS, "avro_json", "is_null", "keeps_empty_key"),
        {"key": MESSAGE_BYTES_MAX, "value": MESSAGE_BYTES_MAX, "headers": LIST_MAX},
        api=ApiKey.PRODUCE,
    ),
    "topics/*/lines": FormRules(
        WRITE_TOPIC,
        ("lines", "file_name", "layout", "key_separator", "partitioner", *_FORMATS, "as_written"),
        {"lines": MESSAGE_BYTES_MAX},
        api=ApiKey.PRODUCE,
    ),
    "topics/*/copies": FormRules(READ_TOPIC, ("partition", "offset", "to", "partitioner"), api=ApiKey.FETCH),
    "topics/*/duplicate": FormRules(DESCRIBE_TOPIC_SETTINGS, ("to", "messages")),
    "topics/*/stop-copying": FormRules(WRITE_TOPIC, ()),
    "topics/*/deletion": FormRules(
        DELETE_RECORDS, ("offsets", "confirm"), {"offsets": LIST_MAX}, api=ApiKey.DELETE_RECORDS
    ),
    "topics/*/erasure": FormRules(WRITE_TOPIC, ("key", "key_type", "skip_unclear", "confirm"), api=ApiKey.PRODUCE),
    "topics/*/delete": FormRules(DELETE_TOPIC, ("confirm",), api=ApiKey.DELETE_TOPICS),
    "nodes/*/settings": FormRules(
        ALTER_CLUSTER_SETTINGS, ("name", "value", "for"), api=ApiKey.INCREMENTAL_ALTER_CONFIGS
    ),
    "groups/*/pause": FormRules(ALTER_GROUP_SETTINGS, ("paused",), api=ApiKey.INCREMENTAL_ALTER_CONFIGS),
    "groups/*/redrive": FormRules(DESCRIBE_GROUP_SETTINGS, ("letter", "count")),
    "groups/*/forget": FormRules(DELETE_GROUP, ("topic",), api=ApiKey.OFFSET_DELETE),
    "groups/*/offsets": FormRules(READ_GROUP, ("offsets",), {"offsets": LIST_MAX}, api=ApiKey.OFFSET_COMMIT),
    "groups/*/delete": FormRules(DELETE_GROUP, ("confirm",), api=ApiKey.DELETE_GROUPS),
    "transactions/abort": FormRules(None, ("topic", "partition", "start_offset")),
    "connect/*": FormRules(ALTER_CLUSTER, ("name", "settings"), {"settings": LIST_MAX}),
    "connect/*/*": FormRules(ALTER_CLUSTER, ("action", "task", "settings", "confirm"), {"settings": LIST_MAX}),
    "schemas": FormRules(
        READ_TOPIC, ("subject", "type", "schema", "references_of"), {"schema": MESSAGE_BYTES_MAX}, on=SCHEMAS
    ),
    "schemas/*/compatibility": FormRules(ALTER_TOPIC, ("level",), on=SCHEMAS),
    "schemas/*/delete": FormRules(DELETE_TOPIC, ("confirm",), on=SCHEMAS),
    "mirrors/*": FormRules(ALTER_CLUSTER, ("action", "topics", "confirm")),
    "moves": FormRules(
        ALTER_CLUSTER,
        ("replicas", "keep_number", "throttle"),
        {"replicas": LIST_MAX},
        api=ApiKey.ALTER_PARTITION_REASSIGNMENTS,
    ),
    "moves/limit": FormRules(ALTER_CLUSTER, ("throttle",)),
    "access/users": FormRules(
        ALTER_CLUSTER, ("name", "password", "as_written"), api=ApiKey.ALTER_USER_SCRAM_CREDENTIALS
    ),
    "access/users/delete": FormRules(ALTER_CLUSTER, ("name", "confirm"), api=ApiKey.ALTER_USER_SCRAM_CREDENTIALS),
    "access/acls": FormRules(ALTER_CLUSTER, (*_ACL, "as_written"), api=ApiKey.CREATE_ACLS),
    "access/acls/delete": FormRules(ALTER_CLUSTER, _ACL, api=ApiKey.DELETE_ACLS),
    "access/permissions": FormRules(ALTER_CLUSTER, ("sentence", *_ACL, "as_written"), api=ApiKey.CREATE_ACLS),
    "access/quotas": FormRules(
        ALTER_CLUSTER_SETTINGS,
        ("user", "client-id", "ip", "quota", "value", "as_written"),
        api=ApiKey.ALTER_CLIENT_QUOTAS,
    ),
}
PAGES: Mapping[str, Sequence[str]] = {
    **dict.fromkeys(("groups", "transactions", "schemas", "access"), ("filter",)),
    "topics": ("filter", "sort", "order", "internal", "skip"),
    "topics/*": _MESSAGES,
    "topics/*/download": (*_MESSAGES, "type", "without"),
    "topics/*/send": ("partition", "offset"),
    "topics/*/deletion": ("before", "partition", "time", "offset"),
    "topics/*/erasure": ("key", "key_type", "skip_unclear", "partition", "offset"),
    "groups/*/reset": ("to", "topic", "time", "offset"),
    "clients": ("topic", "user", "client-id", "ip", "nodes", "sort"),
    "schemas/*": ("left", "right"),
    "connect/*": ("class",),
    "mirrors/*": ("skip",),
    "mirrors/*/change": ("action", "topics"),
    "moves/plan": ("topic", "replicas", "nodes", "drain"),
    "search": ("q",),
    "access/acl": _ACL,
}


def form_rules(path: Sequence[str]) -> FormRules:
    """Raises HttpError if the path has no form."""
    rules = _entry(FORMS, path)
    if rules is None:
        raise HttpError(HTTPStatus.NOT_FOUND, "nothing can be changed here")
    return rules


def parameter_warnings(path: Sequence[str], given: Parameters) -> Iterator[str]:
    """Sentences about what is probably misspelled in the address of a page."""
    known = _entry(PAGES, path) or ()
    if unknown := [name[:NAME_LENGTH_MAX] for name in given if name and name not in known]:
        yield f"Unknown fields are ignored: {', '.join(unknown[:UNKNOWN_FIELDS_MAX])}. {_advice(known)}."
    if "order" in known and given.get("order", "") not in ("", "asc", "desc"):
        yield "The field order is neither asc nor desc, so the order is ascending."


def _advice(known: Sequence[str]) -> str:
    return f"Use {', '.join(known)}" if known else "This request has no fields"


def _entry(table: Mapping[str, T], path: Sequence[str]) -> T | None:
    return next((entry for pattern, entry in table.items() if _matches(pattern.split("/"), path)), None)


def _matches(pattern: Sequence[str], path: Sequence[str]) -> bool:
    return len(pattern) == len(path) and all(each in ("*", part) for each, part in zip(pattern, path, strict=True))
