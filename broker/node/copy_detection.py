"""Notices that a cluster with tiered storage is a copy, see `metadata/object_owners.py`.

A controller compares its place with the recorded one when it becomes active, before any broker can register. The other
controllers only report theirs. So nodes that move one at a time stay the same cluster.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from functools import cached_property

import msgspec

from millstream.broker.cluster import ControllerChannel
from millstream.broker.cluster.quorum_config import member_addresses
from millstream.broker.controller import Controller
from millstream.broker.event_loop.background import Drainer
from millstream.broker.metadata import (
    MetadataImage,
    Place,
    RemoteChange,
    has_used_tiering,
    new_owner_records,
    place_of,
    place_record,
)
from millstream.broker.metadata_log import RaftQuorum
from millstream.broker.node.core import NodeCore
from millstream.broker.text.hosts import comparable_host, host_and_port
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages.internal import RemoteLogRequest, RemoteLogResponse

logger = logging.getLogger(__name__)

TIMEOUT_MS = 2000
RETRY_S = 1.0


class CopyDetection:
    """`is_restored`: this is the first start after a restore. A backup may have no recorded place."""

    def __init__(
        self,
        core: NodeCore,
        quorum: RaftQuorum,
        controller: Controller,
        channel: ControllerChannel,
        *,
        directory_id: str,
        is_restored: bool,
    ) -> None:
        self._core = core
        self._config = core.dynamic_config.static
        self._controller = controller
        self._channel = channel
        self._is_restored = is_restored
        self._directory_id = directory_id
        self._sending = Drainer("report-place", self._send, loop=core.loop)
        quorum.watch.on_active(self._active_changed)

    def start(self) -> None:
        """Call it when the node has joined its cluster."""
        self._core.ticker.subscribe(self._tick)

    async def stop(self) -> None:
        self._core.ticker.unsubscribe(self._tick)
        await self._sending.cancel()

    @cached_property
    def _place(self) -> Place:
        config = self._config
        # A lone node's controller listener often has the host name, which changes with each new container.
        listeners = config.advertised_listeners or config.advertised_controller_listeners
        address = ",".join(host_and_port(comparable_host(each.host), each.port) for each in listeners)
        return Place(self._directory_id, *self._core.platform.locate(f"{config.data_directory}/metadata"), address)

    def _active_changed(self, is_active: bool) -> None:
        if not is_active:
            return
        image, node_id = self._controller.image, self._config.node_id
        records = []
        if has_used_tiering(image) and (self._is_restored or self._is_copy(image)):
            logger.warning("this cluster was restored, copied or moved, so it deletes no inherited objects")
            records = new_owner_records(image, self._core.new_uuid())
        if records or self._is_unrecorded(image):
            with suppress(KafkaError):  # this node commits nothing else either, and the next controller compares
                self._controller.proposals.submit([*records, place_record(node_id, self._place)])

    def _is_copy(self, image: MetadataImage) -> bool:
        """Without a recorded place, the addresses decide, or else files that are newer than uploads."""
        config = self._config
        if (former := place_of(image, config.node_id)) is not None:
            return self._place.is_copy_of(former)
        uploads_ms = [log.segments[-1].copied_ms for log in image.remote_logs.values() if log.segments]
        if not uploads_ms or (has_moved := self._has_moved(image)) is False:
            return False
        return has_moved or self._core.platform.changed_ms(f"{config.data_directory}/meta.properties") > max(uploads_ms)

    def _has_moved(self, image: MetadataImage) -> bool | None:
        """None if nothing tells: with port 0, and for a lone dedicated controller, whose address is not stored."""
        config = self._config
        if (registered := image.brokers.get(config.node_id)) is not None:
            now = {(each.host, each.port) for each in config.advertised_listeners if each.port}
            before = set(registered.endpoints.values())
            return not (now <= before or before <= now) if now else None
        former = self._core.publisher.image.members.get(config.node_id)  # `image` has the present address already
        own = [(each.host, each.port) for each in config.advertised_controller_listeners]
        return former not in (member_addresses(config).get(config.node_id), *own) if former and former[1] else None

    def _is_unrecorded(self, image: MetadataImage) -> bool:
        is_needed = self._config.remote_log_storage_system_enable or has_used_tiering(image)
        return is_needed and place_of(image, self._config.node_id) != self._place

    def _tick(self) -> None:
        image = self._core.publisher.image
        if not self._config.is_controller or self._controller.leader_id is None or not image.cluster_id:
            return
        if self._is_unrecorded(image):
            self._sending.begin()
        else:
            self._is_restored = False

    async def _send(self) -> None:
        request = RemoteLogRequest(
            broker_id=self._config.node_id, change=RemoteChange.REPORT_PLACE, segment=msgspec.json.encode(self._place)
        )
        with suppress(KafkaError):
            await self._channel.send(request, RemoteLogResponse, version=0, timeout_ms=TIMEOUT_MS)
        await asyncio.sleep(RETRY_S)  # until this node has applied the record
