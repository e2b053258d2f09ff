"""The permissions of a console's visitor also apply to the partitions, groups and transactions of other nodes."""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest
from confluent_kafka import Producer
from support.change_log import changes_in
from support.processes.console_cluster import PASSWORD, TIMEOUT_S, SecuredCluster
from support.processes.raw_client import RawClient
from support.waiting import wait_until

from millstream.broker.security.client import login_with
from millstream.broker.wire.group_history import HISTORY_TAG, history_in
from millstream.protocol import ErrorCode
from millstream.protocol.messages.committed_offsets import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from millstream.protocol.messages.consumer_groups import ConsumerGroupHeartbeatRequest
from millstream.protocol.messages.groups import DescribeGroupsRequest

pytestmark = pytest.mark.slow

# Node 1 has the console.
OTHER = 2
each_node = pytest.mark.parametrize("node", [1, OTHER], ids=["own", "other"])


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecuredCluster]:
    with SecuredCluster(tmp_path_factory.mktemp("secured")) as running:
        yield running


@each_node
def test_visitor_writes_and_reads_only_with_a_permission_for_the_own_host(cluster: SecuredCluster, node: int) -> None:
    alice, topic = cluster.console("alice"), cluster.create(f"orders-{node}", node)
    cluster.allow("alice", "write", "topic", topic, host="127.0.0.9")
    cluster.allow("alice", "describe", "topic", topic)

    for path, form, operation in (("messages", {"value": "x"}, "WRITE"), ("send?partition=0&offset=0", None, "READ")):
        status, reason = alice.refusal(f"/topics/{topic}/{path}", form)
        assert status == 403
        assert reason.startswith(f"User:alice has no {operation} permission for the topic '{topic}'. To grant it")
    assert alice.view(f"/topics/{topic}")["summary"]["records"] == 1
    assert f"User:alice at 127.0.0.1 is denied WRITE on TOPIC '{topic}' for PRODUCE" in cluster.nodes[1].log_text()

    for operation in ("write", "read"):
        cluster.allow("alice", operation, "topic", topic, host="127.0.0.1")
    # A long batch is otherwise sent from its file.
    alice.change(f"/topics/{topic}/messages", value="x" * 900_000)
    alice.change(f"/topics/{topic}/lines", lines="a\nbc")
    assert [each["value"]["size"] for each in alice.view(f"/topics/{topic}?offset=0")["messages"]] == [5, 900_000, 1, 2]


@each_node
def test_visitor_sees_and_changes_only_the_permitted_parts_of_a_group(cluster: SecuredCluster, node: int) -> None:
    bob = cluster.console("bob")
    seen, hidden = cluster.create(f"seen-{node}", node), cluster.create(f"hidden-{node}", node)
    group = cluster.group_at(node, f"billing-{node}", [seen, hidden])
    cluster.allow("bob", "describe", "group", group)
    cluster.allow("bob", "describe", "topic", seen)

    [partition] = bob.view(f"/groups/{group}")["partitions"]
    assert (partition["topic"], partition["lag"], partition["lag_seconds"] is None) == (seen, 1, False)
    for path, form in (("delete", {"confirm": group}), ("forget", {"topic": seen})):
        status, reason = bob.refusal(f"/groups/{group}/{path}", form)
        assert (status, f"User:bob has no DELETE permission for the group '{group}'" in reason) == (403, True)
    cluster.allow("bob", "delete", "group", group)
    status, reason = bob.refusal(f"/groups/{group}/forget", {"topic": seen})
    assert (status, f"User:bob has no READ permission for the topic '{seen}'" in reason) == (403, True)
    assert len(cluster.console("admin").view(f"/groups/{group}")["partitions"]) == 2

    bob.change(f"/groups/{group}/delete", confirm=group)
    assert cluster.console("admin").refusal(f"/groups/{group}")[0] == 404

    def deletions():
        changes = [change for broker in cluster.nodes.values() for change in changes_in(broker.log_text())]
        return [
            change["user"] for change in changes if (change["action"], change.get("group")) == ("delete-group", group)
        ]

    assert wait_until(deletions, "the deletion is logged") == ["User:bob"]


def test_unchanged_offsets_are_reported_only_for_topics_that_the_user_may_describe(cluster: SecuredCluster) -> None:
    names = [cluster.create("stalled", 1), cluster.create("stalled-secretly", 1)]
    group = cluster.group_at(OTHER, "stalled", names)
    old = [OffsetCommitRequestPartition(committed_offset=1, commit_timestamp=round(time.time() * 1000) - 100_000)]
    commit = OffsetCommitRequest(
        group_id=group, topics=[OffsetCommitRequestTopic(name=name, partitions=old) for name in names]
    )
    joining = ConsumerGroupHeartbeatRequest(
        group_id=group, member_id="one", rebalance_timeout_ms=1, subscribed_topic_names=names[:1], topic_partitions=[]
    )
    with RawClient(cluster.nodes[OTHER].bootstrap) as client:
        assert not any(each.partitions[0].error_code for each in client.call(commit, version=1).topics)
        assert client.call(joining, version=1).error_code == ErrorCode.NONE
    cluster.allow("bob", "describe", "group", group)
    cluster.allow("bob", "describe", "topic", "stalled")

    with RawClient(f"127.0.0.1:{cluster.login_ports[OTHER]}") as client:
        client.log_in(login_with("PLAIN", "bob", PASSWORD)("127.0.0.1"))
        request = DescribeGroupsRequest(groups=[group], unknown_tagged_fields=[(HISTORY_TAG, b"")])
        recent = history_in(client.call(request, version=5).groups[0].unknown_tagged_fields)

    assert [each.topic for each in recent.unchanged] == ["stalled"]


def test_group_of_the_consumer_protocol_is_hidden_if_one_of_its_topics_is(cluster: SecuredCluster) -> None:
    topics = [cluster.create("shown", 1), cluster.create("unshown", 1)]
    group = cluster.group_at(OTHER, "newer", topics)
    joining = ConsumerGroupHeartbeatRequest(
        group_id=group, member_id="one", rebalance_timeout_ms=60_000, subscribed_topic_names=topics, topic_partitions=[]
    )
    with RawClient(cluster.nodes[OTHER].bootstrap) as client:
        assert client.call(joining, version=1).error_code == ErrorCode.NONE
    cluster.allow("bob", "describe", "group", group)
    cluster.allow("bob", "describe", "topic", "shown")

    def gets_history() -> bool:
        """The history names members, so DescribeGroups must hide it, too."""
        request = DescribeGroupsRequest(groups=[group], unknown_tagged_fields=[(HISTORY_TAG, b"")])
        with RawClient(f"127.0.0.1:{cluster.login_ports[OTHER]}") as client:
            client.log_in(login_with("PLAIN", "bob", PASSWORD)("127.0.0.1"))
            return history_in(client.call(request, version=5).groups[0].unknown_tagged_fields) is not None

    bob = cluster.console("bob")
    assert bob.refusal(f"/groups/{group}") == (403, f"group {group} has topics that you may not describe")
    assert group not in [each["group"] for each in bob.view("/groups")["groups"]]

    assert not gets_history()

    cluster.allow("bob", "describe", "topic", "unshown")
    assert gets_history()
    shown = bob.view(f"/groups/{group}")
    assert (shown["group_type"], len(shown["members"])) == ("consumer", 1)


@pytest.mark.parametrize(
    ("user", "quota", "name", "form"),
    [
        ("carol", "producer_byte_rate", "messages", {"value": "x" * 1000}),
        ("dave", "producer_byte_rate", "lines", {"lines": f"{'x' * 100_000}\n" * 9}),
        ("erin", "consumer_byte_rate", "copies", {"partition": 0, "offset": 0, "to": "of-erin"}),
    ],
    ids=["message", "lines", "copy"],
)
def test_change_is_complete_and_the_next_one_refused_when_it_exceeds_a_quota(cluster, user, quota, name, form):
    admin, tenant = cluster.console("admin"), cluster.console(user)
    path = f"/topics/{cluster.create(f'of-{user}', OTHER)}"
    cluster.allow(user, "all", "topic", f"of-{user}")
    admin.change("/access/quotas", user=user, quota=quota, value=1)

    tenant.change(f"{path}/{name}", **form)

    assert tenant.refusal(f"{path}/{name}", form)[0] == 429
    assert admin.view(path)["summary"]["records"] == (10 if name == "lines" else 2)
    admin.change("/access/quotas", user=user, quota=quota)
    tenant.change(f"{path}/{name}", **form)


@pytest.mark.exhaustive
def test_visitor_sees_only_the_permitted_transactions_of_all_nodes(cluster: SecuredCluster) -> None:
    admin, topics = cluster.console("admin"), [cluster.create("paid", 1), cluster.create("unpaid", 1)]
    producers = []
    while len({each["coordinator"] for each in admin.view("/transactions")["transactions"]}) < 3:
        assert len(producers) < 50
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": f"pay-{len(producers)}"})
        producers.append(producer)
        producer.init_transactions(TIMEOUT_S)
        producer.begin_transaction()
        for topic in topics:
            producer.list_topics(topic, TIMEOUT_S)
            producer.produce(topic, b"value")
        assert producer.flush(TIMEOUT_S) == 0
    assert cluster.console("bob").view("/transactions")["transactions"] == []

    cluster.allow("bob", "describe", "transactional-id", "*")
    cluster.allow("bob", "describe", "topic", "paid")

    found = cluster.console("bob").view("/transactions")["transactions"]
    assert [each["partitions"] for each in found] == [["paid-0"]] * len(producers)


@pytest.mark.exhaustive
def test_refused_move_does_not_keep_the_speed_limit_of_another_one(cluster: SecuredCluster) -> None:
    admin, topic = cluster.console("admin"), cluster.create("moved", 1)
    move = {"replicas": f'{{"{topic}": {{"0": [2]}}}}', "throttle": 1_000_000}
    admin.change("/moves", **move)

    assert cluster.console("bob").refusal("/moves", move)[0] == 403

    wait_until(lambda: admin.view("/moves")["throttle"] is None, "the limit is removed")


@each_node
def test_visitor_duplicates_a_topic_with_the_least_permissions(cluster: SecuredCluster, node: int) -> None:
    alice, source, target = cluster.console("alice"), cluster.create(f"source-{node}", node), f"target-{node}"
    for operation, name in (("describe-configs", source), ("read", source), ("create", target), ("write", target)):
        assert alice.refusal(f"/topics/{source}/duplicate", {"to": target, "messages": "true"})[0] == 403
        cluster.allow("alice", operation, "topic", name)

    alice.change(f"/topics/{source}/duplicate", to=target, messages="true")

    wait_until(lambda: not alice.view(f"/topics/{target}")["copying"]["is_running"], "the duplicate is complete")
    page = cluster.console("admin").view(f"/topics/{target}")
    assert (page["copying"]["error"], [each["value"]["text"] for each in page["messages"]]) == ("", ["first"])
