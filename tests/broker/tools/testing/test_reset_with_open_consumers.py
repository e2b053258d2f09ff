"""A record that is written after a reset reaches a consumer that stays open exactly once."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest
from support.processes.confluent import DEADLINE_S, consumer, take
from support.processes.default_consumers import CONSUMERS, application
from support.waiting import wait_until

import millstream
from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.client.groups import list_groups
from millstream.protocol.messages.groups import JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def setup_file(tmp_path_factory):
    directory = tmp_path_factory.mktemp("setup")
    (directory / "orders.txt").write_text("seed\n")
    (directory / "setup.yaml").write_text("topics: {orders: {partitions: 3, records: orders.txt}}")
    return directory / "setup.yaml"


@pytest.fixture(scope="module")
def cluster(setup_file):
    with millstream.Cluster(setup=setup_file) as started:
        yield started


def assert_each_record_arrives_once(cluster, kind, *, members=1, before_reset=lambda: None):
    """The consumers begin at the end. So they would miss a record, or get the seed data, if the reset were early."""
    with ExitStack() as stack:
        lists = [stack.enter_context(application(kind, cluster.bootstrap, kind, "orders")) for _ in range(members)]
        cluster.wait_for_group(kind, members=members)
        sent = []
        for keep_topics in (True, False):
            before_reset()
            cluster.reset(keep_topics=keep_topics)
            sent.extend(new := [f"{keep_topics} {number}".encode() for number in range(10)])
            cluster.produce("orders", [(each, each) for each in new])
            wait_until(lambda: set(sent) <= {each for values in lists for each in values}, "all records have arrived")
    assert sorted(each for values in lists for each in values) == sorted(sent)


@pytest.mark.exhaustive
@pytest.mark.parametrize("kind", sorted(CONSUMERS, key=lambda kind: kind != "consumer"))
def test_each_record_arrives_once(cluster, kind):
    assert_each_record_arrives_once(cluster, kind)


@pytest.mark.exhaustive
@pytest.mark.parametrize("kind", CONSUMERS)
def test_each_record_arrives_once_with_two_members_on_three_nodes(setup_file, kind):
    with millstream.Cluster(3, setup=setup_file) as cluster:
        assert_each_record_arrives_once(cluster, kind, members=2)


@pytest.mark.exhaustive
def test_reset_waits_for_a_member_whose_node_was_killed(cluster):
    assert_each_record_arrives_once(cluster, "consumer", before_reset=cluster.kill)


def test_busy_member_commits_its_record_before_the_reset_and_reads_the_seed_data_once(cluster):
    cluster.reset()
    is_over, values = threading.Event(), []

    def serve():
        wait_until((cluster.directory / "test-control" / "resetting").exists, "the reset has begun")
        reader.commit(last, asynchronous=False)
        while not is_over.is_set():
            values.extend(each.value() for each in reader.consume(timeout=0.05))

    with (
        closing(consumer(cluster.bootstrap, group_id="busy", heartbeat_interval_ms=100)) as reader,
        ThreadPoolExecutor() as threads,
    ):
        reader.subscribe(["orders"])
        [last] = take(reader, 1)
        serving = threads.submit(serve)
        try:
            cluster.reset(keep_topics=True)
            cluster.produce("orders", "new")
            wait_until(lambda: len(values) >= 2, "the records have arrived")
        finally:
            is_over.set()
            serving.result()
    assert sorted(values) == [b"new", b"seed"]


def test_reset_does_not_wait_for_a_member_whose_process_has_ended(cluster):
    protocols = [JoinGroupRequestProtocol(name="range", metadata=b"")]
    join = JoinGroupRequest(group_id="ended", session_timeout_ms=600_000, protocol_type="other", protocols=protocols)
    with closing(Client(Bootstrap(parse_addresses(cluster.bootstrap), DEADLINE_S))) as client:

        def has_joined():
            return not client.coordinator("ended").send(join, JoinGroupResponse, max_version=3).error_code

        wait_until(lambda: client.retry(has_joined), "the member has joined")
        assert list_groups(client)
        client.disconnect()

        cluster.reset()

        assert list_groups(client) == []
