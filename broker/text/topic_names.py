"""Rules for topic names, and the names of internal topics."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

CONSUMER_OFFSETS = "__consumer_offsets"
TRANSACTION_STATE = "__transaction_state"
SHARE_GROUP_STATE = "__share_group_state"
CLUSTER_METADATA = "__cluster_metadata"
# The topic of the schema registry. Not an internal topic, because registries outside of the broker use it as well.
SCHEMAS = "_schemas"

INTERNAL_TOPICS = frozenset({CONSUMER_OFFSETS, TRANSACTION_STATE, SHARE_GROUP_STATE})

# A partition directory is named `<topic>-<partition>`. This limit keeps it below 255 bytes, the usual maximum.
TOPIC_NAME_LENGTH_MAX = 249
# How many topic names one error message lists at most. Clients cannot read a message of more than 32,767 bytes.
NAMED_MAX = 20
# How many partitions of internal topics a shortened list has at most.
INTERNAL_NAMED_MAX = 3
# Begins the refusal of a new topic that waits for further brokers. Its error code does not show that a retry helps.
CLUSTER_IS_STARTING = "the cluster is starting"

_LEGAL_NAME = re.compile(r"[a-zA-Z0-9._-]+")


def topic_name_problem(name: str) -> str | None:
    """Why `name` is not a valid topic name, as a sentence. None if it is valid."""
    if not name:
        return "a topic name must not be empty"
    if name in (".", ".."):
        return f"a topic cannot be named '{name}'"
    if len(name) > TOPIC_NAME_LENGTH_MAX:
        return f"a topic name has at most {TOPIC_NAME_LENGTH_MAX} characters, this one has {len(name)}"
    if _LEGAL_NAME.fullmatch(name) is None:
        return f"topic name '{name}' may only use ASCII letters, digits, '.', '_' and '-'"
    return None


def name_some(names: Sequence[str], limit: int = NAMED_MAX) -> str:
    """Join the first names for a message, and add how many were left out.

    Names that begin with that of an internal topic are the first to be left out."""
    if len(names) <= limit:
        return ", ".join(names)
    internal = tuple(INTERNAL_TOPICS)
    named = sorted(names, key=lambda name: name.startswith(internal))[:limit]
    return f"{', '.join(named)} and {len(names) - limit} more"


def name_partitions(names: Sequence[str], limit: int = NAMED_MAX) -> str:
    """Join some partitions for a message, for example "orders-0, payments-0 and 3 more". See `some_partitions`."""
    named = some_partitions(names, limit)
    if len(named) == len(names):
        return ", ".join(named)
    of_users = sum(not is_internal(name.rpartition("-")[0]) for name in named)
    named = named[: of_users + INTERNAL_NAMED_MAX]
    return f"{', '.join(named)} and {len(names) - len(named)} more"


def some_partitions(names: Iterable[str], limit: int) -> list[str]:
    """Choose up to `limit` of these names, such as orders-0, so that they show as many topics of users as possible.

    Partitions of internal topics come last, and only get the places that are left."""
    by_topic: dict[str, list[str]] = {}
    for name in names:
        by_topic.setdefault(name.rpartition("-")[0], []).append(name)
    chosen: list[str] = []
    for internal in (False, True):
        free = limit - len(chosen)
        topics = [partitions for topic, partitions in by_topic.items() if is_internal(topic) is internal][:free]
        places = sorted((rank, index) for index, each in enumerate(topics) for rank in range(min(len(each), free)))
        chosen += [topics[index][rank] for rank, index in sorted(places[:free], key=lambda place: place[1])]
    return chosen


def is_internal(name: str) -> bool:
    return name in INTERNAL_TOPICS


def collision_key(name: str) -> str | None:
    """Return the name with '.' replaced by '_', to detect colliding topics. None if it has neither character.

    Two topics must not have the same key. Kafka refuses `a.b` beside `a_b`, because their metric names are equal.
    """
    if "." in name or "_" in name:
        return name.replace(".", "_")
    return None
