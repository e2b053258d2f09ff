"""The settings that throttle moves of partitions, and what they return to afterwards. Pure.

As in KIP-73, topic settings list the throttled replicas, and broker settings have the rates. An operator may use the
same settings, so each one that a move changes gets a `Claim`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from millstream.protocol.config_numbers import ResourceType

THROTTLED_REPLICAS = ("leader.replication.throttled.replicas", "follower.replication.throttled.replicas")
THROTTLED_RATES = ("leader.replication.throttled.rate", "follower.replication.throttled.rate")

# The type and name of a resource, and the name of one of its settings.
Setting = tuple[int, str, str]
# The topic and number of a moving partition, the nodes that had its replicas, and those that get one.
Copying = tuple[str, int, Sequence[int], Sequence[int]]


class Claim(NamedTuple):
    """A setting has `value` because of moves. Without them, it would have `former`."""

    value: str
    former: str | None


def throttle_settings(moves: Iterable[Copying], nodes: Iterable[int], bytes_per_second: int) -> dict[Setting, str]:
    """The settings that limit these moves to `bytes_per_second` on each node. Empty without moves."""
    lists: dict[Setting, list[str]] = {}
    for topic, partition, *sides in moves:
        for key, side in zip(THROTTLED_REPLICAS, sides, strict=True):
            for node in side:
                lists.setdefault((ResourceType.TOPIC.value, topic, key), []).append(f"{partition}:{node}")
    rates = [(ResourceType.BROKER.value, str(node), key) for node in nodes for key in THROTTLED_RATES if lists]
    return dict.fromkeys(rates, str(bytes_per_second)) | {each: ",".join(lists[each]) for each in lists}


def claimed(setting: Setting, wanted: str, present: str | None, earlier: Claim | None) -> Claim:
    """The claim of moves that need the value `wanted`. A list keeps its present replicas."""
    if setting[0] == ResourceType.TOPIC:
        replicas = _entries(present) | _entries(wanted)
        wanted = "*" if "*" in replicas else ",".join(replicas)
    return Claim(wanted, present if earlier is None else released(setting, present, earlier))


def released(setting: Setting, present: str | None, claim: Claim) -> str | None:
    """The value of a setting after its moves. What somebody has changed meanwhile stays."""
    if present == claim.value:
        return claim.former
    if setting[0] != ResourceType.TOPIC:
        return present
    added = _entries(claim.value).keys() - _entries(claim.former).keys()
    return ",".join(each for each in _entries(present) if each not in added) or None


def without_partitions(replicas: str, partitions: Collection[int]) -> str | None:
    """A list of throttled replicas without those of these partitions."""
    numbers = set(map(str, partitions))
    kept = [each for each in _entries(replicas) if each.partition(":")[0] not in numbers]
    return replicas if len(kept) == len(_entries(replicas)) else ",".join(kept) or None


def _entries(replicas: str | None) -> dict[str, None]:
    return dict.fromkeys(filter(None, map(str.strip, (replicas or "").split(","))))
