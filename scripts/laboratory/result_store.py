"""docs/performance.json: the results of each scenario. Running a scenario again replaces its results.

The file also holds the duration of a round, for the quick and for the full suite. `--budget-minutes` uses it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any

from laboratory.suite import Outcome


def load(path: Path) -> dict[str, Any]:
    if not path.exists():
        return {"scenarios": {}, "round_s": {}}
    found: dict[str, Any] = json.loads(path.read_text())
    return found


def save(path: Path, outcome: Outcome, about: Mapping[str, Any], *, add: bool = False) -> dict[str, Any]:
    """Save the outcome of a scenario. Returns the new contents of the file.

    Stored results are kept if they include a side that is missing from the new outcome. With `add`, the new rounds are
    added to stored rounds of the same code. A round in which a side failed adds only its error message.
    """
    stored = load(path)
    name = outcome.scenario.name
    entry = _entry(outcome, about)
    earlier = stored["scenarios"].get(name)
    if add and earlier is not None and _is_same(earlier["about"], about):
        entry = _merge(earlier, entry)
    if earlier is None or set(entry["sides"]) >= set(earlier["sides"]):
        stored["scenarios"][name] = entry
    if not outcome.failures and outcome.took_s:
        round_s = stored.setdefault("round_s", {}).setdefault(name, {})
        round_s[_kind(about["quick"])] = round(outcome.took_s / about["rounds"])
    write(path, stored)
    return stored


def write(path: Path, stored: Mapping[str, Any]) -> None:
    """One line for each scenario, so that a diff shows which ones were measured again."""
    others = "".join(
        f",\n {json.dumps(key)}: {json.dumps(value)}" for key, value in stored.items() if key != "scenarios"
    )
    lines = ",\n".join(f"  {json.dumps(name)}: {json.dumps(entry)}" for name, entry in stored["scenarios"].items())
    path.write_text(f'{{\n "scenarios": {{\n{lines}\n }}{others}\n}}\n')


def durations(stored: Mapping[str, Any], *, quick: bool) -> dict[str, float]:
    """The duration of one round in seconds, by scenario."""
    found = stored.get("round_s", {})
    return {name: float(took[_kind(quick)]) for name, took in found.items() if _kind(quick) in took}


def _kind(quick: bool) -> str:
    return "quick" if quick else "full"


def rounds_done(entry: Mapping[str, Any] | None, sides: list[str], about: Mapping[str, Any]) -> int:
    """The number of stored rounds of the same code that include all `sides`. Quick rounds do not replace full ones."""
    if entry is None:
        return 0
    before = entry["about"]
    if before.get("code") != about["code"] or (before["quick"] and not about["quick"]):
        return 0
    return min(len(entry["sides"].get(side, [])) for side in sides)


def rounds_left(entry: Mapping[str, Any] | None, sides: list[str], about: Mapping[str, Any]) -> int:
    """The number of rounds that are still to be run.

    Quick rounds cannot be added to full ones. If there are too few full rounds, all rounds must be run again.
    """
    done = rounds_done(entry, sides, about)
    if entry is not None and 0 < done < about["rounds"] and not _is_same(entry["about"], about):
        return int(about["rounds"])
    return max(int(about["rounds"]) - done, 0)


def _is_same(before: Mapping[str, Any], about: Mapping[str, Any]) -> bool:
    return (before.get("code"), before["quick"]) == (about["code"], about["quick"])


def _merge(earlier: Mapping[str, Any], entry: Mapping[str, Any]) -> dict[str, Any]:
    """Combine the rounds of two entries."""
    if entry["failures"] and earlier["sides"]:
        kept = {"failures": earlier["failures"] + entry["failures"], "faults": earlier["faults"] + entry["faults"]}
        return {**earlier, **kept}
    rounds = {(found["ours"], found["peer"]): found["rounds"] for found in earlier["ratios"]}
    before: Mapping[str, Any] = earlier["sides"]
    return {
        "title": entry["title"],
        "about": {**entry["about"], "rounds": earlier["about"]["rounds"] + entry["about"]["rounds"]},
        "failures": earlier["failures"] + entry["failures"],
        "faults": earlier["faults"] + entry["faults"],
        "ratios": [
            {**found, "rounds": rounds.get((found["ours"], found["peer"]), []) + found["rounds"]}
            for found in entry["ratios"]
        ],
        "sides": {side: before.get(side, []) + runs for side, runs in entry["sides"].items()},
    }


def _entry(outcome: Outcome, about: Mapping[str, Any]) -> dict[str, Any]:
    return {
        "title": outcome.scenario.title,  # the page describes the load that was measured, also if it has changed since
        "about": dict(about),
        "failures": outcome.failures,
        "faults": outcome.faults,
        "ratios": [{**asdict(found.bar), "rounds": [_short(x) for x in found.rounds]} for found in outcome.ratios],
        "sides": {
            side: [{name: _short(value) for name, value in found.figures.items()} for found in outcome.of(side)]
            for side in outcome.scenario.sides
            if outcome.of(side)
        },
    }


def _short(value: float) -> float:
    """Round to five significant digits."""
    return float(f"{value:.5g}")
