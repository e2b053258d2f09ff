"""Delegation tokens: who may change them, when they expire, and their limits."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from support.clocks import ManualMachine
from support.processes.metadata_node import MetadataNode

from millstream.broker.config import BrokerConfig
from millstream.broker.controller import DelegationTokenManager
from millstream.broker.controller.delegation_tokens import RENEWERS_LENGTH_MAX
from millstream.broker.metadata import METADATA_VERSION, NEWEST_LEVEL, FeatureLevelRecord
from millstream.broker.metadata.records import DelegationTokenRecord
from millstream.broker.platform.clock import ExpiryClock
from millstream.broker.security import DelegationToken, token_hmac
from millstream.protocol.errors import ErrorCode, KafkaError

ALICE, BOB, CAROL = "User:alice", "User:bob", "User:carol"
SECRET = "of the cluster"
HOUR_MS = 3600_000
SETTINGS = {
    "delegation.token.secret.key": SECRET,
    "delegation.token.expiry.time.ms": str(HOUR_MS),
    "delegation.token.max.lifetime.ms": str(3 * HOUR_MS),
}


class World:
    """Its time only passes when a test changes `time_ms`."""

    def __init__(self, settings: dict[str, str]) -> None:
        self.time_ms = HOUR_MS
        self.node = MetadataNode()
        self.node.propose(FeatureLevelRecord(METADATA_VERSION, NEWEST_LEVEL))
        config = BrokerConfig.from_properties(settings)
        self.machine = ManualMachine(0, lambda: self.time_ms)
        self.clock = ExpiryClock(self.machine, self.machine.monotonic_ms)
        self.tokens = DelegationTokenManager(
            proposals=self.node.controller.proposals, config=lambda: config, clock=self.clock
        )

    def create(self, *renewers: str, requester: str = ALICE, max_lifetime_ms: int = -1) -> DelegationToken:
        created = self.tokens.create(
            owner=requester, requester=requester, renewers=renewers, max_lifetime_ms=max_lifetime_ms
        )
        return self.node.run(created)

    def renew(self, token: DelegationToken, principal: str = ALICE, period_ms: int = -1) -> int:
        return self.node.run(self.tokens.renew(principal, token_hmac(SECRET, token.token_id), period_ms))

    def expire(self, token: DelegationToken, principal: str = ALICE, period_ms: int = -1) -> int:
        return self.node.run(self.tokens.expire(principal, token_hmac(SECRET, token.token_id), period_ms))


@pytest.fixture
def world() -> Iterator[World]:
    world = World(SETTINGS)
    with world.node:
        yield world


def test_owner_and_renewers_extend_a_token_up_to_its_longest_life(world: World) -> None:
    token = world.create(BOB)
    assert token.expires_ms == 2 * HOUR_MS
    world.time_ms += HOUR_MS
    assert world.renew(token, BOB) == 3 * HOUR_MS
    assert world.renew(token, period_ms=10 * HOUR_MS) == 4 * HOUR_MS
    assert world.expire(token, period_ms=10) == 2 * HOUR_MS + 10
    with pytest.raises(KafkaError) as refused:
        world.renew(token, CAROL)
    assert refused.value.code is ErrorCode.DELEGATION_TOKEN_OWNER_MISMATCH


def test_expired_token_cannot_be_renewed_and_is_removed(world: World) -> None:
    token = world.create(max_lifetime_ms=1000)
    world.time_ms += 1001
    with pytest.raises(KafkaError) as refused:
        world.renew(token)
    assert refused.value.code is ErrorCode.DELEGATION_TOKEN_EXPIRED
    world.node.run(world.tokens.remove_expired())
    assert not world.node.image.delegation_tokens


def test_token_stays_valid_when_the_clock_of_the_controller_is_ahead(world: World) -> None:
    world.clock.compare_with([0, 0])
    token = world.create()
    world.machine.origin += 10 * HOUR_MS
    world.node.run(world.tokens.remove_expired())
    assert world.renew(token) == token.expires_ms


def test_token_is_removed_at_once_when_its_period_is_negative(world: World) -> None:
    token = world.create()
    world.expire(token)
    with pytest.raises(KafkaError) as refused:
        world.expire(token)
    assert refused.value.code is ErrorCode.DELEGATION_TOKEN_NOT_FOUND


def test_tokens_are_refused_without_a_secret() -> None:
    world = World({})
    with world.node, pytest.raises(KafkaError) as refused:
        world.create()
    assert refused.value.code is ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED


def test_user_without_permissions_cannot_fill_the_metadata_with_tokens(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("millstream.broker.controller.delegation_tokens.TOKENS_PER_USER_MAX", 2)
    for _ in range(2):
        world.create()
    with pytest.raises(KafkaError) as too_many:
        world.create()
    with pytest.raises(KafkaError) as too_long:
        world.create("x" * RENEWERS_LENGTH_MAX, "y", requester=BOB)
    assert {too_many.value.code, too_long.value.code} == {ErrorCode.POLICY_VIOLATION}
    world.create(requester=BOB)


def test_owner_can_remove_an_expired_token_but_not_give_it_more_time(world: World) -> None:
    token = world.create(max_lifetime_ms=1000)
    world.time_ms += 1001
    with pytest.raises(KafkaError) as refused:
        world.expire(token, period_ms=1)
    assert refused.value.code is ErrorCode.DELEGATION_TOKEN_EXPIRED

    world.expire(token)

    assert not world.node.image.delegation_tokens


def test_stored_times_beyond_the_protocol_are_read_as_the_latest_possible(world: World) -> None:
    world.node.propose(DelegationTokenRecord("old", ALICE, ALICE, [], 1, 2**63 + 1, 2**63 + 1))

    token = world.node.image.delegation_tokens["old"]

    assert token.expires_ms == token.max_ms == 2**63 - 1
