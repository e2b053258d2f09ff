"""Every setting that Kafka 4.4 describes is either copied or named when it differs."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from millstream.broker.config import BrokerConfig
from millstream.broker.config.group_configs import GROUP_DEFINITIONS, describe_group
from millstream.broker.config.topic_configs import TOPIC_DEFINITIONS
from millstream.broker.extensions.mirrors.sync.cluster_differences import name_broker_differences
from millstream.broker.extensions.mirrors.sync.group_settings import PREFIXES, other_paces, settings_that_count
from millstream.broker.extensions.mirrors.sync.setting_rules import Difference, deletes_more, differences, plan
from millstream.broker.operations.mirror_settings import parse_settings
from millstream.protocol.config_numbers import ConfigSource
from millstream.protocol.messages.configs import DescribeConfigsResourceResult

KAFKA = json.loads((Path(__file__).parents[2] / "config" / "kafka_configs.json").read_text())["static"]
IS_EXCLUDED = parse_settings({"bootstrap.servers": "source:9092"}).excludes_setting
# The settings of brokers that concern their machines, logins and inner workings. They differ between any two clusters.
INNER = re.compile(
    r"""
    (add\.partitions|advertised|alter\.log|background|broker|controll\w+|delegation|early|initial|inter|kafka\.metrics
    |leader|listener|metadata|metrics?|node|principal|process|queued|quota|remote|replica(tion)?|sasl|security
    |share\.coordinator|ssl|telemetry)\..*
    | .*\.(threads|purgatory\..*|class|check\.interval\.ms|cleanup\.interval\.ms) | num\.re.* | listeners
    | log\.(cleaner\.(backoff|dedupe|io)|dir|flush).* | socket\.(connection|listen|receive|send).*
    | offsets\.(commit|load|topic)\..* | transaction\.(state|partition)\..* | group\.coordinator\.(append|cached).*
    | authorizer\.class\.name | auto\.leader\.rebalance\.enable | config\.providers | cordoned\.log\.dirs
    | connection\.failed\..* | connections\.max\.reauth\.ms | default\.replication\.factor | follower\.fetch\..*
    | group\.initial\.rebalance\.delay\.ms | max\.(incremental|request\.partition)\..* | request\.timeout\.ms
    """,
    re.VERBOSE,
)
# Topics inherit these, too, but Kafka does not list them as synonyms.
OTHER_UNITS = re.compile(r"log\.(retention|roll(\.jitter)?)\.(hours|minutes|ms)")


def described(values, source=ConfigSource.DEFAULT):
    return {
        name: DescribeConfigsResourceResult(name=name, value=value, config_source=source)
        for name, value in values.items()
    }


@pytest.mark.parametrize(
    ("kind", "known", "own"),
    [("plain topic", TOPIC_DEFINITIONS, ConfigSource.TOPIC), ("plain group", GROUP_DEFINITIONS, ConfigSource.GROUP)],
    ids=["topics", "groups"],
)
def test_each_setting_of_kafka_is_copied_or_named(kind, known, own):
    defaults = {name: found[0] for name, found in KAFKA[kind].items()}
    copy = described({name: value for name, value in defaults.items() if name in known})
    assert plan(described(defaults), copy, IS_EXCLUDED, lambda _: "") == ({}, {})
    for name in defaults:
        # Kafka reports log.retention.hours as a default.
        for origin in (own, ConfigSource.STATIC_BROKER, *([ConfigSource.DEFAULT] if name in known else [])):
            source = described(defaults) | described({name: "another"}, origin)
            changes, reasons = plan(source, copy, IS_EXCLUDED, lambda _: "")
            is_copied = name in known and not IS_EXCLUDED(name)
            assert (changes, list(reasons)) == (({name: "another"}, []) if is_copied else ({}, [name]))


def test_each_setting_of_groups_belongs_to_a_protocol():
    prefixes = tuple(prefix for some in PREFIXES.values() for prefix in some)
    assert [name for name in {*KAFKA["plain group"], *GROUP_DEFINITIONS} if not name.startswith(prefixes)] == []


@pytest.mark.parametrize("group_type", PREFIXES)
def test_groups_with_the_defaults_of_kafka_and_of_this_broker_differ_only_in_their_pace(group_type):
    ours = described(
        {each.definition.name: each.value for each in describe_group(BrokerConfig.from_properties({}), {})}
    )
    theirs = described(
        {name: found[0] for name, found in KAFKA["plain group"].items() if found[1] == ConfigSource.DEFAULT}
    )
    found = [each for each in differences(theirs, ours) if each.setting.startswith(PREFIXES[group_type])]
    assert not {each.setting for each in found} & {*settings_that_count(group_type, theirs, ours)}
    assert other_paces(group_type, theirs, ours) == found
    chosen = f"{group_type}.heartbeat.interval.ms"
    assert chosen in settings_that_count(group_type, described({chosen: "7000"}, ConfigSource.STATIC_BROKER), ours)


def test_each_setting_of_brokers_is_inherited_or_named_or_only_concerns_the_cluster_itself():
    inherited = {
        synonym[0] for kind in ("plain topic", "plain group") for found in KAFKA[kind].values() for synonym in found[5]
    }
    named = set()
    source = described(dict.fromkeys(KAFKA["broker"], "another"), ConfigSource.STATIC_BROKER)
    name_broker_differences(lambda _, name, why: named.add(name), source, described(dict.fromkeys(source, "one")))
    left = KAFKA["broker"].keys() - inherited - named
    assert sorted(name for name in left if not INNER.fullmatch(name) and not OTHER_UNITS.fullmatch(name)) == []
    assert [name for name in named if INNER.fullmatch(name)] == []


def test_limits_of_brokers_are_named_only_if_the_copy_allows_less():
    names, named = ("group.min.session.timeout.ms", "group.max.session.timeout.ms"), []
    low, high = (described(dict.fromkeys(names, value), ConfigSource.STATIC_BROKER) for value in ("1", "2"))
    for sides in ((low, high), (high, low)):
        name_broker_differences(lambda _, name, why: named.append(name), *sides)
    assert named == list(names)


def test_other_spellings_are_no_difference():
    ours = described({"a": "5.0E-4", "b": "compact,delete", "c": "true", "d": "9223372036854775807"})
    theirs = described({"a": "0.0005", "b": "delete, compact", "c": "TRUE", "d": "9223372036854775806"})
    assert [each.setting for each in differences(ours, theirs)] == ["d"]


@pytest.mark.parametrize(
    ("setting", "source", "copy", "is_more"),
    [
        ("retention.ms", "1000", "-1", True),
        ("retention.ms", "-1", "1000", False),
        ("min.compaction.lag.ms", "0", "1000", True),
        ("cleanup.policy", "compact", "delete", True),
        ("cleanup.policy", "compact", "compact,delete", False),
        ("segment.ms", "1", "2", False),
    ],
)
def test_values_that_delete_more_are_recognized(setting, source, copy, is_more):
    assert deletes_more(Difference(setting, source, copy)) == is_more


@pytest.mark.parametrize(("source", "target", "is_copied"), [("true", "false", True), ("false", "true", False)])
def test_tiered_storage_is_turned_on_but_never_off(source, target, is_copied):
    name = "remote.storage.enable"
    sides = [{name: DescribeConfigsResourceResult(name=name, value=value)} for value in (source, target)]

    changes, reasons = plan(*sides, IS_EXCLUDED, lambda _: "")

    assert (name in changes, name in reasons) == (is_copied, not is_copied)
