"""Errors of refused requests are freed without the garbage collector, which runs rarely."""

from __future__ import annotations

import gc
from collections.abc import Callable
from typing import Any

import pytest
from support.garbage import only_new_objects
from support.processes.images import TOPIC, cluster_of

from millstream.broker.controller import Reassignment
from millstream.broker.controller.elect_leaders import decide_elections
from millstream.broker.controller.reassignment import decide_reassignments
from millstream.broker.metadata import CONSUMER_OFFSETS
from millstream.protocol import ErrorCode
from millstream.protocol.messages.configs import AlterConfigsResource, IncrementalAlterConfigsRequest
from millstream.protocol.messages.groups import HeartbeatRequest
from millstream.protocol.messages.topics import (
    CreatableTopic,
    CreatePartitionsRequest,
    CreatePartitionsTopic,
    CreateTopicsRequest,
    DeleteTopicsRequest,
)

NAMES = [f"no/topic/{number}" for number in range(100)]


def objects_in_cycles(work: Callable[[], object]) -> int:
    """The number of objects created by `work` that only the garbage collector can free."""

    def garbage() -> int:
        gc.collect()
        work()
        return gc.collect()

    work()  # creates objects that are kept, such as codecs
    with only_new_objects():
        # Other threads of the tests leave some at times.
        return min(garbage() for _ in range(3))


@pytest.mark.parametrize(
    "decide",
    [
        lambda image: decide_reassignments(image, [Reassignment(name, 0, [1]) for name in NAMES]),
        lambda image: decide_reassignments(image, [Reassignment(TOPIC, 0, [9]) for _ in NAMES]),
        lambda image: decide_elections(image, [(TOPIC, 0) for _ in NAMES], unclean=False),
    ],
)
def test_refused_partition_leaves_no_reference_cycle(decide: Callable[[Any], object]) -> None:
    image = cluster_of(1, partitions=[([1], [1], 1)])
    assert objects_in_cycles(lambda: decide(image)) == 0


@pytest.mark.parametrize(
    ("request_", "version"),
    [
        (CreateTopicsRequest(topics=[CreatableTopic(name=n) for n in NAMES]), 4),
        (DeleteTopicsRequest(topic_names=NAMES), 5),
        (CreatePartitionsRequest(topics=[CreatePartitionsTopic(name=n, count=2, assignments=None) for n in NAMES]), 3),
        (
            IncrementalAlterConfigsRequest(
                resources=[AlterConfigsResource(resource_type=2, resource_name=n) for n in NAMES]
            ),
            1,
        ),
    ],
)
def test_refused_topic_leaves_no_reference_cycle(node, request_, version):
    client = node.connect()
    assert objects_in_cycles(lambda: client.call(request_, version)) == 0


def test_refused_group_request_leaves_no_reference_cycle(node):
    node.create(CONSUMER_OFFSETS, replicas=[1], min_isr=1)
    client, request = node.connect(), HeartbeatRequest(group_id="g", member_id="nobody")
    assert client.call(request, 4).error_code == ErrorCode.UNKNOWN_MEMBER_ID

    assert objects_in_cycles(lambda: [client.call(request, 4) for _ in NAMES]) < len(NAMES)
