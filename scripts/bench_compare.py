"""Compares this checkout with another build, in short turns. Run it as `scripts/bench compare`."""

from __future__ import annotations

import os
import signal
import sys
from functools import partial
from typing import Annotated

import typer

from laboratory.builds import BUILD_HELP, python_of, version_of
from laboratory.comparison import OURS, THEIRS, BuildFailed, Comparison, Outcome, Sample
from laboratory.comparison_rows import ROWS
from laboratory.intervals import STARTS_MIN
from laboratory.noise import NOISY_CORES, NoiseMeter, exit_unless_on_disk
from laboratory.time_limit import TimeIsUp
from millstream.broker.platform.descriptors import raise_descriptor_limit

# Starts and turns: all rows give an overview in a few minutes, and chosen ones get the time for a narrow interval.
OVERVIEW, CHOSEN = (6, 6), (10, 20)
LINE = "{:<14} {:<32} {:<32} {:<18} {}"
LEGEND = """
Each ratio is this build / the other, with its 95 % interval. Above 1 is better.
An interval that includes 1 shows no difference. More --starts narrow it.
Even between equal builds, up to one interval in 20 excludes 1: confirm a surprise with --only."""

say = partial(print, flush=True)
note = partial(print, file=sys.stderr)


def main(
    build: Annotated[str, typer.Argument(help=f"{BUILD_HELP} Default: this checkout, to see the noise.")] = "",
    only: Annotated[list[str] | None, typer.Option(help="The name of a row. Can be repeated.")] = None,
    starts: Annotated[
        int | None,
        typer.Option(min=STARTS_MIN, help=f"Starts of new nodes. Default: {OVERVIEW[0]}, or {CHOSEN[0]} with --only."),
    ] = None,
    turns: Annotated[
        int | None,
        typer.Option(min=1, help=f"Turns after each start. Default: {OVERVIEW[1]}, or {CHOSEN[1]} with --only."),
    ] = None,
    list_only: Annotated[bool, typer.Option("--list", help="List the rows, and exit.")] = False,
) -> None:
    """Compare the rate and the CPU time of this checkout with those of another build."""
    # Exit normally on SIGTERM, so that the brokers are stopped, too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    if unknown := set(only or ()) - {row.name for row in ROWS}:
        raise typer.BadParameter(f"no row {', '.join(sorted(unknown))}; --list shows all rows")
    rows = [row for row in ROWS if not only or row.name in only]
    if list_only:
        say("\n".join(f"{row.name:<15}{row.title}" for row in rows))
        return
    exit_unless_on_disk()
    raise_descriptor_limit()
    # Otherwise only the other build would compile its sources at each start.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    pythons = {OURS: sys.executable, THEIRS: python_of(build) if build else sys.executable}
    for name, python in pythons.items():
        say(f"{name}: {python}, {version_of(python)}")
    usual_starts, usual_turns = CHOSEN if only else OVERVIEW
    comparison = Comparison(pythons=pythons, starts=starts or usual_starts, turns=turns or usual_turns, say=note)
    noise = NoiseMeter(lambda: 0.0)  # no broker runs when it is read
    outcomes = []
    try:
        for outcome in comparison.run(rows):
            outcomes.append(outcome)
    except (BuildFailed, TimeIsUp) as error:
        note(error)
        raise typer.Exit(2) from None
    finally:
        if outcomes:
            say(table(outcomes))
    if (cores := noise.others_cores()) > NOISY_CORES:
        say(f"The host and other programs took {cores:.1f} cores, which widens the intervals.")


def table(outcomes: list[Outcome]) -> str:
    lines = [LINE.format("row", "rate", "operations per CPU second", "operations/s", "µs of CPU each")]
    for outcome in outcomes:
        ratios = [str(outcome.ratio(figure)) for figure in (Sample.per_s, Sample.per_cpu_s)]
        totals = [outcome.total(build) for build in (OURS, THEIRS)]
        rates = " / ".join(f"{each.per_s():,.0f}" for each in totals)
        costs = " / ".join(f"{1e6 / each.per_cpu_s():,.0f}" for each in totals)
        lines.append(LINE.format(outcome.row.name, *ratios, rates, costs))
    return "\n".join(["", *lines, LEGEND])


if __name__ == "__main__":
    typer.run(main)
