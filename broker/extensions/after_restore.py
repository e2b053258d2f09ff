"""What a broker does at its first start with restored or recovered data.

| file in the data directory | the broker |
|---|---|
| `keep-old-records` | turns off each retention limit that the restored records of a topic exceed |
| `pause-mirrors` | pauses the incoming mirrors, which first check what their source has deleted since the backup |
| `rewind-groups` | moves the positions of groups back that are beyond the end of its partitions |

Each file stays until its work is done, so a crash only repeats the work. `restore` cannot do it, because it sees one
node: the settings of topics and the positions of groups belong to the whole cluster.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.offsets import end_offsets
from millstream.broker.cluster import ControllerChannel, Forwarder
from millstream.broker.config.tiering_settings import AS_TOTAL
from millstream.broker.controller.mirrors import pauses_after_restore
from millstream.broker.event_loop.background import Drainer, in_worker
from millstream.broker.extensions.lifted_retention import UNLIMITED, LiftedRetention, undoing_options
from millstream.broker.extensions.mirrors.changes import request_change
from millstream.broker.extensions.setup.own_client import OwnConnections
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.segment_reports import segment_report
from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.log import KEEP_OLD_RECORDS, PAUSE_MIRRORS, REWIND_GROUPS, Disk, awaited
from millstream.broker.metadata import CONSUMER_OFFSETS, RESOURCE_TOPIC, is_internal, recovered_end_offset
from millstream.broker.network import Address, Dispatcher
from millstream.broker.network.request import RequestContext, internal_session
from millstream.broker.operations.retention import RETENTION, RETENTION_BYTES, Limits, kept_offset
from millstream.broker.operations.rewinding import rewind_positions
from millstream.broker.partition import Partition
from millstream.broker.platform.clock import ExpiryClock
from millstream.protocol import ApiKey, ErrorCode, KafkaError, ProtocolError, TopicPartition
from millstream.protocol.messages.configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
)
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

TIMEOUT_MS = 10_000
RETRY_S = 1.0
# How long a cluster's only broker keeps its clients waiting for the rewind.
CLOSED_S_MAX = 30.0


async def keep_old_records(services: Services, forwarder: Forwarder, disk: Disk, lifted: LiftedRetention) -> None:
    """Call it before retention begins. Raises StorageError, also if the controller refuses a change."""
    path = f"{services.config.data_directory}/{KEEP_OLD_RECORDS}"
    exceeded: dict[str, set[str]] = {}
    for partition in list(services.partitions):
        if partition.log.is_open and not is_internal(partition.topic):
            found = await awaited(partition.log.without_blocking(partial(_exceeded_limits, partition, services.clock)))
            exceeded.setdefault(partition.topic, set()).update(found)
    image = services.metadata.image
    changes = {
        topic: _without_limits(image.topic_configs(topic), limits) for topic, limits in exceeded.items() if limits
    }
    former = {
        topic: {name: own.get(name) for name, value in changed.items() if own.get(name) != value}
        for topic, changed in changes.items()
        for own in [image.topic_configs(topic)]
    }
    await lifted.add(former)
    for topic, changed in changes.items():
        await _until_decided(
            partial(_alter_topic, services, forwarder, topic, changed),
            f"retention would delete restored records of {topic}, and cannot be turned off",
            path,
        )
        if former[topic]:
            logger.warning(
                "retention of %s is turned off, because it would delete restored records. To turn it on again: "
                "millstream configs alter topic %s %s",
                topic,
                topic,
                undoing_options(former[topic]),
            )
    await in_worker(disk.remove, path)


async def pause_mirrors(
    services: Services, channel: ControllerChannel, wait_applied: Callable[[int], Awaitable[None]], disk: Disk
) -> None:
    """Call it before this broker's mirrors begin. Raises StorageError, also if the controller refuses a change."""
    path = f"{services.config.data_directory}/{PAUSE_MIRRORS}"
    for pause in pauses_after_restore(services.metadata.image):
        await _until_decided(
            partial(request_change, channel, wait_applied, pause),
            f"the mirror {pause.mirror} could delete restored records, and cannot be paused",
            path,
        )
        logger.info("the mirror %s is paused until it has compared the restored records with its source", pause.mirror)
    await in_worker(disk.remove, path)


async def _until_decided(change: Callable[[], Awaitable[object]], problem: str, path: str) -> None:
    """Repeat a change until a controller answers."""
    while True:
        try:
            await change()
            return
        except KafkaError as error:
            if error.code not in (ErrorCode.REQUEST_TIMED_OUT, ErrorCode.NOT_CONTROLLER):
                raise StorageError(f"{problem}: {error}. To accept that loss, remove {path}") from None
            await asyncio.sleep(RETRY_S)


def _exceeded_limits(partition: Partition, clock: ExpiryClock) -> list[str]:
    """The settings by which retention would delete a segment, at the latest when the mirrors have sent it."""
    config, report = partition.log.config, replace(segment_report(partition, clock), unsent_offset=None)
    limits = {RETENTION: config.retention_ms, RETENTION_BYTES: config.retention_bytes} if config.delete else {}
    return [
        name
        for name, value in limits.items()
        if kept_offset(report, Limits.of({name: str(value)})) > report.start_offset
    ]


def _without_limits(settings: Mapping[str, str], limits: set[str]) -> dict[str, str]:
    """The changes that turn off these limits of a topic."""
    changes = dict.fromkeys(sorted(limits), UNLIMITED)
    if settings.get("remote.log.copy.disable", "").lower() == "true":  # the local limits must then equal the total ones
        changes |= {f"local.{name}": str(AS_TOTAL) for name in sorted(limits)}
    return changes


async def _alter_topic(services: Services, forwarder: Forwarder, topic: str, changes: Mapping[str, str]) -> None:
    """Returns when this broker has applied the change. Raises KafkaError."""
    configs = [AlterableConfig(name=name, value=value) for name, value in changes.items()]
    resource = AlterConfigsResource(resource_type=RESOURCE_TOPIC, resource_name=topic, configs=configs)
    context = RequestContext(ApiKey.INCREMENTAL_ALTER_CONFIGS, 0, 0, internal_session(services.node_id))
    request = IncrementalAlterConfigsRequest(resources=[resource])
    answer = await forwarder.forward(context, request, IncrementalAlterConfigsResponse, timeout_ms=TIMEOUT_MS)
    result = answer.responses[0]
    if result.error_code not in (ErrorCode.NONE, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION):
        raise KafkaError(ErrorCode(result.error_code), result.error_message or "")


class GroupRewind:
    """Does what `groups reset-offsets --beyond-end` does, for each partition of this broker as soon as it has a leader.

    `address` is that of this broker for other brokers."""

    def __init__(self, services: Services, dispatcher: Dispatcher, address: Address, disk: Disk) -> None:
        self._services = services
        self._address = address
        self._disk = disk
        self._path = f"{services.config.data_directory}/{REWIND_GROUPS}"
        has_groups = CONSUMER_OFFSETS in services.metadata.image.topics_by_name
        self._waiting = set(self._with_known_end() if has_groups else ())
        self._has_tried = asyncio.Event()
        self._connections = OwnConnections(services, dispatcher, "rewind")
        self._task = Drainer("rewind-groups", self._run, loop=asyncio.get_running_loop())

    async def start(self) -> None:
        """A cluster's only broker waits for the first attempt, because that needs no listener."""
        self._task.begin()
        if len(self._services.metadata.image.brokers) == 1:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._has_tried.wait(), CLOSED_S_MAX)

    async def stop(self) -> None:
        self._connections.close()
        await self._task.cancel()

    def findings(self) -> Iterator[Finding]:
        if self._waiting:
            node_id = self._services.node_id
            yield Finding(
                Kind.GROUPS_NOT_REWOUND,
                Severity.WARNING,
                f"Groups may skip new records, because node {node_id} has not checked them since its restore",
                f"Keep the producers stopped. If this lasts while all partitions have leaders, remove {self._path}, "
                "and run:",
                node_id,
                tuple(f"{topic}-{index}" for topic, index in sorted(self._waiting)),
                len(self._waiting),
                "millstream groups reset-offsets --all-groups --all-topics --beyond-end --execute",
            )

    async def _run(self) -> None:
        while self._waiting:
            self._waiting -= await self._rewind(sorted(self._waiting))
            if self._waiting:
                self._has_tried.set()
                await asyncio.sleep(RETRY_S)
                self._waiting &= set(self._with_known_end() if await in_worker(self._disk.exists, self._path) else ())
        await in_worker(self._disk.remove, self._path)
        self._has_tried.set()

    def _with_known_end(self) -> Iterator[TopicPartition]:
        """After `recover`, the object store may have records beyond the end of a tiered partition."""
        image = self._services.metadata.image
        for each in self._services.partitions:
            may_grow = each.log.config.remote_storage_enable and recovered_end_offset(image, *each.key) is not None
            if not (may_grow or each.mirror or is_internal(each.topic)):
                yield each.topic, each.index

    async def _rewind(self, partitions: list[TopicPartition]) -> set[TopicPartition]:
        """Returns the partitions in which no position is beyond the end any more."""

        def rewind(client: Client) -> set[TopicPartition]:
            ends = end_offsets(client, client.with_leader(partitions))
            for group, one, former, end in rewind_positions(client, ends, may_grow=True) if ends else ():
                logger.info("%s-%d lost records: group %s goes back from offset %d to %d", *one, group, former, end)
            return set(ends)

        try:
            return await self._connections.with_client(self._address, rewind)
        except (ClientError, KafkaError, ProtocolError, OSError) as error:
            logger.info("the positions of groups cannot be checked yet: %s", error)
            return set()
