"""`millstream consume`: prints the records of a topic, one per line."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from enum import StrEnum
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.operations.time_range import TimeRange
from millstream.broker.record_files.templates import no_schema
from millstream.broker.schemas.values.framing import Side
from millstream.broker.text.number_types import NumberType
from millstream.broker.text.printing import unescaped
from millstream.broker.tools.cli.kafka_tools.invocation import current_tool
from millstream.broker.tools.cli.options import ConsoleProperties, Json, SchemaRegistry, parse_pairs, parse_time_ms
from millstream.broker.tools.cli.output import say_no_effect
from millstream.broker.tools.cli.records.console_properties import Properties
from millstream.broker.tools.cli.records.consume_positions import BEGINNING, checked_start, start_time_ms
from millstream.broker.tools.cli.records.decoders import schema_decoder, with_numbers
from millstream.broker.tools.cli.records.printing import Output, Search, print_topic
from millstream.broker.tools.cli.records.record_formats import (
    KAFKA_STYLE,
    KCAT_STYLE,
    OWN_STYLE,
    Format,
    formatter,
    may_print_headers,
    number_type_of,
    parse_format,
)
from millstream.broker.tools.cli.records.subscription import Wanted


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
        typer.Option("--until", metavar="TIME", help="Print only the records from before this time."),
    ] = None,
    has_time_positions: Annotated[
        bool, typer.Option("--times-as-positions", hidden=True, help="Times are positions in the log, as for kcat.")
    ] = False,
    partition: Annotated[
        list[int] | None, typer.Option("--partition", "-p", min=0, help="Read only this partition. Can be repeated.")
    ] = None,
    key: Annotated[
        str | None, typer.Option("--key", "-k", help="Print only the records with exactly this key.")
    ] = None,
    where: Annotated[
        str | None,
        typer.Option(
            "--where",
            metavar="CONDITION",
            help="Print only the records whose fields fulfil this, such as 'total>50 && status!=paid'.",
        ),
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
    avro_json: Annotated[
        bool,
        typer.Option("--avro-json", hidden=True, help="Print Avro's own JSON, as kafka-avro-console-consumer does."),
    ] = False,
    console_properties: ConsoleProperties = None,
    schema_registry: SchemaRegistry = None,
    as_json: Json = False,
) -> None:
    """Read a topic and print one line for each record.

    Stops at the offset that was the end of each partition at the start, unless --follow is given.

    Several processes with the same --group divide the partitions among them. If one stops, the others take over its
    partitions. If it was killed, they read the records again that it had not committed.

    With --schema-registry, keys and values that have a schema are printed as JSON, and all others as they are.

    A time in --from or --until selects exactly the records of that range, also if their timestamps are not in order.
    With --follow, the time selects among the stored records only, and every new record is printed. With --group, times
    are positions in the log, because a group must not skip records.

    --where compares the fields of JSON values, and with --schema-registry those of values with a schema. The signs are
    =, !=, <, <=, >, >=, and ~ for a regular expression. A path can be customer.id, items[0].name, @key or
    @headers.NAME. What follows the sign chooses the comparison: a number, an ISO 8601 time, or else a text. && and ||
    join comparisons.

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
      millstream consume orders --where 'total>50 && status!=paid'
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
    if (key is not None or where is not None) and group is not None:
        option = "--where" if key is None else "--key"
        raise typer.BadParameter("with --group, the group would skip all other records", param_hint=option)
    number_types: dict[Side, NumberType | None] = {"key": key_type, "value": value_type}
    searches = list(_searches(client, key, where, number_types, properties, schema_registry, follows=follow))
    has_positions = has_time_positions or group is not None or current_tool() is not None
    times = TimeRange() if has_positions else TimeRange(start_time_ms(start), until_ms)
    # An export has only one form, so that `produce --format json` needs no guess.
    decode = schema_decoder(client, schema_registry, properties, avro_json=avro_json and kind is not Format.JSON)
    needs_headers = may_print_headers(kind, properties) or decode is not no_schema  # a header can name the schema
    printer = formatter(
        kind,
        unescaped(key_separator),
        properties=properties,
        decode=with_numbers(decode, number_types),
        for_terminal=sys.stdout.isatty(),
        style=KCAT_STYLE if shows_null else KAFKA_STYLE if like_kafka else OWN_STYLE,
    )
    limit = 0 if properties.text("max.messages") else max_messages
    output = Output(printer, limit, timeout_ms, times, searches, needs_headers=needs_headers)
    read_committed = isolation_level is IsolationLevel.READ_COMMITTED if isolation_level else not current_tool()
    wanted = Wanted(topic, regex, partition, start, group, read_committed, follow, until_ms if has_positions else None)
    print_topic(client, wanted, properties, output)


def _searches(
    client: Client,
    key: str | None,
    where: str | None,
    number_types: Mapping[Side, NumberType | None],
    properties: Properties,
    schema_registry: str | None,
    *,
    follows: bool,
) -> Iterator[Search]:
    """They are imported late, because they load the code for schemas."""
    if key is not None:
        from millstream.broker.tools.cli.records.key_search import KeySearch

        key_type = number_types["key"] or number_type_of(properties.peek("key.deserializer"))
        yield KeySearch(client, key, key_type, schema_registry)
    if where is not None:
        from millstream.broker.tools.cli.records.field_search import FieldSearch

        yield FieldSearch(client, where, schema_registry, number_types, follows=follows)
