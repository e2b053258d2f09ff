"""What follows from the published settings of nodes: findings, and values that one role takes from the other."""

from __future__ import annotations

import pytest

from millstream.broker.cluster import read_settings
from millstream.broker.cluster.tagged_fields import SETTINGS_TAG
from millstream.broker.config import BROKER_DEFINITIONS, MIN_ISR, SCOPES, BrokerConfig, DynamicConfig, Scope
from millstream.broker.health.findings import Kind
from millstream.broker.health.settings import settings_findings
from millstream.broker.metadata import (
    EMPTY_IMAGE,
    RESOURCE_BROKER,
    ConfigRecord,
    MetadataDelta,
    PublishedSettings,
    settings_record,
    update_config,
)
from millstream.broker.tools.processes.plan import plan_processes
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages.controller import BrokerHeartbeatRequest

ONE_FILE = {MIN_ISR: "2", "log.retention.hours": "1", "delete.topic.enable": "false", "num.replica.fetchers": "2"}


def nodes(*files):
    """Two brokers and a controller."""
    common = {"controller.quorum.voters": "3@127.0.0.1:9093"}
    return [
        BrokerConfig.from_properties({**common, "node.id": str(node_id), "process.roles": role, **file})
        for node_id, role, file in zip((1, 2, 3), ("broker", "broker", "controller"), files, strict=True)
    ]


def image_of(configs, *records):
    delta = MetadataDelta(EMPTY_IMAGE)
    delta.replay_all([*(settings_record(each.node_id, PublishedSettings.of(each)) for each in configs), *records])
    return delta.complete(1)


@pytest.mark.parametrize(
    ("name", "values", "kind"),
    [
        (MIN_ISR, ("1", "1", "2"), Kind.SETTINGS_DIFFER),
        (MIN_ISR, ("2", None, None), Kind.SETTINGS_DIFFER),
        ("log.retention.hours", ("1", None, None), Kind.SETTINGS_DIFFER),
        ("broker.session.timeout.ms", ("9000", "9000", None), Kind.SETTINGS_DIFFER),
        ("unclean.leader.election.enable", ("true", "true", None), Kind.SETTING_WITHOUT_EFFECT),
        ("auto.create.topics.enable", (None, None, "false"), Kind.SETTING_WITHOUT_EFFECT),
        ("num.replica.fetchers", (None, "2", "3"), Kind.SETTING_WITHOUT_EFFECT),
    ],
)
def test_finding_names_the_setting(name, values, kind):
    (found,) = settings_findings(image_of(nodes(*({name: value} if value else {} for value in values))))
    assert found.kind == kind
    assert name in found.text


@pytest.mark.parametrize(
    "files",
    [
        (ONE_FILE, ONE_FILE, ONE_FILE),
        ({}, {}, {MIN_ISR: "2", "num.partitions": "3", "log.retention.hours": "168"}),
        ({MIN_ISR: "2"}, {MIN_ISR: "02"}, {}),
        ({"log.retention.hours": "1"}, {"log.retention.ms": "3600000"}, {}),
        ({"num.replica.fetchers": "2", "broker.rack": "a"}, {}, {}),
    ],
)
def test_no_finding_when_the_files_mean_the_same(files):
    assert not list(settings_findings(image_of(nodes(*files))))


def test_no_finding_when_a_dynamic_default_replaces_the_files():
    image = image_of(nodes({MIN_ISR: "2"}, {}, {}), ConfigRecord(RESOURCE_BROKER, "", MIN_ISR, "2"))
    assert not list(settings_findings(image))


def test_no_finding_for_the_processes_of_one_service():
    config = BrokerConfig.from_properties({**ONE_FILE, "create.topics": "a:1:1", "schema.registry.enable": "true"})
    plans = plan_processes(config, 3, controller_port=19093)
    assert not list(settings_findings(image_of(BrokerConfig.from_properties(each.settings) for each in plans)))


@pytest.mark.parametrize(
    ("second", "own", "used"),
    [("7000", {}, 7000), ("8000", {}, 1800000), ("7000", {"group.min.session.timeout.ms": "9000"}, 1800000)],
)
def test_controller_takes_a_setting_of_the_brokers_if_they_agree_and_it_fits(second, own, used):
    name = "group.max.session.timeout.ms"
    configs = nodes({name: "7000"}, {name: second}, own)
    assert update_config(DynamicConfig(configs[2]), image_of(configs)).group_max_session_timeout_ms == used


def test_no_secret_is_published():
    assert {SCOPES[name] for name, each in BROKER_DEFINITIONS.items() if each.sensitive} == {Scope.NODE}


@pytest.mark.parametrize("values", [b"[", b'{"min.insync.replicas": "two"}', b'{"min.insync.replicas": "0"}'])
def test_unreadable_settings_are_refused(values):
    request = BrokerHeartbeatRequest()
    request.unknown_tagged_fields = [(SETTINGS_TAG, b'{"is_broker":true,"is_controller":true,"values":%s}' % values)]
    with pytest.raises(KafkaError):
        read_settings(request)
