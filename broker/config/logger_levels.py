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
# Modules whose logger had another name in a release, with their present name. Both are below `millstream.broker`.
FORMER_NAMES = {
    "admin.console": "extensions.console",
    "admin.console.move_limits": "extensions.console.cluster.move_limits",
    "admin.console.topic_copies": "extensions.console.topics.duplicates",
    "extensions.mirrors.link": "extensions.mirrors.incoming.link",
    "extensions.mirrors.mirrored_partition": "extensions.mirrors.incoming.mirrored_partition",
    "extensions.mirrors.outgoing_groups": "extensions.mirrors.outgoing.groups",
    "extensions.mirrors.outgoing_rounds": "extensions.mirrors.outgoing.rounds",
    "extensions.mirrors.refresh": "extensions.mirrors.incoming.refresh",
    "extensions.mirrors.resuming": "extensions.mirrors.incoming.resuming",
    "extensions.mirrors.rewinder": "extensions.mirrors.incoming.rewinder",
    "extensions.mirrors.source_reader": "extensions.mirrors.incoming.source_reader",
    "log.aborted_transactions": "log.segments.aborted_transactions",
    "log.checkpoint.log_checkpoint": "log.replica.partition_log",
    "log.checkpoint_files": "log.checkpoint.checkpoint_files",
    "log.checkpoints": "log.checkpoint.checkpoint_files",
    "log.compaction": "log.cleaning.compaction",
    "log.header_repair": "log.recovery.header_repair",
    "log.idle_producers": "log.producers.idle_producers",
    "log.leader_epochs": "log.segments.leader_epochs",
    "log.log_checkpoint": "log.replica.partition_log",
    "log.log_cleaner": "log.cleaning.log_cleaner",
    "log.opening": "log.recovery.opening",
    "log.own_files": "log.files.own_files",
    "log.partition_directory": "log.files.partition_directory",
    "log.partition_log": "log.replica.partition_log",
    "log.replaced_directories": "log.recovery.replaced_directories",
    "log.rescue": "log.cleaning.rescue",
    "log.segment_check": "log.segments.segment_check",
    "log.segment_summary": "log.segments.segment_summary",
    "log.unsynced_tail": "log.recovery.unsynced_tail",
    "mirrors.copied_partition": "extensions.mirrors.incoming.mirrored_partition",
    "mirrors.outgoing_copy": "extensions.mirrors.outgoing.rounds",
    "partition.checkpoint": "partition.high_watermark_file",
    "partition.log_directory_sync": "log.replica.partition_log",
    "partition.partition": "log.replica.partition_log",
    "partition.writing": "partition.record_writer",
    "platform.commit_threads": "durability.commit_threads",
    "platform.early_syncs": "durability.segment_syncs",
    "services": "handler_support",
    "services.calls": "handler_support.calls",
    "services.end_offsets": "handler_support.end_offsets",
    "services.http_logins": "extensions.http_logins",
    "tiering.copied_segment": "extensions.tiering.segment_objects",
    "tiering.copier": "extensions.tiering.uploader",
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
        for name in logging.root.manager.loggerDict
        if name.partition(".")[0] in _LOGGER_PREFIXES or name == _AUDIT_LOGGER
    ]
    return [*_ROOT_NAMES, *sorted([*existing, *KAFKA_LOGGERS])]


def check_logger_alterations(alterations: Sequence[Alteration]) -> None:
    """Raise KafkaError(INVALID_CONFIG or INVALID_REQUEST) for the first invalid alteration."""
    known = logger_names()
    for alteration in alterations:
        if _full_name(alteration.name) not in known:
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
    return logging.root if name in _ROOT_NAMES else logging.getLogger(KAFKA_LOGGERS.get(name) or _full_name(name))


def _full_name(name: str) -> str:
    """The full name of a logger that was named by a former name, or without the package `extensions` or `tools`.

    For example, `millstream.broker.mirrors` becomes `millstream.broker.extensions.mirrors`. If there is no such logger,
    the name is returned unchanged."""
    before, package, module = name.partition("millstream.broker.")
    if not before and (present := FORMER_NAMES.get(module) or FORMER_NAMES.get(f"extensions.{module}")):
        return package + present
    for folder in ("extensions", "tools"):
        full_name = name.replace("millstream.broker.", f"millstream.broker.{folder}.", 1)
        if full_name in logging.root.manager.loggerDict:
            return full_name
    return name


def _describe(name: str) -> DescribedConfig:
    level = _logger(name).getEffectiveLevel()
    definition = Definition(name=name, type=ConfigType.STRING, default=None, doc="", choices=tuple(_LEVELS))
    text = _NAMES.get(level, logging.getLevelName(level))
    return DescribedConfig(definition, text, ConfigSource.BROKER_LOGGER, False, [])
