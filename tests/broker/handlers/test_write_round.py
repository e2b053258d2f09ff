"""The centre's side of a site's round: it is stored once and whole, or not at all."""

from contextlib import ExitStack
from functools import partial

import pytest
from support.mirrors.on_threads import TopicMirror
from support.plan_cases import two_nodes
from support.thread_node import NOW_MS, ThreadNode, controller_and_brokers
from support.waiting import wait_until

from millstream.broker.client.comparing import Log
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.offsets import end_offsets
from millstream.broker.client.round_producer import RoundProducer, RoundRefused
from millstream.broker.client.transactional_producer import encode_records
from millstream.broker.handlers.forward import PRODUCE_VERSION
from millstream.broker.tools.cli.app import run
from millstream.protocol import ApiKey, ErrorCode, KafkaError, encode
from millstream.protocol.messages.internal import (
    ForwardRequest,
    ForwardResponse,
    RoundBatch,
    WriteRoundRequest,
    WriteRoundResponse,
)
from millstream.protocol.messages.produce import ProduceRequest
from millstream.protocol.records import Record

pytestmark = pytest.mark.slow
COMPACT = {"cleanup.policy": "compact"}


@pytest.fixture(scope="module")
def centre(tmp_path_factory):
    with ThreadNode(tmp_path_factory.mktemp("centre")) as node:
        yield node


@pytest.fixture
def topic(request, centre):
    """It is also the transactional id, and the beginning of the table's name."""
    name = request.node.name[:100].translate(str.maketrans("[]", "--"))
    centre.create(name, partitions=2, configs={"max.message.bytes": "500"})
    centre.create(f"{name}.table", configs=COMPACT)
    return name


def batch(*values):
    return partial(encode_records, [Record(index, NOW_MS, b"key", value) for index, value in enumerate(values)])


def send(producer, topic, *writes):
    """Each write has the values by partition. Returns the results of the writes."""
    results = [producer.write({(topic, index): batch(*values) for index, values in each.items()}) for each in writes]
    producer.write({(f"{topic}.table", 0): batch(b"entry")})
    producer.commit()
    return results


def appended(node, topic, index=0):
    """What a consumer with read_uncommitted gets. No transaction stays open."""
    partition = topic, index
    wait_until(lambda: Log(node.client, partition).end() == end_offsets(node.client, [partition])[partition])
    progress = Progress({partition: 0}, end_offsets(node.client, [partition]))
    return [record.value for _, records in consume(node.client, progress) for record in records]


def ask(node, topic, after=None, value=None):
    """Send a round with the epoch of the response `after`, or the first request of a sender."""
    request = WriteRoundRequest(transactional_id=topic, timeout_ms=20_000)
    if after is not None:
        request.producer_id, request.producer_epoch = after.producer_id, after.producer_epoch
        records, _ = batch(value)(after.producer_id, after.producer_epoch, 0)
        request.batches = [RoundBatch(topic=name, records=records) for name in (topic, f"{topic}.table")]
    return node.client.retry(lambda: node.client.transaction_coordinator(topic)).send(request, WriteRoundResponse)


def test_round_is_committed_in_order_and_reports_its_offsets(centre, topic):
    producer = RoundProducer(centre.client, topic)

    first, second = send(producer, topic, {0: [b"a", b"b"], 1: [b"x"]}, {0: [b"c"]})
    send(producer, topic, {0: [b"d"]})

    assert (first.offsets, second.offsets) == ({(topic, 0): 0, (topic, 1): 0}, {(topic, 0): 2})
    assert (appended(centre, topic), appended(centre, topic, 1)) == ([b"a", b"b", b"c", b"d"], [b"x"])
    assert centre.read(topic) == "abcd"


def test_request_that_arrives_twice_or_late_stores_nothing_again(centre, topic):
    begun = ask(centre, topic)
    first = ask(centre, topic, begun, b"a")
    twice = ask(centre, topic, begun, b"a")
    second = ask(centre, topic, first, b"b")
    late = ask(centre, topic, begun, b"a")
    third = ask(centre, topic, second, b"c")

    assert [each.error_code for each in (twice, late, third)] == [ErrorCode.PRODUCER_FENCED] * 2 + [0]
    assert appended(centre, topic) == [b"a", b"b", b"c"]


def test_round_of_a_sender_is_refused_when_its_clone_has_begun(centre, topic):
    site, clone = RoundProducer(centre.client, topic), RoundProducer(centre.client, topic)
    send(clone, topic, {0: [b"a"]})

    with pytest.raises(KafkaError, match="was replaced"):
        send(site, topic, {0: [b"a"]})

    assert appended(centre, topic) == [b"a"]


@pytest.mark.parametrize(
    ("write", "code"),
    [({1: [bytes(600)]}, ErrorCode.MESSAGE_TOO_LARGE), ({2: [b"x"]}, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)],
    ids=["record", "partition"],
)
def test_nothing_is_appended_when_one_batch_is_refused(centre, topic, write, code):
    producer = RoundProducer(centre.client, topic)

    with pytest.raises(RoundRefused) as refused:
        send(producer, topic, {0: [b"a"]}, write)
    send(producer, topic, {0: [b"a"]})

    assert [(number, error.partition[1], error.code) for number, error in refused.value.refusals] == [(1, *write, code)]
    assert appended(centre, topic) == [b"a"]


def refusals_beside(node, topic, refused_topic):
    """The errors of a round with a batch for each topic. Consumers of `topic` must get nothing of it."""
    producer = RoundProducer(node.client, topic)
    producer.write({(topic, 0): batch(b"a"), (refused_topic, 0): batch(b"b")})
    with pytest.raises(RoundRefused) as refused:
        send(producer, topic)
    assert appended(node, topic) == []
    return [(error.partition[0], error.code) for _, error in refused.value.refusals]


def test_nothing_is_appended_beside_a_batch_for_a_topic_of_the_broker(centre, topic):
    internal = "__transaction_state"

    assert refusals_beside(centre, topic, internal) == [(internal, ErrorCode.INVALID_TOPIC_EXCEPTION)]


def test_nothing_is_appended_beside_a_batch_for_a_read_only_copy(centre, topic, tmp_path):
    with ThreadNode(tmp_path) as source, TopicMirror(source, centre, "copied") as mirror:
        source.create("copied", "a")
        mirror.follow()

        assert refusals_beside(centre, topic, "copied") == [("copied", ErrorCode.POLICY_VIOLATION)]


def test_nothing_is_appended_beside_a_batch_that_the_site_may_not_write(tmp_path):
    settings = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
    with ThreadNode(tmp_path, settings | {"allow.everyone.if.no.acl.found": "true"}) as node:
        for name in ("readings", "readings.table", "secret"):
            node.create(name, configs=COMPACT)
        assert not run(
            [
                "acls",
                "create",
                "--allow",
                "User:other",
                "--operation",
                "write",
                "--topic",
                "secret",
                "-b",
                node.bootstrap,
            ]
        )

        assert refusals_beside(node, "readings", "secret") == [("secret", ErrorCode.TOPIC_AUTHORIZATION_FAILED)]


@pytest.mark.parametrize(
    ("replicas", "code"), [([2], ErrorCode.LEADER_NOT_AVAILABLE), ([1, 2], ErrorCode.NOT_ENOUGH_REPLICAS)]
)
def test_nothing_is_appended_beside_a_batch_for_a_partition_that_is_not_available(tmp_path, replicas, code):
    with two_nodes(tmp_path) as node:
        for name in ("readings", "readings.table"):
            node.create(name, configs=COMPACT)
        RoundProducer(node.client, "readings")  # which creates the coordinator's topic on this node
        with node.second:
            wait_until(lambda: node.client.brokers() == [1, 2])
            node.create("away", assignment=[replicas], configs={"min.insync.replicas": "2"})
        wait_until(lambda: node.client.brokers() == [1])

        assert refusals_beside(node, "readings", "away") == [("away", code)]


@pytest.mark.parametrize("has_batches", [True, False])
def test_round_needs_both_a_producer_id_and_batches(centre, topic, has_batches):
    begun, request = ask(centre, topic), WriteRoundRequest(transactional_id=topic, timeout_ms=20_000)
    if has_batches:
        request.batches = [RoundBatch(topic=topic, records=batch(b"a")(0, 0, 0)[0])]
    else:
        request.producer_id, request.producer_epoch = begun.producer_id, begun.producer_epoch

    response = centre.client.transaction_coordinator(topic).send(request, WriteRoundResponse)

    assert (response.error_code, appended(centre, topic)) == (ErrorCode.INVALID_REQUEST, [])


@pytest.mark.parametrize(
    ("policy", "retention_ms", "lasts"),
    [("delete", 10**9, False), ("compact,delete", 10**9, False), ("delete", -1, True)],
)
def test_round_is_stored_only_if_its_table_lasts(centre, policy, retention_ms, lasts):
    topic = f"{policy.replace(',', '-')}{retention_ms}"
    centre.create(topic)
    centre.create(f"{topic}.table", configs={"cleanup.policy": policy, "retention.ms": str(retention_ms)})

    response = ask(centre, topic, ask(centre, topic), b"a")

    assert [each.error_code for each in response.results] == [0, 0 if lasts else ErrorCode.POLICY_VIOLATION]
    assert appended(centre, topic) == [b"a"] * lasts


def test_round_counts_for_the_quota_of_its_site(centre, topic):
    quota = ["--client", centre.client.bootstrap.client_id, "-b", centre.bootstrap]
    unlimited = ask(centre, topic, ask(centre, topic), bytes(400))
    assert not run(["quotas", "set", *quota, "producer_byte_rate=80"])
    try:
        limited = ask(centre, topic, unlimited, bytes(400))
    finally:
        assert not run(["quotas", "delete", *quota, "producer_byte_rate"])

    assert (unlimited.throttle_time_ms, limited.throttle_time_ms > 0) == (0, True)


@pytest.mark.parametrize(
    ("version", "data", "code"),
    [
        (PRODUCE_VERSION, encode(ProduceRequest(acks=-1), PRODUCE_VERSION), ErrorCode.NONE),
        (PRODUCE_VERSION, encode(ProduceRequest(acks=0), PRODUCE_VERSION), ErrorCode.INVALID_REQUIRED_ACKS),
        (PRODUCE_VERSION, b"\0", ErrorCode.INVALID_REQUEST),
        (9, encode(ProduceRequest(acks=-1), 9), ErrorCode.UNSUPPORTED_VERSION),
    ],
    ids=["valid", "without acks", "cut", "other version"],
)
def test_leader_takes_only_the_produce_requests_that_a_coordinator_forwards(centre, version, data, code):
    request = ForwardRequest(principal="User:site", api_key=ApiKey.PRODUCE, api_version=version, request_data=data)

    assert centre.client.any().send(request, ForwardResponse).error_code == code


def test_coordinator_passes_batches_on_to_other_leaders(tmp_path):
    with ExitStack() as running:
        _, node, _ = (running.enter_context(each) for each in controller_and_brokers(tmp_path))
        wait_until(lambda: len(node.client.brokers()) == 2)
        node.create("readings", partitions=2, replication_factor=1)
        node.create("readings.table", configs=COMPACT)
        assert len(set(node.client.leaders("readings").values())) == 2
        producer = RoundProducer(node.client, "readings")

        for value in (b"a", b"b"):
            send(producer, "readings", {0: [value], 1: [value]}, {0: [b"+"], 1: [b"+"]})

        assert [appended(node, "readings", index) for index in (0, 1)] == [[b"a", b"+", b"b", b"+"]] * 2
