"""One partition of the node, as clients and the controller reach it."""

from __future__ import annotations

from simulation.machines.broker import DATA_DIRECTORY, records_in

from millstream.broker.metadata import RESOURCE_TOPIC, records
from millstream.broker.metadata.mirrors import MirrorState
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import committed_offsets as offsets
from millstream.protocol.messages import fetch, list_offsets, produce, topics, transactions
from support.scripted.peers import BYTES_MAX, Follower

TIMEOUT_MS = 30_000


class ScriptedPartition:
    def __init__(self, node, topic, topic_id):
        self.node = node
        self.topic = topic
        self.topic_id = topic_id

    # --- metadata ---

    @property
    def assigned(self):
        return self.node.image.partition(self.topic, 0)

    def change(self, **fields):
        """Takes the fields of `PartitionChangeRecord`. A `leader` begins a new epoch."""
        self.node.decide(records.PartitionChangeRecord(self.topic_id, 0, **fields))

    def configure(self, key, value):
        self.node.decide(records.ConfigRecord(RESOURCE_TOPIC, self.topic, key, str(value)))

    def delete_topic(self):
        self.node.decide(records.RemoveTopicRecord(self.topic_id))

    def mirror(self):
        """Make it the copy of a topic in another cluster. The mirror is paused."""
        self.node.decide(
            records.MirrorRecord("mirror", "source", {"bootstrap.servers": "node-3:9092"}),
            records.MirrorTopicRecord(self.topic_id, "mirror", bytes(range(16)), MirrorState.PAUSED),
        )

    # --- replicas ---

    def follower(self, node_id, offset=0, **fields):
        """A broker that has begun to fetch at `offset`."""
        follower = Follower(self, node_id)
        follower.fetch(offset, **fields)
        return follower

    @property
    def leader(self):
        return self.node.leaders[self.assigned.leader]

    def stored(self):
        """The values in the node's log, committed or not."""
        return [record.value for record in self.node.stored(self.topic) if not record.is_control]

    @property
    def high_watermark(self):
        """A follower outside the ISR shows it to no consumer."""
        return self.node._broker.table.find(self.topic, 0).high_watermark

    def segment_path(self):
        return f"{DATA_DIRECTORY}/{self.topic}-0/{0:020d}.log"

    # --- clients ---

    def produce(self, batch, *, acks=-1, timeout_ms=TIMEOUT_MS, transactional_id=None):
        data = produce.TopicProduceData(
            name=self.topic, partition_data=[produce.PartitionProduceData(index=0, records=batch)]
        )
        request = produce.ProduceRequest(
            transactional_id=transactional_id, acks=acks, timeout_ms=timeout_ms, topic_data=[data]
        )
        return self.node.send(request, 9, lambda response: response.responses[0].partition_responses[0])

    def fetch(self, offset=0, *, read_committed=False, **fields):
        wanted = fetch.FetchPartition(fetch_offset=offset, partition_max_bytes=BYTES_MAX, **fields)
        request = fetch.FetchRequest(
            max_wait_ms=0,
            min_bytes=1,
            isolation_level=int(read_committed),
            topics=[fetch.FetchTopic(topic=self.topic, partitions=[wanted])],
        )
        return self.node.send(request, 12, lambda response: response.responses[0].partitions[0])

    def consume(self, offset=0, **options):
        """The values that a consumer receives, including those that it must drop as aborted."""
        fetched = self.fetch(offset, **options)
        assert fetched.error is ErrorCode.NONE
        return [each.value for each in records_in(bytes(fetched.response.records)) if not each.is_control]

    def latest_offset(self, *, read_committed=False):
        return self.offset_at(-1, read_committed=read_committed)

    def offset_at(self, timestamp, *, read_committed=False):
        wanted = list_offsets.ListOffsetsTopic(
            name=self.topic, partitions=[list_offsets.ListOffsetsPartition(timestamp=timestamp)]
        )
        request = list_offsets.ListOffsetsRequest(replica_id=-1, isolation_level=int(read_committed), topics=[wanted])
        return self.node.send(request, 7, _first_partition)

    def delete_records(self, offset):
        wanted = topics.DeleteRecordsTopic(name=self.topic, partitions=[topics.DeleteRecordsPartition(offset=offset)])
        return self.node.send(topics.DeleteRecordsRequest(topics=[wanted], timeout_ms=TIMEOUT_MS), 2, _first_partition)

    def write_marker(self, producer_id, *, commits):
        marker = transactions.WritableTxnMarker(
            producer_id=producer_id,
            producer_epoch=0,
            transaction_result=commits,
            coordinator_epoch=0,
            topics=[transactions.WritableTxnMarkerTopic(name=self.topic, partition_indexes=[0])],
        )
        request = transactions.WriteTxnMarkersRequest(markers=[marker])
        return self.node.send(request, 1, lambda response: _first_partition(response.markers[0]))

    def commit_offset(self, offset):
        committed = offsets.OffsetCommitRequestTopic(
            name=self.topic, partitions=[offsets.OffsetCommitRequestPartition(committed_offset=offset)]
        )
        return self.node.send(offsets.OffsetCommitRequest(group_id="group", topics=[committed]), 8, _first_partition)

    def fetch_offset(self):
        wanted = offsets.OffsetFetchRequestTopic(name=self.topic, partition_indexes=[0])
        request = offsets.OffsetFetchRequest(group_id="group", topics=[wanted])
        return self.node.send(request, 7, lambda whole: whole if whole.error_code else _first_partition(whole))


def _first_partition(response):
    return response.topics[0].partitions[0]
