"""How `consume` reads: either the partitions that exist, or also those that appear later."""

from __future__ import annotations

import math
import time
from collections.abc import Sequence
from dataclasses import dataclass

from millstream.broker.client.client import Client
from millstream.broker.client.consumer import Batches, Progress, consume, fetch_once
from millstream.broker.client.errors import ClientError, UnknownTopic, Unreachable
from millstream.broker.client.group_consumer import GroupConsumer, Receiver
from millstream.broker.client.offsets import end_offsets, ends_before, first_offsets, within_range
from millstream.broker.platform.real_time import monotonic_s
from millstream.broker.text.patterns import name_matcher
from millstream.broker.tools.cli.output import say, say_no_effect
from millstream.broker.tools.cli.records.console_properties import Properties
from millstream.broker.tools.cli.records.consume_positions import (
    BEGINNING,
    Offsets,
    check_offset,
    say_if_held_back,
    start_positions,
    start_time_ms,
)
from millstream.broker.tools.cli.topics.patterns import pattern_of
from millstream.protocol import ErrorCode, KafkaError, TopicPartition

PAUSE_S = 0.25
# How often a consumer that has partitions checks for further ones.
PARTITIONS_CHECK_S = 5.0


@dataclass(frozen=True, slots=True)
class Wanted:
    """What to read. `numbers` is None for all partitions, and `start` is a value of --from."""

    topic: str
    is_pattern: bool
    numbers: Sequence[int] | None
    start: str
    group: str | None
    read_committed: bool
    follow: bool = True
    until_ms: int | None = None


class Subscription:
    """Reads until `progress` is at its end or has timed out. The caller closes `member`."""

    def __init__(
        self, client: Client, wanted: Wanted, properties: Properties, receiver: Receiver | None, *, commits: bool
    ) -> None:
        self._client = client
        self._wanted = wanted
        self._matches = name_matcher(pattern_of(wanted.topic)) if wanted.is_pattern else None
        reset = properties.text("auto.offset.reset")
        self._needs_commits = reset.lower() == "none"
        if reset and not self._needs_commits:
            say_no_effect(f"auto.offset.reset={reset}", "use earliest, latest or none, or --from with a time")
        # The partitions that have existed since the first response of a broker. Only `batches` tracks them.
        self._original: set[TopicPartition] | None = None
        self._partitions: list[TopicPartition] = []
        self._ends: Offsets = {}
        # Where the partitions ended when a reader began that follows them from a time. Later records are new.
        self.stored_ends: Offsets = {}
        self._next_check_s = 0.0
        self._last_reason = ""
        self.member = None if wanted.group is None else self._new_member(wanted.group, receiver, commits=commits)
        self.progress = self.member.progress if self.member else Progress({}, read_committed=wanted.read_committed)
        if wanted.follow:
            self.progress.throttled_s_max = math.inf

    def _new_member(self, group: str, receiver: Receiver | None, *, commits: bool) -> GroupConsumer:
        return GroupConsumer(
            self._client,
            group,
            joins=self._wanted.numbers is None,
            start_of=self._start_of,
            follow=self._wanted.follow,
            until_ms=self._wanted.until_ms,
            read_committed=self._wanted.read_committed,
            commits=commits,
            receiver=receiver,
        )

    def existing_batches(self, topics: Sequence[str]) -> Batches:
        """Read the partitions that `topics` have now. `progress` has its ends when this returns."""
        client, wanted = self._client, self._wanted
        partitions = [
            (name, each) for name in topics for each in dict.fromkeys(wanted.numbers or client.partitions(name))
        ]
        check_offset(client, partitions, wanted.start)
        if self.member is None and not wanted.follow:
            # Get the end offsets before the start offsets. Otherwise, records that arrive in between would be printed
            # in addition to the last N.
            self._ends = end_offsets(client, partitions, read_committed=wanted.read_committed)
            self.progress.ends = ends_before(client, self._ends, wanted.until_ms)
        elif self.member is None and start_time_ms(wanted.start) is not None:
            self.stored_ends = end_offsets(client, partitions, read_committed=wanted.read_committed)
        self._assign(partitions)
        for partition, end in self.stored_ends.items():
            self.progress.positions[partition] = min(self.progress.positions[partition], end)
        return self.member.batches() if self.member else consume(client, self.progress)

    def batches(self, *, creates_topic: bool = True) -> Batches:
        """Wait for brokers and topics, like kafka-console-consumer. A new partition is read from its beginning.

        Raises errors that cannot pass. Others are raised if they last until the timeout, except UnknownTopic."""
        while not self.progress.has_timed_out:
            began_s = monotonic_s()
            try:
                yield from self._poll(creates_topic=creates_topic)
                self._last_reason = ""
            except (Unreachable, UnknownTopic, KafkaError) as error:
                if isinstance(error, KafkaError) and not error.code.retriable:
                    raise
                self._partitions = []
                self._pause(str(error), began_s)
                if self.progress.has_timed_out and not isinstance(error, UnknownTopic):
                    raise

    def _poll(self, *, creates_topic: bool) -> Batches:
        if not self._partitions or monotonic_s() >= self._next_check_s:
            self._next_check_s = monotonic_s() + PARTITIONS_CHECK_S
            self._move_to(self._existing(), creates_topic=creates_topic)
        try:
            yield from self.member.poll() if self.member else fetch_once(self._client, self.progress, self._partitions)
        except KafkaError as error:
            if error.code is not ErrorCode.OFFSET_OUT_OF_RANGE or self._needs_commits:
                raise
            say(f"Note: {error.message}, so reading continues at another offset.")
            self._reset_positions()

    def _existing(self) -> list[TopicPartition]:
        if self._matches is not None:
            topics = [one for one in self._client.topics(None) if not one.is_internal and self._matches(one.name or "")]
        else:
            try:
                topics = self._client.topics([self._wanted.topic])
            except UnknownTopic:
                topics = []
        found = [(topic.name or "", each.partition_index) for topic in topics for each in topic.partitions]
        return sorted(one for one in found if self._wanted.numbers is None or one[1] in self._wanted.numbers)

    def _move_to(self, partitions: list[TopicPartition], *, creates_topic: bool) -> None:
        """Read these partitions from now on. Raises UnknownTopic if there is none."""
        existing, positions = set(partitions), self.progress.positions
        self._original = existing if self._original is None else self._original & existing
        for deleted in positions.keys() - existing:
            del positions[deleted]
        if not partitions:
            if creates_topic and self._matches is None:
                self._client.retry(lambda: self._client.metadata([self._wanted.topic], create=True))
            raise UnknownTopic(f"there is no such topic or partition: {self._wanted.topic}")
        if partitions != self._partitions:
            self._assign(partitions)

    def _assign(self, partitions: list[TopicPartition]) -> None:
        positions = self.progress.positions
        if self._wanted.read_committed:
            say_if_held_back(self._client, partitions)
        if self.member is not None:
            self.member.subscribe(partitions)
        else:
            positions.update(self._start_of([one for one in partitions if one not in positions]))
        self._partitions = partitions

    def _start_of(self, partitions: list[TopicPartition]) -> Offsets:
        if partitions and self._needs_commits:
            raise ClientError("{}-{} has no committed offset, and auto.offset.reset is none".format(*partitions[0]))
        start, read_committed = self._wanted.start, self._wanted.read_committed
        original = [one for one in partitions if self._original is None or one in self._original]
        starts = (
            start_positions(self._client, original, start, read_committed=read_committed, ends=self._ends)
            if original
            else {}
        )
        return starts | first_offsets(self._client, [one for one in partitions if one not in starts])

    def _reset_positions(self) -> None:
        positions = self.progress.positions
        valid = {one: at for one, at in within_range(self._client, positions).items() if at != positions[one]}
        positions.update(first_offsets(self._client, valid) if self._wanted.start == BEGINNING else valid)

    def _pause(self, reason: str, began_s: float) -> None:
        if reason != self._last_reason:
            say(f"Waiting: {reason}.")
        self._last_reason = reason
        time.sleep(min(PAUSE_S, self.progress.idle_s_max))
        self.progress.idle_s += monotonic_s() - began_s
