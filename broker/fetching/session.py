"""The partitions of one consumer, and what it already knows about them.

Each partition of a session is in one of two states:

| state | meaning | ends when |
|---|---|---|
| in `news` | every fetch reads it | a read finds no error, and no records after the fetch offset |
| quiet | no fetch reads it | the partition, its part of the request, or the consumer's permissions change |

Partitions are read in the order of their ranks. One whose records were sent moves to the end, so that a busy partition
does not starve the others.
"""

from __future__ import annotations

import weakref
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple

from millstream.broker.event_loop.alarm import Alarm
from millstream.broker.event_loop.slices import Steps
from millstream.broker.fetching.news import News
from millstream.broker.network.request import EncodedResponse
from millstream.broker.partition import Partition
from millstream.protocol.fetch_bytes import FetchLayout, Offsets, plain_partition
from millstream.protocol.messages.fetch import (
    NO_SESSION,
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    PartitionData,
)

# (topic, partition index). The topic is its name below v13, and its id from v13 on.
PartitionKey = tuple[str | bytes, int]

# The memory of a partition in a session, without the name of its topic.
TARGET_BYTES = 1024

_rank = attrgetter("rank")
_topic = attrgetter("topic")


class Counted(NamedTuple):
    """The state of a partition when its bytes were last counted for `min_bytes`."""

    committed_bytes: int
    high_watermark: int
    readable_end_offset: int


class FetchTarget:
    """One partition of a session. It implements `Watcher`, so the partition notifies it."""

    __slots__ = (
        "_news",
        "_partition",
        "behind",
        "came_to_leader",
        "counted",
        "encoded",
        "encoded_request",
        "end",
        "has_changed",
        "rank",
        "referred_offset",
        "request",
        "sent_offsets",
        "topic",
        "was_found",
    )

    def __init__(self, news: News[FetchTarget], topic: str | bytes, request: FetchPartition, rank: int) -> None:
        self._news = news
        self.topic = topic
        self.request = request
        self.rank = rank
        # A weak reference, because a session that its client has left must not keep a deleted partition in memory.
        self._partition: weakref.ref[Partition] | None = None
        # Whether the last read was allowed, and had no error.
        self.was_found = False
        # Whether the partition has changed since the last `watch`.
        self.has_changed = False
        self.counted: Counted | None = None
        # After `read_tail` has found records, until the partition changes: the fetch offset and the epochs of a request
        # that continues behind them, and the offsets that it would get.
        self.end: tuple[tuple[int, int, int], Offsets] | None = None
        # The offsets, if no records fitted into a response. Valid until the partition, request or permissions change.
        self.behind: Offsets | None = None
        # The offsets that the client knows.
        self.sent_offsets: Offsets | None = None
        # Whether this node was the leader when the client began to read here. `Referrals` resets it after an error.
        self.came_to_leader = False
        # The fetch offset at which `Referrals` has sent the client to the leader.
        self.referred_offset: int | None = None
        # For `ConnectionSession`: the bytes of `request`, and those of the response while the partition is quiet.
        self.encoded_request = self.encoded = b""

    @property
    def key(self) -> PartitionKey:
        return self.topic, self.request.partition

    @property
    def partition(self) -> Partition | None:
        return None if self._partition is None else self._partition()

    @property
    def is_waiting(self) -> bool:
        return self._news.on_added is not None

    def watch(self, partition: Partition) -> None:
        self._partition = weakref.ref(partition)
        if not self.was_found:
            self.came_to_leader = partition.leading is not None
        self.was_found, self.has_changed = True, False
        self.counted = self.end = self.behind = None
        partition.readers.watch(self)

    def unwatch(self) -> None:
        if self._partition is not None and (partition := self._partition()) is not None:
            partition.readers.unwatch(self)
        self._partition, self.behind, self.was_found, self.has_changed = None, None, False, False

    def partition_changed(self) -> None:
        self.has_changed, self.end, self.behind = True, None, None
        self._news.add(self)


# The result of reading each partition that is not quiet.
Found = dict[FetchTarget, PartitionData]
# The same from tail.py: offsets and records.
Newest = dict[FetchTarget, tuple[Offsets, bytes]]


class EncodedFetch(EncodedResponse):
    """A response without errors. `newest` has its records, for the metrics."""

    __slots__ = ("newest",)

    def __init__(self, body: bytes, newest: Newest) -> None:
        self.body, self.has_throttle_time, self.throttle_time_ms = body, True, 0
        self.newest, self.errors = newest, ()


class FetchSession:
    """A session of KIP-227. With the id NO_SESSION, it ends with its first request."""

    def __init__(self, session_id: int, uses_topic_ids: bool, principal: str) -> None:
        self.session_id = session_id
        self.uses_topic_ids = uses_topic_ids
        self.principal = principal
        self.epoch = 1
        self.last_used_ms = 0
        self.targets: dict[PartitionKey, FetchTarget] = {}
        self.news: News[FetchTarget] = News()
        self.size_bytes = 0
        self.is_closed = False
        # The quiet partitions whose offsets the client does not know yet.
        self.unsent: dict[FetchTarget, Offsets] = {}
        self._last_rank = 0
        self.view: object = None
        self._alarm: Alarm | None = None

    # --- requests ------------------------------------------------------------------------------------------------

    def update(self, request: FetchRequest) -> Steps[None]:
        """Apply the added, changed and forgotten partitions. As in Kafka, one that is listed twice is read once."""
        for topic in request.topics:
            topic_key = topic.topic_id if self.uses_topic_ids else topic.topic
            for partition in topic.partitions:
                self._requested(topic_key, partition)
                yield
        for forgotten in request.forgotten_topics_data:
            topic_key = forgotten.topic_id if self.uses_topic_ids else forgotten.topic
            for index in forgotten.partitions:
                self._forget((topic_key, index))
                yield

    def move_offsets(self, layout: FetchLayout, encoded: bytes) -> bool:
        """Like `update`, for the bytes within `FetchLayout.around_topics`, if they name only known partitions.

        Returns False otherwise. The request must then be decoded, and applied in the usual way."""
        topics = layout.incremental_topics(encoded, self.epoch)
        for topic in topics or ():
            topic_key = topic.topic_id if self.uses_topic_ids else topic.topic
            for partition in topic.partitions:
                if (topic_key, partition.partition) not in self.targets:
                    return False
                self._requested(topic_key, partition)
        return topics is not None

    def _requested(self, topic: str | bytes, request: FetchPartition) -> FetchTarget:
        target = self.targets.get((topic, request.partition))
        if target is None:
            self._last_rank += 1
            target = FetchTarget(self.news, topic, request, self._last_rank)
            if self.is_closed:
                return target
            self.targets[topic, request.partition] = target
            self.size_bytes += target_bytes(topic)
        target.request, target.behind = request, None
        self.news[target] = None
        return target

    def _forget(self, key: PartitionKey) -> None:
        target = self.targets.pop(key, None)
        if target is not None:
            self.size_bytes -= target_bytes(target.topic)
            target.unwatch()
            self.news.pop(target, None)
            self.unsent.pop(target, None)

    def found_topics(self) -> set[str | bytes]:
        return {target.topic for target in self.targets.values() if target.was_found}

    def lend_alarm(self) -> Alarm | None:
        """The alarm of the previous fetch, so that the next one needs no new timer."""
        alarm, self._alarm = self._alarm, None
        return alarm

    def keep_alarm(self, alarm: Alarm) -> None:
        if self.is_closed or self._alarm is not None:
            alarm.close()
        else:
            alarm.clear()
            self._alarm = alarm

    def request_ended(self) -> None:
        if self.session_id == NO_SESSION:
            self.close()

    def close(self) -> None:
        self.is_closed = True
        if self._alarm is not None:
            self._alarm.close()
        for target in self.targets.values():
            target.unwatch()
        self.targets.clear()
        self.news.clear()
        self.unsent.clear()

    # --- reading -------------------------------------------------------------------------------------------------

    def to_read(self, view: object) -> list[FetchTarget]:
        """The partitions with news, in reading order.

        `view` has all that a result depends on, besides the partition and its part of the request."""
        if view != self.view:
            self.view = view
            for target in self.news:
                target.behind = None
            self.news.update(dict.fromkeys(self.targets.values()))
        return self._news_in_order() if len(self.news) > 1 else list(self.news)

    def _news_in_order(self) -> list[FetchTarget]:
        return sorted(self.news, key=_rank)

    def became_quiet(self, target: FetchTarget, offsets: Offsets) -> None:
        """Stop reading a partition until it changes."""
        del self.news[target]
        if offsets != target.sent_offsets:
            self.unsent[target] = offsets
        elif self.unsent:
            self.unsent.pop(target, None)

    def respond(self, found: Found, is_committed: bool) -> Steps[FetchResponse]:
        """The response with all that the client does not know yet: records, errors and moved offsets."""
        response = FetchResponse(session_id=self.session_id)
        unsent, self.unsent = self.unsent, {}
        for target in sorted(unsent | found, key=_rank):
            data = found.get(target) or plain_partition(target.request.partition, unsent[target], is_committed)
            offsets = data.high_watermark, data.last_stable_offset, data.log_start_offset
            if data.records:
                target.rank = self._last_rank = self._last_rank + 1
            elif offsets == target.sent_offsets and not is_urgent(data):
                continue
            # The first result after an error counts as a change, so the client gets the offsets again.
            target.sent_offsets = None if data.error_code else offsets
            add_partition(response, target.topic, data)
            yield
        return response

    def respond_encoded(self, layout: FetchLayout, newest: Newest, is_committed: bool) -> EncodedFetch:
        """Like `respond`, for the result of `read_tail`."""
        topics = []
        for topic, targets in groupby(sorted(self.unsent | newest, key=_rank), _topic):
            partitions = []
            for target in targets:
                offsets, records = newest.get(target) or (self.unsent[target], b"")
                if records:
                    target.rank = self._last_rank = self._last_rank + 1
                target.sent_offsets = offsets
                partitions.append(layout.plain_partition(target.request.partition, offsets, is_committed, records))
            topics.append(layout.topic(topic, partitions))
        self.unsent.clear()
        return EncodedFetch(layout.response(self.session_id, len(topics), topics), newest)


def target_bytes(topic: str | bytes) -> int:
    """The most memory that a partition of this topic takes in a session. A character has up to four bytes."""
    return TARGET_BYTES + 4 * len(topic)


def is_urgent(data: PartitionData) -> bool:
    """Whether `data` must be sent at once: it has an error, a divergence or a redirection to another replica."""
    return data.error_code != 0 or data.diverging_epoch.epoch != -1 or data.preferred_read_replica >= 0


def add_partition(response: FetchResponse, topic: str | bytes, data: PartitionData) -> None:
    """Append a partition to a response. Neighbours of the same topic share an entry."""
    topics = response.responses
    if isinstance(topic, str):
        if not topics or topics[-1].topic != topic:
            topics.append(FetchableTopicResponse(topic=topic))
    elif not topics or topics[-1].topic_id != topic:
        topics.append(FetchableTopicResponse(topic_id=topic))
    topics[-1].partitions.append(data)
