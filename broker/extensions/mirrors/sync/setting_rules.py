"""Compares the settings of a topic or group on both sides of a mirror, and copies them.

Every effective difference is either copied or reported. It does not matter whether a value was set on the topic, comes
from the brokers, or is a default. There is no list of the settings that are copied, so a new one cannot be forgotten.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

from millstream.broker.client.client import Client
from millstream.broker.client.configs import Alterations, alter_configs, alter_many_configs
from millstream.protocol import ApiKey, KafkaError
from millstream.protocol.config_numbers import ConfigSource, ResourceType
from millstream.protocol.messages.configs import DescribeConfigsResourceResult

# The described settings of one topic, group or broker, by name.
Configs = Mapping[str, DescribeConfigsResourceResult]

POLICY = "cleanup.policy"
# The settings for which a lower value makes a topic delete records sooner. A negative value means no limit.
KEEPING = ("delete.retention.ms", "max.compaction.lag.ms", "min.compaction.lag.ms", "retention.bytes", "retention.ms")
# Turning it off can delete a topic's remote records, so a mirror never does that.
TIERING = "remote.storage.enable"
# These decide what a topic deletes.
DELETING = (POLICY, *KEEPING)
# This setting is never compared or copied: it selects the storage format, and consumers get the same records either
# way.
FORMAT = "message.format.version"
EXCLUDED = "topic.properties.exclude has it"


class Difference(NamedTuple):
    """A setting with different values in effect on the two sides. None means that a side does not have it."""

    setting: str
    source: str | None
    target: str | None

    @property
    def text(self) -> str:
        source, target = ("unknown" if value is None else value or "empty" for value in (self.source, self.target))
        return f"it is {source} at the source, and {target} at the copy"


def differences(source: Configs, target: Configs) -> list[Difference]:
    """The settings whose values differ. A setting that only one side has counts if it is not at its default there."""
    found = []
    for name in sorted((source.keys() | target.keys()) - {FORMAT}):
        ours, theirs = (side[name].value if name in side else None for side in (source, target))
        if ours is None or theirs is None:
            only = source.get(name) if theirs is None else target[name]
            if only is not None and only.value is not None and only.config_source != ConfigSource.DEFAULT:
                found.append(Difference(name, ours, theirs))
        elif _meaning(ours) != _meaning(theirs):
            found.append(Difference(name, ours, theirs))
    return found


def _meaning(text: str) -> object:
    """A value in a form that can be compared.

    Brokers write numbers and lists in different ways, such as 5.0E-4 and `delete, compact`."""
    for number in (int, float):
        try:
            return number(text)
        except ValueError:
            continue
    return text.lower() if text.lower() in ("true", "false") else {item.strip() for item in text.split(",")}


def is_own(configs: Configs, setting: str) -> bool:
    """Whether the setting was set on the topic or group itself, and is not inherited from the broker."""
    return setting in configs and configs[setting].config_source in (ConfigSource.TOPIC, ConfigSource.GROUP)


def deletes_more(difference: Difference) -> bool:
    """Whether the copy could lose records if it got the value of the source."""
    setting, source, target = difference
    if source is None or target is None:
        return False
    if setting == POLICY:
        return any(policy in source and policy not in target for policy in ("compact", "delete"))
    return setting in KEEPING and _limit(source) < _limit(target)


def _limit(text: str) -> float:
    return int(text) if text.isdecimal() else math.inf


def plan(
    source: Configs, target: Configs, is_excluded: Callable[[str], bool], why_kept: Callable[[Difference], str]
) -> tuple[dict[str, str], dict[str, str]]:
    """Returns the settings to change at the copy, and the reason for each difference that stays, both by name.

    `why_kept` gives the reason why the copy must keep its own value, or "" if the value may be overwritten."""
    found = {each.setting: each for each in differences(source, target)}
    # Also copy settings that are set at the source and only equal the target's default, because that default can
    # change.
    changes = {
        name: config.value
        for name, config in source.items()
        if config.value is not None and is_own(source, name) and name in target and not is_own(target, name)
        if name not in found and name != FORMAT and not is_excluded(name)
    }
    reasons = {}
    for name, difference in found.items():
        if is_excluded(name):
            reasons[name] = f"{difference.text}. {EXCLUDED}"
        elif difference.target is None:
            reasons[name] = "the cluster of the copy does not have it"
        elif difference.source is None:
            reasons[name] = f"it is {difference.target} at the copy, and the source does not have it"
        elif name == TIERING and difference.target.lower() == "true":
            reasons[name] = f"{difference.text}. The copy would lose its records in the object store"
        elif why := why_kept(difference):
            reasons[name] = f"{difference.text}. {why}"
        else:
            changes[name] = difference.source
    return changes, reasons


def set_settings(target: Client, kind: ResourceType, name: str, changes: Mapping[str, str]) -> dict[str, str]:
    """Apply `changes` to a topic or group, and return the reason for each setting that was refused.

    The remaining settings are still applied. Raises ClientError."""
    if not changes:
        return {}
    if ApiKey.INCREMENTAL_ALTER_CONFIGS not in target.any().api_versions:
        return dict.fromkeys(changes, "the cluster of the copy cannot change single settings")
    try:
        alter_configs(target, kind, name, Alterations(set=changes), validate_only=False)
    except KafkaError as error:
        if len(changes) == 1:
            return dict.fromkeys(changes, str(error))
    else:
        return {}
    refusals: dict[str, str] = {}
    # Set `cleanup.policy` last, so that the retention limits are in place before it can delete anything.
    for setting in sorted(changes, key=POLICY.__eq__):
        refusals |= set_settings(target, kind, name, {setting: changes[setting]})
    return refusals


class Sides(NamedTuple):
    """The settings of one topic or group. `why_kept` gives the reason to leave a difference, or else empty text."""

    source: Configs
    target: Configs
    why_kept: Callable[[Difference], str]


def copy_settings(
    target: Client, kind: ResourceType, sides: Mapping[str, Sides], is_excluded: Callable[[str], bool]
) -> Iterator[tuple[str, dict[str, str], dict[str, str]]]:
    """Copy the settings of topics or groups to the target.

    Yields each name, the values that were set, and the reason for each difference that remains, both by setting."""
    plans = {name: plan(each.source, each.target, is_excluded, each.why_kept) for name, each in sides.items()}
    wanted = {name: Alterations(set=changes) for name, (changes, _) in plans.items() if changes}
    can_alter = wanted and ApiKey.INCREMENTAL_ALTER_CONFIGS in target.any().api_versions
    accepted = alter_many_configs(target, kind, wanted) if can_alter else set()
    for name, (changes, reasons) in plans.items():
        refusals = {} if name in accepted else set_settings(target, kind, name, changes)
        for each in differences(sides[name].source, sides[name].target) if refusals else ():
            if each.setting in refusals:
                reasons[each.setting] = f"{each.text}. {refusals[each.setting]}"
        yield name, {setting: value for setting, value in changes.items() if setting not in refusals}, reasons
