"""What a node logs about its state: the dump for `kill -USR1`, and warnings about topics.

Both contain counts, names and source locations, but no records and no settings. The length of every list is limited.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from types import CoroutineType
from typing import Any

from millstream.broker.config import BrokerConfig
from millstream.broker.config.definition import render
from millstream.broker.config.topic_configs import topic_value
from millstream.broker.groups import GroupCoordinator
from millstream.broker.metadata import RESOURCE_TOPIC, SCHEMAS, MetadataDelta, MetadataImage, name_some
from millstream.broker.metadata_log import RaftQuorum
from millstream.broker.network import Listener
from millstream.broker.partition import Partition, PartitionTable
from millstream.broker.text.state_topics import (
    STATE_OF,
    WATCHED_SETTINGS,
    StateChange,
    settings_warning,
    warn_of_change,
)
from millstream.wal import Journal

logger = logging.getLogger(__name__)

ENTRIES_MAX = 20
TOPICS_NAMED_MAX = 5


def describe_node(
    *,
    listeners: Sequence[Listener],
    partitions: PartitionTable,
    groups: GroupCoordinator,
    quorum: RaftQuorum,
    journal: Journal,
) -> str:
    """Return the text of the diagnostic dump: lines about listeners, partitions and so on, with indented details."""
    lines = [
        *_describe_connections(listeners),
        *_describe_partitions(partitions),
        *_describe_coordinators(groups),
        _describe_quorum(quorum),
        f"journal: next sequence {journal.next_sequence}, durable up to {journal.durable_sequence}, "
        f"{journal.size_bytes} bytes",
        *_describe_tasks(asyncio.all_tasks()),
    ]
    return "\n".join(lines)


def _describe_connections(listeners: Sequence[Listener]) -> Iterator[str]:
    for listener in listeners:
        connections = listener.connections
        waiting = [connection for connection in connections if connection.unanswered_requests]
        yield f"listener {listener.name}: {len(connections)} connections, {len(waiting)} with unanswered requests"
        yield from _limited(
            f"{each.session.client_host}: {each.unanswered_requests} unanswered requests" for each in waiting
        )


def _describe_partitions(partitions: PartitionTable) -> Iterator[str]:
    found = list(partitions)
    led = sum(partition.is_leader for partition in found)
    followed = sum(partition.following is not None for partition in found)
    yield f"partitions: {led} led, {followed} followed, {len(partitions.offline)} offline"
    yield f"produce requests waiting for the disk: {partitions.commit_waiter_count}"
    yield from _limited(filter(None, map(_describe_waiters, found)))


def _describe_waiters(partition: Partition) -> str:
    """A line about the requests that wait for the partition. Empty if there are none."""
    waiting = {"fetch requests": partition.readers.waiting_count}
    if partition.leading is not None:
        waiting["writes waiting for replicas"] = len(partition.leading.committed)
    text = ", ".join(f"{count} {what}" for what, count in waiting.items() if count)
    return text and f"{partition}: {text}"


def _describe_coordinators(groups: GroupCoordinator) -> Iterator[str]:
    states = groups.partition_states()
    yield f"group coordinators: {_counts(states.values())}; groups: {_counts(groups.group_states())}"
    yield from _limited(f"partition {index}: {state}" for index, state in states.items() if state != "active")


def _describe_quorum(quorum: RaftQuorum) -> str:
    status = quorum.status()
    return (
        f"quorum: {status.role.name.lower()}, leader {status.leader}, term {status.term}, last index "
        f"{status.last_index}, committed {status.committed}, applied {status.applied}"
    )


def _describe_tasks(tasks: Iterable[asyncio.Task[Any]]) -> Iterator[str]:
    waiting_at = Counter(map(_location, tasks))
    yield f"asyncio tasks: {waiting_at.total()}"
    yield from _limited(f"{count} {location}" for location, count in waiting_at.most_common())


def _location(task: asyncio.Task[Any]) -> str:
    """The name of a task, and the innermost line of Millstream's code at which it is suspended."""
    coroutine: Any = task.get_coro()
    name = task.get_name()
    if name.startswith("Task-"):  # asyncio's default name
        name = getattr(coroutine, "__qualname__", type(coroutine).__name__)
    line = ""
    while isinstance(coroutine, CoroutineType) and (frame := coroutine.cr_frame) is not None:
        module = frame.f_globals["__name__"]
        if module.startswith("millstream."):
            line = f", {module}:{frame.f_lineno}"
        coroutine = coroutine.cr_await
    return name + line


def _counts(states: Iterable[str]) -> str:
    return ", ".join(f"{count} {state}" for state, count in Counter(states).most_common()) or "none"


def _limited(entries: Iterable[str]) -> Iterator[str]:
    """Yield the first ENTRIES_MAX entries as indented lines, and then a line that counts the omitted ones."""
    more = 0
    for number, entry in enumerate(entries):
        if number < ENTRIES_MAX:
            yield f"  {entry}"
        else:
            more += 1
    if more:
        yield f"  and {more} more"


def warn_of_single_replicas(image: MetadataImage) -> None:
    """Warn of topics that have only one replica although the cluster has several machines.

    Often such a topic was created before the other machines joined."""
    if len(image.machines_of(image.brokers)) == 1:
        return
    names = [
        name
        for name, topic in image.topics_by_name.items()
        if any(len(partition.replicas) == 1 for partition in topic.partitions)
    ]
    if names:
        logger.warning(
            "topics with a single replica: %s. Their partitions are unavailable while their node is stopped. Add "
            "replicas with `millstream partitions move TOPIC --replicas 3 --execute`",
            name_some(sorted(names), TOPICS_NAMED_MAX),
        )


def warn_of_lost_state(config: BrokerConfig, delta: MetadataDelta, image: MetadataImage) -> None:
    """Warn if `delta` deletes an internal topic, or changes it in a way that harms its state."""

    def warn(warning: str) -> None:
        logger.warning("an internal topic was changed: %s", warning)

    for name in STATE_OF:
        if name == SCHEMAS and not config.schema_registry_enable:
            continue
        before, topic = delta.base.topics_by_name.get(name), image.topics_by_name.get(name)
        if topic is None:
            if before is not None:
                warn_of_change(name, StateChange.DELETE, warn)
            continue
        if len(topic.partitions) > (1 if before is None else len(before.partitions)):
            warn_of_change(name, StateChange.ADD_PARTITIONS, warn)
        if before is None or (RESOURCE_TOPIC, name) in delta.changed_configs:
            own = image.topic_configs(name)
            values = {key: render(topic_value(config, own, key)) or "" for key in WATCHED_SETTINGS}
            if warning := settings_warning(name, values):
                warn(warning)
