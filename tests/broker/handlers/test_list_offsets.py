"""ListOffsets for many partitions, of which the handler answers several in one step."""

import pytest
from support.fetching import scene
from support.log.batches import NOW_MS

from millstream.broker.event_loop.slices import ITEMS_PER_STEP
from millstream.broker.handlers import list_offsets
from millstream.broker.network.request import ANONYMOUS, RequestContext, Session
from millstream.broker.security import Operation, Resource
from millstream.broker.security.acls import Acl, AclEffect, PatternType
from millstream.protocol import ApiKey, ErrorCode
from millstream.protocol.messages.list_offsets import LATEST, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic

COUNT = 2 * ITEMS_PER_STEP + 1
CONTEXT = RequestContext(ApiKey.LIST_OFFSETS, 7, 1, Session("PLAINTEXT", "127.0.0.1"))


@pytest.fixture
def node():
    with scene("orders", "secret", partitions=COUNT) as node:
        node.append(("orders", COUNT - 1), b"last")
        node.commit(("orders", COUNT - 1))
        yield node


def topic(name, indexes, timestamp=LATEST):
    partitions = [ListOffsetsPartition(partition_index=index, timestamp=timestamp) for index in indexes]
    return ListOffsetsTopic(name=name, partitions=partitions)


def answers(node, *topics, isolation_level=0):
    request = ListOffsetsRequest(replica_id=-1, isolation_level=isolation_level, topics=list(topics))
    response = node.begin(list_offsets.handle, request, version=7)
    return [[(each.error_code, each.offset) for each in answered.partitions] for answered in response.topics]


@pytest.mark.parametrize("isolation_level", [0, 1])
def test_each_partition_has_its_own_offset_or_error(node, isolation_level):
    node.follow(("orders", 0))
    denial = Acl(Resource.TOPIC, PatternType.LITERAL, "secret", ANONYMOUS, "*", Operation.ALL, AclEffect.DENY)
    node.services.authorizer.update(frozenset([denial]))

    orders, secret = answers(
        node, topic("orders", range(COUNT + 1)), topic("secret", [0, 0, COUNT]), isolation_level=isolation_level
    )

    assert orders[0] == (ErrorCode.NOT_LEADER_OR_FOLLOWER, -1)
    assert orders[1:] == [*[(0, 0)] * (COUNT - 2), (0, 1), (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, -1)]
    assert secret == [(ErrorCode.TOPIC_AUTHORIZATION_FAILED, -1)] * 3


def test_partition_that_is_named_twice_is_refused_in_both_places(node):
    refused = (ErrorCode.INVALID_REQUEST, -1)

    found = answers(node, topic("orders", [*range(COUNT - 1), 0]), topic("secret", [1]), topic("orders", [1]))

    assert found == [[refused, refused, *[(0, 0)] * (COUNT - 3), refused], [(0, 0)], [refused]]


@pytest.mark.parametrize(("timestamp", "per_step"), [(LATEST, ITEMS_PER_STEP), (NOW_MS, 1)])
def test_step_has_few_partitions_and_only_one_search(node, timestamp, per_step):
    request = ListOffsetsRequest(replica_id=-1, topics=[topic("orders", range(COUNT), timestamp)])

    async def count_steps():
        return len(list(list_offsets.handle(node.services, CONTEXT, request)))

    assert node.metadata.run(count_steps()) > COUNT // per_step
