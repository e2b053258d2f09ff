"""GetTelemetrySubscriptions and PushTelemetry (API keys 71 and 72), for nodes with a collector (KIP-714)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Any

from millstream.broker.config.node_settings import TelemetrySettings
from millstream.broker.event_loop.background import in_worker
from millstream.broker.extensions.telemetry.clients import TelemetryClients
from millstream.broker.extensions.telemetry.collector import Collector
from millstream.broker.extensions.telemetry.otlp import with_attributes
from millstream.broker.extensions.telemetry.subscriptions import client_properties, subscriptions_of
from millstream.broker.handler_support import Services
from millstream.broker.handlers.api_versions import with_apis
from millstream.broker.metadata import MetadataDelta, MetadataImage
from millstream.broker.network import Api
from millstream.broker.network.request import RequestContext
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.telemetry import (
    GetTelemetrySubscriptionsRequest,
    GetTelemetrySubscriptionsResponse,
    PushTelemetryRequest,
    PushTelemetryResponse,
)
from millstream.protocol.records import Compression, decompress

# The codecs that clients may use, in Kafka's order of preference.
COMPRESSION_TYPES = (Compression.ZSTD, Compression.LZ4, Compression.GZIP, Compression.SNAPPY)
UNPACKED_BYTES_MAX = 16 * 1024 * 1024


class ClientTelemetry:
    def __init__(self, config: TelemetrySettings, clients: TelemetryClients, collector: Collector) -> None:
        self._bytes_max = config.telemetry_max_bytes
        self._clients = clients
        self.collector = collector
        # One at a time, because a small request can unpack to `UNPACKED_BYTES_MAX`.
        self._unpacking = asyncio.Lock()

    def metadata_updated(self, delta: MetadataDelta, image: MetadataImage) -> None:
        if any(kind == ResourceType.CLIENT_METRICS for kind, _ in delta.changed_configs):
            self._clients.subscribe(subscriptions_of(image))

    def with_telemetry(self, apis: Mapping[int, Api]) -> dict[int, Api]:
        """A listener's `apis` plus GetTelemetrySubscriptions and PushTelemetry."""
        handlers: dict[ApiKey, Callable[..., Any]] = {
            ApiKey.GET_TELEMETRY_SUBSCRIPTIONS: self._subscriptions,
            ApiKey.PUSH_TELEMETRY: self._push,
        }
        return with_apis(
            apis,
            *[Api(key=key, min_version=0, max_version=0, handle=handle) for key, handle in handlers.items()],
        )

    async def stop(self) -> None:
        await self.collector.stop()

    def _subscriptions(
        self, _: Services, context: RequestContext, request: GetTelemetrySubscriptionsRequest
    ) -> GetTelemetrySubscriptionsResponse:
        try:
            instance_id, wanted = self._clients.subscription(request.client_instance_id, context.session)
        except KafkaError as error:
            return GetTelemetrySubscriptionsResponse(error_code=error.code)
        return GetTelemetrySubscriptionsResponse(
            client_instance_id=instance_id,
            subscription_id=wanted.subscription_id,
            accepted_compression_types=list(COMPRESSION_TYPES),
            push_interval_ms=wanted.interval_ms,
            telemetry_max_bytes=self._bytes_max,
            delta_temporality=True,
            requested_metrics=list(wanted.metrics),
        )

    async def _push(self, _: Services, context: RequestContext, request: PushTelemetryRequest) -> PushTelemetryResponse:
        session = context.session
        try:
            self._clients.check_push(request, session)
            if request.metrics:
                attributes = list(client_properties(request.client_instance_id, session))
                async with self._unpacking:
                    metrics = await in_worker(
                        _unpack, request.metrics, Compression(request.compression_type), attributes
                    )
                if not self.collector.add(metrics):
                    raise KafkaError(ErrorCode.THROTTLING_QUOTA_EXCEEDED, "the collector is too slow")
        except KafkaError as error:
            return PushTelemetryResponse(error_code=error.code)
        return PushTelemetryResponse()


def _unpack(metrics: bytes, codec: Compression, attributes: list[tuple[str, str]]) -> bytes:
    """Decompress the metrics of a client, and add `attributes` to them.

    Raises KafkaError INVALID_RECORD, as Kafka does if its receiver fails."""
    try:
        return with_attributes(decompress(codec, metrics, decompressed_bytes_max=UNPACKED_BYTES_MAX), attributes)
    except (KafkaError, ValueError) as error:
        raise KafkaError(ErrorCode.INVALID_RECORD, str(error)) from None
