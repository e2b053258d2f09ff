"""AlterUserScramCredentials (API key 51): sets and deletes passwords for logins with SCRAM (KIP-554).

The client sends the salted password. The controller stores only the keys that it derives from the salted password to
check logins.
"""

from __future__ import annotations

from millstream.broker.event_loop.slices import collect
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.network.request import RequestContext
from millstream.broker.security import ALTER_CLUSTER
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages.scram import (
    AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult,
)


async def handle(
    services: Services, context: RequestContext, request: AlterUserScramCredentialsRequest
) -> AlterUserScramCredentialsResponse:
    try:
        require(services, context, ALTER_CLUSTER)
        results = [(each.user, each.error) for each in await services.controller.alter_scram_credentials(request)]
    except KafkaError as error:
        names = [deletion.name for deletion in request.deletions] + [change.name for change in request.upsertions]
        results = [(name, error) for name in dict.fromkeys(names)]
    return AlterUserScramCredentialsResponse(
        results=await services.slices.run(collect(_result(user, error) for user, error in results))
    )


def _result(user: str, error: KafkaError | None) -> AlterUserScramCredentialsResult:
    if error is None:
        return AlterUserScramCredentialsResult(user=user, error_message=None)
    return AlterUserScramCredentialsResult(user=user, error_code=error.code, error_message=error.message)
