"""ACLs, the audit log, and special cases of permissions. `tests/broker/permissions` has the rules of each API.

The broker's ACLs allow everything from ADMIN_HOST. Clients at 127.0.0.1 have only the permissions that a test grants.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from support.groups.streams import send_when_loaded, subtopology, topology
from support.log.batches import batch
from support.processes.broker_process import BrokerProcess
from support.processes.raw_client import RawClient
from support.waiting import pause

from millstream.broker.security import AclEffect, Operation, PatternType, Resource
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import REQUESTS
from millstream.protocol.messages.acls import (
    AclCreation,
    CreateAclsRequest,
    DeleteAclsFilter,
    DeleteAclsRequest,
    DescribeAclsRequest,
)
from millstream.protocol.messages.consumer_groups import ConsumerGroupHeartbeatRequest
from millstream.protocol.messages.describe_topic_partitions import DescribeTopicPartitionsRequest
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream.protocol.messages.streams_groups import StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest
from millstream.protocol.messages.topics import (
    CreatableTopic,
    CreateTopicsRequest,
)
from millstream.protocol.messages.transactions import InitProducerIdRequest

pytestmark = pytest.mark.slow

STANDARD = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
ANONYMOUS = "User:ANONYMOUS"
ADMIN_HOST = "127.0.0.9"
HIDDEN = "hidden"

TOPIC, CLUSTER = ErrorCode.TOPIC_AUTHORIZATION_FAILED, ErrorCode.CLUSTER_AUTHORIZATION_FAILED


class Secured:
    def __init__(self, broker: BrokerProcess) -> None:
        self.broker = broker
        self.admin = RawClient(broker.bootstrap, source_host=ADMIN_HOST)
        for resource, name in [
            (Resource.TOPIC, "*"),
            (Resource.GROUP, "*"),
            (Resource.TRANSACTIONAL_ID, "*"),
            (Resource.CLUSTER, "kafka-cluster"),
        ]:
            self.grant(resource, name, Operation.ALL, host=ADMIN_HOST)
        self.create(HIDDEN)

    def create(self, name: str) -> bytes:
        request = CreateTopicsRequest(topics=[CreatableTopic(name=name, num_partitions=1, replication_factor=1)])
        request.timeout_ms = 10_000
        (topic,) = self.admin.call(request, version=7).topics
        assert topic.error_code == ErrorCode.NONE, topic
        return topic.topic_id  # type: ignore[no-any-return]

    def grant(
        self,
        resource: Resource,
        name: str,
        operation: Operation,
        *,
        host: str = "127.0.0.1",
        pattern: PatternType = PatternType.LITERAL,
    ) -> None:
        creation = AclCreation(
            resource_type=resource,
            resource_name=name,
            resource_pattern_type=pattern,
            principal=ANONYMOUS,
            host=host,
            operation=operation,
            permission_type=AclEffect.ALLOW,
        )
        (result,) = self.admin.call(CreateAclsRequest(creations=[creation]), version=3).results
        assert result.error_code == ErrorCode.NONE, result

    def revoke(self) -> None:
        """Delete all ACLs that tests have granted."""
        acl_filter = DeleteAclsFilter(
            resource_type_filter=1,
            resource_name_filter=None,
            pattern_type_filter=1,
            principal_filter=None,
            host_filter="127.0.0.1",
            operation=1,
            permission_type=1,
        )
        (result,) = self.admin.call(DeleteAclsRequest(filters=[acl_filter]), version=3).filter_results
        assert result.error_code == ErrorCode.NONE, result


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    with secured_node(tmp_path_factory.mktemp("secured")) as node:
        yield node


@contextmanager
def secured_node(directory: Path) -> Iterator[Secured]:
    settings = {
        "authorizer.class.name": STANDARD,
        # Until the first ACLs exist.
        "allow.everyone.if.no.acl.found": "true",
    }
    with BrokerProcess(directory, settings) as broker:
        yield Secured(broker)


@pytest.fixture
def client(secured: Secured) -> Iterator[RawClient]:
    """A client without permissions. What a test grants is revoked afterwards."""
    with RawClient(secured.broker.bootstrap) as connected:
        yield connected
    secured.revoke()


# --- single permissions -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("host", ["", "10.0.0.0/33", "10.0.0.0/255.0.0.0", "office/8", "::ffff:10.0.0.0/104"])
def test_permission_for_a_host_that_never_matches_is_refused(secured: Secured, host: str) -> None:
    creation = AclCreation(
        resource_type=Resource.TOPIC,
        resource_name=HIDDEN,
        principal=ANONYMOUS,
        host=host,
        operation=Operation.READ,
        permission_type=AclEffect.DENY,
    )
    (result,) = secured.admin.call(CreateAclsRequest(creations=[creation]), version=3).results
    assert result.error_code == ErrorCode.INVALID_REQUEST


def test_page_does_not_end_with_the_name_of_a_hidden_topic(secured: Secured, client: RawClient, topic: str) -> None:
    secured.create(topic)
    secured.create(f"{topic}-{HIDDEN}")
    secured.grant(Resource.TOPIC, topic, Operation.DESCRIBE)
    page = client.call(DescribeTopicPartitionsRequest(response_partition_limit=1), version=0)
    assert [found.name for found in page.topics] == [topic]
    assert page.next_cursor is None


def test_permission_to_write_takes_effect_on_open_connections(secured: Secured, client: RawClient, topic: str) -> None:
    secured.create(topic)
    codes = [client.produce(topic, batch(b"x")).error_code]
    secured.grant(Resource.TOPIC, topic, Operation.WRITE)
    codes.append(client.produce(topic, batch(b"y")).error_code)
    secured.revoke()
    codes.append(client.produce(topic, batch(b"z")).error_code)
    assert codes == [TOPIC, ErrorCode.NONE, TOPIC]
    assert secured.admin.list_offset(topic, -1).offset == 1


def test_idempotent_producer_needs_write_on_any_topic(secured: Secured, client: RawClient, topic: str) -> None:
    request = InitProducerIdRequest(transactional_id=None)
    assert client.call(request, version=4).error_code == CLUSTER
    secured.grant(Resource.TOPIC, topic, Operation.WRITE, pattern=PatternType.PREFIXED)
    assert client.call(request, version=4).error_code == ErrorCode.NONE


@pytest.mark.parametrize("verb", ["CREATE", "RENEW", "EXPIRE", "DESCRIBE"])
def test_client_without_a_login_cannot_use_tokens(secured: Secured, verb: str) -> None:
    request = REQUESTS[ApiKey[f"{verb}_DELEGATION_TOKEN"]]()
    assert secured.admin.call(request, version=2).error_code == ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED


def with_coordinator(secured: Secured, group: str) -> None:
    secured.grant(Resource.GROUP, group, Operation.READ)
    while secured.admin.call(FindCoordinatorRequest(key=group), version=3).error_code:
        pause()


def streams_join(group: str, *subtopologies: Any) -> StreamsGroupHeartbeatRequest:
    no_tasks = {"active_tasks": [], "standby_tasks": [], "warmup_tasks": []}
    return StreamsGroupHeartbeatRequest(
        group_id=group, member_id="m", rebalance_timeout_ms=60_000, topology=topology(*subtopologies), **no_tasks
    )


@pytest.mark.parametrize("role", [{"writes": [HIDDEN]}, {"repartition": {HIDDEN: 0}}, {"changelogs": [HIDDEN]}])
def test_every_topic_of_a_topology_needs_the_permission(secured: Secured, client: RawClient, topic: str, role) -> None:
    with_coordinator(secured, topic)
    secured.grant(Resource.TOPIC, topic, Operation.READ)

    assert send_when_loaded(client, streams_join(topic, subtopology("0", topic, **role))).error_code == TOPIC


def test_streams_group_is_hidden_from_a_client_that_may_not_describe_its_sink(
    secured: Secured, client: RawClient, topic: str
) -> None:
    with_coordinator(secured, topic)
    secured.grant(Resource.TOPIC, topic, Operation.READ)
    assert not send_when_loaded(secured.admin, streams_join(topic, subtopology("0", topic, writes=[HIDDEN]))).error_code
    request = StreamsGroupDescribeRequest(group_ids=[topic], include_topology_description=True)

    [hidden], [visible] = client.call(request, version=1).groups, secured.admin.call(request, version=1).groups

    assert (hidden.error_code, hidden.topology) == (TOPIC, None)
    assert (visible.error_code, visible.topology_description_status) == (ErrorCode.NONE, 1), "NOT_STORED"


def test_regular_expression_matches_a_topic_soon_after_the_permission_is_granted(
    secured: Secured, client: RawClient, topic: str
) -> None:
    with_coordinator(secured, topic)
    topic_id = secured.create(topic)
    request = ConsumerGroupHeartbeatRequest(
        group_id=topic, member_id="m", rebalance_timeout_ms=60_000, subscribed_topic_regex=topic, topic_partitions=[]
    )
    joined = send_when_loaded(client, request)
    assert joined.assignment.topic_partitions == []

    secured.grant(Resource.TOPIC, topic, Operation.READ)

    request.member_epoch = joined.member_epoch
    while not (assigned := client.call(request, version=1).assignment.topic_partitions):
        pause()
    assert [each.topic_id for each in assigned] == [topic_id]


def test_denial_is_in_the_audit_log(tmp_path: Path) -> None:
    """On a node of its own, because the number of lines in a minute is limited."""
    with secured_node(tmp_path) as secured, RawClient(secured.broker.bootstrap) as client:
        client.produce("audited", batch(b"secret"))
        (line,) = [line for line in secured.broker.log_text().splitlines() if "audited" in line]
    assert "User:ANONYMOUS at 127.0.0.1 is denied WRITE on TOPIC 'audited' for PRODUCE: " in line


# --- the ACLs themselves ----------------------------------------------------------------------------------------------


def test_acls_are_created_described_and_deleted(secured: Secured, topic: str) -> None:
    secured.grant(Resource.TOPIC, topic, Operation.READ)
    secured.grant(Resource.TOPIC, topic, Operation.READ)
    secured.grant(Resource.TOPIC, topic, Operation.WRITE, pattern=PatternType.PREFIXED)
    acl_filter = DescribeAclsRequest(
        resource_type_filter=Resource.TOPIC,
        resource_name_filter=topic,
        pattern_type_filter=1,
        principal_filter=None,
        host_filter=None,
        operation=1,
        permission_type=1,
    )
    described = secured.admin.call(acl_filter, version=3).resources
    assert [(found.pattern_type, [acl.operation for acl in found.acls]) for found in described] == [
        (PatternType.LITERAL, [Operation.READ]),
        (PatternType.PREFIXED, [Operation.WRITE]),
    ]
    secured.revoke()
    assert secured.admin.call(acl_filter, version=3).resources == []


@pytest.mark.parametrize(
    "wrong",
    [
        {"resource_name": ""},
        {"principal": "alice"},
        {"operation": 1},
        {"permission_type": 1},
        {"resource_pattern_type": 2},
        {"resource_type": Resource.CLUSTER},
    ],
    ids=str,
)
def test_invalid_acl_is_refused_and_the_others_are_created(secured: Secured, wrong: dict[str, Any]) -> None:
    right: dict[str, Any] = {
        "resource_type": Resource.TOPIC,
        "resource_name": "anything",
        "principal": "User:x",
        "host": "*",
        "operation": Operation.READ,
        "permission_type": AclEffect.ALLOW,
    }
    creations = [AclCreation(**{**right, **wrong}), AclCreation(**right)]
    results = secured.admin.call(CreateAclsRequest(creations=creations), version=3).results
    assert [result.error_code for result in results] == [ErrorCode.INVALID_REQUEST, ErrorCode.NONE]
