"""Small admin requests, which only call a service of the controller. Each function has the name of its API."""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.handler_support.calls import within
from millstream.broker.network.request import RequestContext
from millstream.broker.security import ALTER_CLUSTER
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.controller import UnregisterBrokerRequest, UnregisterBrokerResponse
from millstream.protocol.messages.delegation_tokens import (
    ExpireDelegationTokenRequest,
    ExpireDelegationTokenResponse,
    RenewDelegationTokenRequest,
    RenewDelegationTokenResponse,
)
from millstream.protocol.messages.quorum import (
    AddRaftVoterRequest,
    AddRaftVoterResponse,
    RemoveRaftVoterRequest,
    RemoveRaftVoterResponse,
)


async def unregister_broker(
    services: Services, context: RequestContext, request: UnregisterBrokerRequest
) -> UnregisterBrokerResponse:
    """UnregisterBroker (API key 64): removes the registration of a broker that was shut down permanently (KIP-500)."""
    require(services, context, ALTER_CLUSTER)
    await services.brokers.unregister(request.broker_id)
    await services.voters.forget(request.broker_id)
    return UnregisterBrokerResponse(error_message=None)


async def add_raft_voter(
    services: Services, context: RequestContext, request: AddRaftVoterRequest
) -> AddRaftVoterResponse:
    """AddRaftVoter (API key 80): makes an observer of the metadata log a voter (KIP-853).

    In v1, a client can ask for a response before the change is committed. This broker always commits first."""
    require(services, context, ALTER_CLUSTER)
    _check_cluster(services, request.cluster_id)
    addresses = [(listener.host, listener.port) for listener in request.listeners]
    await within(request.timeout_ms, services.voters.add(request.voter_id, request.voter_directory_id, addresses))
    return AddRaftVoterResponse(error_message=None)


async def remove_raft_voter(
    services: Services, context: RequestContext, request: RemoveRaftVoterRequest
) -> RemoveRaftVoterResponse:
    """RemoveRaftVoter (API key 81): makes a voter of the metadata log an observer (KIP-853)."""
    require(services, context, ALTER_CLUSTER)
    _check_cluster(services, request.cluster_id)
    await services.voters.remove(request.voter_id, request.voter_directory_id)
    return RemoveRaftVoterResponse(error_message=None)


def _check_cluster(services: Services, cluster_id: str | None) -> None:
    if cluster_id and cluster_id != services.cluster_id:
        raise KafkaError(ErrorCode.INCONSISTENT_CLUSTER_ID, f"this is cluster {services.cluster_id}")


# Only the owner of a token and its renewers may renew it or let it expire. They need no other permission.


async def renew_delegation_token(
    services: Services, context: RequestContext, request: RenewDelegationTokenRequest
) -> RenewDelegationTokenResponse:
    """RenewDelegationToken (API key 39): extends the life of a token."""
    expires_ms = await services.tokens.renew(context.session.principal, request.hmac, request.renew_period_ms)
    return RenewDelegationTokenResponse(expiry_timestamp_ms=expires_ms)


async def expire_delegation_token(
    services: Services, context: RequestContext, request: ExpireDelegationTokenRequest
) -> ExpireDelegationTokenResponse:
    """ExpireDelegationToken (API key 40): shortens the life of a token, or removes it."""
    expires_ms = await services.tokens.expire(context.session.principal, request.hmac, request.expiry_time_period_ms)
    return ExpireDelegationTokenResponse(expiry_timestamp_ms=expires_ms)
