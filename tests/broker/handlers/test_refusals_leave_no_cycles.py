"""Errors of refused requests are freed without the garbage collector, which runs rarely."""

from __future__ import annotations

import gc
from collections.abc import Callable
from typing import Any

import pytest
from support.garbage import only_new_objects
from support.groups.handler_node import HandlerNode
from support.processes.handler_call import call, services_of
from support.processes.images import TOPIC, cluster_of
from support.processes.metadata_node import MetadataNode

from millstream.broker.controller import Reassignment
from millstream.broker.controller.elect_leaders import decide_elections
from millstream.broker.controller.reassignment import decide_reassignments
from millstream.broker.handlers import create_partitions, create_topics, delete_topics, incremental_alter_configs
from millstream.protocol.api_keys import ApiKey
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
    ("handle", "request_", "version"),
    [
        (create_topics.handle, CreateTopicsRequest(topics=[CreatableTopic(name=n) for n in NAMES]), 4),
        (delete_topics.handle, DeleteTopicsRequest(topic_names=NAMES), 5),
        (
            create_partitions.handle,
            CreatePartitionsRequest(topics=[CreatePartitionsTopic(name=n, count=2, assignments=None) for n in NAMES]),
            3,
        ),
        (
            incremental_alter_configs.handle,
            IncrementalAlterConfigsRequest(
                resources=[AlterConfigsResource(resource_type=2, resource_name=n) for n in NAMES]
            ),
            1,
        ),
    ],
)
def test_refused_topic_leaves_no_reference_cycle(handle: Callable[..., Any], request_: Any, version: int) -> None:
    with MetadataNode() as node:
        cycles = objects_in_cycles(lambda: call(node, handle, request_, version=version))
        of_services = objects_in_cycles(lambda: services_of(node))  # `call` builds them
    assert cycles <= of_services


def test_refused_group_request_leaves_no_reference_cycle() -> None:
    node = HandlerNode()
    request = HeartbeatRequest(group_id="g", member_id="nobody")

    def heartbeats() -> None:
        for _ in NAMES:
            node.send(ApiKey.HEARTBEAT, 4, request)

    assert objects_in_cycles(heartbeats) < len(NAMES)
