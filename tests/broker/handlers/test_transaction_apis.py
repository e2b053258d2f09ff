"""Error codes of the transaction APIs that equal those of Apache Kafka 4.3. Set PEER_BOOTSTRAP to compare."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

import pytest
from support.log import batch
from support.processes.broker_process import BrokerProcess, StartBroker
from support.processes.confluent import create_topic
from support.processes.raw_client import RawClient
from support.waiting import pause

from millstream.broker.coordination import TransactionalProducer, partition_for
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.committed_offsets import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)
from millstream.protocol.messages.consumer_groups import ConsumerGroupHeartbeatRequest
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream.protocol.messages.metadata import MetadataRequest
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.messages.transaction_states import DescribeTransactionsRequest, ListTransactionsRequest
from millstream.protocol.messages.transactions import (
    AddOffsetsToTxnRequest,
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnTopic,
    EndTxnRequest,
    InitProducerIdRequest,
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
)

LOADING = (
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.CONCURRENT_TRANSACTIONS,
)


class Client(RawClient):
    """The requests of a transactional producer whose id is the name of the topic."""

    def __init__(self, bootstrap: str, topic: str) -> None:
        super().__init__(bootstrap)
        self.topic = topic

    def call_when_ready(self, request: Any, *, version: int) -> Any:
        """Repeat a request while the coordinator is being created or completes the previous transaction."""
        while (response := self.call(request, version=version)).error_code in LOADING:
            pause()
        return response

    def init(self, key_types: Iterable[int] = (0, 1)) -> TransactionalProducer:
        """`key_types`: the coordinators to look up first, which creates their topics (0 for groups)."""
        for key_type in key_types:
            self.call_when_ready(FindCoordinatorRequest(key=self.topic, key_type=key_type), version=3)
        request = InitProducerIdRequest(transactional_id=self.topic, transaction_timeout_ms=60_000)
        response = self.call_when_ready(request, version=4)
        assert response.error_code == ErrorCode.NONE
        return TransactionalProducer(response.producer_id, response.producer_epoch)

    def add(self, producer: TransactionalProducer, *topics: str, version: int = 3) -> list[ErrorCode]:
        request = AddPartitionsToTxnRequest(
            v3_and_below_transactional_id=self.topic,
            v3_and_below_producer_id=producer.producer_id,
            v3_and_below_producer_epoch=producer.producer_epoch,
            v3_and_below_topics=[AddPartitionsToTxnTopic(name=topic, partitions=[0]) for topic in topics],
        )
        while True:
            results = self.call(request, version=version).results_by_topic_v3_and_below
            codes = {topic.name: ErrorCode(topic.results_by_partition[0].partition_error_code) for topic in results}
            if ErrorCode.CONCURRENT_TRANSACTIONS not in codes.values():
                return [codes[topic] for topic in topics]

    def end(self, producer: TransactionalProducer, *, committed: bool = True, version: int = 4) -> ErrorCode:
        request = EndTxnRequest(transactional_id=self.topic, committed=committed)
        request.producer_id, request.producer_epoch = producer
        return ErrorCode(self.call_when_ready(request, version=version).error_code)

    def write(self, producer: TransactionalProducer, sequence: int = 0) -> ErrorCode:
        records = batch(
            b"x",
            producer_id=producer.producer_id,
            producer_epoch=producer.producer_epoch,
            base_sequence=sequence,
            transactional=True,
        )
        data = TopicProduceData(name=self.topic, partition_data=[PartitionProduceData(index=0, records=records)])
        request = ProduceRequest(transactional_id=self.topic, acks=-1, timeout_ms=30_000, topic_data=[data])
        [answer] = self.call(request, version=8).responses[0].partition_responses
        return ErrorCode(answer.error_code)

    def mark(
        self,
        producer: TransactionalProducer,
        *partitions: tuple[str, int],
        coordinator_epoch: int = 0,
        committed: bool = False,
    ) -> list[ErrorCode]:
        """Send WriteTxnMarkers as a coordinator would. Returns a code for each partition."""
        marker = WritableTxnMarker(
            producer_id=producer.producer_id,
            producer_epoch=producer.producer_epoch,
            transaction_result=committed,
            coordinator_epoch=coordinator_epoch,
            topics=[WritableTxnMarkerTopic(name=name, partition_indexes=[index]) for name, index in partitions],
        )
        [result] = self.call(WriteTxnMarkersRequest(markers=[marker]), version=1).markers
        codes = {topic.name: ErrorCode(topic.partitions[0].error_code) for topic in result.topics}
        return [codes[name] for name, _ in partitions]


@pytest.fixture
def client(broker: BrokerProcess, topic: str) -> Iterator[Client]:
    create_topic(broker.bootstrap, topic)
    with Client(broker.bootstrap, topic) as client:
        yield client


@pytest.mark.parametrize("version", range(4))
def test_no_partition_is_added_when_one_does_not_exist(client: Client, version: int) -> None:
    producer = client.init()
    codes = client.add(producer, client.topic, "missing", version=version)
    assert codes == [ErrorCode.OPERATION_NOT_ATTEMPTED, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]
    assert client.end(producer) is ErrorCode.INVALID_TXN_STATE


@pytest.mark.parametrize("version", range(5))
def test_fenced_producer_gets_the_code_that_its_version_knows(client: Client, version: int) -> None:
    """KIP-588"""
    fenced = client.init()
    client.init()
    code = ErrorCode.PRODUCER_FENCED if version >= 2 else ErrorCode.INVALID_PRODUCER_EPOCH
    assert client.end(fenced, version=version) is code
    request = AddOffsetsToTxnRequest(transactional_id=client.topic, group_id="g")
    request.producer_id, request.producer_epoch = fenced
    assert client.call(request, version=version).error_code == code
    if version < 4:
        assert client.add(fenced, client.topic, version=version) == [code]


def test_transactions_are_described_and_listed(client: Client) -> None:
    producer = client.init()
    client.add(producer, client.topic)
    request = DescribeTransactionsRequest(transactional_ids=[client.topic, "missing"])
    described, missing = client.call(request, version=0).transaction_states
    assert (described.transaction_state, described.producer_id) == ("Ongoing", producer.producer_id)
    assert [(topic.topic, topic.partitions) for topic in described.topics] == [(client.topic, [0])]
    assert missing.error_code == ErrorCode.TRANSACTIONAL_ID_NOT_FOUND

    listing = ListTransactionsRequest(state_filters=["Ongoing", "Dead", "Nonsense"])
    response = client.call(listing, version=0)
    assert response.unknown_state_filters == ["Nonsense"]
    assert client.topic in [found.transactional_id for found in response.transaction_states]
    client.end(producer, committed=False)


@pytest.mark.parametrize("committed", [True, False])
def test_waiting_fetch_is_answered_when_the_transaction_ends(
    client: Client, broker: BrokerProcess, committed: bool
) -> None:
    producer = client.init()
    client.add(producer, client.topic)
    client.write(producer)
    with RawClient(broker.bootstrap) as reader:
        wanted = FetchPartition(partition=0, fetch_offset=0, partition_max_bytes=1 << 20)
        # Longer than the client waits for a response.
        request = FetchRequest(
            max_wait_ms=600_000,
            min_bytes=1,
            isolation_level=1,
            topics=[FetchTopic(topic=client.topic, partitions=[wanted])],
        )
        reader.send(request, version=11)
        client.end(producer, committed=committed)
        [data] = reader.receive()[1].responses[0].partitions
    assert data.last_stable_offset == 2
    assert [aborted.first_offset for aborted in data.aborted_transactions] == ([] if committed else [0])


def test_read_committed_fetch_ends_at_the_open_transaction(client: Client) -> None:
    client.produce(client.topic, batch(b"plain"))
    producer = client.init()
    client.add(producer, client.topic)
    client.write(producer)
    client.produce(client.topic, batch(b"plain"))
    assert client.list_offset(client.topic, -1, isolation_level=1).offset == 1
    assert client.list_offset(client.topic, -1).offset == 3
    client.end(producer)


def test_aborted_transactions_are_listed_only_with_their_records(client: Client, broker: BrokerProcess) -> None:
    """The response has no space for the second partition, whose fetch offset is inside an aborted transaction."""
    first = f"{client.topic}-first"
    create_topic(broker.bootstrap, first)
    client.produce(first, batch(b"plain"))
    producer = client.init()
    client.add(producer, client.topic)
    client.write(producer)
    client.write(producer, sequence=1)
    client.end(producer, committed=False)
    client.init()  # waits for the marker

    def fetch(*topics: str) -> list[list[int]]:
        wanted = [
            FetchTopic(topic=name, partitions=[FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=1)])
            for name, offset in ((first, 0), (client.topic, 1))
            if name in topics
        ]
        response = client.call(FetchRequest(max_wait_ms=0, isolation_level=1, topics=wanted), version=11)
        found = [topic.partitions[0] for topic in response.responses]
        return [[aborted.first_offset for aborted in data.aborted_transactions] for data in found]

    assert fetch(client.topic) == [[0]]
    assert fetch(first, client.topic) == [[], []]


# --- WriteTxnMarkers -------------------------------------------------------------------------------------------------


def test_marker_ends_the_transaction_of_a_partition(client: Client) -> None:
    """As `kafka-transactions abort` does."""
    producer = client.init()
    client.add(producer, client.topic)
    assert client.write(producer) is ErrorCode.NONE
    assert client.mark(producer, (client.topic, 0)) == [ErrorCode.NONE]
    assert client.mark(producer, (client.topic, 0)) == [ErrorCode.NONE]  # a repeated request
    assert client.fetch(client.topic, 0).last_stable_offset == 3
    client.end(producer, committed=False)


def test_marker_of_a_replaced_coordinator_is_refused(client: Client) -> None:
    producer = TransactionalProducer(10**9, 0)
    assert client.mark(producer, (client.topic, 0), coordinator_epoch=5) == [ErrorCode.NONE]
    codes = client.mark(producer, (client.topic, 0), coordinator_epoch=4)
    assert codes == [ErrorCode.TRANSACTION_COORDINATOR_FENCED]


def test_marker_with_an_old_producer_epoch_is_refused(client: Client) -> None:
    assert client.mark(TransactionalProducer(10**9, 3), (client.topic, 0)) == [ErrorCode.NONE]
    codes = client.mark(TransactionalProducer(10**9, 2), (client.topic, 0))
    assert codes == [ErrorCode.INVALID_PRODUCER_EPOCH]


def test_marker_is_written_although_another_partition_does_not_exist(client: Client) -> None:
    codes = client.mark(TransactionalProducer(10**9, 0), ("missing", 0), (client.topic, 0))
    assert codes == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.NONE]


def test_topic_for_offsets_exists_when_they_belong_to_a_transaction(start_broker: StartBroker, topic: str) -> None:
    """Otherwise, a coordinator with old metadata would take it for deleted, and send no marker."""
    with Client(start_broker().bootstrap, topic) as client:
        producer = client.init(key_types=(1,))
        request = AddOffsetsToTxnRequest(transactional_id=topic, group_id=topic)
        request.producer_id, request.producer_epoch = producer
        assert client.call(request, version=3).error_code == ErrorCode.NONE
        topics = client.call(MetadataRequest(topics=None), version=9).topics
    assert "__consumer_offsets" in {each.name for each in topics}


@pytest.mark.parametrize("version", range(5))
def test_offsets_are_visible_when_the_response_to_their_marker_arrives(client: Client, version: int) -> None:
    """KAFKA-17507"""
    producer = client.init()
    request = AddOffsetsToTxnRequest(transactional_id=client.topic, group_id=client.topic)
    request.producer_id, request.producer_epoch = producer
    client.call_when_ready(request, version=3)
    offset = TxnOffsetCommitRequestPartition(partition_index=0, committed_offset=7)
    commit = TxnOffsetCommitRequest(
        transactional_id=client.topic,
        group_id=client.topic,
        topics=[TxnOffsetCommitRequestTopic(name=client.topic, partitions=[offset])],
    )
    commit.producer_id, commit.producer_epoch = producer
    assert client.call(commit, version=version).topics[0].partitions[0].error_code == ErrorCode.NONE
    fetch = OffsetFetchRequest(
        require_stable=True,
        groups=[
            OffsetFetchRequestGroup(
                group_id=client.topic, topics=[OffsetFetchRequestTopics(name=client.topic, partition_indexes=[0])]
            )
        ],
    )

    def fetched() -> tuple[int, int]:
        partition = client.call(fetch, version=8).groups[0].topics[0].partitions[0]
        return partition.error_code, partition.committed_offset

    assert fetched() == (ErrorCode.UNSTABLE_OFFSET_COMMIT, -1)
    metadata = client.call(MetadataRequest(topics=None), version=9)
    [count] = [len(topic.partitions) for topic in metadata.topics if topic.name == "__consumer_offsets"]
    index = partition_for(client.topic, count)
    assert client.mark(producer, ("__consumer_offsets", index), committed=True) == [ErrorCode.NONE]
    assert fetched() == (ErrorCode.NONE, 7)
    client.end(producer)


@pytest.mark.parametrize(
    ("version", "code"), [(3, "ILLEGAL_GENERATION"), (5, "ILLEGAL_GENERATION"), (6, "STALE_MEMBER_EPOCH")]
)
def test_offsets_with_a_stale_member_epoch_get_an_error_that_the_version_has(client: Client, version, code) -> None:
    """Java's producer aborts after ILLEGAL_GENERATION. After a code that it does not expect, it is unusable."""
    name, producer = client.topic, client.init()
    join = ConsumerGroupHeartbeatRequest(
        group_id=name, member_id="m", rebalance_timeout_ms=60_000, subscribed_topic_names=[name], topic_partitions=[]
    )
    member = client.call_when_ready(join, version=1)
    who = {"transactional_id": name, "group_id": name, **producer._asdict()}
    assert client.call_when_ready(AddOffsetsToTxnRequest(**who), version=3).error_code == ErrorCode.NONE
    [known] = [each for each in client.call(MetadataRequest(topics=None), version=12).topics if each.name == name]
    offsets = TxnOffsetCommitRequestTopic(
        name=name, topic_id=known.topic_id, partitions=[TxnOffsetCommitRequestPartition()]
    )
    request = TxnOffsetCommitRequest(
        **who, member_id="m", generation_id_or_member_epoch=member.member_epoch - 1, topics=[offsets]
    )

    assert client.call(request, version=version).topics[0].partitions[0].error_code == ErrorCode[code]
