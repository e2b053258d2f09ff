"""How this program connects to a listener of a broker: as another node, or as a command-line tool."""

from __future__ import annotations

import secrets
import ssl
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from types import ModuleType

from millstream.broker.config import ConfigError
from millstream.broker.platform.installation import how_to_install_extra
from millstream.broker.security.login import ClientExchange, PlainClient
from millstream.broker.security.scram import SCRAM_MECHANISMS, ScramClient

PASSWORD_MECHANISMS = ("PLAIN", *SCRAM_MECHANISMS)
CLIENT_MECHANISMS = (*PASSWORD_MECHANISMS, "GSSAPI")
NONCE_BYTES = 24


@dataclass(frozen=True, slots=True)
class ClientSecurity:
    """How a client encrypts its connections and logs in.

    `context` is for TLS, and `new_login` begins a login at a host. `problem` says why connecting is not possible."""

    context: ssl.SSLContext | None = None
    # Not in the repr, which would show the password.
    new_login: Callable[[str], ClientExchange] | None = field(default=None, repr=False)
    # The user that logs in, if it is known.
    user: str | None = None
    problem: str = ""
    # With this, a broker proves to another that it is one.
    incarnation_id: bytes = field(default=b"", repr=False)


def login_with(mechanism: str, user: str, password: str) -> Callable[[str], ClientExchange]:
    """A function that begins a login with a password. `mechanism` is one of PASSWORD_MECHANISMS."""
    return partial(_new_login, mechanism, user, password)


def _new_login(mechanism: str, user: str, password: str, host: str) -> ClientExchange:
    if mechanism == "PLAIN":
        return PlainClient(user, password)
    return ScramClient(mechanism, user, password, nonce=new_nonce())


def login_with_kerberos(service: str, keytab: tuple[str, str] | None) -> Callable[[str], ClientExchange]:
    """A function that begins a login with Kerberos. Raises ConfigError without the extra `kerberos`.

    `service` is the first part of the server's principal. `keytab` is the own principal, and the file with its key.
    Without `keytab`, the tickets of `kinit` are used."""
    principal, path = keytab or (None, None)
    return partial(load_kerberos().KerberosClient, service, principal, path)


def load_kerberos() -> ModuleType:
    """The module `kerberos`, which needs an optional dependency. Raises ConfigError if that is missing."""
    try:
        from millstream.broker.security import kerberos
    except ImportError as error:
        raise ConfigError(
            f"GSSAPI needs the package gssapi ({error}): {how_to_install_extra('kerberos')}", key=None
        ) from None
    return kerberos


def new_nonce() -> str:
    return secrets.token_urlsafe(NONCE_BYTES)
