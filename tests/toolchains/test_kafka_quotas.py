"""The tool kafka-configs of Kafka 4.3: setting, showing and removing quotas."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from support.toolchains.kafka_tools import Finished, KafkaTools

pytestmark = pytest.mark.toolchain
Tool = Callable[..., Finished]


@pytest.fixture
def configs(kafka_tools: KafkaTools, bootstrap: str) -> Tool:
    return lambda *arguments, **how: kafka_tools.run(
        "kafka-configs", "--bootstrap-server", bootstrap, *arguments, **how
    )


def test_quotas_are_set_shown_and_removed(configs: Tool) -> None:
    entity = ("--entity-type", "users", "--entity-name", "alice", "--entity-type", "clients", "--entity-default")
    configs("--alter", *entity, "--add-config", "producer_byte_rate=1024,request_percentage=12.5")
    described = configs("--describe", *entity).output
    assert "Quota configs for user-principal 'alice', the default client-id are" in described
    assert "producer_byte_rate=1024.0" in described
    assert "request_percentage=12.5" in described
    configs("--alter", *entity, "--delete-config", "producer_byte_rate,request_percentage")
    assert "producer_byte_rate" not in configs("--describe", *entity).output


@pytest.mark.parametrize(
    ("entity", "quota"), [(("users", "alice"), "producer_byte_rate=0"), (("ips", "10.0.0.1"), "producer_byte_rate=1")]
)
def test_invalid_quotas_are_refused(configs: Tool, entity: tuple[str, str], quota: str) -> None:
    entity_type, name = entity
    arguments = ("--alter", "--entity-type", entity_type, "--entity-name", name, "--add-config", quota)
    assert configs(*arguments, succeeds=False).status == 1
