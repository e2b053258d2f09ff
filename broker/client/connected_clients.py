"""The clients of a whole cluster, for `millstream clients` and the console: asks each broker, and adds up the rows."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError, check
from millstream.broker.client.reassignments import fenced_brokers
from millstream.broker.client.releases import THREADS_MAX
from millstream.broker.security import Resource
from millstream.broker.text.printing import count_text, duration_text
from millstream.protocol.api_keys import PrivateApiKey
from millstream.protocol.messages.internal import DescribeClientsRequest, DescribeClientsResponse, DescribedClient

_MINUTE_MS = 60_000
_QUOTAS_MIN_VERSION = 1
_CANNOT_TELL = "cannot tell who is connected, because it runs Apache Kafka or an older Millstream"


@dataclass(frozen=True, slots=True)
class ClientFilter:
    """None matches all. `topic` also matches the topic of the last error.

    With `matches_parts`, a name matches if it contains the text, in any case."""

    topic: str | None = None
    user: str | None = None
    client_id: str | None = None
    host: str | None = None
    with_nodes: bool = False
    matches_parts: bool = False


@dataclass(slots=True)
class ClientRow:
    """The fields are those of `DescribedClient`. `error_topic` is the topic that `last_error` names.

    `throttled_ms` is the longest time of any node, and `quotas` has the limit of each quota that has caused it."""

    user: str | None
    client_id: str | None
    host: str | None
    is_node: bool
    software: str | None
    nodes: list[int]
    connections: int
    left_ms_ago: int | None
    dropped_rows: int
    requests: int
    bytes_in: int
    bytes_out: int
    throttled_ms: int
    writes: list[str]
    reads: list[str]
    groups: list[str]
    lacks_names: bool
    last_error: str | None = None
    error_topic: str | None = None
    error_ms_ago: int | None = None
    quotas: dict[str, float] = field(default_factory=dict)

    @property
    def load(self) -> float:
        """The bytes of the last minute. A long pause hides them, so a throttled client counts with its quota."""
        allowed = sum(rate for key, rate in self.quotas.items() if key.endswith("_byte_rate"))
        return max(self.bytes_in + self.bytes_out, allowed * self.throttled_ms / 1000)

    @property
    def name(self) -> str | None:
        return f"({count_text(self.dropped_rows, 'dropped row')})" if self.dropped_rows else self.client_id or None

    @property
    def connections_text(self) -> str:
        return f"{self.connections:,}" if self.left_ms_ago is None else f"left {_ago(self.left_ms_ago)}"

    @property
    def throttled_text(self) -> str | None:
        if not self.throttled_ms:
            return None
        pause = f"{self.throttled_ms} ms" if self.throttled_ms < 1000 else duration_text(self.throttled_ms / 1000)
        return f"{pause} by {self.quotas_text}" if self.quotas else pause

    @property
    def quotas_text(self) -> str:
        return " and ".join(f"{key}={rate:.16g}" for key, rate in self.quotas.items())

    @property
    def error_text(self) -> str | None:
        return None if self.error_ms_ago is None else f"{self.last_error} ({_ago(self.error_ms_ago)})"


@dataclass(slots=True)
class ClientList:
    """`clients` has the busiest first. `missing` has a sentence for each node whose clients are unknown."""

    clients: list[ClientRow] = field(default_factory=list)
    missing: list[str] = field(default_factory=list)
    # Sentences about what the limits of nodes have left out.
    notes: list[str] = field(default_factory=list)


def list_clients(client: Client, wanted: ClientFilter) -> ClientList:
    """Raises ClientError if no broker can tell, and KafkaError without DESCRIBE on the cluster."""
    nodes, result = client.retry(client.brokers), ClientList()
    fenced = sorted(fenced_brokers(client).difference(nodes))
    with ThreadPoolExecutor(THREADS_MAX) as pool:
        answers = dict(zip(nodes, pool.map(partial(_ask, client), nodes), strict=True))
    if nodes and all(each == _CANNOT_TELL for each in answers.values()):
        raise ClientError(f"the broker {_CANNOT_TELL}")
    answers |= dict.fromkeys(fenced, "is stopped or cut off")
    by_key: dict[object, dict[int, DescribedClient]] = {}
    for node, answer in answers.items():
        if isinstance(answer, str):
            result.missing.append(f"The clients of node {node} are unknown: it {answer}.")
            continue
        for each in answer:
            if wanted.with_nodes or not each.is_node:
                by_key.setdefault((each.user, each.client_id, each.host, each.is_node), {})[node] = each
    # A filter applies to the sum, because a client can write to a topic on one node, and fail on another.
    rows = [_sum(parts) for parts in by_key.values()]
    if dropped := sum(row.dropped_rows for row in rows):
        result.notes.append(f"So many clients have left that the nodes have dropped {count_text(dropped, 'row')}.")
    if shortened := sum(row.lacks_names for row in rows):
        result.notes.append(f"The nodes have left out some topics or groups of {count_text(shortened, 'client')}.")
    result.clients = [row for row in rows if _matches(wanted, row)]
    result.clients.sort(key=lambda row: (-row.load, -row.throttled_ms, row.user or "", row.client_id or ""))
    return result


def throttled_clients(client: Client, nodes: Iterable[int]) -> list[ClientRow]:
    """A row for each client that one of these nodes has throttled in the last minute, as far as the user may know.

    Raises ClientError or KafkaError."""
    rows = []
    for node in nodes:
        broker = client.broker(node)
        if broker.api_versions.get(PrivateApiKey.DESCRIBE_CLIENTS, (0, 0))[1] >= _QUOTAS_MIN_VERSION:
            response = broker.send(DescribeClientsRequest(only_throttled=True), DescribeClientsResponse)
            check(response.error_code, response.error_message, about="cannot list the clients")
            rows += [_sum({node: described}) for described in response.clients if described.quotas]
    return rows


def _ask(client: Client, node: int) -> list[DescribedClient] | str:
    """The clients of a node, or why they are unknown."""
    broker = None
    try:
        broker = client.broker(node)
        response = broker.send(DescribeClientsRequest(), DescribeClientsResponse)
    except ClientError as error:
        if broker is not None and PrivateApiKey.DESCRIBE_CLIENTS not in broker.api_versions:
            return _CANNOT_TELL
        return f"does not answer ({error})"
    check(response.error_code, response.error_message, about="cannot list the clients")
    return response.clients


def _sum(by_node: Mapping[int, DescribedClient]) -> ClientRow:
    parts = list(by_node.values())
    connections = sum(each.connections for each in parts)
    row = ClientRow(
        user=parts[0].user,
        client_id=parts[0].client_id,
        host=parts[0].host,
        is_node=parts[0].is_node,
        software=max(each.software for each in parts) or None,
        nodes=list(by_node),
        connections=connections,
        left_ms_ago=None if connections else min(each.left_ms_ago for each in parts),
        dropped_rows=sum(each.dropped_rows for each in parts),
        requests=sum(each.requests for each in parts),
        bytes_in=sum(each.bytes_in for each in parts),
        bytes_out=sum(each.bytes_out for each in parts),
        throttled_ms=max(each.throttled_ms for each in parts),
        writes=sorted({name for each in parts for name in each.writes}),
        reads=sorted({name for each in parts for name in each.reads}),
        groups=sorted({name for each in parts for name in each.groups}),
        lacks_names=any(each.lacks_names for each in parts),
        quotas=dict(sorted((quota.key, quota.rate) for part in parts for quota in part.quotas)),
    )
    if failed := [each for each in parts if each.failure]:
        last = min(failed, key=_error_rank)
        row.last_error, row.error_ms_ago = last.failure + _subject(last), last.failed_ms_ago
        row.error_topic = last.failed_name if last.failed_resource == Resource.TOPIC else None
    return row


def _error_rank(client: DescribedClient) -> int:
    """The lowest is shown. As on each node, a wrong password outranks other errors for a minute."""
    return client.failed_ms_ago - (_MINUTE_MS if client.is_wrong_password else 0)


def _subject(client: DescribedClient) -> str:
    if not client.failed_resource:
        return ""
    kind = Resource(client.failed_resource).name.lower().replace("_", " ")
    return f" for a {kind} that you may not see" if client.failed_name is None else f" for {kind} {client.failed_name}"


def _matches(wanted: ClientFilter, row: ClientRow) -> bool:
    def has(text: str | None, *names: str | None) -> bool:
        if text is not None and wanted.matches_parts:
            return any(text.casefold() in name.casefold() for name in names if name)
        return text in (None, *names)

    return (
        has(wanted.topic, row.error_topic, *row.writes, *row.reads)
        and has(wanted.user, row.user)
        and has(wanted.client_id, row.client_id)
        and has(wanted.host, row.host)
    )


def _ago(age_ms: int) -> str:
    return f"{duration_text(age_ms // 1000)} ago"
