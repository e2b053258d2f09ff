"""The topics in which coordinators and the schema registry store their state, and the changes that lose that state."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from enum import Enum, auto

from millstream.broker.text.topic_names import CONSUMER_OFFSETS, SCHEMAS, SHARE_GROUP_STATE, TRANSACTION_STATE

POLICY = "cleanup.policy"
RETENTION = ("retention.ms", "retention.bytes")
TIERING = "remote.storage.enable"
# The settings that `settings_warning` reads.
WATCHED_SETTINGS = (POLICY, *RETENTION, TIERING)

# What each topic stores, for messages.
STATE_OF = {
    CONSUMER_OFFSETS: "the committed offsets of groups",
    TRANSACTION_STATE: "the state of transactions",
    SHARE_GROUP_STATE: "the progress of share groups",
    SCHEMAS: "the registered schemas",
}
# The settings that a topic gets unless a request gives other values. The broker's defaults would delete its state.
# `_schemas` has none, because it may belong to another program.
OWN_DEFAULTS: Mapping[str, Mapping[str, str]] = {
    CONSUMER_OFFSETS: {POLICY: "compact"},
    TRANSACTION_STATE: {POLICY: "compact"},
    # Neither compaction nor retention: the share coordinator itself deletes the records that it no longer needs.
    SHARE_GROUP_STATE: {POLICY: "delete", **dict.fromkeys(RETENTION, "-1")},
}
_AFTER_DELETION = {
    CONSUMER_OFFSETS: (
        "Consumers that start now begin where auto.offset.reset says. "
        f"Former share groups can fail until you delete {SHARE_GROUP_STATE} too"
    ),
    TRANSACTION_STATE: "Transactions that were open never end: see `millstream transactions find-hanging`",
    SHARE_GROUP_STATE: "Stop the workers of each share group, and run `millstream groups reset-offsets`",
    SCHEMAS: "New schemas can get the ids that stored records use",
}


class StateChange(Enum):
    DELETE = auto()
    DELETE_RECORDS = auto()
    ADD_PARTITIONS = auto()


# The changes that are accepted although they do harm. Others are harmless or refused.
_WARNINGS = {
    **{
        (topic, StateChange.DELETE): f"deleting {topic} has also deleted {STATE_OF[topic]}. {result}"
        for topic, result in _AFTER_DELETION.items()
    },
    (SCHEMAS, StateChange.DELETE_RECORDS): (
        f"deleting records of {SCHEMAS} loses their schemas when the registry next loads the topic. "
        f"{_AFTER_DELETION[SCHEMAS]}"
    ),
    (SCHEMAS, StateChange.ADD_PARTITIONS): (
        f"a schema registry does not work while {SCHEMAS} has several partitions. If the topic is empty, delete it"
    ),
}


def warn_of_change(topic: str, change: StateChange, warn: Callable[[str], None]) -> None:
    """Call `warn` if the change harms the state in `topic`, which may be any topic."""
    if warning := _WARNINGS.get((topic, change)):
        warn(warning)


def settings_warning(topic: str, settings: Mapping[str, str]) -> str:
    """What is wrong with the effective settings of a topic in `STATE_OF`. Empty if nothing is."""
    policy = settings.get(POLICY, "")
    expires = "delete" in policy and any(int(settings.get(name, "-1")) >= 0 for name in RETENTION)
    # The updates of a share partition have the same key, and all of them are needed.
    if expires or (topic == SHARE_GROUP_STATE and "compact" in policy):
        safe = OWN_DEFAULTS.get(topic, {POLICY: "compact"})
        options = " ".join(f"--set {name}={value}" for name, value in safe.items())
        return (
            f"{'retention' if expires else 'compaction'} of {topic} will lose {STATE_OF[topic]}. "
            f"To prevent that, run `millstream configs alter topic {topic} {options}`"
        )
    if topic in OWN_DEFAULTS and settings.get(TIERING) == "true":
        return f"{TIERING} has no effect on {topic}, because coordinators read only local segments"
    return ""
