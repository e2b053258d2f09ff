"""Fast path of produce requests: no message objects, one wait, and one encoded response for all partitions.

`begin` takes requests with acks=1 or all if `protocol.produce_bytes` can read them, all their topics are on this node,
and the client may write to them. It leaves other requests to general_path.py, without side effects. All paths give
the same responses, and a property test checks that.

A batch that `Partition.append_plain` does not take is appended as in the general path. If any partition has an error,
the message codec encodes the response.
"""

from __future__ import annotations

from collections.abc import Mapping

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.locating import find_by_id, find_by_name
from millstream.broker.handlers.produce.general_path import TOPIC_ID_MIN_VERSION, add_leader_hints
from millstream.broker.handlers.produce.pending import LOOP_MS_MAX, NO_PROMISE, PendingProduce
from millstream.broker.network import Connection, Encoder, PendingResponse
from millstream.broker.partition import Partition, Promise
from millstream.broker.request import Deferred, Session
from millstream.broker.security import Authorizer
from millstream.protocol import decode
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages.produce import ACKS_ALL, PartitionProduceResponse, ProduceResponse
from millstream.protocol.produce_bytes import PartitionSpan, read_produce
from millstream.protocol.produce_responses import AppendedNumbers, produce_response

# Set as `PendingResponse.deferred` to let the connection start its next produce request before this one is answered.
# All requests share this object, because it has nothing to cancel.
PIPELINED = Deferred()

# For requests of at least this size, the fast path checks how long it has blocked the event loop. A smaller request
# cannot take long: it has space for at most 120 batches, and none decompresses to more than 1 MiB.
_LONG_REQUEST_BYTES_MIN = 8192

# An empty response to pass to `count_usage`, which only checks its type. The fast path has no response object of its
# own, because it encodes the bytes directly.
_RESPONSE = ProduceResponse()

FLEXIBLE_MIN_VERSION = 9
# Bytes before the body of a response: the size and the correlation id. Flexible versions add one byte for the header's
# empty tagged fields.
HEADER_BYTES = 8
FLEXIBLE_HEADER_BYTES = 9

# (encoded name or id, the partitions on this node, the batches in the request)
LocalTopic = tuple[bytes, Mapping[int, Partition], list[PartitionSpan]]


class FastProduce(PendingProduce):
    """A produce request of the fast path. Call `append_all` or `take_over` directly after creating it.

    `encoded` is the response, encoded in advance. `corrections` has the real results of the rare partitions that were
    refused or appended later, by their position in the request. They replace the results in `encoded`."""

    __slots__ = ("corrections", "encoded", "response")

    def append_all(self, response: PendingResponse, data: bytes, topics: list[LocalTopic]) -> None:
        """Append all batches of the request. Hot path."""
        self.response = response
        self.corrections: dict[int, PartitionProduceResponse] | None = None
        now_ms, acks, promises = self.services.clock.now_ms(), self.acks, self.promises
        responses: list[tuple[bytes, AppendedNumbers]] = []
        may_take_long, is_late = response.request_bytes >= _LONG_REQUEST_BYTES_MIN, False
        for topic, partitions, spans in topics:
            numbers: AppendedNumbers = []
            responses.append((topic, numbers))
            for index, start, end in spans:
                partition = partitions.get(index)
                if partition is not None and not is_late:
                    offset = partition.append_plain(data, start, end, now_ms, acks)
                    if offset >= 0:
                        role = partition.leading
                        assert role is not None, "only a leader appends"
                        numbers += (index, offset, -1, partition.log.log_start_offset)
                        if acks == ACKS_ALL and role.followers:
                            self.wait_for_replicas(partition, partition.log.log_end_offset)
                        else:
                            promises.append(role.promise)
                        if may_take_long and not len(promises) & 3:
                            is_late = self.services.clock.now_ms() > now_ms + LOOP_MS_MAX
                        continue
                numbers += self._append_general(topic, index, partition, memoryview(data)[start:end], now_ms)
        self.encoded: bytes | bytearray = produce_response(self.version, response.correlation_id, responses)

    def take_over(self, response: PendingResponse, encoded: bytes, promise: Promise) -> None:
        """Continue a request that one_batch.py has appended, but cannot answer with its prepared response.

        The caller then calls `durable` or `replicated`."""
        self.response = response
        self.corrections = None
        self.encoded = encoded
        self.promises.append(promise)

    def _append_general(
        self, topic: bytes, index: int, partition: Partition | None, records: memoryview, now_ms: int
    ) -> tuple[int, int, int, int]:
        """Append a batch as the general path does, if `append_plain` declines it or the request has run too long."""
        place = len(self.promises)
        try:
            result = self.append(partition or self._find(topic, index), records, now_ms)
        except KafkaError as error:
            self.refuse(place, error)
            self.promises.append(NO_PROMISE)
            return index, -1, -1, -1
        if result is None:
            # The batch will be appended later. To keep the order, the connection's next request must wait for that.
            self.response.deferred = None
            return index, -1, -1, -1
        return index, result.base_offset, result.log_append_time_ms, result.log_start_offset

    def _find(self, topic: bytes, index: int) -> Partition:
        """The local replica of a partition, by topic name or id. Raises KafkaError if it is not on this node."""
        if self.version >= TOPIC_ID_MIN_VERSION:
            return find_by_id(self.services, topic, index)
        return find_by_name(self.services, str(topic, "utf-8"), index)

    def all_appended(self) -> None:
        self.response.deferred = PIPELINED
        self.response.connection.start_waiting_requests()

    def response_at(self, place: int) -> PartitionProduceResponse:
        if self.corrections is None:
            self.corrections = {}
        response = self.corrections[place] = PartitionProduceResponse()
        return response

    def complete(self) -> None:
        if self.corrections is not None:
            self._respond_with_corrections(self.corrections)
            return
        response = self.response
        if response.connection.quotas.are_set:
            self._set_throttle_time(response.count_usage(_RESPONSE))
        response.connection.send_short(response, self.encoded)

    def _set_throttle_time(self, throttle_ms: int) -> None:
        """Write the throttle time into the encoded response.

        It is the last field. Only the tagged fields of flexible versions follow."""
        if throttle_ms:
            end = len(self.encoded) - self.response.flexible_header
            self.encoded = self.encoded[: end - 4] + throttle_ms.to_bytes(4, "big") + self.encoded[end:]

    def _respond_with_corrections(self, corrections: dict[int, PartitionProduceResponse]) -> None:
        header_bytes = FLEXIBLE_HEADER_BYTES if self.response.flexible_header else HEADER_BYTES
        response = decode(ProduceResponse, self.version, memoryview(self.encoded)[header_bytes:])
        place = 0
        for topic in response.responses:
            partitions = topic.partition_responses
            for position, encoded in enumerate(partitions):
                correction = corrections.get(place)
                if correction is not None:
                    correction.index = encoded.index
                    partitions[position] = correction
                place += 1
        add_leader_hints(self.services, self.version, self.response.connection.session.listener_name, response)
        self.response.respond(response)


def _may_write(authorizer: Authorizer, session: Session, topic: bytes, partitions: Mapping[int, Partition]) -> bool:
    for partition in partitions.values():
        return authorizer.may_write(session.principal, session.client_host, partition.topic, topic)
    return False


def begin(
    services: Services,
    connection: Connection,
    encode: Encoder,
    correlation_id: int,
    version: int,
    data: bytes,
    position: int,
    end: int,
) -> PendingResponse | None:
    """Append the records and add the pending response to the connection.

    Returns None without side effects if the general path must serve the request."""
    spans = read_produce(data, position, end, version)
    if spans is None:
        return None
    acks, timeout_ms, topics = spans
    if acks not in (1, ACKS_ALL):
        return None
    authorizer = services.authorizer
    if authorizer is not None:
        if authorizer.logs_allowed():
            return None
        session = connection.session
        writable = authorizer.writable_topics(session.principal, session.client_host)
    local_topics: list[LocalTopic] = []
    for topic, batches in topics:
        partitions = services.partitions.of_encoded_topic(topic)
        if partitions is None:
            return None
        if authorizer is not None and topic not in writable and not _may_write(authorizer, session, topic, partitions):
            return None
        local_topics.append((topic, partitions, batches))
    # Positional arguments take half as long as keywords.
    response = PendingResponse(connection, correlation_id, encode, version >= FLEXIBLE_MIN_VERSION, end - position)
    response.deferred = PIPELINED
    pending = FastProduce(services, version, acks, timeout_ms)
    pending.append_all(response, data, local_topics)
    connection.add_pending(response)
    services.partitions.when_durable(pending.durable)
    return response
