"""Tests of AlterConfigs and IncrementalAlterConfigs validation."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from importlib import import_module

import pytest

from millstream.broker.config import BrokerConfig
from millstream.broker.config.alterations import Alteration, apply_alterations, replace_all
from millstream.broker.config.dynamic_broker_config import check_broker_changes
from millstream.broker.config.logger_levels import (
    KAFKA_LOGGERS,
    alter_loggers,
    check_logger_alterations,
    describe_loggers,
    logger_names,
)
from millstream.broker.config.topic_configs import check_topic_changes, topic_definition
from millstream.protocol.config_numbers import AlterOperation
from millstream.protocol.errors import ErrorCode, KafkaError

SET, DELETE, APPEND, SUBTRACT = AlterOperation
STATIC = BrokerConfig.from_properties({})


def alter(existing: dict[str, str], *alterations: tuple[str, int, str | None]) -> dict[str, str | None]:
    return apply_alterations(existing, [Alteration(*one) for one in alterations], topic_definition)


def test_replace_all_resets_settings_that_are_not_given() -> None:
    assert replace_all({"retention.ms": "1", "flush.ms": "2"}, {"flush.ms": "3"}) == {
        "retention.ms": None,
        "flush.ms": "3",
    }


def test_alterations_set_and_delete_single_settings() -> None:
    existing = {"retention.ms": "1", "flush.ms": "2"}
    assert alter(existing, ("retention.ms", SET, "5"), ("flush.ms", DELETE, None)) == {
        "retention.ms": "5",
        "flush.ms": None,
    }


def test_append_and_subtract_start_from_the_default_when_a_list_is_not_set() -> None:
    assert alter({}, ("cleanup.policy", APPEND, "compact")) == {"cleanup.policy": "delete,compact"}
    assert alter({"cleanup.policy": "compact"}, ("cleanup.policy", APPEND, "compact")) == {"cleanup.policy": "compact"}
    both = {"cleanup.policy": "compact,delete"}
    assert alter(both, ("cleanup.policy", SUBTRACT, "delete")) == {"cleanup.policy": "compact"}


@pytest.mark.parametrize(
    ("alterations", "code"),
    [
        ([("retention.ms", APPEND, "5")], ErrorCode.INVALID_CONFIG),
        ([("retention.mss", SUBTRACT, "5")], ErrorCode.INVALID_CONFIG),
        ([("retention.ms", SET, None)], ErrorCode.INVALID_REQUEST),
        ([("cleanup.policy", 9, "delete")], ErrorCode.INVALID_REQUEST),
        ([("retention.ms", SET, "5"), ("retention.ms", DELETE, None)], ErrorCode.INVALID_REQUEST),
    ],
)
def test_alteration_fails_when_invalid(alterations: list[tuple[str, int, str | None]], code: ErrorCode) -> None:
    with pytest.raises(KafkaError) as refusal:
        alter({}, *alterations)
    assert refusal.value.code is code


def test_topic_change_fails_when_it_contradicts_an_existing_setting() -> None:
    with pytest.raises(KafkaError, match=r"min\.compaction\.lag\.ms"):
        check_topic_changes(STATIC, {"min.compaction.lag.ms": "5"}, {"max.compaction.lag.ms": "4"})
    assert check_topic_changes(STATIC, {"min.compaction.lag.ms": "5"}, {"min.compaction.lag.ms": None}) == {
        "min.compaction.lag.ms": None
    }


def test_topic_change_drops_ignored_settings() -> None:
    assert check_topic_changes(STATIC, {}, {"message.format.version": "2.8", "flush.ms": "1"}) == {"flush.ms": "1"}


@pytest.mark.parametrize(
    ("name", "value", "sentence"),
    [
        ("num.partitions", "3", "num.partitions cannot be changed at run time"),
        ("listeners", "PLAINTEXT://:1", "listeners cannot be changed at run time"),
        ("transaction.max.timeout.ms", "3", "transaction.max.timeout.ms cannot be changed at run time"),
        ("num.io.threads", "many", "num.io.threads=many is not valid"),
        ("ssl.client.auth", "maybe", "one of required, requested, none"),
        ("listener.name.plaintext.ssl.client.auth", "maybe", "one of required, requested, none"),
        ("listener.name.plaintext.sasl.server.max.receive.size", "5", "cannot be changed at run time"),
        # CVE-2025-27817 and CVE-2025-27818: who may change settings must not make the node read files or load classes.
        ("sasl.oauthbearer.jwks.endpoint.url", "file:///etc/passwd", "cannot be changed at run time"),
        ("listener.name.plaintext.plain.sasl.jaas.config", "com.example.Any required a=b;", "Any is not supported"),
        ("max.connections.per.ip.overrides", "127.0.0.1", "a list of address:number"),
        ("log.retention.mss", "3", "did you mean log.retention.ms?"),
        ("log.segment.bytes", "3", "at least 1048576"),
        ("log.cleaner.max.compaction.lag.ms", "0", "at least 1"),
    ],
)
def test_broker_change_fails_when_not_allowed(name: str, value: str, sentence: str) -> None:
    with pytest.raises(KafkaError) as refusal:
        check_broker_changes(STATIC, {}, {name: value})
    assert refusal.value.code is ErrorCode.INVALID_REQUEST
    assert sentence in refusal.value.message


@pytest.fixture
def logger() -> Iterator[logging.Logger]:
    name = "millstream.test_logger"
    yield logging.getLogger(name)
    logging.getLogger(name).setLevel(logging.NOTSET)


def level_of(name: str) -> str | None:
    return next(config.value for config in describe_loggers() if config.name == name)


def test_loggers_are_listed_while_another_one_is_added(monkeypatch: pytest.MonkeyPatch) -> None:
    loggers = logging.root.manager.loggerDict

    class InterruptedName(str):
        """Adds a logger in the middle of the listing, as an import on another thread can."""

        def partition(self, separator: str) -> tuple[str, str, str]:
            monkeypatch.setitem(loggers, "late", logging.Logger("late"))
            return super().partition(separator)

    monkeypatch.setitem(loggers, InterruptedName("millstream.early"), logging.Logger("millstream.early"))

    assert "millstream.early" in logger_names()
    assert "late" in loggers


def test_log_level_returns_to_the_parents_when_deleted(logger: logging.Logger) -> None:
    before = level_of(logger.name)

    alter_loggers([Alteration(logger.name, SET, "ERROR")])
    assert level_of(logger.name) == "ERROR"

    alter_loggers([Alteration(logger.name, DELETE, None)])
    assert level_of(logger.name) == before


@pytest.mark.parametrize(
    ("alteration", "code"),
    [
        (Alteration("broker.unknown", SET, "INFO"), ErrorCode.INVALID_CONFIG),
        (Alteration("ROOT", SET, "LOUD"), ErrorCode.INVALID_CONFIG),
        (Alteration("ROOT", DELETE, None), ErrorCode.INVALID_REQUEST),
        (Alteration("root", DELETE, None), ErrorCode.INVALID_REQUEST),
        (Alteration("ROOT", APPEND, "INFO"), ErrorCode.INVALID_REQUEST),
    ],
)
def test_log_level_change_fails_when_invalid(alteration: Alteration, code: ErrorCode) -> None:
    with pytest.raises(KafkaError) as refusal:
        check_logger_alterations([alteration])
    assert refusal.value.code is code


@pytest.mark.parametrize("name", KAFKA_LOGGERS)
def test_kafkas_name_changes_the_logger_of_a_module(name: str) -> None:
    module = import_module(KAFKA_LOGGERS[name])
    check_logger_alterations([Alteration(name, SET, "TRACE")])
    alter_loggers([Alteration(name, SET, "TRACE")])
    try:
        assert level_of(name) == "TRACE"
        assert logging.getLogger(module.__name__).isEnabledFor(logging.DEBUG)
    finally:
        alter_loggers([Alteration(name, DELETE, None)])
