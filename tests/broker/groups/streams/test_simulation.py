"""Random instances of an application, with lost responses, crashes, changed topics and a coordinator that moves.

After every step:
- a task is active in one member at most, no process has two copies of a task, and no two clients run the same task;
- no epoch falls, and the epochs of members, assignment and group are in this order;
- a stable group has its target assignment, and every task is in it;
- the log contains the whole state.

At the end, without faults, the group becomes stable within a few heartbeats of each member.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable

import pytest
from support.exhaustive import mostly_exhaustive
from support.groups import GroupWorld
from support.groups.random_group import CLIENTS_MAX, GROUP, RandomGroup
from support.groups.streams import (
    JOIN,
    REBALANCE_TIMEOUT_MS,
    StreamsClient,
    subtopology,
    topology,
)

from millstream.broker.groups.common.reconciliation import ReconcilingGroupState
from millstream.broker.groups.streams.group import StreamsGroup
from millstream.broker.groups.streams.member import ACTIVE, AssignedTask

SEEDS = 16
PROCESSES = ("p", "q", "r")
APPLICATION = topology(
    subtopology("0", "a", writes=["words"]),
    subtopology("1", "b", repartition={"words": 0}, changelogs=["counts"]),
)


class Scenario(RandomGroup):
    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        settings = {
            "group.streams.assignment.interval.ms": self.random.choice(("0", "1000")),
            "group.streams.initial.rebalance.delay.ms": self.random.choice(("0", "3000")),
        }
        self.world = GroupWorld(settings)
        for number, topic in enumerate(("a", "b")):
            self.world.set_topic(topic, 3, bytes([number + 1]) * 16)

    def steps(self) -> list[Callable[[], None]]:
        return (
            [self.heartbeat] * 12
            + [self.lose_response] * 2
            + [self.join, self.leave, self.crash, self.return_static, self.change_standbys]
            + [self.change_topic, self.pass_time, self.reload, self.refuse_append]
        )

    # --- steps -------------------------------------------------------------------------------------------------------

    def lose_response(self) -> None:
        """The client repeats its request with everything it knows, as after a time-out."""
        client = self.any_client()
        if client is None:
            return
        before = (client.epoch, client.owned)
        client.heartbeat()
        (client.epoch, client.owned), client.stopping = before, frozenset()
        if client.epoch != JOIN:
            code = client.heartbeat(owned=client.owned, rebalance_timeout_ms=REBALANCE_TIMEOUT_MS)
            self.drop_if_fenced(client, code)

    def join(self) -> None:
        if len(self.clients) == CLIENTS_MAX:
            return
        process = self.random.choice(PROCESSES)
        instance = self.random.choice((None, None, "one", "two"))
        client = StreamsClient(self.world, self.new_name(), APPLICATION, process=process, instance=instance)
        self.clients.append(client)
        self.drop_if_fenced(client, client.heartbeat())

    def change_standbys(self) -> None:
        self.world.group_configs[GROUP] = {"streams.num.standby.replicas": str(self.random.randint(0, 2))}

    def change_topic(self) -> None:
        """Add partitions, or delete a topic of the application and create it again."""
        name = self.random.choice(("a", "b", "words", "counts"))
        topic = self.world.topics.get(name)
        if topic is None:
            self.world.set_topic(name, 3, self.random.randbytes(16))
        elif name in ("words", "counts") or self.random.random() < 0.5:
            self.world.set_topic(name, 0)
        else:
            self.world.set_topic(name, len(topic.partitions) + 1, topic.topic_id)

    # --- invariants --------------------------------------------------------------------------------------------------

    def group(self) -> StreamsGroup | None:
        group = self.world.shard.groups.get(GROUP)
        assert group is None or isinstance(group, StreamsGroup)
        return group

    def check(self) -> None:
        group = self.group()
        if group is None:
            return
        members = group.members.values()
        check_copies((member.process_id, (*member.assigned, *member.revoking)) for member in members)
        running = [client for client in self.clients if client.epoch != JOIN and client.member_id in group.members]
        check_copies((client.process, client.owned | client.stopping) for client in running)
        self.check_epochs(group)
        if group.state is ReconcilingGroupState.STABLE:
            self.check_stable(group)

    def check_stable(self, group: StreamsGroup) -> None:
        held = {name: member.assigned.keys() for name, member in group.members.items()}
        assert held == {name: group.targets.get(name, frozenset()) for name in group.members}
        if group.topics_seen is group.cluster_topics():
            active = {task for tasks in held.values() for role, task in tasks if role == ACTIVE}
            counts = group.layout().task_counts
            assert active == {(name, index) for name, count in counts.items() for index in range(count)}

    def replicated(self, group: StreamsGroup) -> tuple[object, ...]:
        # After a tombstone, an unused default and a missing entry mean the same.
        targets = {name: target for name, target in group.targets.items() if target}
        epochs = (group.epoch, group.metadata_hash, group.assignment_epoch, group.assigned_ms)
        topologies = (group.topology, group.validated_topology_epoch, group.standby_replicas)
        return epochs, topologies, group.members, targets, group.static_members, group.holders

    def settle(self) -> None:
        """Time passes until members that crashed are removed, while all others send heartbeats."""
        counts = {name: len(topic.partitions) for name, topic in self.world.topics.items()}
        for name in ("words", "counts"):  # an administrator deletes internal topics that are too small
            self.world.set_topic(name, 0)
        for name in ("a", "b"):
            self.world.set_topic(name, counts.get(name, 3))
        for _ in range(60):
            self.world.advance(2_000)
            for client in tuple(self.clients):
                self.drop_if_fenced(client, client.heartbeat())
            self.check()
        self.check_replay()
        group = self.group()
        if self.clients:
            assert group is not None
            assert group.state is ReconcilingGroupState.STABLE
            assert {client.member_id: client.owned for client in self.clients} == {
                name: member.assigned.keys() for name, member in group.members.items()
            }


def check_copies(holders: Iterable[tuple[str, Iterable[AssignedTask]]]) -> None:
    """`holders` are process ids with the tasks of one of their members."""
    copies = [(process, role, task) for process, tasks in holders for role, task in tasks]
    active = Counter(task for _, role, task in copies if role == ACTIVE)
    assert all(count == 1 for count in active.values()), "a task is active in two members"
    in_process = Counter((process, task) for process, _, task in copies)
    assert all(count == 1 for count in in_process.values()), "a process has two copies of a task"


@pytest.mark.parametrize("seed", mostly_exhaustive(range(SEEDS), by_default=4))
def test_group_keeps_its_invariants(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    if seed % 2:
        monkeypatch.setattr(StreamsGroup, "size_at_once", 0)
    Scenario(seed).run()
