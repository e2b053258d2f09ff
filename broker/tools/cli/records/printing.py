"""Prints the records that `millstream consume` reads, and ends the command in an orderly way."""

from __future__ import annotations

import signal
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from typing import TYPE_CHECKING, Protocol

from millstream.broker.client.client import Client
from millstream.broker.client.consumer import THROTTLED_S_MAX, Batches
from millstream.broker.client.errors import Unreachable
from millstream.broker.platform.heap import keep_freed_memory
from millstream.broker.record_files.templates import Block, Printer
from millstream.broker.tools.cli.kafka_tools.invocation import current_tool
from millstream.broker.tools.cli.options import needing
from millstream.broker.tools.cli.output import progress_bar, say
from millstream.broker.tools.cli.records.console_properties import Properties
from millstream.broker.tools.cli.records.interrupts import Interrupts, ended_like_ctrl_c
from millstream.broker.tools.cli.records.output_pipe import (
    BLOCK_BYTES,
    CLOSE_WAIT_MS,
    END_STALL_S_MAX,
    LAST_STALL_S_MAX,
    OutputPipe,
    widen_pipe,
)
from millstream.broker.tools.cli.records.subscription import Subscription, Wanted
from millstream.broker.tools.cli.topics.patterns import chosen_topics, pattern_of

if TYPE_CHECKING:
    from millstream.broker.client.group_consumer import GroupConsumer
    from millstream.broker.operations.time_range import TimeRange
    from millstream.protocol.records import RecordColumns


class Search(Protocol):
    def select(self, topic: str, records: RecordColumns, /) -> RecordColumns: ...

    def explain_gaps(self) -> None: ...

    def explain_empty_result(self) -> None: ...


def print_topic(client: Client, wanted: Wanted, properties: Properties, output: Output) -> None:
    keep_freed_memory()
    waits = current_tool() is not None and wanted.follow
    creates_topic = waits and properties.flag("allow.auto.create.topics", default=True)
    commits = properties.flag("enable.auto.commit", default=True) and wanted.group is not None
    # Kafka's tool also commits what `head` discards.
    pipe = OutputPipe.of_stdout(counts_after_close=current_tool() is not None) if commits else None
    subscription = Subscription(client, wanted, properties, pipe, commits=commits)
    properties.report_unused()
    topics = [wanted.topic]
    if wanted.is_pattern and not waits:
        topics = chosen_topics(client, None, [pattern_of(wanted.topic)], internal=False)
    if subscription.member is not None:
        output.handle_signals()
    elif not wanted.follow:  # pipes of commands that keep running would add up to the user's limit
        widen_pipe()
    topic, group = topics[0] if len(topics) == 1 else wanted.topic, wanted.group
    with (
        needing(client, "READ", topic, ["--consumer", "--topic", topic, *(["--group", group] if group else [])]),
        _ended_well(subscription.member, pipe, follow=wanted.follow),
        ended_like_ctrl_c() if waits else nullcontext(),
    ):
        batches = subscription.batches(creates_topic=creates_topic) if waits else subscription.existing_batches(topics)
        output.print_all(batches, subscription, pipe, client.partition_counts)
        if pipe is not None:
            pipe.counts_after_close |= output.has_reached_limit  # the user has chosen the number of records
            pipe.wait(END_STALL_S_MAX)
            if output.count and not pipe.counts_after_close:
                pipe.is_closed(CLOSE_WAIT_MS)
    if waits:
        say(f"Processed a total of {output.count} messages")


@contextmanager
def _ended_well(member: GroupConsumer | None, pipe: OutputPipe | None, *, follow: bool) -> Iterator[None]:
    """Close the member of a group at the end, also after Ctrl-C or when the output pipe is closed."""
    try:
        yield
    except BrokenPipeError:
        pass  # the reader of our output has closed the pipe, as `head` does
    except Unreachable:
        if member is not None:
            member.abandon()  # the commit would only time out as well
        member = None
        raise
    except KeyboardInterrupt:
        if not follow:  # with --follow, Ctrl-C is the normal way to stop
            raise
    finally:
        if member is not None:
            _close(member, pipe)


def _close(member: GroupConsumer, pipe: OutputPipe | None) -> None:
    if pipe is None:
        member.close()
        return
    with suppress(KeyboardInterrupt):  # a further signal only ends the wait
        pipe.wait(LAST_STALL_S_MAX)
    unreceived = pipe.first_unreceived()
    member.close()
    if unreceived and pipe.is_closed():
        advice = "" if pipe.counts_after_close else " To read a few, use --max-messages."
        say(f"The output was closed, so the last records are not committed.{advice}")
    elif unreceived:
        say("The last records are not committed, because they are still in the pipe.")


class Output:
    """Prints up to `limit` records, all or those of `times` and all `searches`.

    It stops if no record arrives for `timeout_ms`."""

    def __init__(
        self,
        printer: Printer,
        limit: int | None,
        timeout_ms: int | None,
        times: TimeRange,
        searches: Sequence[Search],
        *,
        needs_headers: bool,
    ) -> None:
        self._needs_headers = needs_headers
        self._times = times
        self._searches = searches
        self._printer = printer
        self._limit = limit
        self._timeout_ms = timeout_ms
        self._interrupts = Interrupts()
        self.count = 0

    @property
    def has_reached_limit(self) -> bool:
        return self.count == self._limit

    def handle_signals(self) -> None:
        """For a group: SIGTERM, which service managers send, also commits what was printed."""
        self._interrupts.install(signal.SIGINT, signal.SIGTERM)

    def print_all(
        self, batches: Batches, subscription: Subscription, pipe: OutputPipe | None, partition_counts: Mapping[str, int]
    ) -> None:
        progress, stored_ends = subscription.progress, subscription.stored_ends
        out, limit = sys.stdout.buffer, self._limit
        if limit == 0:
            return
        if self._timeout_ms is not None and self._timeout_ms >= 0:
            progress.idle_s_max = self._timeout_ms / 1000
            progress.throttled_s_max = max(progress.idle_s_max, THROTTLED_S_MAX)
        if pipe is not None:
            progress.block_records_max = 1
        progress.with_headers = self._needs_headers or bool(self._searches)
        if self._times and not stored_ends:
            progress.is_wanted = self._times.may_be_in
        # No progress bar if the records are printed to the terminal, or if there is no end.
        total = None if sys.stdout.isatty() else progress.remaining()
        bar = progress_bar("Consuming", total=total) if total else nullcontext(_no_progress)
        with self._explaining_gaps(), bar as advance:
            for (topic, partition), records in batches:
                advance(len(records))
                found = records
                if self._times:
                    found = self._times.select(records, first_new_offset=stored_ends.get((topic, partition)))
                for search in self._searches:
                    found = search.select(topic, found)
                if not found:
                    continue
                taken = found if limit is None else found[: limit - self.count]
                lines = self._printer(Block(topic, partition, taken, partition_counts.get(topic, 0)))
                with self._interrupts.deferred():
                    with pipe.writing((topic, partition), taken.offsets[0], len(lines)) if pipe else nullcontext():
                        out.write(lines)
                        out.flush()
                    progress.positions[topic, partition] = taken.offsets[-1] + 1
                    self.count += len(taken)
                if self.count == limit:
                    break
                if pipe is not None:
                    # Blocks grow with the output, until they have about the size of a pipe.
                    progress.block_records_max = min(self.count, BLOCK_BYTES * len(taken) // (len(lines) + 1) + 1)
        if self._searches and not self.count:
            self._searches[-1].explain_empty_result()

    @contextmanager
    def _explaining_gaps(self) -> Iterator[None]:
        """Also after Ctrl-C, which is the normal end of --follow."""
        try:
            yield
        finally:
            for search in self._searches:
                search.explain_gaps()


def _no_progress(size: int) -> None:
    """Used when no progress bar is shown."""
