"""`millstream consume`: prints the records of a topic, one per line."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, nullcontext
from enum import StrEnum
from functools import cache
from typing import TYPE_CHECKING, Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.consumer import Batches, Progress
from millstream.broker.client.errors import Unreachable
from millstream.broker.client.group_consumer import GroupConsumer
from millstream.broker.client.number_types import NumberType
from millstream.broker.client.record_objects import Decode, Decoded, no_schema
from millstream.broker.extensions.schemas.values.framing import Side, data_of, framed
from millstream.broker.text import unescaped
from millstream.broker.tools.cli.kafka_tools.invocation import current_tool
from millstream.broker.tools.cli.options import (
    ConsoleProperties,
    Json,
    SchemaRegistry,
    needing,
    parse_pairs,
    parse_time_ms,
)
from millstream.broker.tools.cli.output import progress_bar, say, say_no_effect
from millstream.broker.tools.cli.records.console_properties import Properties
from millstream.broker.tools.cli.records.consume_positions import BEGINNING, checked_start
from millstream.broker.tools.cli.records.interrupts import Interrupts, ended_like_ctrl_c
from millstream.broker.tools.cli.records.output_pipe import OutputPipe
from millstream.broker.tools.cli.records.record_formats import (
    KAFKA_STYLE,
    KCAT_STYLE,
    OWN_STYLE,
    Format,
    Formatter,
    Template,
    formatter,
    number_type_of,
    parse_format,
)
from millstream.broker.tools.cli.records.subscription import Subscription, Wanted
from millstream.broker.tools.cli.topics.patterns import chosen_topics, pattern_of
from millstream.protocol.records import Record

if TYPE_CHECKING:
    from millstream.broker.tools.cli.records.key_search import KeySearch


class IsolationLevel(StrEnum):
    """The values of a consumer's isolation.level."""

    READ_UNCOMMITTED = "read_uncommitted"
    READ_COMMITTED = "read_committed"


def consume_topic(
    client: Client,
    topic: Annotated[str, typer.Argument(help="Topic to read.")],
    start: Annotated[
        str,
        typer.Option(
            "--from",
            "-o",
            metavar="POSITION",
            help="Where to start: beginning, end, an offset, -N for the last N records of each partition, "
            "-5m for five minutes ago, an ISO 8601 time, or @ and milliseconds since 1970.",
        ),
    ] = BEGINNING,
    until: Annotated[
        str | None,
        typer.Option("--until", metavar="TIME", help="Stop before each partition's first record from this time."),
    ] = None,
    partition: Annotated[
        list[int] | None, typer.Option("--partition", "-p", min=0, help="Read only this partition. Can be repeated.")
    ] = None,
    key: Annotated[
        str | None, typer.Option("--key", "-k", help="Print only the records with exactly this key.")
    ] = None,
    max_messages: Annotated[
        int | None, typer.Option("--max-messages", "-n", min=1, help="Stop after this many records.")
    ] = None,
    follow: Annotated[
        bool, typer.Option("--follow", "-f", help="Wait for new records instead of stopping at the end.")
    ] = False,
    timeout_ms: Annotated[
        int | None,
        typer.Option("--timeout-ms", help="Wait for new records, and stop if none arrives for so long. -1: no limit."),
    ] = None,
    regex: Annotated[
        bool, typer.Option("--regex", help="TOPIC is a regular expression: read all topics that match it now.")
    ] = False,
    format: Annotated[
        str,
        typer.Option(
            "--format",
            "-F",
            metavar="FORMAT",
            help="What to print for each record: value, key-value, full, json, or a template such as '%k: %s\\n'.",
        ),
    ] = Format.VALUE,
    key_separator: Annotated[
        str, typer.Option("--key-separator", "-K", help="Printed between key and value with --format key-value.")
    ] = "\t",
    key_type: Annotated[
        NumberType | None,
        typer.Option("--key-type", metavar="TYPE", help=f"Keys are big-endian numbers: {', '.join(NumberType)}."),
    ] = None,
    value_type: Annotated[
        NumberType | None, typer.Option("--value-type", metavar="TYPE", help="The same for values.")
    ] = None,
    group: Annotated[
        str | None,
        typer.Option(
            "--group",
            "-g",
            help="Read as a member of this consumer group: start at its committed offsets and commit every second. "
            "With --partition, use its offsets without joining it.",
        ),
    ] = None,
    isolation_level: Annotated[
        IsolationLevel | None,
        typer.Option(
            "--isolation-level",
            help="read_uncommitted also prints the records of open and aborted transactions. Default: read_committed, "
            "except as kafka-console-consumer.",
        ),
    ] = None,
    shows_null: Annotated[bool, typer.Option("-Z", hidden=True, help="Print NULL for nothing, as kcat does.")] = False,
    console_properties: ConsoleProperties = None,
    schema_registry: SchemaRegistry = None,
    as_json: Json = False,
) -> None:
    """Read a topic and print one line for each record.

    Stops at the offset that was the end of each partition at the start, unless --follow is given.

    Several processes with the same --group divide the partitions among them. If one stops, the others take over its
    partitions. If it was killed, they read the records again that it had not committed.

    With --schema-registry, keys and values that have a schema are printed as JSON, and all others as they are.

    --key searches all partitions, from --from on. With --key-type, it is a number. With --schema-registry, it also
    finds keys that have a schema: type them as they are printed.

    A template has these fields: %k key, %s value, %h headers, %t topic, %p partition, %o offset, %T timestamp in
    milliseconds, %K and %S sizes in bytes. It needs a \\n for a new line.

    \b
    Examples:
      millstream consume orders
      millstream consume orders --schema-registry http://127.0.0.1:8081 --json | jq .value.id
      millstream consume orders --format '%p %o %k %s\\n'
      millstream consume orders --key 42 --from -2h
      millstream consume word-counts --value-type int64 --format key-value
      millstream consume orders --from end --follow --format full
      millstream consume orders --from 2026-01-31T12:00:00 --max-messages 10 --json
      millstream consume orders --group billing --follow

    These options of kafka-console-consumer work too: --topic, --from-beginning, --offset, --property print.key=true.
    """
    start, follow = checked_start(start), follow or timeout_ms is not None
    until_ms = None if until is None else parse_time_ms(until)
    if follow and until_ms is not None:
        say_no_effect("waiting for new records", "--until only reads those that exist")
        follow = False
    kind = Format.JSON if as_json else parse_format(format)
    properties = Properties(dict(parse_pairs(console_properties or (), option="--formatter-property")))
    like_kafka = current_tool() and kind is Format.VALUE
    search = None
    if key is not None:
        if group is not None:
            raise typer.BadParameter("with --group, the group would skip all other records", param_hint="--key")
        # Imported late: it loads the encoders of schemas.
        from millstream.broker.tools.cli.records.key_search import KeySearch

        search = KeySearch(
            client, key, key_type or number_type_of(properties.peek("key.deserializer")), schema_registry
        )
    line_of = formatter(
        kind,
        unescaped(key_separator),
        properties=properties,
        decode=_with_numbers(_decoder(client, schema_registry, properties), {"key": key_type, "value": value_type}),
        for_terminal=sys.stdout.isatty(),
        style=KCAT_STYLE if shows_null else KAFKA_STYLE if like_kafka else OWN_STYLE,
    )
    line_end = b"" if isinstance(kind, Template) else properties.data("line.separator", "\n")
    printer = _Printer(line_of, line_end, 0 if properties.text("max.messages") else max_messages, timeout_ms, search)
    read_committed = isolation_level is IsolationLevel.READ_COMMITTED if isolation_level else not current_tool()
    _read(client, Wanted(topic, regex, partition, start, group, read_committed, follow, until_ms), properties, printer)


def _read(client: Client, wanted: Wanted, properties: Properties, printer: _Printer) -> None:
    waits = current_tool() is not None and wanted.follow
    creates_topic = waits and properties.flag("allow.auto.create.topics", default=True)
    pipe = OutputPipe()
    if current_tool():
        pipe.accept_all()  # Kafka's tool commits all that it has printed
    subscription = Subscription(client, wanted, properties, pipe.may_commit)
    properties.report_unused()
    topics = [wanted.topic]
    if wanted.is_pattern and not waits:
        topics = chosen_topics(client, None, [pattern_of(wanted.topic)], internal=False)
    if subscription.member is not None:
        printer.handle_signals()
    topic, group = topics[0] if len(topics) == 1 else wanted.topic, wanted.group
    with (
        needing(client, "READ", topic, ["--consumer", "--topic", topic, *(["--group", group] if group else [])]),
        _ended_well(client, subscription.member, pipe, follow=wanted.follow),
        ended_like_ctrl_c() if waits else nullcontext(),
    ):
        batches = subscription.batches(creates_topic=creates_topic) if waits else subscription.existing_batches(topics)
        printer.print_all(batches, subscription.progress)
        if printer.has_reached_limit:
            pipe.accept_all()
        elif printer.count and subscription.member is not None:
            pipe.wait_for_close()
    if waits:
        say(f"Processed a total of {printer.count} messages")


def _decoder(client: Client, schema_registry: str | None, properties: Properties) -> Decode:
    if schema_registry is None and sys.stdout.isatty() and "value.deserializer" not in properties:
        return _hinting_at_registry()
    if not schema_registry:
        return no_schema
    # Imported late: most topics have no schema.
    from millstream.broker.tools.cli.records.registry_client import registry_of
    from millstream.broker.tools.cli.records.schema_values import ValueDecoder

    return ValueDecoder(registry_of(client, schema_registry))


def _with_numbers(decode: Decode, types: Mapping[Side, NumberType | None]) -> Decode:
    """Reads keys or values as numbers of the chosen type. `decode` gets the others."""
    if not any(types.values()):
        return decode
    say_once = cache(say)

    def read(topic: str, record: Record, side: Side) -> Decoded | None:
        kind, data = types[side], data_of(record, side)
        if kind is not None and data is not None:
            if (text := kind.read(data)) is not None:
                return Decoded(None, text, kind)
            say_once(kind.mismatch(side))
        return decode(topic, record, side)

    return read


def _hinting_at_registry() -> Decode:
    """Decodes nothing, but names the option at the first value that seems to have a schema."""
    say_once = cache(say)

    def hint(topic: str, record: Record, side: Side) -> None:
        if side == "value" and framed(record.value, record.headers, side) is not None:
            say_once("Note: some values seem to have a schema. To see them as JSON, add --schema-registry URL.")

    return hint


@contextmanager
def _ended_well(client: Client, member: GroupConsumer | None, pipe: OutputPipe, *, follow: bool) -> Iterator[None]:
    """Close the member of a group at the end, also after Ctrl-C or when the output pipe is closed."""
    try:
        yield
    except BrokenPipeError:
        pipe.wait_for_close()
        # The reader of our output has closed the pipe, as `head` does. Without this, Python reports another error when
        # it flushes stdout at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    except Unreachable:
        member = None  # skip the commit: it would only time out as well
        raise
    except KeyboardInterrupt:
        # The response to the interrupted request may still arrive. A new connection keeps it from being taken for the
        # response to the commit.
        client.disconnect()
        if not follow:  # with --follow, Ctrl-C is the normal way to stop
            raise
    finally:
        if member is not None:
            member.close()


class _Printer:
    """Prints up to `limit` records, all or those of a `search`, and stops if none arrives for `timeout_ms`."""

    def __init__(
        self, line_of: Formatter, line_end: bytes, limit: int | None, timeout_ms: int | None, search: KeySearch | None
    ) -> None:
        self._search = search
        self._line_of = line_of
        self._line_end = line_end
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

    def print_all(self, batches: Batches, progress: Progress) -> None:
        out, limit, line_of = sys.stdout.buffer, self._limit, self._line_of
        if limit == 0:
            return
        if self._timeout_ms is not None and self._timeout_ms >= 0:
            progress.idle_s_max = self._timeout_ms / 1000
        # No progress bar if the records are printed to the terminal, or if there is no end.
        total = None if sys.stdout.isatty() else progress.remaining()
        with progress_bar("Consuming", total=total) if total else nullcontext(_no_progress) as advance:
            for (topic, partition), records in batches:
                advance(len(records))
                found = records if self._search is None else self._search.select(topic, records)
                if not found:
                    continue
                taken = found if limit is None else found[: limit - self.count]
                lines = self._line_end.join([line_of(topic, partition, record) for record in taken] + [b""])
                with self._interrupts.deferred():
                    out.write(lines)
                    out.flush()
                    progress.positions[topic, partition] = taken[-1].offset + 1
                    self.count += len(taken)
                if self.count == limit:
                    break
        if self._search is not None and not self.count:
            self._search.explain_empty_result()


def _no_progress(size: int) -> None:
    """Used when no progress bar is shown."""
