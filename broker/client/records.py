"""DeleteRecords requests."""

from __future__ import annotations

from collections.abc import Mapping

from millstream.broker.client.client import Client
from millstream.broker.wire.requests import delete_records_request
from millstream.protocol import ErrorCode, KafkaError, TopicPartition
from millstream.protocol.messages.topics import DeleteRecordsResponse

# Explanations by error code, because DeleteRecords responses have no messages.
_REASONS = {
    ErrorCode.POLICY_VIOLATION: "the topic is only compacted. Delete single keys with `millstream records "
    "erase`, or set cleanup.policy=compact,delete",
    ErrorCode.INVALID_TOPIC_EXCEPTION: "records of internal topics cannot be deleted",
    ErrorCode.TOPIC_AUTHORIZATION_FAILED: "you need the permission to delete the topic",
}


def delete_records(
    client: Client, offsets: Mapping[TopicPartition, int]
) -> tuple[dict[TopicPartition, int], list[KafkaError]]:
    """Delete the records before an offset of each partition. Returns the new first offsets, and what was refused."""
    return client.retry(lambda: _delete_records(client, offsets))


def _delete_records(
    client: Client, offsets: Mapping[TopicPartition, int]
) -> tuple[dict[TopicPartition, int], list[KafkaError]]:
    first: dict[TopicPartition, int] = {}
    failures = []
    for connection, led in client.by_leader(offsets):
        request = delete_records_request({one: offsets[one] for one in led}, timeout_ms=client.timeout_ms)
        for found in connection.send(request, DeleteRecordsResponse).topics:
            for result in found.partitions:
                if result.error_code == ErrorCode.NONE:
                    first[found.name, result.partition_index] = result.low_watermark
                    continue
                code = ErrorCode(result.error_code)
                name = f"{found.name}-{result.partition_index}"
                error = KafkaError(code, f"{name}: {_REASONS[code]}" if code in _REASONS else name)
                if code.retriable:
                    raise error  # retry the whole request, which is safe: deleting records twice does no harm
                failures.append(error)
    return first, failures
