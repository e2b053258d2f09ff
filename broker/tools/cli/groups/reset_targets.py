"""Where `millstream groups reset-offsets` moves a group: the options that say it."""

from __future__ import annotations

import time
from dataclasses import dataclass
from typing import Annotated

import typer

from millstream.broker.operations.groups import Rule, Target
from millstream.broker.text.amounts import duration_ms, iso_duration_ms
from millstream.broker.tools.cli.kafka_tools.invocation import current_tool
from millstream.broker.tools.cli.options import parse_time_ms


@dataclass(frozen=True, slots=True)
class Destination:
    """Exactly one field is set.

    `file` and `group` are where the new offsets are stored. `beyond_end` changes only the positions that a log has
    lost."""

    by_rule: Target | None
    file: str | None
    group: str | None
    beyond_end: bool


def target_options(
    to_earliest: Annotated[bool, typer.Option("--to-earliest", help="Move to the earliest record.")] = False,
    to_latest: Annotated[
        bool, typer.Option("--to-latest", help="Move to the end, so that only new records are read.")
    ] = False,
    to_current: Annotated[
        bool, typer.Option("--to-current", help="Keep the committed offsets, and commit the end where there is none.")
    ] = False,
    to_offset: Annotated[int | None, typer.Option("--to-offset", min=0, help="Move to this offset.")] = None,
    to_datetime: Annotated[
        str | None,
        typer.Option("--to-datetime", metavar="TIME", help="Move to the first record from this time, such as -5m."),
    ] = None,
    by_duration: Annotated[
        str | None,
        typer.Option("--by-duration", metavar="DURATION", help="Move back by this time, such as 30m or P1DT12H."),
    ] = None,
    shift_by: Annotated[
        int | None,
        typer.Option("--shift-by", help="Move forward by this number of offsets, or back if it is negative."),
    ] = None,
    from_file: Annotated[
        str | None,
        typer.Option("--from-file", metavar="FILE", help="Move to the offsets in a CSV file, as --export prints it."),
    ] = None,
    from_group: Annotated[
        str | None,
        typer.Option("--from-group", metavar="GROUP", help="Move to the committed offsets of this consumer group."),
    ] = None,
    beyond_end: Annotated[
        bool,
        typer.Option("--beyond-end", help="Move only positions beyond the end of a partition back to its end."),
    ] = False,
) -> Destination:
    """Declares the options that choose the new offsets. Exactly one of them must be given."""
    given = {
        "--to-earliest": to_earliest,
        "--to-latest": to_latest,
        "--to-current": to_current,
        "--to-offset": to_offset is not None,
        "--to-datetime": to_datetime is not None,
        "--by-duration": by_duration is not None,
        "--shift-by": shift_by is not None,
        "--from-file": from_file is not None,
        "--from-group": from_group is not None,
        "--beyond-end": beyond_end,
    }
    if sum(given.values()) != 1:
        *first, last = given
        raise typer.BadParameter(f"give exactly one of {', '.join(first)} and {last}")
    time_ms = None if to_datetime is None else parse_time_ms(to_datetime)
    if by_duration is not None:
        time_ms = max(0, time.time_ns() // 1_000_000 - _milliseconds(by_duration))
    plain = {Rule.EARLIEST: to_earliest, Rule.LATEST: to_latest, Rule.CURRENT: to_current}
    values = {Rule.OFFSET: to_offset, Rule.TIME: time_ms, Rule.SHIFT: shift_by}
    targets = [Target(rule) for rule, is_given in plain.items() if is_given]
    targets += [Target(rule, value) for rule, value in values.items() if value is not None]
    return Destination(targets[0] if targets else None, from_file, from_group, beyond_end)


def _milliseconds(duration: str) -> int:
    """Parse an ISO 8601 duration such as P1DT12H. Under our own names, `30m` works too."""
    if not current_tool() and (total_ms := duration_ms(duration)) is not None:
        return total_ms
    if (total_ms := iso_duration_ms(duration)) is None:
        reason = f"{duration!r} must have the form PnDTnHnMnS, such as PT30M"
        raise typer.BadParameter(reason, param_hint="--by-duration")
    return total_ms
