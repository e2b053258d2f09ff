"""DescribeCluster in all versions."""

from __future__ import annotations

import pytest

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.cluster import DescribeClusterRequest

ALL_VERSIONS = range(3)


@pytest.mark.parametrize("version", ALL_VERSIONS)
def test_response_contains_cluster_id_controller_and_reachable_brokers(node, version: int) -> None:
    node.register(2, rack="r2")
    node.register(3, listener="INSIDE")
    response = node.call(DescribeClusterRequest(), version=version)
    assert response.error_code == ErrorCode.NONE
    assert (response.cluster_id, response.controller_id) == (node.image.cluster_id, 1)
    brokers = [(b.broker_id, b.host, b.port, b.rack) for b in response.brokers]
    assert brokers == [(1, "node-1", 9092, None), (2, "node-2", 9092, "r2")]
    assert response.cluster_authorized_operations == -0x8000_0000


def test_authorized_operations_are_returned_when_requested(node) -> None:
    request = DescribeClusterRequest(include_cluster_authorized_operations=True)
    assert node.call(request, version=0).cluster_authorized_operations == 0b1_1111_1010_0000


@pytest.mark.parametrize("version", ALL_VERSIONS)
def test_fenced_broker_is_listed_only_when_requested(node, version: int) -> None:
    node.register(2, fenced=True)
    without = node.call(DescribeClusterRequest(), version=version)
    assert [b.broker_id for b in without.brokers] == [1]
    if version >= 2:
        with_fenced = node.call(DescribeClusterRequest(include_fenced_brokers=True), version=version)
        assert [(b.broker_id, b.is_fenced) for b in with_fenced.brokers] == [(1, False), (2, True)]


@pytest.mark.parametrize(
    ("endpoint_type", "code"),
    [
        (2, ErrorCode.MISMATCHED_ENDPOINT_TYPE),
        (0, ErrorCode.UNSUPPORTED_ENDPOINT_TYPE),
        (9, ErrorCode.UNSUPPORTED_ENDPOINT_TYPE),
    ],
)
def test_request_for_controllers_or_unknown_endpoint_types_is_refused(
    node, endpoint_type: int, code: ErrorCode
) -> None:
    response = node.call(DescribeClusterRequest(endpoint_type=endpoint_type), version=1)
    assert response.error_code == code
    assert response.error_message
