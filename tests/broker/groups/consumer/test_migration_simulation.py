"""Random consumers of both protocols in one group, which changes from one protocol to the other and back.

After every step:
- no partition is read by two living members;
- all committed offsets are still there;
- a group that has changed its protocol has the members that it had before;
- the log contains the whole state.

At the end, without faults, every partition has one reader, and the group has the protocol of its members.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

import pytest
from support.exhaustive import mostly_exhaustive
from support.groups import GroupWorld
from support.groups.classic_clients import ClassicClient
from support.groups.heartbeats import JOIN, HeartbeatClient
from support.groups.random_group import CLIENTS_MAX, GROUP, REPLAY_EVERY, RandomGroup

from millstream.broker.groups.classic.group import ClassicGroup, GroupState
from millstream.broker.groups.common.group import AssignedGroup
from millstream.broker.groups.consumer import classic_members, conversion
from millstream.broker.groups.consumer.group import ConsumerGroup
from millstream.protocol.errors import ErrorCode

SEEDS = 20
MUTANT_SEEDS_MAX = 100
STEPS = 120
PARTITIONS = 4
Client = ClassicClient | HeartbeatClient


class Scenario(RandomGroup):
    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.is_cooperative = self.random.random() < 0.5
        self.world = GroupWorld({"group.consumer.assignment.interval.ms": self.random.choice(("0", "1000"))})
        self.world.set_topic("orders", PARTITIONS)
        self.committed: dict[tuple[str, int], int] = {}

    def run(self) -> None:
        steps = (
            [self.proceed] * 16
            + [self.commit] * 3
            + [self.join_classic, self.join_consumer] * 2
            + [self.leave, self.leave, self.crash, self.pass_time, self.reload, self.refuse_append]
        )
        for step in range(STEPS):
            former_type, former_members = self.group_type(), self.known_clients()
            taken = self.random.choice(steps)
            taken()
            self.check_readers()
            if taken != self.pass_time and self.group_type() != former_type is not None:
                self.check_members(former_members)
            if step % REPLAY_EVERY == 0:
                self.check_log()
        self.settle()

    # --- steps -------------------------------------------------------------------------------------------------------

    def proceed(self) -> None:
        if (client := self.any_client()) is not None:
            self.step(client)

    def step(self, client: Client) -> None:
        self.drop_if_fenced(client, client.step() if isinstance(client, ClassicClient) else client.heartbeat())

    def commit(self) -> None:
        client = self.any_client()
        if client is None or not client.owned:
            return
        offset = len(self.committed) + sum(self.committed.values()) + 1
        generation = client.generation if isinstance(client, ClassicClient) else client.epoch
        partitions = client.partitions()
        asked = self.world.commit(
            offset, member_id=client.member_id, generation=generation, partitions=partitions, instance=client.instance
        )
        if asked.error is ErrorCode.NONE:
            self.committed.update({("orders", index): offset for index in partitions})

    def join_classic(self) -> None:
        self.join(ClassicClient(self.world, self.new_name(), "orders", is_cooperative=self.is_cooperative))

    def join_consumer(self) -> None:
        self.join(HeartbeatClient(self.world, self.new_name(), "orders"))

    def join(self, client: Client) -> None:
        if len(self.clients) < CLIENTS_MAX:
            client.instance = self.random.choice((None, None, "one", "two"))
            self.clients.append(client)
            self.step(client)

    def refuse_append(self) -> None:
        self.world.partition.refuse_with = ErrorCode.NOT_ENOUGH_REPLICAS
        self.random.choice((self.proceed, self.join_classic, self.join_consumer, self.leave))()
        self.world.partition.refuse_with = None

    # --- invariants --------------------------------------------------------------------------------------------------

    def group(self) -> ClassicGroup | ConsumerGroup:
        group = self.world.shard.groups[GROUP]
        assert isinstance(group, ClassicGroup | ConsumerGroup)
        return group

    def group_type(self) -> str | None:
        group = self.world.shard.groups.get(GROUP)
        return None if group is None else group.group_type

    def known_clients(self) -> set[int]:
        """The living clients that are members with a generation or an epoch."""
        members = self.group().members if GROUP in self.world.shard.groups else {}
        return {id(client) for client in self.clients if client.member_id in members and self.has_joined(client)}

    def has_joined(self, client: Client) -> bool:
        return client.generation > 0 if isinstance(client, ClassicClient) else client.epoch != JOIN

    def check_readers(self) -> None:
        known = self.known_clients()
        readers = Counter(
            partition for client in self.clients if id(client) in known for partition in client.owned | client.giving_up
        )
        assert all(count == 1 for count in readers.values()), "two members read a partition"

    def check_members(self, before: set[int]) -> None:
        """After the group has changed its protocol. A static member may have been replaced by another client."""
        lost = before - self.known_clients()
        for client in self.clients:
            if id(client) in lost:
                assert client.instance in self.group().static_members, f"member {client.member_id} was lost"

    def check_log(self) -> None:
        assert self.world.committed() == self.committed
        fresh = self.world.fresh_shard().groups.get(GROUP)
        assert (fresh is not None) == (GROUP in self.world.shard.groups)
        if fresh is None:
            return
        group = self.group()
        assert isinstance(fresh, type(group))
        if isinstance(group, ConsumerGroup) or group.state is GroupState.STABLE:
            assert fresh.members.keys() == group.members.keys()

    def settle(self) -> None:
        for _ in range(60):
            self.world.advance(2_000)
            for client in tuple(self.clients):
                self.step(client)
            self.check_readers()
        self.check_log()
        if self.clients:
            read = sorted(index for client in self.clients for index in client.partitions())
            assert read == list(range(PARTITIONS)), "a partition has no reader"
            is_classic = all(isinstance(client, ClassicClient) for client in self.clients)
            expected = "classic" if is_classic else "consumer"
            assert self.group_type() == expected, "the group does not have the protocol of its members"


def run(seed: int) -> None:
    scenario = Scenario(seed)
    try:
        scenario.run()
    finally:
        scenario.world.close()


@pytest.mark.parametrize("seed", mostly_exhaustive(range(SEEDS), by_default=4))
def test_group_with_both_protocols_keeps_its_invariants(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    if seed % 2:  # every group is large, so its assignments are computed in slices
        monkeypatch.setattr(AssignedGroup, "size_at_once", 0)
    run(seed)


# --- mutants ----------------------------------------------------------------------------------------------------------


def forget_partitions_when_members_are_converted(patch: pytest.MonkeyPatch) -> None:
    converted = conversion._FormerMember.converted
    patch.setattr(conversion._FormerMember, "converted", lambda self, held, epoch: converted(self, (), epoch))


def never_ask_classic_members_to_join_again(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(classic_members, "_must_join", lambda group, member: False)


def never_become_a_classic_group_again(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(conversion, "_can_downgrade", lambda group, settings: False)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("mutate", "broken_rule"),
    [
        (forget_partitions_when_members_are_converted, "two members read a partition"),
        (never_ask_classic_members_to_join_again, "a partition has no reader"),
        (never_become_a_classic_group_again, "the group does not have the protocol of its members"),
    ],
)
def test_simulation_detects_the_mutant(
    mutate: Callable[[pytest.MonkeyPatch], None], broken_rule: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    mutate(monkeypatch)
    for seed in range(MUTANT_SEEDS_MAX):
        try:
            run(seed)
        except AssertionError as error:
            if broken_rule in str(error):
                return
    pytest.fail(f"no seed of {MUTANT_SEEDS_MAX} failed as expected")
