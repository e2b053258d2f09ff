"""Client for one cluster: finds the right broker for a request, and retries.

Retriable errors (a moved leader, a loading coordinator, a lost connection) are retried until the timeout. All other
errors are raised immediately.
"""

from __future__ import annotations

import math
import re
import time
from base64 import urlsafe_b64encode
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, TypeVar

from millstream.broker.client.connection import CLIENT_ID, Address, Connection
from millstream.broker.client.dialing import dialer
from millstream.broker.client.errors import ClientError, InvalidArgument, TimedOut, UnknownTopic, Unreachable, check
from millstream.broker.platform.real_time import monotonic_s
from millstream.broker.text.hosts import PORT_MAX, split_address
from millstream.protocol import ApiKey, ErrorCode, KafkaError, Request, Response, TopicPartition
from millstream.protocol.messages.find_coordinator import (
    GROUP_KEY,
    SHARE_KEY,
    TRANSACTION_KEY,
    FindCoordinatorRequest,
    FindCoordinatorResponse,
)
from millstream.protocol.messages.metadata import (
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    MetadataResponsePartition,
    MetadataResponseTopic,
)

if TYPE_CHECKING:
    import ssl

    from millstream.broker.security.client import ClientSecurity

RETRY_BACKOFF_S = 0.1
_TOPIC_NAME_RULE = "this is not a valid name. A name has up to 249 ASCII letters, digits, '.', '_' and '-'"
_TOPIC_ERRORS: dict[int, str] = {
    ErrorCode.INVALID_TOPIC_EXCEPTION: _TOPIC_NAME_RULE,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: "it does not exist, and the broker has not created it: see "
    "`millstream topics create`",
}
# The method `unreachable` tries to connect to a failed broker again after this multiple of the time that the failed
# attempt took.
UNREACHABLE_PAUSE_FACTOR = 4


R = TypeVar("R", bound=Response)
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Bootstrap:
    """Bootstrap servers, and the timeout of each operation. One reachable server is enough.

    `security` is None without TLS and login. The first connection is tried for `start_wait_s`, for a broker that is
    starting. `on_start_wait` receives the error with which that wait begins."""

    addresses: Sequence[Address]
    timeout_s: float
    security: ClientSecurity | None = None
    client_id: str = CLIENT_ID
    start_wait_s: float = 0.0
    on_start_wait: Callable[[Unreachable], None] | None = None


@dataclass(frozen=True, slots=True)
class Failure:
    """The text of an error, with a monotonic time.

    In `Client.retrying`, `at_s` is when the retries began. For an unreachable broker, it is when to connect again."""

    why: str
    at_s: float


class Client:
    """Client for one cluster. Opens connections to its brokers on demand."""

    def __init__(self, bootstrap: Bootstrap) -> None:
        self.bootstrap = bootstrap
        self._connections: dict[Address, Connection] = {}
        self._brokers: dict[int, Address] = {}
        self._leaders: dict[TopicPartition, int] = {}
        # By topic, as the last Metadata response with its partitions had them.
        self.partition_counts: dict[str, int] = {}
        # Whether this client has ever connected to a broker. Until it has, connection errors are not retried, because
        # the address is probably wrong.
        self._has_connected = False
        # The address that `any` reached last. It is tried first, because each silent one costs a timeout.
        self._preferred: list[Address] = []
        # The last error of the action that is being retried, and when the first one came. Other threads may read it.
        self.retrying: Failure | None = None
        # Brokers that accepted no connection, and when they are tried again.
        self._unreachable: dict[Address, Failure] = {}
        self._is_abandoned = False

    @property
    def user(self) -> str | None:
        """The user that logs in, if it is known."""
        return self.bootstrap.security.user if self.bootstrap.security else None

    @property
    def tls(self) -> ssl.SSLContext | None:
        """What the connections are encrypted with, if they are."""
        return self.bootstrap.security.context if self.bootstrap.security else None

    @property
    def timeout_ms(self) -> int:
        """How long brokers may take for an operation."""
        return round(self.bootstrap.timeout_s * 1000)

    def twin(self) -> Client:
        """A client with connections of its own, which begins with the brokers that this one knows."""
        twin = Client(self.bootstrap)
        twin._brokers, twin._preferred, twin._has_connected = self._brokers, self._preferred, self._has_connected
        return twin

    def interrupt(self) -> None:
        """End the request that another thread waits for. That thread may connect again and retry it."""
        for connection in list(self._connections.values()):
            connection.interrupt()

    def abandon(self) -> None:
        """Like `interrupt`, but every later attempt to connect raises ClientError."""
        self._is_abandoned = True
        self.interrupt()

    def close(self) -> None:
        for connection in self._connections.values():
            connection.close()
        self._connections.clear()

    # --- choosing a broker -----------------------------------------------------------------------------

    def any(self) -> Connection:
        """An open connection to any broker, or a new one to the first broker that is reachable."""
        for connection in self._connections.values():
            if connection.is_usable:
                return connection
        deadline_s, notify = monotonic_s() + self.bootstrap.start_wait_s, self.bootstrap.on_start_wait
        while True:
            try:
                return self._connect_to_any()
            except Unreachable as error:
                if self._has_connected or not self.bootstrap.start_wait_s:
                    raise
                if notify is not None:
                    notify(error)
                    notify = None
                if monotonic_s() >= deadline_s:
                    raise
            time.sleep(RETRY_BACKOFF_S)

    def _connect_to_any(self) -> Connection:
        failures: list[Unreachable] = []
        # Brokers known from metadata are tried too, in case all bootstrap servers have stopped.
        for address in dialer.as_looked_up([*self._preferred, *self.bootstrap.addresses, *self._brokers.values()]):
            try:
                connection = self._connect(address)
            except Unreachable as error:
                failures.append(error)
            else:
                self._preferred = [address]
                return connection
        raise type(failures[0])("; ".join(dict.fromkeys(map(str, failures))))

    def broker(self, node_id: int) -> Connection:
        if node_id not in self._brokers:
            self.metadata([])
        if node_id not in self._brokers:
            known = ", ".join(map(str, sorted(self._brokers)))
            raise ClientError(f"broker {node_id} does not exist; the cluster's brokers are: {known}")
        return self._connect(self._brokers[node_id])

    def brokers(self) -> list[int]:
        self.metadata([])
        return sorted(self._brokers)

    def controller(self) -> Connection:
        node_id = self.metadata([]).controller_id
        return self.broker(node_id) if node_id in self._brokers else self.any()

    def leader(self, topic: str, partition: int) -> Connection:
        """A connection to the leader of a partition. Raises KafkaError(LEADER_NOT_AVAILABLE) if there is none."""
        if (topic, partition) not in self._leaders:
            known = self.partitions(topic)
            if partition not in known:
                raise ClientError(f"topic {topic} has no partition {partition}; it has {_range_text(known)}")
        node_id = self._leaders.get((topic, partition), -1)
        if node_id not in self._brokers:
            raise KafkaError(ErrorCode.LEADER_NOT_AVAILABLE, f"partition {topic}-{partition} has no leader")
        return self.broker(node_id)

    def coordinator(self, group: str) -> Connection:
        """A connection to the coordinator of a group. Raises KafkaError if it is not available."""
        return self._coordinator(GROUP_KEY, group, about=f"group {group}")

    def transaction_coordinator(self, transactional_id: str) -> Connection:
        """A connection to the coordinator of a transactional id. Raises KafkaError if it is not available."""
        return self._coordinator(TRANSACTION_KEY, transactional_id, about=f"transactional id {transactional_id}")

    def share_coordinator(self, group: str, topic_id: bytes, index: int) -> Connection:
        """A connection to the node that stores a share group's state for one partition. Raises KafkaError."""
        key = f"{group}:{urlsafe_b64encode(topic_id).decode().rstrip('=')}:{index}"
        return self._coordinator(SHARE_KEY, key, about=f"share group {group}")

    def _coordinator(self, key_type: int, key: str, *, about: str) -> Connection:
        connection = self.any()
        if connection.version(ApiKey.FIND_COORDINATOR) >= 4:
            request = FindCoordinatorRequest(key_type=key_type, coordinator_keys=[key])
            found = connection.send(request, FindCoordinatorResponse).coordinators[0]
            check(found.error_code, found.error_message, about=about)
            host, port = found.host, found.port
        else:
            response = connection.send(FindCoordinatorRequest(key_type=key_type, key=key), FindCoordinatorResponse)
            check(response.error_code, response.error_message, about=about)
            host, port = response.host, response.port
        return self._connect((host, port))

    # --- requests --------------------------------------------------------------------------------------

    def retry(self, action: Callable[[], T], *, interval_s: float = RETRY_BACKOFF_S) -> T:
        """Call `action`, and retry it after retriable errors. Returns its result.

        The timeout starts at the first error, because joining a group may take minutes before it fails.
        """
        failed_s, outer = math.inf, self.retrying
        try:
            while True:
                try:
                    return action()
                except (Unreachable, KafkaError) as error:
                    if isinstance(error, KafkaError):
                        self._leaders.clear()
                        may_pass = error.code.retriable
                        if may_pass and any(each.has_moved() for each in self._connections.values()):
                            self.disconnect()
                    else:
                        self.disconnect()
                        may_pass = self._has_connected and not isinstance(error, TimedOut)
                    if not may_pass or monotonic_s() > failed_s + self.bootstrap.timeout_s:
                        raise
                    failed_s = min(failed_s, monotonic_s())
                    self.retrying = Failure(str(error), failed_s)
                time.sleep(interval_s)
        finally:
            self.retrying = outer

    def pause(self) -> None:
        """Wait before a caller's own next attempt."""
        time.sleep(RETRY_BACKOFF_S)

    def send_to_any(self, request: Request, response_class: type[R], *, max_version: int | None = None) -> R:
        return self.retry(lambda: self.any().send(request, response_class, max_version=max_version))

    def metadata(self, topics: Sequence[str] | None, *, create: bool = False) -> MetadataResponse:
        """Metadata of the cluster and of the named topics. None means all topics.

        `create` allows the broker to create missing topics (auto.create.topics.enable).
        """
        wanted = None if topics is None else [MetadataRequestTopic(name=name) for name in topics]
        connection = self.any()
        if wanted is None and connection.version(ApiKey.METADATA) == 0:
            wanted = []  # in version 0, an empty list means all topics
        response = connection.send(MetadataRequest(topics=wanted, allow_auto_topic_creation=create), MetadataResponse)
        self._brokers = {broker.node_id: (broker.host, broker.port) for broker in response.brokers}
        for topic in response.topics:
            if topic.partitions:
                self.partition_counts[topic.name or ""] = len(topic.partitions)
            for partition in topic.partitions:
                self._leaders[topic.name or "", partition.partition_index] = partition.leader_id
        return response

    def topics(self, names: Sequence[str] | None, *, create: bool = False) -> list[MetadataResponseTopic]:
        """The named topics, sorted by name. None means all topics. Raises ClientError if one does not exist."""
        found = self.retry(lambda: self._topics(names, create=create))
        return sorted(found, key=lambda topic: topic.name or "")

    def _topics(self, names: Sequence[str] | None, *, create: bool) -> list[MetadataResponseTopic]:
        response = self.metadata(names, create=create)
        for topic in response.topics:
            if topic.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION and not create:
                raise UnknownTopic(f"topic {topic.name} does not exist")
            check(topic.error_code, _TOPIC_ERRORS.get(topic.error_code), about=f"topic {topic.name}")
        return response.topics

    def partitions(self, topic: str, *, create: bool = False) -> list[int]:
        found = self.topics([topic], create=create)[0]
        return sorted(partition.partition_index for partition in found.partitions)

    def leaders(self, topic: str, *, create: bool = False) -> dict[int, Address | None]:
        """The address of each partition's leader, or None without one. Sends one request, and does not retry."""
        [found] = self.metadata([topic], create=create).topics
        check(found.error_code, None, about=f"topic {topic}")
        partitions = sorted(found.partitions, key=lambda partition: partition.partition_index)
        return {partition.partition_index: self._brokers.get(partition.leader_id) for partition in partitions}

    def by_leader(self, partitions: Iterable[TopicPartition]) -> list[tuple[Connection, list[TopicPartition]]]:
        """Group partitions by leader. Returns a connection to each leader with its partitions."""
        groups: dict[int, tuple[Connection, list[TopicPartition]]] = {}
        for topic, partition in partitions:
            connection = self.leader(topic, partition)
            groups.setdefault(id(connection), (connection, []))[1].append((topic, partition))
        return list(groups.values())

    def with_leader(self, partitions: Iterable[TopicPartition]) -> list[TopicPartition]:
        """The partitions that have a leader now.

        Use it before a request about many partitions, because one without a leader would block it until the timeout."""
        wanted = list(partitions)
        if not wanted:
            return []
        topics = self.retry(lambda: self.metadata(sorted({topic for topic, _ in wanted}))).topics
        led = {(one.name, each.partition_index) for one in topics for each in one.partitions if each.leader_id >= 0}
        return [one for one in wanted if one in led]

    def unreachable(self, led: Iterable[TopicPartition]) -> dict[TopicPartition, str]:
        """Try to connect to the leaders of `led`. Returns the partitions whose leader is unreachable, with the reason.

        `led` must come from `with_leader`, which looks up the leaders. Failures are cached for a while, because an
        attempt to connect to a leader behind a firewall takes the whole timeout."""
        leaders = {one: self._brokers.get(self._leaders.get(one, -1)) for one in led}
        known = {address: each for address, each in self._unreachable.items() if each.at_s > monotonic_s()}
        for address in filter(None, set(leaders.values()) - known.keys()):
            began_s = monotonic_s()
            try:
                self._connect(address)
            except Unreachable as error:
                known[address] = Failure(str(error), began_s + UNREACHABLE_PAUSE_FACTOR * (monotonic_s() - began_s))
        self._unreachable = known
        return {one: known[address].why for one, address in leaders.items() if address in known}

    # --- connections -----------------------------------------------------------------------------------

    def disconnect(self) -> None:
        """Close the connections and clear the cached leaders. The next request connects again.

        A connection with an unread response stays open. Without idempotence, a producer would repeat its records."""
        for address, connection in list(self._connections.items()):
            if not connection.awaits_response:
                self._connections.pop(address).close()
        self._leaders.clear()

    def _connect(self, address: Address) -> Connection:
        if self._is_abandoned:
            raise ClientError("the client was stopped")
        connection = self._connections.get(address)
        if connection is not None and not connection.is_usable:
            self._connections.pop(address).close()
            connection = None
        if connection is None:
            connection = self._connections[address] = self._new_connection(address)
            self._has_connected = True
        return connection

    def _new_connection(self, address: Address) -> Connection:
        return Connection(
            *address,
            timeout_s=self.bootstrap.timeout_s,
            security=self.bootstrap.security,
            client_id=self.bootstrap.client_id,
        )


def partitions_in(topics: Iterable[MetadataResponseTopic]) -> dict[TopicPartition, MetadataResponsePartition]:
    return {(topic.name or "", each.partition_index): each for topic in topics for each in topic.partitions}


def _range_text(partitions: Sequence[int]) -> str:
    return "only partition 0" if len(partitions) == 1 else f"partitions 0 to {len(partitions) - 1}"


def parse_addresses(text: str) -> list[tuple[str, int]]:
    """Parse `host:port,host:port`. The default port is 9092.

    As in Kafka's clients, empty items do not count, nor does the name of a listener: `PLAINTEXT://host:port`."""
    result = []
    for item in [item.strip() for item in text.split(",") if item.strip()] or [""]:
        address = re.sub(r"^(?!https?:)[\w.%-]+://", "", item)
        host, port = split_address(address, default_port=9092) or ("", 0)
        if not host or not 0 < port <= PORT_MAX:
            raise InvalidArgument(f"invalid address {item or text!r}: use host:port, with a port from 1 to 65535")
        result.append((host, port))
    return result
