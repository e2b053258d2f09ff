"""For how long the next records of a group have waited. Only the headers of batches are read."""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import suppress
from itertools import islice

from millstream.broker.client.client import Client
from millstream.broker.client.consumer import Progress, fetch_once
from millstream.broker.client.errors import ClientError
from millstream.protocol import ErrorCode, KafkaError, ProtocolError, TopicPartition
from millstream.protocol.records import BatchHeader

PARTITIONS_MAX = 100
# How many transaction markers and aborted batches may come before the record.
SKIPPED_BATCHES_MAX = 16


def waiting_records(
    client: Client, offsets: Mapping[TopicPartition, int], ends: Mapping[TopicPartition, int]
) -> dict[TopicPartition, tuple[int, int]]:
    """The offset and the age in milliseconds of the first committed record from each offset on.

    A partition is missing if it has no such record, or is unreadable."""
    records = {}
    with suppress(ClientError):
        for key, offset in islice(offsets.items(), PARTITIONS_MAX):
            try:
                header = _next_batch(client, key, offset, ends[key])
            except (KafkaError, ProtocolError) as error:
                if isinstance(error, KafkaError) and error.code is ErrorCode.THROTTLING_QUOTA_EXCEEDED:
                    break  # each further partition would wait for the quota
                continue
            if header is not None:
                records[key] = max(offset, header.base_offset), round(time.time() * 1000) - header.max_timestamp
    return records


def _next_batch(client: Client, key: TopicPartition, offset: int, end: int) -> BatchHeader | None:
    headers: list[BatchHeader] = []

    def note(header: BatchHeader) -> bool:
        headers.append(header)
        return False

    progress = Progress({key: offset}, {key: end}, read_committed=True, partition_bytes=1, is_wanted=note)
    progress.throttled_s_max = 0
    for _ in range(SKIPPED_BATCHES_MAX + 1):
        if headers or progress.idle_s or not progress.unfinished():
            break
        list(fetch_once(client, progress, [key]))
    return headers[0] if headers else None
