"""Benchmark suite: compares Millstream with Apache Kafka, and updates docs/PERFORMANCE.md.

Run it as `scripts/bench suite`. The results of each scenario are saved immediately, so the suite can be interrupted and
continued with --resume. At the end, the page is updated if no measurement is missing. It keeps all other results.
"""

from __future__ import annotations

import datetime
import hashlib
import math
import os
import platform
import signal
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))

import typer  # noqa: E402
from rich.console import Console  # noqa: E402

from laboratory import result_store  # noqa: E402
from laboratory.noise import IN_MEMORY, filesystem_of  # noqa: E402
from laboratory.peer import KAFKA_VERSION, java_version, why_no_peer  # noqa: E402
from laboratory.performance_page import write_headline, write_page  # noqa: E402
from laboratory.scenario import SIDES, Scenario  # noqa: E402
from laboratory.scenarios import select  # noqa: E402
from laboratory.suite import Outcome, Suite  # noqa: E402
from laboratory.suite_report import write_suite_report  # noqa: E402
from millstream.protocol import IS_COMPILED  # noqa: E402

PAGE = ROOT / "docs" / "PERFORMANCE.md"
README = ROOT / "README.md"
STORED = ROOT / "docs" / "performance.json"
# The source folders. A change in one of them makes older results outdated.
MEASURED = ("millstream", "broker", "protocol", "raft", "wal")


def main(
    against: Annotated[str, typer.Option(help="kafka or none. Default: kafka if Java is installed.")] = "",
    only: Annotated[
        list[str] | None,
        typer.Option(help="Scenario name, name prefix followed by *, or table number. Can be repeated."),
    ] = None,
    side: Annotated[
        list[str] | None, typer.Option(help=f"Run only this side: {', '.join(SIDES)}. Can be repeated.")
    ] = None,
    quick: Annotated[bool, typer.Option("--quick", help="Shorter measurements.")] = False,
    rounds: Annotated[int, typer.Option(min=1, help="How often to run each scenario.")] = 3,
    budget_minutes: Annotated[
        float, typer.Option(min=0.0, help="Run only as many scenarios as fit, the most important ones first. 0: all.")
    ] = 0.0,
    resume: Annotated[
        bool, typer.Option("--resume", help="Run only the rounds that are missing for the current code.")
    ] = False,
    add: Annotated[
        bool,
        typer.Option("--add", help="Add rounds to the stored ones of the current code, instead of replacing them."),
    ] = False,
    report: Annotated[
        str | None, typer.Option(metavar="DIR", help="Write an HTML report with charts to this directory.")
    ] = None,
    list_only: Annotated[
        bool, typer.Option("--list", help="List the scenarios and their durations, and exit.")
    ] = False,
    write: Annotated[bool, typer.Option("--write/--no-write", help="Update docs/PERFORMANCE.md.")] = True,
) -> None:
    """Run benchmark scenarios on Millstream and Apache Kafka, and update docs/PERFORMANCE.md."""
    # Exit normally on SIGTERM, so that the brokers are stopped, too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    console = Console(highlight=False, soft_wrap=True)
    scenarios = select(only or [])
    if not scenarios:
        raise typer.BadParameter(f"no scenario matches {', '.join(only or [])}; --list shows all scenarios")
    if unknown := set(side or ()) - set(SIDES):
        raise typer.BadParameter(f"no side {', '.join(unknown)}; the sides are {', '.join(SIDES)}")
    suite = Suite(
        sides=side or tuple(SIDES),
        with_peer=wants_peer(against, console, is_listed=list_only),
        rounds=rounds,
        quick=quick,
        console=console,
        budget_s=budget_minutes * 60 or math.inf,
    )
    before = result_store.load(STORED)
    if budget_minutes:
        scenarios.sort(key=lambda scenario: scenario.importance)
    if filesystem_of(tempfile.gettempdir()) in IN_MEMORY:
        console.print(
            f"{tempfile.gettempdir()} is a file system in memory, so results for durable writes are meaningless. "
            "Set TMPDIR to a directory on a disk.",
            style="yellow",
        )
    left = rounds_left(suite, before, scenarios) if resume else {each.name: rounds for each in scenarios}
    round_s = result_store.durations(before, quick=quick)
    show(suite, scenarios, left, round_s, console, each_line=list_only)
    if list_only:
        return
    if report:
        os.makedirs(report, exist_ok=True)  # fails now instead of after the first scenario
    try:
        for outcome in suite.run(scenarios, round_s, left):
            if report:
                write_suite_report(report, list(suite.outcomes.values()))
            if write:
                is_first = suite.outcomes[outcome.scenario.name].measurements == outcome.measurements
                keep(outcome, {**machine(), "quick": quick, "rounds": 1}, console, add=add or resume or not is_first)
    except KeyboardInterrupt:
        console.print("Stopped. The finished rounds are saved; --resume runs the missing ones.")
        raise typer.Exit(130) from None
    missing = incomplete(suite, scenarios) if write else []
    if missing:
        console.print(f"The page was not written, because measurements are missing: {', '.join(missing)}.")
        console.print("Run the same command with --resume to repeat them.")
    elif write and suite.outcomes:
        found = result_store.load(STORED)
        write_page(PAGE, found)
        write_headline(README, found)
    if report:
        console.print(f"Report: {report}/index.html")
    if missing or any(outcome.faults or outcome.failures for outcome in suite.outcomes.values()):
        raise typer.Exit(2)


def rounds_left(suite: Suite, before: Mapping[str, Any], scenarios: list[Scenario]) -> dict[str, int]:
    """The number of missing rounds for the current code, by scenario."""
    about = {"code": code_version(), "quick": suite.quick, "rounds": suite.rounds}
    entries = before["scenarios"]
    return {each.name: result_store.rounds_left(entries.get(each.name), suite.sides(each), about) for each in scenarios}


def incomplete(suite: Suite, scenarios: list[Scenario]) -> list[str]:
    """The scenarios that were begun, but lack a round on one of their sides."""
    left = rounds_left(suite, result_store.load(STORED), scenarios)
    return [name for name in suite.outcomes if left[name]]


def keep(outcome: Outcome, about: dict[str, Any], console: Console, *, add: bool) -> None:
    found = result_store.save(STORED, outcome, about, add=add)
    if found["scenarios"][outcome.scenario.name]["about"]["taken"] != about["taken"]:
        console.print("  not saved, because the stored result includes sides that this run does not have")


def show(
    suite: Suite,
    scenarios: list[Scenario],
    left: Mapping[str, int],
    round_s: Mapping[str, float],
    console: Console,
    *,
    each_line: bool,
) -> None:
    """Print the expected duration, and with `each_line` also that of each scenario. `~` marks an estimate."""
    lives: set[int] = set()
    one_s = all_s = 0.0
    for each in scenarios:
        took_s = suite.expected_s(each, round_s.get(each.name))
        if each.kind == "start":
            # One measurement has the figures of all "start" scenarios with the same number of partitions.
            took_s, lives = (0.0 if each.partitions_before in lives else took_s), {*lives, each.partitions_before}
        one_s, all_s = one_s + took_s, all_s + took_s * left[each.name]
        if each_line:
            sign = " " if each.name in round_s else "~"
            line = f"{each.number}  {each.name:<26} importance {each.importance} {sign}{took_s:4.0f} s   {each.title}"
            console.print(line, markup=False)
    total = f"{sum(left.values())} scenario rounds to run, about {all_s / 60:.1f} minutes"
    console.print(f"{len(scenarios)} scenarios, about {one_s / 60:.1f} minutes per round; {total}")


def wants_peer(against: str, console: Console, *, is_listed: bool) -> bool:
    if against not in ("", "kafka", "none"):
        raise typer.BadParameter(f"invalid --against {against}: use kafka or none")
    missing = why_no_peer()
    if against == "kafka" and missing and not is_listed:
        console.print(f"Cannot start Apache Kafka: {missing}.")
        raise typer.Exit(1)
    if against == "none" or missing:
        console.print(f"Measuring only Millstream{f': {missing}' if missing else ''}.")
        return False
    return True


def machine() -> dict[str, Any]:
    return {
        "taken": datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%d %H:%M UTC"),
        "commit": git("rev-parse", "--short", "HEAD"),
        "code": code_version(),
        "cores": os.cpu_count(),
        "cpu": cpu_model(),
        "memory_gb": round(os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 1e9),
        "system": f"{platform.system()} {platform.release()}",
        "filesystem": filesystem_of(tempfile.gettempdir()),
        "python": platform.python_version(),
        "compiled": IS_COMPILED,
        "kafka": KAFKA_VERSION,
        "java": java_version(),
        "load_average_after": round(os.getloadavg()[0], 2),
    }


def code_version() -> str:
    """Identifies the source code, without documents and tests. Includes uncommitted changes."""
    trees = git("rev-parse", *(f"HEAD:{name}" for name in MEASURED)).split()
    changed = git("status", "--porcelain", "--", *MEASURED)
    digest = hashlib.sha256((changed + git("diff", "HEAD", "--", *MEASURED)).encode()).hexdigest()[:6]
    return "-".join(tree[:6] for tree in trees) + (f"-changed-{digest}" if changed else "")


def git(*arguments: str) -> str:
    return subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True).stdout.strip()


def cpu_model() -> str:
    try:
        lines = Path("/proc/cpuinfo").read_text().splitlines()
    except OSError:
        return platform.processor()
    return next((line.partition(":")[2].strip() for line in lines if line.startswith("model name")), "")


if __name__ == "__main__":
    typer.run(main)
