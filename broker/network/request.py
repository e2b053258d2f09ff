"""The session and context of a request, and the results of handlers."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Hashable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeAlias, TypeVar

import msgspec

from millstream.broker.event_loop.slices import Steps
from millstream.broker.network.activity import Activity
from millstream.broker.network.client_quirks import UNNAMED_SOFTWARE, ClientSoftware
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.encoding import Detached, Encoder

if TYPE_CHECKING:
    from millstream.protocol.messages import sasl

# A response message.
M = TypeVar("M")
T = TypeVar("T")

# The principal of clients that have neither logged in nor sent a certificate.
ANONYMOUS = "User:ANONYMOUS"


class Relogin(Protocol):
    """Serves the requests with which a client logs in again."""

    def handshake(self, request: sasl.SaslHandshakeRequest, /) -> sasl.SaslHandshakeResponse: ...

    async def authenticate(self, request: sasl.SaslAuthenticateRequest, /) -> sasl.SaslAuthenticateResponse: ...


class RevocableLogin(Protocol):
    """The login of a user that can be deleted."""

    def is_revoked(self) -> bool: ...


@dataclass(slots=True)
class Session:
    """What is known about the client of a connection.

    A connection has one session. If the client changes its client id, the connection creates a new session, so that
    unfinished requests keep theirs."""

    listener_name: str
    client_host: str
    client_id: str = ""
    principal: str = ANONYMOUS
    # Whether the client has logged in with a delegation token.
    uses_token: bool = False
    # As the client has named it in its ApiVersions request.
    software: ClientSoftware = UNNAMED_SOFTWARE
    # The login, to check whether its user was deleted. None for users that are not deleted at run time.
    revocable_login: RevocableLogin | None = None
    # Serves the client's re-authentication on this connection. None if the login does not expire.
    reauthentication: Relogin | None = None
    # True if the request comes from a node itself and not from a client. No client can set it.
    is_internal: bool = False
    # The incarnation id that the sender has named in ApiVersions. Only `NodeUsers` can tell whether it is a broker's.
    claimed_incarnation: bytes = b""
    client_port: int = 0
    # Callbacks to run when the connection ends, by key. None until the first one is added.
    on_disconnect: dict[Hashable, Callable[[], object]] | None = None
    # Set by a request that must not go on without its client. Called as soon as the client closes the connection.
    interrupt: Callable[[], object] | None = None
    # The number under which `FetchSessions` keeps the partitions of this connection. 0 until its first fetch.
    fetch_key: int = 0
    # The partitions that the broker has left out of the last fetch response. The next fetch reads them first.
    passed_over: Sequence[tuple[str | bytes, int]] = ()
    # The `ConsumerFetch` that the next request may repeat. It refers to this session, so the connection
    # removes it when the session ends.
    last_fetch: Any = None
    # When the client first and last asked for leaders or a producer id while this node was cut off.
    search_ms: tuple[int, int] | None = None
    # The topic, partition and leader epoch of the last ListOffsets for another leader, and how often it came.
    misdirected: tuple[tuple[str, int, int], int] | None = None
    # When a series of fetches with only errors began, and when the response to the last of them was due.
    refused_ms: tuple[int, int] | None = None
    # The start of the current interval of referrals to followers, and the partitions that were referred in it.
    referrals: tuple[int, frozenset[tuple[bytes, int]]] | None = None
    # Until this time of the event loop, responses do not wait for probes of the leaders that they name.
    next_confirmation_s: float = 0.0
    # Whether the client is a follower. Several of its fetches may then wait at the same time.
    is_follower: bool = False
    # How many partitions the last fetch has read, for the metrics.
    fetched_partitions: int = 0
    # Hashes of the changes of this connection that are logged only once. None until the first one.
    logged_changes: set[int] | None = None
    # For `millstream clients`. The sessions of a connection share it.
    activity: Activity = field(default_factory=Activity, compare=False)

    @property
    def may_use_tokens(self) -> bool:
        """Whether the client may send requests about delegation tokens: it has logged in, and not with a token.

        Otherwise the holder of a token could create new ones, and keep its access forever."""
        return self.principal != ANONYMOUS and not self.uses_token

    def when_disconnected(self, key: Hashable, callback: Callable[[], object]) -> None:
        """Call `callback` when the connection has ended. Replaces an earlier callback with the same key."""
        if self.on_disconnect is None:
            self.on_disconnect = {}
        self.on_disconnect[key] = callback

    def forget_callback(self, key: Hashable) -> None:
        if self.on_disconnect is not None:
            self.on_disconnect.pop(key, None)


def internal_session(node_id: int) -> Session:
    """The session for requests that a node makes itself."""
    return Session(listener_name="", client_host="", client_id=f"broker-{node_id}", is_internal=True)


class RequestContext(msgspec.Struct):
    """What a handler knows about a request besides its message."""

    api_key: int
    api_version: int
    correlation_id: int
    session: Session


class CloseConnection(Exception):
    """Closes the client's connection instead of answering. Handlers raise it or resolve a `Deferred` with it.

    Example: a failed produce request with acks=0, for which the protocol has no response."""


@dataclass(slots=True)
class EncodedResponse:
    """A response that its handler has encoded, for example because many clients get the same one.

    `body` has no header. It begins with a throttle time of 0 if `has_throttle_time`. `errors` has each error code
    in it, for the metrics."""

    body: bytes | bytearray
    has_throttle_time: bool
    throttle_time_ms: int = 0
    errors: Sequence[int] = ()


class PartlyEncoded:
    """A further base class for a response that has some of its elements as bytes, and so encodes itself."""

    __slots__ = ()

    def encode(self, encode_message: Encoder[Any], out: bytearray, detached: list[Detached]) -> Steps[None]:
        """Append the response to `out`. `encode_message` is the usual encoder of its class and version."""
        raise NotImplementedError


class Deferred(Generic[M]):
    """A response that is completed later. Cheaper than a future: it needs no task and no event-loop iteration.

    A handler returns it. The code that completes the work calls `resolve` once, on the event loop's thread.
    """

    __slots__ = ("_deliver", "_response", "resolved")

    # The encoded keys of the APIs whose requests may start on the connection while this one waits.
    overlapping_keys: tuple[bytes, ...] = (ApiKey.PRODUCE.to_bytes(2),)

    def __init__(self) -> None:
        self._deliver: Callable[[object], None] | None = None
        self._response: object = None
        self.resolved = False

    def resolve(self, response: M | CloseConnection | None) -> None:
        """Deliver `response`: a message, None if the client expects no response (acks=0), or a CloseConnection."""
        assert not self.resolved, "a request was answered twice"
        self.resolved = True
        deliver, self._deliver = self._deliver, None
        if deliver is None:
            self._response = response
        else:
            # `_deliver` is already cleared, so that no reference cycle remains: the receiver refers to this object.
            # The garbage collector would block the event loop to free such cycles.
            deliver(response)

    def abandon(self) -> None:
        """Called when the client has disconnected, possibly more than once.

        If the request only waits for an event, its subclass releases its resources and resolves with None."""

    def next_request_arrived(self) -> None:
        """Called when the client's next request is queued behind this one. A subclass may then answer early."""

    def node_is_stopping(self) -> None:
        """Called when the node begins to shut down.

        A request that waits for new events should answer now. One that waits for unfinished work keeps waiting."""

    def deliver_to(self, deliver: Callable[[object], None]) -> None:
        """Call `deliver` with the response: now if it is known, otherwise when `resolve` is called."""
        if self.resolved:
            deliver(self._response)
        else:
            self._deliver = deliver


class CoordinatorResponse(Deferred[M], Generic[T, M]):
    """The response to a request that a coordinator decides. `build` makes it from the reply, or from a KafkaError."""

    __slots__ = ("_build",)

    overlapping_keys = ()

    def __init__(self, build: Callable[[T], M]) -> None:
        super().__init__()
        self._build = build

    def reply(self, outcome: T) -> None:
        if not self.resolved:  # a rule that has failed with a bug is answered again when its coordinator closes
            self.resolve(self._build(outcome))


# A response that is known now, is completed later, or is the result of a coroutine.
Answer: TypeAlias = M | Deferred[M] | Coroutine[Any, Any, M | Deferred[M]]
# All that a handler may return for the response `M`, as described at `network.Api`. A handler that always returns
# the same form declares only that form.
HandlerResult: TypeAlias = M | Deferred[M] | Coroutine[Any, Any, Answer[M]] | Steps[M]
