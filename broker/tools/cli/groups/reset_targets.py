"""Where `millstream groups reset-offsets` moves a group: the options that say it, and the offsets that they mean."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated

import typer

from millstream.broker.amounts import duration_ms, iso_duration_ms
from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.offsets import end_offsets, first_offsets, offsets_at, within_range
from millstream.broker.tools.cli.kafka_tools.invocation import current_tool
from millstream.broker.tools.cli.options import parse_time_ms
from millstream.broker.tools.cli.output import partition_names, say
from millstream.protocol import TopicPartition


class NoOffsets(ClientError):
    """There is nothing to reset in a group. With --all-groups, the others are reset nevertheless."""


@dataclass(frozen=True, slots=True)
class Target:
    """Exactly one field is set.

    `file` and `group` are where the new offsets are stored. `beyond_end` changes only the positions that a log has
    lost. The others are rules for any partition."""

    earliest: bool = False
    latest: bool = False
    current: bool = False
    offset: int | None = None
    time_ms: int | None = None
    shift: int | None = None
    file: str | None = None
    group: str | None = None
    beyond_end: bool = False

    def offsets(
        self, client: Client, group: str, partitions: Sequence[TopicPartition], committed: Mapping[TopicPartition, int]
    ) -> dict[TopicPartition, int]:
        """The new offset of each partition, by the rule. It is always in the range of the partition."""
        if self.earliest:
            return first_offsets(client, partitions)
        if self.latest:
            return end_offsets(client, partitions)
        if self.time_ms is not None:
            return offsets_at(client, partitions, self.time_ms)
        if self.current:
            end = end_offsets(client, partitions)
            return limited_offsets(client, group, {one: committed.get(one, end[one]) for one in partitions})
        if self.shift is not None:
            _require_committed(partitions, committed)
            return limited_offsets(client, group, {one: committed[one] + self.shift for one in partitions})
        assert self.offset is not None, "the target has no rule"
        return limited_offsets(client, group, dict.fromkeys(partitions, self.offset))


def limited_offsets(client: Client, group: str, wanted: Mapping[TopicPartition, int]) -> dict[TopicPartition, int]:
    """Replace offsets outside their partition with its earliest or end offset, and warn, as Kafka's tool does."""
    limited = within_range(client, wanted)
    for (topic, partition), offset in limited.items():
        if (asked := wanted[topic, partition]) != offset:
            place, limit = ("after", "end") if asked > offset else ("before", "earliest")
            say(
                f"Warning: the offset {asked} is {place} the {limit} offset of {topic}-{partition}, "
                f"so the new offset of group {group} is {offset}."
            )
    return limited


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
) -> Target:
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
    return Target(to_earliest, to_latest, to_current, to_offset, time_ms, shift_by, from_file, from_group, beyond_end)


def _milliseconds(duration: str) -> int:
    """Parse an ISO 8601 duration such as P1DT12H. Under our own names, `30m` works too."""
    if not current_tool() and (total_ms := duration_ms(duration)) is not None:
        return total_ms
    if (total_ms := iso_duration_ms(duration)) is None:
        reason = f"{duration!r} must have the form PnDTnHnMnS, such as PT30M"
        raise typer.BadParameter(reason, param_hint="--by-duration")
    return total_ms


def _require_committed(partitions: Sequence[TopicPartition], committed: Mapping[TopicPartition, int]) -> None:
    missing = partition_names(one for one in partitions if one not in committed)
    if missing:
        problem = f"--shift-by needs committed offsets, but there are none for {', '.join(missing)}"
        raise (NoOffsets if len(missing) == len(partitions) else ClientError)(problem)
