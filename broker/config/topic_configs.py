"""Topic settings: definitions, validation and effective values.

Most topic settings take their default from a broker setting, which is listed in `TOPIC_SYNONYMS`.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from types import MappingProxyType

from millstream.broker.config.alterations import Changes, outcome_of
from millstream.broker.config.broker_config import BROKER_DEFINITIONS, MIN_ISR, BrokerConfig, default_text
from millstream.broker.config.definition import Definition, Value, by_name, unknown_name
from millstream.broker.config.tiering_settings import check_tiered_topic
from millstream.broker.text.config_errors import ConfigError
from millstream.protocol.config_numbers import ConfigType
from millstream.protocol.errors import ErrorCode, KafkaError

TOPIC_SYNONYMS: Mapping[str, str] = {
    "cleanup.policy": "log.cleanup.policy",
    "compression.gzip.level": "compression.gzip.level",
    "compression.lz4.level": "compression.lz4.level",
    "compression.type": "compression.type",
    "compression.zstd.level": "compression.zstd.level",
    "delete.retention.ms": "log.cleaner.delete.retention.ms",
    "file.delete.delay.ms": "log.segment.delete.delay.ms",
    "flush.messages": "log.flush.interval.messages",
    "flush.ms": "log.flush.interval.ms",
    "index.interval.bytes": "log.index.interval.bytes",
    "local.retention.bytes": "log.local.retention.bytes",
    "local.retention.ms": "log.local.retention.ms",
    "max.compaction.lag.ms": "log.cleaner.max.compaction.lag.ms",
    "max.decompressed.message.bytes": "max.decompressed.message.bytes",
    "max.message.bytes": "message.max.bytes",
    "message.timestamp.after.max.ms": "log.message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms": "log.message.timestamp.before.max.ms",
    "message.timestamp.type": "log.message.timestamp.type",
    "min.cleanable.dirty.ratio": "log.cleaner.min.cleanable.ratio",
    "min.compaction.lag.ms": "log.cleaner.min.compaction.lag.ms",
    "min.insync.replicas": "min.insync.replicas",
    "preallocate": "log.preallocate",
    "remote.copy.lag.bytes": "log.remote.copy.lag.bytes",
    "remote.copy.lag.ms": "log.remote.copy.lag.ms",
    "retention.bytes": "log.retention.bytes",
    "retention.ms": "log.retention.ms",
    "segment.bytes": "log.segment.bytes",
    "segment.index.bytes": "log.index.size.max.bytes",
    "segment.jitter.ms": "log.roll.jitter.ms",
    "segment.ms": "log.roll.ms",
    "unclean.leader.election.enable": "unclean.leader.election.enable",
}

# The settings that `check_tiered_topic` needs.
TIERING_NAMES = (
    "cleanup.policy",
    "local.retention.bytes",
    "local.retention.ms",
    "remote.log.copy.disable",
    "remote.log.delete.on.disable",
    "remote.storage.enable",
    "retention.bytes",
    "retention.ms",
)
NONE_SET: Mapping[str, str] = MappingProxyType({})

# Removed in Kafka 4. Older tools still send them, and they do not change what is stored.
REMOVED_TOPIC_SETTINGS = frozenset({"message.downconversion.enable", "message.format.version"})

# Lets tests fill segments with few records. Overrides segment.bytes and is only described if it is set.
INTERNAL_SEGMENT_BYTES = Definition(
    name="internal.segment.bytes", type=ConfigType.INT, default=None, doc="segment.bytes, for tests.", minimum=1
)


def _throttled_replicas(name: str, what: str) -> Definition:
    return Definition(
        name=name,
        type=ConfigType.LIST,
        default="",
        doc=f"The replicas that are {what} at a limited rate while they are not in sync: * for all, or a list of "
        f"partition:broker. The broker sets the rate in {name.removesuffix('replicas')}rate.",
        item_pattern=r"[0-9]+:[0-9]+",
        alone="*",
        form="* for all replicas, or a list of partition:broker",
    )


def _switch(name: str, doc: str) -> Definition:
    return Definition(name=name, type=ConfigType.BOOLEAN, default="false", doc=doc)


TOPIC_DEFINITIONS: Mapping[str, Definition] = {
    name: dataclasses.replace(BROKER_DEFINITIONS[synonym], name=name, synonym=synonym, derived_from=())
    for name, synonym in TOPIC_SYNONYMS.items()
} | dict(
    by_name(
        [
            _switch(
                "errors.deadletterqueue.group.enable",
                "Whether share groups may write their dead letters to the topic.",
            ),
            _throttled_replicas("follower.replication.throttled.replicas", "fetched"),
            _throttled_replicas("leader.replication.throttled.replicas", "sent by their leaders"),
            _switch(
                "remote.log.copy.disable",
                "Stops copying segments to the object store. Those that are there can be read until they expire.",
            ),
            _switch(
                "remote.log.delete.on.disable",
                "Whether remote.storage.enable=false deletes the topic's records in the object store. Without it, "
                "tiered storage cannot be disabled for the topic.",
            ),
            _switch(
                "remote.storage.enable",
                "Whether closed segments are copied to the object store, and read from there when they are no longer "
                "on the broker's disk.",
            ),
        ]
    )
)


def validate_topic_configs(
    configs: Mapping[str, str | None], *, config: BrokerConfig | None = None, existing: Mapping[str, str] = NONE_SET
) -> dict[str, str]:
    """Validate and trim a topic's own settings. Settings that are accepted and ignored are left out.

    `config` has the defaults, and says whether there is tiered storage. `existing` are the topic's present settings.
    Raises KafkaError(INVALID_CONFIG), whose message names the valid values or the most similar setting.
    """
    result: dict[str, str] = {}
    try:
        for name, text in configs.items():
            if name in REMOVED_TOPIC_SETTINGS:
                continue
            definition = topic_definition(name)
            if text is None:
                raise ConfigError(f"{name} has no value: it must be {definition.valid_values()}", key=name)
            definition.parse(text)
            result[name] = text.strip()
        _check_consistency(result)
        if existing or "remote.storage.enable" in result:
            _check_tiering(config, result, existing)
    except ConfigError as error:
        raise KafkaError(ErrorCode.INVALID_CONFIG, str(error)) from None
    return result


def check_topic_changes(config: BrokerConfig, existing: Mapping[str, str], changes: Changes) -> Changes:
    """Validate a topic's settings as they are after `changes`.

    Returns the changes without keys that are accepted and ignored. Raises KafkaError(INVALID_CONFIG) for an invalid
    result.
    """
    outcome = validate_topic_configs(outcome_of(existing, changes), config=config, existing=existing)
    # Ignored keys are those that `outcome` lacks. It also lacks removed keys (None), but these changes must be kept.
    return {name: text for name, text in changes.items() if text is None or name in outcome}


def topic_definition(name: str) -> Definition:
    """The definition of a topic setting. Raises ConfigError for an unknown name."""
    if name == INTERNAL_SEGMENT_BYTES.name:
        return INTERNAL_SEGMENT_BYTES
    definition = TOPIC_DEFINITIONS.get(name)
    if definition is None:
        raise unknown_name(name, TOPIC_DEFINITIONS, "topic setting")
    return definition


def effective_topic_configs(config: BrokerConfig, overrides: Mapping[str, str]) -> dict[str, Value]:
    """The effective value of each topic setting. `internal.segment.bytes` replaces `segment.bytes`."""
    result = {name: topic_value(config, overrides, name) for name in TOPIC_DEFINITIONS}
    if INTERNAL_SEGMENT_BYTES.name in overrides:
        result["segment.bytes"] = topic_value(config, overrides, INTERNAL_SEGMENT_BYTES.name)
    return result


def topic_value(config: BrokerConfig, overrides: Mapping[str, str], name: str) -> Value:
    """The effective value of one topic setting: the topic's own, or else the broker's.

    Use this function instead of reading `overrides`, whose text is not parsed: `TRUE` and `true` are the same value.
    """
    definition = topic_definition(name)
    if name in overrides:
        return definition.read(overrides[name])
    if definition.synonym:
        value: Value = getattr(config, BROKER_DEFINITIONS[definition.synonym].attribute)
        return value
    return topic_default(name)


def topic_default(name: str) -> Value:
    """The value of a topic setting if neither the topic nor the broker sets it."""
    definition = TOPIC_DEFINITIONS[name]
    text = default_text(definition.synonym) if definition.default is None else definition.default
    return None if text is None else definition.read(text)


def default_min_isr(machine_count: int) -> int:
    """min.insync.replicas, if it is not set, of a partition that has replicas on this many machines."""
    return 2 if machine_count >= 3 else 1


def effective_min_isr(configured: int | None, machine_count: int) -> int:
    """How many of the machines that have a partition's replicas must be in sync for acks=all.

    The setting is limited to the number of these machines, as Kafka limits it to that of the replicas."""
    return min(configured or default_min_isr(machine_count), machine_count)


def topic_min_isr(config: BrokerConfig, overrides: Mapping[str, str]) -> int | None:
    """The min.insync.replicas of a topic. None if neither the topic nor the cluster sets it."""
    return int(overrides[MIN_ISR]) if MIN_ISR in overrides else config.min_insync_replicas


def _check_tiering(config: BrokerConfig | None, configs: Mapping[str, str], existing: Mapping[str, str]) -> None:
    config = config or BrokerConfig.from_properties({})
    topic = {name: topic_value(config, configs, name) for name in TIERING_NAMES}
    check_tiered_topic(topic, existing, is_available=config.remote_log_storage_system_enable)


def _check_consistency(configs: Mapping[str, str]) -> None:
    lags = [
        int(configs.get(name) or TOPIC_DEFINITIONS[name].default or 0)
        for name in ("min.compaction.lag.ms", "max.compaction.lag.ms")
    ]
    if lags[0] > lags[1]:
        sentence = f"min.compaction.lag.ms={lags[0]} is greater than max.compaction.lag.ms={lags[1]}"
        raise ConfigError(sentence, key="min.compaction.lag.ms")
