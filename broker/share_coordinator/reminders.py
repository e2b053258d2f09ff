"""Reminds the leaders of partitions of the share groups that read them.

A leader loads the state of a group for its first member. Without reminders, it would not know a group without members
after a restart or a failover. It must still write the group's dead letters, and report its deleted jobs.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Mapping, Sequence
from typing import Any, NamedTuple, TypeAlias

from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.metadata import MetadataPublisher
from millstream.broker.network import PeerConnection, PeerUnreachable
from millstream.broker.share_coordinator.records import SharePartitionId
from millstream.protocol import TopicIdPartition
from millstream.protocol.messages import share_groups as messages

VERSION = 1
TIMEOUT_MS = 5_000
# How often to check for new share partitions and new leaders.
CHECK_S = 1.0
# After this many checks, all partition leaders are reminded again, because a leader forgets a share group if it gets no
# reminders about it.
CHECKS_PER_REMINDER = 30
PARTITIONS_PER_REQUEST = 500

ByGroup: TypeAlias = Mapping[str, Collection[TopicIdPartition]]


class _Leader(NamedTuple):
    """The broker that leads a partition.

    `broker_epoch` changes when the broker restarts. It then counts as a new leader, and is reminded again."""

    node_id: int
    broker_epoch: int


class Reminders:
    """Reminds partition leaders of the share groups that read their partitions.

    For partitions that this node leads, `write(group, partitions)` writes the pending dead letters, and `watch(group,
    partitions)` starts watching for deleted jobs. `connect(node id, client id)` connects to another leader."""

    def __init__(
        self,
        *,
        node_id: int,
        publisher: MetadataPublisher,
        connect: Callable[[int, str], PeerConnection],
        write: Callable[[str, Collection[TopicIdPartition]], Awaitable[None]],
        watch: Callable[[str, Collection[TopicIdPartition]], None],
        loop: asyncio.AbstractEventLoop,
        slices: Slices,
    ) -> None:
        self._node_id = node_id
        self._publisher = publisher
        self._connect = connect
        self._write = write
        self._watch = watch
        self._loop = loop
        self._slices = slices
        self._sending: set[asyncio.Task[None]] = set()
        # For each share partition: the leader that has confirmed that it watches the partition for deleted jobs.
        self._watched_by: dict[SharePartitionId, _Leader] = {}

    def close(self) -> None:
        for task in self._sending:
            task.cancel()

    def _begin(self, work: Coroutine[Any, Any, None], kind: TaskKind, name: str) -> None:
        start_task(work, kind, name=name, loop=self._loop, kept_in=self._sending)

    # --- dead letters ------------------------------------------------------------------------------------------

    def send(self, share_partitions: Sequence[SharePartitionId]) -> None:
        """Remind leaders to write dead letters. The share coordinator repeats this until they are written."""
        self._begin(self._send(share_partitions), TaskKind.ROUTINE, "remind-of-dead-letters")

    async def _send(self, share_partitions: Sequence[SharePartitionId]) -> None:
        for leader, some in (await self._slices.run(self._by_leader(share_partitions, {}))).items():
            if leader.node_id == self._node_id:
                for group_id, partitions in _by_group(some).items():
                    await self._write(group_id, partitions)
            else:
                await self._tell(leader.node_id, _by_group(some), messages.DEAD_LETTERS_TAG)

    # --- deleted jobs ------------------------------------------------------------------------------------------

    def keep_watched(self, stored: Callable[[], Sequence[Collection[SharePartitionId]]]) -> None:
        """Keep asking partition leaders to watch for deleted jobs, until `close`.

        `stored` returns the share partitions to watch."""
        self._begin(self._keep_watched(stored), TaskKind.VITAL, "remind-of-share-groups")

    async def _keep_watched(self, stored: Callable[[], Sequence[Collection[SharePartitionId]]]) -> None:
        while True:
            self._watched_by, image, counts = {}, None, None
            for _ in range(CHECKS_PER_REMINDER):
                await asyncio.sleep(CHECK_S)
                shards = stored()
                if image is self._publisher.image and counts == list(map(len, shards)):
                    continue
                image, counts = self._publisher.image, list(map(len, shards))
                share_partitions = [each for shard in shards for each in shard]
                new = await self._slices.run(self._by_leader(share_partitions, self._watched_by))
                if not all(await asyncio.gather(*(self._let_watch(*each) for each in new.items()))):
                    image = None  # This makes the next check send the unanswered reminders again.

    async def _let_watch(self, leader: _Leader, share_partitions: Sequence[SharePartitionId]) -> bool:
        """Ask a leader to watch these share partitions for deleted jobs. Returns whether the leader has answered."""
        for start in range(0, len(share_partitions), PARTITIONS_PER_REQUEST):
            some = share_partitions[start : start + PARTITIONS_PER_REQUEST]
            if leader.node_id == self._node_id:
                for group_id, partitions in _by_group(some).items():
                    self._watch(group_id, partitions)
                await asyncio.sleep(0)
            elif not await self._tell(leader.node_id, _by_group(some), messages.WATCH_TAG):
                return False
            self._watched_by.update(dict.fromkeys(some, leader))
        return True

    # --- sending -----------------------------------------------------------------------------------------------

    def _by_leader(
        self, share_partitions: Iterable[SharePartitionId], informed: Mapping[SharePartitionId, _Leader]
    ) -> Steps[dict[_Leader, list[SharePartitionId]]]:
        """Group share partitions by leader.

        Leaves out those without a leader, and those whose present leader is in `informed`."""
        by_leader: dict[_Leader, list[SharePartitionId]] = {}
        image = self._publisher.image
        for each in share_partitions:
            topic = image.topics_by_id.get(each.topic_id)
            if topic is not None and each.index < len(topic.partitions):
                broker = image.brokers.get(topic.partitions[each.index].leader)
                if broker and informed.get(each) != (leader := _Leader(broker.node_id, broker.broker_epoch)):
                    by_leader.setdefault(leader, []).append(each)
            yield
        return by_leader

    async def _tell(self, leader: int, by_group: ByGroup, tag: int) -> bool:
        """Send a reminder to another node. Returns whether the leader has accepted it."""
        names = self._publisher.image.topics_by_id
        request = messages.DescribeShareGroupOffsetsRequest(unknown_tagged_fields=[(tag, b"")])
        for group_id, partitions in by_group.items():
            topics = [
                messages.DescribeShareGroupOffsetsRequestTopic(topic_name=names[topic_id].name, partitions=[index])
                for topic_id, index in partitions
                if topic_id in names
            ]
            request.groups.append(messages.DescribeShareGroupOffsetsRequestGroup(group_id=group_id, topics=topics))
        peer = self._connect(leader, "dead-letters")
        try:
            response = await peer.send(
                request, messages.DescribeShareGroupOffsetsResponse, version=VERSION, timeout_ms=TIMEOUT_MS
            )
        except PeerUnreachable:
            return False  # The reminder is repeated later, when the partition may have a leader that can be reached.
        finally:
            peer.close()
        return not any(group.error_code for group in response.groups)


def _by_group(share_partitions: Iterable[SharePartitionId]) -> ByGroup:
    by_group: dict[str, list[TopicIdPartition]] = {}
    for each in share_partitions:
        by_group.setdefault(each.group_id, []).append((each.topic_id, each.index))
    return by_group
