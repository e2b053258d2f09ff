"""Helpers for the remarks in which a mirror reports what it did not copy, and why."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from millstream.broker.client.mirrors import Skipped

# Reports one thing that was not copied: kind, name and reason.
Skip = Callable[[str, str, str], None]


class Remarks:
    """Collects remarks about settings, and merges those that differ only in their topic or group."""

    def __init__(self, owners: str = "topics") -> None:
        self._owners = owners
        self._found: dict[tuple[str, str, str], list[str]] = {}

    def add(self, kind: str, setting: str, owner: str, why: str) -> None:
        self._found.setdefault((kind, setting, why), []).append(owner)

    def report(self, skip: Skip) -> None:
        for (kind, setting, why), owners in sorted(self._found.items()):
            skip(kind, f"{setting} of {name_first(owners, self._owners)}", why)


def adding_to(found: list[Skipped]) -> Skip:
    return lambda *what: found.append(Skipped(*what))


def skipped_by(work: Callable[[Skip], None]) -> list[Skipped]:
    skipped: list[Skipped] = []
    work(adding_to(skipped))
    return skipped


def name_first(names: Sequence[str], kind: str = "topics") -> str:
    """The first name, and how many more there are. One line is enough for thousands of topics."""
    return names[0] if len(names) == 1 else f"{names[0]} and {len(names) - 1} more {kind}"
