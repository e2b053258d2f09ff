"""Logins with delegation tokens, and the tokens that a user may see."""

from __future__ import annotations

import base64

import pytest
from support.processes.broker_process import StartBroker
from support.processes.ports import free_ports
from support.processes.raw_client import RawClient

from millstream.broker.security import ClientExchange, LoginFailed, PlainClient, ScramClient
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.delegation_tokens import (
    CreateDelegationTokenRequest,
    CreateDelegationTokenResponse,
    DescribeDelegationTokenRequest,
    ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest,
    TokenPrincipal,
)

FOR_EVER = 2**63 - 1
MECHANISM = "SCRAM-SHA-256"
PASSWORDS = "org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=a user_bob=b user_carol=c;"


def with_token(token: CreateDelegationTokenResponse) -> ClientExchange:
    password = base64.b64encode(token.hmac).decode()
    return ScramClient(MECHANISM, token.token_id, password, nonce="any", extensions=",tokenauth=true")


def visible(client: RawClient, *owners: str) -> int:
    """The number of tokens that a user sees."""
    wanted = [TokenPrincipal(principal_type="User", principal_name=name) for name in owners]
    return len(client.call(DescribeDelegationTokenRequest(owners=wanted or None), version=2).tokens)


def start(start_broker: StartBroker, settings: dict[str, str]) -> str:
    """Returns the address of the listener with logins."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    start_broker(
        {
            "listeners": f"SASL_PLAINTEXT://{address},PLAINTEXT://127.0.0.1:0",
            "inter.broker.listener.name": "PLAINTEXT",
            "sasl.enabled.mechanisms": f"PLAIN,{MECHANISM}",
            "listener.name.sasl_plaintext.plain.sasl.jaas.config": PASSWORDS,
            "delegation.token.secret.key": "of the cluster",
            **settings,
        }
    )
    return address


def test_token_logs_in_as_its_owner_but_cannot_create_others(start_broker: StartBroker) -> None:
    address = start(start_broker, {})
    alice, bob, carol = (RawClient(address) for _ in range(3))
    with alice, bob, carol:
        for client, user, password in ((alice, "alice", "a"), (bob, "bob", "b"), (carol, "carol", "c")):
            client.log_in(PlainClient(user, password))
        create = CreateDelegationTokenRequest(
            renewers=[TokenPrincipal(principal_type="User", principal_name="bob")], max_lifetime_ms=-1
        )
        token = alice.call(create, version=2)
        assert [visible(client) for client in (alice, bob, carol)] == [1, 1, 0]
        assert [visible(alice, owner) for owner in ("alice", "bob")] == [1, 0]

        with RawClient(address) as job:
            job.log_in(with_token(token))
            assert job.call(create, version=2).error_code == ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED

        bob.call(ExpireDelegationTokenRequest(hmac=token.hmac, expiry_time_period_ms=-1), version=2)
        with RawClient(address) as late, pytest.raises(LoginFailed):
            late.log_in(with_token(token))


def test_token_can_last_for_ever(start_broker: StartBroker) -> None:
    limits = ("delegation.token.max.lifetime.ms", "delegation.token.expiry.time.ms")
    address = start(start_broker, dict.fromkeys(limits, str(FOR_EVER)))
    with RawClient(address) as alice, RawClient(address) as job:
        alice.log_in(PlainClient("alice", "a"))

        token = alice.call(CreateDelegationTokenRequest(max_lifetime_ms=FOR_EVER), version=2)

        assert (token.expiry_timestamp_ms, token.max_timestamp_ms, visible(alice)) == (FOR_EVER, FOR_EVER, 1)
        renewed = alice.call(RenewDelegationTokenRequest(hmac=token.hmac, renew_period_ms=FOR_EVER), version=2)
        assert renewed.expiry_timestamp_ms == FOR_EVER
        job.log_in(with_token(token))
        assert job.call(DescribeDelegationTokenRequest(), version=2).error_code == (
            ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED
        )
