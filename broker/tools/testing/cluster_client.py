"""Prepares topics for a test and checks its results, on any Kafka cluster."""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Literal, TypeAlias, TypeVar

from millstream.broker.platform.real_time import monotonic_s
from millstream.broker.text.printing import count_text
from millstream.broker.tools.testing.arguments import (
    Headers,
    Records,
    header_list,
    plain_records,
    records_to_encode,
    setting_texts,
)
from millstream.broker.tools.testing.host_process import ClusterError

if TYPE_CHECKING:
    from millstream.broker.client.client import Client
    from millstream.broker.client.registry import RegistryClient
    from millstream.broker.extensions.faults.group_start import Reports
    from millstream.broker.security.client import ClientSecurity
    from millstream.broker.tools.testing.stored_record import StoredRecord
    from millstream.protocol.messages.metadata import MetadataResponsePartition

T = TypeVar("T")
PartitionCondition: TypeAlias = Callable[["MetadataResponsePartition"], bool]

# How long a cluster may take to reach a state that a test waits for.
WAIT_TIMEOUT_S = 30.0
# How often a waiting method asks the cluster: at first after a millisecond, then after twice as long each time.
POLL_S_MIN, POLL_S_MAX = 0.001, 0.02
NO_ADDRESS = "the cluster has no address, because it was not started: use it in a `with` block, or call start()"
BLOCKED_LOOP = (
    "this call has blocked the event loop, so no task on that loop could run: await the same method of the fixture "
    "millstream_async, of AsyncCluster or of open_async. It "
)


class ClusterClient:
    """Topics, records and groups of the cluster at `bootstrap`. Methods may be called from any thread."""

    # How long the first connection is tried.
    _start_wait_s = 0.0

    def __init__(self, bootstrap: str, schema_registry: str = "", *, login: Mapping[str, str] | None = None) -> None:
        """`login` has librdkafka's settings for TLS and SASL."""
        self._login = dict(login or {})
        self._bootstrap = bootstrap
        self._schema_registry = schema_registry
        self._client: Client | None = None
        # One request at a time.
        self._lock = threading.RLock()

    @property
    def bootstrap(self) -> str:
        """The addresses for `bootstrap.servers`. Raises ClusterError before the first start."""
        self._require_addresses()
        return self._bootstrap

    @property
    def schema_registry(self) -> str:
        """The URLs of the schema registry on each node, if `schema.registry.enable` is set. Otherwise empty."""
        self._require_addresses()
        return self._schema_registry

    @schema_registry.setter
    def schema_registry(self, urls: str) -> None:
        self._schema_registry = urls

    def _require_addresses(self) -> None:
        if not self._bootstrap:
            raise ClusterError(NO_ADDRESS)

    @property
    def client_settings(self) -> dict[str, str]:
        """A new dict with all that a librdkafka client needs to connect: `Producer(cluster.client_settings)`."""
        return {"bootstrap.servers": self.bootstrap, **self._login}

    def close(self) -> None:
        """Close the connections."""
        with self._lock:
            self._disconnect()

    def reset(self, *, keep_topics: bool = False, timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Raises ClusterError: only nodes that were started for these tests may lose their data."""
        raise ClusterError(
            f"the cluster at {self.bootstrap} is not reset, because these tests have not started it: run pytest "
            "without --millstream-bootstrap, MILLSTREAM_BOOTSTRAP and an own kafka_bootstrap"
        )

    def create_topic(
        self,
        topic: str,
        *,
        partitions: int = 1,
        replication_factor: int = -1,
        configs: Mapping[str, object] | None = None,
    ) -> None:
        """Create a topic: `cluster.create_topic("orders", partitions=3)`. By default it has up to three replicas.

        When this returns, every node knows the topic."""
        from millstream.broker.operations.topics import NewTopic

        self._ask(NewTopic(topic, partitions, replication_factor, setting_texts(configs)).create)
        self._wait_until(
            lambda: self._all_nodes_report(topic, lambda partition: partition.leader_id >= 0),
            f"all nodes know topic {topic}",
        )

    def topics(self) -> list[str]:
        """The names of all topics except internal ones: `cluster.topics()`."""
        return [each.name or "" for each in self._ask(lambda client: client.topics(None)) if not each.is_internal]

    def delete_topic(self, topic: str) -> None:
        """Delete a topic with its records: `cluster.delete_topic("orders")`."""
        from millstream.broker.operations.topics import TopicDeletion

        self._ask(lambda client: TopicDeletion(topics=[topic]).apply(client).require_complete())

    def produce(
        self,
        topic: str,
        records: Records | Any,
        *,
        headers: Headers = (),
        encode: bool | Literal["avro-json"] = False,
        partitioner: str | None = None,
    ) -> None:
        """Write records: `cluster.produce("orders", ["one coffee", ("table 7", "two teas")])`.

        `records` is one value, or a list of values and of tuples with key, value and, if wanted, headers. `headers` are
        added to every record. Text is encoded as UTF-8. Returns when all in-sync replicas have the records.

        With `encode`, keys and values are written with the latest schemas of the subjects TOPIC-key and TOPIC-value.
        With `encode="avro-json"`, they are in Avro's own JSON, as `json.loads` returns it.

        `partitioner` is "java" or "librdkafka": the client whose default places the keys. Without it, the keys in the
        topic decide, or else Java's does."""
        from millstream.broker.client.new_records import NewRecord, NewRecords
        from millstream.broker.operations.imports import Import, Wish
        from millstream.broker.operations.partitioners import Partitioner, UnknownPartition
        from millstream.broker.tools.testing.topic_records import require_topic

        if partitioner not in (None, *Partitioner):
            raise ValueError(f'partitioner is "java" or "librdkafka", not {partitioner!r}')
        if isinstance(encode, str) and encode != "avro-json":
            raise ValueError(f'encode is True, False or "avro-json", not {encode!r}')
        shared = header_list(headers)
        if encode:
            from millstream.broker.tools.testing.schema_records import encode_records

            parts = encode_records(self._registry(), topic, records_to_encode(records), avro_json=encode == "avro-json")
        else:
            parts = plain_records(records)
        block = NewRecords.of(NewRecord(at, key, value, own + shared) for at, (key, value, own) in enumerate(parts))

        def write(client: Client) -> None:
            require_topic(client, topic, lambda: self._serving(client))
            try:
                Import(client, topic, Wish(Partitioner(partitioner) if partitioner else None)).write(block)
            except UnknownPartition as error:
                raise ClusterError(
                    f'{error}. To write the record, pass partitioner="librdkafka" or partitioner="java"'
                ) from None

        self._ask(write)

    def records(self, topic: str, *, decode: bool = False) -> list[StoredRecord]:
        """All committed records of a topic, partition by partition: `cluster.records("orders")`.

        With `decode`, keys and values that name a schema become Python values, such as dicts."""
        from millstream.broker.client.errors import UnknownTopic
        from millstream.broker.tools.testing.topic_records import TopicReader, missing_topic

        reader = TopicReader(topic)
        try:
            self._ask(reader.read)
        except UnknownTopic:
            raise UnknownTopic(self._ask(lambda client: missing_topic(client, topic))) from None
        return self._decoded(topic, reader.records) if decode else reader.records

    def wait_for_records(
        self, topic: str, count: int = 1, *, decode: bool = False, timeout_s: float = WAIT_TIMEOUT_S
    ) -> list[StoredRecord]:
        """Wait until a topic has at least `count` committed records: `cluster.wait_for_records("orders", 2)`.

        Returns all its records, like `records`. The topic need not exist yet."""
        from millstream.broker.client.errors import UnknownTopic
        from millstream.broker.tools.testing.topic_records import TopicReader, arrivals_text

        reader = TopicReader(topic)

        def has_enough() -> bool:
            with suppress(UnknownTopic):
                return self._ask(reader.read) >= count
            return False

        def seen() -> str:
            records = reader.records
            with suppress(ClusterError):  # then the error shows the bytes
                records = self._decoded(topic, records) if decode else records
            return self._ask(lambda client: arrivals_text(client, topic, records))

        self._wait_until(has_enough, f"{topic} has {count_text(count, 'record')}", timeout_s=timeout_s, seen=seen)
        return self._decoded(topic, reader.records) if decode else reader.records

    def wait_until_consumed(self, group: str, *topics: str, timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Wait until a group has committed or acknowledged all records: `cluster.wait_until_consumed("billing")`.

        Without `topics`, this waits for the topics of the group's subscriptions, assignments and offsets."""
        from millstream.broker.tools.testing.group_progress import is_at_end, why_not_at_end

        if not all(isinstance(topic, str) for topic in topics):
            raise TypeError('each topic is an argument: wait_until_consumed("billing", "orders", timeout_s=5)')
        self._wait_until(
            lambda: self._ask(lambda client: is_at_end(client, group, topics)),
            f"group {group} has reached the end",
            timeout_s=timeout_s,
            seen=lambda: self._ask(lambda client: why_not_at_end(client, group, topics)),
        )

    def leader(self, topic: str, partition: int = 0) -> int:
        """The id of the node that leads a partition: `cluster.leader("orders", 0)`.

        After a failure, this waits for the new leader."""
        leader = -1

        def has_leader() -> bool:
            nonlocal leader
            leader = {each.partition_index: each.leader_id for each in self._partitions(topic)}[partition]
            return leader in self._ask(self._serving)

        self._wait_until(has_leader, f"{topic}-{partition} has a leader")
        return leader

    def wait_until_in_sync(self, topic: str) -> None:
        """Wait until all replicas of a topic are in sync: `cluster.wait_until_in_sync("orders")`.

        Then any single node can be killed without losing records."""

        def is_in_sync(partition: MetadataResponsePartition) -> bool:
            return set(partition.isr_nodes) == set(partition.replica_nodes)

        # One node is not enough: after a pause, its metadata may still have the ISR from before.
        self._wait_until(
            lambda: all(map(is_in_sync, self._partitions(topic))) and self._all_nodes_report(topic, is_in_sync),
            f"all replicas of {topic} are in sync",
        )

    def wait_for_group(self, group: str, *, members: int = 1, timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Wait until a consumer group has its members: `cluster.wait_for_group("billing", members=2)`.

        It must have exactly `members` members. They must have begun to read all partitions of their topics, so that
        they get the next record."""
        problem = ""

        def is_reading() -> bool:
            nonlocal problem
            problem = self._ask(lambda client: _why_not_reading(client, group, members, self._consumer_reports))
            return not problem

        what = f"group {group} has {count_text(members, 'member')}"
        self._wait_until(is_reading, what, timeout_s=timeout_s, seen=lambda: problem)

    def expire_session(self, group: str, *, client_id: str | None = None) -> None:
        """Remove members from a consumer group, as if their sessions had expired: `cluster.expire_session("billing")`.

        Without `client_id`: all members."""
        from millstream.broker.operations.groups import plan_member_removal

        plan = self._ask(lambda client: plan_member_removal(client, group, client_id))
        if not plan.members:
            raise ClusterError(f"group {group} has no such member")
        self._ask(plan.apply)

    def _ask(self, action: Callable[[Client], T]) -> T:
        from millstream.broker.client.client import Bootstrap, Client, parse_addresses

        with self._lock:
            if self._client is None:
                addresses = parse_addresses(self._serving_addresses())
                bootstrap = Bootstrap(addresses, WAIT_TIMEOUT_S, self._security(), start_wait_s=self._start_wait_s)
                self._client = Client(bootstrap)
            return action(self._client)

    def _security(self) -> ClientSecurity | None:
        if not self._login:
            return None
        from millstream.broker.security.client_config import with_librdkafka_settings

        return with_librdkafka_settings(None, self._login)

    def _decoded(self, topic: str, records: list[StoredRecord]) -> list[StoredRecord]:
        from millstream.broker.tools.testing.schema_records import decode_records

        return decode_records(self._registry(), topic, records)

    def _registry(self) -> RegistryClient:
        from millstream.broker.client.registry import RegistryClient

        if not self.schema_registry:
            raise ClusterError(
                'encode and decode need a schema registry: add "schema.registry.enable": True to the settings, or set '
                "SCHEMA_REGISTRY_URL for a cluster that is already running"
            )
        tls, login = None, ""
        if (security := self._security()) is not None:
            tls, login = security.context, f"{self._login['sasl.username']}:{self._login['sasl.password']}"
        return RegistryClient(self._serving_registries(), timeout_s=WAIT_TIMEOUT_S, tls=tls, login=login)

    def _serving_registries(self) -> str:
        return self.schema_registry

    def _serving_addresses(self) -> str:
        """The addresses of nodes that respond."""
        return self.bootstrap

    def _serving(self, client: Client) -> Collection[int]:
        """The ids of the nodes that respond."""
        return client.retry(client.brokers)

    def _consumer_reports(self) -> list[Any] | None:
        """What each node has noted about its consumers. None if the nodes cannot be asked."""
        return None

    def _explanation(self) -> str:
        """Text to append to the error when the cluster does not reach an awaited state. Empty unless overridden."""
        return ""

    def _disconnect(self) -> None:
        if self._client is not None:
            self._client.close()
            self._client = None

    def _partitions(self, topic: str) -> list[MetadataResponsePartition]:
        return self._ask(lambda client: client.topics([topic])[0].partitions)

    def _all_nodes_report(self, topic: str, holds: PartitionCondition) -> bool:
        """Whether every node that responds knows the topic, and `holds` is true for each partition in its metadata."""
        return self._ask(lambda client: client.retry(lambda: _all_report(client, self._serving(client), topic, holds)))

    def _wait_until(
        self,
        holds: Callable[[], bool],
        what: str,
        *,
        timeout_s: float = WAIT_TIMEOUT_S,
        seen: Callable[[], str] = lambda: "",
    ) -> None:
        deadline, pause_s = monotonic_s() + timeout_s, POLL_S_MIN
        while not holds():
            if monotonic_s() > deadline:
                now = f" ({text})" if (text := seen()) else ""
                cause = BLOCKED_LOOP if _blocks_event_loop() else ""
                raise ClusterError(f"{cause}waited {timeout_s:g} s until {what}{now}{self._explanation()}")
            time.sleep(pause_s)
            pause_s = min(2 * pause_s, POLL_S_MAX)


def _blocks_event_loop() -> bool:
    """Whether a coroutine of asyncio has called this function. It does not import asyncio, which is slow."""
    try:
        return "asyncio" in sys.modules and sys.modules["asyncio"].get_running_loop() is not None
    except RuntimeError:
        return False


def _why_not_reading(client: Client, name: str, members: int, reports: Reports) -> str:
    """Empty if the group has so many members, and they will get every record that is written now."""
    from millstream.broker.client.groups import find_group
    from millstream.broker.extensions.faults.group_start import NOT_POLLING, why_not_started
    from millstream.broker.tools.testing.topic_records import missing_topic

    if (group := find_group(client, name)) is None:
        return "it does not exist" if members else ""
    if len(group.members) != members or group.state != ("Stable" if members else "Empty"):
        return f"its state is {group.state}, with {count_text(len(group.members), 'member')}"
    if not members:
        return ""
    if missing := group.subscribed - {each.name for each in client.topics(None)}:
        return f"it subscribes to a topic that you must create first: {missing_topic(client, min(missing))}"
    advice = "Let it poll during wait_for_group, or omit this wait and give it auto.offset.reset=earliest"
    return why_not_started(client, group, reports).replace(NOT_POLLING, f"{NOT_POLLING}. {advice}")


def _all_report(client: Client, nodes: Collection[int], topic: str, holds: PartitionCondition) -> bool:
    from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic, MetadataResponse

    # A node that missed its heartbeats cannot be asked: the metadata omits its address until its next heartbeat.
    if not set(nodes) <= set(client.brokers()):
        return False
    request = MetadataRequest(topics=[MetadataRequestTopic(name=topic)], allow_auto_topic_creation=False)
    for node in nodes:
        [found] = client.broker(node).send(request, MetadataResponse).topics
        if found.error_code or not all(map(holds, found.partitions)):
            return False
    return True
