"""Copies a topic within its cluster: creates the copy, and finds which records are committed."""

from __future__ import annotations

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_configs
from millstream.broker.client.consumer import complete_batches
from millstream.broker.client.topics import create_topic
from millstream.protocol.config_numbers import ConfigSource, ResourceType
from millstream.protocol.messages.fetch import AbortedTransaction
from millstream.protocol.records import Buffer, ControlType, read_batch_header, read_control_type

# Settings that a copy does not get, because their values name partitions and nodes of the original topic.
OMITTED_SETTINGS = ("leader.replication.throttled.replicas", "follower.replication.throttled.replicas")


def create_copy(client: Client, source: str, name: str, partitions: int, replication_factor: int) -> bytes:
    """Create an empty topic with the own settings of `source`. Returns its id."""
    own = {
        each.name: each.value or ""
        for each in describe_configs(client, ResourceType.TOPIC, source)
        if each.config_source == ConfigSource.TOPIC and each.name not in OMITTED_SETTINGS
    }
    return create_topic(
        client, name, partitions=partitions, replication_factor=replication_factor, configs=own
    ).topic_id


class Outcomes:
    """Which transactions of a partition are not committed, from the last stable offset to an end.

    A broker does not report that beyond an open transaction. So `scan` must first find the markers."""

    def __init__(self, start: int, end: int) -> None:
        self.next_offset, self._end = start, end
        # The first offset of each transaction without a marker, by producer id.
        self.open: dict[int, int] = {}
        # The producer id and the first offset of each aborted transaction, and the offset of its marker.
        self._aborted: list[tuple[int, int, int]] = []

    def scan(self, data: Buffer) -> None:
        """Note the batches that were fetched from `next_offset` on."""
        for position, _ in complete_batches(data):
            header = read_batch_header(data, position)
            if header.base_offset >= self._end:
                self.next_offset = self._end
                return
            self.next_offset = header.next_offset
            if header.is_control:
                first = self.open.pop(header.producer_id, None)
                if first is not None and read_control_type(data, position, header) is ControlType.ABORT:
                    self._aborted.append((header.producer_id, first, header.base_offset))
            elif header.is_transactional:
                self.open.setdefault(header.producer_id, header.base_offset)

    def uncommitted(self, offset: int) -> list[AbortedTransaction]:
        """The aborted and the open transactions, as a Fetch response for `offset` would list the aborted ones."""
        found = [(producer_id, first) for producer_id, first, marker in self._aborted if marker >= offset]
        return [
            AbortedTransaction(producer_id=each, first_offset=first) for each, first in (*found, *self.open.items())
        ]
