"""The health warnings of running nodes."""

from millstream.broker.health.findings import ALL, HEALTH_TAG, findings_in
from millstream.protocol.messages.cluster import DescribeClusterRequest
from support.processes.raw_client import RawClient


def warning_kinds(bootstrap):
    return {each.kind for each in warnings_of(bootstrap)}


def warnings_of(bootstrap):
    with RawClient(bootstrap.partition(",")[0]) as client:
        response = client.call(DescribeClusterRequest(unknown_tagged_fields=[(HEALTH_TAG, ALL)]), version=0)
    return findings_in(response.unknown_tagged_fields)
