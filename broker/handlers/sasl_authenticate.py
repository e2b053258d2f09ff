"""SaslAuthenticate (API key 36): one message of a login.

network/login.py handles a connection's first login. This handler serves re-authentication, on connections whose login
expires (KIP-368). On other connections the answer is ILLEGAL_SASL_STATE, and the connection stays open.

Unlike Kafka:
- SCRAM accepts a final nonce that repeats the client's part in front, as librdkafka before 2.6.1 sends it. Kafka 4
  refuses these clients.
- OAUTHBEARER works without an expected audience, but only for tokens that name no audience. Kafka 4.4 refuses to start
  without that setting.
"""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.network.request import HandlerResult, RequestContext
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.sasl import SaslAuthenticateRequest, SaslAuthenticateResponse

NO_LOGIN = "SaslAuthenticate must follow SaslHandshake, on a listener with SASL"


def handle(
    services: Services, context: RequestContext, request: SaslAuthenticateRequest
) -> HandlerResult[SaslAuthenticateResponse]:
    if context.session.reauthentication is not None:
        return context.session.reauthentication.authenticate(request)
    return SaslAuthenticateResponse(error_code=ErrorCode.ILLEGAL_SASL_STATE, error_message=NO_LOGIN)
