"""Gives the dead letters of a share group back to their topics. `redrive_progress.py` makes that happen once."""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import cache
from itertools import groupby, islice
from operator import attrgetter

from millstream.broker.client.client import Client
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.errors import ClientError
from millstream.broker.client.group_consumer import Membership
from millstream.broker.client.offsets import (
    end_offsets,
    first_offsets,
)
from millstream.broker.client.producer import Producer
from millstream.broker.client.share_groups import share_offsets
from millstream.broker.operations.dead_letters import (
    DeadLetter,
    delays_every_record,
    letter_of,
    records_of,
    repeated_letters,
)
from millstream.broker.operations.plan import SILENT, Plan, Report, Result
from millstream.broker.operations.redrive_progress import Interrupted, RedriveProgress, sole_member
from millstream.broker.text.printing import count_text
from millstream.broker.text.topic_names import name_some
from millstream.protocol import KafkaError, TopicPartition
from millstream.protocol.records import Record

NO_COPY = "the record was deleted, and its dead letter has no copy"
# How many dead letters are written back to their topic in one step. They all go to the same partition.
LETTERS_AT_ONCE = 200

_TITLE = "Give failed jobs back to {}"
_LOSS = "The jobs are written to {} again, for every group that reads there."


@dataclass(frozen=True, slots=True, kw_only=True)
class Choice:
    """Which dead letters go back: the first `limit` that meet all conditions.

    `topics` has the partitions of each topic, or None for all. `reason` is a part of the reason, in any case."""

    name: str = ""
    topics: Mapping[str, list[int] | None] = field(default_factory=dict)
    reason: str = ""
    key: bytes | None = None
    limit: int | None = None

    def may_have(self, letter: DeadLetter) -> bool:
        """Checks all but the key."""
        topic, index = letter.source
        if self.topics and (topic not in self.topics or index not in (self.topics[topic] or [index])):
            return False
        return self.name in ("", letter.name) and self.reason.lower() in letter.reason.lower()


@dataclass(slots=True)
class Outcome:
    """The result of writing dead letters back to their topics.

    `returned` counts the letters that are back. `refused` has the other letters, each with the reason."""

    interrupted: Interrupted
    returned: int = 0
    refused: list[tuple[DeadLetter, str]] = field(default_factory=list)


@dataclass(frozen=True, slots=True, kw_only=True)
class Redrive(Plan):
    """`count` letters were found, and `letters` are the first of them. With `is_partial`, there may be more.

    `accepted` of them can go back, to `topics`. The notes say why the others cannot."""

    group: str
    queue: str
    choice: Choice
    letters: Sequence[DeadLetter] = ()
    count: int = 0
    is_partial: bool = False
    accepted: int = 0
    topics: Sequence[str] = ()
    interrupted: Interrupted = field(default_factory=Interrupted)

    def apply(self, client: Client, report: Report = SILENT) -> Result[Outcome]:
        """Reads the queue again, because another run may have given letters back since."""
        with redriving(client, self.group, self.queue) as queue:
            outcome = queue.give_back(queue.chosen(self.choice), report.advance)
        if not outcome.refused:
            return Result(outcome)
        return Result(outcome, [ClientError(f"{count_text(len(outcome.refused), 'record')} could not be given back")])


def plan_uncounted_redrive(group: str, queue: str, choice: Choice) -> Redrive:
    """For a user who has decided already, so that the queue is read only once."""
    title = _TITLE.format(group)
    return Redrive(title=title, losses=[_LOSS.format("their topics")], group=group, queue=queue, choice=choice)


def plan_redrive(
    client: Client, group: str, queue: str, choice: Choice, *, listed_max: float = math.inf, read_s: float = math.inf
) -> Redrive:
    """Counts the letters for up to `read_s`. The plan gives no more letters back than it has counted."""
    found, until_s = DeadLetterQueue(client, group, queue), time.monotonic() + read_s
    letters: list[DeadLetter] = []
    sources: Counter[TopicPartition] = Counter()
    for letter in found.chosen(choice, until_s):
        sources[letter.source] += 1
        if len(letters) < listed_max:
            letters.append(letter)
    problems, count = found.problems(sources), sources.total()
    topics = sorted({topic for topic, _ in sources.keys() - problems.keys()})
    return Redrive(
        title=_TITLE.format(group),
        losses=[_LOSS.format(name_some(topics))] if topics else [],
        counts=[f"Jobs that are sent at once: {count:,}."],
        notes=[f"{count_text(sources[one], 'record')} cannot be given back: {why}." for one, why in problems.items()],
        group=group,
        queue=queue,
        choice=replace(choice, limit=count),
        letters=letters,
        count=count,
        is_partial=count == choice.limit or time.monotonic() > until_s,
        accepted=count - sum(sources[one] for one in problems),
        topics=topics,
        interrupted=found.progress.interrupted,
    )


@contextmanager
def redriving(client: Client, group: str, topic: str) -> Iterator[DeadLetterQueue]:
    """The dead letters, which nobody else gives back meanwhile. Raises ClientError if another run does not end soon."""
    with sole_member(client, group, topic) as member:
        yield DeadLetterQueue(client, group, topic, member)


class DeadLetterQueue:
    """The dead letters of `group` in a topic. To give them back, get it from `redriving`."""

    def __init__(self, client: Client, group: str, topic: str, member: Membership | None = None) -> None:
        self._client, self._group = client, group
        # The topics that the group reads. Dead letters are only written back to these, because any client that may
        # write to the queue could forge one that names another topic.
        self._read_topics = {name for name, _ in share_offsets(client, group)}
        self.progress = RedriveProgress(client, group, topic, member)
        self._delays_all = delays_every_record(client, group)
        self._producers: dict[str, Producer] = {}

    def letters(self, until_s: float = math.inf) -> Iterator[DeadLetter]:
        """Yields the dead letters that were not written back yet, up to the present end of the queue.

        Stops early at the monotonic time `until_s`. The search can take long, because it also reads the letters of
        other groups, and a queue can have millions of them."""
        starts = first_offsets(self._client, self.progress.positions)
        ends = end_offsets(self._client, self.progress.positions)
        for queue, position in self.progress.positions.items():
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

    def chosen(self, choice: Choice, until_s: float = math.inf) -> Iterator[DeadLetter]:
        letters = filter(choice.may_have, self.letters(until_s))
        return islice(letters if choice.key is None else self._with_key(letters, choice.key), choice.limit)

    def _with_key(self, letters: Iterable[DeadLetter], key: bytes) -> Iterator[DeadLetter]:
        """The dead letters whose original record has this key.

        The key is read from the original record in its topic. A dead letter itself only has the key if the share group
        is configured to copy the records into its dead letters."""
        for together in _grouped(letters):
            source = together[0].source
            records = {} if self.problems([source]) else records_of(self._client, source, together, self._delays_all)
            for letter in together:
                if records.get(letter.number, letter.record).key == key:
                    yield letter

    def problems(self, sources: Iterable[TopicPartition]) -> dict[TopicPartition, str]:
        """The partitions to which dead letters cannot be written back, each with the reason."""
        found, partitions_of = {}, cache(self._client.partitions)
        for topic, index in sources:
            try:
                # Check that the topic exists, because producing to a deleted topic could create it again.
                if index not in partitions_of(topic):
                    found[topic, index] = f"topic {topic} has no partition {index}"
                elif topic not in self._read_topics:
                    found[topic, index] = f"{self._group} has no offsets for topic {topic}"
            except (ClientError, KafkaError) as error:
                found[topic, index] = str(error)
        return found

    def give_back(self, letters: Iterable[DeadLetter], on_returned: Callable[[int], None]) -> Outcome:
        """Write the records of these dead letters back to their original topics, in steps.

        After each step, `on_returned` is called with the number of letters that this step has written back."""
        outcome = Outcome(self.progress.interrupted)
        for together in _grouped(letters):
            before = outcome.returned
            self._give_back(together, outcome)
            on_returned(outcome.returned - before)
        return outcome

    def _give_back(self, letters: Sequence[DeadLetter], outcome: Outcome) -> None:
        """Write letters into their topic. All have the same queue and the same source."""
        queue, source = letters[0].queue, letters[0].source
        if problem := self.problems([source]).get(source):
            outcome.refused += [(letter, problem) for letter in letters]
            return
        records = records_of(self._client, source, letters, self._delays_all)
        outcome.refused += [(letter, NO_COPY) for letter in letters if letter.number not in records]
        if not records:
            return
        position = self.progress.positions[queue]
        # A second dead letter for the same record is marked as done without a write. An interruption cannot lose the
        # record, because the first letter is only marked as done once it has been written back.
        repeated = repeated_letters(letters, records)
        position.done |= repeated
        outcome.returned += len(repeated)
        records = {number: record for number, record in records.items() if number not in repeated}
        position.pending, position.into = set(records), source
        position.from_offset = end_offsets(self._client, [source])[source]
        self.progress.store(queue)
        refused = self._write(source, records)
        position.done |= records.keys() - refused.keys()
        position.pending = set()
        self.progress.store(queue)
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


def _grouped(letters: Iterable[DeadLetter]) -> Iterator[list[DeadLetter]]:
    """Group consecutive letters with the same queue and source, up to `LETTERS_AT_ONCE` in each group."""
    for _, same in groupby(letters, attrgetter("queue", "source")):
        while together := list(islice(same, LETTERS_AT_ONCE)):
            yield together
