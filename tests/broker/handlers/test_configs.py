"""DescribeConfigs, AlterConfigs, IncrementalAlterConfigs and ListConfigResources."""

from __future__ import annotations

import pytest
from support.scripted.node import PUBLISHED_SETTINGS

from millstream.protocol import ErrorCode
from millstream.protocol.messages.configs import (
    AlterableConfig,
    AlterConfigsRequest,
    AlterConfigsResource,
    AlterConfigsResourceResponse,
    DescribeConfigsRequest,
    DescribeConfigsResource,
    DescribeConfigsResult,
    IncrementalAlterConfigsRequest,
    ListConfigResourcesRequest,
)
from millstream.protocol.messages.configs import ReplaceConfigsResource as ReplacingResource
from millstream.protocol.messages.configs import ReplacedConfig as ReplacingConfig

TOPIC, BROKER, LOGGER, CLIENT_METRICS, GROUP = 2, 4, 8, 16, 32
SET, DELETE, APPEND = 0, 1, 2


@pytest.fixture
def node(node):
    node.finish(node.services.controller.auto_create_topics(["orders"], None))
    return node


def describe(
    node, kind: int, name: str, *keys: str, version: int = 4, synonyms: bool = True, docs: bool = False
) -> DescribeConfigsResult:
    request = DescribeConfigsRequest(
        resources=[
            DescribeConfigsResource(resource_type=kind, resource_name=name, configuration_keys=list(keys) or None)
        ]
    )
    if version >= 1:
        request.include_synonyms = synonyms
    if version >= 3:
        request.include_documentation = docs
    (result,) = node.call(request, version=version).results
    return result


def alter(
    node, kind: int, name: str, *changes: tuple[str, int, str | None], validate_only: bool = False
) -> AlterConfigsResourceResponse:
    request = IncrementalAlterConfigsRequest(
        resources=[
            AlterConfigsResource(
                resource_type=kind,
                resource_name=name,
                configs=[AlterableConfig(name=key, config_operation=how, value=value) for key, how, value in changes],
            )
        ],
        validate_only=validate_only,
    )
    (response,) = node.call(request, version=1).responses
    return response


def changed_resources(node):
    return node.image.configs.keys() - {PUBLISHED_SETTINGS}


def test_topic_setting_is_described_with_value_source_synonyms_and_type(node) -> None:
    assert alter(node, TOPIC, "orders", ("retention.ms", SET, "5")).error_code == ErrorCode.NONE

    (config,) = describe(node, TOPIC, "orders", "retention.ms", docs=True).configs

    assert (config.value, config.config_source, config.config_type) == ("5", 1, 5)
    assert [(synonym.name, synonym.value, synonym.source) for synonym in config.synonyms] == [
        ("retention.ms", "5", 1),
    ]
    assert config.documentation
    assert not config.read_only


def test_synonyms_and_documentation_are_omitted_when_not_requested(node) -> None:
    (config,) = describe(node, TOPIC, "orders", "retention.ms", synonyms=False).configs
    assert config.synonyms == []
    assert config.documentation is None


@pytest.mark.parametrize("version", range(5))
def test_every_version_marks_default_values(node, version: int) -> None:
    alter(node, TOPIC, "orders", ("flush.ms", SET, "5"))

    configs = {config.name: config for config in describe(node, TOPIC, "orders", version=version).configs}

    assert configs["flush.ms"].value == "5"
    if version == 0:
        assert not configs["flush.ms"].is_default
        assert configs["retention.ms"].is_default
    else:
        assert configs["flush.ms"].config_source == 1
        assert configs["segment.ms"].config_source == 5


def test_broker_describes_only_its_own_settings(node) -> None:
    (config,) = describe(node, BROKER, "1", "num.partitions").configs
    assert (config.value, config.config_source, config.read_only) == ("1", 5, True)
    assert describe(node, BROKER, "7").error_code == ErrorCode.INVALID_REQUEST


@pytest.mark.parametrize(
    ("kind", "name", "code"),
    [
        (TOPIC, "payments", ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        (CLIENT_METRICS, "", ErrorCode.INVALID_REQUEST),
        (GROUP, "", ErrorCode.INVALID_REQUEST),
        (99, "x", ErrorCode.INVALID_REQUEST),
    ],
)
def test_request_is_refused_when_the_resource_is_unknown_or_has_no_settings(
    node, kind: int, name: str, code: ErrorCode
) -> None:
    result = describe(node, kind, name)
    assert (result.error_code, result.configs) == (code, [])
    assert result.error_message
    response = alter(node, kind, name, ("retention.ms", SET, "5"))
    assert response.error_code == code


def test_invalid_topic_name_is_refused_with_kafkas_error_codes(node) -> None:
    assert {describe(node, TOPIC, name).error_code for name in ("", "no name")} == {ErrorCode.INVALID_TOPIC_EXCEPTION}
    assert alter(node, TOPIC, "", ("retention.ms", SET, "5")).error_code == ErrorCode.INVALID_REQUEST


def test_cluster_wide_setting_applies_to_topics_that_do_not_set_it(node) -> None:
    assert alter(node, BROKER, "", ("log.retention.ms", SET, "6")).error_code == ErrorCode.NONE

    (config,) = describe(node, TOPIC, "orders", "retention.ms").configs
    assert (config.value, config.config_source) == ("6", 3)
    assert [config.name for config in describe(node, BROKER, "").configs] == [
        "log.retention.ms",
        "min.insync.replicas",
    ]

    assert alter(node, BROKER, "1", ("log.retention.ms", SET, "7")).error_code == ErrorCode.NONE
    (config,) = describe(node, TOPIC, "orders", "retention.ms").configs
    assert (config.value, config.config_source) == ("7", 2)


def test_changed_settings_survive_a_restart(node) -> None:
    alter(node, TOPIC, "orders", ("retention.ms", SET, "5"), ("cleanup.policy", APPEND, "compact"))
    node.restart()
    values = {config.name: config.value for config in describe(node, TOPIC, "orders").configs}
    assert (values["retention.ms"], values["cleanup.policy"]) == ("5", "delete,compact")


def test_setting_returns_to_its_default_when_it_is_deleted(scripted_node) -> None:
    node = scripted_node({"log.retention.hours": "1"}, peers=())
    node.create("orders", replicas=[1])
    alter(node, TOPIC, "orders", ("retention.ms", SET, "5"))
    alter(node, TOPIC, "orders", ("retention.ms", DELETE, None))
    (config,) = describe(node, TOPIC, "orders", "retention.ms").configs
    assert config.value == "3600000"


@pytest.mark.parametrize(
    ("kind", "name"), [(TOPIC, "orders"), (BROKER, "1"), (BROKER, ""), (GROUP, "billing"), (CLIENT_METRICS, "latency")]
)
@pytest.mark.parametrize("key", ["no.such.name", "num.partitions", "listener.name.a.no.such.name"])
def test_removing_a_setting_that_is_not_set_succeeds(node, kind: int, name: str, key: str) -> None:
    assert alter(node, kind, name, (key, DELETE, None)).error_code == ErrorCode.NONE
    assert changed_resources(node) == set()


@pytest.mark.parametrize("broker", ["1", ""])
@pytest.mark.parametrize(
    ("key", "value", "shown"),
    [
        ("listener.name.inside.ssl.truststore.type", "PKCS12", "PKCS12"),
        ("listener.name.inside.ssl.keystore.location", "node.p12", "node.p12"),
        ("listener.name.inside.ssl.keystore.password", "secret", None),
        ("listener.name.inside.plain.sasl.jaas.config", "secret", None),
        ("listener.name.inside.num.network.threads", "4", "4"),
        ("leader.replication.throttled.rate", "1000", "1000"),
        ("follower.replication.throttled.rate", "1000", "1000"),
        ("replica.alter.log.dirs.io.max.bytes.per.second", "1000", "1000"),
    ],
)
def test_throttles_and_settings_of_listeners_are_described_while_they_are_set(
    node, broker: str, key: str, value: str, shown: str | None
) -> None:
    assert alter(node, BROKER, broker, (key, SET, value)).error_code == ErrorCode.NONE

    for described in (describe(node, BROKER, "1", key), describe(node, BROKER, broker, key)):
        (entry,) = described.configs
        assert (entry.value, entry.is_sensitive, entry.read_only) == (shown, shown is None, False)
        assert (entry.synonyms[0].name, entry.synonyms[0].value) == (key, shown)

    assert alter(node, BROKER, broker, (key, DELETE, None)).error_code == ErrorCode.NONE
    assert describe(node, BROKER, "1", key).configs == []


@pytest.mark.parametrize("broker", ["1", ""])
@pytest.mark.parametrize(
    "key",
    [
        "replica.alter.log.dirs.io.max.bytes.per.second",
        "log.check.interval.ms",
        "log.check.bytes.per.second",
        "listener.name.inside.max.connections",
        "listener.name.inside.num.network.threads",
    ],
)
def test_some_settings_are_stored_under_a_separate_name(node, broker: str, key: str) -> None:
    assert alter(node, BROKER, broker, (key, SET, "100000"), ("log.retention.ms", SET, "5")).error_code == 0

    assert node.image.configs[BROKER, broker] == {"log.retention.ms": "5"}
    assert [entry.value for entry in describe(node, BROKER, broker, key).configs] == ["100000"]

    reset = AlterConfigsRequest(resources=[ReplacingResource(resource_type=BROKER, resource_name=broker)])
    node.call(reset, version=2)
    assert node.image.resource_configs(BROKER, broker) == {}


def test_internal_setting_of_a_topic_is_described_while_it_is_set(node) -> None:
    key = "internal.segment.bytes"
    assert describe(node, TOPIC, "orders", key).configs == []
    alter(node, TOPIC, "orders", (key, SET, "1000"))
    assert [entry.value for entry in describe(node, TOPIC, "orders", key).configs] == ["1000"]


def test_settings_do_not_change_when_the_request_only_validates(node) -> None:
    assert alter(node, TOPIC, "orders", ("retention.ms", SET, "5"), validate_only=True).error_code == ErrorCode.NONE
    assert node.image.topic_configs("orders") == {}


@pytest.mark.parametrize(
    ("kind", "name", "key", "value", "code"),
    [
        (TOPIC, "orders", "retention.mss", "5", ErrorCode.INVALID_CONFIG),
        (TOPIC, "orders", "retention.ms", "-5", ErrorCode.INVALID_CONFIG),
        (BROKER, "1", "num.partitions", "5", ErrorCode.INVALID_REQUEST),
        (BROKER, "", "log.segment.bytes", "5", ErrorCode.INVALID_REQUEST),
        (BROKER, "1", "listener.name.a.max.connections", "many", ErrorCode.INVALID_REQUEST),
        (LOGGER, "1", "no.such.logger", "INFO", ErrorCode.INVALID_CONFIG),
        (GROUP, "billing", "consumer.session.timeouts", "50000", ErrorCode.INVALID_CONFIG),
        (GROUP, "billing", "consumer.session.timeout.ms", "44999", ErrorCode.INVALID_CONFIG),
        (GROUP, "billing", "consumer.session.timeout.ms", "soon", ErrorCode.INVALID_CONFIG),
    ],
)
def test_invalid_setting_is_refused_with_kafkas_error_code_and_a_message(
    node, kind: int, name: str, key: str, value: str, code: ErrorCode
) -> None:
    response = alter(node, kind, name, (key, SET, value))
    assert (response.error_code, response.resource_type, response.resource_name) == (code, kind, name)
    assert key in (response.error_message or "")
    assert changed_resources(node) == set()


def test_valid_resources_are_changed_when_another_one_is_invalid(node) -> None:
    request = IncrementalAlterConfigsRequest(
        resources=[
            AlterConfigsResource(
                resource_type=TOPIC,
                resource_name=name,
                configs=[AlterableConfig(name="retention.ms", config_operation=SET, value="5")],
            )
            for name in ("orders", "payments")
        ]
    )
    responses = node.call(request, version=1).responses
    assert [response.error_code for response in responses] == [
        ErrorCode.NONE,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ]
    assert node.image.topic_configs("orders") == {"retention.ms": "5"}


def test_resource_is_refused_when_it_is_named_twice(node) -> None:
    resource = AlterConfigsResource(
        resource_type=TOPIC,
        resource_name="orders",
        configs=[AlterableConfig(name="retention.ms", config_operation=SET, value="5")],
    )
    request = IncrementalAlterConfigsRequest(resources=[resource, resource])
    responses = node.call(request, version=1).responses
    assert [response.error_code for response in responses] == [ErrorCode.INVALID_REQUEST] * 2
    assert changed_resources(node) == set()


@pytest.mark.parametrize("version", range(3))
def test_alter_configs_resets_settings_that_it_does_not_name(node, version: int) -> None:
    alter(node, TOPIC, "orders", ("retention.ms", SET, "5"), ("flush.ms", SET, "5"))
    request = AlterConfigsRequest(
        resources=[
            ReplacingResource(
                resource_type=TOPIC,
                resource_name="orders",
                configs=[ReplacingConfig(name="flush.ms", value="6")],
            )
        ]
    )

    (response,) = node.call(request, version=version).responses

    assert response.error_code == ErrorCode.NONE
    assert node.image.topic_configs("orders") == {"flush.ms": "6"}


def test_log_level_of_a_logger_is_described_changed_and_reset(node) -> None:
    before = {config.name: config.value for config in describe(node, LOGGER, "1").configs}
    name = next(name for name in before if name.startswith("millstream.broker."))

    assert alter(node, LOGGER, "1", (name, SET, "FATAL")).error_code == ErrorCode.NONE
    (config,) = describe(node, LOGGER, "1", name).configs
    assert (config.value, config.config_source) == ("FATAL", 6)

    assert alter(node, LOGGER, "1", (name, DELETE, None)).error_code == ErrorCode.NONE
    (config,) = describe(node, LOGGER, "1", name).configs
    assert config.value == before[name]


def test_config_resources_are_listed_by_type(node) -> None:
    def listed(*kinds: int) -> list[tuple[int, str]]:
        request = ListConfigResourcesRequest(resource_types=list(kinds))
        answer = node.call(request, version=1)
        assert answer.error_code == ErrorCode.NONE
        return [(resource.resource_type, resource.resource_name) for resource in answer.config_resources]

    assert listed() == [(TOPIC, "orders"), (BROKER, "1"), (LOGGER, "1")]
    assert listed(BROKER) == [(BROKER, "1")]
    assert listed(CLIENT_METRICS, GROUP) == []


def test_list_config_resources_is_refused_when_the_type_is_unknown(node) -> None:
    answer = node.call(ListConfigResourcesRequest(resource_types=[99]), version=1)
    assert answer.error_code == ErrorCode.UNSUPPORTED_VERSION


def test_list_config_resources_v0_lists_only_client_metrics(node) -> None:
    def listed() -> list[str]:
        answer = node.call(ListConfigResourcesRequest(), version=0)
        assert answer.error_code == ErrorCode.NONE
        return [resource.resource_name for resource in answer.config_resources]

    assert listed() == []
    assert alter(node, CLIENT_METRICS, "latency", ("metrics", SET, "*")).error_code == ErrorCode.NONE
    assert listed() == ["latency"]
    assert alter(node, CLIENT_METRICS, "latency", ("metrics", DELETE, None)).error_code == ErrorCode.NONE
    assert listed() == []


def test_group_is_listed_and_described_while_it_has_settings(node) -> None:
    def listed() -> list[str]:
        request = ListConfigResourcesRequest(resource_types=[GROUP])
        answer = node.call(request, version=1)
        return [resource.resource_name for resource in answer.config_resources]

    name = "consumer.session.timeout.ms"
    assert alter(node, GROUP, "billing", (name, SET, "50000")).error_code == ErrorCode.NONE
    (config,) = describe(node, GROUP, "billing", name).configs
    assert (config.value, config.config_source, listed()) == ("50000", 8, ["billing"])

    request = AlterConfigsRequest(resources=[ReplacingResource(resource_type=GROUP, resource_name="billing")])
    (response,) = node.call(request, version=2).responses
    assert response.error_code == ErrorCode.NONE
    (config,) = describe(node, GROUP, "billing", name).configs
    assert (config.value, config.config_source, listed()) == ("45000", 5, [])


def test_subscription_to_client_metrics_is_described_with_its_defaults(node) -> None:
    alter(node, CLIENT_METRICS, "latency", ("metrics", SET, "a,b"), ("match", SET, "client_id=x.*"))
    configs = {
        each.name: (each.value, each.config_source) for each in describe(node, CLIENT_METRICS, "latency").configs
    }
    assert configs == {"metrics": ("a,b", 7), "match": ("client_id=x.*", 7), "interval.ms": ("300000", 5)}


@pytest.mark.parametrize(
    ("setting", "value", "code"),
    [
        ("interval", "1000", ErrorCode.INVALID_REQUEST),
        ("interval.ms", "99", ErrorCode.INVALID_REQUEST),
        ("interval.ms", "soon", ErrorCode.INVALID_CONFIG),
        ("match", "client_id", ErrorCode.INVALID_CONFIG),
        ("match", "color=red", ErrorCode.INVALID_CONFIG),
        ("match", "client_id=(", ErrorCode.INVALID_CONFIG),
    ],
)
def test_invalid_subscription_to_client_metrics_is_refused(node, setting: str, value: str, code: ErrorCode) -> None:
    assert alter(node, CLIENT_METRICS, "latency", (setting, SET, value)).error_code == code
