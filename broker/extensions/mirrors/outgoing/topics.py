"""The topics of an outgoing mirror at its target: creates them, copies their settings, and finds where a copy begins.

A new topic gets the settings that are in effect here. A topic that exists there never gets a value with which it would
delete more, because it can have records that this cluster lacks. The status reports such a difference.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial

from millstream.broker.client.client import Client
from millstream.broker.client.comparing import Log, end_alike
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.client.consumer import fetch_batch
from millstream.broker.client.errors import check, ignoring
from millstream.broker.client.offsets import end_offsets, first_offsets
from millstream.broker.client.topics import add_partitions, create_topic
from millstream.broker.extensions.mirrors.sync.remarks import Remarks, Skip, name_first
from millstream.broker.extensions.mirrors.sync.setting_rules import (
    POLICY,
    Configs,
    Difference,
    Sides,
    copy_settings,
    deletes_more,
    is_own,
)
from millstream.broker.operations.mirror_settings import MirrorSettings
from millstream.protocol import ApiKey, ErrorCode, KafkaError, TopicPartition
from millstream.protocol.config_numbers import ConfigSource, ResourceType
from millstream.protocol.messages.fetch import PartitionData
from millstream.protocol.records import read_batch_header

# The first CreateTopics version in which a replication factor of -1 means the broker's default (KIP-464). With older
# brokers, the mirror asks for up to REPLICAS replicas.
DEFAULT_REPLICAS_MIN_VERSION = 4
REPLICAS = 3
BATCH_LIMIT = "max.message.bytes"
# Settings that a topic is created with at the target even if they have their default value here. All Kafka releases
# know them, and they affect the first records.
FROM_THE_START = (
    "cleanup.policy",
    "delete.retention.ms",
    BATCH_LIMIT,
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
)
_SETTING_REFUSED = (ErrorCode.INVALID_CONFIG, ErrorCode.POLICY_VIOLATION, ErrorCode.INVALID_REQUEST)


def partition_counts(target: Client, names: Sequence[str]) -> dict[str, int]:
    """How many partitions these topics have at the target. Those that do not exist are left out."""
    response = target.retry(lambda: target.metadata(names))
    return {topic.name or "": len(topic.partitions) for topic in response.topics if not topic.error_code}


def first_settings(configs: Configs, settings: MirrorSettings) -> dict[str, str]:
    """The settings with which a topic is created at the target.

    Settings that have their default value here are left out, except those in FROM_THE_START. Those affect the first
    records, and the target's defaults for them are unknown until the topic exists."""
    return {
        name: config.value
        for name, config in configs.items()
        if config.value is not None and not settings.excludes_setting(name)
        if config.config_source != ConfigSource.DEFAULT or name in FROM_THE_START
    }


def prepare_topic(
    target: Client,
    name: str,
    partitions: int,
    existing: int | None,
    configs: Mapping[str, str],
    required: Mapping[str, str] | None = None,
) -> None:
    """Create a topic, or add the partitions that are missing. Returns when all have a leader.

    `existing` is None if the topic does not exist. Those of `configs` that the target refuses are left out, and the
    `required` settings never are. Raises ClientError or KafkaError."""
    if existing is None:
        creator = _creator(target, name, partitions)

        def create(some: Mapping[str, str], *, validate_only: bool = False) -> object:
            return creator(configs={**some, **(required or {})}, validate_only=validate_only)

        try:
            create(configs)
        except KafkaError as error:
            if error.code not in _SETTING_REFUSED:
                raise
            create(_accepted(configs, partial(create, validate_only=True)))
    elif existing < partitions:
        add_partitions(target, name, partitions)
    else:
        return
    target.retry(lambda: _require_leaders(target, name, partitions))


def ensure_topic(
    target: Client, name: str, partitions: int, configs: Mapping[str, str], required: Mapping[str, str] | None = None
) -> int:
    """Create a topic, unless another site is quicker. Returns its number of partitions.

    With -1 `partitions`, the target's default applies. Raises ClientError or KafkaError."""
    with ignoring(ErrorCode.TOPIC_ALREADY_EXISTS):
        prepare_topic(target, name, partitions, None, configs, required)
    return target.retry(lambda: _require_leaders(target, name, 1))


def create_merged_topic(own: Client, target: Client, name: str, name_there: str) -> int:
    """Create a topic at a centre, with the `cleanup.policy` that it has here. Returns its number of partitions.

    Its other settings are the centre's defaults, because a site's retention is meant for a small disk. Raises
    ClientError or KafkaError."""
    configs = describe_topics_configs(own, [name]).get(name)
    if configs is None:
        raise KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"topic {name} was deleted here")
    policy = {POLICY: configs[POLICY].value or ""}
    return ensure_topic(target, name_there, -1, policy, required=policy if "compact" in policy[POLICY] else None)


def _creator(target: Client, name: str, partitions: int) -> Callable[..., object]:
    """`create_topic` with the target's default number of replicas."""
    replicas = -1
    if target.any().version(ApiKey.CREATE_TOPICS) < DEFAULT_REPLICAS_MIN_VERSION:
        partitions, replicas = max(1, partitions), min(REPLICAS, len(target.brokers()))
    return partial(create_topic, target, name, partitions=partitions, replication_factor=replicas)


def _accepted(configs: Mapping[str, str], validate: Callable[[Mapping[str, str]], object]) -> dict[str, str]:
    def is_accepted(some: Mapping[str, str]) -> bool:
        try:
            validate(some)
        except KafkaError as error:
            if error.code not in _SETTING_REFUSED:
                raise
            return False
        return True

    # Try to leave out one setting at a time. Usually only one is refused, and a policy can demand some of the others.
    for name in configs:
        if is_accepted(others := {each: value for each, value in configs.items() if each != name}):
            return others
    accepted: dict[str, str] = {}
    for name, value in configs.items():
        if is_accepted({**accepted, name: value}):
            accepted[name] = value
    return accepted


def copy_topic_settings(
    settings: MirrorSettings, here: Mapping[str, Configs], skip: Skip, target: Client
) -> dict[str, int]:
    """Copy the settings of topics to the target.

    `here` has the local settings of topics that exist at the target. Returns the target's `max.message.bytes` for each
    topic, where it is known."""
    if not here:
        return {}
    if ApiKey.DESCRIBE_CONFIGS not in target.any().api_versions:
        skip("topic settings", f"of {name_first(list(here))}", "the target does not show which ones are in effect")
        return {}
    refused: dict[str, KafkaError] = {}
    remarks, limits = Remarks(), {}
    sides = {}
    for name, there in describe_topics_configs(target, list(map(settings.target_name, here)), refused=refused).items():
        own = here[settings.source_name(name)]
        sides[name] = Sides(own, there, partial(_why_kept, own, there))
    for name, copied, reasons in copy_settings(target, ResourceType.TOPIC, sides, settings.excludes_setting):
        for setting, why in reasons.items():
            remarks.add("setting", setting, name, why)
        former = sides[name].target.get(BATCH_LIMIT)
        limit = copied.get(BATCH_LIMIT) or (None if former is None else former.value)
        if limit is not None and limit.isdecimal():
            limits[settings.source_name(name)] = int(limit)
    remarks.report(skip)
    if refused:
        why = f"the target refuses to show which ones are in effect ({next(iter(refused.values())).code.name})"
        skip("topic settings", f"of {name_first(list(refused))}", why)
    return limits


def _why_kept(here: Configs, there: Configs, difference: Difference) -> str:
    if deletes_more(difference):
        return "The target would delete more with it. If it should, set it there"
    is_theirs = is_own(there, difference.setting) and not is_own(here, difference.setting)
    return "It was set at the target" if is_theirs and difference.setting not in FROM_THE_START else ""


def _require_leaders(target: Client, name: str, partitions: int) -> int:
    """Returns how many partitions the topic has."""
    [found] = target.metadata([name]).topics
    leaders = [each for each in found.partitions if not each.error_code and each.leader_id >= 0]
    if len(leaders) < partitions:
        raise KafkaError(ErrorCode.LEADER_NOT_AVAILABLE, f"topic {name} has {len(leaders)} of {partitions} partitions")
    return len(found.partitions)


def find_starts(
    own: Client,
    target: Client,
    partitions: Sequence[TopicPartition],
    skip: Skip,
    settings: MirrorSettings,
    was_removed: Callable[[Log, int], bool],
    has_other_records: Callable[[TopicPartition, int], None],
) -> dict[TopicPartition, int]:
    """The offset at which to start copying each partition that this mirror has never copied.

    It is 0, unless the topic was once mirrored in from the target, so that both sides have the same first records.
    A partition with other records at the target is left out, and passed to `has_other_records` with its end there.

    `was_removed` says whether the record at an offset came from the target, and may have expired or been compacted here
    since."""
    at_target = list(map(settings.at_target, partitions))
    ends, starts = end_offsets(target, at_target), first_offsets(target, at_target)
    found = {}
    for one, there in zip(partitions, at_target, strict=True):
        start, end = starts[there], ends[there]
        ours, theirs = Log(own, one), Log(target, there)
        if end == start:
            found[one] = 0
        elif end_alike(ours, theirs, end):
            found[one] = end
        elif theirs.end() < end:
            skip("partition", str(theirs), "a transaction is open at the target. The copy begins when it has ended")
        elif (last := theirs.last_record(start, end)) is None:
            found[one] = 0  # the target has no committed records, only those of this mirror's failed first transaction
        elif last == (own_last := ours.record_at(last.offset)) or (own_last is None and was_removed(ours, last.offset)):
            # The last records match. The logs differ after them only in the markers with which each side ended the
            # transactions that were open at the promotion.
            found[one] = last.offset + 1
        else:
            has_other_records(one, end)
    return found


def empty_copies(
    settings: MirrorSettings, topics: Collection[str], copied: Collection[TopicPartition], target: Client
) -> dict[TopicPartition, int]:
    """The partitions of `topics` that are empty at the target, each with the offset that its first record gets there.

    Those in `copied` are not checked. Raises ClientError or KafkaError."""
    counts = partition_counts(target, sorted(map(settings.target_name, topics))) if topics else {}
    partitions = [(name, index) for name, count in counts.items() for index in range(count)]
    led = target.with_leader(there for there in partitions if settings.at_source(there) not in copied)
    usable = set(led).difference(target.unreachable(led))
    starts, ends = first_offsets(target, usable), end_offsets(target, usable)
    return {settings.at_source(there): end for there, end in ends.items() if end == starts[there]}


def has_batch(client: Client, partition: TopicPartition, end: int, checksum: int) -> bool:
    """Whether the batch with the record before `end` has this checksum. Raises ClientError or KafkaError.

    Also true if there is no such batch. It may have expired or been compacted, and the next fetch detects any other
    cause."""
    data = batch_if_kept(client, partition, end - 1)
    if not data.records:
        return True
    header = read_batch_header(data.records)
    return header.base_offset >= end or header.crc == checksum


def batch_if_kept(client: Client, one: TopicPartition, offset: int, *, read_committed: bool = False) -> PartitionData:
    """`fetch_batch` with retries. The result is empty if `offset` is out of range. Raises ClientError or KafkaError."""

    def read() -> PartitionData:
        data = fetch_batch(client, one, offset, read_committed=read_committed)
        if data.error_code != ErrorCode.OFFSET_OUT_OF_RANGE:
            check(data.error_code, None, about="{}-{}".format(*one))
        return data

    return client.retry(read)
