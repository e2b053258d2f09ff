"""Key stores with several keys."""

import ssl
import struct
from contextlib import suppress
from dataclasses import replace
from hashlib import sha1

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from support.network.certificates import CLIENT, SERVER, Identity

from millstream.broker.config.listener_security import security_of
from millstream.broker.security.tls import (
    client_context,
    following_context,
    server_context,
    used_certificates,
    with_stores_read,
)
from millstream.broker.security.tls_trials import Uses, changed_identity, failed_trial

ROOT = Identity("root", is_authority=True)
NODE = Identity("node", ROOT)
OTHERS = {
    "client": Identity("client", ROOT, uses=[CLIENT]),
    "expired": Identity("old", ROOT, days=(-9, -2)),
    "future": Identity("node", ROOT, days=(2, 900)),
    "renewed": Identity("node", ROOT, days=(-9, 2)),
    "elsewhere": Identity("other", ROOT, host="*.other.test", ip="127.0.0.2"),
}


def jks_entry(identity, password):
    secret, stream = password.encode("utf-16-be"), bytes(20)
    key = identity.key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
    while len(stream) < 20 + len(key):
        stream += sha1(secret + stream[-20:]).digest()
    hidden = (
        bytes(20) + bytes(byte ^ stream[20 + index] for index, byte in enumerate(key)) + sha1(secret + key).digest()
    )
    der = struct.pack(">5H", 0x3082, len(hidden) + 6, 0x3000, 0x0482, len(hidden)) + hidden
    return struct.pack(">IHQI", 1, 0, 0, len(der)) + der + struct.pack(">IHI", 1, 0, len(identity.der)) + identity.der


@pytest.fixture
def store_of(tmp_path):
    def write(*identities, locked=()):
        entries = [jks_entry(each, "another" if each in locked else "secret") for each in identities]
        (tmp_path / "keys").write_bytes(
            struct.pack(">III", 0xFEEDFEED, 2, len(entries)) + b"".join(entries) + bytes(20)
        )
        texts = {
            "ssl.keystore.location": str(tmp_path / "keys"),
            "ssl.key.password": "secret",
            "ssl.truststore.certificates": ROOT.pem,
            "ssl.client.auth": "required",
        }
        return with_stores_read(security_of("SSL", "SSL", texts).settings)

    return write


def presented(server, settings, host="localhost"):
    """The certificates of the server and of a client with these settings."""
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    sides = [client_context(settings).wrap_bio(down, up, server_hostname=host), server.wrap_bio(up, down, True)]
    for side in sides * 3:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    return [side.getpeercert(True) for side in sides]


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize("other", OTHERS)
def test_server_presents_the_key_that_fits_in_any_order(store_of, other, order):
    settings = store_of(*[NODE, OTHERS[other]][::order])

    for host in ("localhost", "127.0.0.1"):
        assert presented(server_context(settings, "127.0.0.1"), settings, host)[0] == NODE.der


def test_listener_and_http_port_present_the_key_for_the_requested_name(store_of):
    settings = store_of(OTHERS["elsewhere"], NODE)
    listener = server_context(settings, "localhost")

    for server in (listener, following_context(lambda: listener)):
        assert presented(server, settings, "a.other.test")[0] == OTHERS["elsewhere"].der


def test_node_can_change_to_one_key_for_each_side(store_of):
    server = Identity("node", ROOT, uses=[SERVER])
    former, new = store_of(NODE), store_of(OTHERS["client"], server)

    assert presented(server_context(new), new) == [server.der, OTHERS["client"].der]
    assert changed_identity(former, new) == failed_trial(former, new, Uses("localhost.", connects=True)) == ""
    assert "from a client" in failed_trial(former, store_of(server, OTHERS["expired"]), Uses(connects=True))


def test_untrusted_client_is_refused_with_a_chosen_key(store_of):
    server = server_context(store_of(NODE, OTHERS["elsewhere"]))

    with pytest.raises(ssl.SSLCertVerificationError):
        presented(server, store_of(Identity("stranger")))


def test_last_key_is_the_only_one_in_use_when_no_other_is_better(store_of):
    locked = OTHERS["elsewhere"]
    settings = store_of(locked, OTHERS["expired"], Identity("equal", ROOT, days=(-1, 900)), NODE, locked=[locked])

    assert [each.subject for each in used_certificates(settings) if each.is_presented] == ["CN=node"]


@pytest.mark.parametrize(("uses", "expected"), [([SERVER, CLIENT], ["CN=new"]), ([CLIENT], ["CN=new", "CN=old"])])
def test_expired_key_is_reported_unless_it_has_a_successor(store_of, uses, expected):
    settings = store_of(Identity("new", ROOT, uses=[SERVER]), Identity("old", ROOT, uses=uses, days=(-9, -2)))

    assert [each.subject for each in used_certificates(settings) if each.is_presented] == expected


@pytest.fixture(scope="module")
def of_rsa():
    return Identity("node", ROOT, key=rsa.generate_private_key(65537, 2048))


def only_for(key_type, settings):
    suite = f"TLS_ECDHE_{key_type}_WITH_AES_128_GCM_SHA256"
    return replace(settings, ssl_enabled_protocols=("TLSv1.2",), ssl_cipher_suites=(suite,))


@pytest.mark.parametrize("order", [1, -1])
def test_client_gets_the_type_of_key_that_it_supports(store_of, of_rsa, order):
    settings = store_of(*[NODE, of_rsa][::order])
    server = server_context(settings)

    assert presented(server, only_for("RSA", settings))[0] == of_rsa.der
    assert presented(server, only_for("ECDSA", settings))[0] == NODE.der


def test_key_that_the_cipher_suites_cannot_use_is_not_chosen(store_of, of_rsa):
    server = server_context(only_for("ECDSA", store_of(NODE, Identity("node", key=of_rsa.key))))

    assert presented(server, store_of(NODE))[0] == NODE.der


@pytest.mark.parametrize("other", [Identity("stranger"), OTHERS["expired"]], ids=["stranger", "expired"])
def test_curve_that_clients_may_refuse_does_not_displace_an_rsa_key(store_of, of_rsa, other):
    assert presented(server_context(store_of(other, of_rsa)), store_of(NODE))[0] == of_rsa.der


def test_curve_that_lacks_an_address_does_not_displace_an_rsa_key(store_of, of_rsa):
    server = server_context(store_of(Identity("node", ROOT, ip="127.0.0.2"), of_rsa), "localhost")

    assert presented(server, store_of(NODE), "127.0.0.1")[0] == of_rsa.der


@pytest.mark.parametrize("types", [("RSA", "ECDSA"), ("ECDSA", "RSA")])
def test_rsa_key_of_a_stranger_does_not_displace_a_curve_in_any_order_of_suites(store_of, of_rsa, types):
    suites = tuple(f"TLS_ECDHE_{each}_WITH_AES_128_GCM_SHA256" for each in types)
    settings = store_of(Identity("stranger", key=of_rsa.key), NODE)
    settings = replace(settings, ssl_enabled_protocols=("TLSv1.2",), ssl_cipher_suites=suites)

    assert presented(server_context(settings), store_of(NODE))[0] == NODE.der


def test_rsa_key_of_a_stranger_serves_clients_without_curves(store_of, of_rsa):
    stranger = Identity("stranger", key=of_rsa.key)
    client = replace(only_for("RSA", store_of(NODE)), ssl_truststore_certificates=stranger.pem)

    assert presented(server_context(store_of(stranger, NODE)), client)[0] == stranger.der
