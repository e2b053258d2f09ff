"""The program behind `millstream groups redrive`. It runs on a thread, and a simulated client sends its requests.

Only one of both runs at a time, so a run still depends only on its seed.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from dataclasses import replace
from queue import SimpleQueue
from typing import Any, NamedTuple, TypeVar

from millstream.broker.client.client import Bootstrap
from millstream.broker.client.client import Client as ProductClient
from millstream.broker.client.connection import Connection as ProductConnection
from millstream.broker.client.errors import ClientError, TimedOut, Unreachable
from millstream.broker.operations.redrives import redriving
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages import RESPONSES
from millstream.protocol.messages.committed_offsets import OffsetCommitRequest
from millstream.protocol.messages.groups import LeaveGroupRequest
from millstream.protocol.messages.produce import ProduceRequest
from millstream.protocol.records import build_batch, read_batch_header, read_records
from simulation.clients.client import REQUEST_TIMEOUT_S, Client
from simulation.clients.connection import Address, Disconnected
from simulation.clients.job_queue import QUEUE
from simulation.clients.producer import TIMESTAMP_MS
from simulation.invariants.history import Outcome, returned

ATTEMPTS_MAX = 20
# How often a run ends at a request that writes, before or after it is served.
KILLED_SHARE = 0.3
PAUSE_S = 0.5

T = TypeVar("T")


class Killed(BaseException):
    """The process of the program has ended."""


class Asked(NamedTuple):
    """Without a request, the program pauses."""

    address: Address
    request: Any = None
    version: int = 0


Ask = Callable[[Asked], Any]


class Redriver(Client):
    """Gives all dead letters of a group back, again and again. After `stop`, it continues until all are back."""

    def __init__(self, name: str, context: Any, group: str) -> None:
        super().__init__(name, context)
        self.group = group
        self.history.has_redrives = True

    async def run(self) -> None:
        while not self.is_stopping or self.history.missing_dead_letters() or self.history.missing_returns():
            await self._redrive()
            await self.pause(self.rng.expovariate(1 / PAUSE_S))
            await self.pause_before_retry()
        self.close()

    async def _redrive(self) -> None:
        asked: SimpleQueue[Asked | BaseException | None] = SimpleQueue()
        answers: SimpleQueue[Any] = SimpleQueue()

        def ask(request: Asked) -> Any:
            asked.put(request)
            answer = answers.get()
            if isinstance(answer, BaseException):
                raise answer
            return answer

        def run_program() -> None:
            try:
                with redriving(_ProgramClient(self._bootstrap, ask), self.group, QUEUE) as letters:
                    letters.give_back(letters.letters(), lambda count: None)
            except (ClientError, KafkaError, Killed):
                asked.put(None)  # The next run continues.
            except BaseException as error:  # noqa: BLE001 - raised below
                asked.put(error)
            else:
                asked.put(None)

        threading.Thread(target=run_program, daemon=True).start()
        try:
            while (request := asked.get()) is not None:
                if isinstance(request, BaseException):
                    raise request
                is_write = isinstance(request.request, ProduceRequest | OffsetCommitRequest | LeaveGroupRequest)
                is_killed = is_write and not self.is_stopping and self.rng.random() < KILLED_SHARE
                answer = None if is_killed and self.rng.random() < 0.5 else await self._answer(request)
                answers.put(Killed() if is_killed else answer)
        finally:
            answers.put(Killed())
            answers.put(Killed())  # for its attempt to leave the group

    async def _answer(self, asked: Asked) -> Any:
        if asked.request is None:
            await self.pause_before_retry()
            return None
        try:
            connection = await self.connection_to(asked.address)
            if isinstance(asked.request, ProduceRequest):
                return await self._produce(connection, asked)
            return await connection.call(asked.request, version=asked.version, within_s=REQUEST_TIMEOUT_S)
        except Disconnected as error:
            return (TimedOut if "no answer" in str(error) else Unreachable)(str(error))

    async def _produce(self, connection: Any, asked: Asked) -> Any:
        """Give the records values of their own, because a value identifies a record."""
        [topic] = asked.request.topic_data
        [data] = topic.partition_data
        header = read_batch_header(data.records, 0)
        records = [
            replace(each, timestamp=TIMESTAMP_MS, value=returned(each.value or b""))
            for each in read_records(data.records, 0, header, decompressed_bytes_max=1 << 24)
        ]
        data.records = build_batch(
            records,
            producer_id=header.producer_id,
            producer_epoch=header.producer_epoch,
            base_sequence=header.base_sequence,
        )
        values = tuple(each.value or b"" for each in records)
        send = self.history.begin_send(self.name, (topic.name, data.index), values)
        outcome, offset = Outcome.UNKNOWN, -1
        try:
            response = await connection.call(asked.request, version=asked.version, within_s=REQUEST_TIMEOUT_S)
            [result] = response.responses[0].partition_responses
            if result.error_code in (ErrorCode.NONE, ErrorCode.DUPLICATE_SEQUENCE_NUMBER):
                outcome, offset = Outcome.ACKNOWLEDGED, result.base_offset
            return response
        finally:
            self.history.end_send(send, outcome, offset)


class _ProgramClient(ProductClient):
    def __init__(self, addresses: list[Address], ask: Ask) -> None:
        super().__init__(Bootstrap(addresses, REQUEST_TIMEOUT_S))
        self._ask = ask

    def _connect(self, address: Address) -> ProductConnection:
        return self._connections.setdefault(address, _ProgramConnection(address, self._ask))

    def pause(self) -> None:
        self._ask(Asked(("", 0)))

    def retry(self, action: Callable[[], T], *, interval_s: float = 0.0) -> T:
        """Like the original, with the time of the simulation."""
        for _ in range(ATTEMPTS_MAX):
            try:
                return action()
            except TimedOut:
                raise
            except Unreachable:
                self.disconnect()
            except KafkaError as error:
                self._leaders.clear()
                if not error.code.retriable:
                    raise
            self.pause()
        return action()


class _ProgramConnection(ProductConnection):
    def __init__(self, address: Address, ask: Ask) -> None:
        self.address = f"{address[0]}:{address[1]}"
        self.api_versions = {key: each.__schema__.versions for key, each in RESPONSES.items()}
        self._place = address
        self._ask = ask

    def send(self, request: Any, response_class: Any, *, max_version: int | None = None, **_: Any) -> Any:
        version = self.version(request.__schema__.api, max_version=max_version)
        return self._ask(Asked(self._place, request, version))

    def start(self, *arguments: Any, **options: Any) -> Any:
        response = self.send(*arguments, **options)
        return lambda: response

    def close(self) -> None:
        """The simulated client keeps its connections."""
