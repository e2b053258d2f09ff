"""Settings of single groups (config resources of type GROUP).

`GroupConfig` declares them. Most override a setting of the broker: `consumer.session.timeout.ms` overrides
`group.consumer.session.timeout.ms`. The broker can limit the values of groups, for this setting with
`group.consumer.min.session.timeout.ms` and `group.consumer.max.session.timeout.ms`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from millstream.broker.config.alterations import Changes, outcome_of
from millstream.broker.config.broker_config import BROKER_DEFINITIONS, BrokerConfig
from millstream.broker.config.definition import (
    INT_MAX,
    Definition,
    boolean,
    definitions_of,
    integer,
    long,
    setting,
    string,
    unknown_name,
)
from millstream.broker.config.describe import DescribedConfig, Synonym, broker_synonyms
from millstream.broker.text.config_errors import ConfigError
from millstream.protocol.config_numbers import ConfigSource
from millstream.protocol.errors import ErrorCode, KafkaError

DEAD_LETTER_QUEUE = "errors.deadletterqueue.topic.name"
PAUSE = "share.delivery.pause"
# The size limit of the cache of parsed group settings.
KNOWN_CONFIGS_MAX = 1000


def overriding(name: str) -> Any:
    """Declare a group setting that overrides the broker setting `name`.

    It has the same type, description and valid values. A group that does not set it gets the broker's value."""
    of_broker = BROKER_DEFINITIONS[name]
    return setting(
        of_broker.type,
        of_broker.default,
        of_broker.doc,
        unit=of_broker.unit,
        minimum=of_broker.minimum,
        maximum=of_broker.maximum,
        choices=of_broker.choices,
        synonym=name,
    )


@dataclass(frozen=True, kw_only=True)
class GroupConfig:
    """The settings in force for one group. Each group protocol uses those that start with its name."""

    consumer_session_timeout_ms: int = overriding("group.consumer.session.timeout.ms")
    consumer_heartbeat_interval_ms: int = overriding("group.consumer.heartbeat.interval.ms")
    consumer_assignment_interval_ms: int = overriding("group.consumer.assignment.interval.ms")
    share_record_lock_duration_ms: int = overriding("group.share.record.lock.duration.ms")
    share_delivery_count_limit: int = overriding("group.share.delivery.count.limit")
    share_partition_max_record_locks: int = overriding("group.share.partition.max.record.locks")
    share_member_max_record_locks: int = integer(
        0,
        "How many records a member of a share group may hold at once from each broker, whatever it asks for. A batch "
        "with more records is delivered in parts. With 0, only members that let locks expire have a limit, and new "
        "ones that use librdkafka. With a limit, each member reads all partitions. Kafka does not have this setting.",
        unit="records",
        minimum=0,
    )
    share_auto_offset_reset: str = string(
        "latest",
        "Where a share group begins to read a partition: `earliest`, `latest`, or `by_duration:` with a duration, for "
        "example `by_duration:PT1H` for the records of the last hour.",
        item_pattern=r"earliest|latest|by_duration:P(?=\d|T\d)(\d+D)?(T(?=\d)(\d+H)?(\d+M)?(\d+(\.\d+)?S)?)?",
        form="earliest, latest or by_duration:PnDTnHnMn.nS",
    )
    share_isolation_level: str = string(
        "read_uncommitted",
        "Whether the members of a share group get records of open and aborted transactions.",
        choices=("read_committed", "read_uncommitted"),
    )
    share_renew_acknowledge_enable: bool = boolean(
        True, "Whether the members of a share group may keep records longer by renewing their locks."
    )
    errors_deadletterqueue_topic_name: str = string(
        "",
        "The topic for the dead letters of a share group: records that its members reject, or do not accept after "
        "`share.delivery.count.limit` deliveries. Without it, such records are skipped. Needs `share.version=2`, and "
        "`errors.deadletterqueue.group.enable=true` for the topic.",
        item_pattern=r"(?!__).*",
        form="the name of a topic that does not start with __",
    )
    errors_deadletterqueue_copy_record_enable: bool = boolean(
        False, "Whether dead letters have the key and the value of the original record."
    )
    errors_deadletterqueue_copy_headers_enable: bool = boolean(
        False,
        "Whether dead letters have the headers of the original record, before their own. Kafka does not have this "
        "setting.",
    )
    errors_deadletterqueue_drop_on_error_enable: bool = boolean(
        False,
        "Whether a record is lost if its dead letter cannot be written, as in Kafka. Otherwise it waits, and the write "
        "is repeated until it succeeds. Kafka does not have this setting.",
    )
    share_record_max_age_ms: int = long(
        -1,
        "Older records are not delivered to a share group any more. They go to its dead letter queue, if it has one. "
        "The timestamp of the newest record decides about a whole batch. -1 means no limit. Kafka does not have this "
        "setting.",
        minimum=-1,
    )
    share_delivery_delay_enable: bool = boolean(
        False,
        "Whether a share group delivers records only when they are due. Their headers `deliver-at` or `deliver-after` "
        "say when, or else `share.delivery.delay.ms`. Kafka does not have this setting.",
    )
    share_delivery_delay_ms: int = long(
        0,
        "How long after its timestamp a record is due if it has no header for that, see `share.delivery.delay.enable`.",
        minimum=0,
    )
    share_delivery_delay_max_records: int = integer(
        100000,
        "How many records of a partition may wait until they are due. Above that, a share group gets no newer records.",
        unit="records",
        minimum=1,
        maximum=200000,
    )
    share_delivery_pause: bool = boolean(
        False,
        "Whether a share group gets no records for now. Its members keep those that they have. Kafka does not have "
        "this setting.",
    )
    share_release_backoff_mode: str = string(
        "off",
        "How long a record waits before it is delivered again, after a member has released it or its lock has expired. "
        "`off`: not at all. `fixed`: `share.release.backoff.ms`. `exponential`: twice as long after each delivery, up "
        "to `share.release.backoff.max.ms`. Times differ by up to 20 %.",
        choices=("off", "fixed", "exponential"),
    )
    share_release_backoff_ms: int = integer(
        2000, "How long a record waits after its first delivery, see `share.release.backoff.mode`.", minimum=1
    )
    share_release_backoff_max_ms: int = integer(
        60000, "The longest time that a record waits before it is delivered again.", minimum=1
    )
    share_session_timeout_ms: int = overriding("group.share.session.timeout.ms")
    share_heartbeat_interval_ms: int = overriding("group.share.heartbeat.interval.ms")
    share_assignment_interval_ms: int = overriding("group.share.assignment.interval.ms")
    streams_session_timeout_ms: int = overriding("group.streams.session.timeout.ms")
    streams_heartbeat_interval_ms: int = overriding("group.streams.heartbeat.interval.ms")
    streams_num_standby_replicas: int = overriding("group.streams.num.standby.replicas")
    streams_initial_rebalance_delay_ms: int = overriding("group.streams.initial.rebalance.delay.ms")
    streams_assignment_interval_ms: int = overriding("group.streams.assignment.interval.ms")
    streams_rack_aware_assignment_tags: tuple[str, ...] = overriding("group.streams.rack.aware.assignment.tags")
    streams_task_offset_interval_ms: int = overriding("group.streams.task.offset.interval.ms")
    streams_acceptable_recovery_lag: int = overriding("group.streams.acceptable.recovery.lag")
    streams_assignor_name: str = string("sticky", "The assignor of a streams group.", choices=("sticky",))


_NO_THREADS = "Has no effect: the assignment of a large group is always computed between other requests."


@dataclass(frozen=True, kw_only=True)
class _WithoutEffect:
    """Group settings of Kafka that have no effect here. They are accepted and stored, so that Kafka scripts work."""

    consumer_assignor_offload_enable: bool = boolean(True, _NO_THREADS)
    share_assignor_offload_enable: bool = boolean(True, _NO_THREADS)
    streams_assignor_offload_enable: bool = boolean(True, _NO_THREADS)
    streams_num_warmup_replicas: int = integer(
        2, "Has no effect, because the coordinator assigns no warm-up tasks.", unit="copies", minimum=0
    )


GROUP_DEFINITIONS: Mapping[str, Definition] = definitions_of(GroupConfig)
ACCEPTED_GROUP_DEFINITIONS: Mapping[str, Definition] = {**GROUP_DEFINITIONS, **definitions_of(_WithoutEffect)}
# Settings that are only described for a group that has set them, as in Kafka.
_HIDDEN = {*definitions_of(_WithoutEffect), "streams.task.offset.interval.ms", "streams.acceptable.recovery.lag"}


def group_definition(name: str) -> Definition:
    """The definition of a group setting. Raises ConfigError for an unknown name."""
    if name not in ACCEPTED_GROUP_DEFINITIONS:
        raise unknown_name(name, ACCEPTED_GROUP_DEFINITIONS, "group setting")
    return ACCEPTED_GROUP_DEFINITIONS[name]


def check_group_changes(broker: BrokerConfig, existing: Mapping[str, str], changes: Changes) -> Changes:
    """Validate changes to the settings of a group. Raises KafkaError(INVALID_CONFIG)."""
    try:
        for name, text in changes.items():
            if text is not None:
                _check_value(broker, group_definition(name), text)
        outcome = group_config(broker, outcome_of(existing, changes))
        _check_session_timeouts(outcome)
    except ConfigError as error:
        raise KafkaError(ErrorCode.INVALID_CONFIG, str(error)) from None
    return changes


def _check_value(broker: BrokerConfig, definition: Definition, text: str) -> None:
    value = definition.parse(text)
    if isinstance(value, tuple) and text.strip() and len(value) <= text.count(","):
        raise ConfigError(f"{definition.name}={text} is not valid: an item is empty", key=definition.name)
    if isinstance(value, int):
        low, high = _limits(broker, definition)
        if not low <= value <= high:
            allowed = f"{low} to {high}" if high < INT_MAX else f"at least {low}"
            lowest, highest = limit_names(definition.name)
            raise ConfigError(
                f"{definition.name}={text} is not valid: the broker allows {allowed} "
                f"({lowest if value < low else highest})",
                key=definition.name,
            )


def _check_session_timeouts(config: GroupConfig) -> None:
    """Check that members send heartbeats more often than their session expires."""
    for name in GROUP_DEFINITIONS:
        interval_name = name.replace(".session.timeout.", ".heartbeat.interval.")
        if interval_name == name:
            continue
        timeout_ms, interval_ms = (getattr(config, GROUP_DEFINITIONS[each].attribute) for each in (name, interval_name))
        if timeout_ms <= interval_ms:
            raise ConfigError(f"{name}={timeout_ms} must be greater than {interval_name}={interval_ms}", key=name)


def describe_group(broker: BrokerConfig, overrides: Mapping[str, str]) -> list[DescribedConfig]:
    """All settings of a group. `overrides` are the values that it has set."""
    described = []
    for name, definition in ACCEPTED_GROUP_DEFINITIONS.items():
        if name in _HIDDEN and name not in overrides:
            continue
        if definition.synonym:
            synonyms = broker_synonyms(broker, definition.synonym)
        else:
            synonyms = [Synonym(name, definition.default, ConfigSource.DEFAULT)]
        if name in overrides:
            synonyms.insert(0, Synonym(name, definition.normalized(overrides[name]), ConfigSource.GROUP))
        value = definition.normalized(synonyms[0].value or "")
        described.append(DescribedConfig(definition, value, synonyms[0].source, False, synonyms))
    return described


# --- values in force -----------------------------------------------------------------------------------------------


class GroupConfigs:
    """Returns the settings in force for a group."""

    def __init__(self, broker: Callable[[], BrokerConfig], overrides: Callable[[str], Mapping[str, str]]) -> None:
        """`overrides` returns the values that a group has set."""
        self._broker = broker
        self._overrides = overrides
        self._last_broker = broker()
        # A cache of parsed settings, keyed by a group's overrides. Each request of a member reads them several times.
        self._known: dict[tuple[tuple[str, str], ...], GroupConfig] = {}

    def __call__(self, group_id: str) -> GroupConfig:
        broker, overrides = self._broker(), self._overrides(group_id)
        if broker is not self._last_broker or len(self._known) > KNOWN_CONFIGS_MAX:
            self._last_broker, self._known = broker, {}
        key = tuple(overrides.items())
        if (config := self._known.get(key)) is None:
            config = self._known[key] = group_config(broker, overrides)
        return config


def group_config(broker: BrokerConfig, overrides: Mapping[str, str]) -> GroupConfig:
    return GroupConfig(**{each.attribute: _value(broker, overrides, each) for each in GROUP_DEFINITIONS.values()})


def _value(broker: BrokerConfig, overrides: Mapping[str, str], definition: Definition) -> Any:
    if definition.name not in overrides and definition.synonym:
        return _of_broker(broker, definition.synonym)
    value = definition.read(overrides.get(definition.name, definition.default or ""))
    if isinstance(value, int):
        # The limits may have changed since the value was set, and the default may be outside them.
        low, high = _limits(broker, definition)
        return min(max(value, low), high)
    return value


def _limits(broker: BrokerConfig, definition: Definition) -> tuple[float, float]:
    """The lowest and highest value that the broker allows for a number."""
    lowest, highest = limit_names(definition.name)
    low, high = definition.range()
    return (
        _of_broker(broker, lowest) if lowest in BROKER_DEFINITIONS else low,
        _of_broker(broker, highest) if highest in BROKER_DEFINITIONS else high,
    )


def limit_names(name: str) -> tuple[str, str]:
    """The names of the broker settings with the minimum and maximum of a group setting. They need not exist."""
    protocol, _, rest = name.partition(".")
    # share.release.backoff.max.ms has the same limits as share.release.backoff.ms.
    rest = rest.removeprefix("num.").replace("backoff.max.ms", "backoff.ms")
    return f"group.{protocol}.min.{rest}", f"group.{protocol}.max.{rest}"


def _of_broker(broker: BrokerConfig, name: str) -> Any:
    return getattr(broker, BROKER_DEFINITIONS[name].attribute)
