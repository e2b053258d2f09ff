"""The parts of a node that a setting turns on. This is the only module of the broker that knows the extensions.

A node does not import a part that is off.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

from millstream.broker.config import BrokerConfig
from millstream.broker.coordination import Coordinator
from millstream.broker.handler_support import Services
from millstream.broker.health.findings import Finding
from millstream.broker.log import KEEP_OLD_RECORDS, LIFTED_RETENTION, PAUSE_MIRRORS, REWIND_GROUPS, Disk
from millstream.broker.metadata import EMPTY_IMAGE, MetadataImage, restored_ms
from millstream.broker.network import Address, Api, Dispatcher, Listener
from millstream.broker.node.core import NodeCore
from millstream.broker.node.housekeeping import Housekeeping
from millstream.broker.node.listeners import NodeListeners
from millstream.broker.node.metadata_services import MetadataServices
from millstream.broker.partition import PartitionTable, TieredStorage
from millstream.broker.platform.memory import MemoryShares
from millstream.broker.platform.platform import Platform

if TYPE_CHECKING:
    from millstream.broker.extensions.admin.admin_port import AdminPort
    from millstream.broker.extensions.admin.meter import NodeMeter
    from millstream.broker.extensions.after_restore import GroupRewind
    from millstream.broker.extensions.console.console import Console
    from millstream.broker.extensions.faults.control import FaultControl, ResetStep
    from millstream.broker.extensions.faults.members import OpenMembers
    from millstream.broker.extensions.faults.rules import ResetOptions
    from millstream.broker.extensions.lifted_retention import LiftedRetention
    from millstream.broker.extensions.mirrors.mirrors import Mirrors
    from millstream.broker.extensions.schemas.http_port import RegistryPort
    from millstream.broker.extensions.schemas.registry import SchemaRegistry
    from millstream.broker.extensions.setup.node_checks import StartSetup
    from millstream.broker.extensions.setup.node_reset import NodeReset
    from millstream.broker.extensions.setup.node_setup import NodeSetup
    from millstream.broker.extensions.telemetry.apis import ClientTelemetry
    from millstream.broker.extensions.tiering.object_store import ObjectStore
    from millstream.broker.extensions.tiering.tiering import Tiering


class OptionalParts:
    """Owns the parts of a node that a setting turns on, such as tiered storage and the schema registry.

    The node calls the methods in the order in which they are defined. Each method skips the parts that are off.

    `other_processes` has the admin ports of the other nodes of `serve --processes`, see `Node`."""

    def __init__(self, config: BrokerConfig, platform: Platform, other_processes: Mapping[int, int] | None) -> None:
        self._config = config
        self._platform = platform
        self._other_processes = other_processes
        self._setup: StartSetup | None = None
        # The metadata that the data directory had before this start.
        self._former_metadata = EMPTY_IMAGE
        self._meter: NodeMeter | None = None
        self._tiering: Tiering | None = None
        self._registry: SchemaRegistry | None = None
        self._registry_port: RegistryPort | None = None
        self._telemetry: ClientTelemetry | None = None
        self._fault_control: FaultControl | None = None
        self._dispatcher: Dispatcher | None = None
        self._reset: NodeReset | None = None
        self._admin_port: AdminPort | None = None
        self._mirroring: Mirroring | None = None
        self._rewind: GroupRewind | None = None
        self._lifted: LiftedRetention | None = None
        self._applied_setup: NodeSetup | None = None

    # --- checks, before anything on the disk changes -----------------------------------------------------------

    def check_setup(self, metadata: MetadataImage, *, is_alone: bool) -> None:
        """Read the set-up (topics and other resources to create at the start), and check it against `metadata`.

        `metadata` is what the data directory contains, which is current if the node `is_alone`. Raises ConfigError."""
        config = self._config
        self._former_metadata = metadata
        if not config.is_broker or not (config.setup_file or config.create_topics):
            return
        from millstream.broker.extensions.setup.node_checks import checked_setup

        self._setup = checked_setup(
            config,
            metadata=metadata if is_alone else None,
            brokers_max=1 if config.is_controller and not config.controller_listeners else None,
        )

    def check_remote_logs(self, metadata: MetadataImage) -> None:
        """`metadata` is what the data directory contains. Raises WrongDirectory."""
        if metadata.remote_logs and self._config.remote_log_storage_system_enable:
            from millstream.broker.extensions.tiering.lineage_checkpoint import refuse_discarded_history

            refuse_discarded_history(self._platform.filesystem, self._config.data_directory, metadata)

    async def check_settings(self) -> None:
        """Raises OSError if an HTTP port cannot be used, and ConfigError for wrong settings of the object store."""
        await check_http_addresses(self._config)
        build_object_store(self._config, self._platform)

    # --- building ----------------------------------------------------------------------------------------------

    def add_meter(self) -> Callable[[float], None] | None:
        """Returns the function that counts a commit of the journal with its duration. None if metrics are off."""
        self._meter = build_meter(self._config)
        return None if self._meter is None else self._meter.count_commit

    def add_tiering(
        self, core: NodeCore, metadata: MetadataServices, partitions: PartitionTable
    ) -> TieredStorage | None:
        """Build tiered storage, if it is on. `PartitionServices` starts and stops it, together with replication."""
        self._tiering = build_tiering(core, partitions, metadata, self._former_metadata)
        return self._tiering

    def add_coordinators(self, core: NodeCore, metadata: MetadataServices) -> list[Coordinator]:
        self._registry = build_schema_registry(core, metadata)
        return [] if self._registry is None else [self._registry]

    def add_apis(
        self, apis: Mapping[int, Api], core: NodeCore, services: Services, housekeeping: Housekeeping
    ) -> Mapping[int, Api]:
        """Returns `apis` plus the APIs that the schema registry, telemetry and fault injection add or wrap."""
        if self._registry is not None:
            from millstream.broker.extensions.schemas.http_port import RegistryPort, with_registry

            self._registry_port = RegistryPort(self._registry, services, self._platform.memory)
            services.partitions.on_leadership(self._registry.reserve)
            apis = with_registry(apis, self._registry)
        self._telemetry = build_telemetry(core)
        if self._telemetry is not None:
            apis = self._telemetry.with_telemetry(apis)
        self._fault_control = build_fault_control(
            self._config, housekeeping, services, partial(self._reset_step, services)
        )
        if self._fault_control is not None:
            apis = self._fault_control.apis(apis)
        return apis

    def add_admin_port(
        self, apis: Mapping[int, Api], dispatcher: Dispatcher, services: Services, listeners: NodeListeners
    ) -> None:
        """Build the admin port, if it is on.

        `apis` are the handlers of `dispatcher`. When the admin port begins to count requests, it replaces them with
        counting wrappers."""
        self._dispatcher = dispatcher
        meter = self._meter
        if meter is not None:
            self._admin_port = build_admin_port(
                meter,
                services,
                listeners.for_clients,
                self._registry,
                self._tiering,
                memory=self._platform.memory,
                count_requests=lambda: dispatcher.replace_apis(meter.apis(apis)),
                other_processes=self._other_processes,
            )

    # --- the start ---------------------------------------------------------------------------------------------

    async def before_joining(self, listeners: NodeListeners) -> None:
        """Open the admin port, so that health checks show what the node waits for."""
        if self._admin_port is not None:
            tls = http_tls(listeners.for_clients, is_enabled=self._config.admin_ssl_enable)
            await self._admin_port.start(self._config.admin_host, self._config.admin_port, tls)

    async def before_retention(self, services: Services, metadata: MetadataServices, has_old_metadata: bool) -> None:
        """Keep the records of a restored broker. Raises StorageError.

        Metadata from a backup can have a shorter retention, so it counts too if the cluster has returned to it."""
        former, disk = self._former_metadata, Disk(self._platform.filesystem, 1)
        has_returned = has_old_metadata and restored_ms(former) != restored_ms(services.metadata.image)
        keeps_records = self._is_asked_for(KEEP_OLD_RECORDS) or (has_returned and former.cluster_id)
        if keeps_records or self._is_asked_for(LIFTED_RETENTION):
            from millstream.broker.extensions.after_restore import keep_old_records
            from millstream.broker.extensions.lifted_retention import LiftedRetention

            self._lifted = LiftedRetention(disk, self._config.data_directory, services.metadata)
            await self._lifted.open()
            if keeps_records:
                await keep_old_records(services, metadata.forwarder, disk, self._lifted)
        if self._is_asked_for(PAUSE_MIRRORS):
            from millstream.broker.extensions.after_restore import pause_mirrors

            await pause_mirrors(services, metadata.channel, metadata.quorum.wait_applied, disk)

    def after_joining(self, services: Services, metadata: MetadataServices) -> None:
        if self._config.is_broker:
            self._mirroring = Mirroring(services, metadata, self._platform.memory)

    async def rewind_groups(self, services: Services, dispatcher: Dispatcher, endpoints: Mapping[str, Address]) -> None:
        """Begin to correct the groups of a restored broker. Its blocking client needs a thread."""
        if self._config.is_broker and self._platform.has_threads and self._is_asked_for(REWIND_GROUPS):
            from millstream.broker.extensions.after_restore import GroupRewind

            address = endpoints[services.config.inter_broker_listener_name or ""]
            self._rewind = GroupRewind(services, dispatcher, address, Disk(self._platform.filesystem, 1))
            await self._rewind.start()

    def _is_asked_for(self, name: str) -> bool:
        return self._platform.filesystem.exists(f"{self._config.data_directory}/{name}")

    @property
    def has_setup(self) -> bool:
        return self._setup is not None

    async def apply_setup(
        self,
        services: Services,
        dispatcher: Dispatcher,
        *,
        endpoints: Mapping[str, Address],
        serve_brokers: Callable[[], Awaitable[None]],
        serve_clients: Callable[[], Awaitable[None]],
        stop_requested: asyncio.Event,
    ) -> None:
        """Apply the set-up file, if there is one. Raises ConfigError if the cluster refuses it.

        The set-up calls `serve_brokers` and `serve_clients` when their listeners may open."""
        if self._setup is None:
            return
        from millstream.broker.extensions.setup.node_setup import NodeSetup

        self._applied_setup = setup = NodeSetup(
            self._setup, services, dispatcher, self._registry, endpoints=endpoints, former=self._former_metadata
        )
        await setup.run(serve_brokers=serve_brokers, serve_clients=serve_clients, stop_requested=stop_requested)

    async def serve_clients(self, listeners: NodeListeners) -> None:
        config = self._config
        if self._registry_port is not None:
            tls = http_tls(listeners.for_clients, is_enabled=config.schema_registry_ssl_enable)
            await self._registry_port.start(config.schema_registry_host, config.schema_registry_port, tls)
        if self._fault_control is not None:
            await self._fault_control.start(config.test_control_port)

    def findings(self) -> Iterator[Finding]:
        """What is wrong with the outside services of mirrors and telemetry, or still open after the start."""
        if self._rewind is not None:
            yield from self._rewind.findings()
        if self._applied_setup is not None:
            yield from self._applied_setup.findings()
        if self._lifted is not None:
            yield from self._lifted.findings(self._config.node_id)
        if self._mirroring is not None:
            yield from self._mirroring.findings()
        if self._telemetry is not None:
            yield from self._telemetry.collector.findings(self._config.node_id)

    async def _reset_step(
        self, services: Services, step: str, metadata_offset: int, options: ResetOptions, members: OpenMembers
    ) -> dict[str, object]:
        if self._reset is None:
            from millstream.broker.extensions.setup.node_reset import NodeReset

            assert self._dispatcher is not None
            self._reset = NodeReset(self._setup, services, self._dispatcher, self._registry)
        return await self._reset.run(step, metadata_offset, options, members)

    # --- the stop ----------------------------------------------------------------------------------------------

    def stop_serving_clients(self) -> None:
        if self._fault_control is not None:
            self._fault_control.stop()
        if self._reset is not None:
            self._reset.close()
        if self._registry_port is not None:
            self._registry_port.stop()

    async def stop_background_work(self) -> None:
        if self._rewind is not None:
            await self._rewind.stop()
        if self._mirroring is not None:
            await self._mirroring.stop()
        if self._telemetry is not None:
            await self._telemetry.stop()

    def close(self) -> None:
        if self._admin_port is not None:
            self._admin_port.stop()

    # --- addresses, see `Node` ---------------------------------------------------------------------------------

    @property
    def console_url(self) -> str:
        return "" if self._admin_port is None else self._admin_port.console_url

    @property
    def admin_port(self) -> int:
        return -1 if self._admin_port is None else self._admin_port.port

    @property
    def schema_registry_url(self) -> str:
        return "" if self._registry_port is None else self._registry_port.url


def memory_shares_of_extensions(config: BrokerConfig) -> int:
    """One share each for tiered reads, uploads, the schema registry, telemetry and the admin port."""
    others = config.schema_registry_enable, bool(config.telemetry_otlp_endpoint), config.admin_port >= 0
    return 2 * config.remote_log_storage_system_enable + sum(others)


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
    tiering: Tiering | None,
    *,
    memory: MemoryShares,
    count_requests: Callable[[], None],
    other_processes: Mapping[int, int] | None,
) -> AdminPort:
    from millstream.broker.extensions.admin.admin_port import AdminPort
    from millstream.broker.extensions.admin.appended import AppendCounts
    from millstream.broker.extensions.admin.replica_changes import ReplicaChanges
    from millstream.broker.extensions.admin.sources import MetricsSources

    replica_changes = ReplicaChanges(services.node_id)
    services.metadata.subscribe(replica_changes.metadata_updated)
    services.metadata.subscribe(meter.metadata_updated)
    sources = MetricsSources(
        services=services,
        listeners=listeners,
        meter=meter,
        appended=AppendCounts(services.partitions),
        replica_changes=replica_changes,
        ask_registry=None if registry is None else registry.look_up,
        tiering=tiering,
        memory=memory,
    )
    return AdminPort(sources, count_requests, _import_console, other_processes)


def _import_console() -> type[Console]:
    from millstream.broker.extensions.console.console import Console

    return Console


def http_tls(listeners: Sequence[Listener], *, is_enabled: bool) -> ssl.SSLContext | None:
    """Return the TLS context for an HTTP server, or None if not `is_enabled`.

    The context always uses the current certificate of the first listener with TLS."""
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
        change_log=core.change_log,
        clock=core.clock,
        loop=core.loop,
        slices=core.slices,
        memory=core.platform.memory,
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
    collector = Collector(config.telemetry_otlp_endpoint, clock=core.clock, loop=core.loop, memory=core.platform.memory)
    telemetry = ClientTelemetry(config, clients, collector)
    core.publisher.subscribe(telemetry.metadata_updated)
    return telemetry


def build_object_store(config: BrokerConfig, platform: Platform) -> ObjectStore | None:
    """Build the object store for tiered storage. Returns None if tiered storage is off. Raises ConfigError."""
    if not config.remote_log_storage_system_enable or not config.is_broker:
        return None
    from millstream.broker.extensions.tiering.cloud_store import open_object_store

    options = config.object_store_options()
    store: ObjectStore = (platform.open_object_store or open_object_store)(options.pop("url"), options)
    return store


def build_tiering(
    core: NodeCore, partitions: PartitionTable, metadata: MetadataServices, former: MetadataImage
) -> Tiering | None:
    store = build_object_store(core.dynamic_config.static, core.platform)
    if store is None:
        return None
    from millstream.broker.extensions.tiering.lineage_checkpoint import LineageCheckpoint
    from millstream.broker.extensions.tiering.remote_log_requests import RemoteLogRequests
    from millstream.broker.extensions.tiering.tiering import Tiering

    node_id, directory = core.dynamic_config.static.node_id, core.dynamic_config.static.data_directory
    return Tiering(
        store,
        RemoteLogRequests(metadata.channel, metadata.quorum.wait_applied, node_id=node_id),
        node_id=node_id,
        config=core.dynamic_config.current,
        clock=core.clock,
        rng=core.platform.rng,
        publisher=core.publisher,
        partitions=partitions,
        lineage=LineageCheckpoint(core.platform.filesystem, directory, core.publisher, partitions, core.loop, former),
        memory=core.platform.memory,
    )


class Mirroring:
    """Runs this node's mirrors.

    The mirroring code is imported only when the metadata has a mirror, or a mirror command arrives."""

    def __init__(self, services: Services, metadata: MetadataServices, memory: MemoryShares) -> None:
        self._services = services
        self._memory = memory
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

        self._mirrors = Mirrors(
            self._services, self._metadata.channel, self._metadata.quorum.wait_applied, self._memory
        )
        return self._mirrors

    async def _carry_out(self, command: bytes) -> bytes:
        from millstream.broker.extensions.mirrors.commands.commands import carry_out

        return await carry_out(self._mirrors or self._begin(), command)

    def findings(self) -> Iterator[Finding]:
        if self._mirrors is not None:
            yield from self._mirrors.findings()

    async def stop(self) -> None:
        if self._mirrors is not None:
            await self._mirrors.stop()


def build_fault_control(
    config: BrokerConfig,
    housekeeping: Housekeeping,
    services: Services,
    reset_step: ResetStep,
) -> FaultControl | None:
    if config.test_control_port < 0:
        return None
    from millstream.broker.extensions.admin.health_checks import health_response
    from millstream.broker.extensions.faults.control import FaultControl

    return FaultControl(
        config.test_control_directory or f"{config.data_directory}/test-control",
        config.node_id,
        {"retention": housekeeping.apply_retention_everywhere, "compaction": housekeeping.compact_when_committed},
        lambda ms: services.share_partitions().pass_time(ms),
        reset_step,
        partial(health_response, services),
    )
