"""Copies the number of partitions and the settings of topics.

`setting_rules.py` finds the differences. A setting that was removed at the source is also removed from the copy. There
are two exceptions: the copy's value was changed on this cluster, or this node has restarted since the source had the
setting. An operator may then have set it on purpose, so it is only reported. The cleanup policy and the settings for
retention and compaction always get the source's value.

A setting counts as removed when the source has shown its default for some time (`absences.py`). A response that lacks
the setting or the topic does not count as a removal.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from functools import partial

from millstream.broker.client.client import Client
from millstream.broker.client.configs import Alterations, alter_configs, describe_topics_configs
from millstream.broker.client.topics import add_partitions
from millstream.broker.extensions.mirrors.sync.context import MirrorRun
from millstream.broker.extensions.mirrors.sync.remarks import Remarks, name_first
from millstream.broker.extensions.mirrors.sync.setting_rules import (
    DELETING,
    FORMAT,
    TIERING,
    Configs,
    Difference,
    Sides,
    copy_settings,
    is_own,
)
from millstream.broker.extensions.mirrors.sync.steps import on_both
from millstream.broker.metadata import StateKind
from millstream.protocol import ApiKey, KafkaError
from millstream.protocol.config_numbers import ResourceType

KEEPS = "the copy keeps all records. To change that, set retention.ms here"
OLD_FORMATS = ("0.8", "0.9", "0.10")
ONLY_HERE = (
    "It is set here, and not at the source. If it was removed there, remove it here (millstream configs alter "
    "--delete). If it was set here, leave it"
)


async def sync_partitions(run: MirrorRun) -> None:
    """Add partitions to each copy that has fewer than its source topic.

    The leaders of the new partitions then copy their records from the first offset on."""
    missing = {}
    for name in run.topics(StateKind.SETTINGS):
        found = run.source_topics.get(name)
        if found is not None and len(found.partitions) > len(run.image.topics_by_name[name].partitions):
            missing[name] = len(found.partitions)
    if missing:
        await on_both(run, partial(_add_partitions, run, missing))


def _add_partitions(run: MirrorRun, missing: Mapping[str, int], source: Client, own: Client) -> None:
    for name, count in missing.items():
        try:
            add_partitions(own, name, count)
        except KafkaError as error:
            run.skip("partitions", name, f"the source has {count}: {error}")


async def sync_topic_settings(run: MirrorRun) -> None:
    """Give the copies the settings that are in effect at the source."""
    if names := run.topics(StateKind.SETTINGS):
        await on_both(run, partial(_copy_settings, run, names))


def _copy_settings(run: MirrorRun, names: list[str], source: Client, own: Client) -> None:
    if ApiKey.DESCRIBE_CONFIGS not in source.any().api_versions:
        run.skip("topic settings", f"of {name_first(names)}", f"the source does not show settings, so {KEEPS}")
        return
    refused: dict[str, KafkaError] = {}
    described = describe_topics_configs(source, list(map(run.settings.source_name, names)), refused=refused)
    _SettingsCopier(run, own).copy_all({run.settings.target_name(name): configs for name, configs in described.items()})
    if refused:
        codes = sorted({error.code.name for error in refused.values()})
        why = f"the source refuses to show them ({', '.join(codes)}), so {KEEPS}"
        run.skip("topic settings", f"of {name_first(list(refused))}", why)


class _SettingsCopier:
    def __init__(self, run: MirrorRun, own: Client) -> None:
        self._run, self._own = run, own
        self._remarks = Remarks()

    def copy_all(self, described: Mapping[str, Configs]) -> None:
        """Copy the settings of all topics.

        `described` maps the name of each copy to the settings of its source topic."""
        run = self._run
        former = run.source.topic_settings
        absent = {
            (name, setting)
            for name, configs in described.items()
            for setting in former.get(name, ())
            if setting in configs and not is_own(configs, setting)
        }
        gone = run.source.absent_settings.gone(absent, run.settings.mirror_metadata_refresh_interval_ms)
        changed = set()
        for name, configs in described.items():
            if self._remove(name, configs, [each for each in former.get(name, ()) if (name, each) in gone]):
                changed.add(name)
        in_effect = self._in_effect(described, changed)
        sides = {name: self._sides(name, described[name], here) for name, here in in_effect.items()}
        for name, copied, reasons in copy_settings(self._own, ResourceType.TOPIC, sides, run.settings.excludes_setting):
            self._note(name, described[name], copied, reasons)
        self._remarks.report(run.skip)

    def _remove(self, name: str, configs: Configs, gone: Collection[str]) -> bool:
        """Remove from the copy `name` the settings in `gone`, which were removed at the source.

        A setting stays if its value was changed on this cluster, or if it decides what the topic deletes. Returns
        whether there was a setting to remove."""
        run = self._run
        known, former = run.image.topic_configs(name), run.source.topic_settings.get(name, {})
        removed = [each for each in gone if each not in (*DELETING, TIERING) and known.get(each) == former[each]]
        if removed:
            try:
                alter_configs(self._own, ResourceType.TOPIC, name, Alterations(delete=removed), validate_only=False)
            except KafkaError as error:
                run.skip("setting", f"{', '.join(removed)} of {name}", str(error))
        set_there = {
            setting: config.value or ""
            for setting, config in configs.items()
            if is_own(configs, setting) and not run.settings.excludes_setting(setting)
        }
        run.source.topic_settings[name] = {each: former[each] for each in former if each not in gone} | set_there
        return bool(removed)

    def _in_effect(self, names: Collection[str], changed: Collection[str]) -> dict[str, Configs]:
        """The effective settings of each copy in `names`.

        Topics with identical overrides have the same effective settings, so DescribeConfigs asks for only one of them.
        It asks for every topic in `changed`, because the metadata image may not show their new overrides yet."""
        image = self._run.image
        examples: dict[object, str] = {}
        alike = {
            name: examples.setdefault(name if name in changed else frozenset(image.topic_configs(name).items()), name)
            for name in names
        }
        described = describe_topics_configs(self._own, list(examples.values()))
        return {name: described[example] for name, example in alike.items() if example in described}

    def _sides(self, name: str, there: Configs, here: Configs) -> Sides:
        run, inherited = self._run, self._run.source.inherited_settings.get(name, {})

        def why_kept(each: Difference) -> str:
            if is_own(there, each.setting):
                return ""
            if each.setting in run.source.topic_settings[name]:
                return "It was removed at the source just now, and the copy follows soon"
            is_mirrors = each.setting in DELETING or inherited.get(each.setting) == each.target
            return ONLY_HERE if is_own(here, each.setting) and not is_mirrors else ""

        return Sides(there, here, why_kept)

    def _note(self, name: str, there: Configs, copied: Mapping[str, str], reasons: Mapping[str, str]) -> None:
        """Remember which copied values the source topic only inherits, and report what was not copied."""
        run, inherited = self._run, self._run.source.inherited_settings.get(name, {})
        if FORMAT in there and (there[FORMAT].value or "").startswith(OLD_FORMATS):
            why = "records get today's format, and keep their offsets"
            run.skip("record format", f"{there[FORMAT].value} of {name}", why)
        if new := {setting: value for setting, value in copied.items() if not is_own(there, setting)}:
            run.source.inherited_settings[name] = {**inherited, **new}
        for setting, why in reasons.items():
            self._remarks.add("removed setting" if why.endswith(ONLY_HERE) else "setting", setting, name, why)
