"""Which dead letters of a share group are back in their topics.

The progress is a committed offset of the group `GROUP-redrive`, in each partition of the dead letter queue. All letters
before it are back. Its metadata is JSON:

| key | value |
|---|---|
| `redrive` | always true. Other commands recognise the progress by it |
| `done` | a set of later letters that are back, too |
| `pending` | a set of letters that are being written |
| `into`, `from_offset` | where they are being written: topic and partition, and its end before that |

A run may end at any time. The next one then reads the target from `from_offset` on. It finds the pending letters that
were written by their header `redrive-from`, and repeats the others. So no letter is lost, and none is written twice.

Only one run writes at a time, because it must be the only member of that group. The membership of a killed run ends
with its session.
"""

from __future__ import annotations

import json
import zlib
from base64 import b64decode, b64encode
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field

from millstream.broker.client.client import Client
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.errors import ClientError, Unreachable, ignoring
from millstream.broker.client.group_consumer import REJOIN_CODES, SESSION_TIMEOUT_MS, Membership
from millstream.broker.client.offsets import (
    committed_end,
    committed_with_metadata,
    first_offsets,
)
from millstream.broker.platform.real_time import monotonic_s
from millstream.protocol import ErrorCode, KafkaError, TopicPartition

# The end of the name of the group that stores the progress, and the beginning of the metadata of its offsets.
PROGRESS_SUFFIX, _PROGRESS_MARK = "-redrive", '{"redrive": '
# The size limit of the progress, which is stored as an offset's metadata (offset.metadata.max.bytes).
METADATA_BYTES_MAX = 4096
# The retention of the committed offsets that store a redrive's progress. They must outlive the dead letters, or a later
# redrive would write the same letters back again.
PROGRESS_RETENTION_MS = 10 * 365 * 24 * 3600 * 1000
# How long a run waits for another one. That outlasts the session of a killed run.
WAIT_S = SESSION_TIMEOUT_MS / 1000 + 2


@dataclass(slots=True)
class Position:
    """The progress of a redrive in one partition of the queue.

    The dead letters before `offset`, and those in `done`, have been written back to their topics. Those in `pending`
    are being written to the partition `into`, which ended at `from_offset` before."""

    offset: int = 0
    done: set[int] = field(default_factory=set)
    pending: set[int] = field(default_factory=set)
    into: TopicPartition = ("", 0)
    from_offset: int = 0

    def is_back(self, number: int) -> bool:
        return number < self.offset or number in self.done

    def skip(self, start: int, end: int) -> None:
        """Mark the offsets from `start` to `end` as done, because they have no dead letter of this group."""
        self.advance()
        if start <= self.offset:
            if self.done:
                self.done.difference_update(range(self.offset, end))
            self.offset = max(self.offset, end)
        else:
            self.done.update(range(start, end))

    def advance(self) -> None:
        while self.offset in self.done:
            self.done.remove(self.offset)
            self.offset += 1

    def encoded(self) -> str:
        metadata: dict[str, object] = {"redrive": True}
        if self.done:
            metadata["done"] = _encoded_set(self.done, self.offset)
        if self.pending:
            metadata |= {"pending": _encoded_set(self.pending, self.offset), "into": self.into}
            metadata["from_offset"] = self.from_offset
        return json.dumps(metadata)


@dataclass(slots=True)
class Interrupted:
    """Counts of the dead letters that an interrupted redrive was writing back to their topics.

    `pending` counts all of them, and `written` those that were then found in their topic. `unknown` counts those that
    were not found, but may have been written and since deleted from the topic. These are written again, so they may be
    duplicates."""

    pending: int = 0
    written: int = 0
    unknown: int = 0


class RedriveProgress:
    """The `positions` of a share group in the partitions of its queue. Only the group's `member` may store them."""

    def __init__(self, client: Client, group: str, topic: str, member: Membership | None) -> None:
        self._client, self._group, self._member = client, group, member
        self._known = committed_with_metadata(client, group + PROGRESS_SUFFIX)
        self.positions = {(topic, index): self._read_position((topic, index)) for index in client.partitions(topic)}
        self.interrupted = Interrupted()
        for queue, position in self.positions.items():
            if position.pending:
                self._settle(queue, position)

    def store(self, queue: TopicPartition) -> None:
        position = self.positions[queue]
        position.advance()
        metadata = position.encoded()
        if len(metadata) > METADATA_BYTES_MAX:
            raise ClientError(
                f"too many single letters of {queue[0]}-{queue[1]} are back to remember them: give back the earlier "
                "ones first, without a filter"
            )
        assert self._member is not None, "only the queue of `redriving` may write"
        try:
            self._member.heartbeat()
            self._member.commit({queue: position.offset}, metadata, PROGRESS_RETENTION_MS)
        except KafkaError as error:
            if error.code not in REJOIN_CODES:
                raise
            # The session has ended during a long search or write. Go on, unless another run has come between.
            _join_alone(self._client, self._member, self._group)
            stored = committed_with_metadata(self._client, self._group + PROGRESS_SUFFIX)
            if stored not in (self._known, self._known | {queue: (position.offset, metadata)}):
                raise _other_run(self._group) from None
            self._member.commit({queue: position.offset}, metadata, PROGRESS_RETENTION_MS)
        self._known[queue] = (position.offset, metadata)

    def _settle(self, queue: TopicPartition, position: Position) -> None:
        """Find out which pending dead letters an interrupted redrive has written back, and mark these as done."""
        names = {f"{queue[0]}-{queue[1]}@{number}".encode(): number for number in position.pending}
        written: set[int] = set()
        try:
            # Wait until the interrupted run's last writes are committed, so that the search below sees them.
            end = committed_end(self._client, position.into)
            first = first_offsets(self._client, [position.into])[position.into]
        except Unreachable:
            raise
        except ClientError:  # the topic was deleted
            first = end = position.from_offset
        start = max(first, position.from_offset)
        for _, records in consume(self._client, Progress({position.into: start}, {position.into: end})):
            written |= {names[value] for each in records for _, value in each.headers if value in names}
        self.interrupted.pending += len(position.pending)
        self.interrupted.written += len(written)
        if start > position.from_offset:
            self.interrupted.unknown += len(position.pending - written)
        position.done |= written
        position.pending = set()

    def _read_position(self, queue: TopicPartition) -> Position:
        if queue not in self._known:
            return Position()
        offset, metadata = self._known[queue]
        fields = json.loads(metadata or "{}")
        topic, index = fields.get("into", ("", 0))
        return Position(
            offset,
            _decoded_set(fields.get("done", ""), offset),
            _decoded_set(fields.get("pending", ""), offset),
            (topic, index),
            fields.get("from_offset", 0),
        )


@contextmanager
def sole_member(client: Client, group: str, topic: str) -> Iterator[Membership]:
    """Keeps other runs from writing meanwhile. Raises ClientError if another run does not end soon."""
    client.partitions(topic)  # a mistyped name must not create a group
    member = Membership(client, group + PROGRESS_SUFFIX, topic, alone=True)
    try:
        _join_alone(client, member, group)
        yield member
    finally:
        client.disconnect()  # Ctrl-C may have interrupted a request
        with suppress(ClientError, KafkaError):
            member.leave()


def _join_alone(client: Client, member: Membership, group: str) -> None:
    deadline_s = monotonic_s() + WAIT_S
    while True:
        with ignoring(ErrorCode.INCONSISTENT_GROUP_PROTOCOL):
            member.join()
            return
        member.leave()  # the coordinator may have given it an id, and would let the other run wait for it
        if monotonic_s() > deadline_s:
            raise _other_run(group)
        client.pause()


def _other_run(group: str) -> ClientError:
    return ClientError(f"the dead letters of {group} are also being given back by another command or console")


def has_redrive_progress(client: Client, group: str) -> bool:
    """Whether the committed offsets of this group are the progress of a redrive."""
    return any(metadata.startswith(_PROGRESS_MARK) for _, metadata in committed_with_metadata(client, group).values())


def redriven_queue(group: str, metadata: Iterable[str]) -> str | None:
    """The share group whose progress this group stores, if it does. `metadata` is that of its committed offsets."""
    is_progress = group.endswith(PROGRESS_SUFFIX) and any(each.startswith(_PROGRESS_MARK) for each in metadata)
    return group.removesuffix(PROGRESS_SUFFIX) if is_progress else None


def _encoded_set(numbers: Collection[int], start: int) -> str:
    """Encode a set of offsets as a compressed bitmap in base64. Bit 0 stands for the offset `start`."""
    bits = bytearray((max(numbers) - start) // 8 + 1)
    for number in numbers:
        bits[(number - start) // 8] |= 1 << (number - start) % 8
    return b64encode(zlib.compress(bits, 9)).decode()


def _decoded_set(text: str, start: int) -> set[int]:
    bits = zlib.decompress(b64decode(text)) if text else b""
    return {start + 8 * place + bit for place, byte in enumerate(bits) for bit in range(8) if byte >> bit & 1}
