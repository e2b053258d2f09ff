"""One producer, one consumer, or both, of a real client. It does one operation at a time, and records each."""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import AsyncIterator, Callable, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from histories.clients import ClientError, ClientProgram
from histories.history import OffsetCommit, Outcome, Poll, Record, Send, Transaction
from millstream.protocol import TopicPartition

if TYPE_CHECKING:
    from histories.run import Run

POLL_WAIT_MS = 500
_numbers = itertools.count(1)


class Draft(NamedTuple):
    """A record to send. Its value is its id and `size` more characters. Without a size, it is a tombstone."""

    partition: TopicPartition
    key: str
    size: int | None = 0


@contextlib.asynccontextmanager
async def opened(run: Run, client: ClientProgram, **settings: Any) -> AsyncIterator[Session]:
    """An error of the client ends the block, and is not raised: an application would start again, too."""
    session = Session(run, client, {name: value for name, value in settings.items() if value is not None})
    await session.open()
    with contextlib.suppress(ClientError), run.event(f"session with {session.settings}", session.name):
        yield session
    with contextlib.suppress(ClientError):
        await client.ask("close", name=session.name)


class Session:
    def __init__(self, run: Run, client: ClientProgram, settings: dict[str, Any]) -> None:
        self.name = f"{client.name}-{next(_numbers)}"
        self.settings = settings
        self._run = run
        self._client = client
        self._ids = itertools.count()
        self._transaction: Transaction | None = None
        self._refused: ClientError | None = None

    async def open(self) -> None:
        """If it fails, the first operation raises its error."""
        try:
            await self.ask("open", bootstrap=self._run.cluster.bootstrap, **self.settings)
        except ClientError as error:
            self._refused = error

    async def ask(self, operation: str, **arguments: Any) -> Any:
        if self._refused is not None:
            raise self._refused
        return await self._client.ask(operation, name=self.name, **arguments)

    async def send(self, drafts: Sequence[Draft], *, pause_ms: int = 0) -> list[Send]:
        """Sends without waiting in between, and returns when all records are acknowledged. Raises ClientError.

        No error of a producer proves that a record is not stored, so the outcome is OK or UNKNOWN."""
        sends = [self._run.begin(self._send_of(draft)) for draft in drafts]
        results = await self.ask("send", records=[_record_of(send) for send in sends], pause_ms=pause_ms)
        return self._end_sends(sends, results)

    async def send_concurrently(
        self, calls: Sequence[Sequence[Draft]], beside: Draft, *, is_excuse: Callable[[str], bool]
    ) -> None:
        """KafkaJS's calls, all at once. Each also has a record `beside`, which is not part of the history.

        Raises ClientError if a call fails, or an attempt with an excuse. Any record may then be missing or repeated."""
        sends = [[self._run.begin(self._send_of(draft)) for draft in drafts] for drafts in calls]
        for of_call in sends:
            for send in of_call:
                # Calls have no order among each other.
                send.process, send.is_idempotent = f"{send.process}/{of_call[0].id.rpartition('.')[2]}", False
        records = [[*map(_record_of, of_call), _record_of(self._send_of(beside))] for of_call in sends]
        answer = await self.ask("send concurrently", calls=records)
        errors = [result["error"] for results in answer["results"] for result in results if "error" in result]
        if errors := errors or list(filter(is_excuse, answer["failed_attempts"])):
            raise ClientError(errors[0])
        for of_call, results in zip(sends, answer["results"], strict=True):
            for send in self._end_sends(of_call, results[:-1]):
                send.is_idempotent = True

    def _end_sends(self, sends: list[Send], results: list[dict[str, Any]]) -> list[Send]:
        for send, result in zip(sends, results, strict=True):
            send.ended, send.error = self._run.now(), result.get("error", "")
            if not send.error:
                send.outcome = Outcome.OK
                send.offset = result["offset"] if (result["offset"] or 0) >= 0 else None
        if errors := [send.error for send in sends if send.error]:
            raise ClientError(errors[0])
        return sends

    def _send_of(self, draft: Draft) -> Send:
        id = f"{self.name}.{next(self._ids)}"
        return Send(
            process=self.name,
            id=id,
            partition=draft.partition,
            key=draft.key,
            value=None if draft.size is None else id + "." * draft.size,
            is_idempotent=self.settings["idempotent"],
            transaction=self._transaction,
        )

    async def begin(self) -> None:
        """The transaction counts as failed until the client is asked to commit it."""
        self._transaction = self._run.begin(Transaction(process=self.name, outcome=Outcome.FAILED))
        await self.ask("begin")

    async def end(self, *, commit: bool, consumed: Sequence[Record] = ()) -> None:
        """`consumed` are committed for the group in the transaction. After an abort, they are read again."""
        transaction, self._transaction = self._transaction, None
        arguments = {}
        if consumed:
            ends = {record.partition: record.offset + 1 for record in consumed}
            firsts = {record.partition: record.offset for record in reversed(consumed)}
            arguments = {"offsets": positions(ends), "rewind": positions(firsts)}
        if commit:
            transaction.outcome, transaction.committing = Outcome.UNKNOWN, self._run.now()
        try:
            is_committed = await self.ask("end", commit=commit, **arguments)
        except ClientError as error:
            transaction.error = str(error)
            raise
        transaction.outcome, transaction.ended = Outcome.OK if is_committed else Outcome.FAILED, self._run.now()

    async def poll(self) -> list[Record]:
        """An error of the client is recorded, and the consumer goes on."""
        group = self.settings["group"] if "subscribe" in self.settings else None
        poll = self._run.begin(Poll(process=self.name, read_committed=self.settings["read_committed"], group=group))
        try:
            result = await self.ask("poll", wait_ms=POLL_WAIT_MS)
        except ClientError as error:
            if error is self._refused:
                raise
            result = {"records": [], "error": str(error)}
        poll.records = [
            Record((each["topic"], each["partition"]), each["offset"], each["id"], each["key"], each["value"])
            for each in result["records"]
        ]
        poll.ended, poll.error = self._run.now(), result.get("error", "")
        poll.outcome = Outcome.FAILED if poll.error and not poll.records else Outcome.OK
        return poll.records

    async def commit(self, partition: TopicPartition, offset: int) -> None:
        commit = OffsetCommit(process=self.name, group=self.settings["group"], partition=partition, offset=offset)
        with self._run.recording(commit):
            await self.ask("commit", offsets=positions({partition: offset}))


def _record_of(send: Send) -> dict[str, Any]:
    return {**position(send.partition), "id": send.id, "key": send.key, "value": send.value}


def position(partition: TopicPartition) -> dict[str, Any]:
    return {"topic": partition[0], "partition": partition[1]}


def positions(offsets: dict[TopicPartition, int]) -> list[dict[str, Any]]:
    return [{**position(partition), "offset": offset} for partition, offset in offsets.items()]
