"""Makes the replicas of a topic compact at once, for an erasure.

Millstream has a request for that. Kafka has none, so there `max.compaction.lag.ms` is lowered for a while.
"""

from __future__ import annotations

from collections.abc import Callable

from millstream.broker.client.client import Client
from millstream.broker.client.configs import Alterations, alter_configs, describe_configs
from millstream.broker.client.errors import check
from millstream.protocol import TopicPartition
from millstream.protocol.api_keys import PrivateApiKey
from millstream.protocol.config_numbers import ConfigSource, ResourceType
from millstream.protocol.messages.internal import CompactLogRequest, CompactLogResponse

MIN_LAG, MAX_LAG = "min.compaction.lag.ms", "max.compaction.lag.ms"
SHORT_LAG_MS = 1000


def takes_requests(client: Client, node_id: int) -> bool:
    return PrivateApiKey.COMPACT_LOG in client.broker(node_id).api_versions


def request_compaction(client: Client, node_id: int, partition: TopicPartition, end_offset: int) -> None:
    """Does not wait. An `end_offset` of 0 only checks that the node would do it. Raises ClientError or KafkaError."""
    request = CompactLogRequest(topic=partition[0], partition=partition[1], end_offset=end_offset)
    response = client.broker(node_id).send(request, CompactLogResponse)
    check(response.error_code, response.error_message, about=f"node {node_id}")


class ShortLag:
    """Lowers `max.compaction.lag.ms` of a topic, and restores it."""

    def __init__(self, client: Client, topic: str) -> None:
        self._client, self._topic = client, topic
        self._undoing: Alterations | None = None

    def require_permission(self) -> None:
        if changes := self._changes():
            self._alter(changes[0], validate_only=True)

    def shorten(self, report: Callable[[str], None]) -> None:
        if changes := self._changes():
            change, undoing = changes
            option = f"--set {MAX_LAG}={undoing.set[MAX_LAG]}" if undoing.set else f"--delete {MAX_LAG}"
            report(
                f"Waiting for the compaction, with a lower {MAX_LAG}. If this process is killed, run: millstream "
                f"configs alter topic {self._topic} {option}"
            )
            self._undoing = undoing
            self._alter(change)

    def restore(self) -> None:
        if self._undoing is not None:
            self._client.disconnect()  # Ctrl-C may have interrupted a request
            self._alter(self._undoing)

    def _changes(self) -> tuple[Alterations, Alterations] | None:
        """The change and its undoing. None if the lag is short enough."""
        described = describe_configs(self._client, ResourceType.TOPIC, self._topic, keys=[MIN_LAG, MAX_LAG])
        shortest, longest = (next(each for each in described if each.name == name) for name in (MIN_LAG, MAX_LAG))
        wanted_ms = max(SHORT_LAG_MS, int(shortest.value or 0))
        if int(longest.value or 0) <= wanted_ms:
            return None
        is_own = longest.config_source == ConfigSource.TOPIC
        undoing = Alterations(set={MAX_LAG: longest.value or ""}) if is_own else Alterations(delete=[MAX_LAG])
        return Alterations(set={MAX_LAG: str(wanted_ms)}), undoing

    def _alter(self, change: Alterations, *, validate_only: bool = False) -> None:
        alter_configs(self._client, ResourceType.TOPIC, self._topic, change, validate_only=validate_only)
