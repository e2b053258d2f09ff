"""Pages of the console stay small and fast in a cluster with 10,000 topics and 10,000 groups."""

from __future__ import annotations

import gc
import urllib.request
from collections.abc import Iterator

import pytest
from support.cpu_time import quiet_s
from support.faults.measured_node import MeasuredNode, measured_node
from support.processes.raw_client import RawClient
from support.waiting import pause

from millstream.protocol import encode
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.messages.committed_offsets import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from millstream.protocol.messages.topics import CreatableTopic, CreateTopicsRequest

pytestmark = pytest.mark.exhaustive

COUNT = 10_000
CREATED_TOGETHER = 1_000
SENT_TOGETHER = 100
VERSION = 8
PAGE_S_MAX = 0.1
PAGE_BYTES_MAX = 200_000
ATTEMPTS = 4
PATHS = (
    "/",
    "/nodes/1",
    "/topics",
    "/topics?sort=size&order=desc",
    "/topics?filter=99",
    "/topics/topic-1",
    "/topics/topic-1/send",
    "/groups",
    "/groups?filter=99",
    "/groups/group-1",
    "/search?q=t99",
    "/access",
    "/transactions",
    "/moves",
    "/moves/plan",
)


def _commit(number: int) -> OffsetCommitRequest:
    partition = OffsetCommitRequestPartition(partition_index=0, committed_offset=0)
    topic = OffsetCommitRequestTopic(name=f"topic-{number}", partitions=[partition])
    return OffsetCommitRequest(group_id=f"group-{number}", topics=[topic])


@pytest.fixture(scope="module", autouse=True)
def _without_garbage_collector() -> Iterator[None]:
    """It would visit the objects of the test, too."""
    gc.disable()
    yield
    gc.enable()


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MeasuredNode]:
    with measured_node(tmp_path_factory.mktemp("node"), topics=0) as node, RawClient(node.bootstrap) as client:
        client.socket.settimeout(300)  # the disk may be busy
        for start in range(0, COUNT, CREATED_TOGETHER):
            names = [f"topic-{number}" for number in range(start, start + CREATED_TOGETHER)]
            topics = [CreatableTopic(name=name, num_partitions=1, replication_factor=1) for name in names]
            assert not client.call(CreateTopicsRequest(topics=topics), version=7).topics[0].error_code
        while client.call(_commit(0), version=VERSION).topics[0].partitions[0].error_code:
            pause()  # the coordinators are loading
        for start in range(0, COUNT, SENT_TOGETHER):
            for number in range(start, start + SENT_TOGETHER):
                client.send_bytes(ApiKey.OFFSET_COMMIT, VERSION, encode(_commit(number), VERSION))
            for _ in range(SENT_TOGETHER):
                client.receive_frame()
        yield node


def test_pages_have_few_bytes(node: MeasuredNode) -> None:
    """Not a case for each page: several workers could share the cases, and each would create 10,000 topics."""
    for path in PATHS:
        with urllib.request.urlopen(node.admin_url + path) as response:
            assert 0 < len(response.read()) < PAGE_BYTES_MAX, path


@pytest.mark.timing
@pytest.mark.parametrize("path", PATHS)
def test_page_takes_little_processor_time(node: MeasuredNode, path: str) -> None:
    times_s = []
    for _ in range(ATTEMPTS):
        begun_s = node.process_time_s()
        with urllib.request.urlopen(node.admin_url + path) as response:
            size = len(response.read())
        times_s.append(quiet_s(node.process_time_s() - begun_s))

    print(f"{path}: {min(times_s) * 1000:.0f} ms, {size:,} bytes")
    assert min(times_s) < PAGE_S_MAX
