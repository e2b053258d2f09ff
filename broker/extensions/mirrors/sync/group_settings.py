"""Compares and copies the settings of groups, such as the dead letter queue of a share group.

A group is compared if it reads a copied topic, or has not read anything yet. The comparison covers the settings that
were set on the group, and the broker defaults that apply to its type of group.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from copy import copy

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_many_configs, list_configured
from millstream.broker.client.groups import list_groups
from millstream.broker.client.offsets import committed_offsets
from millstream.broker.client.share_groups import share_offsets
from millstream.broker.extensions.mirrors.sync.remarks import Remarks, Skip, name_first
from millstream.broker.extensions.mirrors.sync.setting_rules import (
    Configs,
    Difference,
    Sides,
    copy_settings,
    differences,
    is_own,
    plan,
)
from millstream.broker.operations.mirror_settings import MirrorSettings
from millstream.protocol import ApiKey, ErrorCode, KafkaError
from millstream.protocol.config_numbers import ConfigSource, ResourceType
from millstream.protocol.messages.groups import SHARE_PROTOCOL

KIND = "group setting"
DEFAULT_PACE = "default of groups"
DEAD_LETTER_QUEUE = "errors.deadletterqueue.topic.name"
# The settings that each type of group uses.
PREFIXES = {"consumer": ("consumer.",), "share": ("share.", "errors."), "streams": ("streams.",)}
# The endings of settings that say how often a coordinator works. Different defaults are reported, not copied: each
# broker has defaults that suit it, and Kafka refuses ours.
_PACE = (".heartbeat.interval.ms", ".assignment.interval.ms")
# The error codes of Kafka releases in which groups have no settings.
_WITHOUT_SETTINGS = (ErrorCode.INVALID_REQUEST, ErrorCode.UNSUPPORTED_VERSION)
_WITHOUT_MEMBERS = ("", "empty", "dead")


def copy_group_settings(
    settings: MirrorSettings,
    topics: Collection[str],
    skip: Skip,
    source: Client,
    target: Client,
    *,
    promoted: Collection[str] = (),
) -> None:
    """Copy the settings of groups, and report those that stay different.

    `topics` are those of the source that are copied. A group keeps its settings if it reads one of the target's
    `promoted` topics. Raises ClientError or KafkaError."""
    remarks = Remarks("groups")
    found = list(settings_of_groups(settings, topics, skip, source, target))
    listed = list_groups(target) if found else ()
    active = {each.group_id for each in listed if each.group_state.lower() not in _WITHOUT_MEMBERS}
    differing = {group for group, _, _ in found}
    moved = {
        each.group_id
        for each in listed
        if promoted and each.group_id in differing
        if not topics_of_group(target, each.group_id, each.group_type.lower()).isdisjoint(promoted)
    }
    for group, theirs, ours in found:

        def why_kept(each: Difference, group: str = group, theirs: Configs = theirs, ours: Configs = ours) -> str:
            if group in active:
                return "The group has members at the copy"
            if group in moved:
                return "The group reads a promoted topic"
            # A value set at the source overwrites one set at the target, unless the mirror has a topic prefix. With a
            # prefix, groups of the same name can read different topics on the two sides.
            is_replaced = is_own(theirs, each.setting) and not settings.mirror_topic_prefix
            return "It was set at the copy" if is_own(ours, each.setting) and not is_replaced else ""

        [(_, _, reasons)] = copy_settings(target, ResourceType.GROUP, {group: Sides(theirs, ours, why_kept)}, _never)
        for setting, why in reasons.items():
            remarks.add(KIND, setting, group, why)
        name_missing_dead_letter_queue(remarks, group, theirs, target)
    remarks.report(skip)


def name_missing_dead_letter_queue(remarks: Remarks, group: str, wanted: Configs, target: Client) -> None:
    queue = wanted[DEAD_LETTER_QUEUE].value if DEAD_LETTER_QUEUE in wanted else ""
    if queue and any(each.error_code for each in target.metadata([queue]).topics):
        remarks.add(KIND, DEAD_LETTER_QUEUE, group, f"the cluster of the copy has no topic {queue}")


def _never(setting: str) -> bool:
    return False


def settings_of_groups(
    settings: MirrorSettings, topics: Collection[str], skip: Skip, source: Client, target: Client
) -> Iterator[tuple[str, Configs, Configs]]:
    """Yields each group whose settings must be copied or reported, with its settings at the source and the target.

    Different defaults of heartbeat and assignment intervals are only reported, through `skip`."""
    if not _has_group_settings(source):
        return
    types = {each.group_id: each.group_type.lower() for each in list_groups(source)}
    names = sorted(filter(settings.includes_group, {*types, *_configured(source, skip)}))
    theirs, ours = (_described(client, names, skip) for client in (source, target))
    paces: dict[Difference, list[str]] = {}
    for group, configs in theirs.items():
        here = ours.get(group, {})
        for each in other_paces(types.get(group, ""), configs, here):
            paces.setdefault(each, []).append(group)
        used = settings_that_count(types.get(group, ""), configs, here)
        sides = (
            _for_target({name: configs[name] for name in used if name in configs}, settings, topics),
            {name: here[name] for name in used if name in here},
        )
        has_work = any(plan(*sides, _never, lambda _: "")) or is_own(configs, DEAD_LETTER_QUEUE)
        if has_work and (group not in types or _may_read(source, group, types[group], topics)):
            yield group, *sides
    for each, groups in sorted(paces.items()):
        if any(_may_read(source, group, types[group], topics) for group in groups):
            skip(DEFAULT_PACE, each.setting, f"{each.text}. Each cluster keeps the default that suits its brokers")


def other_paces(group_type: str, source: Configs, target: Configs) -> list[Difference]:
    """The heartbeat and assignment intervals of this group type whose defaults differ between source and target."""
    used = [name for name in source if name.startswith(PREFIXES.get(group_type, ())) and name in target]
    paces = [name for name in used if _is_default_pace(name, source, target)]
    return differences(*({name: side[name] for name in paces} for side in (source, target)))


def _is_default_pace(name: str, *sides: Configs) -> bool:
    origins = {side[name].config_source for side in sides if name in side}
    return name.endswith(_PACE) and origins == {ConfigSource.DEFAULT}


def settings_that_count(group_type: str, *sides: Configs) -> list[str]:
    def counts(name: str) -> bool:
        origins = {side[name].config_source for side in sides if name in side}
        is_used = name.startswith(PREFIXES.get(group_type, ())) or ConfigSource.GROUP in origins
        return is_used and not _is_default_pace(name, *sides)

    return sorted(filter(counts, {name for side in sides for name in side}))


def _has_group_settings(client: Client) -> bool:
    """Whether the cluster has settings of groups. They came with the groups of KIP-848."""
    return {ApiKey.CONSUMER_GROUP_DESCRIBE, ApiKey.DESCRIBE_CONFIGS} <= client.any().api_versions.keys()


def _configured(source: Client, skip: Skip) -> list[str]:
    """The groups that have settings at the source. A group can have settings before it exists."""
    try:
        return list_configured(source, ResourceType.GROUP)
    except KafkaError as error:
        if error.code not in _WITHOUT_SETTINGS:
            skip(
                "group settings",
                "of groups that do not exist yet",
                f"the source does not list them ({error.code.name})",
            )
        return []


def _described(client: Client, names: list[str], skip: Skip) -> dict[str, Configs]:
    if not _has_group_settings(client):
        return {}
    refused: dict[str, KafkaError] = {}
    found = describe_many_configs(client, ResourceType.GROUP, names, refused=refused)
    if hidden := [name for name, error in refused.items() if error.code not in _WITHOUT_SETTINGS]:
        skip("group settings", f"of {name_first(hidden, 'groups')}", f"they cannot be read: {refused[hidden[0]]}")
    return dict(found)


def _for_target(configs: Configs, settings: MirrorSettings, topics: Collection[str]) -> Configs:
    """A group's settings as the target needs them: the dead letter queue has the name of its copy."""
    queue = configs.get(DEAD_LETTER_QUEUE)
    if queue is None or not queue.value or queue.value not in topics:
        return configs
    renamed = copy(queue)
    renamed.value = settings.target_name(queue.value)
    return {**configs, DEAD_LETTER_QUEUE: renamed}


def _may_read(source: Client, group: str, group_type: str, topics: Collection[str]) -> bool:
    try:
        read = topics_of_group(source, group, group_type)
    except KafkaError:
        # Skip the group without a report: copying its offsets fails too, and reports it.
        return False
    return not read or any(topic in topics for topic in read)


def topics_of_group(client: Client, group: str, group_type: str) -> set[str]:
    read = share_offsets(client, group) if group_type == SHARE_PROTOCOL else committed_offsets(client, group)
    return {topic for topic, _ in read}
