"""Health warnings name only the topics that their reader may describe."""

import pytest
from support.permissions.grants import CLUSTER, TOPIC
from support.permissions.messages import errors_in, text_of
from support.permissions.node import AUTHORIZER, acls_request

from millstream.broker.health.findings import ALL, HEALTH_TAG, NODE
from millstream.protocol.messages.cluster import DescribeClusterRequest


@pytest.mark.parametrize("scope", [NODE, ALL])
def test_warning_about_a_failed_partition_omits_a_hidden_topic(scripted_node, scope):
    node = scripted_node({"authorizer.class.name": AUTHORIZER, "allow.everyone.if.no.acl.found": "true"})
    for topic in ("topic-hidden", "shown"):
        node.create(topic, isr=[1])
        node.disk.remove(f"data/{topic}-0/partition.metadata")
    node.run(3.5)
    assert not errors_in(node.send(acls_request("ANONYMOUS", CLUSTER.DESCRIBE, TOPIC.DESCRIBE), 3).response)

    asking = node.send(DescribeClusterRequest(unknown_tagged_fields=[(HEALTH_TAG, scope)]), 0)
    node.world.run_until(lambda: asking.response, within_s=10)

    assert "shown" in text_of(asking.response)
    assert "hidden" not in text_of(asking.response), text_of(asking.response)
