"""Options of `millstream bench`. Names are the same as in chronik-bench, the benchmark of another Kafka-like broker."""

from __future__ import annotations

from typing import Annotated

import typer

BootstrapServers = Annotated[
    str,
    typer.Option(
        "--bootstrap-servers",
        "--bootstrap-server",
        "-b",
        envvar=["MILLSTREAM_BOOTSTRAP_SERVERS", "KAFKA_BOOTSTRAP_SERVERS"],
        metavar="HOST:PORT,...",
        help="Address of at least one broker of the cluster.",
    ),
]
CommandConfig = Annotated[
    str,
    typer.Option(
        "--command-config",
        envvar="MILLSTREAM_COMMAND_CONFIG",
        metavar="FILE",
        help="Client settings for TLS and SASL, with the keys of Java's clients or of librdkafka.",
    ),
]
Topic = Annotated[
    str | None,
    typer.Option("--topic", "-t", help="Topic to write to or to read. It is kept. Default: a temporary one."),
]
Concurrency = Annotated[
    int,
    typer.Option(
        "--concurrency", "-c", help="Number of producer connections. With --client librdkafka: records in flight."
    ),
]
MessageSize = Annotated[int, typer.Option("--message-size", "-s", help="Size of a record's value in bytes.")]
Duration = Annotated[
    str, typer.Option("--duration", "-d", help="Length of the measured part, for example 500ms, 60s, 5m or 1h.")
]
WarmupDuration = Annotated[
    str, typer.Option("--warmup-duration", "-w", help="Length of the warm-up, which is not measured.")
]
Mode = Annotated[
    str,
    typer.Option(
        "--mode",
        "-m",
        help="produce; consume; round-trip: latency from producer to consumer; metadata: create and delete topics; "
        "soak: round-trip, for long runs.",
    ),
]
Client = Annotated[
    str,
    typer.Option("--client", help="raw: prepared requests, with little overhead; librdkafka: a real client library."),
]
InFlight = Annotated[int, typer.Option("--in-flight", help="Requests in flight on each connection.")]
RecordsPerRequest = Annotated[
    int, typer.Option("--records-per-request", help="Records for each partition in a produce request.")
]
PartitionsPerRequest = Annotated[int, typer.Option("--partitions-per-request", help="Partitions in a produce request.")]
Processes = Annotated[int, typer.Option("--processes", help="Number of load generator processes.")]
CompressionType = Annotated[str, typer.Option("--compression", help="none, gzip, snappy, lz4 or zstd.")]
Partitions = Annotated[
    int | None, typer.Option("--partitions", "-p", help="Partitions of a new topic. Default: one for each broker.")
]
ReplicationFactor = Annotated[
    int | None,
    typer.Option("--replication-factor", "-r", help="Replicas of a new topic. Default: as the cluster chooses."),
]
TopicConfig = Annotated[
    list[str] | None,
    typer.Option("--topic-config", metavar="KEY=VALUE", help="A setting of the topic, if it is created. Repeatable."),
]
Acks = Annotated[str, typer.Option("--acks", help="0, 1 or all.")]
Idempotent = Annotated[bool, typer.Option("--idempotent", help="Use idempotent producers.")]
LingerMs = Annotated[int | None, typer.Option("--linger-ms", help="linger.ms of librdkafka. Default: 0.")]
BatchSize = Annotated[int | None, typer.Option("--batch-size", help="batch.size of librdkafka. Default: 16384.")]
RequestTimeoutMs = Annotated[int, typer.Option("--request-timeout-ms", help="How long to wait for a response.")]
MessageTimeoutMs = Annotated[
    int | None, typer.Option("--message-timeout-ms", help="message.timeout.ms of librdkafka. Default: 60000.")
]
ReportIntervalSecs = Annotated[
    int,
    typer.Option("--report-interval-secs", min=1, help="Time between progress lines if stdout is not a terminal."),
]
PrometheusPort = Annotated[
    int | None,
    typer.Option("--prometheus-port", min=1, max=65535, help="Serve metrics at this port during the run."),
]
CsvOutput = Annotated[
    str | None, typer.Option("--csv-output", metavar="FILE", help="Append the result to this CSV file.")
]
JsonOutput = Annotated[
    str | None, typer.Option("--json-output", metavar="FILE", help="Write the result as JSON to this file.")
]
Report = Annotated[
    str | None, typer.Option("--report", metavar="DIR", help="Write an HTML report with charts to this directory.")
]
Consumers = Annotated[int, typer.Option("--consumers", help="Number of consumers in consume and round-trip mode.")]
FanOut = Annotated[
    bool, typer.Option("--fan-out", help="Every consumer reads all partitions. Default: they divide the partitions.")
]
ReadCommitted = Annotated[
    bool,
    typer.Option(
        "--read-committed",
        help="Read up to the first open transaction. Aborted records are received and counted, too.",
    ),
]
FetchBytesMax = Annotated[
    int, typer.Option("--fetch-bytes-max", help="Maximum size of a fetch response, and of each partition in it.")
]
ConsumerGroup = Annotated[
    str | None,
    typer.Option("--consumer-group", help="Prefix of the consumer group's name. Only with --client librdkafka."),
]
MessageCount = Annotated[
    int, typer.Option("--message-count", "-n", help="Stop after this many records. 0: run for --duration.")
]
RateLimit = Annotated[
    float,
    typer.Option(
        "--rate-limit",
        help="Send this many records per second in total, whether or not the broker keeps up (open loop). "
        "0: send as fast as the broker responds (closed loop).",
    ),
]
KeyPattern = Annotated[str, typer.Option("--key-pattern", help="random, sequential or fixed.")]
PayloadPattern = Annotated[
    str,
    typer.Option(
        "--payload-pattern",
        help="random, zeros or text; events: as applications write them, with a UUID as the key, about 100 to 600 "
        "bytes of JSON and two headers.",
    ),
]
AsWritten = Annotated[
    bool, typer.Option("--as-written", help="Take each line of --payload-file as a value, also a part of JSON or CSV.")
]
PayloadFile = Annotated[
    str,
    typer.Option(
        "--payload-file",
        metavar="FILE",
        help="Send the lines of this file as values, again and again. At most its first 20,000 lines and 16 MiB are "
        "used. Empty lines are skipped.",
    ),
]
Header = Annotated[
    list[str] | None, typer.Option("--header", metavar="NAME=VALUE", help="A header of every record. Repeatable.")
]
CreateTopic = Annotated[
    bool, typer.Option("--create-topic", help="Fail if the topic exists. Default: use an existing topic.")
]
DeleteTopicAfter = Annotated[
    bool, typer.Option("--delete-topic-after", help="Delete the topic after the run, even if it existed before.")
]
Validate = Annotated[
    bool, typer.Option("--validate/--no-validate", help="Read back all records, and count lost and duplicated ones.")
]
DisableAutoCommit = Annotated[
    bool, typer.Option("--disable-auto-commit", help="Do not commit offsets. Only with --client librdkafka.")
]
MetadataStep = Annotated[
    str,
    typer.Option("--metadata-step", help="What metadata mode measures: create, auto-create, delete or create-delete."),
]
Verbose = Annotated[
    bool,
    typer.Option(
        "--verbose", "-v", help="Show partition leaders, a line every second, and the CPU use of each process."
    ),
]
Quiet = Annotated[bool, typer.Option("--quiet", "-q", help="Do not show progress.")]
Json = Annotated[bool, typer.Option("--json", help="Print the result as JSON.")]


def bench(
    bootstrap_servers: BootstrapServers = "127.0.0.1:9092",
    command_config: CommandConfig = "",
    topic: Topic = None,
    concurrency: Concurrency = 64,
    message_size: MessageSize = 1024,
    duration: Duration = "60s",
    warmup_duration: WarmupDuration = "5s",
    mode: Mode = "produce",
    client: Client = "raw",
    in_flight: InFlight = 1,
    records_per_request: RecordsPerRequest = 1,
    partitions_per_request: PartitionsPerRequest = 1,
    processes: Processes = 1,
    compression: CompressionType = "none",
    partitions: Partitions = None,
    replication_factor: ReplicationFactor = None,
    topic_config: TopicConfig = None,
    acks: Acks = "1",
    idempotent: Idempotent = False,
    linger_ms: LingerMs = None,
    batch_size: BatchSize = None,
    request_timeout_ms: RequestTimeoutMs = 30_000,
    message_timeout_ms: MessageTimeoutMs = None,
    report_interval_secs: ReportIntervalSecs = 5,
    prometheus_port: PrometheusPort = None,
    csv_output: CsvOutput = None,
    json_output: JsonOutput = None,
    report: Report = None,
    consumers: Consumers = 1,
    fan_out: FanOut = False,
    read_committed: ReadCommitted = False,
    fetch_bytes_max: FetchBytesMax = 1 << 20,
    consumer_group: ConsumerGroup = None,
    message_count: MessageCount = 0,
    rate_limit: RateLimit = 0.0,
    key_pattern: KeyPattern = "random",
    payload_pattern: PayloadPattern = "random",
    create_topic: CreateTopic = False,
    delete_topic_after: DeleteTopicAfter = False,
    validate: Validate = True,
    disable_auto_commit: DisableAutoCommit = False,
    metadata_step: MetadataStep = "create-delete",
    verbose: Verbose = False,
    quiet: Quiet = False,
    payload_file: PayloadFile = "",
    as_written: AsWritten = False,
    header: Header = None,
    as_json: Json = False,
) -> None:
    """Measure the throughput and latency of a Kafka-compatible broker, and check for lost records.

    Without --topic, it creates a topic on all brokers, and removes it at the end.

    \b
    Examples:
      millstream bench --concurrency 64 --duration 10s
      millstream bench --payload-pattern events --records-per-request 50 --compression lz4
      millstream bench --mode consume --message-count 1000000
      millstream bench --mode round-trip --rate-limit 1000 --acks all
    """
    arguments = locals()
    # Imported late, so that `millstream bench --help` is fast.
    from millstream.broker.tools.bench import command

    raise typer.Exit(command.execute(arguments))
