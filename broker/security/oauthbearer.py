"""OAUTHBEARER (RFC 7628, KIP-768): the client sends a signed token (JWT), and the server checks it with public keys.

    client   n,,^Aauth=Bearer TOKEN^A^A          (^A is the byte 1)
    server   nothing, or {"status":"invalid_token"}; the client then confirms the failure with ^A, and gets the
             same text as the error message

PyJWT is an optional dependency, so it is imported when keys are loaded and tokens checked.
"""

from __future__ import annotations

import contextlib
import json
import re
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from millstream.broker.security.login import LoginFailed

if TYPE_CHECKING:
    from jwt import PyJWK

# The accepted signature algorithms, by the type of the key, or by the curve of an elliptic key. All of them sign with a
# private key. HMAC is not accepted: its secret would be the public key, so anybody could forge a token.
_ALGORITHMS_OF = {
    "RSA": ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"),
    "P-256": ("ES256",),
    "P-384": ("ES384",),
    "P-521": ("ES512",),
    "OKP": ("EdDSA",),
}
ALGORITHMS = tuple(algorithm for each in _ALGORITHMS_OF.values() for algorithm in each)
# Longer messages are refused, because checking them blocks the event loop. Tokens have a few kilobytes.
MESSAGE_BYTES_MAX = 64 * 1024

_FIRST = re.compile(r"n,(?:a=([^,]*))?,\x01(?:[A-Za-z]+=[^\x01]*\x01)*\x01")
_TOKEN = re.compile(r"\x01auth=(?i:bearer) +([A-Za-z0-9\-_.~+/=]+)\x01")
_FAILURE = '{"status":"invalid_token"}'
# The most public keys that are tried on a token that does not name its signing key.
KEYS_TRIED_MAX = 16
VALID_MS_MAX = 2**62


@dataclass(frozen=True, slots=True)
class Identity:
    """Whom a token names, and how long it is valid."""

    user: str
    valid_ms: int


class OAuthServer:
    """The server's side of one login. `identify` checks a token, and raises LoginFailed."""

    mechanism = "OAUTHBEARER"
    blocks = False

    def __init__(self, identify: Callable[[str], Identity]) -> None:
        self.user = ""
        self.is_complete = False
        self.session_ms_max = 0
        self.uses_token = False
        self._identify = identify
        # Why the login failed. This is not the exception, which would keep everything in memory that its traceback
        # refers to.
        self._failure = ""

    def respond(self, token: bytes) -> bytes:
        if self._failure:
            raise LoginFailed(self._failure, answer=_FAILURE)
        if len(token) > MESSAGE_BYTES_MAX:
            raise LoginFailed(f"the OAUTHBEARER message has {len(token)} bytes; the limit is {MESSAGE_BYTES_MAX}")
        try:
            text = token.decode()
        except UnicodeDecodeError:
            raise LoginFailed("the OAUTHBEARER message is not UTF-8") from None
        message, found = _FIRST.fullmatch(text), _TOKEN.search(text)
        if message is None or found is None:
            raise LoginFailed("the OAUTHBEARER message is malformed")
        try:
            identity = self._identify(found[1])
            if message[1] not in (None, "", identity.user):
                raise LoginFailed("the client wants to act as another user")
        except LoginFailed as failure:
            self._failure = str(failure)
            return _FAILURE.encode()
        self.user, self.session_ms_max, self.is_complete = identity.user, max(identity.valid_ms, 1), True
        return b""


@dataclass(frozen=True, slots=True)
class TokenRules:
    """What a token must contain. An empty `issuer` is not checked.

    Without an `audience`, only tokens that name none are accepted, unless `any_audience`."""

    audience: tuple[str, ...] = ()
    any_audience: bool = False
    issuer: str = ""
    user_claim: str = "sub"
    scope_claim: str = "scope"
    skew_s: int = 30


class TokenKeys:
    """The public keys of an identity provider (a JWKS document).

    `on_unknown_key` is called if a token is signed with a key that is not there. The provider may have a new one."""

    def __init__(self, rules: TokenRules, on_unknown_key: Callable[[], None] = lambda: None) -> None:
        self._rules = rules
        self._on_unknown_key = on_unknown_key
        # The keys, by the algorithms that they can verify.
        self._keys: Mapping[str, Sequence[PyJWK]] = {}

    def load(self, document: bytes) -> None:
        """Replace the keys. Raises ValueError if the document has none that can be used."""
        try:
            described = json.loads(document)["keys"]
            keys = {algorithm: _keys_for(algorithm, described) for algorithm in ALGORITHMS}
        except RecursionError:
            raise ValueError("not a JWKS document: it is nested too deeply") from None
        except (AttributeError, KeyError, TypeError) as error:
            raise ValueError(f"not a JWKS document: {error}") from None
        if not any(keys.values()):
            raise ValueError("the document has no public key for signatures")
        self._keys = keys

    def identify(self, token: str) -> Identity:
        """Check a token, and return the user that it names. Raises LoginFailed."""
        import jwt

        rules = self._rules
        try:
            claims = self._verified_claims(token)
        except jwt.PyJWTError as error:
            raise LoginFailed(f"the token is not valid: {error}") from None
        if claims.get("aud") is not None and not rules.audience and not rules.any_audience:
            raise LoginFailed(
                f"the token was issued for {str(claims['aud'])[:100]!r}: if that is this cluster, set "
                "sasl.oauthbearer.expected.audience"
            )
        user = claims[rules.user_claim]
        if not isinstance(user, str) or not user.strip():
            raise LoginFailed(f"the token has no user in {rules.user_claim}")
        if not isinstance(claims.get(rules.scope_claim, ""), str | list):
            raise LoginFailed(f"the token has an invalid {rules.scope_claim}")
        for claim in ("exp", "iat"):
            if not isinstance(claims[claim], int | float):
                raise LoginFailed(f"the token has no number in {claim}")
        if claims["iat"] > claims["exp"]:
            raise LoginFailed("the token expired before it was issued")
        return Identity(user, min(int((claims["exp"] - time.time()) * 1000), VALID_MS_MAX))

    def _verified_claims(self, token: str) -> dict[str, Any]:
        """The claims of a token, after its signature was verified. Raises LoginFailed or PyJWTError."""
        import jwt

        header = jwt.get_unverified_header(token)
        algorithm, key_id = header.get("alg"), header.get("kid")
        if algorithm not in ALGORITHMS:
            raise LoginFailed(
                f"the token has the algorithm {str(algorithm)[:20]!r}, not one of {', '.join(ALGORITHMS)}"
            )
        keys = [key for key in self._keys.get(algorithm, ()) if key_id is None or key.key_id in (None, key_id)]
        for key in keys[:KEYS_TRIED_MAX]:
            with contextlib.suppress(jwt.InvalidSignatureError):
                return self._claims(token, key, algorithm)
        self._on_unknown_key()
        raise LoginFailed("the token is signed with an unknown key")

    def _claims(self, token: str, key: PyJWK, algorithm: str) -> dict[str, Any]:
        import jwt

        rules = self._rules
        return jwt.decode(
            token,
            key,
            algorithms=[algorithm],
            audience=list(rules.audience) or None,
            issuer=[rules.issuer] if rules.issuer else None,  # PyJWT 2.10.0 would accept any part of a text
            leeway=rules.skew_s,
            options={
                "require": ["exp", "iat", rules.user_claim],
                "verify_aud": bool(rules.audience),
                # As in Kafka, a provider's clock may be ahead.
                "verify_iat": False,
            },
        )


def _keys_for(algorithm: str, described: list[dict[str, Any]]) -> list[PyJWK]:
    """The keys that can verify signatures of this algorithm. A key may leave out its algorithm and purpose."""
    from jwt import PyJWK
    from jwt.exceptions import PyJWTError

    keys = []
    for each in (member for member in described if isinstance(member, dict)):
        kind = str(each.get("crv") if each.get("kty") == "EC" else each.get("kty"))
        if (
            algorithm in _ALGORITHMS_OF.get(kind, ())
            and each.get("alg", algorithm) == algorithm
            and each.get("use") != "enc"
        ):
            # RFC 7517, section 5: a key that cannot be read does not make the others unusable.
            with contextlib.suppress(PyJWTError, KeyError, TypeError, ValueError):
                keys.append(PyJWK(each, algorithm))
    return keys
