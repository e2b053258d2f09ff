"""`millstream topics`: list, create, describe, alter, empty and delete topics. `millstream offsets`: their offsets."""

from __future__ import annotations

import base64
import re
from collections.abc import Collection, Iterable, Mapping
from typing import Annotated, Any

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.client.errors import ClientError, UnknownTopic, ignoring
from millstream.broker.client.offsets import end_offsets, first_offsets, list_offsets
from millstream.broker.client.reassignments import reassignments
from millstream.broker.client.sizes import partition_sizes, topic_size
from millstream.broker.operations.topics import Growth, NewTopic, TopicDeletion, plan_deletion, plan_growth, state_in
from millstream.broker.text.topic_names import name_some
from millstream.broker.tools.cli.kafka_tools.invocation import current_tool, imitated_tool
from millstream.broker.tools.cli.kafka_tools.topics_output import Moves, show_creation, show_topics
from millstream.broker.tools.cli.options import (
    DryRun,
    Json,
    NamesOnly,
    Yes,
    did_you_mean,
    named_partitions,
    parse_settings,
    parse_time_ms,
    suggesting,
    with_options,
)
from millstream.broker.tools.cli.other_tools.kafka_cli_compat import KafkaCommand, KafkaGroup
from millstream.broker.tools.cli.output import (
    format_size,
    raise_all,
    say,
    show,
    show_json,
    show_result,
    show_rows,
    warn,
)
from millstream.broker.tools.cli.plans import REPORT, obtain_consent, show_dry_run
from millstream.broker.tools.cli.topics.filters import PartitionFilter
from millstream.broker.tools.cli.topics.patterns import (
    Matching,
    chosen_topics,
    matching_partitions,
    matching_topics,
    partition_range,
)
from millstream.broker.tools.cli.topics.record_deletion import empty
from millstream.protocol import ApiKey, ErrorCode, KafkaError, TopicPartition
from millstream.protocol.config_numbers import ConfigSource
from millstream.protocol.messages.configs import DescribeConfigsResourceResult
from millstream.protocol.messages.list_offsets import EARLIEST, EARLIEST_LOCAL, LATEST, LATEST_TIERED, MAX_TIMESTAMP
from millstream.protocol.messages.metadata import MetadataResponseTopic

NO_LEADER = -1
_TIERED_COLUMNS = {"earliest": "EARLIEST", "earliest_local": "EARLIEST LOCAL"}
_SIZE_COLUMN = {"size_bytes": "SIZE"}

app = typer.Typer(cls=KafkaGroup, no_args_is_help=True, help="List, create, describe, alter, empty and delete topics.")
app.command("empty", cls=KafkaCommand)(empty)

Names = Annotated[list[str] | None, typer.Argument(metavar="TOPIC", help="Names of the topics.")]
IfExists = Annotated[bool, typer.Option("--if-exists", help="Ignore topics that do not exist.")]
ExcludeInternal = Annotated[bool, typer.Option("--exclude-internal", help="Leave out internal topics.")]
Sizes = Annotated[
    bool,
    typer.Option("--sizes", help="Show the disk space of one replica. It is unknown if a leader does not answer."),
]


@app.command("list", cls=KafkaCommand)
def list_topics(
    client: Client,
    internal: Annotated[bool, typer.Option("--internal", help="Include internal topics.")] = False,
    matching: Matching = None,
    sizes: Sizes = False,
    names: NamesOnly = False,
    as_json: Json = False,
) -> None:
    """List the topics with their number of partitions and replicas.

    \b
    Examples:
      millstream topics list
      millstream topics list --internal --sizes --json
      millstream topics list --matching 'orders.*'
    """
    if tool := imitated_tool():
        show(*matching_topics(client, matching or [".*"], internal=not tool.has("--exclude-internal")) or [""])
        return
    wanted = set(matching_topics(client, matching, internal=internal) if matching else ())
    found = [topic for topic in client.topics(None) if internal or not topic.is_internal]
    if matching:
        found = [topic for topic in found if topic.name in wanted and (internal or not state_in(topic.name or ""))]
    if names:
        show(*(topic.name or "" for topic in found))
        return
    rows: list[dict[str, object]] = [
        {
            "topic": topic.name,
            "partitions": len(topic.partitions),
            "replicas": max((len(p.replica_nodes) for p in topic.partitions), default=0),
            "internal": topic.is_internal,
        }
        for topic in found
    ]
    columns = {"topic": "TOPIC", "partitions": "PARTITIONS", "replicas": "REPLICAS"}
    if sizes:
        known = partition_sizes(client, found, warn)
        for row, topic in zip(rows, found, strict=True):
            row["size_bytes"] = _size_of(topic, known)
        columns |= _SIZE_COLUMN
    show_rows(rows, columns=columns, as_json=as_json, empty="No topic matches." if matching else "There are no topics.")


def _size_of(topic: MetadataResponseTopic, known: Mapping[TopicPartition, int]) -> int | None:
    return topic_size([known.get((topic.name or "", each.partition_index)) for each in topic.partitions])


@app.command("create", cls=KafkaCommand)
def create_topic(
    client: Client,
    topic: Annotated[str, typer.Argument(help="Name of the new topic.")],
    partitions: Annotated[
        int, typer.Option("--partitions", "-p", help="Number of partitions. -1: the broker's num.partitions.")
    ] = -1,
    replication_factor: Annotated[
        int,
        typer.Option(
            "--replication-factor", "-r", help="Number of replicas. -1: the broker's default.replication.factor."
        ),
    ] = -1,
    replica_assignment: Annotated[
        str | None,
        typer.Option("--replica-assignment", metavar="NODES", help="The replicas of each partition, as in 1:2,2:3."),
    ] = None,
    config: Annotated[
        list[str] | None,
        typer.Option("--config", "-c", metavar="KEY=VALUE", help="A setting of the topic. Can be repeated."),
    ] = None,
    if_not_exists: Annotated[
        bool, typer.Option("--if-not-exists", help="Succeed without a change if the topic exists.")
    ] = False,
    validate_only: Annotated[
        bool, typer.Option("--validate-only", help="Only check whether the topic could be created.")
    ] = False,
    as_json: Json = False,
) -> None:
    """Create a topic.

    \b
    Examples:
      millstream topics create orders --partitions 6 -c retention.ms=7d
      millstream topics create users -c cleanup.policy=compact -c retention.ms=-1
    """
    from millstream.broker.operations.settings import warn_of_settings

    settings = parse_settings(config or [], option="--config")
    assignment = [] if replica_assignment is None else _parse_assignment(replica_assignment)
    if assignment and (partitions, replication_factor) != (-1, -1):
        raise typer.BadParameter("it replaces --partitions and --replication-factor", param_hint="--replica-assignment")
    created = False
    if not (if_not_exists and _existing(client, [topic])):
        try:
            NewTopic(topic, partitions, replication_factor, settings, assignment).create(
                client, validate_only=validate_only
            )
            created = not validate_only
        except KafkaError as error:
            # Several scripts that have waited for the broker create their topics at the same time.
            if not if_not_exists or error.code is not ErrorCode.TOPIC_ALREADY_EXISTS:
                raise
    if created:
        warn_of_settings(client, topic, warn)
    if imitated_tool():
        show_creation(topic, created=created)
        return
    show_result(
        {"topic": topic, "created": created},
        f"Created topic {topic}." if created else f"Topic {topic} was not created.",
        as_json=as_json,
    )


def _parse_assignment(text: str) -> list[list[int]]:
    if not all(node.strip().isdecimal() for node in re.split("[,:]", text)):
        raise typer.BadParameter(f"{text!r} must have the form 1:2,2:3", param_hint="--replica-assignment")
    return [[int(node) for node in nodes.split(":")] for nodes in text.split(",")]


@app.command("describe", cls=KafkaCommand)
@with_options(PartitionFilter)
def describe_topics(
    client: Client,
    topics: Annotated[
        list[str] | None, typer.Argument(metavar="TOPIC", help="Names of the topics. Default: all.")
    ] = None,
    matching: Matching = None,
    exclude_internal: ExcludeInternal = False,
    topic_id: Annotated[str | None, typer.Option("--topic-id", help="Only the topic with this id.")] = None,
    if_exists: IfExists = False,
    with_overrides: Annotated[
        bool, typer.Option("--topics-with-overrides", help="Only topics that have settings of their own.")
    ] = False,
    sizes: Sizes = False,
    *,
    only: PartitionFilter,
    as_json: Json = False,
) -> None:
    """Show the leader, replicas and in-sync replicas of each partition, and the settings of the topics.

    \b
    Examples:
      millstream topics describe orders --sizes
      millstream topics describe --json
      millstream topics describe --under-replicated-partitions
    """
    wanted = topics or None
    if matching:
        wanted = chosen_topics(client, topics, matching, internal=not exclude_internal, may_be_none=if_exists)
    if wanted and if_exists:
        wanted = _existing(client, wanted)
    with suggesting(client, wanted or []):
        found = [topic for topic in client.topics(wanted) if not (exclude_internal and topic.is_internal)]
    if topic_id is not None:
        found = [topic for topic in found if _id_text(topic) == topic_id]
        if not found and not if_exists:
            raise UnknownTopic(f"no topic has the id {topic_id}")
    moves = _moves(client) if only.under_replicated or imitated_tool() else {}
    adding = {one: move.adding_replicas for one, move in moves.items()}
    needs_settings = bool(current_tool()) or with_overrides or only.under_min_isr or only.at_min_isr
    configs = _readable_settings(client, [topic.name or "" for topic in found], is_required=needs_settings)
    described: list[dict[str, Any]] = [
        {
            "topic": topic.name,
            "topic_id": _id_text(topic),
            "internal": topic.is_internal,
            "configs": _overrides(configs[topic.name].values()) if topic.name in configs else None,
            "partitions": _partition_rows(topic, only, configs.get(topic.name or "", {}), adding),
        }
        for topic in found
    ]
    if sizes:
        _add_sizes(described, found, partition_sizes(client, found, warn))
    if only.is_chosen:
        described = [topic for topic in described if topic["partitions"]]
    if imitated_tool():
        show_topics(
            client,
            described,
            configs,
            moves,
            with_summaries=not only.is_chosen,
            with_partitions=only.is_chosen or not with_overrides,
        )
    else:
        _show_described(client, [each for each in described if each["configs"] or not with_overrides], as_json=as_json)


def _readable_settings(
    client: Client, topics: list[str], *, is_required: bool
) -> dict[str, dict[str, DescribeConfigsResourceResult]]:
    """Producers and consumers may describe a topic, but often not its settings. Such a topic is left out."""
    refused: dict[str, KafkaError] = {}
    configs = describe_topics_configs(client, topics, refused=refused)
    for error in refused.values():
        if is_required or error.code is not ErrorCode.TOPIC_AUTHORIZATION_FAILED:
            raise error
    if refused:
        say(f"The settings of {name_some(list(refused))} are not shown, because that needs DESCRIBE_CONFIGS.")
    return {topic: configs.get(topic, {}) for topic in topics if topic not in refused}


def _add_sizes(
    described: list[dict[str, Any]], topics: list[MetadataResponseTopic], known: Mapping[TopicPartition, int]
) -> None:
    for description, topic in zip(described, topics, strict=True):
        description["size_bytes"] = _size_of(topic, known)
        for row in description["partitions"]:
            row["size_bytes"] = known.get((description["topic"], row["partition"]))


def _show_described(client: Client, described: list[dict[str, Any]], *, as_json: bool) -> None:
    for topic in described:
        if (topic["configs"] or {}).get("remote.storage.enable") == "true":
            _add_first_offsets(client, topic["topic"], topic["partitions"])
    if as_json:
        show_json(described)
        return
    columns = {
        "partition": "PARTITION",
        "leader": "LEADER",
        "leader_epoch": "EPOCH",
        "replicas": "REPLICAS",
        "isr": "ISR",
    }
    for topic in described:
        settings = " ".join(f"{name}={value}" for name, value in (topic["configs"] or {}).items())
        size = f"size {format_size(topic['size_bytes'])}  " if "size_bytes" in topic else ""
        show(f"{topic['topic']}  id {topic['topic_id']}  {size}{settings}".rstrip())
        is_tiered = any("earliest" in row for row in topic["partitions"])
        more = (_SIZE_COLUMN if size else {}) | (_TIERED_COLUMNS if is_tiered else {})
        show_rows(topic["partitions"], columns=columns | more, as_json=False)


def _existing(client: Client, topics: list[str]) -> list[str]:
    existing = {found.name for found in client.topics(None)}
    return [topic for topic in topics if topic in existing]


def _id_text(topic: MetadataResponseTopic) -> str:
    return base64.urlsafe_b64encode(topic.topic_id).decode().rstrip("=")


def _moves(client: Client) -> Moves:
    """The running reassignments. Like Kafka's tool, assume none if the user may not list them."""
    if ApiKey.LIST_PARTITION_REASSIGNMENTS in client.retry(client.any).api_versions:
        with ignoring(ErrorCode.CLUSTER_AUTHORIZATION_FAILED):
            return reassignments(client)
    return {}


def _overrides(configs: Iterable[DescribeConfigsResourceResult]) -> dict[str, str | None]:
    return {config.name: config.value for config in configs if config.config_source == ConfigSource.TOPIC}


def _partition_rows(
    topic: MetadataResponseTopic,
    only: PartitionFilter,
    configs: Mapping[str, DescribeConfigsResourceResult],
    adding: Mapping[TopicPartition, Collection[int]],
) -> list[dict[str, object]]:
    setting = configs.get("min.insync.replicas")
    return [
        {
            "partition": partition.partition_index,
            "leader": partition.leader_id,
            "leader_epoch": partition.leader_epoch,
            "replicas": partition.replica_nodes,
            "isr": partition.isr_nodes,
        }
        for partition in sorted(topic.partitions, key=lambda partition: partition.partition_index)
        if only.shows(partition, setting=setting, adding=adding.get((topic.name or "", partition.partition_index), ()))
    ]


def _add_first_offsets(client: Client, topic: str, rows: list[dict[str, object]]) -> None:
    """Add the earliest and the earliest local offset to each row.

    With tiered storage, the records between them are only in the object store."""
    partitions = {(topic, int(str(row["partition"]))): row for row in rows if row["leader"] != NO_LEADER}
    try:
        earliest, earliest_local = [list_offsets(client, partitions, time) for time in (EARLIEST, EARLIEST_LOCAL)]
    except KafkaError:
        return  # describe the topic without these offsets
    for key, row in partitions.items():
        row["earliest"], row["earliest_local"] = earliest[key].offset, earliest_local[key].offset


@app.command("alter", cls=KafkaCommand)
def alter_topic(
    client: Client,
    partitions: Annotated[
        int, typer.Option("--partitions", "-p", min=1, help="New total number of partitions. It can only grow.")
    ],
    topic: Annotated[str | None, typer.Argument(help="Name of the topic.")] = None,
    matching: Matching = None,
    if_exists: IfExists = False,
    dry_run: DryRun = False,
    yes: Yes = False,
    as_json: Json = False,
) -> None:
    """Add partitions to a topic. To change its settings, use `millstream configs alter`.

    New records may then go to another partition than older records with the same key. So at a terminal, the command
    asks if the topic has records. If these are compacted, a script needs --yes, too. --matching leaves out internal
    topics and `_schemas`.

    \b
    Example:
      millstream topics alter orders --partitions 12
    """
    altered, failures = [], []
    named = None if topic is None else [topic]
    names = chosen_topics(client, named, matching, internal=False, may_be_none=if_exists, needs_name=state_in)
    plans: list[Growth] = []
    for name in _existing(client, names) if if_exists else names:
        try:
            plan = Growth(topic=name, count=partitions)
            if dry_run or not current_tool():
                plan = plan_growth(client, name, partitions)
            plans.append(plan)
        except KafkaError as error:
            failures.append(error)
    if dry_run:
        show_dry_run(*plans, as_json=as_json)
        raise_all(failures)
        return
    obtain_consent(*plans, yes=yes)
    for plan in plans:
        try:
            plan.apply(client, REPORT)
        except KafkaError as error:
            failures.append(error)
            continue
        altered.append({"topic": plan.topic, "partitions": partitions})
        if not as_json:
            say(f"Topic {plan.topic} now has {partitions} partitions.")
    if as_json and altered:
        show_json(altered if matching else altered[0])
    raise_all(failures)


@app.command("delete", cls=KafkaCommand)
def delete_topics(
    client: Client,
    topics: Names = None,
    matching: Matching = None,
    if_exists: IfExists = False,
    dry_run: DryRun = False,
    yes: Yes = False,
    as_json: Json = False,
) -> None:
    """Delete topics with all their records.

    At a terminal, it asks if they have records. Internal topics, `_schemas` and the topics with the progress of mirrors
    need their names, and a script needs --yes for them. `millstream topics list --matching` shows what --matching
    would delete.

    A broker that is down meanwhile deletes its copies when it returns.

    \b
    Examples:
      millstream topics delete orders payments
      millstream topics delete --matching 'test-.*'
    """
    topics = chosen_topics(client, topics, matching, internal=False, may_be_none=if_exists, needs_name=state_in)
    existing = {found.name or "" for found in client.topics(None)}
    wanted = [topic for topic in topics if topic in existing or not if_exists]
    plan = TopicDeletion(topics=wanted) if current_tool() and not dry_run else plan_deletion(client, wanted)
    if dry_run:
        with suggesting(client, wanted):
            client.topics(wanted)  # raises the error of a missing topic
        show_dry_run(plan, as_json=as_json)
        return
    obtain_consent(plan, yes=yes)
    result = plan.apply(client, REPORT)
    deleted = result.done
    refused = [name for name in dict.fromkeys(wanted) if name not in deleted]
    failures = [
        KafkaError(error.code, error.message + did_you_mean(name, existing))
        if isinstance(error, KafkaError) and name not in existing
        else error
        for name, error in zip(refused, result.failures, strict=True)
    ]
    show_result(
        {"deleted": deleted},
        f"Deleted: {', '.join(str(name) for name in deleted)}." if deleted else "",
        as_json=as_json,
    )
    raise_all(failures)


_NAMED_TIMES = {
    "earliest": EARLIEST,
    "latest": LATEST,
    "max-timestamp": MAX_TIMESTAMP,
    "earliest-local": EARLIEST_LOCAL,
    "latest-tiered": LATEST_TIERED,
}
# kafka-get-offsets also accepts the numbers of the protocol.
_NAMED_TIMES |= {str(number): number for number in _NAMED_TIMES.values()}


def offsets(
    client: Client,
    topics: Annotated[
        list[str] | None,
        typer.Argument(metavar="TOPIC[:PARTITION,...]", help="Topics, or some of their partitions. Default: all."),
    ] = None,
    matching: Matching = None,
    exclude_internal: ExcludeInternal = False,
    partitions: Annotated[
        str, typer.Option("--partitions", metavar="NUMBERS", help="Only these partitions of each topic, as in 0,1.")
    ] = "",
    topic_partitions: Annotated[
        str,
        typer.Option(
            "--topic-partitions",
            metavar="RULES",
            help="Patterns with partitions, as in 'orders:0,web-.*:1-3'. The end of a range is exclusive.",
        ),
    ] = "",
    at: Annotated[
        str | None,
        typer.Option(
            "--at",
            metavar="TIME",
            help="Show the offset of the first record at or after this time. TIME is -5m for five minutes ago, an ISO "
            "8601 time, @ and milliseconds since 1970, earliest, latest, or max-timestamp (the record with the latest "
            "timestamp). Tiered storage adds earliest-local (the first record on the leader's disk) and latest-tiered "
            "(the last one in the object store).",
        ),
    ] = None,
    as_json: Json = False,
) -> None:
    """Show the earliest and the end offset of partitions, or the offset at a given time.

    The end offset is the offset that the next record will get. With --at, the offset is -1 if all records are older.

    \b
    Examples:
      millstream offsets orders
      millstream offsets orders:0,1 --at 2026-01-31T12:00:00
      millstream offsets orders --at max-timestamp --json
    """
    timestamp = None if at is None else _timestamp(at)
    ranges = [partition_range(each) for each in partitions.split(",")]
    if not topics and not matching:
        wanted = matching_partitions(client, topic_partitions, internal=not exclude_internal)
    elif topic_partitions:
        raise typer.BadParameter("it names the topics itself", param_hint="--topic-partitions")
    else:
        wanted = named_partitions(client, chosen_topics(client, topics, matching, internal=not exclude_internal))
    wanted = [one for one in wanted if any(one[1] in numbers for numbers in ranges)]
    if not wanted:
        raise ClientError("no partition matches")
    if imitated_tool():
        found = list_offsets(client, wanted, LATEST if timestamp is None else timestamp)
        ordered = sorted(wanted, key=lambda one: f"{one[0]}-{one[1]}")  # as text, like Kafka's tool
        show(*(f"{one[0]}:{one[1]}:{found[one].offset}" for one in ordered if found[one].offset >= 0))
        return
    if timestamp is None:
        earliest, latest = first_offsets(client, wanted), end_offsets(client, wanted)
        rows = [
            {"topic": one[0], "partition": one[1], "earliest": earliest[one], "latest": latest[one]} for one in wanted
        ]
        columns = {"topic": "TOPIC", "partition": "PARTITION", "earliest": "EARLIEST", "latest": "END"}
    else:
        found = list_offsets(client, wanted, timestamp)
        rows = [
            {"topic": one[0], "partition": one[1], "offset": found[one].offset, "timestamp": found[one].timestamp}
            for one in wanted
        ]
        columns = {"topic": "TOPIC", "partition": "PARTITION", "offset": "OFFSET", "timestamp": "TIMESTAMP"}
    show_rows(rows, columns=columns, as_json=as_json)


def _timestamp(at: str) -> int:
    if at in _NAMED_TIMES:
        return _NAMED_TIMES[at]
    return parse_time_ms(f"@{at}" if at.isdecimal() and len(at) != len("20260131") else at)
