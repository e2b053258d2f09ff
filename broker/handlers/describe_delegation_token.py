"""DescribeDelegationToken (API key 41): the tokens that the sender may see, with their passwords.

The sender sees its own tokens and those that it may renew. To see any other token, it needs the permission DESCRIBE for
that token, or DESCRIBE_TOKENS for the token's owner.
"""

from __future__ import annotations

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import is_allowed
from millstream.broker.network.request import RequestContext
from millstream.broker.security import DelegationToken, Operation, Permission, Resource, token_hmac
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.delegation_tokens import (
    DescribedDelegationToken,
    DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse,
    TokenPrincipal,
)

DESCRIBE = Permission(Resource.DELEGATION_TOKEN, Operation.DESCRIBE)
DESCRIBE_TOKENS = Permission(Resource.USER, Operation.DESCRIBE_TOKENS)


def handle(
    services: Services, context: RequestContext, request: DescribeDelegationTokenRequest
) -> Steps[DescribeDelegationTokenResponse]:
    """List the visible tokens of the requested owners. If `owners` is null, list those of all owners."""
    if not context.session.may_use_tokens:
        raise KafkaError(ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED)
    secret = services.tokens.secret
    owners = None
    if request.owners is not None:
        owners = {f"{owner.principal_type}:{owner.principal_name}" for owner in request.owners}
    found = []
    for token in services.metadata.image.delegation_tokens.values():
        if (owners is None or token.owner in owners) and _is_visible(services, context, token):
            found.append(_described(token, secret))
        yield
    return DescribeDelegationTokenResponse(tokens=found)


def _is_visible(services: Services, context: RequestContext, token: DelegationToken) -> bool:
    if context.session.principal in (token.owner, token.requester, *token.renewers):
        return True
    if services.authorizer is None:
        return False
    return is_allowed(services, context, DESCRIBE, token.token_id) or is_allowed(
        services, context, DESCRIBE_TOKENS, token.owner
    )


def _described(token: DelegationToken, secret: str) -> DescribedDelegationToken:
    owner_type, _, owner_name = token.owner.partition(":")
    requester_type, _, requester_name = token.requester.partition(":")
    renewers = []
    for renewer in token.renewers:
        kind, _, name = renewer.partition(":")
        renewers.append(TokenPrincipal(principal_type=kind, principal_name=name))
    return DescribedDelegationToken(
        principal_type=owner_type,
        principal_name=owner_name,
        token_requester_principal_type=requester_type,
        token_requester_principal_name=requester_name,
        issue_timestamp=token.issued_ms,
        expiry_timestamp=token.expires_ms,
        max_timestamp=token.max_ms,
        token_id=token.token_id,
        hmac=token_hmac(secret, token.token_id),
        renewers=renewers,
    )
