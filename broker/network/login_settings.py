"""What a listener accepts as a login, how the steps of a login are run, and which users are nodes."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from hmac import compare_digest
from typing import ParamSpec, TypeVar

from millstream.broker.event_loop.background import in_worker
from millstream.broker.network.request import Session
from millstream.broker.platform.outside_threads import OutsideThreads
from millstream.broker.security import (
    CLUSTER_NAME,
    AuditLog,
    ClientExchange,
    LoginFailed,
    Operation,
    Resource,
    ScramServer,
    ServerExchange,
)

P = ParamSpec("P")
T = TypeVar("T")

# This node's own logins wait for an identity provider, or for the key distribution centre of Kerberos.
OWN_LOGINS_MAX, OWN_LOGIN_S_MAX = 8, 60.0
_OWN_LOGINS = OutsideThreads("own-login", threads_max=OWN_LOGINS_MAX, call_s_max=OWN_LOGIN_S_MAX)

# The longest validity of a login: a hundred years. Java's clients convert it to nanoseconds, and fail if that number
# overflows.
SESSION_MS_MAX = 100 * 365 * 24 * 3_600_000


@dataclass(frozen=True, slots=True)
class LoginRules:
    """What a listener accepts as a login.

    `mechanisms` creates the exchange for a login, by the name of the mechanism. After `session_ms_max`, clients must
    log in again. 0 means never. `session_ms_by_mechanism` overrides it."""

    mechanisms: Mapping[str, Callable[[], ServerExchange]]
    request_bytes_max: int
    failure_delay_ms: int
    session_ms_max: int = 0
    session_ms_by_mechanism: Mapping[str, int] = field(default_factory=dict)

    def new_exchange(self, mechanism: str) -> ServerExchange:
        """Call it at the client's first token, because the users may change after its handshake. Raises LoginFailed."""
        if mechanism not in self.mechanisms:
            raise LoginFailed("the mechanism is no longer enabled")
        return self.mechanisms[mechanism]()

    def session_ms(self, exchange: ServerExchange) -> int:
        """Return the lifetime of the login that this SASL exchange completed, or 0 if it never expires."""
        configured = self.session_ms_by_mechanism.get(exchange.mechanism, self.session_ms_max)
        limits = [limit for limit in (configured, exchange.session_ms_max) if limit]
        return min(*limits, SESSION_MS_MAX) if limits else 0


def identify(session: Session, exchange: ServerExchange) -> None:
    """Store the logged-in user in the connection's session, after a complete SASL exchange."""
    session.principal = f"User:{exchange.user}"
    session.uses_token = exchange.uses_token
    session.revocable_login = exchange if isinstance(exchange, ScramServer) else None


async def login_step(exchange: ServerExchange, step: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run one step of a client's login, on a worker thread if the mechanism can block. Raises LoginFailed."""
    return await in_worker(step, *args, **kwargs) if exchange.blocks else step(*args, **kwargs)


async def own_login_step(exchange: ClientExchange, step: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run one step of this node's login to another node. Raises LoginFailed."""
    try:
        return await _OWN_LOGINS.run(step, *args, **kwargs) if exchange.blocks else step(*args, **kwargs)
    except OSError as error:
        raise LoginFailed(f"this node gets no credentials for {exchange.mechanism}: {error}") from None


class NodeUsers:
    """Decides which senders are other nodes of the cluster. Used without an authorizer, in place of CLUSTER_ACTION.

    On a listener with logins, nodes are the super users and the user with which this node logs in to other nodes. On a
    listener without logins, clients and nodes look the same, so every sender counts as a node, unless the
    listener is in `by_listener`.

    A registered broker is a node on every listener. It proves that with its incarnation id, a random number that only
    the nodes know. So brokers may differ in their inter-broker listener and user, as they do during a rolling change.

    `by_listener` has the principals of nodes, for each listener with logins. Its owner may replace it.
    """

    def __init__(self, audit_log: AuditLog, incarnation_ids: Callable[[], Iterable[bytes]]) -> None:
        self._incarnation_ids = incarnation_ids
        self.by_listener: Mapping[str, frozenset[str]] = {}
        self._audit_log = audit_log

    def include(self, session: Session) -> bool:
        users = self.by_listener.get(session.listener_name)
        return users is None or session.principal in users or self.is_registered_broker(session)

    def is_registered_broker(self, session: Session) -> bool:
        claimed = session.claimed_incarnation
        return bool(claimed) and any(compare_digest(claimed, each) for each in self._incarnation_ids())

    def log_denial(self, session: Session, *, api: str) -> None:
        self._audit_log.denied.log(
            session.principal,
            session.client_host,
            Operation.CLUSTER_ACTION.name,
            Resource.CLUSTER.name,
            CLUSTER_NAME,
            api=api,
            rule=lambda: "only nodes may do this; if it is a node, add its user to super.users",
        )
