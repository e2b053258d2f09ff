"""Who uses the console, and what they may do: the same as with any other Kafka client."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any

from millstream.broker.event_loop.slices import Slices
from millstream.broker.handlers import APIS
from millstream.broker.health.findings import Finding, worst_first
from millstream.broker.network.http import HttpError
from millstream.broker.request import RequestContext, Session
from millstream.broker.security import CLUSTER_NAME, DESCRIBE_CLUSTER, Permission
from millstream.broker.services import Services
from millstream.broker.services.access import is_allowed, require
from millstream.broker.services.calls import call
from millstream.broker.services.cluster_health import everything_wrong, findings_of_cluster
from millstream.protocol import Request
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode, KafkaError


class Visitor:
    def __init__(self, services: Services, session: Session) -> None:
        self.services = services
        self._session = session

    @property
    def principal(self) -> str:
        return self._session.principal

    def may(self, permission: Permission, name: str = CLUSTER_NAME) -> bool:
        return is_allowed(self.services, self._context(ApiKey.METADATA, 0), permission, name)

    def require(self, permission: Permission, name: str = CLUSTER_NAME) -> None:
        """Raises HttpError if the visitor lacks the permission."""
        try:
            require(self.services, self._context(ApiKey.METADATA, 0), permission, name)
        except KafkaError as error:
            raise HttpError(HTTPStatus.FORBIDDEN, error.message) from None

    async def findings(self, slices: Slices) -> list[Finding]:
        """What is wrong with the cluster, and with its nodes if the visitor may describe the cluster."""
        context = self._context(ApiKey.METADATA, 0)
        if self.may(DESCRIBE_CLUSTER):
            return await everything_wrong(self.services, context, slices)
        return worst_first(await findings_of_cluster(self.services, context, slices))

    def quota_wait_ms(self, read_bytes: int) -> int:
        """Count records that were read for the visitor.

        If the result is not 0, the quota is used up. Then do not show the records. The visitor can read them again when
        this time has passed."""
        quotas = self.services.quotas
        return quotas.fetch_throttle_ms(self._session, read_bytes) if quotas.are_set else 0

    async def call(self, request: Request) -> Any:
        """The response of this node to a request of the visitor, in the newest version. Raises HttpError."""
        key = request.__schema__.api
        assert isinstance(key, ApiKey)
        api = APIS[key]
        try:
            response = await call(api.handle, self.services, self._context(key, api.max_version), request)
        except KafkaError as error:
            raise refusal(error.code, error.message) from None
        check(response)
        return response

    def _context(self, key: ApiKey, version: int) -> RequestContext:
        return RequestContext(key, version, 0, self._session)


def check(result: Any) -> None:
    """Raises HttpError if the response, or a part of it, has an error code."""
    code = getattr(result, "error_code", 0)
    if code:
        raise refusal(code, getattr(result, "error_message", None))


def refusal(code: int, message: str | None) -> HttpError:
    error = ErrorCode(code)
    status = HTTPStatus.FORBIDDEN if error.name.endswith("AUTHORIZATION_FAILED") else HTTPStatus.BAD_REQUEST
    return HttpError(status, message or error.name.lower().replace("_", " "))
