"""GSSAPI (RFC 4752): a login with Kerberos, both sides.

    client   Kerberos' own tokens, until both sides have a context; then an empty token
    server   the encrypted bytes 01 00 00 00: no further encryption by Kerberos
    client   the encrypted bytes 01 00 00 00, and a name, which is ignored as in Kafka

`gssapi` is an optional dependency, so only this module imports it. It reads files, and the client's side also asks the
key distribution center (KDC). So these exchanges must run in a worker thread.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

import gssapi
from gssapi.exceptions import GSSError

from millstream.broker.security.login import LoginFailed

# The message that chooses no SASL security layer (RFC 4752). The first byte means "none". The other three are the
# maximum size of a protected message, here 0.
_NO_LAYER = b"\x01\x00\x00\x00"
# The ticket cache. It is kept in memory, and shared by the connections of a process, so that each ticket is requested
# once.
_TICKETS = "MEMORY:millstream"


@dataclass(frozen=True, slots=True)
class ServiceKey:
    """The key with which a node proves that it is `principal`, in the file `keytab`."""

    principal: str
    keytab: str

    def accept(self) -> Any:
        """Credentials to accept logins with. Raises GSSError if the file does not have the key."""
        return gssapi.Credentials(name=_principal(self.principal), usage="accept", store={"keytab": self.keytab})

    def problem(self) -> str:
        """Why no login can be accepted, or "" if it can."""
        try:
            self.accept()
        except GSSError as error:
            return describe(error)
        return ""


class KerberosServer:
    """The server's side of one login.

    `user_of` takes the principal of the client and the realm of the node. It returns None to refuse the client."""

    mechanism = "GSSAPI"
    blocks = True

    def __init__(self, key: ServiceKey, user_of: Callable[[str, str], str | None]) -> None:
        self.user = ""
        self.is_complete = False
        self.session_ms_max = 0
        self.uses_token = False
        self._key = key
        self._user_of = user_of
        self._context: Any = None
        self._has_offered = False

    def respond(self, token: bytes) -> bytes:
        try:
            if self._has_offered:
                return self._finish(token)
            if self._context is None:
                self._context = gssapi.SecurityContext(creds=self._key.accept(), usage="accept")
            if not self._context.complete:
                answer = self._context.step(token)
                if answer or not self._context.complete:
                    return answer or b""
            self._has_offered = True
            return bytes(self._context.wrap(_NO_LAYER, False).message)
        except GSSError as error:
            raise LoginFailed(describe(error)) from None

    def _finish(self, token: bytes) -> bytes:
        choice = self._context.unwrap(token).message
        if choice[:1] != _NO_LAYER[:1]:
            raise LoginFailed("the client wants to encrypt with Kerberos; set the protocol SASL_SSL instead")
        principal = str(self._context.initiator_name)
        realm = str(self._context.target_name).rpartition("@")[2]
        user = self._user_of(principal, realm)
        if user is None:
            raise LoginFailed(f"no rule in sasl.kerberos.principal.to.local.rules has a user for {principal}")
        self.user, self.is_complete = user, True
        return b""


@dataclass(slots=True)
class KerberosClient:
    """The client's side of one login.

    `service` is the first part of the server's principal, and `host` its address. Without `keytab`, the tickets of
    `kinit` are used."""

    service: str
    principal: str | None
    keytab: str | None
    host: str
    is_complete: bool = False
    mechanism: str = "GSSAPI"
    blocks: bool = True
    _context: Any = field(default=None, repr=False)

    def first(self) -> bytes:
        try:
            target = gssapi.Name(f"{self.service}@{self.host}", gssapi.NameType.hostbased_service)
            self._context = gssapi.SecurityContext(name=target, creds=self._credentials(), usage="initiate")
            return bytes(self._context.step() or b"")
        except GSSError as error:
            who = f"{self.principal} from {self.keytab}" if self.keytab else "the user of kinit"
            reason = describe(error)
            raise LoginFailed(f"{who} cannot get a ticket for {self.service}/{self.host}: {reason}") from None

    def _credentials(self) -> Any:
        name = None if self.principal is None else _principal(self.principal)
        if self.keytab is None:
            return gssapi.Credentials(name=name, usage="initiate")
        store = {"client_keytab": self.keytab, "ccache": f"{_TICKETS}-{self.principal}"}
        return gssapi.Credentials(name=name, usage="initiate", store=store)

    def respond(self, token: bytes) -> bytes:
        try:
            if not self._context.complete:
                return bytes(self._context.step(token) or b"")
            if not token:
                self.is_complete = True
                return b""
            self._context.unwrap(token)
            return bytes(self._context.wrap(_NO_LAYER, False).message)
        except GSSError as error:
            raise LoginFailed(describe(error)) from None


def _principal(name: str) -> Any:
    return gssapi.Name(name, gssapi.NameType.kerberos_principal)


def describe(error: GSSError) -> str:
    """The text of a Kerberos error without its status codes, such as "Clock skew too great"."""
    details = error.get_all_statuses(error.min_code, False) if error.min_code else []
    known = [text for text in details if not text.startswith("Unknown code")]
    return "; ".join(known or error.get_all_statuses(error.maj_code, True))
