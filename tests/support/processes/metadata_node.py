"""A metadata log and its controller, for the tests of these two. It has small segments, and serves no requests.

with MetadataNode() as node:
    node.run(node.auto_create_topic("orders"))
    node.restart()
    assert "orders" in node.image.topics_by_name
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack
from typing import TypeVar

from simulation import SimulatedFilesystem

from millstream.broker.config import BrokerConfig
from millstream.broker.controller import Controller, Registration
from millstream.broker.controller.broker_registry import decide_registration
from millstream.broker.event_loop.slices import Slices
from millstream.broker.metadata import (
    SUPPORTED,
    BrokerEndpoint,
    BrokerRegistrationRecord,
    MetadataImage,
    MetadataPublisher,
    MetadataRecord,
    TopicImage,
)
from millstream.broker.metadata_log import QuorumSettings, RaftQuorum, load_or_create_meta_properties
from millstream.broker.platform.clock import SystemClock
from millstream.raft import Configuration
from millstream.wal import Filesystem, JournalLimits

T = TypeVar("T")

# Small enough that a few dozen entries fill several segments, and snapshots delete some.
SMALL_SEGMENTS = JournalLimits(
    commit_bytes_max=1 << 20, commit_entries_max=4096, segment_bytes=4096, spare_segments_max=1
)

NODE_ID = 1
LISTENER = "PLAINTEXT"
DATA_DIRECTORY = "data"


class CountingUuids:
    """Generates the same ids in every run of a test. Share one between the restarts of a node."""

    def __init__(self) -> None:
        self._numbers = itertools.count(1)

    def __call__(self) -> bytes:
        return next(self._numbers).to_bytes(4, "big") * 4


def registration(
    node_id: int, *, rack: str | None = None, fenced: bool = False, listener: str = LISTENER
) -> BrokerRegistrationRecord:
    endpoint = BrokerEndpoint(listener, f"host-{node_id}", 9092)
    return BrokerRegistrationRecord(node_id, 1, bytes(16), [endpoint], rack, fenced)


def slices_of(loop: asyncio.AbstractEventLoop) -> Slices:
    return Slices(loop, now_ms=SystemClock().monotonic_ms)


class MetadataNode:
    def __init__(
        self,
        filesystem: Filesystem | None = None,
        *,
        settings: Mapping[str, str] | None = None,
        snapshot_interval_bytes: int = 1 << 20,
        make_uuid: Callable[[], bytes] | None = None,
        now_ms: Callable[[], int] | None = None,
        loop: asyncio.AbstractEventLoop | None = None,
    ) -> None:
        """`now_ms` is the clock that limits a slice of long work."""
        self.filesystem: Filesystem = filesystem or SimulatedFilesystem()
        self.config = BrokerConfig.from_properties(settings or {})
        self.snapshot_interval_bytes = snapshot_interval_bytes
        self.failures: list[Exception] = []
        # Stops the services that tests have built on this node, before its event loop is closed.
        self.closing = AsyncExitStack()
        self.loop = loop or asyncio.new_event_loop()
        self.slices = Slices(self.loop, now_ms=now_ms or SystemClock().monotonic_ms)
        self._uuids = make_uuid or CountingUuids()
        self.run(self._start())

    async def _start(self) -> None:
        self.publisher = MetadataPublisher()
        # The last offset of each batch of entries that was applied together.
        self.applied_offsets: list[int] = []
        self.publisher.subscribe(lambda delta, image: self.applied_offsets.append(image.metadata_offset))
        self.quorum = RaftQuorum(
            self.filesystem,
            f"{DATA_DIRECTORY}/metadata",
            node_id=NODE_ID,
            slices=self.slices,
            settings=QuorumSettings(
                Configuration.of(NODE_ID), snapshot_interval_bytes=self.snapshot_interval_bytes, limits=SMALL_SEGMENTS
            ),
            on_failure=self.failures.append,
        )
        self.meta_properties = load_or_create_meta_properties(
            self.filesystem, DATA_DIRECTORY, node_id=NODE_ID, make_uuid=self._uuids
        )
        await self.quorum.start(self.publisher)
        self.controller = Controller(
            node_id=NODE_ID,
            config=lambda: self.config,
            quorum=self.quorum,
            slices=self.slices,
            publisher=self.publisher,
            make_uuid=self._uuids,
        )
        await self.controller.begin_cluster(self.meta_properties.cluster_id)
        await self._register()

    async def _register(self) -> None:
        """Register this node as an unfenced broker."""
        this_broker = Registration(NODE_ID, self._uuids(), {LISTENER: ("host-1", 9092)}, None, SUPPORTED)
        records, _ = decide_registration(self.image, this_broker, has_valid_session=False, fenced=False)
        await self.quorum.propose(records)

    @property
    def image(self) -> MetadataImage:
        return self.publisher.image

    def run(self, work: Awaitable[T]) -> T:
        return self.loop.run_until_complete(work)

    async def auto_create_topic(self, name: str) -> TopicImage:
        if refused := await self.controller.auto_create_topics([name], None):
            raise refused[name]
        return self.image.topics_by_name[name]

    def propose(self, *records: MetadataRecord) -> None:
        """Commit records without a controller decision, for example to add other brokers."""

        async def propose() -> None:
            await self.quorum.propose(records)

        self.run(propose())

    def stop(self) -> None:
        self.run(self.quorum.stop())

    def restart(self) -> None:
        self.stop()
        self.run(self._start())

    def close(self) -> None:
        try:
            self.run(self.closing.aclose())
            self.stop()
        finally:
            self.loop.close()

    def __enter__(self) -> MetadataNode:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()
