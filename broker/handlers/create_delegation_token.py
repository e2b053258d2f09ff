"""CreateDelegationToken (API key 38): a token with which a program can log in as a user (KIP-48).

v3 can create tokens for other users (KIP-373), which needs the permission CREATE_TOKENS for them.
"""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import check
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Operation, Permission, Resource, token_hmac
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.delegation_tokens import CreateDelegationTokenRequest, CreateDelegationTokenResponse

CREATE_TOKENS = Permission(Resource.USER, Operation.CREATE_TOKENS)
USER = "User"


async def handle(
    services: Services, context: RequestContext, request: CreateDelegationTokenRequest
) -> CreateDelegationTokenResponse:
    requester = context.session.principal
    kind, _, name = requester.partition(":")
    if request.owner_principal_name:
        kind, name = request.owner_principal_type or "", request.owner_principal_name
    owner = f"{kind}:{name}"
    if owner != requester and (code := check(services, context, CREATE_TOKENS, owner)):
        return _refusal(code, requester, owner)
    if {kind, *(renewer.principal_type for renewer in request.renewers)} != {USER}:
        return _refusal(ErrorCode.INVALID_PRINCIPAL_TYPE, requester, owner)
    renewers = [f"{renewer.principal_type}:{renewer.principal_name}" for renewer in request.renewers]
    try:
        token = await services.tokens.create(
            owner=owner, requester=requester, renewers=renewers, max_lifetime_ms=request.max_lifetime_ms
        )
        password = token_hmac(services.tokens.secret, token.token_id)
    except KafkaError as error:
        return _refusal(error.code, requester, owner)
    response = _refusal(ErrorCode.NONE, requester, owner)
    response.issue_timestamp_ms = token.issued_ms
    response.expiry_timestamp_ms = token.expires_ms
    response.max_timestamp_ms = token.max_ms
    response.token_id = token.token_id
    response.hmac = password
    return response


def _refusal(code: ErrorCode, requester: str, owner: str) -> CreateDelegationTokenResponse:
    owner_type, _, owner_name = owner.partition(":")
    requester_type, _, requester_name = requester.partition(":")
    return CreateDelegationTokenResponse(
        error_code=code,
        principal_type=owner_type,
        principal_name=owner_name,
        token_requester_principal_type=requester_type,
        token_requester_principal_name=requester_name,
    )
