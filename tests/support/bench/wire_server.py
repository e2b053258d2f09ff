"""A minimal Kafka broker in a thread, which stores records in memory and can inject faults.

It uses real sockets and the real protocol. Several servers form a cluster with `follow`: they share their topics, and
one of them leads all partitions that are not in `moved`.
"""

from __future__ import annotations

import socketserver
import struct
import threading
from collections.abc import Callable
from typing import Any

from millstream.broker.tools.bench.cluster import new_client
from millstream.broker.tools.bench.options import BenchOptions
from millstream.broker.tools.bench.results import SilentObserver
from millstream.broker.tools.bench.run import ProduceResult, prepare_topic, run_produce
from millstream.protocol import ApiKey, ErrorCode, decode, encode
from millstream.protocol.framing import frame
from millstream.protocol.headers import decode_request_header, response_header
from millstream.protocol.messages import REQUESTS
from millstream.protocol.messages.api_versions import ApiVersion, ApiVersionsResponse
from millstream.protocol.messages.fetch import FetchableTopicResponse, FetchResponse, PartitionData
from millstream.protocol.messages.list_offsets import (
    ListOffsetsPartitionResponse,
    ListOffsetsResponse,
    ListOffsetsTopicResponse,
)
from millstream.protocol.messages.metadata import (
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from millstream.protocol.messages.produce import PartitionProduceResponse, ProduceResponse, TopicProduceResponse
from millstream.protocol.messages.topics import (
    CreatableTopicResult,
    CreateTopicsResponse,
    DeletableTopicResult,
    DeleteTopicsResponse,
)
from millstream.protocol.messages.transactions import InitProducerIdResponse
from millstream.protocol.records import iterate_batches, read_batch_header, stamp

SERVED = (
    ApiKey.PRODUCE, ApiKey.FETCH, ApiKey.LIST_OFFSETS, ApiKey.METADATA, ApiKey.API_VERSIONS, ApiKey.CREATE_TOPICS,
    ApiKey.DELETE_TOPICS, ApiKey.INIT_PRODUCER_ID,
)  # fmt: skip

Store = Callable[[bytes, list[bytes]], None]


def keep(batch: bytes, log: list[bytes]) -> None:
    log.append(batch)


class WireServer(socketserver.ThreadingTCPServer):
    """`store` adds an acknowledged batch to the log; a test can lose, duplicate or damage it there.

    `error` returns the error code for the produce request with the given number, from 1.
    """

    daemon_threads = True
    request_queue_size = 256

    def __init__(
        self,
        *,
        store: Store = keep,
        error: Callable[[int], ErrorCode] | None = None,
        follow: WireServer | None = None,
    ) -> None:
        super().__init__(("127.0.0.1", 0), _Connection)
        self.store = store
        self.error = error or (lambda number: ErrorCode.NONE)
        self.nodes: list[WireServer] = follow.nodes if follow else []
        self.nodes.append(self)
        self.topics: dict[str, list[list[bytes]]] = follow.topics if follow else {}
        self.sequences: dict[tuple[int, int], int] = follow.sequences if follow else {}  # by producer and partition
        self.is_leader = follow is None
        self.moved: dict[int, WireServer] = follow.moved if follow else {}
        self.is_in_sync = True
        self.fetch_error: Callable[[], ErrorCode] = lambda: ErrorCode.NONE
        # Changes the bytes of a response before it is sent.
        self.distort: Callable[[ApiKey, bytes], bytes] = lambda api, data: data
        self.produce_count = 0
        self.producer_ids = 0
        # Shared by all nodes, like the topics.
        self.lock: threading.Lock = follow.lock if follow else threading.Lock()
        # `shutdown` waits for up to one poll interval.
        threading.Thread(target=self.serve_forever, kwargs={"poll_interval": 0.01}, daemon=True).start()

    @property
    def node_id(self) -> int:
        return self.nodes.index(self) + 1

    @property
    def bootstrap(self) -> str:
        return ",".join(f"127.0.0.1:{node.server_address[1]}" for node in self.nodes)

    def resign(self) -> None:
        """Make the next node the leader of all partitions."""
        self.is_leader = False
        self.nodes[self.node_id % len(self.nodes)].is_leader = True

    def __exit__(self, *exception: object) -> None:
        self.shutdown()
        self.server_close()

    def respond(self, api: ApiKey, request: Any) -> Any:
        with self.lock:
            match api:
                case ApiKey.API_VERSIONS:
                    ranges = [(key, *REQUESTS[key].__schema__.versions) for key in SERVED]
                    return ApiVersionsResponse(
                        api_keys=[ApiVersion(api_key=a, min_version=b, max_version=c) for a, b, c in ranges]
                    )
                case ApiKey.METADATA:
                    names = [topic.name for topic in request.topics or []]
                    if request.allow_auto_topic_creation:
                        self.topics |= {name: [[]] for name in names if name not in self.topics}
                    return self._metadata(names)
                case ApiKey.CREATE_TOPICS:
                    return CreateTopicsResponse(topics=[self._create(topic) for topic in request.topics])
                case ApiKey.DELETE_TOPICS:
                    return DeleteTopicsResponse(responses=[self._delete(topic.name) for topic in request.topics])
                case ApiKey.INIT_PRODUCER_ID:
                    self.producer_ids += 1
                    return InitProducerIdResponse(producer_id=self.node_id * 1000 + self.producer_ids)
                case ApiKey.LIST_OFFSETS:
                    return self._offsets(request)
                case ApiKey.PRODUCE:
                    return self._produce(request)
                case ApiKey.FETCH:
                    return self._fetch(request)
        raise AssertionError(api)

    def _leader(self, partition: int) -> WireServer:
        return self.moved.get(partition) or next(node for node in self.nodes if node.is_leader)

    def _metadata(self, names: list[str]) -> MetadataResponse:
        in_sync = [node.node_id for node in self.nodes if node.is_in_sync]
        topics = [
            MetadataResponseTopic(
                name=name,
                error_code=0 if name in self.topics else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
                partitions=[
                    MetadataResponsePartition(
                        partition_index=index, leader_id=self._leader(index).node_id, isr_nodes=in_sync
                    )
                    for index in range(len(self.topics.get(name, [])))
                ],
            )
            for name in names
        ]
        addresses = {node.node_id: node.server_address for node in self.nodes}
        brokers = [
            MetadataResponseBroker(node_id=node_id, host=str(address[0]), port=int(address[1]))
            for node_id, address in addresses.items()
        ]
        return MetadataResponse(brokers=brokers, controller_id=1, topics=topics)

    def _create(self, topic: Any) -> CreatableTopicResult:
        if topic.name in self.topics:
            return CreatableTopicResult(name=topic.name, error_code=ErrorCode.TOPIC_ALREADY_EXISTS)
        self.topics[topic.name] = [[] for _ in range(topic.num_partitions)]
        return CreatableTopicResult(name=topic.name)

    def _delete(self, name: str) -> DeletableTopicResult:
        del self.topics[name]
        return DeletableTopicResult(name=name)

    def _offsets(self, request: Any) -> ListOffsetsResponse:
        topics = []
        for topic in request.topics:
            partitions = [
                ListOffsetsPartitionResponse(
                    partition_index=wanted.partition_index,
                    offset=_end(self.topics[topic.name][wanted.partition_index]) if wanted.timestamp == -1 else 0,
                )
                for wanted in topic.partitions
            ]
            topics.append(ListOffsetsTopicResponse(name=topic.name, partitions=partitions))
        return ListOffsetsResponse(topics=topics)

    def _produce(self, request: Any) -> ProduceResponse | None:
        responses = []
        for topic in request.topic_data:
            partitions = []
            for data in topic.partition_data:
                self.produce_count += 1
                code = self.error(self.produce_count)
                if code is ErrorCode.NONE:
                    code = self._check(data) if self._leader(data.index) is self else ErrorCode.NOT_LEADER_OR_FOLLOWER
                if code is ErrorCode.NONE:
                    self.store(bytes(data.records), self.topics[topic.name][data.index])
                partitions.append(PartitionProduceResponse(index=data.index, error_code=code))
            responses.append(TopicProduceResponse(name=topic.name, partition_responses=partitions))
        return ProduceResponse(responses=responses) if request.acks else None

    def _check(self, data: Any) -> ErrorCode:
        """Like a real broker: sequence numbers of an idempotent producer start at 0 and must have no gaps."""
        header = read_batch_header(data.records)
        if header.producer_id < 0:
            return ErrorCode.NONE
        key = (header.producer_id, data.index)
        if header.base_sequence != self.sequences.get(key, 0):
            return ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        self.sequences[key] = header.base_sequence + header.record_count
        return ErrorCode.NONE

    def _fetch(self, request: Any) -> FetchResponse:
        responses = []
        for topic in request.topics:
            partitions = []
            for wanted in topic.partitions:
                log = self.topics[topic.topic][wanted.partition]
                partitions.append(
                    PartitionData(
                        partition_index=wanted.partition,
                        error_code=self.fetch_error(),
                        high_watermark=_end(log),
                        records=_stamped(log, wanted.fetch_offset),
                    )
                )
            responses.append(FetchableTopicResponse(topic=topic.topic, partitions=partitions))
        return FetchResponse(responses=responses)


def options_of(server: WireServer, **changes: object) -> BenchOptions:
    """Options for a short run with two connections against `server`."""
    fields: dict[str, object] = {
        "bootstrap_servers": server.bootstrap,
        "topic": "bench",
        "concurrency": 2,
        "message_size": 32,
        "message_count": 40,
        "partitions": 2,
        "warmup_s": 0.0,
        "duration_s": 30.0,
        "request_timeout_ms": 5000,
    }
    if changes.get("mode") == "consume":
        del fields["concurrency"]
    return BenchOptions(**{**fields, **changes})  # type: ignore[arg-type]


def produce(server: WireServer, options: BenchOptions) -> ProduceResult:
    client = new_client(server.bootstrap)
    try:
        prepare_topic(client, options)
        return run_produce(client, options, SilentObserver())
    finally:
        client.close()


def _count(batch: bytes) -> int:
    return next(iterate_batches(batch))[1].last_offset_delta + 1


def _end(log: list[bytes]) -> int:
    return sum(map(_count, log))


def _stamped(log: list[bytes], from_offset: int) -> bytes:
    """The batches from `from_offset` on. Offsets are assigned here, so that a test can change the log freely."""
    parts, offset = [], 0
    for batch in log:
        if offset + _count(batch) > from_offset:
            parts.append(stamp(batch, offset, 0))
        offset += _count(batch)
    return b"".join(parts)


class _Connection(socketserver.BaseRequestHandler):
    server: WireServer

    def handle(self) -> None:
        while (size := self._read(4)) is not None:
            body = self._read(struct.unpack(">i", size)[0])
            if body is None:
                return
            header, position = decode_request_header(memoryview(body))
            api = ApiKey(header.api_key)
            request = decode(REQUESTS[api], header.api_version, body[position:])
            try:
                response = self.server.respond(api, request)
            except ConnectionError:
                return  # an injected fault: close the connection without a response
            if response is not None:
                head = response_header(api, header.api_version, header.correlation_id)
                self.request.sendall(self.server.distort(api, frame(head, encode(response, header.api_version))))

    def _read(self, size: int) -> bytes | None:
        data = b""
        while len(data) < size:
            try:
                more = self.request.recv(size - len(data))
            except ConnectionResetError:
                return None
            if not more:
                return None
            data += more
        return data
