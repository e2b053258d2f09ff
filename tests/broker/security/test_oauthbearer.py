"""OAUTHBEARER: which tokens are accepted."""

from __future__ import annotations

import base64
import gc
import hmac
import json
import time
from contextlib import suppress
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from jwt.algorithms import ECAlgorithm, RSAAlgorithm
from support.garbage import only_new_objects
from support.tokens import signed_token

from millstream.broker.security.login import LoginFailed
from millstream.broker.security.oauthbearer import MESSAGE_BYTES_MAX, OAuthServer, TokenKeys, TokenRules

KEY = ec.generate_private_key(ec.SECP256R1())
JWKS = json.dumps({"keys": [ECAlgorithm.to_jwk(KEY.public_key(), as_dict=True) | {"kid": "one"}]}).encode()

CLAIMS = json.dumps({"sub": "alice", "iat": 1, "exp": 4_000_000_000}).encode()


def token(*, key: Any = KEY, algorithm: str = "ES256", kid: str | None = "one", **claims: object) -> str:
    now = time.time()
    every = {"sub": "alice", "iat": now, "exp": now + 600, "aud": "kafka", "iss": "https://id", **claims}
    present = {name: value for name, value in every.items() if value is not None}
    return signed_token(present, key, algorithm=algorithm, kid=kid)


def keys(document: bytes = JWKS, **rules: Any) -> TokenKeys:
    loaded = TokenKeys(TokenRules(**(rules or {"any_audience": True})))
    loaded.load(document)
    return loaded


def first(text: str, authorization: str = "") -> bytes:
    return f"n,{authorization},\x01auth=Bearer {text}\x01\x01".encode()


@pytest.mark.parametrize("rules", [{"any_audience": True}, {"audience": ("other", "kafka")}])
def test_token_names_the_user(rules: dict[str, Any]) -> None:
    server = OAuthServer(keys(**rules).identify)
    expires = int(time.time()) + 600
    assert server.respond(first(token(exp=expires))) == b""
    assert (server.is_complete, server.user) == (True, "alice")
    assert int((expires - time.time()) * 1000) - 1 <= server.session_ms_max <= 600_000


@pytest.mark.parametrize(
    ("given", "rules"),
    [
        ({"exp": 1}, {}),
        ({"exp": None}, {}),
        ({"exp": "4000000000"}, {}),
        ({"iat": None}, {}),
        ({"iat": "yesterday"}, {}),
        ({"iat": int(time.time()) + 7200}, {}),
        ({"sub": None}, {}),
        ({"sub": ""}, {}),
        ({"sub": " "}, {}),
        ({"scope": 5}, {}),
        ({"aud": "other"}, {"audience": ("kafka",)}),
        ({"aud": None}, {"audience": ("kafka",)}),
        ({"iss": "https://other"}, {"issuer": "https://id", "any_audience": True}),
        ({"iss": "https://i"}, {"issuer": "https://id", "any_audience": True}),
        ({"iss": None}, {"issuer": "https://id", "any_audience": True}),
        ({"kid": "two"}, {}),
        ({"key": ec.generate_private_key(ec.SECP256R1())}, {}),
    ],
)
def test_token_is_refused(given: dict[str, Any], rules: dict[str, Any]) -> None:
    server = OAuthServer(keys(**rules).identify)
    assert server.respond(first(token(**given))) == b'{"status":"invalid_token"}'
    with pytest.raises(LoginFailed) as failure:
        server.respond(b"\x01")
    assert failure.value.message_for_client("OAUTHBEARER") == '{"status":"invalid_token"}'


def test_token_is_accepted_when_the_clock_of_its_provider_is_ahead() -> None:
    server = OAuthServer(keys(any_audience=True).identify)
    assert server.respond(first(token(iat=int(time.time()) + 300))) == b""


def test_token_can_be_valid_for_ever() -> None:
    server = OAuthServer(keys().identify)
    server.respond(first(token(exp=10**30)))
    assert server.is_complete
    assert server.session_ms_max < 2**63


def test_names_of_scheme_and_key_are_compared_as_kafka_does() -> None:
    """The scheme in any case, and a key without an id with every token."""
    described = ECAlgorithm.to_jwk(KEY.public_key(), as_dict=True)
    server = OAuthServer(keys(json.dumps({"keys": [described]}).encode()).identify)
    server.respond(first(token()).replace(b"Bearer", b"BEARER"))
    assert server.user == "alice"


def test_token_for_another_service_is_refused_when_no_audience_is_configured() -> None:
    rules = {"issuer": "https://id"}
    with pytest.raises(LoginFailed, match=r"issued for 'kafka'.* set sasl\.oauthbearer\.expected\.audience"):
        keys(**rules).identify(token())
    assert keys(**rules).identify(token(aud=None)).user == "alice"


RSA_KEY = rsa.generate_private_key(65537, 2048)


@pytest.mark.parametrize("kid", ["two", None])
@pytest.mark.parametrize(
    ("key", "algorithm"), [(KEY, "ES256"), (RSA_KEY, "RS256"), (RSA_KEY, "RS512"), (RSA_KEY, "PS256")]
)
def test_key_may_leave_out_its_algorithm_and_a_token_the_id_of_its_key(
    kid: str | None, key: Any, algorithm: str
) -> None:
    def described(public: Any, kind: Any, **fields: str) -> dict[str, Any]:
        return {**{name: value for name, value in kind.to_jwk(public, as_dict=True).items() if name != "alg"}, **fields}

    others = ec.generate_private_key(ec.SECP256R1()), rsa.generate_private_key(65537, 2048)
    document = [
        "not a key",
        described(others[0].public_key(), ECAlgorithm, kid="one"),
        described(others[1].public_key(), RSAAlgorithm, kid="one", use="sig"),
        described(RSA_KEY.public_key(), RSAAlgorithm, kid="for encryption", use="enc"),
        described(KEY.public_key(), ECAlgorithm, kid="two"),
        described(RSA_KEY.public_key(), RSAAlgorithm, kid="two"),
    ]
    loaded = keys(json.dumps({"keys": document}).encode())

    assert loaded.identify(token(key=key, algorithm=algorithm, kid=kid)).user == "alice"


def test_key_with_an_algorithm_verifies_no_other() -> None:
    described = RSAAlgorithm.to_jwk(RSA_KEY.public_key(), as_dict=True) | {"kid": "one", "alg": "RS256"}
    with pytest.raises(LoginFailed, match="unknown key"):
        keys(json.dumps({"keys": [described]}).encode()).identify(token(key=RSA_KEY, algorithm="PS256"))


def test_refused_token_leaves_no_reference_cycle() -> None:
    """The garbage collector runs rarely, and everybody can send tokens."""
    identify, message = keys().identify, first(token(exp=1))

    def refuse() -> None:
        server = OAuthServer(identify)
        server.respond(message)
        with suppress(LoginFailed):
            server.respond(b"\x01")

    def garbage() -> int:
        gc.collect()
        refuse()
        return gc.collect()

    with only_new_objects():
        # Other threads of the tests leave some at times.
        assert 0 in [garbage() for _ in range(5)]


def test_long_message_is_refused_without_checking_it() -> None:
    identify = keys().identify
    with pytest.raises(LoginFailed, match="the limit is"):
        OAuthServer(identify).respond(first("a" * MESSAGE_BYTES_MAX))


def test_token_without_a_real_signature_is_refused() -> None:
    """CVE-2026-33557: no signature, or one with the public key as the secret."""
    public = KEY.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    # PyJWT refuses to create this token.
    header, claims = (base64.urlsafe_b64encode(part).rstrip(b"=") for part in (b'{"alg":"HS256","kid":"one"}', CLAIMS))
    forged = header + b"." + claims
    signature = base64.urlsafe_b64encode(hmac.digest(public, forged, "sha256")).rstrip(b"=")
    unsigned = base64.urlsafe_b64encode(b'{"alg":"none","kid":"one"}').rstrip(b"=") + b"." + claims + b"."
    for text in (unsigned.decode(), (forged + b"." + signature).decode()):
        with pytest.raises(LoginFailed):
            keys().identify(text)


def test_unknown_key_asks_for_new_keys() -> None:
    asked = []
    unknown = TokenKeys(TokenRules(), lambda: asked.append(1))
    with pytest.raises(LoginFailed, match="unknown key"):
        unknown.identify(token())
    assert asked == [1]


@pytest.mark.parametrize("message", [b"", b"n,,", first("a b"), first(token()).replace(b"n,", b"y,", 1), b"\xff"])
def test_malformed_message_is_refused(message: bytes) -> None:
    with pytest.raises(LoginFailed):
        OAuthServer(keys().identify).respond(message)


def test_client_cannot_act_as_another_user() -> None:
    assert OAuthServer(keys().identify).respond(first(token(), "a=bob")) == b'{"status":"invalid_token"}'


@pytest.mark.parametrize(
    "document, reason",
    [
        (b"", "Expecting value"),
        (b"[]", "not a JWKS document"),
        (b"{}", "not a JWKS document: 'keys'"),
        (b'{"keys": []}', "no public key for signatures"),
        (b'{"keys": [{"kty": "oct", "k": "eA"}]}', "no public key for signatures"),
    ],
)
def test_document_without_keys_is_refused(document: bytes, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        keys().load(document)


@pytest.mark.parametrize("broken", [{"kty": "RSA", "n": "AA", "e": "AA"}, {"kty": "RSA", "n": None, "e": 1}])
def test_key_that_cannot_be_read_leaves_the_others_usable(broken):
    document = json.dumps({"keys": [broken, *json.loads(JWKS)["keys"]]}).encode()

    assert keys(document, issuer="https://id", any_audience=True).identify(token()).user == "alice"
