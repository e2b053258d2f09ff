"""`millstream produce`: produces one record for each line of its input."""

from __future__ import annotations

import errno
import os
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import StrEnum
from functools import partial
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_configs
from millstream.broker.client.errors import ClientError, InvalidArgument
from millstream.broker.operations.imports import Import, Wish
from millstream.broker.operations.old_records import RetentionCheck
from millstream.broker.operations.partitioners import Partitioner
from millstream.broker.platform.heap import keep_freed_memory
from millstream.broker.record_files.formats import InputFormat, placing
from millstream.broker.record_files.lines import Content, Layout, LineLimit, Lines
from millstream.broker.record_files.parsing import NO_SCHEMAS, Encoders, Parser, Reporter, each_line, parsed
from millstream.broker.record_files.value_lines import ValueRules
from millstream.broker.tools.cli.kafka_tools.invocation import current_tool
from millstream.broker.tools.cli.options import (
    ConsoleProperties,
    Json,
    SchemaRegistry,
    did_you_mean,
    needing,
    parse_pairs,
    with_options,
)
from millstream.broker.tools.cli.output import counted, progress_bar, say_no_effect, show_result, warn
from millstream.broker.tools.cli.records.console_properties import Properties
from millstream.broker.tools.cli.records.line_import import LineImport
from millstream.broker.tools.cli.records.produce_input import (
    ConsoleReader,
    Source,
    with_headers,
    within_retention,
)
from millstream.protocol import ErrorCode, KafkaError
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.messages.produce import ACKS_ALL
from millstream.protocol.records import Compression

AS_WRITTEN = "add --as-written"
CHOOSE_PARTITION = "To write the record, add --partitioner java, --partitioner librdkafka, or --partition NUMBER"
MESSAGE_BYTES_DEFAULT = 1024 * 1024
# An input line may be this many times longer than max.message.bytes, because a JSON escape takes six bytes.
LINE_FACTOR = 6
# The same factor with compression. Few records are compressed to less than a hundredth.
COMPRESSED_LINE_FACTOR = 100


class Acks(StrEnum):
    NONE = "0"
    LEADER = "1"
    ALL = "all"


class Codec(StrEnum):
    NONE = "none"
    GZIP = "gzip"
    SNAPPY = "snappy"
    LZ4 = "lz4"
    ZSTD = "zstd"


@dataclass(frozen=True, slots=True)
class Schemas:
    """The options about schemas. Without a registry, the records have none."""

    schema_registry: SchemaRegistry = None
    schema_id: Annotated[
        int | None,
        typer.Option("--schema-id", min=1, help="Id of the schema of the values. Default: the latest of TOPIC-value."),
    ] = None
    key_schema_id: Annotated[
        int | None,
        typer.Option(
            "--key-schema-id",
            min=1,
            help="Id of the schema of the keys. Default: the latest of TOPIC-key. Without one, keys are text.",
        ),
    ] = None

    def __post_init__(self) -> None:
        if not self.schema_registry and (self.schema_id or self.key_schema_id):
            raise typer.BadParameter("it is needed for the schema", param_hint="--schema-registry")


@with_options(Schemas)
def produce(
    client: Client,
    topic: Annotated[
        str, typer.Argument(help="Topic to write to. It is created if auto.create.topics.enable is set on the broker.")
    ],
    file: Annotated[
        str | None, typer.Option("--file", "-f", help="Read the lines from this file instead of standard input.")
    ] = None,
    value_file: Annotated[
        list[str] | None,
        typer.Option("--value-file", metavar="FILE", help="Write this whole file as one record. Can be repeated."),
    ] = None,
    format: Annotated[
        InputFormat,
        typer.Option(
            "--format",
            "-F",
            help="What a line contains: a value, a record as `millstream consume --json` or `kcat -J` prints it, "
            "or a value in Avro's own JSON.",
        ),
    ] = InputFormat.VALUE,
    layout: Annotated[
        Layout | None,
        typer.Option(
            "--layout",
            help="Where a record ends: with each line, each JSON document, or each row of a table. "
            "Default: by the suffix of the file, or else lines.",
        ),
    ] = None,
    key_separator: Annotated[
        str | None,
        typer.Option(
            "--key-separator",
            "-K",
            help="Use the text before the first separator, such as : or \\t, as the key. Without it, keys are null.",
        ),
    ] = None,
    key: Annotated[str | None, typer.Option("--key", "-k", help="Use this key for every record.")] = None,
    header: Annotated[
        list[str] | None,
        typer.Option("--header", "-H", metavar="NAME=VALUE", help="Add this header to every record. Can be repeated."),
    ] = None,
    partition: Annotated[
        int | None, typer.Option("--partition", "-p", min=0, help="Write all records to this partition.")
    ] = None,
    partitioner: Annotated[
        Partitioner | None,
        typer.Option(
            "--partitioner",
            help="Place keys as this client does by default: java with murmur2, or librdkafka with CRC32.",
        ),
    ] = None,
    acks: Annotated[
        Acks,
        typer.Option(
            "--acks", help="Wait for no acknowledgement (0), for the leader (1), or for all in-sync replicas (all)."
        ),
    ] = Acks.ALL,
    compression: Annotated[
        Codec, typer.Option("--compression", "-z", help="Compression of the record batches.")
    ] = Codec.NONE,
    tombstones: Annotated[
        bool,
        typer.Option(
            "--tombstones", help="Write a null value for an empty one. It deletes the key in a compacted topic."
        ),
    ] = False,
    skip_lines: Annotated[
        int, typer.Option("--skip-lines", min=0, help="Leave out the first lines, which a former import has written.")
    ] = 0,
    as_written: Annotated[
        bool,
        typer.Option(
            "--as-written",
            help="Write each line, even if it is blank or looks like a mistake, and keep the partitions of an export.",
        ),
    ] = False,
    accept_loss: Annotated[
        bool, typer.Option("--accept-loss", help="Also write records that are so old that retention deletes them.")
    ] = False,
    like_kcat: Annotated[bool, typer.Option("-P", hidden=True, help="Read the input as kcat does.")] = False,
    console_properties: ConsoleProperties = None,
    *,
    schemas: Schemas,
    as_json: Json = False,
) -> None:
    """Produce one record for each line of standard input or of a file.

    Records are sent as soon as their lines are read. A key goes to the same partition as with Kafka's Java client, or
    as with librdkafka if the topic's keys fit only that. A compacted topic whose keys fit neither needs --partitioner.

    A file is checked first, so that nothing is written if it has a mistake. --layout reads indented JSON, or a table
    with line breaks in its cells, whatever the name of the file.

    With --format json, records keep their key, value, headers and timestamp. They also keep their partition, unless
    they are exported from a topic with another number of partitions, or --partition or --partitioner chooses it.

    With --schema-registry, values are JSON, and are written with their schema in Avro, JSON or Protobuf.

    \b
    Examples:
      echo hello | millstream produce greetings
      millstream produce users --key-separator : --file users.txt --compression zstd
      echo '{"id": 7}' | millstream produce orders --schema-registry http://127.0.0.1:8081
      millstream produce orders -H source=import --acks 1 --json < orders.ndjson
      millstream consume orders --json | millstream produce copy --format json

    These options of kafka-console-producer work too: --topic, --property parse.key=true, --property key.separator=:
    """
    headers = [(each, None) if like_kcat and "=" not in each else _header(each) for each in header or []]
    # With both, kcat gives the key to the lines that have none.
    _check_keys(format, key_separator, None if like_kcat and key_separator else key, tombstones=tombstones)
    _check_files(file, value_file or [])  # before the topic is created
    try:
        format.check_layout(layout)
    except ValueError as error:
        raise typer.BadParameter(str(error), param_hint="--layout") from None
    if value_file and layout is not None:
        say_no_effect("--layout", "a whole file is one value")
    if value_file and key_separator is not None:
        say_no_effect("--key-separator", "a whole file is one value")
        key_separator = None
    is_other_tool = like_kcat or current_tool() is not None
    encoders = _encoders(client, topic, schemas, avro_json=format is InputFormat.AVRO_JSON)
    reporter = Reporter(_warning_once(), escape=None if as_written or is_other_tool else AS_WRITTEN)
    rules = ValueRules(key_separator, key, tombstones, like_kcat)
    parse = format.parser(reporter, encoders, rules)
    keeps_blank = tombstones or (encoders.value is not None and encoders.value.is_for_text)
    options = format.read_options(AS_WRITTEN, layout, key_separator, encoders, warn, keeps_blank=keeps_blank)
    # Plain values cannot have a mistake.
    is_checked = any(encoders) or options.content is not Content.VALUES
    check = format.parser(Reporter(escape=reporter.escape), encoders, rules) if is_checked else None
    if console_properties:
        if schemas.schema_registry or key or key_separator or tombstones or format is InputFormat.JSON:
            raise typer.BadParameter(
                "they cannot be combined with options for keys, null values, JSON or schemas",
                param_hint="parse.headers, null.marker and ignore.error",
            )
        properties = Properties(dict(parse_pairs(console_properties, option="--reader-property")))
        parse = check = partial(each_line, ConsoleReader(properties))
        options = options._replace(content=Content.KEYS_AND_VALUES)
    if is_other_tool and format is not InputFormat.JSON:
        options = options._replace(content=Content.LINES)
    options = options._replace(skipped_lines=skip_lines)
    started_s = time.monotonic()
    with needing(client, "WRITE", topic, ["--producer", "--topic", topic]):
        _require_topic(client, topic)
        producer = Import(
            client,
            topic,
            Wish(partitioner or (Partitioner.JAVA if current_tool() else None), as_written, warn),
            acks=ACKS_ALL if acks is Acks.ALL else int(acks.value),
            compression=Compression[compression.name],
            partition=partition,
        )
        if partition is None:
            parse = placing(parse, producer.placement, CHOOSE_PARTITION)
        retention = producer.retention if format is InputFormat.JSON and not accept_loss else None
        limit = partial(_line_limit, client, topic, compression)
        chosen = options.as_written() if as_written else options
        plain_separator = None if any(encoders) else options.key_separator
        source = Source(file, value_file or [], chosen, limit, skip_lines, plain_separator)
        parse = with_headers(parse, headers) if headers else parse
        trial = source.trial(check, parse, retention) if source.is_regular_file() and not is_other_tool else ()
        _import(source, trial, parse, producer, retention)
        is_confirmed = producer.confirm()
    if not is_confirmed:
        warn("a broker has not answered in time, so the last records may not be written yet. --timeout waits longer")
    seconds, count = time.monotonic() - started_s, producer.written_count
    show_result(
        {"topic": topic, "records": count, "bytes": producer.value_bytes, "seconds": seconds},
        f"{'Produced' if is_confirmed else 'Sent'} {counted(count, 'record')} to {topic}.",
        as_json=as_json,
    )


def _import(
    source: Source, trial: Iterable[Lines], parse: Parser, producer: Import, retention: RetentionCheck | None
) -> None:
    keep_freed_memory()
    writer = LineImport(producer)
    writer.check(trial)
    blocks = (each for lines in source.blocks(before_wait=writer.flush) for each in parsed(lines, parse))
    with progress_bar("Producing", total=os.path.getsize(source.file) if source.file else None) as advance:
        writer.write(blocks if retention is None else within_retention(blocks, retention), advance)


def _warning_once() -> Callable[[int, str], None]:
    said: set[str] = set()

    def warn_once(number: int, sentence: str) -> None:
        if sentence not in said:
            said.add(sentence)
            warn(f"{sentence} (first in line {number})")

    return warn_once


def _header(text: str) -> tuple[str, bytes]:
    [(name, value)] = parse_pairs([text], option="--header")
    # Python decodes arguments that are not UTF-8 to surrogates. Restore their original bytes.
    return name, value.encode("utf-8", "surrogateescape")


def _check_files(file: str | None, value_files: list[str]) -> None:
    if file is not None and value_files:
        raise typer.BadParameter("use either it or --file", param_hint="--value-file")
    for name in value_files if file is None else [file]:
        if not os.path.exists(name):
            raise InvalidArgument(f"cannot read {name}: {os.strerror(errno.ENOENT)}")


def _check_keys(format: InputFormat, key_separator: str | None, key: str | None, *, tombstones: bool) -> None:
    if format is InputFormat.JSON and (key_separator is not None or tombstones):
        raise typer.BadParameter("the lines have their own keys and null values", param_hint="--format json")
    if key is not None and (key_separator is not None or format is InputFormat.JSON):
        raise typer.BadParameter("the lines have their own keys", param_hint="--key")
    if key_separator == "":
        raise typer.BadParameter("it must not be empty", param_hint="--key-separator")


def _encoders(client: Client, topic: str, schemas: Schemas, *, avro_json: bool) -> Encoders:
    if not schemas.schema_registry:
        if avro_json:
            raise typer.BadParameter("it is needed for the format avro-json", param_hint="--schema-registry")
        return NO_SCHEMAS
    # Imported late: most topics have no schema.
    from millstream.broker.tools.cli.records.registry_client import registry_of
    from millstream.broker.tools.cli.records.schema_values import value_encoder

    registry = registry_of(client, schemas.schema_registry)
    value = value_encoder(registry, f"{topic}-value", schemas.schema_id, avro_json=avro_json)
    if value is None:
        raise ClientError(
            f"the schema registry at {registry.address} has no subject {topic}-value: register a schema for it, "
            "choose one with --schema-id, or write plain text with --schema-registry ''. To copy a topic, use this "
            "option for both commands"
        )
    return Encoders(value_encoder(registry, f"{topic}-key", schemas.key_schema_id, avro_json=avro_json), value)


def _require_topic(client: Client, topic: str) -> None:
    """Wait until the topic exists. Raises KafkaError, with a similar name if the topic stays missing."""
    try:
        client.topics([topic], create=True)
    except KafkaError as error:
        if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            raise
        others = [each.name or "" for each in client.metadata(None).topics if each.name != topic]
        raise KafkaError(error.code, error.message + did_you_mean(topic, others)) from None


def _line_limit(client: Client, topic: str, compression: Codec) -> LineLimit:
    """The length above which a line cannot fit into the topic's max.message.bytes."""
    try:
        (setting,) = describe_configs(client, ResourceType.TOPIC, topic, keys=["max.message.bytes"])
        record_bytes_max = int(setting.value or MESSAGE_BYTES_DEFAULT)
        name = f"the topic's max.message.bytes={record_bytes_max}"
    except (KafkaError, ClientError, ValueError):  # for example, the user may not read the topic's settings
        record_bytes_max = MESSAGE_BYTES_DEFAULT
        name = "the default max.message.bytes, and the topic's own setting cannot be read"
    return LineLimit(record_bytes_max * (LINE_FACTOR if compression is Codec.NONE else COMPRESSED_LINE_FACTOR), name)
