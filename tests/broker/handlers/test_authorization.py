"""What a client without permissions gets from each API, and what single permissions change.

The broker's ACLs allow everything from ADMIN_HOST. Clients at 127.0.0.1 have only the permissions that a test grants.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from support.faults.expensive_requests import Shape, expensive_request
from support.groups.streams import send_when_loaded, subtopology, topology
from support.log.batches import batch
from support.processes.broker_process import BrokerProcess
from support.processes.ports import free_ports
from support.processes.raw_client import RawClient, produce_request
from support.waiting import pause

from millstream.broker.handlers import APIS, CONTROLLER_APIS
from millstream.broker.network import Api
from millstream.broker.security import AclEffect, Operation, PatternType, Resource
from millstream.protocol import decode, encode
from millstream.protocol.api_keys import ApiKey, PrivateApiKey
from millstream.protocol.errors import ErrorCode
from millstream.protocol.headers import decode_response_header
from millstream.protocol.messages.acls import (
    AclCreation,
    CreateAclsRequest,
    DeleteAclsFilter,
    DeleteAclsRequest,
    DescribeAclsRequest,
)
from millstream.protocol.messages.api_versions import ApiVersionsRequest
from millstream.protocol.messages.consumer_groups import ConsumerGroupHeartbeatRequest
from millstream.protocol.messages.describe_topic_partitions import DescribeTopicPartitionsRequest
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic, ReplicaState
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from millstream.protocol.messages.streams_groups import StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest
from millstream.protocol.messages.topics import (
    CreatableTopic,
    CreateTopicsRequest,
    DeleteTopicsRequest,
    DeleteTopicState,
)
from millstream.protocol.messages.transactions import InitProducerIdRequest
from millstream.protocol.schema import Message, Struct

pytestmark = pytest.mark.slow

STANDARD = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
ANONYMOUS = "User:ANONYMOUS"
ADMIN_HOST = "127.0.0.9"
HIDDEN, MISSING = "hidden", "absent"  # of equal length, so that equal answers have equal bytes

TOPIC, GROUP = ErrorCode.TOPIC_AUTHORIZATION_FAILED, ErrorCode.GROUP_AUTHORIZATION_FAILED
CLUSTER, TRANSACTION = ErrorCode.CLUSTER_AUTHORIZATION_FAILED, ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED

# The error of a denied request in the newest version. None if the response only omits what the client may not see.
DENIED: dict[int, ErrorCode | None] = {
    ApiKey.PRODUCE: TOPIC,
    ApiKey.FETCH: TOPIC,
    ApiKey.LIST_OFFSETS: TOPIC,
    ApiKey.METADATA: TOPIC,
    ApiKey.OFFSET_COMMIT: GROUP,
    ApiKey.OFFSET_FETCH: GROUP,
    ApiKey.FIND_COORDINATOR: GROUP,
    ApiKey.JOIN_GROUP: GROUP,
    ApiKey.HEARTBEAT: GROUP,
    ApiKey.LEAVE_GROUP: GROUP,
    ApiKey.SYNC_GROUP: GROUP,
    ApiKey.DESCRIBE_GROUPS: GROUP,
    ApiKey.CONSUMER_GROUP_HEARTBEAT: GROUP,
    ApiKey.CONSUMER_GROUP_DESCRIBE: GROUP,
    ApiKey.LIST_GROUPS: None,
    ApiKey.SASL_HANDSHAKE: ErrorCode.ILLEGAL_SASL_STATE,  # this listener has no logins
    ApiKey.API_VERSIONS: None,
    ApiKey.CREATE_TOPICS: TOPIC,
    ApiKey.DELETE_TOPICS: TOPIC,
    ApiKey.DELETE_RECORDS: TOPIC,
    ApiKey.INIT_PRODUCER_ID: TRANSACTION,
    ApiKey.OFFSET_FOR_LEADER_EPOCH: TOPIC,
    ApiKey.ADD_PARTITIONS_TO_TXN: CLUSTER,
    ApiKey.ADD_OFFSETS_TO_TXN: TRANSACTION,
    ApiKey.END_TXN: TRANSACTION,
    ApiKey.WRITE_TXN_MARKERS: CLUSTER,
    ApiKey.TXN_OFFSET_COMMIT: TRANSACTION,
    ApiKey.DESCRIBE_ACLS: CLUSTER,
    ApiKey.CREATE_ACLS: CLUSTER,
    ApiKey.DELETE_ACLS: CLUSTER,
    ApiKey.DESCRIBE_CONFIGS: CLUSTER,
    ApiKey.ALTER_CONFIGS: TOPIC,
    ApiKey.ALTER_REPLICA_LOG_DIRS: CLUSTER,
    ApiKey.DESCRIBE_LOG_DIRS: CLUSTER,
    ApiKey.SASL_AUTHENTICATE: ErrorCode.ILLEGAL_SASL_STATE,
    ApiKey.CREATE_PARTITIONS: TOPIC,
    # Without a login there are no tokens.
    ApiKey.CREATE_DELEGATION_TOKEN: ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED,
    ApiKey.RENEW_DELEGATION_TOKEN: ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED,
    ApiKey.EXPIRE_DELEGATION_TOKEN: ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED,
    ApiKey.DESCRIBE_DELEGATION_TOKEN: ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED,
    ApiKey.DELETE_GROUPS: GROUP,
    ApiKey.ELECT_LEADERS: CLUSTER,
    ApiKey.INCREMENTAL_ALTER_CONFIGS: TOPIC,
    ApiKey.ALTER_PARTITION_REASSIGNMENTS: CLUSTER,
    ApiKey.LIST_PARTITION_REASSIGNMENTS: CLUSTER,
    ApiKey.OFFSET_DELETE: GROUP,
    ApiKey.DESCRIBE_CLIENT_QUOTAS: CLUSTER,
    ApiKey.ALTER_CLIENT_QUOTAS: CLUSTER,
    ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS: CLUSTER,
    ApiKey.ALTER_USER_SCRAM_CREDENTIALS: CLUSTER,
    ApiKey.DESCRIBE_QUORUM: CLUSTER,
    ApiKey.ALTER_PARTITION: CLUSTER,
    ApiKey.UPDATE_FEATURES: CLUSTER,
    ApiKey.DESCRIBE_CLUSTER: None,
    ApiKey.DESCRIBE_PRODUCERS: TOPIC,
    ApiKey.BROKER_REGISTRATION: CLUSTER,
    ApiKey.BROKER_HEARTBEAT: CLUSTER,
    ApiKey.UNREGISTER_BROKER: CLUSTER,
    ApiKey.DESCRIBE_TRANSACTIONS: TRANSACTION,
    ApiKey.LIST_TRANSACTIONS: None,
    ApiKey.ALLOCATE_PRODUCER_IDS: CLUSTER,
    ApiKey.LIST_CONFIG_RESOURCES: CLUSTER,
    ApiKey.DESCRIBE_TOPIC_PARTITIONS: TOPIC,
    ApiKey.ADD_RAFT_VOTER: CLUSTER,
    ApiKey.REMOVE_RAFT_VOTER: CLUSTER,
    ApiKey.SHARE_FETCH: GROUP,
    ApiKey.SHARE_ACKNOWLEDGE: GROUP,
    ApiKey.STREAMS_GROUP_HEARTBEAT: GROUP,
    ApiKey.STREAMS_GROUP_DESCRIBE: GROUP,
    ApiKey.SHARE_GROUP_HEARTBEAT: GROUP,
    ApiKey.SHARE_GROUP_DESCRIBE: GROUP,
    ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS: GROUP,
    ApiKey.ALTER_SHARE_GROUP_OFFSETS: GROUP,
    ApiKey.DELETE_SHARE_GROUP_OFFSETS: GROUP,
    ApiKey.INITIALIZE_SHARE_GROUP_STATE: CLUSTER,
    ApiKey.READ_SHARE_GROUP_STATE: CLUSTER,
    ApiKey.WRITE_SHARE_GROUP_STATE: CLUSTER,
    ApiKey.DELETE_SHARE_GROUP_STATE: CLUSTER,
    ApiKey.READ_SHARE_GROUP_STATE_SUMMARY: CLUSTER,
    PrivateApiKey.RAFT_MESSAGES: CLUSTER,
    PrivateApiKey.FETCH_RAFT_MESSAGES: CLUSTER,
    PrivateApiKey.JOIN_QUORUM: CLUSTER,
    PrivateApiKey.FORWARD: CLUSTER,
    PrivateApiKey.REMOTE_LOG: CLUSTER,
    PrivateApiKey.MIRRORS: CLUSTER,
    PrivateApiKey.MIRROR_CHANGE: CLUSTER,
    PrivateApiKey.CHECK_LOG: CLUSTER,
    PrivateApiKey.READ_REPLICA: CLUSTER,
}
# Where the oldest version differs.
DENIED_AT_FIRST: dict[int, ErrorCode | None] = {
    ApiKey.ADD_PARTITIONS_TO_TXN: TRANSACTION,  # from clients
    ApiKey.DESCRIBE_LOG_DIRS: None,  # no field for the error
}


class Secured:
    """`topic_id` is that of the topic HIDDEN."""

    def __init__(self, broker: BrokerProcess, controller: str) -> None:
        self.broker = broker
        self.controller = controller
        self.admin = RawClient(broker.bootstrap, source_host=ADMIN_HOST)
        for resource, name in [
            (Resource.TOPIC, "*"),
            (Resource.GROUP, "*"),
            (Resource.TRANSACTIONAL_ID, "*"),
            (Resource.CLUSTER, "kafka-cluster"),
        ]:
            self.grant(resource, name, Operation.ALL, host=ADMIN_HOST)
        self.topic_id = self.create(HIDDEN)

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
    port, controller_port = free_ports(2)
    settings = {
        "listeners": f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}",
        "controller.listener.names": "CONTROLLER",
        "authorizer.class.name": STANDARD,
        # Until the first ACLs exist.
        "allow.everyone.if.no.acl.found": "true",
    }
    with BrokerProcess(directory, settings, port=port) as broker:
        yield Secured(broker, f"127.0.0.1:{controller_port}")


@pytest.fixture
def client(secured: Secured) -> Iterator[RawClient]:
    """A client without permissions. What a test grants is revoked afterwards."""
    with RawClient(secured.broker.bootstrap) as connected:
        yield connected
    secured.revoke()


# --- every API ------------------------------------------------------------------------------------------------------


def codes_in(value: object) -> Iterator[ErrorCode]:
    """All errors in a response."""
    if isinstance(value, list):
        for item in value:
            yield from codes_in(item)
    elif isinstance(value, Struct):
        for name in type(value).__slots__:
            field = getattr(value, name)
            if name.endswith("error_code") and field:
                yield ErrorCode(field)
            yield from codes_in(field)


def request_for(api: Api, version: int, topic: str, topic_id: bytes) -> Message:
    """A request in which every name is `topic`."""
    if api.key is ApiKey.DELETE_TOPICS and version >= 6:
        return DeleteTopicsRequest(topics=[DeleteTopicState(name=topic)])
    if api.key is ApiKey.METADATA:
        return MetadataRequest(topics=[MetadataRequestTopic(name=topic)])
    if api.key is ApiKey.API_VERSIONS:
        return ApiVersionsRequest(client_software_name="test", client_software_version="1")
    if api.key is ApiKey.FETCH:
        return FetchRequest(topics=[FetchTopic(topic=topic, topic_id=topic_id, partitions=[FetchPartition()])])
    return expensive_request(api.request, version, Shape(1, is_deep=False, names=[topic], topic_ids=[topic_id]))


def ask(bootstrap: str, api: Api, version: int, request: Message) -> bytes:
    """The response without its header."""
    with RawClient(bootstrap) as client:
        client.send_bytes(api.key, version, encode(request, version))  # type: ignore[arg-type]
        frame = client.receive_frame()
    _, position = decode_response_header(memoryview(frame), api.key, version)
    return frame[position:]


@pytest.mark.parametrize("newest", [False, True], ids=["oldest", "newest"])
@pytest.mark.parametrize(
    ("listener", "api"),
    [*(("broker", api) for api in APIS.values()), *(("controller", api) for api in CONTROLLER_APIS.values())],
    ids=lambda value: value.key.name if isinstance(value, Api) else value,
)
def test_client_without_permissions_is_denied(secured: Secured, listener: str, api: Api, newest: bool) -> None:
    assert api.key in DENIED, "check the permissions of this API in its handler, and add its error to this table"
    version = api.max_version if newest else api.min_version
    expected = DENIED[api.key] if newest else DENIED_AT_FIRST.get(api.key, DENIED[api.key])
    if (listener, api.key) == ("controller", ApiKey.DESCRIBE_CLUSTER):
        expected = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
    bootstrap = secured.controller if listener == "controller" else secured.broker.bootstrap
    answers = [
        ask(bootstrap, api, version, request_for(api, version, topic, secured.topic_id)) for topic in (HIDDEN, MISSING)
    ]
    assert set(codes_in(decode(api.response, version, answers[0]))) == ({expected} if expected else set())
    assert answers[0].replace(HIDDEN.encode(), MISSING.encode()) == answers[1], "it shows whether the topic exists"


# --- single permissions -----------------------------------------------------------------------------------------------


def test_lists_omit_what_the_client_may_not_describe(secured: Secured, client: RawClient, topic: str) -> None:
    secured.create(topic)
    secured.grant(Resource.TOPIC, topic, Operation.READ)
    response = client.call(
        MetadataRequest(
            topics=None, include_topic_authorized_operations=True, include_cluster_authorized_operations=True
        ),
        version=9,
    )
    (seen,) = [found for found in response.topics if found.name in (topic, HIDDEN)]
    assert seen.name == topic
    assert seen.topic_authorized_operations == 1 << Operation.READ | 1 << Operation.DESCRIBE
    assert response.cluster_authorized_operations == 0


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


def test_topic_is_only_created_automatically_with_the_permission(
    secured: Secured, client: RawClient, topic: str
) -> None:
    request = MetadataRequest(topics=[MetadataRequestTopic(name=topic)], allow_auto_topic_creation=True)
    secured.grant(Resource.TOPIC, topic, Operation.WRITE)
    assert client.call(request, version=9).topics[0].error_code == TOPIC
    refused = client.produce(topic, batch(b"x"))
    assert refused.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    secured.grant(Resource.TOPIC, topic[:-1], Operation.CREATE, pattern=PatternType.PREFIXED)
    assert client.call(request, version=9).topics[0].error_code == ErrorCode.NONE


def test_permission_to_write_takes_effect_on_open_connections(secured: Secured, client: RawClient, topic: str) -> None:
    secured.create(topic)
    codes = [client.produce(topic, batch(b"x")).error_code]
    secured.grant(Resource.TOPIC, topic, Operation.WRITE)
    codes.append(client.produce(topic, batch(b"y")).error_code)
    secured.revoke()
    codes.append(client.produce(topic, batch(b"z")).error_code)
    assert codes == [TOPIC, ErrorCode.NONE, TOPIC]
    assert secured.admin.list_offset(topic, -1).offset == 1


def test_revoked_permission_to_read_ends_a_fetch_session(secured: Secured, client: RawClient, topic: str) -> None:
    secured.create(topic)
    secured.grant(Resource.TOPIC, topic, Operation.READ)
    partitions = [FetchPartition(partition=0, partition_max_bytes=1000)]
    request = FetchRequest(session_epoch=0, topics=[FetchTopic(topic=topic, partitions=partitions)])
    first = client.call(request, version=11)
    assert first.session_id
    assert list(codes_in(first)) == []
    secured.revoke()
    again = client.call(FetchRequest(session_id=first.session_id, session_epoch=1), version=11)
    assert list(codes_in(again)) == [TOPIC]


def test_consumer_cannot_fetch_as_a_replica(secured: Secured, client: RawClient, topic: str) -> None:
    topic_id = secured.create(topic)
    secured.grant(Resource.TOPIC, topic, Operation.READ)
    partitions = [FetchPartition(partition=0, partition_max_bytes=1000)]
    request = FetchRequest(
        replica_state=ReplicaState(replica_id=1, replica_epoch=1),
        topics=[FetchTopic(topic_id=topic_id, partitions=partitions)],
    )
    assert client.call(request, version=17).error_code == CLUSTER


def test_transactional_batch_needs_the_permission_for_its_id(secured: Secured, client: RawClient, topic: str) -> None:
    secured.create(topic)
    secured.grant(Resource.TOPIC, topic, Operation.WRITE)
    records = batch(b"x", producer_id=1, producer_epoch=0, base_sequence=0, transactional=True)
    request = produce_request(topic, records)
    request.transactional_id = "billing"
    assert set(codes_in(client.call(request, version=8))) == {TRANSACTION}
    request.transactional_id = None
    assert set(codes_in(client.call(request, version=8))) == {TRANSACTION}


def test_idempotent_producer_needs_write_on_any_topic(secured: Secured, client: RawClient, topic: str) -> None:
    request = InitProducerIdRequest(transactional_id=None)
    assert client.call(request, version=4).error_code == CLUSTER
    secured.grant(Resource.TOPIC, topic, Operation.WRITE, pattern=PatternType.PREFIXED)
    assert client.call(request, version=4).error_code == ErrorCode.NONE


def test_denied_deletion_by_id_does_not_reveal_the_name(secured: Secured, client: RawClient) -> None:
    request = DeleteTopicsRequest(topics=[DeleteTopicState(topic_id=secured.topic_id)])
    (result,) = client.call(request, version=6).responses
    assert (result.error_code, result.name) == (TOPIC, None)


def test_client_that_may_only_describe_a_topic_learns_that_there_is_nothing_to_delete(
    secured: Secured, client: RawClient, topic: str
) -> None:
    secured.create(f"{topic}.exists")
    secured.grant(Resource.TOPIC, topic, Operation.DESCRIBE, pattern=PatternType.PREFIXED)

    results = client.call(DeleteTopicsRequest(topic_names=[topic, f"{topic}.exists", MISSING]), version=5).responses

    codes = {result.name: result.error_code for result in results}
    assert codes == {topic: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"{topic}.exists": TOPIC, MISSING: TOPIC}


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


def test_member_learns_that_it_may_not_create_its_changelog(secured: Secured, client: RawClient, topic: str) -> None:
    with_coordinator(secured, topic)
    secured.create(topic)
    secured.grant(Resource.TOPIC, topic, Operation.READ, pattern=PatternType.PREFIXED)

    response = send_when_loaded(client, streams_join(topic, subtopology("0", topic, changelogs=[f"{topic}-log"])))

    assert [(each.status_code, "CREATE" in each.status_detail) for each in response.status] == [(5, False), (3, True)]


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


def test_client_that_may_create_a_topic_does_not_receive_its_configs(secured: Secured, client: RawClient) -> None:
    secured.grant(Resource.TOPIC, "created", Operation.CREATE)
    topic = CreatableTopic(name="created", num_partitions=1, replication_factor=1)
    (result,) = client.call(CreateTopicsRequest(topics=[topic], timeout_ms=10_000), version=7).topics
    assert (result.error_code, result.topic_config_error_code, result.num_partitions) == (ErrorCode.NONE, TOPIC, -1)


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
