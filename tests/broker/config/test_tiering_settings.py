"""Settings of tiered storage, and Kafka's rules for topics that use it."""

from __future__ import annotations

import pytest

from millstream.broker.config import BrokerConfig, ConfigError, validate_topic_configs
from millstream.broker.config.startup_sources import variables_by_key
from millstream.protocol.errors import KafkaError

ENABLED = {"remote.log.storage.system.enable": "true", "rsm.config.url": "s3://bucket/folder"}
TIERED = {"remote.storage.enable": "true"}


def refusal(
    configs: dict[str, str], *, existing: dict[str, str] | None = None, broker: dict[str, str] = ENABLED
) -> str:
    with pytest.raises(KafkaError) as refused:
        validate_topic_configs(configs, config=BrokerConfig.from_properties(broker), existing=existing or {})
    return refused.value.message


def test_tiered_storage_needs_the_address_of_an_object_store() -> None:
    with pytest.raises(ConfigError, match=r"rsm\.config\.url"):
        BrokerConfig.from_properties({"remote.log.storage.system.enable": "true"})


def test_options_of_the_object_store_have_kafkas_prefix() -> None:
    config = BrokerConfig.from_properties(
        ENABLED | {"rsm.config.secret_access_key": "s", "rsm.config.access.key.id": "a"}
    )
    assert config.object_store_options() == {
        "url": "s3://bucket/folder",
        "secret_access_key": "s",
        "access_key_id": "a",
    }
    assert not config.warnings
    assert variables_by_key({"KAFKA_RSM_CONFIG_URL": "s3://b"}) == ({"rsm.config.url": "KAFKA_RSM_CONFIG_URL"}, [])


def test_topic_cannot_use_tiered_storage_if_the_cluster_has_none() -> None:
    assert "this cluster has no tiered storage" in refusal(TIERED, broker={})


@pytest.mark.parametrize("policy", ["compact", "compact,delete"])
def test_compacted_topic_cannot_use_tiered_storage(policy: str) -> None:
    assert "cleanup.policy must be delete" in refusal(TIERED | {"cleanup.policy": policy})


@pytest.mark.parametrize(
    "limits",
    [
        {"retention.ms": "1000", "local.retention.ms": "1001"},
        {"retention.ms": "1000", "local.retention.ms": "-1"},
        {"retention.bytes": "1000", "local.retention.bytes": "1001"},
        {"retention.ms": "1000", "local.retention.ms": "10", "remote.log.copy.disable": "true"},
    ],
)
def test_local_retention_that_does_not_fit_the_total_one_is_refused(limits: dict[str, str]) -> None:
    assert "local.retention." in refusal(TIERED | limits)
    # Without tiered storage the setting has no effect.
    assert validate_topic_configs(limits) == limits


def test_tiered_storage_is_only_disabled_if_the_copies_may_be_deleted() -> None:
    disabled = {"remote.storage.enable": "false"}
    assert "remote.log.delete.on.disable=true" in refusal(disabled, existing=TIERED)
    assert "remote.log.delete.on.disable=true" in refusal({}, existing=TIERED)
    allowed = disabled | {"remote.log.delete.on.disable": "true"}
    assert validate_topic_configs(allowed, existing=TIERED) == allowed
