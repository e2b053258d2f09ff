"""TxnOffsetCommit (API key 28): commits a group's offsets as part of a transaction (KIP-98).

The offsets become visible when the transaction commits. v2 adds leader epochs (KIP-320). v3 is flexible and adds the
member and its generation, which fences replaced consumers (KIP-447). v4 may return TRANSACTION_ABORTABLE, and v5 also
adds the group to the transaction (KIP-890). v6 names topics by id (KIP-516).
"""

from __future__ import annotations

from functools import partial

from millstream.broker.coordination import TransactionalProducer
from millstream.broker.event_loop.slices import Steps, count_elements
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import check
from millstream.broker.handler_support.locating import find_by_name
from millstream.broker.handlers.offset_commit import check_topic
from millstream.broker.metadata import CONSUMER_OFFSETS
from millstream.broker.network.request import Answer, Deferred, HandlerResult, RequestContext
from millstream.broker.security import READ_GROUP, WRITE_TRANSACTIONAL_ID
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.committed_offsets import TxnOffsetCommitRequest, TxnOffsetCommitResponse

TOPIC_ID_MIN_VERSION = 6


def handle(
    services: Services, context: RequestContext, request: TxnOffsetCommitRequest
) -> HandlerResult[TxnOffsetCommitResponse]:
    return services.slices.finish_or_run(_commit(services, context, request), count_elements(request.topics))


def _commit(
    services: Services, context: RequestContext, request: TxnOffsetCommitRequest
) -> Steps[Answer[TxnOffsetCommitResponse]]:
    """Returns a `Deferred`, or a coroutine if the transaction's coordinator must be asked first."""
    version = context.api_version
    commit = services.groups.offsets.begin_transactional_commit(request, version)
    refusal = _refusal(services, context, request)
    yield from commit.read(partial(check_topic, services, context, refusal, version >= TOPIC_ID_MIN_VERSION))
    try:
        partition = find_by_name(services, CONSUMER_OFFSETS, services.groups.partition_of(request.group_id))
    except KafkaError as error:
        commit.refuse(coordinator_error(error.code))
        return commit
    verifier = services.transaction_verifier
    sender = version, request.transactional_id, TransactionalProducer(request.producer_id, request.producer_epoch)
    unverified = verifier.unverified_offsets(*sender, partition) if commit.accepted else None
    if unverified is None:
        yield from commit.append()
        return commit

    async def verify_and_append() -> Deferred[TxnOffsetCommitResponse]:
        # The sender may have lost a permission during the wait.
        if code := await verifier.verify_offsets(*sender, unverified) or _refusal(services, context, request):
            commit.refuse(coordinator_error(code))
        elif appending := services.slices.finish_or_run(commit.append(), len(commit.accepted)):
            await appending
        return commit

    return verify_and_append()


def _refusal(services: Services, context: RequestContext, request: TxnOffsetCommitRequest) -> ErrorCode:
    refusal = check(services, context, WRITE_TRANSACTIONAL_ID, request.transactional_id)
    return refusal or check(services, context, READ_GROUP, request.group_id)


def coordinator_error(code: ErrorCode) -> ErrorCode:
    """The error for a producer: errors of the group's `__consumer_offsets` partition become NOT_COORDINATOR."""
    if code in (
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.KAFKA_STORAGE_ERROR,
    ):
        return ErrorCode.NOT_COORDINATOR
    return code
