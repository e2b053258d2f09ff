"""Features that only the Java client has: the complete AdminClient, and more kinds of group members."""

from __future__ import annotations

import time
from typing import Any

import pytest
from support.toolchains.client_process import Client

pytestmark = [
    pytest.mark.toolchain,
    pytest.mark.parametrize("client", ["java"], indirect=True),
]
COOPERATIVE = {"partition.assignment.strategy": "org.apache.kafka.clients.consumer.CooperativeStickyAssignor"}


def values(count: int) -> list[dict[str, Any]]:
    return [{"value": f"value {number}", "partition": 0} for number in range(count)]


def test_topic_can_be_described_and_deleted_by_id(client: Client, topic: str) -> None:
    client.ask("create topic", topic=topic, partitions=2)
    found = client.ask("describe topic", topic=topic)
    assert client.ask("describe topic by id", id=found["id"]) == found
    client.ask("delete topic by id", id=found["id"])
    assert client.error("describe topic by id", id=found["id"]) == "UNKNOWN_TOPIC_ID"
    assert topic not in client.ask("topics")


def test_new_topic_has_the_default_number_of_partitions(client: Client, topic: str) -> None:
    assert client.ask("create topic", topic=topic) == 1


def test_create_topic_with_validate_only_creates_nothing(client: Client, topic: str) -> None:
    client.ask("create topic", topic=topic, partitions=3, **{"validate only": True})
    assert topic not in client.ask("topics")


def test_topic_config_returns_to_its_default_when_deleted(client: Client, topic: str) -> None:
    client.ask("create topic", topic=topic, configs={"retention.ms": "3600000"})
    client.ask("alter configs", topic=topic, configs={"retention.ms": None})
    assert client.ask("configs", topic=topic)["retention.ms"] == "604800000"


def test_broker_configs_can_be_described(client: Client) -> None:
    node = str(client.ask("cluster")["controller"])
    found = client.ask("configs", broker=node)
    assert found["auto.create.topics.enable"] == "false"


def test_alter_configs_fails_when_the_broker_setting_is_static(client: Client) -> None:
    node = str(client.ask("cluster")["controller"])
    error = client.error("alter configs", broker=node, configs={"log.dirs": "/elsewhere"})
    assert error in {"INVALID_REQUEST", "INVALID_CONFIG"}


def test_config_resources_include_topics_and_brokers(client: Client, topic: str) -> None:
    client.ask("create topic", topic=topic)
    node = client.ask("cluster")["controller"]
    found = client.ask("config resources")
    assert f"TOPIC:{topic}" in found
    assert f"BROKER:{node}" in found


def test_list_offsets_supports_timestamps_and_special_values(client: Client, topic: str) -> None:
    client.ask("create topic", topic=topic, partitions=1)
    now_ms = int(time.time() * 1000)
    aged = [{"value": "v", "timestamp": now_ms + step, "partition": 0} for step in (-300, -100, -200)]
    client.ask("produce", topic=topic, records=aged)
    assert client.ask("list offset", topic=topic, at="earliest")["offset"] == 0
    assert client.ask("list offset", topic=topic, at="earliest local")["offset"] == 0
    assert client.ask("list offset", topic=topic, at="latest")["offset"] == 3
    assert client.ask("list offset", topic=topic, at="max timestamp") == {"offset": 1, "timestamp": now_ms - 100}
    assert client.ask("list offset", topic=topic, at=now_ms - 200) == {"offset": 1, "timestamp": now_ms - 100}
    assert client.ask("list offset", topic=topic, at=now_ms)["offset"] == -1
    # There is no tiered storage.
    assert client.ask("list offset", topic=topic, at="latest tiered")["offset"] == -1


def test_describe_log_dirs_returns_partition_sizes(client: Client, topic: str) -> None:
    client.ask("create topic", topic=topic, partitions=1)
    client.ask("produce", topic=topic, records=values(10))
    found = client.ask("log directories")
    assert found[f"{topic}-0"] > 100
    assert found["total"] > found[f"{topic}-0"]


def test_describe_producers_returns_the_last_sequence(client: Client, topic: str) -> None:
    client.ask("create topic", topic=topic, partitions=1)
    client.ask("produce", topic=topic, idempotent=True, records=values(10))
    assert client.ask("producers", topic=topic) == [9]


def test_group_offsets_can_be_listed_and_deleted(client: Client, topic: str) -> None:
    client.ask("create topic", topic=topic, partitions=2)
    client.ask("set group offset", topic=topic, group=topic, partition=0, offset=0)
    client.ask("set group offset", topic=topic, group=topic, partition=1, offset=0)
    assert client.ask("group offsets", group=topic) == {f"{topic}-0": 0, f"{topic}-1": 0}
    client.ask("delete group offset", topic=topic, group=topic, partition=1)
    assert client.ask("group offsets", group=topic) == {f"{topic}-0": 0}


def test_group_cannot_be_deleted_or_altered_when_it_has_members(client: Client, topic: str) -> None:
    client.ask("create topic", topic=topic, partitions=1)
    client.ask("join", topic=topic, group=topic, member="only")
    client.ask("assignments", partitions=1)
    assert client.error("delete group", group=topic) == "NON_EMPTY_GROUP"
    assert client.error("set group offset", topic=topic, group=topic, offset=0) == "UNKNOWN_MEMBER_ID"
    assert client.error("delete group offset", topic=topic, group=topic) == "GROUP_SUBSCRIBED_TO_TOPIC"
    client.ask("leave", member="only")


def test_delete_group_fails_when_the_group_is_unknown(client: Client) -> None:
    assert client.error("delete group", group="nobody") == "GROUP_ID_NOT_FOUND"


def test_cooperative_members_share_the_partitions(client: Client, topic: str) -> None:
    client.ask("create topic", topic=topic, partitions=4)
    for member in ("first", "second"):
        client.ask("join", topic=topic, group=topic, member=member, settings=COOPERATIVE)
    shared = client.ask("assignments", partitions=4)
    assert sorted(len(mine) for mine in shared.values()) == [2, 2]
    described = client.ask("describe group", group=topic)
    assert (described["assignor"], described["partitions"]) == ("cooperative-sticky", 4)
    for member in ("first", "second"):
        client.ask("leave", member=member)


def test_static_member_keeps_its_partitions_when_it_restarts(client: Client, topic: str) -> None:
    client.ask("create topic", topic=topic, partitions=2)
    static = {"group.instance.id": "static"}
    client.ask("join", topic=topic, group=topic, member="before", settings=static)
    client.ask("assignments", partitions=2)
    client.ask("leave", member="before")
    # A static member does not leave the group when it closes.
    assert client.ask("describe group", group=topic)["instances"] == ["static"]
    client.ask("join", topic=topic, group=topic, member="after", settings=static)
    assert client.ask("assignments", partitions=2) == {"after": [0, 1]}
    client.ask("leave", member="after")


def test_static_member_can_be_removed_by_an_administrator(client: Client, topic: str) -> None:
    client.ask("create topic", topic=topic, partitions=1)
    client.ask("join", topic=topic, group=topic, member="gone", settings={"group.instance.id": "static"})
    client.ask("assignments", partitions=1)
    client.ask("leave", member="gone")
    client.ask("remove static member", group=topic, instance="static")
    assert client.ask("describe group", group=topic)["state"] == "Empty"


def test_static_member_is_fenced_when_another_joins_with_its_instance_id(client: Client, topic: str) -> None:
    client.ask("create topic", topic=topic, partitions=1)
    static = {"group.instance.id": "twin"}
    client.ask("join", topic=topic, group=topic, member="older", settings=static)
    client.ask("assignments", partitions=1)
    client.ask("join", topic=topic, group=topic, member="younger", settings=static)
    assert client.error("assignments", partitions=1) == "FENCED_INSTANCE_ID"
    client.ask("leave", member="older")
    assert client.ask("assignments", partitions=1) == {"younger": [0]}
    client.ask("leave", member="younger")


def test_members_of_the_consumer_protocol_share_the_partitions(client: Client, topic: str) -> None:
    """KIP-848: the coordinator assigns the partitions."""
    client.ask("create topic", topic=topic, partitions=4)
    settings = {"group.protocol": "consumer"}
    for member in ("first", "second"):
        client.ask("join", topic=topic, group=topic, member=member, settings=settings)
    shared = client.ask("assignments", partitions=4)
    assert sorted(len(mine) for mine in shared.values()) == [2, 2]
    described = client.ask("describe group", group=topic)
    assert (described["assignor"], described["partitions"]) == ("uniform", 4)
    client.ask("leave", member="first")
    assert client.ask("assignments", partitions=4) == {"second": [0, 1, 2, 3]}
    client.ask("leave", member="second")


def test_describe_features_returns_a_list(client: Client) -> None:
    assert isinstance(client.ask("features"), list)
