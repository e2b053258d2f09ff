"""Where `millstream consume` starts to read, and where it stops."""

from __future__ import annotations

import re
from collections import deque

from millstream.broker.client.client import Client
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.errors import ClientError, InvalidArgument
from millstream.broker.client.offsets import end_offsets, first_offsets, offsets_at, within_range
from millstream.broker.tools.cli.options import parse_time_ms
from millstream.broker.tools.cli.output import counted, say
from millstream.protocol import TopicPartition

BEGINNING = "beginning"
END = "end"
_OTHER_WORDS = {"": BEGINNING, "earliest": BEGINNING, "start": BEGINNING, "latest": END}
_NUMBER = re.compile(r"-?\d{1,100}")

Offsets = dict[TopicPartition, int]


def checked_start(text: str) -> str:
    """A `--from` value in the form that the other functions take. Raises InvalidArgument."""
    start = text.removesuffix(":end")  # rpk's form START:end; we stop at the end anyway
    start = _OTHER_WORDS.get(start, start)
    if start not in (BEGINNING, END) and not _NUMBER.fullmatch(start):
        time_ms = _time_ms(start)
        if start.startswith("-"):
            return f"@{time_ms}"  # a partition that a group assigns later must start at the same time
    return start


def start_time_ms(start: str) -> int | None:
    """The time that a result of `checked_start` names, if it is one."""
    return None if start in (BEGINNING, END) or _NUMBER.fullmatch(start) else _time_ms(start)


def check_offset(client: Client, partitions: list[TopicPartition], start: str) -> None:
    """Raises ClientError if `start` is an offset beyond all ends. Reading would then begin with earlier records."""
    if _NUMBER.fullmatch(start) and int(start) > 0:
        end = max(end_offsets(client, partitions).values(), default=0)
        if int(start) > end:
            raise ClientError(
                f"no partition has the offset {start}: the highest end is {end}. A time has an @ in front"
            )


def start_positions(
    client: Client, partitions: list[TopicPartition], start: str, *, read_committed: bool, ends: Offsets | None = None
) -> Offsets:
    """The start offset in each partition for a `--from` value, limited to the offsets that exist.

    The last N records are those before `ends`, or before the present ends."""
    if start == BEGINNING:
        return first_offsets(client, partitions)
    if start == END:
        return end_offsets(client, partitions, read_committed=read_committed)
    if not _NUMBER.fullmatch(start):
        return offsets_at(client, partitions, _time_ms(start))
    number = abs(int(start))
    if start.startswith("-"):
        ends = ends or end_offsets(client, partitions, read_committed=read_committed)
        return _last_records(client, ends, number, read_committed=read_committed)
    return within_range(client, dict.fromkeys(partitions, number))


def _last_records(client: Client, ends: Offsets, count: int, *, read_committed: bool) -> Offsets:
    """Where the last `count` records of each partition begin.

    Transaction markers, aborted and compacted records use up offsets, too. So this reads backwards from the end,
    in ranges that double."""
    firsts = first_offsets(client, ends)
    starts = {one: firsts[one] if end - firsts[one] <= count else end for one, end in ends.items()}
    missing = dict.fromkeys(ends, count)
    length = count
    while searched := [one for one in ends if missing[one] and starts[one] > firsts[one]]:
        lows = {one: max(starts[one] - length, firsts[one]) for one in searched}
        found = {one: deque[int](maxlen=missing[one]) for one in searched}
        progress = Progress(dict(lows), {one: starts[one] for one in searched}, read_committed=read_committed)
        for one, records in consume(client, progress):
            found[one].extend(records.offsets)
        for one, offsets in found.items():
            missing[one] -= len(offsets)
            starts[one] = lows[one] if missing[one] else offsets[0]
        length *= 2
    return starts


def _time_ms(start: str) -> int:
    try:
        return parse_time_ms(start)
    except InvalidArgument as error:
        raise InvalidArgument(
            f"invalid start position {start!r}: use {BEGINNING}, {END}, an offset, -N for the last N records of each "
            f"partition, or a time ({error})"
        ) from None


def say_if_held_back(client: Client, partitions: list[TopicPartition]) -> None:
    """Say if an open transaction hides the last records of partitions from a read_committed consumer."""
    # Get the last stable offsets after the end offsets, or records written in between would seem to be held back
    # by an open transaction.
    ends = end_offsets(client, partitions)
    stable = end_offsets(client, partitions, read_committed=True)
    if hidden := [one for one in partitions if stable[one] < ends[one]]:
        say(
            f"An open transaction hides the last records of {counted(len(hidden), 'partition')} until it ends: see "
            "`millstream transactions list` and `millstream transactions find-hanging`."
        )
