"""A record that is written after a reset reaches a consumer that stays open exactly once."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial

import pytest
from support.processes.confluent import DEADLINE_S, consumer, take
from support.processes.default_consumers import CONSUMERS, Busy, application
from support.waiting import wait_until

import millstream
from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.client.errors import TimedOut
from millstream.broker.client.groups import find_group, list_groups
from millstream.protocol.messages.consumer_groups import ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse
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


@pytest.mark.exhaustive
@pytest.mark.parametrize(("nodes", "keep_topics"), [(1, True), (1, False), (3, True), (3, False)])
def test_members_that_do_not_poll_are_removed_and_get_each_record_once_when_they_return(nodes, keep_topics, tmp_path):
    def assert_next_records_arrive(prefix):
        sent.extend(new := [f"{prefix} {number}".encode() for number in range(10)])
        cluster.produce("orders", [(each, each) for each in new])
        busy.close()
        wait_until(lambda: all(set(sent) <= set(each) for each in lists.values()), "all records have arrived")

    (tmp_path / "setup.yaml").write_text("topics: {orders: {partitions: 3}}")
    stops, sent = {kind: Busy() for kind in CONSUMERS}, []
    with millstream.Cluster(nodes, setup=tmp_path / "setup.yaml") as cluster, ExitStack() as stack, ExitStack() as busy:
        client = stack.enter_context(closing(Client(Bootstrap(parse_addresses(cluster.bootstrap), DEADLINE_S))))
        start = partial(application, bootstrap=cluster.bootstrap, topic="orders")
        lists = {kind: stack.enter_context(start(kind, group=kind, stop=stop)) for kind, stop in stops.items()}
        for kind in CONSUMERS:
            cluster.wait_for_group(kind)
        assert_next_records_arrive("before")
        for stop in stops.values():
            busy.enter_context(stop)

        cluster.reset(keep_topics=keep_topics)

        assert [kind for kind in CONSUMERS if find_group(client, kind)] == ["share"]  # it joins in the background
        assert_next_records_arrive("after")
        for kind in CONSUMERS:
            cluster.wait_for_group(kind)
        assert_next_records_arrive("last")
    assert {kind: sorted(values) for kind, values in lists.items()} == dict.fromkeys(CONSUMERS, sorted(sent))


@pytest.mark.exhaustive
@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_member_that_joins_during_the_reset_without_polling_keeps_no_partition(cluster, protocol):
    settings = {"group_id": "idle", "group_protocol": protocol}
    with (
        application("classic", cluster.bootstrap, "service", "orders"),
        closing(consumer(cluster.bootstrap, **settings)) as old,
        closing(consumer(cluster.bootstrap, **settings)) as new,
        ThreadPoolExecutor() as threads,
    ):
        cluster.wait_for_group("service")
        resetting = threads.submit(cluster.reset)
        wait_until((cluster.directory / "test-control" / "resetting").exists, "the reset has begun")
        old.subscribe(["orders"])
        resetting.result()

        new.subscribe(["orders"])
        try:
            assert take(new, 1)[0].value() == b"seed"
        finally:
            old.poll(0.1)  # librdkafka cannot close with an assignment that it has not polled for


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


def reset_while_a_join_times_out(cluster, **options):
    """The member "impatient" closes its connection while the reset holds its join, as librdkafka does."""

    def heartbeat(client, member, epoch):
        request = ConsumerGroupHeartbeatRequest(group_id=member, member_id=member, member_epoch=epoch)
        if epoch == 0:
            request.subscribed_topic_names, request.topic_partitions, request.rebalance_timeout_ms = ["x"], [], 60_000
        return client.retry(lambda: client.coordinator(member).send(request, ConsumerGroupHeartbeatResponse))

    addresses = parse_addresses(cluster.bootstrap)
    with (
        closing(Client(Bootstrap(addresses, DEADLINE_S))) as busy,
        closing(Client(Bootstrap(addresses, 2))) as impatient,
        ThreadPoolExecutor() as threads,
    ):
        wait_until(lambda: not heartbeat(busy, "busy", 0).error_code, "the first member has joined")
        epoch = heartbeat(impatient, "impatient", 0).member_epoch
        resetting = threads.submit(cluster.reset, **options)
        wait_until(lambda: heartbeat(impatient, "impatient", epoch).error_code, "the member is dismissed")
        with pytest.raises(TimedOut):
            heartbeat(impatient, "impatient", 0)
        busy.disconnect()
        resetting.result()


@pytest.mark.exhaustive
def test_reset_waits_for_a_member_whose_join_has_timed_out(cluster):
    with pytest.raises(millstream.ClusterError, match=r"member impatient .* has not joined again"):
        reset_while_a_join_times_out(cluster, timeout_s=4)


@pytest.mark.exhaustive
def test_reset_ends_without_a_member_that_does_not_return_after_its_join_has_timed_out(cluster):
    reset_while_a_join_times_out(cluster)

    with closing(Client(Bootstrap(parse_addresses(cluster.bootstrap), DEADLINE_S))) as client:
        assert find_group(client, "impatient").members == []
