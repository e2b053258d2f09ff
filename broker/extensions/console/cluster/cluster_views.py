"""What the pages about topics show. Each view is also the JSON of its page.

Records, sizes and rates are None if a leader did not answer, or if there is none.
"""

from __future__ import annotations

import dataclasses
import heapq
from collections.abc import Callable
from dataclasses import dataclass
from itertools import islice
from typing import Any, Literal, TypeVar

from millstream.broker.client.sizes import topic_size
from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.extensions.console.gateway.partition_logs import LogReader, PartitionLogs
from millstream.broker.extensions.console.gateway.permissions import DESCRIBE_SIZES
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.topics.retention import Retention, topic_retention
from millstream.broker.metadata import NO_LEADER, TopicImage
from millstream.broker.operations.permission_sentences import sentence_of
from millstream.broker.security import DESCRIBE_CLUSTER, AclFilter, Operation, Resource
from millstream.protocol.config_numbers import ConfigSource
from millstream.protocol.messages.acls import MATCH

TOPICS_MAX = 200
PARTITIONS_MAX = 1_000
READ_OR_WRITE = (Operation.READ, Operation.WRITE, Operation.ALL)

T = TypeVar("T")
SortKey = Literal["name", "partitions", "records", "size", "rate", "retention"]
SORT_KEYS: tuple[SortKey, ...] = ("name", "partitions", "records", "size", "rate", "retention")


@dataclass(frozen=True, slots=True)
class TopicRow:
    """One row in the list of topics.

    `records_per_second` is the write rate since an earlier page request read this topic, and None if none did.
    `retention` is None if the visitor may not see the settings."""

    name: str
    partitions: int
    replicas: int
    records: int | None
    size_bytes: int | None
    records_per_second: float | None
    retention: Retention | None
    is_internal: bool
    offline_partitions: int
    under_replicated_partitions: int

    @property
    def may_be_compacted(self) -> bool:
        return self.retention is None or self.retention.is_compacted


@dataclass(frozen=True, slots=True)
class TopicQuery:
    """The filter and order of the list of topics. It lists those whose names contain `text`, in any case."""

    text: str
    sort: SortKey
    is_descending: bool
    with_internal: bool
    # How many topics the earlier pages have.
    skip: int = 0


@dataclass(frozen=True, slots=True)
class TopicList:
    """Up to `TOPICS_MAX` of the `found` topics. `notes` say which numbers are missing, and why."""

    topics: list[TopicRow]
    found: int
    notes: list[str]


@dataclass(frozen=True, slots=True)
class PartitionView:
    partition: int
    leader: int | None
    replicas: tuple[int, ...]
    in_sync: tuple[int, ...]
    start_offset: int | None
    end_offset: int | None
    size_bytes: int | None


@dataclass(frozen=True, slots=True)
class SettingView:
    """One setting and its value. `default` is the value that applies if a topic does not override the setting."""

    name: str
    value: str | None
    default: str | None
    is_changed: bool


@dataclass(slots=True)
class DuplicateProgress:
    """The progress of copying the messages of the topic `source` to a new topic, its duplicate.

    `done` and `total` count offsets of `source`, and `messages` counts the messages that were written. `error` says why
    the duplicate is incomplete. The messages of `open_transactions` were left out."""

    source: str
    done: int = 0
    total: int = 0
    messages: int = 0
    open_transactions: int = 0
    is_running: bool = True
    error: str = ""
    # Whether the error is that the settings of the duplicate refuse a message.
    is_refused: bool = False


@dataclass(frozen=True, slots=True)
class TopicDetails:
    """What the page of a topic shows.

    It has the first `PARTITIONS_MAX` partitions, and no settings if the visitor may not see them. `permissions` say who
    may read and write the topic. They are None without an authorizer, or if the visitor may not see them. `copying` is
    set if this node copies the messages of another topic to this one. `partition_notes` say what is not known."""

    summary: TopicRow
    partitions: list[PartitionView]
    settings: list[SettingView]
    permissions: list[str] | None
    partition_notes: list[str]
    copying: DuplicateProgress | None = None


async def topic_list(visitor: Visitor, query: TopicQuery, reader: LogReader, slices: Slices) -> TopicList:
    if query.sort == "size" and not visitor.may(DESCRIBE_SIZES):
        query = dataclasses.replace(query, sort="name")
    topics, found = await slices.run(_matching_topics(visitor, query))
    if query.sort in ("records", "size"):
        topics = await slices.run(_largest(topics, await reader.read_for_order(topics), query))
    logs = await reader.read_with_rates(topics)
    rows = await slices.run(_topic_rows(visitor, topics, logs, query))
    return TopicList(rows, found, [*visitor.view.doubts(), *logs.notes])


def _matching_topics(visitor: Visitor, query: TopicQuery) -> Steps[tuple[list[TopicImage], int]]:
    """The matching topics whose offsets and sizes the page must read, and the number of all matching topics.

    If the sort order does not depend on offsets or sizes, only the topics that the page will show are returned."""
    text = query.text.lower()
    topics = []
    for topic in (yield from visitor.view.topics()):
        if text in topic.name.lower() and (query.with_internal or not topic.internal):
            topics.append(topic)
        yield
    found = len(topics)
    sign = -1 if query.is_descending else 1
    if query.sort == "name":
        topics = yield from _first_ones(topics, lambda topic: topic.name, query.skip, is_descending=query.is_descending)
    elif query.sort == "partitions":
        topics = yield from _first_ones(topics, lambda topic: (sign * len(topic.partitions), topic.name), query.skip)
    elif query.sort == "retention":
        with_limits = []
        for topic in topics:
            retention = topic_retention(visitor, topic.name)
            with_limits.append(([sign * limit for limit in retention.limits()] if retention else [], topic))
            yield
        first = yield from _first_ones(with_limits, lambda pair: (pair[0], pair[1].name), query.skip)
        topics = [topic for _, topic in first]
    return topics, found


def _largest(topics: list[TopicImage], logs: PartitionLogs, query: TopicQuery) -> Steps[list[TopicImage]]:
    """The topics that the list shows when it is sorted by records or size.

    They are chosen before the rows are built, because building a row for every topic would take much longer."""
    sign = -1 if query.is_descending else 1
    by_size = query.sort == "size"
    totals = []
    for topic in topics:
        total = 0
        for assigned in topic.partitions:
            log = logs.found.get((topic.name, assigned.partition))
            if log is not None:
                total += log.size_bytes if by_size else max(0, log.end_offset - log.start_offset)
        totals.append((sign * total, topic.name, topic))
        yield
    first = yield from _first_ones(totals, lambda each: each[:2], query.skip)
    return [topic for _, _, topic in first]


def _topic_rows(
    visitor: Visitor, topics: list[TopicImage], logs: PartitionLogs, query: TopicQuery
) -> Steps[list[TopicRow]]:
    rows = []
    for topic in topics:
        rows.append((yield from _topic_row(visitor, topic, logs)))
    sign = -1 if query.is_descending else 1
    if query.sort == "records":
        rows = yield from _first_ones(rows, lambda row: (sign * (row.records or 0), row.name))
    elif query.sort == "size":
        rows = yield from _first_ones(rows, lambda row: (sign * (row.size_bytes or 0), row.name))
    elif query.sort == "rate":
        rows = yield from _first_ones(rows, lambda row: (sign * (row.records_per_second or 0), row.name), query.skip)
    shown = []
    for row in rows:
        shown.append(dataclasses.replace(row, retention=topic_retention(visitor, row.name)))
        yield
    return shown


def _first_ones(
    items: list[T], key: Callable[[T], Any], skip: int = 0, *, is_descending: bool = False
) -> Steps[list[T]]:
    """`TOPICS_MAX` items in the order of `key`, after `skip` others. Sorting all at once would block the event loop."""
    runs = []
    for start in range(0, len(items), TOPICS_MAX):
        runs.append(sorted(items[start : start + TOPICS_MAX], key=key, reverse=is_descending))
        yield
    ordered = heapq.merge(*runs, key=key, reverse=is_descending)
    for _ in islice(ordered, skip):
        yield
    return list(islice(ordered, TOPICS_MAX))


async def topic_details(visitor: Visitor, topic: TopicImage, reader: LogReader, slices: Slices) -> TopicDetails:
    return await slices.run(_topic_details(visitor, topic, await reader.read_with_rates([topic])))


def _topic_details(visitor: Visitor, topic: TopicImage, logs: PartitionLogs) -> Steps[TopicDetails]:
    summary = yield from _topic_row(visitor, topic, logs, topic_retention(visitor, topic.name))
    partitions = []
    for assigned in topic.partitions[:PARTITIONS_MAX]:
        log = logs.found.get((topic.name, assigned.partition))
        partitions.append(
            PartitionView(
                partition=assigned.partition,
                leader=None if assigned.leader == NO_LEADER else assigned.leader,
                replicas=assigned.replicas,
                in_sync=assigned.isr,
                start_offset=None if log is None else log.start_offset,
                end_offset=None if log is None else log.end_offset,
                size_bytes=log.size_bytes if log is not None and visitor.may(DESCRIBE_SIZES) else None,
            )
        )
        yield
    permissions = yield from _permissions_of_topic(visitor, topic.name)
    settings: list[SettingView] = []
    found = visitor.view.topic_settings(topic.name)
    for setting, default in [] if found is None else found.with_defaults():
        settings.append(SettingView(setting.name, setting.value, default.value, setting.source is ConfigSource.TOPIC))
        yield
    return TopicDetails(summary, partitions, settings, permissions, [*visitor.view.doubts(), *logs.notes])


def _permissions_of_topic(visitor: Visitor, name: str) -> Steps[list[str] | None]:
    """The ACLs about reading and writing the topic, as sentences.

    None if the cluster has no authorizer, or if the visitor may not describe the cluster."""
    if not visitor.view.has_authorizer or not visitor.may(DESCRIBE_CLUSTER):
        return None
    affecting = AclFilter(resource=Resource.TOPIC, pattern=MATCH, name=name)
    found = []
    for acl in visitor.view.whole(DESCRIBE_CLUSTER).acls:
        if acl.operation in READ_OR_WRITE and affecting.matches(acl):
            found.append(sentence_of(acl))
        yield
    return sorted(found)


def _topic_row(
    visitor: Visitor, topic: TopicImage, logs: PartitionLogs, retention: Retention | None = None
) -> Steps[TopicRow]:
    records = offline = under_replicated = 0
    sizes = []
    for assigned in topic.partitions:
        log = logs.found.get((topic.name, assigned.partition))
        sizes.append(None if log is None else log.size_bytes)
        records += 0 if log is None else max(0, log.end_offset - log.start_offset)
        offline += assigned.leader == NO_LEADER
        under_replicated += len(assigned.isr) < len(assigned.replicas)
        yield
    size_bytes = topic_size(sizes)
    return TopicRow(
        name=topic.name,
        partitions=len(topic.partitions),
        replicas=len(topic.partitions[0].replicas) if topic.partitions else 0,
        records=None if size_bytes is None else records,
        size_bytes=size_bytes if visitor.may(DESCRIBE_SIZES) else None,
        records_per_second=logs.records_per_second.get(topic.name),
        retention=retention,
        is_internal=topic.internal,
        offline_partitions=offline,
        under_replicated_partitions=under_replicated,
    )
