"""Benchmark suite: compares Millstream with Apache Kafka, and updates docs/PERFORMANCE.md and the README.

Run it as `scripts/bench suite`. Each scenario is saved when it ends, so `--only` can complete an interrupted run. The
pages change only when all their loads were measured on one day, with one commit, one Python and the same options.
They show the first measurement of each load with these, however often it is repeated.
"""

from __future__ import annotations

import datetime
import os
import platform
import shutil
import signal
import subprocess
import sys
import sysconfig
import tempfile
from contextlib import closing, nullcontext
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import typer

from laboratory import results
from laboratory.builds import BUILD_HELP, optimisations_of, python_of
from laboratory.free_memory import warm_free_memory
from laboratory.noise import exit_unless_on_disk, filesystem_of
from laboratory.peer import KAFKA_VERSION, java_version, why_no_peer
from laboratory.performance_page import missing, render, why_unpublishable
from laboratory.scenarios import BY_NAME, COMPARISONS, ON_REQUEST, PUBLISHED, SIDES, Scenario
from laboratory.suite import Suite
from millstream.protocol import IS_COMPILED

ROOT = Path(__file__).resolve().parent.parent
PAGES = (ROOT / "docs" / "PERFORMANCE.md", ROOT / "README.md")
RESULTS = ROOT / "docs" / "performance.json"
# The results of the latest run, which may be incomplete.
COLLECTED = ROOT / ".tools" / "performance.json"
# The source folders. The commit is marked if one of them has uncommitted changes.
MEASURED = ("millstream", "broker", "protocol", "raft", "wal")

say = partial(print, flush=True)


def main(
    against: Annotated[str, typer.Option(help="kafka, or none to measure only Millstream.")] = "kafka",
    only: Annotated[list[str] | None, typer.Option(help="The name of a scenario. Can be repeated.")] = None,
    baseline: Annotated[str, typer.Option(metavar="BUILD", help=f"Also measure another Millstream. {BUILD_HELP}")] = "",
    rounds: Annotated[int, typer.Option(min=1, help="The rounds that count. Disturbed ones are repeated.")] = 3,
    seconds: Annotated[int, typer.Option(min=2, help="How long a load is measured; some have a minimum.")] = 3,
    list_only: Annotated[bool, typer.Option("--list", help="List the scenarios, and exit.")] = False,
    write: Annotated[bool, typer.Option("--write/--no-write", help="Save the results, and update the pages.")] = True,
) -> None:
    """Run benchmark scenarios on Millstream and Apache Kafka, and update docs/PERFORMANCE.md."""
    # Exit normally on SIGTERM, so that the brokers are stopped, too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    if unknown := set(only or ()) - set(BY_NAME):
        raise typer.BadParameter(f"no scenario {', '.join(sorted(unknown))}; --list shows all scenarios")
    if against not in ("kafka", "none"):
        raise typer.BadParameter(f"invalid --against {against}: use kafka or none")
    scenarios = [each for each in BY_NAME.values() if each.name in only] if only else list(PUBLISHED)
    if list_only:
        for each in scenarios if only else BY_NAME.values():
            say(f"{each.name:<15}{each.title}{' (runs only with --only)' if each in ON_REQUEST else ''}")
        return
    for scenario in scenarios.copy():
        if needed := scenario.missing_on_machine():
            say(f"{scenario.name} is skipped: it needs {needed}")
            scenarios.remove(scenario)
    left_out = set() if baseline else {"baseline"}
    if shutil.which("cc") is None:
        say("The bare server is left out, so the pages stay as they are: it needs a C compiler (cc)")
        left_out.add("bare")
        write = False
    if against == "none":
        left_out.add("kafka")
        scenarios, write = [each for each in scenarios if not each.needs_java], False
    elif reason := why_no_peer():
        sys.exit(f"Cannot start Apache Kafka: {reason}. Use --against none to measure only Millstream.")
    exit_unless_on_disk()
    if baseline:
        baseline = python_of(baseline)
        say("Long turns compare the p99 and disks. For rates and CPU time, `scripts/bench compare` is more precise.")
    sides = [name for name, side in SIDES.items() if side.broker not in left_out]
    suite = Suite(sides=sides, rounds=rounds, duration_s=seconds, say=say, baseline=baseline)
    about, has_failed = {**machine(), "rounds": rounds, "duration_s": seconds}, False
    write = write and any(each in PUBLISHED for each in scenarios)
    if write and (reason := why_unpublishable(about)):
        sys.exit(f"Nothing is measured: {reason}. To measure without changing the pages, add --no-write.")
    if write and only and results.load(COLLECTED)["about"] not in ({}, about):
        say(f"{COLLECTED} is from another commit, day or options, so this run replaces its results.")
    collected = results.scenarios_of(COLLECTED, about) if write else {}
    if repeated := [each.name for each in scenarios if each.name in collected]:
        say(f"The pages keep today's first results of this commit for: {', '.join(repeated)}")
    writes_much = any(each.writes_much for each in scenarios)
    with warm_free_memory() if writes_much else nullcontext(), closing(suite.run(scenarios)) as outcomes:
        for scenario, found in outcomes:
            if found is None:
                has_failed = True
                continue
            print_ratios(scenario, results.counting(found, rounds))
            if write and scenario in PUBLISHED:
                results.save(COLLECTED, about, scenario.name, found)
    if has_failed:
        raise typer.Exit(2)
    if write:
        write_pages()


def print_ratios(scenario: Scenario, found: results.Rounds) -> None:
    latencies = {name: title for name, title in results.LATENCIES.items() if name in found["durable"][0]}
    for ours, theirs in COMPARISONS:
        for metric, title in {scenario.metric: results.UNITS[scenario.metric][0], **latencies}.items():
            if ratios := results.ratios(found, ours, theirs, metric):
                remark = ", which includes 1" if results.includes_1(ratios) else ""
                say(f"{scenario.name:<14}{ours} beside {theirs}, {title}: {results.ratio_text(ratios)}{remark}")


def write_pages() -> None:
    stored = results.load(COLLECTED)
    if names := missing(stored):
        say(f"The pages stay as they are until the rest is measured: --only {' --only '.join(names)}")
        return
    shutil.copyfile(COLLECTED, RESULTS)
    for page in PAGES:
        page.write_text(render(page.read_text(), stored))


def machine() -> dict[str, Any]:
    is_changed = git("status", "--porcelain", "--", *MEASURED)
    build = optimisations_of(sysconfig.get_config_var("CONFIG_ARGS") or "", sysconfig.get_scheme_names())
    return {
        "date": datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%d"),
        "commit": git("rev-parse", "--short", "HEAD") + (" and uncommitted changes" if is_changed else ""),
        "cores": os.cpu_count(),
        "cpu": cpu_model(),
        "memory_gb": round(os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 1e9),
        "system": f"{platform.system()} {platform.release().partition('-')[0]}",
        "filesystem": filesystem_of(tempfile.gettempdir()),
        "python": f"{platform.python_version()} ({build})",
        "parsers": "compiled" if IS_COMPILED else "not compiled",
        "kafka": KAFKA_VERSION,
        "java": java_version(),
    }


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
