"""Log levels of the running broker: the `broker-loggers` of kafka-configs, mapped to Python's loggers.

Loggers have the name of their module, such as `millstream.broker.network`. Kafka's names are accepted too, for the root
logger and for the loggers that operators often change. As in Kafka, changed levels are lost when the process ends.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence

from millstream.broker.config.alterations import Alteration
from millstream.broker.config.definition import Definition, nearest_name
from millstream.broker.config.describe import DescribedConfig
from millstream.protocol.config_numbers import AlterOperation, ConfigSource, ConfigType
from millstream.protocol.errors import ErrorCode, KafkaError

# The names of the root logger. Kafka has used both.
_ROOT_NAMES = ("ROOT", "root")
# Maps the name of a logger in Kafka to the logger of the component that does the same work here.
KAFKA_LOGGERS = {
    "kafka": "millstream",
    "kafka.cluster.Partition": "millstream.broker.partition",
    "kafka.cluster.Replica": "millstream.broker.replication",
    "kafka.controller": "millstream.broker.controller",
    "kafka.log": "millstream.broker.log",
    "kafka.log.LogCleaner": "millstream.broker.log.cleaning.log_cleaner",
    "kafka.network.SocketServer": "millstream.broker.network",
    "kafka.server.ControllerServer": "millstream.broker.controller",
    "kafka.server.KafkaRequestHandler": "millstream.broker.handlers",
    "kafka.server.ReplicaFetcherThread": "millstream.broker.replication.fetcher",
    "kafka.server.ReplicaManager": "millstream.broker.partition",
    "org.apache.kafka.controller": "millstream.broker.controller",
    "org.apache.kafka.coordinator.group": "millstream.broker.groups",
    "org.apache.kafka.raft": "millstream.broker.metadata_log",
}
_LEVELS = {
    "TRACE": logging.DEBUG // 2,
    "DEBUG": logging.DEBUG,
    "INFO": logging.INFO,
    "WARN": logging.WARNING,
    "ERROR": logging.ERROR,
    "FATAL": logging.CRITICAL,
}
_NAMES = {level: name for name, level in _LEVELS.items()}
_LOGGER_PREFIXES = ("millstream", "asyncio")
# The logger of broker/security/audit.py.
_AUDIT_LOGGER = "kafka.authorizer.logger"


def describe_loggers() -> list[DescribedConfig]:
    """The effective level of each logger, sorted by name."""
    return [_describe(name) for name in logger_names()]


def logger_names() -> list[str]:
    existing = [
        name
        for name in logging.root.manager.loggerDict.copy()  # an import on another thread adds loggers
        if name.partition(".")[0] in _LOGGER_PREFIXES or name == _AUDIT_LOGGER
    ]
    return [*_ROOT_NAMES, *sorted([*existing, *KAFKA_LOGGERS])]


def check_logger_alterations(alterations: Sequence[Alteration]) -> None:
    """Raise KafkaError(INVALID_CONFIG or INVALID_REQUEST) for the first invalid alteration."""
    known = logger_names()
    for alteration in alterations:
        if alteration.name not in known:
            nearest = nearest_name(alteration.name, known)
            hint = f"; did you mean {nearest}?" if nearest else ""
            raise KafkaError(ErrorCode.INVALID_CONFIG, f"{alteration.name} is not a logger{hint}")
        if alteration.operation == AlterOperation.DELETE:
            if alteration.name in _ROOT_NAMES:
                raise KafkaError(ErrorCode.INVALID_REQUEST, "the level of the root logger can be set but not deleted")
        elif alteration.operation != AlterOperation.SET:
            raise KafkaError(ErrorCode.INVALID_REQUEST, "the only operations on a log level are set and delete")
        elif alteration.value not in _LEVELS:
            raise KafkaError(
                ErrorCode.INVALID_CONFIG, f"{alteration.value} is not a log level: use one of {', '.join(_LEVELS)}"
            )


def alter_loggers(alterations: Sequence[Alteration]) -> None:
    """Set log levels from validated alterations. DELETE makes a logger inherit the level of its parent again."""
    for alteration in alterations:
        logger = _logger(alteration.name)
        if alteration.operation == AlterOperation.DELETE:
            logger.setLevel(logging.NOTSET)
        else:
            assert alteration.value is not None, alteration
            logger.setLevel(_LEVELS[alteration.value])


def _logger(name: str) -> logging.Logger:
    return logging.root if name in _ROOT_NAMES else logging.getLogger(KAFKA_LOGGERS.get(name, name))


def _describe(name: str) -> DescribedConfig:
    level = _logger(name).getEffectiveLevel()
    definition = Definition(name=name, type=ConfigType.STRING, default=None, doc="", choices=tuple(_LEVELS))
    text = _NAMES.get(level, logging.getLevelName(level))
    return DescribedConfig(definition, text, ConfigSource.BROKER_LOGGER, False, [])
