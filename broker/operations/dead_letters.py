"""Reads the dead letters of a share group, and builds the records that go back to their topics."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_configs
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.offsets import (
    end_offsets,
    first_offsets,
)
from millstream.protocol import KafkaError, TopicPartition
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.messages.share_groups import DEAD_LETTER_HEADER_PREFIX
from millstream.protocol.records import Header, Record

# The headers of a record that a redrive has written back to its topic: how often it was written back, and the position
# of its last dead letter.
COUNT_HEADER, FROM_HEADER = "redrive-count", "redrive-from"
DELAY_HEADERS = ("deliver-after", "deliver-at", "retry_topic-backoff-timestamp")
# The fetch size for reading a dead letter's original record. It is small, because each fetch is for one record.
ORIGINAL_BYTES = 64 * 1024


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


def records_of(
    client: Client, source: TopicPartition, letters: Sequence[DeadLetter], delays_all: bool
) -> dict[int, Record]:
    """The record to write back for each dead letter, keyed by the letter's offset.

    A letter is left out if its original is deleted and the letter has no copy of it."""
    originals = _originals(client, source, {letter.offset for letter in letters})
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
            found[letter.number] = replace(record, headers=_headers(record, letter, delays_all))
    return found


def repeated_letters(letters: Iterable[DeadLetter], records: Mapping[int, Record]) -> set[int]:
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


def delays_every_record(client: Client, group: str) -> bool:
    """Whether the group delays every record (`share.delivery.delay.ms`). False if its settings cannot be read."""
    try:
        found = describe_configs(client, ResourceType.GROUP, group, keys=["share.delivery.delay.ms"])
    except KafkaError:
        return False
    return any(each.value not in (None, "0") for each in found)


def _originals(client: Client, source: TopicPartition, offsets: Collection[int]) -> dict[int, Record]:
    """Read the records at `offsets` from the partition `source`. Records that no longer exist are left out.

    The originals are needed because a dead letter may lack the record's content or headers."""
    found: dict[int, Record] = {}
    first = first_offsets(client, [source])[source]
    end = end_offsets(client, [source])[source]
    for offset in sorted(offsets):
        if not first <= offset < end or offset in found:
            continue
        progress = Progress({source: offset}, {source: end}, partition_bytes=ORIGINAL_BYTES)
        for _, records in consume(client, progress):
            found |= {record.offset: record for record in records if record.offset in offsets}
            break
    return found


def _is_letter_for(letter: Record, timestamp: int) -> bool:
    """Whether a record with this timestamp can be the original of the dead letter, and not a later record.

    The original is normally no newer than its dead letter. It can seem newer if its producer's clock was ahead, so a
    record also matches if its timestamp equals the one in the letter's header."""
    return (
        timestamp <= letter.timestamp or (f"{DEAD_LETTER_HEADER_PREFIX}timestamp", b"%d" % timestamp) in letter.headers
    )


def _is_own(header: str) -> bool:
    return header.startswith(DEAD_LETTER_HEADER_PREFIX)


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
