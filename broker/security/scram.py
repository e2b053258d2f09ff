"""SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802, RFC 7677): both sides of the exchange, and stored credentials.

    client                                  server
    n,,n=USER,r=NONCE             ->
                                  <-        r=NONCE+ITS_NONCE,s=SALT,i=ITERATIONS
    c=biws,r=BOTH_NONCES,p=PROOF  ->
                                  <-        v=SIGNATURE

As in Kafka, passwords are used as UTF-8 without SASLprep. Kafka's tools store them that way.

With a delegation token (KIP-48), a program logs in as the user who requested the token. The token's id is the user
name, and its HMAC in base64 is the password. The HMAC is derived from a secret that all nodes have, so it is never
stored.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import hmac
import secrets
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import lru_cache

from millstream.broker.security.login import LoginFailed

# Kafka's number of each mechanism in requests and records, and its hash function.
SCRAM_MECHANISMS = {"SCRAM-SHA-256": 1, "SCRAM-SHA-512": 2}
_HASHES = {"SCRAM-SHA-256": "sha256", "SCRAM-SHA-512": "sha512"}

ITERATIONS_MIN, ITERATIONS_MAX = 4096, 16384
# The most PBKDF2 iterations that a client accepts. With more, a hostile server could block it for minutes
# (CVE-2026-10143).
CLIENT_ITERATIONS_MAX = 100_000
# Longer messages are refused, because reading them blocks the event loop. Names and nonces are much shorter.
MESSAGE_BYTES_MAX = 8192
_TOKEN_EXTENSION = "tokenauth=true"
# The length of a salt, as in Kafka's tools. All salts have this length, so that it does not show whether the user
# exists.
SALT_BYTES = 26
SALTED_PASSWORDS_MAX = 16
# How many SCRAM credentials of delegation tokens are cached. Deriving one takes a few milliseconds.
CREDENTIALS_KEPT_MAX = 10_000


@dataclass(frozen=True, slots=True)
class ScramCredential:
    """What a server stores of a password. It is not enough to log in."""

    salt: bytes = field(repr=False)
    stored_key: bytes = field(repr=False)
    server_key: bytes = field(repr=False)
    iterations: int


def salt_password(mechanism: str, password: str, salt: bytes, iterations: int) -> bytes:
    """Derive the salted password with PBKDF2. This takes milliseconds by design."""
    return hashlib.pbkdf2_hmac(_HASHES[mechanism], password.encode(), salt, iterations)


# Cached, because a node logs in to other nodes with the same password at every connection.
_salt_own_password = lru_cache(maxsize=SALTED_PASSWORDS_MAX)(salt_password)


def credential_of(mechanism: str, salted_password: bytes, salt: bytes, iterations: int) -> ScramCredential:
    name = _HASHES[mechanism]
    client_key = hmac.digest(salted_password, b"Client Key", name)
    stored_key = hashlib.new(name, client_key).digest()
    return ScramCredential(salt, stored_key, hmac.digest(salted_password, b"Server Key", name), iterations)


@dataclass(frozen=True, slots=True)
class TokenLogin:
    """The login that a delegation token allows: its SCRAM credential, its user, and how long it is valid."""

    credential: ScramCredential
    user: str
    valid_ms: int


class ScramServer:
    """The server's side of one login.

    If the client sends `tokenauth=true`, `login_of_token` looks up its delegation token (KIP-48).
    `credential_of_user` returns None for an unknown user. The exchange then continues with invented values until it
    fails, so that a client cannot find out which users exist. `secret` makes the salt the same in every attempt, and
    `iterations` should be those of most users.
    """

    blocks = False

    def __init__(
        self,
        mechanism: str,
        credential_of_user: Callable[[str], ScramCredential | None],
        *,
        nonce: str,
        secret: bytes,
        iterations: int = ITERATIONS_MIN,
        login_of_token: Callable[[str], TokenLogin | None] = lambda token_id: None,
    ) -> None:
        self.mechanism = mechanism
        self.user = ""
        self.is_complete = False
        self.session_ms_max = 0
        self.uses_token = False
        self._login_of_token = login_of_token
        self._hash = _HASHES[mechanism]
        self._credential_of_user = credential_of_user
        self._nonce = nonce
        self._secret = secret
        self._iterations = iterations
        self._credential: ScramCredential | None = None
        self._token_id = ""
        self._client_nonce = ""
        self._client_first = ""
        self._server_first = ""
        self._header = ""

    def respond(self, token: bytes) -> bytes:
        assert not self.is_complete, "the login is complete"
        text = _text(token)
        return self._first(text) if self._credential is None else self._final(text)

    def _first(self, text: str) -> bytes:
        binding, _, rest = text.partition(",")
        authorization, _, self._client_first = rest.partition(",")
        if binding != "n":
            raise LoginFailed("the client asks for channel binding, which is not supported")
        fields = _fields(self._client_first)
        if list(fields)[:2] != ["n", "r"] or not fields["n"] or not fields["r"]:
            raise LoginFailed("the first SCRAM message is malformed")
        self.user = _unescape(fields["n"])
        if authorization not in ("", f"a={fields['n']}"):
            raise LoginFailed("the client wants to act as another user")
        self._header = f"{binding},{authorization},"
        self._client_nonce = fields["r"]
        self._nonce = self._client_nonce + self._nonce
        self._credential = self._find_credential() or self._invented()
        salt = base64.b64encode(self._credential.salt).decode()
        self._server_first = f"r={self._nonce},s={salt},i={self._credential.iterations}"
        return self._server_first.encode()

    def is_revoked(self) -> bool:
        """Whether the user or the token was deleted after the login."""
        if self.uses_token:
            return self._login_of_token(self._token_id) is None
        return self._credential_of_user(self.user) is None

    def _find_credential(self) -> ScramCredential | None:
        self.uses_token = _TOKEN_EXTENSION in self._client_first.split(",")
        if not self.uses_token:
            return self._credential_of_user(self.user)
        self._token_id = self.user
        login = self._login_of_token(self._token_id)
        if login is None:
            return None
        self.user, self.session_ms_max = login.user, login.valid_ms
        return login.credential

    def _invented(self) -> ScramCredential:
        salt = hmac.digest(self._secret, f"{self.mechanism} {self.user}".encode(), "sha512")[:SALT_BYTES]
        # The stored key is random, so that nobody has a password for it, not even those who know the secret.
        return ScramCredential(salt, secrets.token_bytes(64), b"", self._iterations)

    def _final(self, text: str) -> bytes:
        credential = self._credential
        assert credential is not None
        without_proof, separator, encoded_proof = text.rpartition(",p=")
        fields = _fields(without_proof)
        if not separator or list(fields)[:2] != ["c", "r"]:
            raise LoginFailed("the final SCRAM message is malformed")
        if _decode(fields["c"]) != self._header.encode():
            raise LoginFailed("the channel binding differs from the first message")
        # librdkafka before 2.6.1 repeats its own part in front. The proof still covers the server's whole nonce.
        if fields["r"] not in (self._nonce, self._client_nonce + self._nonce):
            raise LoginFailed("the nonce differs from the first message")
        signed = f"{self._client_first},{self._server_first},{without_proof}".encode()
        signature = hmac.digest(credential.stored_key, signed, self._hash)
        proof = _decode(encoded_proof)
        client_key = _xor(proof, signature) if len(proof) == len(signature) else b""
        if not hmac.compare_digest(hashlib.new(self._hash, client_key).digest(), credential.stored_key):
            known = None if self._credential_of_user(self.user) is None else self.user
            raise LoginFailed("the password is wrong, or the user does not exist", user=known)
        if self.is_revoked():
            raise LoginFailed("the user was deleted during the login")
        if not self.uses_token and self._credential_of_user(self.user) != credential:
            raise LoginFailed("the password was changed during the login")
        self.is_complete = True
        return b"v=" + base64.b64encode(hmac.digest(credential.server_key, signed, self._hash))


class ScramClient:
    """The client's side of one login. `extensions` is added to the first message, such as `,tokenauth=true`."""

    blocks = False

    def __init__(self, mechanism: str, user: str, password: str, *, nonce: str, extensions: str = "") -> None:
        self.mechanism = mechanism
        self.is_complete = False
        self._hash = _HASHES[mechanism]
        self._password = password
        self._nonce = nonce
        self._first = f"n={_escape(user)},r={nonce}{extensions}"
        self._expected = b""

    def first(self) -> bytes:
        return f"n,,{self._first}".encode()

    def respond(self, token: bytes) -> bytes:
        """The answer to the server's token, b"" after the last one. Raises LoginFailed if the server is not genuine."""
        if self._expected:
            if not hmac.compare_digest(token, self._expected):
                raise LoginFailed("the server does not know the password")
            self.is_complete = True
            return b""
        text = _text(token)
        fields = _fields(text)
        if list(fields)[:3] != ["r", "s", "i"] or not fields["i"].isdecimal():
            raise LoginFailed("the server's first SCRAM message is malformed")
        nonce, iterations = fields["r"], int(fields["i"])
        if not nonce.startswith(self._nonce) or nonce == self._nonce:
            raise LoginFailed("the server answers with another nonce")
        if not 1 <= iterations <= CLIENT_ITERATIONS_MAX:
            raise LoginFailed(f"the server asks for {iterations} iterations, more than {CLIENT_ITERATIONS_MAX}")
        salted = _salt_own_password(self.mechanism, self._password, _decode(fields["s"]), iterations)
        client_key = hmac.digest(salted, b"Client Key", self._hash)
        without_proof = f"c=biws,r={nonce}"
        signed = f"{self._first},{text},{without_proof}".encode()
        signature = hmac.digest(hashlib.new(self._hash, client_key).digest(), signed, self._hash)
        server_key = hmac.digest(salted, b"Server Key", self._hash)
        self._expected = b"v=" + base64.b64encode(hmac.digest(server_key, signed, self._hash))
        return f"{without_proof},p={base64.b64encode(_xor(client_key, signature)).decode()}".encode()


def _text(token: bytes) -> str:
    if len(token) > MESSAGE_BYTES_MAX:
        raise LoginFailed(f"a SCRAM message has {len(token)} bytes; the limit is {MESSAGE_BYTES_MAX}")
    try:
        return token.decode()
    except UnicodeDecodeError:
        raise LoginFailed("a SCRAM message is not UTF-8") from None


def _fields(text: str) -> dict[str, str]:
    """`a=x,b=y` as a mapping, in order. Malformed parts are left out."""
    return {part[0]: part[2:] for part in text.split(",") if part[1:2] == "="}


def _decode(text: str) -> bytes:
    try:
        return base64.b64decode(text, validate=True)
    except (binascii.Error, ValueError):
        raise LoginFailed("a SCRAM message has invalid base64") from None


def _escape(name: str) -> str:
    return name.replace("=", "=3D").replace(",", "=2C")


def _unescape(name: str) -> str:
    parts = name.split("=")
    if any(part[:2] not in ("2C", "3D") for part in parts[1:]):
        raise LoginFailed("the user name has an invalid escape")
    return parts[0] + "".join([(("," if part[:2] == "2C" else "=") + part[2:]) for part in parts[1:]])


def _xor(one: bytes, other: bytes) -> bytes:
    return bytes([a ^ b for a, b in zip(one, other, strict=True)])


@dataclass(frozen=True, slots=True)
class DelegationToken:
    """A delegation token. `owner`, `requester` and `renewers` are principals, such as `User:alice`."""

    token_id: str
    owner: str
    requester: str
    renewers: tuple[str, ...]
    issued_ms: int
    expires_ms: int
    max_ms: int


def token_hmac(secret: str, token_id: str) -> bytes:
    return hmac.digest(secret.encode(), token_id.encode(), "sha512")


class TokenLogins:
    """Derives and caches the SCRAM credentials of the cluster's delegation tokens."""

    def __init__(
        self, secret: str, tokens: Callable[[], Mapping[str, DelegationToken]], now_ms: Callable[[], int]
    ) -> None:
        self._secret = secret
        self._tokens = tokens
        self._now_ms = now_ms
        self._credentials: dict[tuple[str, str], ScramCredential] = {}

    def find(self, mechanism: str, token_id: str) -> TokenLogin | None:
        """The login of a delegation token. None if there is no such token, or if it has expired."""
        token, now_ms = self._tokens().get(token_id), self._now_ms()
        if token is None or token.expires_ms <= now_ms:
            return None
        key = mechanism, token_id
        credential = self._credentials.get(key)
        if credential is None:
            password = base64.b64encode(token_hmac(self._secret, token_id)).decode()
            # Any salt will do, because the password is not guessable. This one is the same on all nodes.
            salt = hmac.digest(self._secret.encode(), b"salt of " + token_id.encode(), "sha256")
            salted = salt_password(mechanism, password, salt, ITERATIONS_MIN)
            credential = credential_of(mechanism, salted, salt, ITERATIONS_MIN)
            if len(self._credentials) >= CREDENTIALS_KEPT_MAX:
                self._credentials.clear()
            self._credentials[key] = credential
        return TokenLogin(credential, token.owner.partition(":")[2], token.expires_ms - now_ms)
