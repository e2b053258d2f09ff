"""Applies the metadata log: committed entries and snapshots change the image, and waiting requests continue."""

from __future__ import annotations

import asyncio
import heapq
import itertools
from collections.abc import Sequence

from millstream.broker.event_loop.slices import Steps
from millstream.broker.metadata import MetadataPublisher, decode_records, decode_snapshot, require_supported
from millstream.broker.metadata_log.snapshot_file import Snapshot
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.raft import Entry, EntryKind, Outcome, ReadState, Refusal, Refused, Settled
from millstream.wal import StorageError


class AppliedLog:
    """The applied part of the metadata log.

    `index` is the index of the last applied entry, even if that entry changed no metadata. `image` is the metadata
    image at that entry.

    While subscribers still react to a change, the publisher's image is newer."""

    def __init__(self, publisher: MetadataPublisher) -> None:
        self._publisher = publisher
        self._waiters = OffsetWaiters()
        self.image = publisher.image
        self.index = 0

    def apply(self, entries: Sequence[Entry]) -> Steps[None]:
        """Apply committed entries to the image. Raises UnknownMetadata."""
        changes = [entry for entry in entries if entry.kind is EntryKind.NORMAL]
        batches = []
        for entry in changes:
            records = decode_records(entry.data)
            require_supported(records)
            batches.append(records)
            yield
        if changes:
            # The image gets the index of the last metadata change as its offset, not that of the last entry. So the
            # offset does not depend on which entries are applied together.
            yield from self._publisher.apply(batches, changes[-1].index)
        self._reached(entries[-1].index)

    def load(self, snapshot: Snapshot) -> Steps[None]:
        """Replace the image by that of a snapshot. Raises UnknownMetadata."""
        _, records = decode_snapshot(snapshot.content)
        require_supported(records)
        yield from self._publisher.replace(records, snapshot.metadata.index)
        self._reached(snapshot.metadata.index)

    async def wait(self, index: int) -> None:
        await self._waiters.wait(index, self.index)

    def fail(self, failure: KafkaError) -> None:
        """Make waiting calls raise `failure`, because no further entries are applied."""
        self._waiters.fail(failure)

    def _reached(self, index: int) -> None:
        self.image, self.index = self._publisher.image, index
        self._waiters.resolve(index)


class OffsetWaiters:
    """Requests that wait until an entry of the metadata log is applied on this node."""

    def __init__(self) -> None:
        # The waiters: (awaited index, unique number, future). The number breaks ties, as futures cannot be ordered.
        self._waiting: list[tuple[int, int, asyncio.Future[None]]] = []
        self._numbers = itertools.count()
        self._failure: KafkaError | None = None

    async def wait(self, index: int, applied_index: int) -> None:
        if index <= applied_index:
            return
        if self._failure is not None:
            raise KafkaError(self._failure.code, self._failure.message)
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        heapq.heappush(self._waiting, (index, next(self._numbers), future))
        await future

    def resolve(self, applied_index: int) -> None:
        waiting = self._waiting
        while waiting and waiting[0][0] <= applied_index:
            future = heapq.heappop(waiting)[2]
            if not future.done():
                future.set_result(None)

    def fail(self, failure: KafkaError) -> None:
        """Make waiting calls raise `failure`, because no further entries are applied."""
        self._failure = failure
        for _, _, future in self._waiting:
            if not future.done():
                future.set_exception(KafkaError(failure.code, failure.message))
        self._waiting.clear()


_REFUSALS = {
    Refusal.NOT_LEADER: (ErrorCode.NOT_CONTROLLER, "this node does not lead the metadata log"),
    Refusal.TRANSFERRING: (ErrorCode.NOT_CONTROLLER, "leadership of the metadata log is moving"),
    Refusal.BUSY: (ErrorCode.REQUEST_TIMED_OUT, "too many metadata changes wait for a majority"),
    Refusal.PENDING_CHANGE: (ErrorCode.REQUEST_TIMED_OUT, "another change of the voters is in progress"),
    Refusal.TERM_NOT_COMMITTED: (ErrorCode.REQUEST_TIMED_OUT, "this node has only just become the leader; try again"),
    Refusal.INVALID: (ErrorCode.INVALID_REQUEST, ""),
}


class PendingProposals:
    def __init__(self) -> None:
        self._proposed: dict[int, asyncio.Future[None]] = {}
        self._reads: dict[int, asyncio.Future[int | None]] = {}

    def pending_proposals(self) -> list[asyncio.Future[None]]:
        return [future for future in self._proposed.values() if not future.done()]

    def expect_proposal(self, proposal_id: int) -> asyncio.Future[None]:
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._proposed[proposal_id] = future
        return future

    def expect_read(self, read_id: int) -> asyncio.Future[int | None]:
        future: asyncio.Future[int | None] = asyncio.get_running_loop().create_future()
        self._reads[read_id] = future
        return future

    def settle(self, settled: Settled) -> None:
        future = self._proposed.pop(settled.proposal_id)
        if future.done():
            return
        if settled.outcome is Outcome.OK:
            future.set_result(None)
        else:
            future.set_exception(KafkaError(ErrorCode.NOT_CONTROLLER, "leadership of the metadata log moved"))

    def read(self, state: ReadState) -> None:
        future = self._reads.pop(state.read_id)
        if not future.done():
            future.set_result(state.index)

    def fail_all(self, failure: KafkaError) -> None:
        """Fail all pending proposals and reads."""
        proposed, self._proposed = self._proposed, {}
        for future in proposed.values():
            if not future.done():
                future.set_exception(failure.copy())
        reads, self._reads = self._reads, {}
        for read in reads.values():
            if not read.done():
                read.set_result(None)


def refusal(refused: Refused) -> KafkaError:
    """The Kafka error for a proposal or read that the Raft core refused."""
    code, message = _REFUSALS[refused.reason]
    return KafkaError(code, message or str(refused))


def failure_of(error: BaseException) -> KafkaError:
    """The error for all requests after the metadata log of this node has failed."""
    if isinstance(error, StorageError):
        return KafkaError(ErrorCode.KAFKA_STORAGE_ERROR, f"metadata log: {error}; then restart this node")
    return KafkaError(ErrorCode.UNKNOWN_SERVER_ERROR, f"metadata log: {error!r}")
