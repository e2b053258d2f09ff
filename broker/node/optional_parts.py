"""Builds the parts of a node that a setting turns on. A node without them does not import them."""

from __future__ import annotations

import ssl
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING

from millstream.broker.config import BrokerConfig
from millstream.broker.metadata import MetadataImage
from millstream.broker.network import Listener
from millstream.broker.node.core import NodeCore
from millstream.broker.node.housekeeping import Housekeeping
from millstream.broker.node.metadata_services import MetadataServices
from millstream.broker.partition import PartitionTable
from millstream.broker.platform.platform import Platform
from millstream.broker.services import Services

if TYPE_CHECKING:
    from millstream.broker.extensions.admin.admin_port import AdminPort
    from millstream.broker.extensions.admin.meter import NodeMeter
    from millstream.broker.extensions.console.console import Console
    from millstream.broker.extensions.faults.control import FaultControl
    from millstream.broker.extensions.mirrors.mirrors import Mirrors
    from millstream.broker.extensions.schemas.registry import SchemaRegistry
    from millstream.broker.extensions.telemetry.apis import ClientTelemetry
    from millstream.broker.extensions.tiering.object_store import ObjectStore
    from millstream.broker.extensions.tiering.tiering import Tiering
    from millstream.broker.share_partitions import SharePartitionManager


async def check_http_addresses(config: BrokerConfig) -> None:
    """Check the addresses of the HTTP servers.

    Raises OSError if a port for HTTP is in use, or its address cannot be used."""
    asked = [
        ("the admin port", config.admin_host, config.admin_port, "admin.port or admin.host"),
        ("the port for tests", "127.0.0.1", config.test_control_port, "test.control.port"),
    ]
    if config.schema_registry_enable and config.is_broker:
        settings = "schema.registry.port or schema.registry.host"
        asked.append(("the schema registry", config.schema_registry_host, config.schema_registry_port, settings))
    for what, host, port, settings in asked:
        if port >= 0:
            from millstream.broker.network.http_server import check_address

            await check_address(what, host, port, settings)


def build_meter(config: BrokerConfig) -> NodeMeter | None:
    if config.admin_port < 0:
        return None
    from millstream.broker.extensions.admin.meter import NodeMeter

    return NodeMeter()


def build_admin_port(
    meter: NodeMeter,
    services: Services,
    listeners: Sequence[Listener],
    registry: SchemaRegistry | None,
    *,
    count_requests: Callable[[], None],
    other_processes: Mapping[int, int] | None,
) -> AdminPort:
    from millstream.broker.extensions.admin.admin_port import AdminPort
    from millstream.broker.extensions.admin.appended import AppendCounts
    from millstream.broker.extensions.admin.replica_changes import ReplicaChanges
    from millstream.broker.extensions.admin.sources import MetricsSources

    replica_changes = ReplicaChanges(services.node_id)
    services.metadata.subscribe(replica_changes.metadata_updated)
    sources = MetricsSources(
        services=services,
        listeners=listeners,
        meter=meter,
        appended=AppendCounts(services.partitions),
        replica_changes=replica_changes,
        ask_registry=None if registry is None else registry.look_up,
    )
    return AdminPort(sources, count_requests, _import_console, other_processes)


def _import_console() -> type[Console]:
    from millstream.broker.extensions.console.console import Console

    return Console


def http_tls(listeners: Sequence[Listener], *, is_enabled: bool) -> ssl.SSLContext | None:
    """HTTP servers use the current certificate of the first listener with TLS."""
    if not is_enabled:
        return None
    from millstream.broker.security.tls import following_context

    listener = next(listener for listener in listeners if listener.uses_tls)
    return following_context(lambda: listener.tls_context)


def build_schema_registry(core: NodeCore, metadata: MetadataServices) -> SchemaRegistry | None:
    config = core.dynamic_config.static
    if not config.schema_registry_enable or not config.is_broker:
        return None
    from millstream.broker.extensions.schemas.registry import SchemaRegistry

    return SchemaRegistry(
        node_id=config.node_id,
        publisher=core.publisher,
        controller=metadata.controller,
        connect=metadata.connection_to,
        clock=core.clock,
        loop=core.loop,
        slices=core.slices,
    )


def build_telemetry(core: NodeCore) -> ClientTelemetry | None:
    config = core.dynamic_config.static
    if not config.telemetry_otlp_endpoint:
        return None
    from millstream.broker.extensions.telemetry.apis import ClientTelemetry
    from millstream.broker.extensions.telemetry.clients import TelemetryClients
    from millstream.broker.extensions.telemetry.collector import Collector

    clients = TelemetryClients(
        new_id=core.new_uuid, now_ms=core.clock.monotonic_ms, bytes_max=config.telemetry_max_bytes
    )
    collector = Collector(config.telemetry_otlp_endpoint, clock=core.clock, loop=core.loop)
    telemetry = ClientTelemetry(config, clients, collector)
    core.publisher.subscribe(telemetry.metadata_updated)
    return telemetry


def build_object_store(config: BrokerConfig, platform: Platform) -> ObjectStore | None:
    """Returns None without tiered storage. Raises ConfigError."""
    if not config.remote_log_storage_system_enable or not config.is_broker:
        return None
    from millstream.broker.extensions.tiering.cloud_store import open_object_store

    options = config.object_store_options()
    store: ObjectStore = (platform.open_object_store or open_object_store)(options.pop("url"), options)
    return store


def build_tiering(core: NodeCore, partitions: PartitionTable, metadata: MetadataServices) -> Tiering | None:
    store = build_object_store(core.dynamic_config.static, core.platform)
    if store is None:
        return None
    from millstream.broker.extensions.tiering.remote_log_requests import RemoteLogRequests
    from millstream.broker.extensions.tiering.tiering import Tiering

    node_id = core.dynamic_config.static.node_id
    return Tiering(
        store,
        RemoteLogRequests(metadata.channel, metadata.quorum.wait_applied, node_id=node_id),
        node_id=node_id,
        config=core.dynamic_config.current,
        clock=core.clock,
        rng=core.platform.rng,
        publisher=core.publisher,
        partitions=partitions,
    )


class Mirroring:
    """The mirrors of a node. They begin when the metadata have the first one, or at the first command about them."""

    def __init__(self, services: Services, metadata: MetadataServices) -> None:
        self._services = services
        self._metadata = metadata
        self._mirrors: Mirrors | None = None
        services.mirrors = self._carry_out
        services.metadata.subscribe(lambda _, image: self._begin_if_used(image))
        self._begin_if_used(services.metadata.image)

    def _begin_if_used(self, image: MetadataImage) -> None:
        if image.mirrors and self._mirrors is None:
            self._begin()

    def _begin(self) -> Mirrors:
        from millstream.broker.extensions.mirrors.mirrors import Mirrors

        self._mirrors = Mirrors(self._services, self._metadata.channel, self._metadata.quorum.wait_applied)
        return self._mirrors

    async def _carry_out(self, command: bytes) -> bytes:
        from millstream.broker.extensions.mirrors.commands import carry_out

        return await carry_out(self._mirrors or self._begin(), command)

    async def stop(self) -> None:
        if self._mirrors is not None:
            await self._mirrors.stop()


def build_fault_control(
    config: BrokerConfig, housekeeping: Housekeeping, share_partitions: Callable[[], SharePartitionManager]
) -> FaultControl | None:
    if config.test_control_port < 0:
        return None
    from millstream.broker.extensions.faults.control import FaultControl

    return FaultControl(
        config.test_control_directory or f"{config.data_directory}/test-control",
        config.node_id,
        {"retention": housekeeping.apply_retention, "compaction": housekeeping.compact_everything},
        lambda ms: share_partitions().pass_time(ms),
    )
