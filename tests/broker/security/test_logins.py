"""SASL exchanges without a network: PLAIN and SCRAM, with right, wrong and malformed messages."""

from __future__ import annotations

import base64
import hashlib
import hmac
from collections.abc import Callable
from contextlib import suppress

import pytest

from millstream.broker.security import DelegationToken, TokenLogins, token_hmac
from millstream.broker.security.login import LoginFailed, PlainClient, PlainServer
from millstream.broker.security.scram import (
    SALT_BYTES,
    SCRAM_MECHANISMS,
    ScramClient,
    ScramCredential,
    ScramServer,
    credential_of,
    salt_password,
)

MECHANISMS = pytest.mark.parametrize("mechanism", ["SCRAM-SHA-256", "SCRAM-SHA-512"])
ODD_NAME = "a,b=c ü"


def stored(mechanism: str, password: str, salt: bytes = b"salt", iterations: int = 4096) -> ScramCredential:
    return credential_of(mechanism, salt_password(mechanism, password, salt, iterations), salt, iterations)


def scram_server(
    mechanism: str, find: Callable[[str], ScramCredential | None], nonce: str = "of-server"
) -> ScramServer:
    return ScramServer(mechanism, find, nonce=nonce, secret=b"secret")


def test_scram_sha_256_matches_the_example_of_rfc_7677() -> None:
    salt = base64.b64decode("W22ZaJ0SNY7soEsUEjb6gQ==")
    server = scram_server(
        "SCRAM-SHA-256",
        lambda user: stored("SCRAM-SHA-256", "pencil", salt) if user == "user" else None,
        nonce="%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0",
    )
    client = ScramClient("SCRAM-SHA-256", "user", "pencil", nonce="rOprNGfwEbeRWgbNEkqO")

    first = server.respond(client.first())
    assert first == b"r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
    proof = client.respond(first)
    assert proof == (
        b"c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
    )
    final = server.respond(proof)
    assert final == b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="
    assert client.respond(final) == b""
    assert server.is_complete
    assert client.is_complete
    assert server.user == "user"


@MECHANISMS
def test_scram_login_succeeds_when_the_name_needs_escapes(mechanism: str) -> None:
    server = scram_server(mechanism, {ODD_NAME: stored(mechanism, "pässword")}.get)
    client = ScramClient(mechanism, ODD_NAME, "pässword", nonce="n")
    assert client.respond(server.respond(client.respond(server.respond(client.first())))) == b""
    assert server.user == ODD_NAME


@MECHANISMS
@pytest.mark.parametrize("user", ["alice", "nobody"])
def test_scram_login_fails_at_the_same_step_for_a_wrong_password_and_an_unknown_user(mechanism: str, user: str) -> None:
    users = {"alice": stored(mechanism, "right")}
    salts = set()
    for _ in range(2):
        server = scram_server(mechanism, users.get)
        client = ScramClient(mechanism, user, "wrong", nonce="n")
        first = server.respond(client.first())
        salts.add(first.split(b",")[1])
        with pytest.raises(LoginFailed, match="the password is wrong, or the user does not exist"):
            server.respond(client.respond(first))
    assert len(salts) == 1


def logs_in_with(final_nonce: str, password: str = "right") -> bool:
    """The client's nonce is C, and the server adds S. The proof fits `final_nonce`."""
    server = scram_server("SCRAM-SHA-256", lambda _: stored("SCRAM-SHA-256", "right"), nonce="S")
    first, final = b"n=alice,r=C", f"c=biws,r={final_nonce}".encode()
    signed = b",".join([first, server.respond(b"n,," + first), final])
    key = hmac.digest(salt_password("SCRAM-SHA-256", password, b"salt", 4096), b"Client Key", "sha256")
    signature = hmac.digest(hashlib.sha256(key).digest(), signed, "sha256")
    with suppress(LoginFailed):
        server.respond(final + b",p=" + base64.b64encode(bytes(a ^ b for a, b in zip(key, signature, strict=True))))
    return server.is_complete


def test_scram_accepts_the_nonce_of_older_librdkafka_and_no_other_form() -> None:
    nonces = ["CS", "CCS", "", "C", "S", "CC", "XCS", "CCCS", "CSCS", "CSC", "CCSX"]

    assert list(filter(logs_in_with, nonces)) == ["CS", "CCS"]
    assert not logs_in_with("CCS", "wrong")


def test_salt_does_not_show_whether_the_user_exists() -> None:
    salts = []
    for mechanism in SCRAM_MECHANISMS:
        first = scram_server(mechanism, lambda _: None).respond(ScramClient(mechanism, "x", "y", nonce="n").first())
        salts.append(base64.b64decode(first.split(b",")[1].removeprefix(b"s=")))
    # As for a real user: the length that all tools use, and another salt for each mechanism.
    assert [len(salt) for salt in salts] == [SALT_BYTES] * len(SCRAM_MECHANISMS)
    assert len(set(salts)) == len(SCRAM_MECHANISMS)


def test_client_logs_in_with_a_delegation_token() -> None:
    now_ms = 1000
    token = DelegationToken("id", "User:alice", "User:alice", (), issued_ms=0, expires_ms=5000, max_ms=9000)
    logins = TokenLogins("secret", lambda: {"id": token}, lambda: now_ms)

    def login() -> ScramServer:
        server = ScramServer(
            "SCRAM-SHA-256",
            lambda user: None,
            nonce="of-server",
            secret=b"secret",
            login_of_token=lambda token_id: logins.find("SCRAM-SHA-256", token_id),
        )
        password = base64.b64encode(token_hmac("secret", "id")).decode()
        client = ScramClient("SCRAM-SHA-256", "id", password, nonce="n", extensions=",tokenauth=true")
        server.respond(client.respond(server.respond(client.first())))
        return server

    server = login()
    assert (server.user, server.uses_token, server.session_ms_max) == ("alice", True, 4000)
    now_ms = 5000  # Kafka accepts an expired token until its hourly check
    with pytest.raises(LoginFailed):
        login()


def test_scram_login_fails_when_the_final_nonce_differs() -> None:
    """CVE-2024-56128."""
    server = scram_server("SCRAM-SHA-256", {"alice": stored("SCRAM-SHA-256", "x")}.get)
    client = ScramClient("SCRAM-SHA-256", "alice", "x", nonce="n")
    first = server.respond(client.first())
    with pytest.raises(LoginFailed, match="nonce"):
        server.respond(client.respond(first.replace(b"of-server", b"of-others")))


@pytest.mark.parametrize(
    "message",
    [
        b"",
        b"n,,",
        b"n,,n=alice",
        b"n,,n=,r=x",
        b"n,,n=a=b,r=x",
        b"n,a=bob,n=alice,r=x",
        b"p=tls-unique,,n=alice,r=x",
        b"y,,n=alice,r=x",
        b"\xff\xfe",
        b"n,,n=alice,r=" + b"x" * 10_000,
    ],
)
def test_first_scram_message_is_refused(message: bytes) -> None:
    with pytest.raises(LoginFailed):
        scram_server("SCRAM-SHA-256", {"alice": stored("SCRAM-SHA-256", "x")}.get).respond(message)


@pytest.mark.parametrize(
    "message", [b"", b"c=biws,r=nof-server", b"c=biws,r=nof-server,p=?", b"c=eSws,r=nof-server,p="]
)
def test_final_scram_message_is_refused(message: bytes) -> None:
    server = scram_server("SCRAM-SHA-256", {"alice": stored("SCRAM-SHA-256", "x")}.get)
    server.respond(b"n,,n=alice,r=n")
    with pytest.raises(LoginFailed):
        server.respond(message)


@pytest.mark.parametrize(
    "first", [b"r=n,s=c2FsdA==,i=4096", b"r=other,s=c2FsdA==,i=4096", b"r=nx,s=c2FsdA==,i=900000000"]
)
def test_scram_client_refuses_a_suspicious_server(first: bytes) -> None:
    """CVE-2026-10143: a huge number of iterations would block the client."""
    with pytest.raises(LoginFailed):
        ScramClient("SCRAM-SHA-256", "alice", "x", nonce="n").respond(first)


def test_plain_login_succeeds_with_the_right_password() -> None:
    server = PlainServer({ODD_NAME: "pässword"})
    assert server.respond(PlainClient(ODD_NAME, "pässword").first()) == b""
    assert (server.is_complete, server.user) == (True, ODD_NAME)


@pytest.mark.parametrize(
    "encoding_sent",
    [
        lambda text: text.encode(),
        # Java's clients read a UTF-8 file as ISO 8859-1.
        lambda text: text.encode().decode("latin-1").encode(),
        # librdkafka sends the bytes of an ISO 8859-1 file.
        lambda text: text.encode("latin-1"),
    ],
    ids=["typed", "java", "librdkafka"],
)
def test_plain_login_succeeds_whatever_the_encoding_of_the_clients_file(encoding_sent) -> None:
    server = PlainServer({ODD_NAME: "pässword"})
    server.respond(b"\0" + encoding_sent(ODD_NAME) + b"\0" + encoding_sent("pässword"))
    assert server.user == ODD_NAME


@pytest.mark.parametrize(
    "message",
    [
        b"\0alice\0wrong",
        b"\0nobody\0right",
        b"\0alice\0",
        b"\0\0right",
        b"alice\0right",
        b"\0alice\0right\0",
        b"bob\0alice\0right",
        b"\0alice\0\xff",
    ],
)
def test_plain_login_fails(message: bytes) -> None:
    """CVE-2017-12610 is the one with another authorization id."""
    server = PlainServer({"alice": "right", "bob": "x"})
    with pytest.raises(LoginFailed):
        server.respond(message)
    assert not server.is_complete
