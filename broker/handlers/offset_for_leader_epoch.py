"""OffsetForLeaderEpoch (API key 23): the end offset of a leader epoch. Readers use it to detect a truncated log.

v1 also returns the epoch that was found (KIP-279), v2 checks the current leader epoch of the reader (KIP-320), v3 adds
the replica id, v4 is flexible.

With tiered storage, the epochs of records that are only in object storage are known, too.
"""

from __future__ import annotations

import logging

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.handler_support.locating import find_by_name
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Resource
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.offset_for_leader_epoch import (
    EpochEndOffset,
    OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition,
    OffsetForLeaderTopicResult,
)
from millstream.wal import StorageError

TOPIC_PERMISSION = permission_of(ApiKey.OFFSET_FOR_LEADER_EPOCH, Resource.TOPIC)

logger = logging.getLogger(__name__)


def handle(
    services: Services, context: RequestContext, request: OffsetForLeaderEpochRequest
) -> Steps[OffsetForLeaderEpochResponse]:
    response = OffsetForLeaderEpochResponse()
    for topic in request.topics:
        result = OffsetForLeaderTopicResult(topic=topic.topic)
        response.topics.append(result)
        for requested in topic.partitions:
            result.partitions.append(_end_offset(services, context, topic.topic, requested))
            yield
    return response


def _end_offset(
    services: Services, context: RequestContext, topic: str, requested: OffsetForLeaderPartition
) -> EpochEndOffset:
    answer = EpochEndOffset(partition=requested.partition)
    try:
        require(services, context, TOPIC_PERMISSION, topic)
        partition = find_by_name(services, topic, requested.partition)
        error = partition.check_leader(requested.current_leader_epoch)
    except KafkaError as absent:
        error = absent.code
    if error is not ErrorCode.NONE:
        answer.error_code = error
        return answer
    log = partition.log
    # KIP-279: the current epoch has no end yet. The leader returns its log end offset.
    try:
        epochs = log.leader_epochs
        if services.tiering is not None:
            epochs = services.tiering.reader.leader_epochs(partition)
    except StorageError as error:
        logger.error("cannot read the leader epochs of %s: %s", partition, error)
        answer.error_code = ErrorCode.KAFKA_STORAGE_ERROR
        return answer
    answer.leader_epoch, answer.end_offset = epochs.end_offset_for(requested.leader_epoch, log.log_end_offset)
    return answer
