"""No request blocks the event loop for long, whatever it contains.

Every API gets requests with up to 25,000 elements, on a node with 2,000 topics. The tests with the mark `timing`
measure the CPU time of the longest event-loop iteration, and take the best of a few attempts.
"""

from __future__ import annotations

import gc
import threading
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from support.faults.expensive_requests import expensive_request, shapes
from support.faults.measured_node import MeasuredLoop, MeasuredNode, measured_node
from support.log import batch
from support.processes.metadata_node import MetadataNode
from support.processes.raw_client import RawClient
from support.waiting import pause

from millstream.broker.controller import NewTopic
from millstream.broker.controller.topic_results import PARTITIONS_PER_REQUEST_MAX
from millstream.broker.handlers import APIS
from millstream.broker.metadata.features import METADATA_VERSION, NEWEST_LEVEL
from millstream.broker.metadata.records import FeatureLevelRecord
from millstream.broker.network import Api
from millstream.protocol import encode
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.api_versions import ApiVersionsRequest
from millstream.protocol.messages.committed_offsets import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from millstream.protocol.messages.consumer_groups import ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.messages.topics import CreatableTopic, CreateTopicsRequest, DeleteTopicsRequest
from millstream.wal import OsFilesystem

pytestmark = pytest.mark.exhaustive

TOPICS = 2_000
ELEMENTS = 25_000
# More than any limit for one request.
FEWER_ELEMENTS = 10_500
ITERATION_S_MAX = 0.04
# Nobody waits for a scrape, so it has shorter slices.
SCRAPE_ITERATION_S_MAX = 0.005
# Slices of pages have 2 ms. Decoding one response of another node takes a little longer.
PAGE_ITERATION_S_MAX = 0.03
GROUPS = 50
OFFSETS_PER_GROUP = 800
CLIENTS = 400
ATTEMPTS = 3

each_api = pytest.mark.parametrize("api", [pytest.param(api, id=api.key.name) for api in APIS.values()])


@pytest.fixture(scope="module", autouse=True)
def _without_garbage_collector() -> Iterator[None]:
    """The garbage collector would visit the messages of the test, too, on the thread of the node."""
    gc.disable()
    yield
    gc.enable()


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MeasuredNode]:
    with measured_node(tmp_path_factory.mktemp("node"), topics=TOPICS) as node:
        yield node


@each_api
def test_request_with_many_elements_gets_a_readable_response(node: MeasuredNode, api: Api) -> None:
    with RawClient(node.bootstrap) as client:
        for shape in shapes(FEWER_ELEMENTS, list(node.topics), list(node.topics.values())):
            body = encode(expensive_request(api.request, api.max_version, shape), api.max_version)

            correlation_id = client.send_bytes(api.key, api.max_version, body)

            assert client.receive()[0] == correlation_id, shape.names[0]


@each_api
@pytest.mark.timing
def test_event_loop_serves_others_during_any_request(node: MeasuredNode, api: Api) -> None:
    version = api.max_version
    for shape in shapes(ELEMENTS, list(node.topics), list(node.topics.values())):
        body = encode(expensive_request(api.request, version, shape), version)

        iterations_s = (node.longest_iteration_s(api.key, version, body) for _ in range(ATTEMPTS))

        assert any(longest_s < ITERATION_S_MAX for longest_s in iterations_s), shape.names[0]


@pytest.mark.timing
def test_event_loop_serves_others_while_a_large_batch_is_converted_for_an_old_consumer(node: MeasuredNode) -> None:
    topic = next(iter(node.topics))
    fetch = FetchRequest(
        max_bytes=1 << 20, topics=[FetchTopic(topic=topic, partitions=[FetchPartition(partition_max_bytes=1 << 20)])]
    )
    with RawClient(node.bootstrap) as client:
        assert not client.produce(topic, batch(*[b""] * 100_000)).error_code

    iterations_s = [node.longest_iteration_s(ApiKey.FETCH, 3, encode(fetch, 3)) for _ in range(ATTEMPTS)]

    assert min(iterations_s) < ITERATION_S_MAX


@pytest.mark.timing
def test_event_loop_serves_others_while_a_large_consumer_group_is_assigned_and_described(node: MeasuredNode) -> None:
    def join(group_id: str, member: int) -> bytes:
        request = ConsumerGroupHeartbeatRequest(
            group_id=group_id,
            member_id=f"member-{member}",
            member_epoch=0,
            rebalance_timeout_ms=60_000,
            subscribed_topic_names=list(node.topics),
            topic_partitions=[],
        )
        return encode(request, 1)

    def longest_join_s(group_id: str) -> float:
        """All members join, and join again. Partitions of the first one then go to the others."""
        bodies = [join(group_id, member) for member in range(30)]
        return max(node.longest_iteration_s(ApiKey.CONSUMER_GROUP_HEARTBEAT, 1, body) for body in 2 * bodies)

    describe = encode(ConsumerGroupDescribeRequest(group_ids=["large-0"]), 1)

    joins_s = (longest_join_s(f"large-{attempt}") for attempt in range(ATTEMPTS))
    assert any(longest_s < ITERATION_S_MAX for longest_s in joins_s)
    descriptions_s = (node.longest_iteration_s(ApiKey.CONSUMER_GROUP_DESCRIBE, 1, describe) for _ in range(ATTEMPTS))
    assert any(longest_s < ITERATION_S_MAX for longest_s in descriptions_s)


@pytest.mark.timing
def test_event_loop_serves_others_while_many_clients_connect_at_the_same_moment(node: MeasuredNode) -> None:
    first_request = ApiVersionsRequest(client_software_name="client", client_software_version="1")
    with ExitStack() as connections:
        clients = [connections.enter_context(RawClient(node.bootstrap)) for _ in range(2 * CLIENTS)]

        iterations_s = (
            node.longest_iteration_of_crowd_s(clients, [(first_request, 3)] * len(clients)) for _ in range(ATTEMPTS)
        )

        assert any(longest_s < ITERATION_S_MAX for longest_s in iterations_s)


@pytest.mark.timing
def test_event_loop_serves_others_while_many_members_join_a_group_at_the_same_moment(node: MeasuredNode) -> None:
    def join(group_id: str, member: int) -> tuple[ConsumerGroupHeartbeatRequest, int]:
        request = ConsumerGroupHeartbeatRequest(
            group_id=group_id,
            member_id=f"member-{member}",
            member_epoch=0,
            rebalance_timeout_ms=60_000,
            subscribed_topic_names=list(node.topics)[:1],
            topic_partitions=[],
        )
        return request, 1

    with ExitStack() as connections:
        clients = [connections.enter_context(RawClient(node.bootstrap)) for _ in range(CLIENTS)]

        iterations_s = (
            node.longest_iteration_of_crowd_s(clients, [join(f"crowd-{attempt}", i) for i in range(CLIENTS)])
            for attempt in range(ATTEMPTS)
        )

        assert any(longest_s < ITERATION_S_MAX for longest_s in iterations_s)


@pytest.fixture(scope="module")
def node_with_groups(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MeasuredNode]:
    """A node of its own, because the metrics and the console show all groups, also those of other tests."""
    partitions = [OffsetCommitRequestPartition(partition_index=0, committed_offset=0)]
    with measured_node(tmp_path_factory.mktemp("groups"), topics=TOPICS) as node, RawClient(node.bootstrap) as client:
        names = list(node.topics)[:OFFSETS_PER_GROUP]
        topics = [OffsetCommitRequestTopic(name=name, partitions=partitions) for name in names]
        for number in range(GROUPS):
            commit = OffsetCommitRequest(group_id=f"group-{number}", topics=topics)
            while client.call(commit, version=8).topics[0].partitions[0].error_code:
                pause()  # the coordinators are loading
        node.longest_iteration_of_page_s("/metrics?partitions=false")  # imports what the first page needs
        yield node


@pytest.mark.timing
def test_event_loop_serves_others_while_metrics_are_scraped(node_with_groups: MeasuredNode) -> None:
    iterations_s = (node_with_groups.longest_iteration_of_scrape_s() for _ in range(2 * ATTEMPTS))

    assert any(longest_s < SCRAPE_ITERATION_S_MAX for longest_s in iterations_s)


@pytest.mark.timing
def test_event_loop_serves_others_while_pages_of_the_console_are_loaded(node_with_groups: MeasuredNode) -> None:
    for path in ("/", "/topics?sort=size", "/topics/topic-0", "/groups", "/groups/group-0"):
        iterations_s = (node_with_groups.longest_iteration_of_page_s(path) for _ in range(2 * ATTEMPTS))

        assert any(longest_s < PAGE_ITERATION_S_MAX for longest_s in iterations_s), path


@pytest.mark.timing
def test_event_loop_serves_others_while_many_topics_are_deleted(tmp_path: Path) -> None:
    """On a node of its own, because the other tests need their topics, and may run later."""
    with measured_node(tmp_path, topics=TOPICS // 2) as node:
        names = list(node.topics)
        requests = [DeleteTopicsRequest(topic_names=names[start::ATTEMPTS]) for start in range(ATTEMPTS)]

        iterations_s = (node.longest_iteration_s(ApiKey.DELETE_TOPICS, 5, encode(request, 5)) for request in requests)

        assert any(longest_s < ITERATION_S_MAX for longest_s in iterations_s)
        with RawClient(node.bootstrap) as client:
            asked = MetadataRequest(topics=[MetadataRequestTopic(name=names[0])], allow_auto_topic_creation=False)
            assert client.call(asked, version=9).topics[0].error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


class ObservedSyncs(OsFilesystem):
    """Notes which directories each thread has synced."""

    def __init__(self) -> None:
        self.synced: dict[str, set[str]] = defaultdict(set)

    def sync_directory(self, path: str) -> None:
        self.synced[threading.current_thread().name].add(Path(path).name)
        super().sync_directory(path)


def test_event_loop_does_not_wait_for_the_disk_when_many_new_partitions_get_their_first_records(tmp_path: Path) -> None:
    disk = ObservedSyncs()
    with measured_node(tmp_path, topics=1, filesystem=disk) as node, RawClient(node.bootstrap) as client:
        topic = CreatableTopic(name="new", num_partitions=1_000, replication_factor=1)
        newest = [PartitionProduceData(index=index, records=batch(b"x")) for index in range(900, 1_000)]
        assert not client.call(CreateTopicsRequest(topics=[topic]), version=7).topics[0].error_code

        request = ProduceRequest(acks=1, topic_data=[TopicProduceData(name="new", partition_data=newest)])
        [answer] = client.call(request, version=9).responses

        assert [partition.error_code for partition in answer.partition_responses] == [0] * 100
        written = {f"new-{data.index}" for data in newest}
        assert written <= set().union(*disk.synced.values())
        assert not written & disk.synced[node.thread_name]


@pytest.mark.timing
def test_event_loop_serves_others_while_the_largest_topic_is_created() -> None:
    loop = MeasuredLoop()
    topics = [NewTopic(f"large-{i}", PARTITIONS_PER_REQUEST_MAX, replication_factor=1) for i in range(ATTEMPTS)]
    iterations_s = []

    with MetadataNode(loop=loop) as node:
        node.propose(FeatureLevelRecord(METADATA_VERSION, NEWEST_LEVEL))  # as in every new cluster
        for topic in topics:
            loop.begin_measuring()
            node.run(node.controller.create_topics([topic]))
            iterations_s.append(loop.longest_iteration_s)

    assert min(iterations_s) < ITERATION_S_MAX
