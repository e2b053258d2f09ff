"""Fastest path of produce requests: one plain batch for one partition, which is what librdkafka always sends.

A plain batch is one that `read_plain_batch` accepts: it needs no special handling. This path builds no lists, and only
one object for the whole request. `begin` leaves all other requests to `fast_path.begin`. The response is encoded in
advance. If it may no longer be right after the wait, for example because of an error or a quota, `FastProduce` takes
over the request. A property test checks that all paths give the same responses.
"""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.handlers.produce import fast_path
from millstream.broker.handlers.produce.fast_path import FLEXIBLE_MIN_VERSION, PIPELINED, FastProduce
from millstream.broker.handlers.produce.pending import NO_PROMISE
from millstream.broker.network import Connection, Encoder, PendingResponse
from millstream.broker.partition import Promise
from millstream.broker.request import Session
from millstream.broker.security import Authorizer
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.produce import ACKS_ALL
from millstream.protocol.produce_bytes import read_one_batch
from millstream.protocol.produce_responses import one_batch_response

# The fields of a request that are only needed if `FastProduce` takes it over: (services, response encoder, correlation
# id, version, acks, timeout in ms).
_Request = tuple[Services, Encoder, int, int, int, int]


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

    Returns None without side effects if the general path must serve the request. Hot path."""
    one = read_one_batch(data, position, end, version)
    if one is not None:
        acks, timeout_ms, topic, index, start, records_end = one
        table = services.partitions
        partitions = table.of_encoded_topic(topic)
        if (
            partitions is not None
            and (partition := partitions.get(index)) is not None
            and (acks == 1 or acks == ACKS_ALL)
            and (services.authorizer is None or _is_known_writer(services.authorizer, connection.session, topic))
            and (offset := partition.append_plain(data, start, records_end, services.clock.now_ms(), acks)) >= 0
        ):
            role, log = partition.leading, partition.log
            assert role is not None, "only a leader appends"
            pending = OneBatchResponse(
                connection,
                end - position,
                one_batch_response(version, correlation_id, topic, index, offset, log.log_start_offset),
                role.promise,
                (services, encode, correlation_id, version, acks, timeout_ms),
            )
            connection.add_pending(pending)
            if role.followers and acks == ACKS_ALL:
                partition.when_committed(log.log_end_offset, pending.replicated, timeout_ms=timeout_ms)
            else:
                table.when_durable(pending.durable)
            return pending
    return fast_path.begin(services, connection, encode, correlation_id, version, data, position, end)


def _is_known_writer(authorizer: Authorizer, session: Session, topic: bytes) -> bool:
    """Whether the fast path has found that the client may write to the topic, and no ACL has changed since."""
    return topic in authorizer.writable_topics(session.principal, session.client_host) and not authorizer.logs_allowed()


class OneBatchResponse(PendingResponse):
    """A request whose batch is appended. It waits for the disk, or for the followers."""

    __slots__ = ("_encoded", "_promise", "_request")

    def __init__(
        self, connection: Connection, request_bytes: int, encoded: bytes, promise: Promise, request: _Request
    ) -> None:
        """`encoded` is the response that is sent if nothing goes wrong."""
        # Hot path: skip `PendingResponse.__init__`, and set only the fields that sending `encoded` needs. `_hand_over`
        # sets the remaining fields if the response must be built again.
        self.connection = connection
        self.request_bytes = request_bytes
        self.frame = None
        self.deferred = PIPELINED
        self._encoded = encoded
        self._promise = promise
        self._request = request

    def durable(self) -> None:
        """Called when the group commit is complete, or the journal has failed. Hot path."""
        connection = self.connection
        if self._promise.intact and not connection.quotas.are_set:
            connection.send_short(self, self._encoded)
        else:
            self._hand_over(self._promise).durable()

    def replicated(self, error: ErrorCode) -> None:
        """Called when all in-sync replicas have the batch, or the wait has failed. Hot path."""
        connection = self.connection
        if error is ErrorCode.NONE and not connection.quotas.are_set:
            connection.send_short(self, self._encoded)
        else:
            self._hand_over(NO_PROMISE).replicated(0, error)

    def _hand_over(self, promise: Promise) -> FastProduce:
        services, self.encode, self.correlation_id, version, acks, timeout_ms = self._request
        self.flexible_header = version >= FLEXIBLE_MIN_VERSION
        pending = FastProduce(services, version, acks, timeout_ms)
        pending.take_over(self, self._encoded, promise)
        return pending
