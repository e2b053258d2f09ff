"""Answers requests to the registry: on the leader of `_schemas`, and by forwarding them on other nodes.

Requests that have to parse schemas run on worker threads. There are four kinds:

| request | when it runs |
|---|---|
| fast | at once |
| change | one at a time, so that no id is assigned twice |
| look-up or comparison | `READS_MAX` at a time, with a copy of the state |
| any with a large schema | one at a time, with a copy of the state. Others go on meanwhile |

A change with a large schema is computed again if another change came first. Every response waits until the records that
it is based on are committed.

If the leader fails, a request is repeated with the next one. Registering a schema twice has no effect. Only deletions
are not repeated once they may have been written.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any, TypeVar

from millstream.broker.controller import Controller
from millstream.broker.coordination import CoordinatorPartition, CoordinatorRuntime, Decision, Reply
from millstream.broker.event_loop.background import in_worker, short_pauses
from millstream.broker.event_loop.slices import Slices
from millstream.broker.extensions.schemas import routes
from millstream.broker.extensions.schemas.logged_changes import log_change
from millstream.broker.extensions.schemas.records import RegistryRecord
from millstream.broker.extensions.schemas.routes import PlainText, RegistryRequest
from millstream.broker.extensions.schemas.state import RegistryState
from millstream.broker.extensions.schemas.stored_schemas import parsed_schemas
from millstream.broker.metadata import NO_LEADER, SCHEMAS, MetadataPublisher
from millstream.broker.network import PeerConnection, PeerUnreachable
from millstream.broker.network.change_log import ChangeLog
from millstream.broker.network.http import HttpError
from millstream.broker.network.request import Session
from millstream.broker.partition import Partition
from millstream.broker.platform.clock import Clock
from millstream.broker.platform.memory import UNLIMITED, MemoryShares
from millstream.broker.schemas.errors import RegistryError
from millstream.broker.schemas.expansion import limits
from millstream.broker.schemas.model_cache import CACHE_BYTES_MAX
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.internal import SchemaRegistryRequest, SchemaRegistryResponse

T = TypeVar("T")

FORWARD_VERSION = 1
COMMIT_TIMEOUT_MS = 5_000
# How long a request may wait for a leader.
ANSWER_TIMEOUT_S = 20.0
# The timeout of a request that is forwarded to the leader. It is longer than the slowest schema takes to check.
FORWARD_TIMEOUT_MS = 30_000
# Above this body size, checking a schema takes more than a few milliseconds. Such a request works on a copy of the
# state, so that it does not block other requests.
LARGE_BODY_BYTES = 32 * 1024
# How often a change with a large schema is computed on a copy of the state. An attempt fails if another change is
# written meanwhile. After that many attempts, it is computed under the write lock, and other changes wait.
LARGE_ATTEMPTS = 3
READS_MAX = 2
# Pause before the next attempt. A new leader first loads the registry.
RETRY_S = 0.02


@dataclass(frozen=True, slots=True)
class RegistryResponse:
    status: int
    content: bytes
    # Whether a request that may change the registry has found it as it should be. False also if that is not known.
    is_unchanged: bool = False


class _Unanswered(Exception):
    """No leader answered. `may_be_written` is true if the leader may have executed the request anyway."""

    def __init__(self, reason: str, *, may_be_written: bool) -> None:
        super().__init__(reason)
        self.may_be_written = may_be_written


class SchemaRegistry:
    """The schema registry of one node. It answers requests if it leads `_schemas`, and otherwise forwards them.

    Implements `coordination.Coordinator`. `connect(node id, client id)` opens a connection to another node."""

    topic = SCHEMAS

    def __init__(
        self,
        *,
        node_id: int,
        publisher: MetadataPublisher,
        controller: Controller,
        connect: Callable[[int, str], PeerConnection],
        change_log: ChangeLog,
        clock: Clock,
        loop: asyncio.AbstractEventLoop,
        slices: Slices,
        memory: MemoryShares = UNLIMITED,
    ) -> None:
        parsed_schemas.bytes_max = memory.share(CACHE_BYTES_MAX, 1 / 2)
        limits.memory = memory
        self._node_id = node_id
        self._publisher = publisher
        self._controller = controller
        self._connect = connect
        self._change_log = change_log
        self._peers: dict[tuple[int, bool], PeerConnection] = {}
        self._writing = asyncio.Lock()
        self._large = asyncio.Lock()
        self._reading = asyncio.Semaphore(READS_MAX)
        self._runtime: CoordinatorRuntime[RegistryState, RegistryRecord] = CoordinatorRuntime(
            lambda index, leader_epoch: RegistryState(),
            clock=clock,
            loop=loop,
            slices=slices,
            commit_timeout_ms=COMMIT_TIMEOUT_MS,
        )

    def reserve(self, partition: Partition, leader_epoch: int | None) -> None:
        """Called when this node starts or stops leading a partition of any topic.

        Clients may not write to `_schemas`: they could assign an id that the registry also assigns."""
        if partition.topic == SCHEMAS:
            partition.refuse_clients()

    # --- coordination.Coordinator ----------------------------------------------------------------------------------

    def on_elected(self, partition: CoordinatorPartition, leader_epoch: int) -> None:
        if partition.index == 0:
            self._runtime.elect(partition, leader_epoch)

    def on_resigned(self, index: int) -> None:
        self._runtime.resign(index)

    def on_topics_deleted(self, topics: Mapping[str, bytes]) -> None:
        """Does nothing: schemas do not belong to topics."""

    def close(self) -> None:
        self._runtime.close()
        for peer in self._peers.values():
            peer.close()

    # --- requests --------------------------------------------------------------------------------------------------

    async def answer(self, request: RegistryRequest, sender: Session | None = None) -> RegistryResponse:
        """Answer a client of this node. A request that may change the registry needs its `sender`, for the log."""
        if not request.is_change:
            return await self._answer(request)
        assert sender is not None
        try:
            response = await self._answer(request)
        except asyncio.CancelledError:
            log_change(self._change_log, sender, request, HTTPStatus.SERVICE_UNAVAILABLE, b"")
            raise
        if not response.is_unchanged:  # most producers register their schema at each start
            log_change(self._change_log, sender, request, response.status, response.content)
        return response

    async def _answer(self, request: RegistryRequest) -> RegistryResponse:
        reason = f"the leader did not answer within {ANSWER_TIMEOUT_S:.0f} s"
        try:
            async with asyncio.timeout(ANSWER_TIMEOUT_S):
                while True:
                    try:
                        return await self._attempt(request)
                    except _Unanswered as error:
                        reason = str(error)
                        if error.may_be_written and request.method == "DELETE":
                            break
                    await asyncio.sleep(RETRY_S)
        except TimeoutError:
            pass
        return error_response(RegistryError(50003, f"The schema registry is not available: {reason}"))

    async def look_up(
        self, path: str, query: str, body: bytes = b"", method: str = "", *, sender: Session | None = None
    ) -> Any:
        """Send a request to the registry from inside this node, and return the parsed JSON of the response.

        By default it is a GET request, and an error returns None. With `body` or `method`, an error raises HttpError.
        `body` without `method` makes a POST request."""
        response = await self.answer(RegistryRequest(method or ("POST" if body else "GET"), path, query, body), sender)
        if (body or method) and response.status != HTTPStatus.OK:
            error = json.loads(response.content)
            raise HttpError(HTTPStatus(response.status), error["message"])
        return json.loads(response.content) if response.status == HTTPStatus.OK else None

    async def _attempt(self, request: RegistryRequest) -> RegistryResponse:
        try:
            topic = await self._controller.ensure_internal_topic(SCHEMAS)
        except KafkaError as error:
            raise _Unanswered(f"{SCHEMAS} cannot be created: {error}", may_be_written=False) from None
        if len(topic.partitions) != 1:
            return error_response(RegistryError(50001, f"{SCHEMAS} has several partitions, and must have one"))
        if "compact" not in self._publisher.image.topic_configs(SCHEMAS).get("cleanup.policy", ""):
            command = f"millstream configs alter topic {SCHEMAS} --set cleanup.policy=compact"
            return error_response(RegistryError(50001, f"{SCHEMAS} deletes old schemas. Prevent it: {command}"))
        leader = topic.partitions[0].leader
        if leader == NO_LEADER:
            raise _Unanswered(f"{SCHEMAS} has no leader", may_be_written=False)
        if leader == self._node_id:
            return await self.answer_as_leader(request)
        return await self._forward(leader, request)

    async def _forward(self, leader: int, request: RegistryRequest) -> RegistryResponse:
        message = SchemaRegistryRequest(
            method=request.method, path=request.path, query=request.query, body=request.body
        )
        # Slow and fast requests use separate connections, because the leader answers those of a connection in order.
        peer = self._peers.get((leader, request.is_fast))
        if peer is None:
            peer = self._peers[leader, request.is_fast] = self._connect(leader, "schema-registry")
        try:
            response = await peer.send(
                message, SchemaRegistryResponse, version=FORWARD_VERSION, timeout_ms=FORWARD_TIMEOUT_MS
            )
        except PeerUnreachable as error:
            raise _Unanswered(f"node {leader}: {error}", may_be_written=True) from None
        if response.error_code:
            raise _Unanswered(f"node {leader}: {response.error_message}", may_be_written=response.may_be_written)
        return RegistryResponse(response.status, response.content, response.is_unchanged)

    async def answer_forwarded(self, request: SchemaRegistryRequest) -> SchemaRegistryResponse:
        """Answer a request from a node that considers this one the leader."""
        try:
            response = await self.answer_as_leader(
                RegistryRequest(request.method, request.path, request.query, bytes(request.body))
            )
        except _Unanswered as error:
            return SchemaRegistryResponse(
                error_code=ErrorCode.NOT_COORDINATOR, error_message=str(error), may_be_written=error.may_be_written
            )
        return SchemaRegistryResponse(
            status=response.status, content=response.content, is_unchanged=response.is_unchanged
        )

    async def answer_as_leader(self, request: RegistryRequest) -> RegistryResponse:
        """Answer a request as the leader of `_schemas`.

        Raises _Unanswered if this node does not lead, or could not commit the records."""
        if request.is_fast:
            return await self._ask(lambda state: _respond(state, request, self._why_closed)[0])
        if len(request.body) > LARGE_BODY_BYTES:
            async with self._large:
                return await self._compute_with_copy(request)
        if request.is_change:
            async with self._writing:
                return await self._compute(request)
        async with self._reading:
            return await self._compute_with_copy(request)

    async def change_as_leader(self, decide: Callable[[RegistryState], list[RegistryRecord]]) -> None:
        """Append the records that `decide` returns, and wait until they are committed. Raises KafkaError."""

        def write(state: RegistryState, decision: Decision[RegistryRecord], reply: Reply[None]) -> None:
            decision.records += decide(state)
            decision.may_be_split = True
            decision.reply(reply, None)

        async with self._writing:
            await self._runtime.ask(0, write)

    async def _ask(self, compute: Callable[[RegistryState], T]) -> T:
        """Run `compute` on the registry's state, and return its result.

        The result is held back until all records that the state reflects are committed. Raises _Unanswered if this node
        does not lead `_schemas`."""
        try:
            answered: T = await self._runtime.ask(
                0, lambda state, decision, reply: decision.reply(reply, compute(state))
            )
        except KafkaError as error:
            raise _Unanswered(str(error), may_be_written=False) from None
        return answered

    async def _compute_with_copy(self, request: RegistryRequest) -> RegistryResponse:
        for _ in range(LARGE_ATTEMPTS):
            state, copy = await self._ask(lambda state: (state, state.snapshot()))
            response, records = await self._work(copy, request)
            if not records:
                return response
            async with self._writing:
                if state.revision == copy.revision:
                    return await self._write(state, response, records)
        async with self._writing:
            return await self._compute(request)

    async def _compute(self, request: RegistryRequest) -> RegistryResponse:
        """Compute a change, and write its records.

        The caller holds `_writing`, so that the state does not change meanwhile."""
        state = await self._ask(lambda state: state)
        response, records = await self._work(state, request)
        return await self._write(state, response, records)

    async def _work(
        self, state: RegistryState, request: RegistryRequest
    ) -> tuple[RegistryResponse, list[RegistryRecord]]:
        """Run a request on a thread."""
        with short_pauses:
            return await in_worker(_respond, state, request, self._why_closed)

    def _why_closed(self, subject: str) -> str:
        """The registry of a site assigns no ids, because they would mean other schemas at its centre."""
        if not (mirrors := self._publisher.image.mirrors):
            return ""
        from millstream.broker.operations.site_schemas import why_refused

        return why_refused({name: mirror.settings for name, mirror in mirrors.items()}, subject)

    async def _write(
        self, former: RegistryState, response: RegistryResponse, records: list[RegistryRecord]
    ) -> RegistryResponse:
        """Append the records, and return the response when they are committed.

        The caller holds `_writing`. `records` were computed from `former`."""
        is_written = False

        def write(state: RegistryState, decision: Decision[RegistryRecord], reply: Reply[RegistryResponse]) -> None:
            nonlocal is_written
            if state is not former:
                raise KafkaError(ErrorCode.NOT_COORDINATOR, "the registry was loaded again")
            is_written = bool(records)
            decision.records += records
            decision.reply(reply, response)

        try:
            answered: RegistryResponse = await self._runtime.ask(0, write)
        except KafkaError as error:
            if error.code is ErrorCode.UNKNOWN_SERVER_ERROR:
                return error_response(RegistryError(42209, "the schema is larger than max.message.bytes of the topic"))
            raise _Unanswered(str(error), may_be_written=is_written) from None
        return answered


def _respond(
    state: RegistryState, request: RegistryRequest, why_closed: Callable[[str], str]
) -> tuple[RegistryResponse, list[RegistryRecord]]:
    try:
        outcome = routes.answer(state, request, why_closed)
    except RegistryError as error:
        return error_response(error), []
    if isinstance(outcome.response, PlainText):
        return RegistryResponse(200, outcome.response.encode()), outcome.records
    if outcome.response is None:
        return RegistryResponse(204, b""), outcome.records
    content = json.dumps(outcome.response, ensure_ascii=False).encode()
    return RegistryResponse(200, content, is_unchanged=not outcome.records), outcome.records


def error_response(error: RegistryError) -> RegistryResponse:
    return RegistryResponse(error.status, json.dumps({"error_code": error.code, "message": str(error)}).encode())
