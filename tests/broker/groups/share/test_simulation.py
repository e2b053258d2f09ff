"""Random members of a share group, on a coordinator that fails over, and with a share coordinator that fails.

After each step:
- epochs are in order (member, target assignment, group), and none of them falls;
- nobody has a partition without a share state;
- the group knows the topic of every share state, so that none is left behind when the group is deleted;
- the log, compacted or not, gives the same state.

After a quiet time, each subscribed partition has a member, and members have their target assignments.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Coroutine
from typing import Any

import pytest
from support.exhaustive import mostly_exhaustive
from support.groups import GroupWorld
from support.groups.random_group import CLIENTS_MAX, GROUP, RandomGroup
from support.groups.share_members import JOIN, ShareMember

from millstream.broker.groups.common.group import AssignedGroup
from millstream.broker.groups.share.group import ShareGroup
from millstream.protocol import TopicIdPartition
from millstream.protocol.errors import ErrorCode, KafkaError

SEEDS = 30
TOPICS = ("a", "b", "c")
SUBSCRIPTIONS = (("a",), ("a", "b"), ("a", "b", "c"), ("c",))


class Scenario(RandomGroup):
    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.world = GroupWorld({"group.share.assignment.interval.ms": self.random.choice(("0", "1000"))})
        for number, topic in enumerate(TOPICS):
            self.world.set_topic(topic, 3, bytes([number + 2]) * 16)

    def steps(self) -> list[Callable[[], None]]:
        return (
            [self.heartbeat] * 12
            + [self.join, self.leave, self.crash, self.subscribe, self.lose_response]
            + [self.change_topic, self.pass_time, self.reload, self.refuse_append, self.fail_share_coordinator]
            + [self.set_start_offsets, self.delete_offsets, self.delete_group]
        )

    # --- steps -------------------------------------------------------------------------------------------------------

    def lose_response(self) -> None:
        """The member repeats its request with everything it knows, as after a time-out."""
        member = self.any_client()
        if member is not None and member.epoch != JOIN:
            member.send()
            member.subscribe(*member.topics)

    def join(self) -> None:
        if len(self.clients) < CLIENTS_MAX:
            member = ShareMember(self.world, self.new_name(), *self.random.choice(SUBSCRIPTIONS))
            self.clients.append(member)
            member.heartbeat()

    def subscribe(self) -> None:
        member = self.any_client()
        if member is not None and member.epoch != JOIN:
            member.subscribe(*self.random.choice(SUBSCRIPTIONS))

    def change_topic(self) -> None:
        """Add partitions, or delete the topic and create it again."""
        name = self.random.choice(TOPICS)
        topic = self.world.topics.get(name)
        if topic is None:
            self.world.set_topic(name, self.random.randint(1, 4), self.random.randbytes(16))
        elif self.random.random() < 0.3:
            self.world.set_topic(name, 0)
            self.world.share_states.forget_topic(topic.topic_id)
        else:
            self.world.set_topic(name, len(topic.partitions) + 1, topic.topic_id)

    def fail_share_coordinator(self) -> None:
        self.world.share_states.error = ErrorCode.COORDINATOR_NOT_AVAILABLE
        self.random.choice((self.heartbeat, self.join, self.subscribe, self.set_start_offsets, self.delete_group))()
        self.world.share_states.error = ErrorCode.NONE

    def set_start_offsets(self) -> None:
        topic = self.world.topics.get(self.random.choice(TOPICS))
        if topic is not None:
            self.ask_for_change(self.world.coordinator.share.states.set_start_offsets(GROUP, {(topic.topic_id, 0): 7}))

    def delete_offsets(self) -> None:
        topic = self.world.topics.get(self.random.choice(TOPICS))
        if topic is not None:
            self.ask_for_change(self.world.coordinator.share.states.delete(GROUP, [topic.topic_id]))

    def ask_for_change(self, change: Coroutine[Any, Any, object]) -> None:
        """A group with members refuses the change."""
        assert not self.world.ask(_without_error(change)).is_waiting

    def delete_group(self) -> None:
        (result,) = self.world.ask(self.world.coordinator.administration.delete_groups([GROUP])).response
        if not result.error_code:
            assert self.group() is None
            assert not self.world.share_states.partitions_of(GROUP)
            self.epochs.clear()

    # --- invariants --------------------------------------------------------------------------------------------------

    def group(self) -> ShareGroup | None:
        group = self.world.shard.groups.get(GROUP)
        assert group is None or isinstance(group, ShareGroup)
        return group

    def check(self) -> None:
        group, existing = self.group(), self.world.share_states.partitions_of(GROUP)
        if group is None:
            assert not existing, "a share state was left behind"
            return
        topics = {topic.topic_id for topic in self.world.topics.values()}
        states = group.states
        assert {each for each in states.initialized if each[0] in topics} <= existing
        assert {topic_id for topic_id, _ in existing} <= states.names.keys(), "a share state is forgotten"
        assert group.assignment_epoch <= group.epoch
        for member_id, member in group.members.items():
            assert member.epoch <= group.assignment_epoch
            assert member.epoch >= self.epochs.get(member_id, 0), "the epoch of a member fell"
            self.epochs[member_id] = member.epoch
            assert {each for each in member.assigned if each[0] in topics} <= states.initialized

    def replicated(self, group: ShareGroup) -> tuple[object, ...]:
        # After a tombstone, an unused default and a missing entry mean the same.
        targets = {name: target for name, target in group.targets.items() if target}
        epochs = (group.epoch, group.metadata_hash, group.assignment_epoch, group.assigned_ms)
        states = (group.states.initializing, group.states.initialized, group.states.deleting)
        return epochs, group.members, targets, states

    def settle(self) -> None:
        """Time passes until members that crashed are removed, while all others send heartbeats."""
        for _ in range(30):
            self.world.advance(2_000)
            for member in self.clients:
                member.heartbeat()
            self.check()
        self.check_replay()
        group = self.group()
        if not self.clients:
            return
        assert group is not None
        assert {member.member_id: member.assigned for member in self.clients} == {
            name: member.assigned.keys() for name, member in group.members.items()
        }
        read = frozenset[TopicIdPartition]().union(*(member.assigned for member in self.clients))
        topics = [self.world.topics[name] for name in group.subscribed_topics() if name in self.world.topics]
        assert read == {(topic.topic_id, index) for topic in topics for index in range(len(topic.partitions))}


async def _without_error(change: Coroutine[Any, Any, object]) -> None:
    with contextlib.suppress(KafkaError):
        await change


@pytest.mark.parametrize("seed", mostly_exhaustive(range(SEEDS), by_default=6))
def test_group_keeps_its_invariants(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    if seed % 2:  # compute all assignments in slices, as for large groups
        monkeypatch.setattr(AssignedGroup, "size_at_once", 0)
    Scenario(seed).run()
