"""SaslHandshake (API key 17): selects the mechanism of a login.

network/login.py handles a connection's first login. This handler serves re-authentication, on connections whose login
expires (KIP-368). On other connections the answer is ILLEGAL_SASL_STATE, and the connection stays open.
"""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.network.request import HandlerResult, RequestContext
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.sasl import SaslHandshakeRequest, SaslHandshakeResponse


def handle(
    services: Services, context: RequestContext, request: SaslHandshakeRequest
) -> HandlerResult[SaslHandshakeResponse]:
    if context.session.reauthentication is not None:
        return context.session.reauthentication.handshake(request)
    return SaslHandshakeResponse(error_code=ErrorCode.ILLEGAL_SASL_STATE)
