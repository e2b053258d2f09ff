"""The kinds of state that a backup, a restore or `recover` leaves out, as their commands list them."""

from __future__ import annotations

from collections.abc import Iterable

from millstream.broker.metadata import (
    CONSUMER_OFFSETS,
    SCHEMAS,
    SHARE_GROUP_STATE,
    TRANSACTION_STATE,
    MetadataImage,
    StateKind,
)

OUTSIDE_THE_DATA = ("configuration files", "certificates")
ONLY_IN_METADATA = (
    StateKind.ACLS,
    StateKind.USERS,
    StateKind.QUOTAS,
    StateKind.TOKENS,
    StateKind.BROKER_SETTINGS,
    "mirrors",
)
_OF_TOPIC = {
    CONSUMER_OFFSETS: StateKind.OFFSETS,
    SHARE_GROUP_STATE: StateKind.JOBS,
    SCHEMAS: StateKind.SCHEMAS,
    TRANSACTION_STATE: "transactions",
}


def left_out_of_backup(image: MetadataImage, lacking: Iterable[str]) -> list[str]:
    """`lacking` names the partitions of `image` that are missing or incomplete."""
    has_objects = any(log.segments for log in image.remote_logs.values())
    return [*_kinds_in(lacking), *(["objects of tiered storage"] if has_objects else []), *OUTSIDE_THE_DATA]


def left_out_of_recovery(topics: Iterable[str], lacking: Iterable[str], *, has_group_settings: bool) -> list[str]:
    """`topics` were found, except for the partitions `lacking`. Nothing shows whether the cluster had other topics."""
    absent = sorted(_OF_TOPIC.keys() - set(topics))
    settings = "settings of topics" if has_group_settings else StateKind.SETTINGS
    return [settings, *ONLY_IN_METADATA, *_kinds_in(lacking), *(f"{_OF_TOPIC[each]} (none found)" for each in absent)]


def _kinds_in(partitions: Iterable[str]) -> list[str]:
    kinds = {_OF_TOPIC.get(name.rpartition("-")[0], StateKind.RECORDS) for name in partitions}
    return [f"some {kind}" for kind in sorted(kinds)]
