"""Settings change which tokens and certificates a node accepts."""

from __future__ import annotations

import asyncio
import json
import ssl
import time
from contextlib import closing, suppress

import jwt
import pytest
import trustme
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm
from support.network.served import until

from millstream.broker.config import BrokerConfig
from millstream.broker.node.token_keys import TokenKeySource
from millstream.broker.security.login import LoginFailed
from millstream.broker.security.tls import client_context, server_context

KEY = ec.generate_private_key(ec.SECP256R1())


def settings_of(properties):
    return BrokerConfig.from_properties(properties).security_of("PLAINTEXT").settings


def publish(path, key):
    path.write_text(json.dumps({"keys": [ECAlgorithm.to_jwk(key.public_key(), as_dict=True) | {"kid": "one"}]}))


def key_source(path, properties):
    publish(path, KEY)
    settings = settings_of({"sasl.oauthbearer.jwks.endpoint.url": path.as_uri(), **properties})
    return closing(TokenKeySource(settings, loop=asyncio.get_running_loop()))


def accepts(source, **claims):
    claims = {"sub": "alice", "iat": 1, "exp": time.time() + 3600, **claims}
    try:
        source.keys.identify(jwt.encode(claims, KEY, "ES256", {"kid": "one"}))
    except LoginFailed:
        return False
    return True


@pytest.mark.parametrize(
    ("name", "value", "claims", "is_accepted"),
    [
        ("sasl.oauthbearer.expected.audience", "kafka", {"aud": "kafka"}, True),
        ("sasl.oauthbearer.allow.unverified.audience", "true", {"aud": "other"}, True),
        ("sasl.oauthbearer.expected.issuer", "ours", {"iss": "other"}, False),
        ("sasl.oauthbearer.sub.claim.name", "email", {}, False),
        ("sasl.oauthbearer.scope.claim.name", "scp", {"scp": 5}, False),
        ("sasl.oauthbearer.clock.skew.seconds", "200000", {"nbf": time.time() + 100_000}, True),
    ],
)
def test_setting_reverses_the_decision_about_a_token(tmp_path, name, value, claims, is_accepted):
    async def decide(properties):
        with key_source(tmp_path / "keys", properties) as source:
            return accepts(source, **claims)

    assert asyncio.run(decide({})) is not is_accepted
    assert asyncio.run(decide({name: value})) is is_accepted


@pytest.mark.exhaustive
def test_withdrawn_key_is_forgotten_at_the_next_refresh(tmp_path):
    async def scenario():
        with key_source(tmp_path / "keys", {"sasl.oauthbearer.jwks.endpoint.refresh.ms": "1000"}) as source:
            assert accepts(source)
            publish(tmp_path / "keys", ec.generate_private_key(ec.SECP256R1()))
            await until(lambda: not accepts(source))

    asyncio.run(scenario())


def handshake(tmp_path, host, properties):
    """Returns the TLS version between two nodes with these settings."""
    authority, keys, trusted = trustme.CA(), str(tmp_path / "node.pem"), str(tmp_path / "ca.pem")
    authority.issue_cert("node").private_key_and_cert_chain_pem.write_to_path(keys)
    authority.cert_pem.write_to_path(trusted)
    settings = settings_of({"ssl.keystore.location": keys, "ssl.truststore.location": trusted, **properties})
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = client_context(settings).wrap_bio(back, there, server_hostname=host)
    server = server_context(settings)[0].wrap_bio(there, back, server_side=True)
    for side in (client, server) * 3:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    return client.version()


def test_only_enabled_versions_of_tls_are_used(tmp_path):
    assert handshake(tmp_path, "node", {}) == "TLSv1.3"
    assert handshake(tmp_path, "node", {"ssl.enabled.protocols": "TLSv1.2"}) == "TLSv1.2"


def test_certificate_of_another_host_is_accepted_only_without_identification(tmp_path):
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(tmp_path, "other", {})
    assert handshake(tmp_path, "other", {"ssl.endpoint.identification.algorithm": ""})
