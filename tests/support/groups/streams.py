"""A Kafka Streams application in the group protocol of KIP-1071, one heartbeat at a time."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from millstream.broker.groups.streams.group import StreamsGroup
from millstream.broker.groups.streams.heartbeat import Answer
from millstream.broker.groups.streams.member import ACTIVE, STANDBY, WARMUP, AssignedTask, by_subtopology
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.streams_groups import (
    CopartitionGroup,
    Endpoint,
    StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
    Subtopology,
    TaskIds,
    TopicInfo,
    Topology,
)
from support.groups.world import GroupWorld
from support.processes.raw_client import RawClient

JOIN, LEAVE, LEAVE_FOR_NOW = 0, -1, -2
REBALANCE_TIMEOUT_MS = 60_000


def subtopology(
    subtopology_id: str,
    *sources: str,
    writes: Sequence[str] = (),
    repartition: Mapping[str, int] | None = None,
    changelogs: Sequence[str] = (),
    copartitioned: Sequence[tuple[Sequence[int], Sequence[int]]] = (),
) -> Subtopology:
    """`repartition` are the repartition topics it reads, with a fixed number of partitions or 0. `copartitioned` has
    positions in the sources, and in the repartition topics."""
    return Subtopology(
        subtopology_id=subtopology_id,
        source_topics=list(sources),
        source_topic_regex=[],
        state_changelog_topics=[TopicInfo(name=name, topic_configs=[]) for name in changelogs],
        repartition_sink_topics=list(writes),
        repartition_source_topics=[
            TopicInfo(name=name, partitions=count, topic_configs=[]) for name, count in (repartition or {}).items()
        ],
        copartition_groups=[
            CopartitionGroup(source_topics=list(first), source_topic_regex=[], repartition_source_topics=list(second))
            for first, second in copartitioned
        ],
    )


def topology(*subtopologies: Subtopology, epoch: int = 0) -> Topology:
    return Topology(epoch=epoch, subtopologies=list(subtopologies))


COPY = topology(subtopology("0", "orders"))
COUNT = topology(subtopology("0", "orders", changelogs=["count-changelog"]))


def streams_group(world: GroupWorld, group_id: str = "g") -> StreamsGroup:
    group = world.shard.groups[group_id]
    assert isinstance(group, StreamsGroup)
    return group


def task_ids(tasks: Iterable[AssignedTask], role: str) -> list[TaskIds]:
    return [TaskIds(subtopology_id=name, partitions=found) for name, found in by_subtopology(tasks, role).items()]


def send_heartbeat(
    world: GroupWorld,
    member_id: str,
    epoch: int,
    *,
    version: int = 1,
    owned: Iterable[AssignedTask] | None = None,
    **fields: Any,
) -> Answer:
    """Sends only what is given, as clients do after they have joined."""
    if owned is not None:
        tasks = tuple(owned)
        fields = {
            "active_tasks": task_ids(tasks, ACTIVE),
            "standby_tasks": task_ids(tasks, STANDBY),
            "warmup_tasks": task_ids(tasks, WARMUP),
            **fields,
        }
    request = StreamsGroupHeartbeatRequest(
        **{"group_id": "g", "member_id": member_id, "member_epoch": epoch, "endpoint_information_epoch": -1, **fields}
    )
    answer: Answer = world.ask(world.coordinator.streams.heartbeat(world.context(version), request)).response
    return answer


class StreamsClient:
    """Follows the protocol as a Java application does: it stops tasks first, and confirms what it has."""

    def __init__(
        self,
        world: GroupWorld,
        member_id: str,
        runs: Topology = COPY,
        *,
        process: str | None = None,
        instance: str | None = None,
        endpoint: Endpoint | None = None,
    ) -> None:
        self.world = world
        self.member_id = member_id
        self.runs = runs
        self.process = process or f"process of {member_id}"
        self.instance = instance
        self.endpoint = endpoint
        self.epoch = JOIN
        self.owned: frozenset[AssignedTask] = frozenset()
        # The client still runs these tasks. With its next heartbeat, it says that it has stopped.
        self.stopping: frozenset[AssignedTask] = frozenset()
        self.response = StreamsGroupHeartbeatResponse(status=[])
        self._must_report = False

    def heartbeat(self, *, creates_topics: bool = True, **fields: Any) -> ErrorCode:
        """Send what has changed, and take the new tasks. Joins the group if necessary."""
        self.stopping = frozenset()
        if self.epoch == JOIN:
            self.owned = frozenset()
            fields = {
                "owned": (),
                "rebalance_timeout_ms": REBALANCE_TIMEOUT_MS,
                "topology": self.runs,
                "process_id": self.process,
                "user_endpoint": self.endpoint,
                **fields,
            }
        elif self._must_report:
            fields = {"owned": self.owned, **fields}
        answer = send_heartbeat(self.world, self.member_id, self.epoch, instance_id=self.instance, **fields)
        if creates_topics:
            for topic, partitions in answer.missing:
                self.world.set_topic(topic.name, partitions)
        return self.take(answer.response)

    def take(self, response: StreamsGroupHeartbeatResponse) -> ErrorCode:
        self.response = response
        if response.error_code in (ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.UNKNOWN_MEMBER_ID):
            self.epoch, self.owned = JOIN, frozenset()
        elif not response.error_code:
            self.epoch = response.member_epoch
            self._must_report = response.active_tasks is not None
            if response.active_tasks is not None:
                assigned = frozenset(
                    (role, (each.subtopology_id, partition))
                    for role, tasks in (
                        (ACTIVE, response.active_tasks),
                        (STANDBY, response.standby_tasks),
                        (WARMUP, response.warmup_tasks),
                    )
                    for each in tasks or ()
                    for partition in each.partitions
                )
                self.owned, self.stopping = assigned, self.owned - assigned
        return ErrorCode(response.error_code)

    def leave(self, epoch: int = LEAVE) -> ErrorCode:
        answer = send_heartbeat(self.world, self.member_id, epoch, instance_id=self.instance)
        self.epoch, self.owned = JOIN, frozenset()
        return ErrorCode(answer.response.error_code)

    def tasks(self, role: str = ACTIVE) -> dict[str, list[int]]:
        return dict(by_subtopology(self.owned, role))

    @property
    def status(self) -> list[int]:
        return [each.status_code for each in self.response.status or ()]


def settle(*clients: StreamsClient, rounds: int = 4) -> None:
    for _ in range(rounds):
        for client in clients:
            assert client.heartbeat() is ErrorCode.NONE


def send_when_loaded(client: RawClient, request: StreamsGroupHeartbeatRequest) -> StreamsGroupHeartbeatResponse:
    """Send a heartbeat to a real broker, which may have become the coordinator just now."""
    while True:
        response: StreamsGroupHeartbeatResponse = client.call(request, version=1)
        if response.error_code not in (ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.NOT_COORDINATOR):
            return response
