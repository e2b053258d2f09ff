"""The source of a mirror: blocking requests to it, on one thread, and its topics."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import TypeVar

from millstream.broker.client.client import Client
from millstream.broker.client.connection import Address, Connection
from millstream.broker.client.errors import ClientError, HandshakeCut, NoBroker, TimedOut, Unreachable
from millstream.broker.extensions.mirrors.sync.absences import Absences
from millstream.broker.operations.mirror_settings import MirrorSettings
from millstream.broker.platform.outside_threads import OutsideThreads
from millstream.broker.security import Acl
from millstream.protocol import ApiKey, ErrorCode, KafkaError, ProtocolError
from millstream.protocol.messages.metadata import MetadataResponse, MetadataResponseTopic

T = TypeVar("T")

# The errors with which the source answers for a topic that it does not have, or does not show.
ABSENT = (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.UNKNOWN_TOPIC_ID)
# Brokers with this Metadata version (Kafka 2.4) report correct leader epochs during reassignments (KAFKA-9212).
RELIABLE_EPOCHS_MIN_VERSION = 9
STOPPING = "the mirror is stopping, or its settings were changed"


class NoAnswer(KafkaError):
    """The other cluster has not answered. That proves no mistake: the link may be down."""


@dataclass(frozen=True, slots=True)
class SourceLeader:
    broker_id: int
    leader_epoch: int


@dataclass(frozen=True, slots=True)
class SourceMetadata:
    """The brokers and topics of the source.

    `topics` and `hidden` are keyed by local names: the source's names with the mirror's prefix, if it has one. `hidden`
    has the topics for which the source returned an error, such as a missing permission."""

    cluster_id: str
    brokers: Mapping[int, Address]
    topics: Mapping[str, MetadataResponseTopic]
    hidden: Mapping[str, ErrorCode]
    # False before Kafka 2.4, whose metadata can have outdated leader epochs during a reassignment (KAFKA-9212).
    has_reliable_epochs: bool = True

    def leader(self, topic: str, partition: int) -> SourceLeader | None:
        """The leader of a partition at the source. None if it has no leader, or does not exist."""
        for found in self.topics[topic].partitions if topic in self.topics else ():
            if found.partition_index == partition and not found.error_code and found.leader_id in self.brokers:
                return SourceLeader(found.leader_id, found.leader_epoch)
        return None


class Source:
    """The thread for requests to the source.

    `ask` runs blocking code with a client of the source. Only one call runs at a time."""

    def __init__(self, name: str, settings: MirrorSettings) -> None:
        self.forget()
        # For copying schemas on a client's demand: a lock that allows one run at a time, the monotonic time at which
        # the last run began, and its duration.
        self.copying_schemas = asyncio.Lock()
        self.schemas_read_s = self.reading_schemas_s = 0.0
        self._settings = settings
        self._client = Client(settings.bootstrap)
        self._thread = OutsideThreads(f"mirror-{name}", threads_max=1, call_s_max=None)
        self._is_stopped = False
        # Whether an earlier call has succeeded. Its connections may be stale, so a failed call is then retried once.
        self._has_connected = False

    def forget(self) -> None:
        """Forget the settings and ACLs that earlier refreshes saw, because another node may have refreshed since.

        Stale entries could make the mirror delete a setting or an ACL that somebody has created here in the
        meantime."""
        # The settings that were set on each topic at the source, by local topic name. `absent_settings` below tracks
        # those that the source no longer has.
        self.topic_settings: dict[str, Mapping[str, str]] = {}
        # The settings that the mirror has set on each copy because they are broker-wide values at the source.
        self.inherited_settings: dict[str, Mapping[str, str]] = {}
        self.absent_settings = Absences[tuple[str, str]]()
        # The ACLs that were copied. `absent_acls` tracks those that the source no longer has.
        self.acls: frozenset[Acl] = frozenset()
        self.absent_acls = Absences[Acl]()
        # Tracks for how long the source's registry has not been importing, although a mirror there is set up to copy
        # schemas from here. This detects two mirrors that wait for each other.
        self.idle_registry = Absences[str]()

    async def ask(self, work: Callable[[Client], T]) -> T:
        """Run `work` on the thread, and return its result. Raises ClientError, KafkaError or OSError."""
        if self._is_stopped:
            raise ClientError(STOPPING)  # at once, although the last call may still hang
        return await self._thread.run(self._call, work)

    async def metadata(self, topics: list[str] | None = None) -> SourceMetadata:
        """The source's metadata of `topics`, or of all topics. `topics` has local names, with the mirror's prefix."""
        return await self.ask(lambda client: read_metadata(client, self._settings, topics))

    def connection_to(self, address: Address) -> Connection:
        """A new connection to one broker. Blocks. Raises ClientError."""
        bootstrap = self._settings.bootstrap
        try:
            return Connection(
                *address, timeout_s=bootstrap.timeout_s, security=bootstrap.security, client_id=bootstrap.client_id
            )
        except NoBroker as error:
            if address in bootstrap.addresses:
                raise
            raise NoBroker(
                f"{error}. The source names this address for one of its brokers (advertised.listeners), so this node "
                "must be able to reach it"
            ) from None

    def stop(self) -> None:
        """Fail all calls soon. Does not wait for the thread."""
        self._is_stopped = True
        self._client.interrupt()
        with suppress(OSError):  # the process cannot start a thread, so the connections close when they are freed
            self._thread.submit(self._client.close)

    def _call(self, work: Callable[[Client], T]) -> T:
        if self._is_stopped:
            raise ClientError(STOPPING)
        may_be_stale, self._has_connected = self._has_connected, False
        try:
            result = work(self._client)
        except BaseException as error:
            self._client.disconnect()
            is_lost = isinstance(error, Unreachable) and not isinstance(error, TimedOut)
            if is_lost and may_be_stale and not self._is_stopped:
                return self._call(work)  # once more: a broker may have restarted since the last call
            raise
        self._has_connected = True
        return result


async def ask_once(name: str, settings: MirrorSettings, work: Callable[[Client], T]) -> T:
    """Run `work` with a new client of the source, on a thread. Does not retry if the source does not answer.

    Raises KafkaError with a sentence for the user."""
    source = Source(name, settings)
    try:
        return await source.ask(work)
    except (Unreachable, HandshakeCut) as error:
        raise NoAnswer(ErrorCode.INVALID_REQUEST, connection_problem(error, settings)) from None
    except (ClientError, KafkaError, ProtocolError, OSError) as error:
        raise KafkaError(ErrorCode.INVALID_REQUEST, connection_problem(error, settings)) from None
    finally:
        source.stop()


def read_metadata(client: Client, settings: MirrorSettings, topics: list[str] | None = None) -> SourceMetadata:
    """Request the source's metadata of `topics`, or of all topics. Blocks.

    `topics` has local names, with the mirror's prefix."""
    names = None if topics is None else [settings.source_name(topic) for topic in topics]
    response: MetadataResponse = client.metadata(names)
    named = [(settings.target_name(topic.name or ""), topic) for topic in response.topics]
    return SourceMetadata(
        response.cluster_id or "",
        {broker.node_id: (broker.host, broker.port) for broker in response.brokers},
        {target: topic for target, topic in named if not topic.error_code},
        {target: ErrorCode(topic.error_code) for target, topic in named if topic.error_code},
        client.any().version(ApiKey.METADATA) >= RELIABLE_EPOCHS_MIN_VERSION,
    )


def connection_problem(error: BaseException, settings: MirrorSettings) -> str:
    """A sentence for the user about a failed request to the other cluster, with its address."""
    servers = ",".join(settings.bootstrap_servers)
    if isinstance(error, KafkaError):
        return f"the {settings.other_side} at {servers} refuses a request: {error}"
    return f"the {settings.other_side} at {servers} cannot be read: {error}"
