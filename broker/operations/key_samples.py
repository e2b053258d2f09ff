"""Reads the newest and the oldest keys of each partition of a topic, for `partitioners.py`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_configs
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.errors import ClientError
from millstream.broker.client.offsets import end_offsets, first_offsets
from millstream.protocol import KafkaError, TopicPartition
from millstream.protocol.config_numbers import ResourceType

# A sample has the keys of so many records at an end of each partition.
SAMPLE_RECORDS = 50
SAMPLE_FETCH_BYTES = 64 * 1024
# How long a consumer quota may hold back a fetch of the sample: for one window of the quota, with a margin.
THROTTLED_SAMPLE_S_MAX = 15.0

# Keys with their partitions. librdkafka sends an empty key to any partition, so these are left out.
Sample = set[tuple[bytes, int]]


class KeySampler:
    """`is_complete` says whether the last `read` has reached every partition."""

    def __init__(self, client: Client, topic: str, partition_count: int, *, may_read: bool = True) -> None:
        self._client, self._may_read = client, may_read
        self._partitions = [(topic, index) for index in range(partition_count)]
        self.is_complete = False

    def read(self, *, with_oldest: bool) -> Iterator[Sample]:
        """Yields the sample in parts. After an error it ends early, and is not complete."""
        self.is_complete = False
        if not self._may_read:
            return
        with suppress(ClientError, KafkaError):
            led = self._client.with_leader(self._partitions)
            firsts, ends = first_offsets(self._client, led), end_offsets(self._client, led)
            newest = {partition: max(firsts[partition], ends[partition] - SAMPLE_RECORDS) for partition in led}
            yield from self._first_keys(newest, ends)
            if with_oldest:
                yield from self._first_keys(firsts, newest)
            self.is_complete = len(led) == len(self._partitions)

    def _first_keys(self, starts: dict[TopicPartition, int], ends: dict[TopicPartition, int]) -> Iterator[Sample]:
        """Counts records instead of offsets, because a compaction leaves gaps. Raises ClientError or KafkaError."""
        progress = Progress(dict(starts), dict(ends), partition_bytes=SAMPLE_FETCH_BYTES, with_headers=False)
        progress.idle_s_max, progress.throttled_s_max = self._client.bootstrap.timeout_s, THROTTLED_SAMPLE_S_MAX
        missing = dict.fromkeys(starts, SAMPLE_RECORDS)
        for partition, records in consume(self._client, progress):
            keys = records.keys[: missing[partition]]
            missing[partition] -= len(keys)
            if not missing[partition]:
                progress.ends[partition] = starts[partition]
            yield {(key, partition[1]) for key in keys if key}
        if progress.has_timed_out:
            raise ClientError("no records have arrived in time")


def compacts(client: Client, topic: str) -> bool | None:
    """None if the settings of the topic cannot be read."""
    try:
        settings = describe_configs(client, ResourceType.TOPIC, topic, keys=["cleanup.policy"])
    except (ClientError, KafkaError):
        return None
    return any("compact" in (setting.value or "") for setting in settings)
