"""Broker settings that change at run time: which they are, how a change is checked, and the values in force.

Dynamic settings, for one broker or for all, are stored in the cluster metadata. When they change there, a node calls
`DynamicConfig.update`, and then notifies the components that cache their settings (`Node._reconfigure`).
"""

from __future__ import annotations

from collections.abc import Mapping

from millstream.broker.config.alterations import Changes, outcome_of
from millstream.broker.config.broker_config import DESCRIBED_DEFINITIONS, BrokerConfig
from millstream.broker.config.definition import Definition, UpdateMode, unknown_name
from millstream.broker.config.kafka_compat_settings import (
    DIRECTORY_RATE,
    INERT_DEFINITIONS,
    check_kafka_only,
    is_kafka_only,
)
from millstream.broker.config.listener_security import (
    LISTENER_PREFIX,
    check_logins,
    is_security_setting,
    listener_definition,
    without_listener,
)
from millstream.broker.text.config_errors import ConfigError
from millstream.protocol.errors import ErrorCode, KafkaError


class DynamicConfig:
    """Holds the static settings that the broker started with, and the current ones, which include dynamic changes.

    Components that use dynamic settings get the method `current` as an argument, and call it whenever they need a
    setting.
    """

    def __init__(self, static: BrokerConfig) -> None:
        self.static = static
        self._current = static

    def current(self) -> BrokerConfig:
        return self._current

    def update(
        self, *, default: Mapping[str, str], broker: Mapping[str, str], inherited: Mapping[str, str] | None = None
    ) -> BrokerConfig:
        """Apply the dynamic settings of the cluster (`default`) and of this broker. Returns the new settings.

        `inherited` are static settings of other nodes."""
        self._current = self.static.with_dynamic(default=default, broker=broker).with_inherited(inherited or {})
        return self._current


def check_broker_changes(config: BrokerConfig, existing: Mapping[str, str], changes: Changes) -> Changes:
    """Validate changes to the dynamic settings of one broker, or to those of all brokers.

    Raises KafkaError(INVALID_REQUEST), as Kafka does, for an invalid value or a setting that is read-only while the
    broker runs.
    """
    outcome = outcome_of(existing, changes)
    inert = {}
    try:
        for name, text in changes.items():
            if text is None:
                continue  # as in Kafka, any name can be removed
            broker_definition(name).parse(text)
            setting = without_listener(name)
            if setting in INERT_DEFINITIONS and setting not in config.ignore_unsupported_settings:
                check_kafka_only({setting: text})
                inert[name] = text
        changed = config.with_dynamic(default={}, broker=outcome)
        changed.check_protections(inert)
        for listener in (*config.listeners, *config.controller_listeners):
            check_logins(changed.security_of(listener.name))
    except ConfigError as error:
        raise KafkaError(ErrorCode.INVALID_REQUEST, str(error)) from None
    return changes


def is_stored_apart(name: str) -> bool:
    """Whether this dynamic broker setting is stored under a separate resource name in the cluster metadata."""
    if name.startswith(LISTENER_PREFIX):
        return not is_security_setting(name)
    return name in (DIRECTORY_RATE, "log.check.bytes.per.second", "log.check.interval.ms")


def broker_definition(name: str) -> Definition:
    """The definition of a broker setting that can change while the broker runs.

    Raises ConfigError for any other name.
    """
    if name.startswith(LISTENER_PREFIX):
        definition = listener_definition(name)
        if definition.update is UpdateMode.READ_ONLY:
            raise _needs_restart(name)
        return definition
    dynamic = {key: each for key, each in DESCRIBED_DEFINITIONS.items() if each.update is not UpdateMode.READ_ONLY}
    if name in dynamic:
        return dynamic[name]
    if name in DESCRIBED_DEFINITIONS or is_kafka_only(name):
        raise _needs_restart(name)
    raise unknown_name(name, dynamic, "broker setting")


def _needs_restart(name: str) -> ConfigError:
    return ConfigError(f"{name} cannot be changed at run time: set it in the configuration and restart", key=name)
