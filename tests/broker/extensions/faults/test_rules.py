"""Fault rules in a directory that several nodes share."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.processes.raw_client import RawClient

from millstream.broker.extensions.faults.rules import (
    RULES_DIRECTORY,
    FaultRule,
    FaultRules,
    InvalidRule,
    make_rule,
    parse_rule,
)
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.groups import HeartbeatRequest

DISCONNECT = {"action": "disconnect", "api": "Fetch"}


def valid_rule(fields):
    return make_rule(fields, {1}.__contains__)


def every(rule: FaultRule) -> bool:
    return True


def test_requests_are_counted_across_nodes(tmp_path: Path) -> None:
    nodes = [FaultRules(tmp_path), FaultRules(tmp_path)]
    rule = valid_rule({**DISCONNECT, "skip": 1, "times": 2})
    rule_id = nodes[0].add(rule)

    taken = [nodes[number % 2].take(every) for number in range(5)]

    assert taken == [None, (rule_id, rule), (rule_id, rule), None, None]
    assert nodes[1].applied(rule_id, rule) == 2


def test_first_matching_rule_applies_until_it_is_removed(tmp_path: Path) -> None:
    rules = FaultRules(tmp_path)
    first, second = (rules.add(valid_rule({**DISCONNECT, "topic": topic})) for topic in ("a", "b"))
    assert list(rules.read()) == [first, second]

    assert rules.take(every) == (first, valid_rule({**DISCONNECT, "topic": "a"}))
    assert rules.take(lambda rule: rule.topic == "b") == (second, valid_rule({**DISCONNECT, "topic": "b"}))
    assert rules.remove(first)
    assert not rules.remove(first)
    rules.clear()
    assert not rules.exist()


@pytest.mark.parametrize(
    ("rule", "reason"),
    [
        (b'{"action": "error"', "truncated"),
        (b'{"action": "explode", "api": "Fetch"}', "Invalid enum value 'explode'"),
        (b'{"action": "silence", "api": "Fetch", "tpic": "a"}', "unknown field `tpic`"),
        (b'{"action": "silence", "api": "Fech"}', "Fech is not a Kafka API"),
        (b'{"action": "error", "api": "Fetch", "error": "NOPE"}', "NOPE is not a Kafka error"),
        (b'{"action": "delay", "api": "Fetch"}', "a delay needs seconds"),
        (b'{"action": "silence", "api": "Fetch", "times": 0}', "times must be at least 1"),
        (b'{"action": "silence", "api": "Fetch", "node": 2}', "there is no node 2"),
        (b'{"action": "silence", "api": "Fetch", "group": "billing"}', "cannot be chosen by group"),
        (b'{"action": "silence", "api": "Heartbeat", "topic": "orders"}', "cannot be chosen by topic"),
        (b'{"action": "silence", "api": "Vote", "topic": "orders"}', "cannot be chosen by topic"),
        (b'{"action": "silence", "api": "Fetch", "seconds": 1}', "only a delay has seconds"),
        (b'{"action": "disconnect", "api": "Fetch", "error": "NOT_COORDINATOR"}', "has no error"),
    ],
)
def test_invalid_rule_is_refused_with_the_reason(rule: bytes, reason: str) -> None:
    with pytest.raises(InvalidRule, match=reason):
        parse_rule(rule, {1}.__contains__)


@pytest.mark.exhaustive
def test_node_applies_the_rules_in_its_control_directory(start_broker, tmp_path):
    broker = start_broker({"test.control.port": "0", "test.control.directory": str(tmp_path / "shared")})
    rule = valid_rule({"action": "error", "api": "Heartbeat", "error": "ILLEGAL_GENERATION"})

    FaultRules(tmp_path / "shared" / RULES_DIRECTORY).add(rule)

    with RawClient(broker.bootstrap) as client:
        assert client.call(HeartbeatRequest(group_id="any"), version=0).error_code == ErrorCode.ILLEGAL_GENERATION
