"""Error codes that equal those of Apache Kafka 4. Set PEER_BOOTSTRAP to compare with a running Kafka."""

from __future__ import annotations

import pytest
from support.log import batch, records_of
from support.processes.broker_process import BrokerProcess, StartBroker
from support.processes.confluent import create_topic
from support.processes.raw_client import RawClient
from support.waiting import pause

from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.acls import (
    AclCreation,
    CreateAclsRequest,
    DeleteAclsFilter,
    DeleteAclsRequest,
    DescribeAclsRequest,
)
from millstream.protocol.messages.api_versions import ApiVersionsRequest
from millstream.protocol.messages.consumer_groups import ConsumerGroupDescribeRequest
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from millstream.protocol.messages.streams_groups import StreamsGroupDescribeRequest
from millstream.protocol.messages.topics import (
    CreatableTopic,
    CreateTopicsRequest,
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsTopic,
)

pytestmark = pytest.mark.slow


def create(client: RawClient, topic: str) -> None:
    creatable = CreatableTopic(name=topic, num_partitions=1, replication_factor=1)
    response = client.call(CreateTopicsRequest(timeout_ms=30_000, topics=[creatable]), version=5)
    assert response.topics[0].error_code == ErrorCode.NONE


def make_internal_topic(client: RawClient) -> None:
    while client.call(FindCoordinatorRequest(key="group"), version=2).error_code != ErrorCode.NONE:
        pause()


def test_produce_to_an_internal_topic_is_refused(broker: BrokerProcess) -> None:
    with RawClient(broker.bootstrap) as client:
        make_internal_topic(client)
        answer = client.produce("__consumer_offsets", batch(b"x"))
        assert (answer.error_code, answer.base_offset) == (ErrorCode.INVALID_TOPIC_EXCEPTION, -1)


def test_delete_records_of_an_internal_topic_is_refused(broker: BrokerProcess) -> None:
    with RawClient(broker.bootstrap) as client:
        make_internal_topic(client)
        requested = DeleteRecordsPartition(partition_index=0, offset=0)
        topics = [DeleteRecordsTopic(name="__consumer_offsets", partitions=[requested])]
        response = client.call(DeleteRecordsRequest(timeout_ms=30_000, topics=topics), version=1)
        answer = response.topics[0].partitions[0]
        assert (answer.error_code, answer.low_watermark) == (ErrorCode.INVALID_TOPIC_EXCEPTION, -1)


def test_list_offsets_returns_invalid_request_when_a_partition_is_named_twice(
    broker: BrokerProcess, topic: str
) -> None:
    with RawClient(broker.bootstrap) as client:
        create(client, topic)
        requested = [ListOffsetsPartition(partition_index=0, timestamp=-1) for _ in range(2)]
        request = ListOffsetsRequest(replica_id=-1, topics=[ListOffsetsTopic(name=topic, partitions=requested)])
        answers = client.call(request, version=7).topics[0].partitions
        assert {answer.error_code for answer in answers} == {ErrorCode.INVALID_REQUEST}


def test_aborted_transactions_are_null_when_fetch_is_read_uncommitted(broker: BrokerProcess, topic: str) -> None:
    with RawClient(broker.bootstrap) as client:
        create(client, topic)
        assert client.fetch(topic, 0).aborted_transactions is None


def test_acl_requests_return_security_disabled_when_there_is_no_authorizer(broker: BrokerProcess) -> None:
    """MirrorMaker 2 stops synchronizing ACLs after this error. After any other, it logs a stack trace periodically."""
    with RawClient(broker.bootstrap) as client:
        described = client.call(DescribeAclsRequest(), version=1)
        created = client.call(CreateAclsRequest(creations=[AclCreation(), AclCreation()]), version=1)
        deleted = client.call(DeleteAclsRequest(filters=[DeleteAclsFilter(), DeleteAclsFilter()]), version=1)

    assert described.error_code == ErrorCode.SECURITY_DISABLED
    assert [result.error_code for result in created.results] == [ErrorCode.SECURITY_DISABLED] * 2
    assert [result.error_code for result in deleted.filter_results] == [ErrorCode.SECURITY_DISABLED] * 2


def test_version_0_of_offset_requests_is_not_advertised(broker: BrokerProcess) -> None:
    with RawClient(broker.bootstrap) as client:
        served = {api.api_key: api.min_version for api in client.call(ApiVersionsRequest(), version=0).api_keys}

    assert (served[ApiKey.OFFSET_COMMIT], served[ApiKey.OFFSET_FETCH]) == (1, 1)


def fetch_request(*partitions: tuple[str, int], **fields: int) -> FetchRequest:
    topics = [
        FetchTopic(topic=name, partitions=[FetchPartition(partition=index, partition_max_bytes=1000, **fields)])
        for name, index in partitions
    ]
    return FetchRequest(max_wait_ms=0, topics=topics)


def test_consumer_beyond_the_end_learns_where_its_records_diverge(broker: BrokerProcess, topic: str) -> None:
    """After OFFSET_OUT_OF_RANGE, it would jump to the start or the end of the partition."""
    with RawClient(broker.bootstrap) as client:
        create(client, topic)
        client.produce(topic, batch(b"a", b"b"))

        response = client.call(fetch_request((topic, 0), fetch_offset=5, last_fetched_epoch=0), version=12)

    [data] = response.responses[0].partitions
    assert (data.error_code, data.high_watermark, data.records) == (ErrorCode.NONE, 2, b"")
    assert (data.diverging_epoch.epoch, data.diverging_epoch.end_offset) == (0, 2)


def test_fetch_answers_in_the_order_of_the_request(broker: BrokerProcess, topic: str) -> None:
    """Only the first partition of a response may exceed the limits (KIP-74)."""
    create_topic(broker.bootstrap, topic, 2)
    create_topic(broker.bootstrap, f"{topic}.other")
    order = [(topic, 1), (f"{topic}.other", 0), (topic, 0)]
    with RawClient(broker.bootstrap) as client:
        response = client.call(fetch_request(*order), version=12)

    assert [(each.topic, data.partition_index) for each in response.responses for data in each.partitions] == order


@pytest.mark.parametrize("version", [4, 9])
def test_topic_with_zstd_can_be_read_with_any_version_that_has_batches(broker: BrokerProcess, topic, version) -> None:
    create_topic(broker.bootstrap, topic, configs={"compression.type": "zstd"})
    with RawClient(broker.bootstrap) as client:
        client.produce(topic, batch(b"a"))

        [data] = client.call(fetch_request((topic, 0)), version=version).responses[0].partitions

    assert (data.error_code, [record.value for record in records_of(data.records)]) == (ErrorCode.NONE, [b"a"])


def test_groups_of_a_protocol_that_is_switched_off_cannot_be_described(start_broker: StartBroker) -> None:
    broker = start_broker({"group.coordinator.rebalance.protocols": "classic"})
    with RawClient(broker.bootstrap) as client:
        for request in (ConsumerGroupDescribeRequest, StreamsGroupDescribeRequest):
            groups = client.call(request(group_ids=["a", "b"]), version=0).groups
            assert [(group.group_id, group.error_code) for group in groups] == [
                (group_id, ErrorCode.UNSUPPORTED_VERSION) for group_id in "ab"
            ]
