"""CompactLog (private API key 10020): `records erase` asks a replica to compact its log up to an offset.

The answer does not wait for the compaction. A restart forgets the request, so the client repeats it until the values
are gone. It needs WRITE, because a producer can cause compactions anyway. `min.compaction.lag.ms` still holds.
"""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.handler_support.locating import find_by_name
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Resource
from millstream.protocol.api_keys import PrivateApiKey
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.internal import CompactLogRequest, CompactLogResponse


def handle(services: Services, context: RequestContext, request: CompactLogRequest) -> CompactLogResponse:
    require(services, context, permission_of(PrivateApiKey.COMPACT_LOG, Resource.TOPIC), request.topic)
    partition = find_by_name(services, request.topic, request.partition)
    if not services.config.log_cleaner_enable:
        raise KafkaError(ErrorCode.POLICY_VIOLATION, "it compacts nothing, because of log.cleaner.enable=false")
    services.request_compaction(partition.log, request.end_offset)
    return CompactLogResponse()
