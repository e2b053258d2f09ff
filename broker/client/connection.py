"""A blocking connection to one broker: TLS, the login, framing, and API version negotiation."""

from __future__ import annotations

import math
import os
import selectors
import socket
import ssl
import struct
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, TypeVar

from millstream import __version__
from millstream.broker.client.dialing import dialer
from millstream.broker.client.errors import (
    ClientError,
    HandshakeCut,
    HandshakeRefused,
    InvalidArgument,
    LoginRefused,
    NoBroker,
    TimedOut,
    Unreachable,
)
from millstream.broker.client.private_parts import (
    drop_private_tags,
    may_be_older_release,
    release_named_in,
    without_private_tags,
)
from millstream.broker.platform.keepalive import keep_alive, limit_retransmissions
from millstream.broker.platform.real_time import monotonic_s
from millstream.broker.text.hosts import certificate_name, host_and_port
from millstream.broker.wire.requests import COMMAND_CLIENT_ID
from millstream.protocol import ApiKey, ErrorCode, ProtocolError, Request, Response, decode, encoder
from millstream.protocol.api_keys import FIRST_PRIVATE_KEY, PrivateApiKey
from millstream.protocol.headers import RequestHeader, decode_response_header, encode_request_header
from millstream.protocol.messages import RESPONSES
from millstream.protocol.messages.api_versions import ApiVersionsRequest, ApiVersionsResponse
from millstream.protocol.messages.cluster import RELEASE_TAG, DescribeClusterRequest, DescribeClusterResponse

if TYPE_CHECKING:
    from millstream.broker.security.client import ClientSecurity

Address = tuple[str, int]
# A key of Kafka's APIs, or of the private APIs that Millstream nodes offer to the command line.
AnyApi = ApiKey | PrivateApiKey

CLIENT_ID = COMMAND_CLIENT_ID
CONNECT_TIMEOUT_S = 10.0
# A connection counts as lost if the broker's host acknowledges nothing for this time. A busy broker's host still does.
UNACKNOWLEDGED_S_MAX = 12
# A request of this size fits into the socket buffer of any broker.
SMALL_REQUEST_BYTES_MAX = 32 * 1024
# How much longer a response may take when the client has exceeded a quota.
THROTTLE_S_MAX = 3600.0
# KIP-368: a login is repeated after this part of its lifetime. By then, the source of OAuth tokens has a new one.
LOGIN_REPEATED_AFTER = 0.85
# Brokers refuse a login within a second of the former one.
LOGIN_INTERVAL_S_MIN = 1.01

# Larger than any response to our requests: a larger size means that the peer is not a Kafka broker.
RESPONSE_BYTES_MAX = 1 << 30

_SIZE = struct.Struct(">i")
_UNSUPPORTED_VERSION = ErrorCode.UNSUPPORTED_VERSION.to_bytes(2)

R = TypeVar("R", bound=Response)


class Connection:
    """A connection for one thread, with one request in flight.

    It decides once whether its broker is Millstream. If not, it hides that broker's private APIs, and drops private
    tags from requests and responses."""

    # The broker's release of Millstream. None for any other broker.
    release: str | None = None
    # The host that was connected to. Empty without a TCP connection.
    _host = ""
    # True from the start of a request to the end of its response. It stays so if any exception comes in between.
    _is_in_request = False
    _is_closed = False
    # The process that owns the socket, if there is one.
    _pid: int | None = None
    # Reads the response to a request of `start`, until that has happened.
    _receive_started: Callable[[], object] | None = None

    def __init__(
        self,
        host: str,
        port: int,
        *,
        timeout_s: float,
        security: ClientSecurity | None = None,
        client_id: str = CLIENT_ID,
        connected: socket.socket | None = None,
    ) -> None:
        """Connect, log in, and request the broker's API versions. `timeout_s` applies to each response.

        `connected` is a socket that needs no login, and is used instead of a new one."""
        self.address = host_and_port(host, port)
        self._host = "" if connected else host
        self._client_id = client_id
        self._correlation_id = 0
        self._timeout_s = timeout_s
        # The monotonic time until which the broker ignores this connection after a throttled response (KIP-219).
        self._muted_until_s = 0.0
        self._pid = os.getpid()
        self._new_login = None if connected or security is None else security.new_login
        self._logged_in_s, self._next_login_s = -math.inf, math.inf
        # The mechanisms that the listener offers. Empty without a login.
        self.sasl_mechanisms: list[str] = []
        self._socket = connected or _open_transport((host, port), timeout_s, security)
        try:
            self._socket.settimeout(timeout_s)
            limit_retransmissions(self._socket, UNACKNOWLEDGED_S_MAX)
            # Minimum and maximum supported version, by API key.
            self.api_versions: dict[int, tuple[int, int]] = {}
            versions = self._request_versions()
            if self._new_login is not None:
                self._log_in()
                # A broker may offer more APIs after the login.
                versions = self._request_versions()
            self.release = release_named_in(versions) or self._older_release()
            if self.release is None:
                self.api_versions = {key: span for key, span in self.api_versions.items() if key < FIRST_PRIVATE_KEY}
        except BaseException:
            self.close()
            raise

    @property
    def is_usable(self) -> bool:
        """False if the connection was closed, or if the next response may belong to another request.

        Responses can get mixed up after an interrupted request, and in a forked process."""
        return not self._is_closed and not self._is_in_request and self._pid in (None, os.getpid())

    @property
    def awaits_response(self) -> bool:
        """Whether the caller of `start` has yet to read its response."""
        return self._receive_started is not None

    def version(self, api: AnyApi, *, max_version: int | None = None) -> int:
        """The newest version of `api` that both sides support, up to `max_version`."""
        our_min, our_max = RESPONSES[api].__schema__.versions
        if max_version is not None:
            our_max = min(our_max, max_version)
        if api not in self.api_versions:
            raise ClientError(f"the broker at {self.address} does not support {api.name} requests")
        their_min, their_max = self.api_versions[api]
        version = min(our_max, their_max)
        if version < max(our_min, their_min):
            raise ClientError(
                f"the broker at {self.address} supports versions {their_min} to {their_max} of {api.name}, "
                f"but this command needs a version from {our_min} to {our_max}"
            )
        return version

    def send(
        self, request: Request, response_class: type[R], *, max_version: int | None = None, extra_wait_s: float = 0.0
    ) -> R:
        """Send a request and return its response. Raises Unreachable if the connection is lost.

        `extra_wait_s` is added to the timeout. JoinGroup needs it: the broker waits for the group's other members.
        """
        return self.start(request, response_class, max_version=max_version, extra_wait_s=extra_wait_s)()

    def start(
        self, request: Request, response_class: type[R], *, max_version: int | None = None, extra_wait_s: float = 0.0
    ) -> Callable[[], R]:
        """Like `send`, but returns a function that waits for the response.

        The connection stays usable: its next request first reads this response, and keeps it for that function."""
        if self._receive_started is not None:
            self._receive_started()
        with _lost(self.address):
            self._socket.settimeout(self._timeout_s + extra_wait_s + max(0.0, self._muted_until_s - monotonic_s()))
        if monotonic_s() >= self._next_login_s:
            self._log_in()
        header = self._next_header(request, self.version(_api_of(request), max_version=max_version))
        if self.release is None:
            request = without_private_tags(request)
        response: R | None = None

        def receive() -> R:
            nonlocal response
            if response is None:
                with self._request():
                    self._receive_started = None
                    response = _receive(self._socket, response_class, header)
                if self.release is None:
                    drop_private_tags(response)
                if throttle_ms := getattr(response, "throttle_time_ms", 0):
                    self._muted_until_s = monotonic_s() + min(throttle_ms / 1000, THROTTLE_S_MAX)
            return response

        with self._request():
            _write(self._socket, request, header)
            self._receive_started = receive
        return receive

    def send_without_response(self, request: Request, *, max_version: int | None = None) -> None:
        """Send a Produce request with acks=0, which has no response."""
        version = self.version(_api_of(request), max_version=max_version)
        if monotonic_s() >= self._next_login_s:
            self._log_in()
        with self._request():
            # The first write after the broker's close succeeds, and its records would be lost.
            if _is_readable(self._socket):
                raise ConnectionResetError("the broker closed it")
            _write(self._socket, request, self._next_header(request, version))

    def has_moved(self) -> bool:
        """Whether the broker's name has other addresses by now, so that this connection may lead to another broker."""
        try:
            return bool(self._host) and dialer.has_moved(self._host, self._socket.getpeername()[0])
        except OSError:
            return False  # the connection is lost, which its next request reports

    def interrupt(self) -> None:
        """End the request that another thread waits for. It raises Unreachable there."""
        with suppress(OSError):
            socket.socket.shutdown(self._socket, socket.SHUT_RDWR)

    def close(self) -> None:
        self._is_closed = True
        self._socket.close()

    def _request_versions(self) -> ApiVersionsResponse:
        """Set `api_versions`, and return the whole response."""
        request = ApiVersionsRequest(client_software_name="millstream", client_software_version=__version__)
        with self._request():
            response = self._exchange(request, ApiVersionsResponse, 3)
            if response.error_code == ErrorCode.UNSUPPORTED_VERSION:
                response = self._exchange(ApiVersionsRequest(), ApiVersionsResponse, 0)
        if response.error_code != ErrorCode.NONE:
            code = ErrorCode(response.error_code)
            raise ClientError(f"the broker at {self.address} rejected the ApiVersions request: {code.name}")
        self.api_versions = {entry.api_key: (entry.min_version, entry.max_version) for entry in response.api_keys}
        return response

    def _older_release(self) -> str | None:
        if ApiKey.DESCRIBE_CLUSTER not in self.api_versions or not may_be_older_release(self.api_versions):
            return None
        request = DescribeClusterRequest(unknown_tagged_fields=[(RELEASE_TAG, b"")])
        with self._request():
            response = self._exchange(request, DescribeClusterResponse, self.version(ApiKey.DESCRIBE_CLUSTER))
        return release_named_in(response)

    def _log_in(self) -> None:
        # Imported late, to keep the start of the commands fast that need no login.
        from millstream.broker.security import LoginFailed, next_login_request

        assert self._new_login is not None
        time.sleep(max(0.0, self._logged_in_s + LOGIN_INTERVAL_S_MIN - monotonic_s()))
        response: Response | None = None
        with self._request():
            login = self._new_login(self._host)
            try:
                while (step := next_login_request(login, response)) is not None:
                    request, response_class, version = step
                    # Kafka 2.1 only has version 0 of SaslAuthenticate.
                    _, newest = self.api_versions.get(_api_of(request), (version, version))
                    response = self._exchange(request, response_class, min(version, newest))
                    self.sasl_mechanisms = getattr(response, "mechanisms", self.sasl_mechanisms)
            except LoginFailed as error:
                code = getattr(response, "error_code", ErrorCode.NONE)
                raise LoginRefused(f"the login at {self.address} failed: {error}", code) from None
        lifetime_s = getattr(response, "session_lifetime_ms", 0) / 1000 or math.inf
        self._logged_in_s = monotonic_s()
        self._next_login_s = self._logged_in_s + LOGIN_REPEATED_AFTER * lifetime_s

    @contextmanager
    def _request(self) -> Iterator[None]:
        if not self.is_usable:
            raise Unreachable(f"the connection to {self.address} was closed, or an earlier request did not end")
        self._is_in_request = True
        with _lost(self.address):
            yield
        self._is_in_request = False

    def _exchange(self, request: Request, response_class: type[R], version: int) -> R:
        """Send a request and read its response. Call it within `_request`."""
        header = self._next_header(request, version)
        _write(self._socket, request, header)
        return _receive(self._socket, response_class, header)

    def _next_header(self, request: Request, version: int) -> RequestHeader:
        self._correlation_id += 1
        return RequestHeader(_api_of(request), version, self._correlation_id, self._client_id)


def open_socket(
    address: Address, timeout_s: float, security: ClientSecurity | None = None, *, client_id: str = CLIENT_ID
) -> socket.socket:
    """Connect to a broker, with TLS and a login if `security` has them."""
    if security is None or security.new_login is None:
        return _open_transport(address, timeout_s, security)
    connected = Connection(*address, timeout_s=timeout_s, security=security, client_id=client_id)._socket
    limit_retransmissions(connected, 0)  # the caller may send requests of any size
    return connected


def _open_transport(address: Address, timeout_s: float, security: ClientSecurity | None) -> socket.socket:
    if security is None or security.context is None:
        return _dial(address, timeout_s)
    return _encrypted(_dial(address, timeout_s), security.context, address)


def _dial(address: Address, timeout_s: float) -> socket.socket:
    try:
        connected = dialer.connect(address, min(timeout_s, CONNECT_TIMEOUT_S))
    except OSError as error:
        raise NoBroker(f"cannot connect to a broker at {_text(address)} ({error.strerror or error})") from None
    connected.settimeout(timeout_s)
    keep_alive(connected, UNACKNOWLEDGED_S_MAX)
    connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connected


def _encrypted(connected: socket.socket, context: ssl.SSLContext, address: Address) -> socket.socket:
    try:
        return context.wrap_socket(connected, server_hostname=certificate_name(address[0]))
    except TimeoutError:
        raise TimedOut(f"the broker at {_text(address)} did not respond in time") from None
    except OSError as error:
        reason = getattr(error, "verify_message", None) or getattr(error, "reason", None) or str(error)
        # Debian 12's Python 3.11.2 reports a connection that was cut as SSLZeroReturnError.
        is_cut = isinstance(error, ssl.SSLEOFError | ssl.SSLSyscallError | ssl.SSLZeroReturnError)
        is_answer = isinstance(error, ssl.SSLError) and not is_cut
        raise (HandshakeRefused if is_answer else HandshakeCut)(
            f"no encrypted connection to {_text(address)} ({reason}); check security.protocol and "
            "ssl.truststore.location"
        ) from None


# --- bytes on a socket --------------------------------------------------------------------------------------------


def _receive(connected: socket.socket, response_class: type[R], header: RequestHeader) -> R:
    (size,) = _SIZE.unpack(_read(connected, _SIZE.size))
    if not 4 <= size <= RESPONSE_BYTES_MAX:
        host, port, *_ = connected.getpeername()
        raise ClientError(f"the server at {host_and_port(host, port)} is not a Kafka broker")
    data = memoryview(_read(connected, size))
    version = header.api_version
    correlation_id, position = decode_response_header(data, header.api_key, version)
    if correlation_id != header.correlation_id:
        raise ProtocolError(f"expected correlation id {header.correlation_id}, received {correlation_id}")
    body = data[position:]
    if header.api_key == ApiKey.API_VERSIONS and body[:2] == _UNSUPPORTED_VERSION:
        version = 0  # KIP-511: this error is always encoded as version 0.
    return decode(response_class, version, body)


def _write(connected: socket.socket, request: Request, header: RequestHeader) -> None:
    data = bytearray(_SIZE.size) + encode_request_header(header)
    try:
        encoder(type(request), header.api_version)(request, data)  # in place, because records are large
    except struct.error:
        raise InvalidArgument("a number is too large for Kafka's protocol") from None
    except UnicodeEncodeError:  # the message omits the text, which may be a secret
        raise InvalidArgument("a name or value is not UTF-8 text") from None
    if header.api_key == ApiKey.PRODUCE or len(data) > SMALL_REQUEST_BYTES_MAX:
        # These can fill the buffers of a broker that throttles this client. Its host then takes no bytes for long.
        limit_retransmissions(connected, 0)
    _SIZE.pack_into(data, 0, len(data) - _SIZE.size)
    connected.sendall(data)


def _read(connected: socket.socket, size: int) -> bytearray:
    data = bytearray(size)
    view, done = memoryview(data), 0
    while done < size:
        count = connected.recv_into(view[done:])
        if not count:
            raise ConnectionResetError("the broker closed it")
        done += count
    return data


def _is_readable(connected: socket.socket) -> bool:
    if connected.fileno() < 0:
        return True
    with selectors.DefaultSelector() as selector:
        selector.register(connected, selectors.EVENT_READ)
        return bool(selector.select(0))


@contextmanager
def _lost(address: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        # With an errno, it is the kernel that has given the connection up. A new one may work.
        if isinstance(error, TimeoutError) and error.errno is None:
            raise TimedOut(f"the broker at {address} did not respond in time") from None
        raise Unreachable(f"the connection to {address} was lost ({error.strerror or error})") from None


def _api_of(request: Request) -> AnyApi:
    api = request.__schema__.api
    assert api is not None, request
    return api


def _text(address: Address) -> str:
    return host_and_port(*address)
