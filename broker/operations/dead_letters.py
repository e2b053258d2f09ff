"""Moves dead letters of a share group back into the topics that they come from.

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
import math
import time
import zlib
from base64 import b64decode, b64encode
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_configs
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.errors import ClientError, Unreachable
from millstream.broker.client.group_consumer import REJOIN_CODES, SESSION_TIMEOUT_MS, Membership
from millstream.broker.client.offsets import (
    committed_end,
    committed_with_metadata,
    end_offsets,
    first_offsets,
)
from millstream.broker.client.producer import Producer
from millstream.broker.client.share_groups import share_offsets
from millstream.broker.platform.real_time import monotonic_s
from millstream.protocol import ErrorCode, KafkaError, TopicPartition
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.messages.share_groups import DEAD_LETTER_HEADER_PREFIX
from millstream.protocol.records import Header, Record

# The headers of a record that a redrive has written back to its topic: how often it was written back, and the position
# of its last dead letter.
COUNT_HEADER, FROM_HEADER = "redrive-count", "redrive-from"
DELAY_HEADERS = ("deliver-after", "deliver-at", "retry_topic-backoff-timestamp")
# The end of the name of the group that stores the progress, and the beginning of the metadata of its offsets.
PROGRESS_SUFFIX, _PROGRESS_MARK = "-redrive", '{"redrive": '
NO_COPY = "the record was deleted, and its dead letter has no copy"
# How many dead letters are written back to their topic in one step. They all go to the same partition.
LETTERS_AT_ONCE = 200
# The size limit of the progress, which is stored as an offset's metadata (offset.metadata.max.bytes).
METADATA_BYTES_MAX = 4096
# The fetch size for reading a dead letter's original record. It is small, because each fetch is for one record.
ORIGINAL_BYTES = 64 * 1024
# The retention of the committed offsets that store a redrive's progress. They must outlive the dead letters, or a later
# redrive would write the same letters back again.
PROGRESS_RETENTION_MS = 10 * 365 * 24 * 3600 * 1000
# How long a run waits for another one. That outlasts the session of a killed run.
WAIT_S = SESSION_TIMEOUT_MS / 1000 + 2


@dataclass(frozen=True, slots=True)
class DeadLetter:
    """One dead letter.

    `queue` and `number` are the partition and the offset of the letter. The others describe the original record."""

    queue: TopicPartition
    number: int
    source: TopicPartition
    offset: int
    delivery_count: int
    reason: str
    record: Record

    @property
    def name(self) -> str:
        return f"{self.queue[0]}-{self.queue[1]}@{self.number}"

    @property
    def has_copy(self) -> bool:
        """Whether `record` has the key and value of the original, which the share group only copies on request."""
        return self.record.key is not None or self.record.value is not None


@dataclass(slots=True)
class _Position:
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


@dataclass(slots=True)
class Outcome:
    """The result of writing dead letters back to their topics.

    `returned` counts the letters that are back. `refused` has the other letters, each with the reason."""

    returned: int = 0
    refused: list[tuple[DeadLetter, str]] = field(default_factory=list)


class DeadLetterQueue:
    """The dead letters of `group` in a topic. To give them back, get it from `redriving`."""

    def __init__(self, client: Client, group: str, topic: str, member: Membership | None = None) -> None:
        self._member = member
        self._client = client
        self._group = group
        self._progress_group = group + PROGRESS_SUFFIX
        # The topics that the group reads. Dead letters are only written back to these, because any client that may
        # write to the queue could forge one that names another topic.
        self._read_topics = {name for name, _ in share_offsets(client, group)}
        self._partitions = [(topic, index) for index in client.partitions(topic)]
        self._known = committed_with_metadata(client, self._progress_group)
        self._positions = {each: self._read_position(each) for each in self._partitions}
        self._delays_all = _delays_all(client, group)
        self._producers: dict[str, Producer] = {}
        self.interrupted = Interrupted()
        for queue, position in self._positions.items():
            if position.pending:
                self._settle(queue, position)

    def letters(self, until_s: float = math.inf) -> Iterator[DeadLetter]:
        """Yields the dead letters that were not written back yet, up to the present end of the queue.

        Stops early at the monotonic time `until_s`. The search can take long, because it also reads the letters of
        other groups, and a queue can have millions of them."""
        starts = first_offsets(self._client, self._partitions)
        ends = end_offsets(self._client, self._partitions)
        for queue in self._partitions:
            position = self._positions[queue]
            expected = start = max(position.offset, starts[queue])
            position.skip(position.offset, start)  # these offsets were deleted from the queue
            for _, records in consume(self._client, Progress({queue: start}, {queue: ends[queue]})):
                if time.monotonic() > until_s:
                    return
                for record in records:
                    # Offsets without a letter of this group are marked as done, so that the progress can move past
                    # them.
                    letter = letter_of(queue, record, self._group)
                    position.skip(expected, record.offset + (letter is None))
                    expected = record.offset + 1
                    if letter is not None and not position.is_back(record.offset):
                        yield letter

    def with_key(self, letters: Iterable[DeadLetter], key: bytes) -> Iterator[DeadLetter]:
        """The dead letters whose original record has this key.

        The key is read from the original record in its topic. A dead letter itself only has the key if the share group
        is configured to copy the records into its dead letters."""
        for together in _grouped(letters):
            source = together[0].source
            records = {} if self.problem(source) else self._records(source, together)
            for letter in together:
                if records.get(letter.number, letter.record).key == key:
                    yield letter

    def problem(self, source: TopicPartition) -> str | None:
        """The reason why dead letters cannot be written back to the partition `source`, or None if they can."""
        topic, index = source
        try:
            # Check that the topic exists, because producing to a deleted topic could create it again.
            if index not in self._client.partitions(topic):
                return f"topic {topic} has no partition {index}"
        except (ClientError, KafkaError) as error:
            return str(error)
        return None if topic in self._read_topics else f"{self._group} has no offsets for topic {topic}"

    def give_back(self, letters: Iterable[DeadLetter], on_returned: Callable[[int], None]) -> Outcome:
        """Write the records of these dead letters back to their original topics, in steps.

        After each step, `on_returned` is called with the number of letters that this step has written back."""
        outcome = Outcome()
        for together in _grouped(letters):
            before = outcome.returned
            self._give_back(together, outcome)
            on_returned(outcome.returned - before)
        return outcome

    def _give_back(self, letters: Sequence[DeadLetter], outcome: Outcome) -> None:
        """Write letters into their topic. All have the same queue and the same source."""
        queue, source = letters[0].queue, letters[0].source
        if problem := self.problem(source):
            outcome.refused += [(letter, problem) for letter in letters]
            return
        records = self._records(source, letters)
        outcome.refused += [(letter, NO_COPY) for letter in letters if letter.number not in records]
        if not records:
            return
        position = self._positions[queue]
        # A second dead letter for the same record is marked as done without a write. An interruption cannot lose the
        # record, because the first letter is only marked as done once it has been written back.
        repeated = _repeated(letters, records)
        position.done |= repeated
        outcome.returned += len(repeated)
        records = {number: record for number, record in records.items() if number not in repeated}
        position.pending, position.into = set(records), source
        position.from_offset = end_offsets(self._client, [source])[source]
        self._commit(queue, position)
        refused = self._write(source, records)
        position.done |= records.keys() - refused.keys()
        position.pending = set()
        self._commit(queue, position)
        outcome.returned += len(records) - len(refused)
        outcome.refused += [(letter, refused[letter.number]) for letter in letters if letter.number in refused]

    def _write(self, source: TopicPartition, records: Mapping[int, Record]) -> Mapping[int, str]:
        """Produce `records` to the partition `source`. Returns the reason for each record that was refused.

        `records` and the result are keyed by the offset of the dead letter."""
        producer = self._producers.get(source[0])
        if producer is None:
            producer = self._producers[source[0]] = Producer(self._client, source[0], compresses_too_large=True)
        for number, record in records.items():
            producer.add(record.key, record.value, record.headers, partition=source[1], number=number)
        return producer.drain()

    def _records(self, source: TopicPartition, letters: Iterable[DeadLetter]) -> dict[int, Record]:
        """The record to write back for each dead letter, keyed by the letter's offset.

        A letter is left out if its original is deleted and the letter has no copy of it."""
        originals = self._originals(source, {letter.offset for letter in letters})
        found = {}
        for letter in letters:
            copy, has_copy, original = letter.record, letter.has_copy, originals.get(letter.offset)
            # Check that the record at this offset is still the original, because the topic may have been created again.
            is_same = original is not None and (
                (original.key, original.value) == (copy.key, copy.value)
                if has_copy
                else _is_letter_for(copy, original.timestamp)
            )
            if is_same or has_copy:
                record = original if original is not None and is_same else copy
                found[letter.number] = replace(record, headers=_headers(record, letter, self._delays_all))
        return found

    def _originals(self, source: TopicPartition, offsets: Collection[int]) -> dict[int, Record]:
        """Read the records at `offsets` from the partition `source`. Records that no longer exist are left out.

        The originals are needed because a dead letter may lack the record's content or headers."""
        found: dict[int, Record] = {}
        first = first_offsets(self._client, [source])[source]
        end = end_offsets(self._client, [source])[source]
        for offset in sorted(offsets):
            if not first <= offset < end or offset in found:
                continue
            progress = Progress({source: offset}, {source: end}, partition_bytes=ORIGINAL_BYTES)
            for _, records in consume(self._client, progress):
                found |= {record.offset: record for record in records if record.offset in offsets}
                break
        return found

    # --- progress ----------------------------------------------------------------------------------------------

    def _settle(self, queue: TopicPartition, position: _Position) -> None:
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

    def _read_position(self, queue: TopicPartition) -> _Position:
        if queue not in self._known:
            return _Position()
        offset, metadata = self._known[queue]
        fields = json.loads(metadata or "{}")
        topic, index = fields.get("into", ("", 0))
        return _Position(
            offset,
            _decoded_set(fields.get("done", ""), offset),
            _decoded_set(fields.get("pending", ""), offset),
            (topic, index),
            fields.get("from_offset", 0),
        )

    def _commit(self, queue: TopicPartition, position: _Position) -> None:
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
            stored = committed_with_metadata(self._client, self._progress_group)
            if stored not in (self._known, self._known | {queue: (position.offset, metadata)}):
                raise _other_run(self._group) from None
            self._member.commit({queue: position.offset}, metadata, PROGRESS_RETENTION_MS)
        self._known[queue] = (position.offset, metadata)


@contextmanager
def redriving(client: Client, group: str, topic: str) -> Iterator[DeadLetterQueue]:
    """The dead letters, which nobody else gives back meanwhile. Raises ClientError if another run does not end soon."""
    client.partitions(topic)  # a mistyped name must not create a group
    member = Membership(client, group + PROGRESS_SUFFIX, topic, alone=True)
    try:
        _join_alone(client, member, group)
        yield DeadLetterQueue(client, group, topic, member)
    finally:
        client.disconnect()  # Ctrl-C may have interrupted a request
        with suppress(ClientError, KafkaError):
            member.leave()


def _join_alone(client: Client, member: Membership, group: str) -> None:
    deadline_s = monotonic_s() + WAIT_S
    while True:
        try:
            member.join()
            return
        except KafkaError as error:
            if error.code is not ErrorCode.INCONSISTENT_GROUP_PROTOCOL:
                raise
        member.leave()  # the coordinator may have given it an id, and would let the other run wait for it
        if monotonic_s() > deadline_s:
            raise _other_run(group)
        client.pause()


def _other_run(group: str) -> ClientError:
    return ClientError(f"the dead letters of {group} are also being given back by another command or console")


def _repeated(letters: Iterable[DeadLetter], records: Mapping[int, Record]) -> set[int]:
    """The offsets of the dead letters that duplicate an earlier letter for the same record.

    Duplicates occur when a broker takes over a share partition without knowing that a letter was already written."""
    found: set[int] = set()
    seen: set[tuple[int, int, bytes | None, bytes | None]] = set()
    for letter in letters:
        if (record := records.get(letter.number)) is not None:
            # The offset alone is not enough: the topic may have been created again.
            identity = (letter.offset, record.timestamp, record.key, record.value)
            if identity in seen:
                found.add(letter.number)
            seen.add(identity)
    return found


def has_redrive_progress(client: Client, group: str) -> bool:
    """Whether the committed offsets of this group are the progress of a redrive."""
    return any(metadata.startswith(_PROGRESS_MARK) for _, metadata in committed_with_metadata(client, group).values())


def redriven_queue(group: str, metadata: Iterable[str]) -> str | None:
    """The share group whose progress this group stores, if it does. `metadata` is that of its committed offsets."""
    is_progress = group.endswith(PROGRESS_SUFFIX) and any(each.startswith(_PROGRESS_MARK) for each in metadata)
    return group.removesuffix(PROGRESS_SUFFIX) if is_progress else None


def letter_of(queue: TopicPartition, record: Record, group: str) -> DeadLetter | None:
    """Parse a dead letter. None if the record is no dead letter of this group."""
    # The original record may have had headers with the same names as those that describe the dead letter. The
    # original's headers come first, so the dead letter's own headers overwrite them in this dict.
    values = {
        key.removeprefix(DEAD_LETTER_HEADER_PREFIX): value or b"" for key, value in record.headers if _is_own(key)
    }
    try:
        if values["group"].decode() != group:
            return None
        return DeadLetter(
            queue,
            record.offset,
            (values["topic"].decode(), int(values["partition"])),
            int(values["offset"]),
            int(values["delivery.count"]),
            values["message"].decode(),
            record,
        )
    except (KeyError, ValueError):
        return None


def _is_letter_for(letter: Record, timestamp: int) -> bool:
    """Whether a record with this timestamp can be the original of the dead letter, and not a later record.

    The original is normally no newer than its dead letter. It can seem newer if its producer's clock was ahead, so a
    record also matches if its timestamp equals the one in the letter's header."""
    return (
        timestamp <= letter.timestamp or (f"{DEAD_LETTER_HEADER_PREFIX}timestamp", b"%d" % timestamp) in letter.headers
    )


def _is_own(header: str) -> bool:
    return header.startswith(DEAD_LETTER_HEADER_PREFIX)


def _delays_all(client: Client, group: str) -> bool:
    """Whether the group delays every record (`share.delivery.delay.ms`). False if its settings cannot be read."""
    try:
        found = describe_configs(client, ResourceType.GROUP, group, keys=["share.delivery.delay.ms"])
    except KafkaError:
        return False
    return any(each.value not in (None, "0") for each in found)


def _headers(record: Record, letter: DeadLetter, group_delays_all: bool) -> list[Header]:
    """The headers for a record that is written back to its topic.

    These are the original's headers, plus the number of redrives and the position of the dead letter. Any delivery
    delay is set to 0, because the record has already waited once."""
    counts = [int(value) for key, value in record.headers if key == COUNT_HEADER and value and value.isdigit()]
    kept = [
        (key, value) for key, value in record.headers if not _is_own(key) and key not in (COUNT_HEADER, FROM_HEADER)
    ]
    if group_delays_all or any(key in DELAY_HEADERS for key, _ in kept):
        kept = [*(each for each in kept if each[0] not in DELAY_HEADERS), (DELAY_HEADERS[0], b"0")]
    count = str(max(counts, default=0) + 1).encode()
    return [*kept, (COUNT_HEADER, count), (FROM_HEADER, letter.name.encode())]


def _grouped(letters: Iterable[DeadLetter]) -> Iterator[list[DeadLetter]]:
    """Group consecutive letters with the same queue and source, up to `LETTERS_AT_ONCE` in each group."""
    together: list[DeadLetter] = []
    for letter in letters:
        is_next = together and (letter.queue, letter.source) == (together[0].queue, together[0].source)
        if together and (not is_next or len(together) == LETTERS_AT_ONCE):
            yield together
            together = []
        together.append(letter)
    if together:
        yield together


def _encoded_set(numbers: Collection[int], start: int) -> str:
    """Encode a set of offsets as a compressed bitmap in base64. Bit 0 stands for the offset `start`."""
    bits = bytearray((max(numbers) - start) // 8 + 1)
    for number in numbers:
        bits[(number - start) // 8] |= 1 << (number - start) % 8
    return b64encode(zlib.compress(bits, 9)).decode()


def _decoded_set(text: str, start: int) -> set[int]:
    bits = zlib.decompress(b64decode(text)) if text else b""
    return {start + 8 * place + bit for place, byte in enumerate(bits) for bit in range(8) if byte >> bit & 1}
