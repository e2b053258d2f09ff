"""Fills in the responses to produce requests: offsets, errors, and the leaders of partitions that have moved."""

from __future__ import annotations

from collections.abc import Mapping

from millstream.broker.handler_support import Services
from millstream.broker.log import AppendResult, InvalidRecords
from millstream.broker.metadata.listener_view import MOVED, LeaderHints
from millstream.protocol import decode
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.fetch import LeaderIdAndEpoch, NodeEndpoint
from millstream.protocol.messages.produce import BatchIndexAndErrorMessage, PartitionProduceResponse, ProduceResponse

CURRENT_LEADER_MIN_VERSION = 10
# A response names the new leaders of at most so many partitions. The client finds the others in the metadata.
LEADER_HINTS_MAX = 500
# Bytes before the body of a response: the size and the correlation id. Flexible versions add one byte for the header's
# empty tagged fields.
HEADER_BYTES = 8
# The base offset of a correction that changes only the error code.
AS_ENCODED = -2

# The error message that a producer gets with a storage error. It is generic, because a failed write passes only an
# error code to the requests that wait for it.
STORAGE_MESSAGE = "the disk of the broker refused the records; `millstream cluster health` and the broker's log say why"


def fill_in(response: PartitionProduceResponse, result: AppendResult) -> None:
    response.base_offset = result.base_offset
    response.log_append_time_ms = result.log_append_time_ms
    response.log_start_offset = result.log_start_offset


def fill_in_error(response: PartitionProduceResponse, error: KafkaError) -> None:
    response.error_code = error.code
    response.base_offset = response.log_append_time_ms = response.log_start_offset = -1
    reason = STORAGE_MESSAGE if error.code is ErrorCode.KAFKA_STORAGE_ERROR else None
    response.error_message = error.message or reason
    if isinstance(error, InvalidRecords):
        response.record_errors = [
            BatchIndexAndErrorMessage(batch_index=position, batch_index_error_message=message)
            for position, message in error.record_errors
        ]


def add_leader_hints(services: Services, version: int, listener: str, response: ProduceResponse) -> None:
    """KIP-951: name the current leader of each partition that this node does not lead."""
    if version < CURRENT_LEADER_MIN_VERSION:
        return
    moved = [
        (partition, topic.name or topic.topic_id)
        for topic in response.responses
        for partition in topic.partition_responses
        if partition.error_code in MOVED
    ]
    if moved:
        hints = LeaderHints(services.metadata.image, listener, LeaderIdAndEpoch, NodeEndpoint, services.node_id)
        for partition, topic_name_or_id in moved[:LEADER_HINTS_MAX]:
            hints.add(partition, topic_name_or_id, partition.index)
        response.node_endpoints = hints.endpoints


def with_corrections(
    encoded: bytes, version: int, is_flexible: bool, corrections: Mapping[int, PartitionProduceResponse]
) -> ProduceResponse:
    """Decode a response, and replace the results of some partitions, by their place in the request."""
    response = decode(ProduceResponse, version, memoryview(encoded)[HEADER_BYTES + is_flexible :])
    place = 0
    for topic in response.responses:
        partitions = topic.partition_responses
        for position, prepared in enumerate(partitions):
            correction = corrections.get(place)
            if correction is not None and correction.base_offset == AS_ENCODED:
                prepared.error_code = correction.error_code
            elif correction is not None:
                correction.index = prepared.index
                partitions[position] = correction
            place += 1
    return response


def with_throttle_time(encoded: bytes, is_flexible: bool, throttle_ms: int) -> bytes:
    """Write the throttle time into an encoded response."""
    # It is the last field. Only the tagged fields of flexible versions follow.
    end = len(encoded) - is_flexible
    return encoded[: end - 4] + throttle_ms.to_bytes(4, "big") + encoded[end:]
