"""Random members of a consumer group, with lost responses, crashes, changed topics and a coordinator that moves.

After every step:
- a partition has at most one member, and no two living clients read it;
- no epoch falls, and the epochs of members, assignment and group are in this order;
- a stable group has its target assignment, and every subscribed partition is in it;
- the log contains the whole state.

At the end, without faults, the group becomes stable within a few heartbeats of each member.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import replace

import pytest
from support.exhaustive import mostly_exhaustive
from support.groups import GroupWorld
from support.groups.heartbeats import JOIN, REBALANCE_TIMEOUT_MS, HeartbeatClient
from support.groups.random_group import CLIENTS_MAX, GROUP, RandomGroup

from millstream.broker.groups.common.group import AssignedGroup
from millstream.broker.groups.common.reconciliation import ReconcilingGroupState
from millstream.broker.groups.consumer.group import ConsumerGroup

SEEDS = 60
TOPICS = ("a", "b", "c")
SUBSCRIPTIONS: tuple[tuple[tuple[str, ...], str | None], ...] = (
    (("a",), None),
    (("a", "b"), None),
    (("a", "b", "c"), None),
    ((), "[ab]"),
    (("c",), "a|b"),
)


class Scenario(RandomGroup):
    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        interval_ms = self.random.choice(("0", "1000"))
        self.world = GroupWorld({"group.consumer.assignment.interval.ms": interval_ms})
        for number, topic in enumerate(TOPICS):
            self.world.set_topic(topic, 3, bytes([number + 1]) * 16)

    def steps(self) -> list[Callable[[], None]]:
        return (
            [self.heartbeat] * 12
            + [self.heartbeat_together] * 2
            + [self.lose_response] * 2
            + [self.join, self.leave, self.crash, self.return_static, self.subscribe]
            + [self.change_topic, self.pass_time, self.reload, self.refuse_append]
        )

    # --- steps -------------------------------------------------------------------------------------------------------

    def heartbeat_together(self) -> None:
        """Heartbeats arrive while the coordinator computes an assignment for others."""
        clients = self.random.sample(self.clients, self.random.randint(0, len(self.clients)))
        sent = [(client, client.begin()) for client in clients]
        self.world.loop.settle()
        for client, asked in sent:
            self.drop_if_fenced(client, client.take(asked))

    def lose_response(self) -> None:
        """The client repeats its request with everything it knows, as after a time-out."""
        client = self.any_client()
        if client is None:
            return
        before = (client.epoch, client.owned)
        client.heartbeat()
        (client.epoch, client.owned), client.giving_up = before, frozenset()
        if client.epoch != JOIN:
            fields = {
                "owned": sorted(client.owned),
                "rebalance_timeout_ms": REBALANCE_TIMEOUT_MS,
                **subscription(client),
            }
            self.drop_if_fenced(client, client.heartbeat(**fields))

    def join(self) -> None:
        if len(self.clients) == CLIENTS_MAX:
            return
        topics, expression = self.random.choice(SUBSCRIPTIONS)
        instance = self.random.choice((None, None, "one", "two"))
        assignor = self.random.choice((None, None, "range"))
        client = HeartbeatClient(
            self.world, self.new_name(), *topics, expression=expression, instance=instance, assignor=assignor
        )
        self.clients.append(client)
        self.drop_if_fenced(client, client.heartbeat())

    def subscribe(self) -> None:
        client = self.any_client()
        if client is None or client.epoch == JOIN:
            return
        topics, client.expression = self.random.choice(SUBSCRIPTIONS)
        client.topics = list(topics)
        self.drop_if_fenced(client, client.heartbeat(**subscription(client)))

    def change_topic(self) -> None:
        """Add partitions, or delete the topic and create it again."""
        name = self.random.choice(TOPICS)
        topic = self.world.topics.get(name)
        if topic is None:
            self.world.set_topic(name, self.random.randint(1, 4), self.random.randbytes(16))
        elif self.random.random() < 0.3:
            self.world.set_topic(name, 0)
        else:
            self.world.set_topic(name, len(topic.partitions) + 1, topic.topic_id)

    # --- invariants --------------------------------------------------------------------------------------------------

    def group(self) -> ConsumerGroup | None:
        group = self.world.shard.groups.get(GROUP)
        assert group is None or isinstance(group, ConsumerGroup)
        return group

    def check(self) -> None:
        group = self.group()
        if group is None:
            return
        members = group.members.values()
        held = Counter(partition for member in members for partition in (*member.assigned, *member.revoking))
        assert all(count == 1 for count in held.values()), "a partition has two members"
        assert held.keys() == group.holders.keys()
        self.check_clients(group)
        self.check_epochs(group)
        if group.state is ReconcilingGroupState.STABLE:
            self.check_stable(group)

    def check_clients(self, group: ConsumerGroup) -> None:
        """A client whose session has expired may still read. It learns it from its next heartbeat."""
        readers = [client for client in self.clients if client.epoch != JOIN and client.member_id in group.members]
        read = Counter(partition for client in readers for partition in client.owned | client.giving_up)
        assert all(count == 1 for count in read.values()), "two clients read a partition"

    def check_stable(self, group: ConsumerGroup) -> None:
        assert {name: member.assigned.keys() for name, member in group.members.items()} == {
            name: group.targets.get(name, frozenset()) for name in group.members
        }
        if group.topics_seen is group.cluster_topics():
            names = {name for member in group.members.values() for name in group.topics_of(member.subscription)}
            topics = [group.cluster_topics()[name] for name in names if name in group.cluster_topics()]
            everything = {(topic.topic_id, index) for topic in topics for index in range(len(topic.partitions))}
            assert group.holders.keys() == everything, "a subscribed partition has no member"

    def replicated(self, group: ConsumerGroup) -> tuple[object, ...]:
        # After a tombstone, an unused default and a missing entry mean the same.
        targets = {name: target for name, target in group.targets.items() if target}
        members = {name: replace(member) for name, member in group.members.items()}
        epochs = (group.epoch, group.metadata_hash, group.assignment_epoch, group.assigned_ms)
        return epochs, members, targets, group.static_members, group.expressions, group.holders

    def settle(self) -> None:
        """Time passes until members that crashed are removed, while all others send heartbeats."""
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


def subscription(client: HeartbeatClient) -> dict[str, object]:
    return {"subscribed_topic_names": client.topics, "subscribed_topic_regex": client.expression or ""}


@pytest.mark.parametrize("seed", mostly_exhaustive(range(SEEDS), by_default=10))
def test_group_keeps_its_invariants(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    if seed % 2:  # every group is large, so its assignments are computed in slices
        monkeypatch.setattr(AssignedGroup, "size_at_once", 0)
    Scenario(seed).run()
