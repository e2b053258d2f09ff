"""Every certificate in a trust store is trusted, as in Java, also without its issuer."""

from __future__ import annotations

import ssl
from contextlib import suppress

import pytest
from support.network.certificates import Identity

from millstream.broker.config import BrokerConfig
from millstream.broker.security.tls import client_context, server_context

HANDSHAKE_STEPS = 3


def settings_of(own, trusted):
    properties = {
        "ssl.keystore.key": own.key_pem,
        "ssl.keystore.certificate.chain": own.pem,
        "ssl.truststore.certificates": "".join(each.pem for each in trusted),
        "ssl.client.auth": "required",
    }
    return BrokerConfig.from_properties(properties).security_of("SSL").settings


def connect(client, server, *, trusted):
    """A handshake in which both sides check each other. Raises SSLError."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    sides = [
        client_context(settings_of(client, trusted)).wrap_bio(to_client, to_server, server_hostname="localhost"),
        server_context(settings_of(server, trusted)).wrap_bio(to_server, to_client, server_side=True),
    ]
    for side in sides * HANDSHAKE_STEPS:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    assert all(side.getpeercert() for side in sides)


def test_nodes_trust_each_other_when_their_self_signed_certificates_have_the_same_name():
    nodes = [Identity() for _ in range(3)]

    for client, server in zip(nodes, [*nodes[1:], nodes[0]], strict=True):
        connect(client, server, trusted=nodes)


def test_intermediate_authority_is_enough_and_does_not_vouch_for_its_root():
    root = Identity("root", is_authority=True)
    intermediate = Identity("intermediate", root, is_authority=True)
    node = Identity(issuer=intermediate)

    connect(Identity(issuer=intermediate), node, trusted=[intermediate])
    with pytest.raises(ssl.SSLCertVerificationError):
        connect(Identity(issuer=root), node, trusted=[intermediate])


def test_certificate_is_refused_when_it_only_has_the_name_or_the_signature_of_a_trusted_node():
    node = Identity()

    for stranger in (Identity(), Identity("other", issuer=node)):
        with pytest.raises(ssl.SSLCertVerificationError):
            connect(stranger, node, trusted=[node])
