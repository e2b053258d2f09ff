"""DescribeConfigs: each setting with its value, the source of the value, and its synonyms."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import lru_cache
from itertools import dropwhile

from millstream.broker.config.broker_config import DESCRIBED_DEFINITIONS, MIN_ISR, BrokerConfig
from millstream.broker.config.definition import Definition, UpdateMode, render
from millstream.broker.config.kafka_compat_settings import DIRECTORY_RATE
from millstream.broker.config.listener_security import LISTENER_PREFIX, listener_definition, without_listener
from millstream.broker.config.topic_configs import (
    INTERNAL_SEGMENT_BYTES,
    TOPIC_DEFINITIONS,
    default_min_isr,
    topic_definition,
    topic_value,
)
from millstream.broker.text.config_errors import ConfigError
from millstream.protocol.config_numbers import ConfigSource, ConfigType

# How many configs keep their descriptions. A node has one at a time, in a variant for each replication factor.
CACHED_CONFIGS_MAX = 16

# Settings that are only described if they are set, as in Kafka. If such a rate is listed, tools assume that a throttle
# is still in force.
_LISTED_ONLY_IF_SET = frozenset(
    {
        "leader.replication.throttled.rate",
        "follower.replication.throttled.rate",
        DIRECTORY_RATE,
    }
)


@dataclass(frozen=True, slots=True)
class Synonym:
    """A setting and source that can provide a value. The first in a list of synonyms is in effect."""

    name: str
    value: str | None
    source: ConfigSource


@dataclass(frozen=True, slots=True)
class DescribedConfig:
    """One setting of one resource. `value` is None for a sensitive setting."""

    definition: Definition
    value: str | None
    source: ConfigSource
    read_only: bool
    synonyms: Sequence[Synonym]

    @property
    def name(self) -> str:
        return self.definition.name


@lru_cache(CACHED_CONFIGS_MAX)
def with_default_min_isr(config: BrokerConfig, machine_count: int) -> BrokerConfig:
    """The config with which to describe a resource whose replicas are on this many machines.

    KIP-966: min.insync.replicas always has a dynamic default for the cluster, and tools expect a number."""
    default = {MIN_ISR: str(default_min_isr(machine_count))}
    source = ConfigSource.DYNAMIC_DEFAULT_BROKER
    layers = {**config.layers, source: {**default, **config.layers.get(source, {})}, ConfigSource.DEFAULT: default}
    return replace(config, layers=layers, min_insync_replicas=config.min_insync_replicas or int(default[MIN_ISR]))


def describe_topic(config: BrokerConfig, overrides: Mapping[str, str]) -> list[DescribedConfig]:
    """All settings of a topic, sorted by name. `overrides` are the topic's own values."""
    inherited = _inherited_by_topics(config)
    return [
        _describe_topic_setting(config, overrides, name) if name in overrides else inherited[name]
        for name in sorted(inherited.keys() | (overrides.keys() & {INTERNAL_SEGMENT_BYTES.name}))
    ]


@lru_cache(CACHED_CONFIGS_MAX)
def _inherited_by_topics(config: BrokerConfig) -> Mapping[str, DescribedConfig]:
    return {name: _describe_topic_setting(config, {}, name) for name in TOPIC_DEFINITIONS}


def _describe_topic_setting(config: BrokerConfig, overrides: Mapping[str, str], name: str) -> DescribedConfig:
    definition = topic_definition(name)
    synonyms = broker_synonyms(config, definition.synonym) if definition.synonym else []
    value = render(topic_value(config, overrides, name))
    if name in overrides:
        synonyms.insert(0, Synonym(name, value, ConfigSource.TOPIC))
    source = synonyms[0].source if synonyms else ConfigSource.DEFAULT
    return DescribedConfig(definition, value, source, False, synonyms)


def describe_broker(config: BrokerConfig) -> list[DescribedConfig]:
    """All settings of this broker, sorted by name.

    A value is the one set for that key: `log.retention.ms` is None if only `log.retention.hours` is set.
    """
    configured = {name for layer in config.layers.values() for name in layer}
    of_listeners = {name for name in configured if name.startswith(LISTENER_PREFIX)}
    result = []
    for name in sorted((DESCRIBED_DEFINITIONS.keys() - (_LISTED_ONLY_IF_SET - configured)) | of_listeners):
        definition = _definition_of(name)
        synonyms = _listener_synonyms(config, definition) if name in of_listeners else broker_synonyms(config, name)
        value = synonyms[0].value if synonyms else None
        # Values with a listener prefix are not normalized: they may be invalid if that listener is not in use.
        if value is not None and name not in of_listeners:
            value = definition.normalized(value)
        source = synonyms[0].source if synonyms else ConfigSource.DEFAULT
        read_only = definition.update is UpdateMode.READ_ONLY
        result.append(DescribedConfig(definition, value, source, read_only, synonyms))
    return result


def _definition_of(name: str) -> Definition:
    """The definition of a broker setting. A setting without a definition counts as a secret, as in Kafka."""
    with suppress(ConfigError, KeyError):
        return listener_definition(name) if name.startswith(LISTENER_PREFIX) else DESCRIBED_DEFINITIONS[name]
    return Definition(name=name, type=ConfigType.PASSWORD, default=None, doc="Has no effect.")


def _listener_synonyms(config: BrokerConfig, definition: Definition) -> list[Synonym]:
    """The synonyms of a setting with a listener prefix: its own values, then those of the unprefixed setting."""
    name, general = definition.name, without_listener(definition.name)
    own = [
        Synonym(name, None if definition.sensitive else layer[name], source)
        for source, layer in sorted(config.layers.items())
        if name in layer
    ]
    return own + (broker_synonyms(config, general) if general in DESCRIBED_DEFINITIONS else [])


def describe_cluster_default(config: BrokerConfig) -> list[DescribedConfig]:
    """The dynamic settings that apply to all brokers."""
    layer = config.layers.get(ConfigSource.DYNAMIC_DEFAULT_BROKER, {})
    source = ConfigSource.DYNAMIC_DEFAULT_BROKER
    result = []
    for name, text in sorted(layer.items()):
        definition = _definition_of(name)
        value = None if definition.sensitive else text
        result.append(DescribedConfig(definition, value, source, False, [Synonym(name, value, source)]))
    return result


def broker_synonyms(config: BrokerConfig, name: str) -> list[Synonym]:
    """The synonyms of a broker setting in Kafka's order: by source, and within a source larger units last.

    As in Kafka, the list starts with the setting itself, and synonyms before it are dropped. For example, the list for
    `log.retention.ms` is empty if only `log.retention.hours` is set.
    """
    own = DESCRIBED_DEFINITIONS[name]
    # Kafka only lists a setting from `derived_from` as a synonym if it is the same setting in another unit. So the
    # check of `unit` leaves out log.dir, from which log.dirs takes its default.
    definitions = [own, *(DESCRIBED_DEFINITIONS[key] for key, _ in own.derived_from if own.unit)]
    defaults = {each.name: each.default for each in definitions if each.default is not None}
    result = [
        Synonym(each.name, None if each.sensitive else layer[each.name], source)
        for source, layer in [*sorted(config.layers.items()), (ConfigSource.DEFAULT, defaults)]
        for each in definitions
        if each.name in layer
    ]
    return list(dropwhile(lambda synonym: synonym.name != name, result))
