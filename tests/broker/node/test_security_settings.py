"""Settings change which tokens and certificates a node accepts."""

from __future__ import annotations

import asyncio
import json
import ssl
import time
from contextlib import closing, suppress

import pytest
import trustme
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm
from support.network.served import until
from support.tokens import signed_token

from millstream.broker.config import BrokerConfig, ConfigError
from millstream.broker.node.token_keys import TokenKeySource
from millstream.broker.security.login import LoginFailed
from millstream.broker.security.tls import client_context, following_context, server_context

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
        source.keys.identify(signed_token(claims, KEY))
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
    server = server_context(settings).wrap_bio(there, back, server_side=True)
    for side in (client, server) * 3:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    return client.version()


def test_only_enabled_versions_of_tls_are_used(tmp_path):
    assert handshake(tmp_path, "node", {}) == "TLSv1.3"
    assert handshake(tmp_path, "node", {"ssl.enabled.protocols": "TLSv1.2"}) == "TLSv1.2"


def test_versions_before_tls_1_2_are_accepted_in_the_list_but_never_used(tmp_path):
    vendors = {"ssl.enabled.protocols": "TLSv1.2,TLSv1.1,TLSv1"}

    assert handshake(tmp_path, "node", vendors) == "TLSv1.2"
    assert client_context(settings_of(vendors)).minimum_version == ssl.TLSVersion.TLSv1_2
    with pytest.raises(ConfigError, match=r"needs TLSv1\.2 or TLSv1\.3"):
        client_context(settings_of({"ssl.enabled.protocols": "TLSv1.1,TLSv1"}))


def test_empty_list_of_tls_versions_means_the_default():
    context = client_context(settings_of({"ssl.enabled.protocols": ""}))

    assert (context.minimum_version, context.maximum_version) == (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3)


def test_certificate_of_another_host_is_accepted_only_without_identification(tmp_path):
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(tmp_path, "other", {})
    assert handshake(tmp_path, "other", {"ssl.endpoint.identification.algorithm": ""})


NEWER, GCM, CBC = "TLS_AES_256_GCM_SHA384", "ECDHE-ECDSA-AES256-GCM-SHA384", "ECDHE-ECDSA-AES128-SHA256"


def listener_with(tmp_path, suites):
    trustme.CA().issue_cert("node").private_key_and_cert_chain_pem.write_to_path(keys := str(tmp_path / "node.pem"))
    return server_context(settings_of({"ssl.keystore.location": keys, "ssl.cipher.suites": suites}))


def accepted_suites(listener, offered=(CBC, GCM, NEWER)):
    accepted = []
    for suite in offered:
        version = "TLSv1.3" if suite == NEWER else "TLSv1.2"
        context = client_context(
            settings_of(
                {
                    "ssl.cipher.suites": suite,
                    "ssl.enabled.protocols": version,
                    "ssl.truststore.certificates": trustme.CA().cert_pem.bytes().decode(),
                }
            )
        )
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
        client, server = context.wrap_bio(back, there), listener.wrap_bio(there, back, server_side=True)
        for side in (client, server) * 3:
            with suppress(ssl.SSLError):
                side.do_handshake()
        accepted += [suite] if server.version() else []
    return accepted


@pytest.mark.parametrize(
    ("suites", "accepted"),
    [
        ("", [CBC, GCM, NEWER]),
        (NEWER, [NEWER]),
        (f"{NEWER},TLS_EMPTY_RENEGOTIATION_INFO_SCSV", [NEWER]),
        (f"{NEWER},TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", [GCM, NEWER]),
        (f"{NEWER}:{GCM}", [GCM, NEWER]),
    ],
)
def test_listener_and_admin_port_accept_only_the_listed_suites_of_tls_1_2(tmp_path, suites, accepted):
    listeners = [listener_with(tmp_path, "")]
    admin_port = following_context(lambda: listeners[-1])
    listeners.append(listener_with(tmp_path, suites))

    assert accepted_suites(listeners[-1]) == accepted_suites(admin_port) == accepted


@pytest.mark.parametrize(("before", "after"), [(GCM, NEWER), (NEWER, GCM)])
def test_admin_port_accepts_the_first_client_after_a_change_of_the_versions(tmp_path, before, after):
    listeners = [listener_with(tmp_path, before)]
    admin_port = following_context(lambda: listeners[-1])
    assert accepted_suites(admin_port, [before]) == [before]

    listeners.append(listener_with(tmp_path, after))

    assert accepted_suites(admin_port, [after]) == [after]


@pytest.mark.parametrize(("suites", "versions"), [(NEWER, "TLSv1.2"), ("TLS_STRONG", "TLSv1.2,TLSv1.3")])
def test_list_without_a_usable_suite_is_refused(suites, versions):
    with pytest.raises(ConfigError, match="has no suite"):
        client_context(settings_of({"ssl.cipher.suites": suites, "ssl.enabled.protocols": versions}))


@pytest.mark.parametrize(("suites", "warns"), [(NEWER, True), (GCM, True), ("", False), ("DEFAULT@SECLEVEL=0", False)])
def test_start_warns_of_suites_that_cannot_be_turned_off(suites, warns):
    config = BrokerConfig.from_properties({"listeners": "SSL://127.0.0.1:0", "ssl.cipher.suites": suites})

    assert ("also accepts TLS_AES_128_GCM_SHA256" in "".join(config.warnings)) == warns
