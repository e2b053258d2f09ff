"""A group coordinator, requests to it, and control of its time."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any

from millstream.broker.config import BrokerConfig
from millstream.broker.config.group_configs import GroupConfigs
from millstream.broker.coordination import NO_TRANSACTION
from millstream.broker.event_loop.slices import Slices, finish
from millstream.broker.groups import GroupCoordinator
from millstream.broker.groups.classic.group import ClassicGroup
from millstream.broker.groups.shard import GroupShard
from millstream.broker.metadata import CONSUMER_OFFSETS, PartitionImage, TopicImage
from millstream.broker.network.request import Deferred, RequestContext, Session
from millstream.protocol import encode
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.committed_offsets import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetFetchRequestGroup,
)
from millstream.protocol.messages.consumer_protocol import ConsumerProtocolSubscription
from millstream.protocol.messages.groups import (
    HeartbeatRequest,
    JoinGroupRequest,
    JoinGroupRequestProtocol,
    LeaveGroupRequest,
    MemberIdentity,
    SyncGroupRequest,
    SyncGroupRequestAssignment,
)
from support.groups.loop import LoopClock, VirtualTimeLoop
from support.groups.memory_partition import MemoryPartition
from support.groups.share_states import MemoryShareStates

START_MS = 1_700_000_000_000
SESSION_MS = 10_000
REBALANCE_MS = 60_000


def subscription(*topics: str, version: int = 0) -> bytes:
    return version.to_bytes(2, "big") + encode(ConsumerProtocolSubscription(topics=list(topics)), version)


TOPIC_ID = b"\x01" * 16
RANGE = {"range": subscription("orders")}


@cache
def _config(settings: frozenset[tuple[str, str]]) -> BrokerConfig:
    return BrokerConfig.from_properties(dict(settings))


async def response_of(result: Any) -> Any:
    """Waits for the response, in whichever way a handler returns it."""
    if isinstance(result, Coroutine):
        result = await result
    if not isinstance(result, Deferred):
        return result
    response = asyncio.get_running_loop().create_future()
    result.deliver_to(lambda message: response.done() or response.set_result(message))
    return await response


class Asked:
    """A request that was sent, and its response."""

    def __init__(self, task: asyncio.Future[Any]) -> None:
        self._task = task

    @property
    def is_waiting(self) -> bool:
        return not self._task.done()

    @property
    def response(self) -> Any:
        assert self._task.done(), "the request has no response yet"
        return self._task.result()

    @property
    def error(self) -> ErrorCode:
        response = self.response
        if hasattr(response, "error_code"):
            return ErrorCode(response.error_code)
        return next(iter(response.values()))

    def disconnect(self) -> None:
        self._task.cancel()


class GroupWorld:
    def __init__(self, settings: Mapping[str, str] | None = None) -> None:
        self.loop = VirtualTimeLoop()
        self.clock = LoopClock(self.loop, START_MS)
        # Each step of long work takes 1 ms, so that other requests arrive in between.
        self.slices = Slices(self.loop, now_ms=itertools.count().__next__)
        self.settings = {"group.initial.rebalance.delay.ms": "0", **(settings or {})}
        # Settings that a group has changed, by group id.
        self.group_configs: dict[str, Mapping[str, str]] = {}
        self.partition = MemoryPartition(self.loop)
        self._ids = itertools.count(1)
        self.topics: Mapping[str, TopicImage] = {}
        self.share_states = MemoryShareStates()
        self.set_topic(CONSUMER_OFFSETS, 1)
        for name in ("orders", "payments", "unsubscribed"):
            self.set_topic(name, 4)
        self.coordinator = self._new_coordinator()

    def set_topic(self, name: str, partitions: int, topic_id: bytes = TOPIC_ID) -> None:
        """Create, replace or delete a topic. Like the image of a broker, the mapping is a new one after each change."""
        images = tuple(PartitionImage(index, (1,), (1,), 1) for index in range(partitions))
        topics = {**self.topics, name: TopicImage(name, topic_id, images)}
        self.topics = {name: topic for name, topic in topics.items() if topic.partitions}

    def _config_of(self) -> Callable[[], BrokerConfig]:
        config = _config(frozenset(self.settings.items()))
        return lambda: config

    def _configs_of(self, group_id: str) -> Mapping[str, str]:
        return self.group_configs.get(group_id, {})

    def _new_coordinator(self) -> GroupCoordinator:
        coordinator = GroupCoordinator(
            self._config_of(),
            clock=self.clock,
            loop=self.loop,
            slices=self.slices,
            topics=lambda: self.topics,
            share_states=lambda: self.share_states,
            configs_of=self._configs_of,
            fresh_id=lambda: f"id{next(self._ids)}",
        )
        coordinator.on_elected(self.partition, 0)
        self.loop.settle()
        return coordinator

    def close(self) -> None:
        self.coordinator.close()
        self.loop.settle()
        self.loop.close()

    def reload(self) -> None:
        """Replace the coordinator by a new one that loads the log, as after a move to another broker."""
        self.coordinator.close()
        self.partition = MemoryPartition(self.loop, log=self.partition.log)
        self.coordinator = self._new_coordinator()

    # --- time and state ----------------------------------------------------------------------------------------

    def advance(self, duration_ms: int) -> None:
        self.loop.advance(duration_ms)

    @property
    def shard(self) -> GroupShard:
        (shard,) = self.coordinator._runtime.shards()
        return shard

    def group(self, group_id: str = "g") -> ClassicGroup:
        group = self.shard.groups[group_id]
        assert isinstance(group, ClassicGroup)
        return group

    def fresh_shard(self) -> GroupShard:
        """The state that a new coordinator would load from the log."""
        config = self._config_of()
        shard = GroupShard(
            config, GroupConfigs(config, self._configs_of), lambda: self.topics, self.clock, lambda _: None
        )
        for record in self.partition.log.records():
            assert record.key is not None
            decoded = shard.decode(record.key, record.value)
            assert decoded is not None
            shard.replay(decoded, record.offset, NO_TRANSACTION)
        return shard

    # --- requests ----------------------------------------------------------------------------------------------

    def begin(self, result: Any) -> Asked:
        """Send a request. It is served together with those that follow, when the loop settles."""
        return Asked(self.loop.create_task(response_of(result)))

    def ask(self, result: Any) -> Asked:
        asked = self.begin(result)
        self.loop.settle()
        return asked

    def context(self, version: int, client: str = "c") -> RequestContext:
        return RequestContext(0, version, 1, Session("PLAINTEXT", "10.0.0.1", client))

    def join(
        self,
        member_id: str = "",
        *,
        group: str = "g",
        instance: str | None = None,
        protocols: Mapping[str, bytes] = RANGE,
        protocol_type: str = "consumer",
        version: int = 9,
        session_ms: int = SESSION_MS,
        rebalance_ms: int = REBALANCE_MS,
        client: str = "c",
    ) -> Asked:
        request = JoinGroupRequest(
            group_id=group,
            session_timeout_ms=session_ms,
            rebalance_timeout_ms=rebalance_ms,
            member_id=member_id,
            group_instance_id=instance,
            protocol_type=protocol_type,
            protocols=[JoinGroupRequestProtocol(name=name, metadata=data) for name, data in protocols.items()],
        )
        return self.ask(self.coordinator.classic.join(self.context(version, client), request))

    def sync(
        self,
        member_id: str,
        generation: int,
        assignments: Mapping[str, bytes] | None = None,
        *,
        group: str = "g",
        instance: str | None = None,
        protocol_type: str | None = None,
        protocol_name: str | None = None,
    ) -> Asked:
        request = SyncGroupRequest(
            group_id=group,
            generation_id=generation,
            member_id=member_id,
            group_instance_id=instance,
            protocol_type=protocol_type,
            protocol_name=protocol_name,
            assignments=[
                SyncGroupRequestAssignment(member_id=to, assignment=data) for to, data in (assignments or {}).items()
            ],
        )
        return self.ask(self.coordinator.classic.sync(request))

    def heartbeat(self, member_id: str, generation: int, *, group: str = "g", instance: str | None = None) -> ErrorCode:
        request = HeartbeatRequest(
            group_id=group, generation_id=generation, member_id=member_id, group_instance_id=instance
        )
        return self.ask(self.coordinator.classic.heartbeat(request)).error

    def leave(self, *members: str | MemberIdentity, group: str = "g") -> Asked:
        identities = [m if isinstance(m, MemberIdentity) else MemberIdentity(member_id=m) for m in members]
        return self.ask(self.coordinator.classic.leave(LeaveGroupRequest(group_id=group, members=identities)))

    def commit(
        self,
        offset: int,
        *,
        group: str = "g",
        member_id: str = "",
        generation: int = -1,
        instance: str | None = None,
        topic: str = "orders",
        topic_id: bytes = bytes(16),
        partitions: Sequence[int] = (0,),
        metadata: str | None = "",
        retention_ms: int = -1,
        commit_timestamp: int = -1,
        leader_epoch: int = -1,
        version: int = 9,
    ) -> Asked:
        request = OffsetCommitRequest(
            group_id=group,
            generation_id_or_member_epoch=generation,
            member_id=member_id,
            group_instance_id=instance,
            retention_time_ms=retention_ms,
            topics=[
                OffsetCommitRequestTopic(
                    name=topic,
                    topic_id=topic_id,
                    partitions=[
                        OffsetCommitRequestPartition(
                            partition_index=index,
                            committed_offset=offset,
                            committed_leader_epoch=leader_epoch,
                            commit_timestamp=commit_timestamp,
                            committed_metadata=metadata,
                        )
                        for index in partitions
                    ],
                )
            ],
        )
        return self.ask(self.commit_request(request, version))

    async def commit_request(self, request, version: int) -> Mapping[tuple[str, int], ErrorCode]:
        """Commits as if all partitions existed."""
        offsets = self.coordinator.offsets
        begin = offsets.begin_transactional_commit if hasattr(request, "transactional_id") else offsets.begin_commit
        commit = begin(request, version)
        finish(commit.read(lambda topic: (2**31, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)))
        finish(commit.append())
        topics = (await response_of(commit)).topics
        return {(topic.name, each.partition_index): each.error_code for topic in topics for each in topic.partitions}

    async def fetch_offsets(self, request: OffsetFetchRequestGroup, *, require_stable: bool = False):
        return await self.slices.run(self.coordinator.offsets.begin_fetch(request, require_stable=require_stable))

    def committed(self, group: str = "g") -> dict[tuple[str, int], int]:
        """All offsets of a group, as returned by OffsetFetch."""
        asked = self.ask(self.fetch_offsets(OffsetFetchRequestGroup(group_id=group, topics=None)))
        assert asked.error is ErrorCode.NONE
        return {
            (topic.name, partition.partition_index): partition.committed_offset
            for topic in asked.response.topics
            for partition in topic.partitions
        }

    def described(self, group: str = "g") -> Any:
        (described,) = self.ask(self.coordinator.administration.describe_groups([group])).response
        return described

    def state(self, group: str = "g") -> str:
        return str(self.described(group).group_state)

    # --- groups with members -----------------------------------------------------------------------------------

    def stable_group(self, count: int = 1, *, group: str = "g", **join: Any) -> list[Consumer]:
        """Create a stable group of `count` dynamic members. The first one is the leader."""
        consumers = [Consumer(self, group, join) for _ in range(count)]
        for consumer in consumers:
            consumer.join()
        self.settle_group(consumers)
        return consumers

    def settle_group(self, consumers: Sequence[Consumer]) -> None:
        """Let the consumers rejoin until all are in one generation, and then sync them."""
        for _ in range(5):
            self.advance(0)
            waiting = [consumer for consumer in consumers if consumer.joining is not None]
            for consumer in waiting:
                consumer.take_join()
            if len({consumer.generation for consumer in consumers}) == 1 and not any(c.joining for c in consumers):
                break
            for consumer in consumers:
                if consumer.joining is None:
                    consumer.join()
        assignments = {consumer.member_id: consumer.member_id.encode() for consumer in consumers}
        syncs = [
            self.sync(
                c.member_id,
                c.generation,
                assignments if c.leads else {},
                group=c.group,
                instance=c.options.get("instance"),
            )
            for c in consumers
        ]
        assert all(asked.error is ErrorCode.NONE for asked in syncs), [asked.error for asked in syncs]


@dataclass
class Consumer:
    """A client that follows the classic group protocol, one step at a time."""

    world: GroupWorld
    group: str
    options: dict[str, Any]
    member_id: str = ""
    generation: int = -1
    leads: bool = False
    joining: Asked | None = None

    def join(self) -> None:
        asked = self.world.join(self.member_id, group=self.group, **self.options)
        if not asked.is_waiting and asked.error is ErrorCode.MEMBER_ID_REQUIRED:
            self.member_id = asked.response.member_id
            asked = self.world.join(self.member_id, group=self.group, **self.options)
        self.joining = asked

    def take_join(self) -> None:
        assert self.joining is not None
        if self.joining.is_waiting:
            return
        response, self.joining = self.joining.response, None
        assert response.error_code == ErrorCode.NONE, ErrorCode(response.error_code)
        self.member_id = response.member_id
        self.generation = response.generation_id
        self.leads = response.leader == response.member_id

    def heartbeat(self) -> ErrorCode:
        return self.world.heartbeat(self.member_id, self.generation, group=self.group)

    def commit(self, offset: int, **rest: Any) -> ErrorCode:
        asked = self.world.commit(
            offset, group=self.group, member_id=self.member_id, generation=self.generation, **rest
        )
        return asked.error
