"""Random clients of one group. The simulations of the group protocols add their own steps and invariants."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any

from millstream.protocol.errors import ErrorCode
from support.groups.heartbeats import JOIN, LEAVE_FOR_NOW
from support.groups.world import GroupWorld

GROUP = "g"
STEPS = 100
# Replaying the log takes most of the time.
REPLAY_EVERY = 10
CLIENTS_MAX = 5
_FENCED = (ErrorCode.FENCED_INSTANCE_ID, ErrorCode.UNRELEASED_INSTANCE_ID)


class RandomGroup:
    """A subclass creates `world`, and defines `steps`, `check`, `replicated` and `settle`."""

    world: GroupWorld

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.clients: list[Any] = []
        # The highest epoch of each member.
        self.epochs: dict[str, int] = {}
        self._names = 0

    def steps(self) -> list[Callable[[], None]]:
        """One of these is chosen each time. Frequent ones are in the list several times."""
        raise NotImplementedError

    def check(self) -> None:
        """Check the invariants that hold after every step."""
        raise NotImplementedError

    def replicated(self, group: Any) -> object:
        """The state that a replay of the log must restore."""
        raise NotImplementedError

    def settle(self) -> None:
        """Run without faults, and check the final state."""
        raise NotImplementedError

    def run(self) -> None:
        try:
            steps = self.steps()
            for number in range(STEPS):
                self.random.choice(steps)()
                self.check()
                if number % REPLAY_EVERY == 0:
                    self.check_replay()
            self.settle()
        finally:
            self.world.close()

    def check_replay(self) -> None:
        copy, group = self.world.fresh_shard().groups.get(GROUP), self.world.shard.groups.get(GROUP)
        assert type(copy) is type(group)
        if group is not None:
            assert self.replicated(copy) == self.replicated(group)

    def check_epochs(self, group: Any) -> None:
        assert group.assignment_epoch <= group.epoch
        for member_id, member in group.members.items():
            assert member.epoch <= group.assignment_epoch
            if member.epoch > JOIN:
                assert member.epoch >= self.epochs.get(member_id, 0), "the epoch of a member fell"
                self.epochs[member_id] = member.epoch

    # --- steps -------------------------------------------------------------------------------------------------------

    def any_client(self) -> Any:
        return self.random.choice(self.clients) if self.clients else None

    def new_name(self) -> str:
        self._names += 1
        return f"m{self._names}"

    def heartbeat(self) -> None:
        client = self.any_client()
        if client is not None:
            self.drop_if_fenced(client, client.heartbeat())

    def drop_if_fenced(self, client: Any, code: ErrorCode) -> None:
        if code in _FENCED:
            self.clients.remove(client)

    def leave(self) -> None:
        client = self.any_client()
        if client is not None:
            client.leave()
            self.clients.remove(client)

    def crash(self) -> None:
        client = self.any_client()
        if client is not None:
            self.clients.remove(client)

    def return_static(self) -> None:
        client = self.any_client()
        if client is None or client.instance is None or client.leave(LEAVE_FOR_NOW):
            return
        if self.random.random() < 0.5:
            client.member_id = self.new_name()
        self.drop_if_fenced(client, client.heartbeat())

    def pass_time(self) -> None:
        self.world.advance(self.random.choice((100, 2_000, 20_000, 50_000)))

    def reload(self) -> None:
        """The coordinator moves."""
        if self.random.random() < 0.3:
            self.world.partition.log.compact()
        self.world.reload()

    def refuse_append(self) -> None:
        self.world.partition.refuse_with = ErrorCode.NOT_ENOUGH_REPLICAS
        self.heartbeat()
        self.world.partition.refuse_with = None
