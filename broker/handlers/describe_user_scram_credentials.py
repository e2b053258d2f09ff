"""DescribeUserScramCredentials (API key 50): the mechanisms and iterations of users, never their keys (KIP-554)."""

from __future__ import annotations

from collections import Counter

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.metadata import MetadataImage
from millstream.broker.network.request import RequestContext
from millstream.broker.security import DESCRIBE_CLUSTER
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.scram import (
    CredentialInfo,
    DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
)


def handle(
    services: Services, context: RequestContext, request: DescribeUserScramCredentialsRequest
) -> Steps[DescribeUserScramCredentialsResponse]:
    """Describe the requested users, or all users if the list is empty or null."""
    require(services, context, DESCRIBE_CLUSTER)
    credentials = _by_user(services.metadata.image)
    asked = Counter([each.name for each in request.users]) if request.users else Counter(list(credentials))
    results = []
    for user, count in asked.items():
        result = DescribeUserScramCredentialsResult(user=user, error_message=None)
        if count > 1:
            result.error_code = ErrorCode.DUPLICATE_RESOURCE
            result.error_message = (
                f"Cannot describe SCRAM credentials for the same user twice in a single request: {user}"
            )
        elif user not in credentials:
            result.error_code = ErrorCode.RESOURCE_NOT_FOUND
            result.error_message = f"Attempt to describe a user credential that does not exist: {user}"
        else:
            result.credential_infos = credentials[user]
        results.append(result)
        yield
    return DescribeUserScramCredentialsResponse(error_message=None, results=results)


def _by_user(image: MetadataImage) -> dict[str, list[CredentialInfo]]:
    users: dict[str, list[CredentialInfo]] = {}
    for (mechanism, user), credential in image.scram_credentials.items():
        users.setdefault(user, []).append(CredentialInfo(mechanism=mechanism, iterations=credential.iterations))
    return users
