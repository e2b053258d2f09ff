"""The commands and the console say why a group gets nothing, or why a reset does something else."""

import pytest
from support.processes.console_client import ConsoleClient
from support.processes.ports import free_ports
from support.thread_node import ThreadNode, controller_and_brokers
from support.waiting import wait_until

from millstream.broker.client.errors import check
from millstream.broker.client.offsets import commit_offsets
from millstream.broker.tools.cli.app import run
from millstream.broker.wire.requests import produce_request
from millstream.protocol.messages import consumer_groups, groups, share_groups, streams_groups
from millstream.protocol.messages.consumer_protocol import ConsumerProtocolSubscription, encode_embedded
from millstream.protocol.messages.produce import ProduceResponse
from millstream.protocol.records import Record, build_batch

SESSION_MS = 600_000


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    settings = {"admin.port": str(free_ports(1)[0]), "group.initial.rebalance.delay.ms": "0"}
    with ThreadNode(tmp_path_factory.mktemp("node"), settings) as running:
        running.create("orders", "ab")
        yield running


@pytest.fixture
def said(node, capfd):
    def call(*words, status=0, node=node):
        capfd.readouterr()
        assert run(["groups", *words, "-b", node.bootstrap]) == status
        return capfd.readouterr().err

    return call


@pytest.fixture
def texts(node, said):
    """What the command and the page say about a group."""
    console = ConsoleClient(f"http://127.0.0.1:{node.settings['admin.port']}")
    return lambda group: (said("describe", group), console.page(f"/groups/{group}"))


def send(node, request, response_class, **options):
    def attempt():
        response = node.client.coordinator(request.group_id).send(request, response_class, **options)
        check(response.error_code, getattr(response, "error_message", None), about=request.group_id)
        return response

    return node.client.retry(attempt)


def join_classic(node, group, topics):
    metadata = encode_embedded(ConsumerProtocolSubscription(topics=topics), 0)
    request = groups.JoinGroupRequest(group_id=group, session_timeout_ms=SESSION_MS, protocol_type="consumer")
    request.protocols = [groups.JoinGroupRequestProtocol(name="range", metadata=metadata)]
    joined = send(node, request, groups.JoinGroupResponse, max_version=0)
    sync = groups.SyncGroupRequest(group_id=group, generation_id=joined.generation_id, member_id=joined.member_id)
    send(node, sync, groups.SyncGroupResponse, max_version=0)


def join_consumer(node, group, topics):
    request = consumer_groups.ConsumerGroupHeartbeatRequest(
        group_id=group, member_id="m", rebalance_timeout_ms=1000, subscribed_topic_names=topics, topic_partitions=[]
    )
    send(node, request, consumer_groups.ConsumerGroupHeartbeatResponse)


def join_share(node, group, topics):
    request = share_groups.ShareGroupHeartbeatRequest(group_id=group, member_id="m", subscribed_topic_names=topics)
    send(node, request, share_groups.ShareGroupHeartbeatResponse)


def join_streams(node, group, topics):
    topology = streams_groups.Topology(
        subtopologies=[streams_groups.Subtopology(subtopology_id="0", source_topics=topics)]
    )
    tasks = {"active_tasks": [], "standby_tasks": [], "warmup_tasks": []}
    request = streams_groups.StreamsGroupHeartbeatRequest(
        group_id=group, member_id="m", process_id="p", rebalance_timeout_ms=1000, topology=topology, **tasks
    )
    send(node, request, streams_groups.StreamsGroupHeartbeatResponse)


@pytest.mark.parametrize("join", [join_classic, join_consumer, join_share, join_streams])
def test_subscribed_topic_is_named_until_it_exists(node, texts, join, topic):
    group = join.__name__
    join(node, group, ["orders", topic])

    for text in texts(group):
        assert f'a topic that does not exist: "{topic}"' in text.replace("&quot;", '"')
        assert "auto.offset.reset" in text
        assert ("share.auto.offset.reset" in text) == (join is join_share)

    node.create(topic)
    assert "not exist" not in "".join(texts(group))


def test_subscription_that_is_no_valid_name_is_shown_as_text(node, texts):
    join_consumer(node, "invalid", ["orders, <b>"])

    printed, page = texts("invalid")

    assert '"orders, <b>"' in printed
    assert "orders, &lt;b&gt;" in page


def test_missing_group_gets_a_hint_at_its_subscription(said):
    assert "topics of its subscription exist" in said("describe", "never-joined", status=1)


def test_auto_offset_reset_is_mentioned_only_if_records_lack_a_committed_offset(node, texts, topic):
    node.create(topic, "a", partitions=2)
    commit_offsets(node.client, topic, {(topic, 0): 1})
    assert not any("auto.offset.reset" in text for text in texts(topic))

    node.write(topic, "b", partition=1)

    assert all("auto.offset.reset" in text for text in texts(topic))


@pytest.mark.parametrize("kind", [[], ["--share"]], ids=["consumer", "share"])
def test_reset_says_that_its_group_is_new(said, topic, kind):
    reset = ["reset-offsets", topic, "--to-earliest", *kind]

    assert "does not exist" in said(*reset, "--all-topics", status=1)
    assert "would be created as a new group" in said(*reset, "-t", "orders")
    assert "was created as a new group" in said(*reset, "-t", "orders", "--execute")
    assert not said(*reset, "-t", "orders", "--execute")


@pytest.mark.exhaustive
def test_reset_beyond_the_end_names_missing_replicas_as_the_cause(tmp_path, said):
    controller, leader, follower = controller_and_brokers(tmp_path)
    with controller, leader:
        with follower:
            leader.create("orders", "a", assignment=[[2, 3]], configs={"min.insync.replicas": "2"})
        request = produce_request({("orders", 0): build_batch([Record(0, 0, None, b"b")])}, acks=1, timeout_ms=1000)
        leader.client.leader("orders", 0).send(request, ProduceResponse, max_version=11)
        leader.stop()
        leader.start()
        wait_until(lambda: leader.client.with_leader([("orders", 0)]))

        reset = ["reset-offsets", "--all-groups", "--all-topics", "--beyond-end", "--timeout", "1"]
        wait_until(lambda: "fewer in-sync replicas than min.insync.replicas" in said(*reset, status=1, node=leader))
