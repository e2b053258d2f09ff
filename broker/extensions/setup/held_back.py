"""The entries of a node's set-up file that its start has held back, because they would delete records or move keys.

A mirror's entry is held back as a whole if it changes what cannot be changed, such as the prefix.

The cluster then does not do what the file says, and its old settings can delete what the file was meant to keep. So
health fails until an operator has decided. Such an entry is not noted as applied, so every start finds it again.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Mapping, Sequence

from millstream.broker.config.topic_configs import TOPIC_DEFINITIONS
from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.metadata import MetadataImage, name_some
from millstream.broker.metadata.applied_setups import key_digest
from millstream.broker.setup.plan import HeldBack, HeldEntry, HeldMirrorSetting

_OR_REMOVE = "If the file is wrong, correct it, and restart the brokers that have it."


class HeldBackEntries:
    """`image` is the metadata from before the start held the `entries` of the file at `path` back."""

    def __init__(self, path: str, entries: Sequence[HeldEntry], image: MetadataImage) -> None:
        self._path = os.path.abspath(path)
        self._noted_at_start = {entry: _noted_value(entry, image) for entry in entries if isinstance(entry, HeldBack)}
        self._of_mirrors = [entry for entry in entries if isinstance(entry, HeldMirrorSetting)]

    def findings(self, image: MetadataImage) -> Iterator[Finding]:
        waiting = [entry for entry in self._noted_at_start if self._still_waits(entry, image)]
        if settings := _by_partition([entry for entry in waiting if entry.setting is not None], image):
            yield _finding(
                "Settings of the set-up file are held back, because they can delete records",
                f"The old settings still apply, and can delete records, too. {_OR_REMOVE} To accept the loss, run:",
                f"millstream apply {shlex.quote(self._path)} --accept-loss",
                settings,
            )
        if counts := _by_partition([entry for entry in waiting if entry.setting is None], image):
            yield _finding(
                "Partitions of the set-up file are held back, because they would move the keys of a compacted topic",
                f"{_OR_REMOVE} To accept that old values stay, run `millstream topics alter TOPIC` with this option.",
                "",
                counts,
            )
        differing = [entry for entry in self._of_mirrors if _differs(entry, image)]
        if mirrors := sorted({entry.mirror for entry in differing if not entry.former_name}):
            yield self._mirror_finding(
                f"Mirrors keep their old settings, because the set-up file changes what is fixed: {name_some(mirrors)}",
                f"{_OR_REMOVE} Otherwise delete the mirror, and apply the file again.",
            )
        if former_names := sorted({entry.former_name for entry in differing if entry.former_name}):
            yield self._mirror_finding(
                f"Mirrors keep their old names and settings, because they cannot be renamed: {name_some(former_names)}",
                "Change only the name in the set-up file, apply it, and then make the other changes. Do not delete "
                "the mirror, because a new one would send its records again.",
            )

    def _mirror_finding(self, problem: str, advice: str) -> Finding:
        return Finding(
            Kind.SETUP_HELD_BACK,
            Severity.WARNING,
            problem,
            f"{advice} This command shows the reason:",
            command=f"millstream apply {shlex.quote(self._path)} --dry-run",
        )

    def _still_waits(self, entry: HeldBack, image: MetadataImage) -> bool:
        """False once the topic has the value or is deleted, or `apply` has applied another value."""
        topic = image.topics_by_name.get(entry.topic)
        if topic is None or _noted_value(entry, image) not in (None, self._noted_at_start[entry]):
            return False
        if entry.setting is None:
            return len(topic.partitions) < int(entry.value)
        present = image.topic_configs(entry.topic).get(entry.setting)
        parse = TOPIC_DEFINITIONS[entry.setting].parse
        return present is None or parse(present) != parse(entry.value)


def _differs(entry: HeldMirrorSetting, image: MetadataImage) -> bool:
    mirror = image.mirrors.get(entry.mirror)
    if mirror is None:
        return entry.former_name in image.mirrors
    return mirror.settings.get(entry.setting) != entry.value


def _noted_value(entry: HeldBack, image: MetadataImage) -> bytes | None:
    return image.applied_setups.latest.get(key_digest(entry.key))


def _by_partition(entries: Sequence[HeldBack], image: MetadataImage) -> dict[str, str]:
    """What each partition lacks. Findings name partitions, so that users see only the topics that they may."""
    by_topic: dict[str, list[str]] = {}
    for entry in entries:
        text = f"--partitions {entry.value}" if entry.setting is None else f"{entry.setting}={entry.value}"
        by_topic.setdefault(entry.topic, []).append(text)
    return {
        f"{topic}-{partition.partition}": ", ".join(texts)
        for topic, texts in sorted(by_topic.items())
        for partition in image.topics_by_name[topic].partitions
    }


def _finding(problem: str, advice: str, command: str, details: Mapping[str, str]) -> Finding:
    return Finding(
        Kind.SETUP_HELD_BACK,
        Severity.WARNING,
        problem,
        advice,
        partitions=tuple(details),
        count=len(details),
        command=command,
        details=tuple(details.values()),
    )
