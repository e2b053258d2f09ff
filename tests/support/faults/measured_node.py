"""A node in a thread of the test process. Its event loop measures the CPU time of each iteration."""

from __future__ import annotations

import asyncio
import threading
import time
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from millstream.broker.config import BrokerConfig
from millstream.broker.node.node import Node
from millstream.broker.platform.platform import Platform
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.messages.api_versions import ApiVersionsRequest
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream.protocol.messages.topics import CreatableTopic, CreateTopicsRequest
from millstream.wal import Filesystem, OsFilesystem
from support.cpu_time import quiet_s
from support.processes.raw_client import RawClient
from support.waiting import pause


class MeasuredLoop(asyncio.SelectorEventLoop):
    """`longest_iteration_s` is CPU time of a quiet machine. `measuring_s` is the CPU time of finding that out.

    Measuring can take as long as the work, so it begins only with `begin_measuring`."""

    def __init__(self) -> None:
        super().__init__()
        self.longest_iteration_s = 0.0
        self.measuring_s = 0.0
        self._is_measuring = False

    def begin_measuring(self) -> None:
        """Forget all earlier iterations."""
        self._is_measuring = True
        self.longest_iteration_s = 0.0

    def _run_once(self) -> None:
        begun_s = time.thread_time()
        super()._run_once()  # type: ignore[misc]  # asyncio's stubs do not have it
        if not self._is_measuring:
            return
        ended_s = time.thread_time()
        took_s = quiet_s(ended_s - begun_s)
        self.measuring_s += time.thread_time() - ended_s
        # The thread of the test may have set it to 0 in the meantime.
        self.longest_iteration_s = max(self.longest_iteration_s, took_s)


class MeasuredNode:
    def __init__(self, directory: Path, filesystem: Filesystem | None = None) -> None:
        self._platform = Platform(filesystem=filesystem or OsFilesystem())
        self._config = BrokerConfig.from_properties(
            {"log.dirs": str(directory), "listeners": "PLAINTEXT://127.0.0.1:0", "flush": "os", "admin.port": "0"}
        )
        self._has_started = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self.thread_name = self._thread.name
        self.loop = MeasuredLoop()
        self.bootstrap = ""
        self.admin_url = ""
        self.topics: dict[str, bytes] = {}

    def _run(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self.loop) as runner:
            runner.run(self._serve())

    async def _serve(self) -> None:
        node = Node(self._config, self._platform)
        await node.start()
        host, port = node.endpoints["PLAINTEXT"]
        self.bootstrap, self._stop = f"{host}:{port}", node.stop_requested
        self.admin_url = node.console_url
        self._has_started.set()
        await node.stop_requested.wait()
        await node.stop()

    def start(self) -> None:
        self._thread.start()
        self._has_started.wait()

    def stop(self) -> None:
        self.loop.call_soon_threadsafe(self._stop.set)
        self._thread.join()

    def create_group_coordinators(self) -> None:
        """Without them, requests of consumer groups are refused before the node reads them."""
        request = FindCoordinatorRequest(key="group")
        with RawClient(self.bootstrap) as client:
            while client.call(request, version=3).error_code:
                pause()

    def create_topics(self, count: int) -> None:
        topics = [CreatableTopic(name=f"topic-{i}", num_partitions=1, replication_factor=1) for i in range(count)]
        with RawClient(self.bootstrap) as client:
            response = client.call(CreateTopicsRequest(topics=topics), version=7)
        assert not any(topic.error_code for topic in response.topics)
        self.topics = {topic.name: topic.topic_id for topic in response.topics}

    def process_time_s(self) -> float:
        """The CPU time of all threads, without what the event loop needs to measure itself."""
        return time.process_time() - self.loop.measuring_s

    def longest_iteration_of_scrape_s(self) -> float:
        """The CPU time of the longest iteration of the event loop while the node writes its page of metrics."""
        self.loop.begin_measuring()
        with urllib.request.urlopen(f"{self.admin_url}/metrics") as response:
            assert response.read().count(b"kafka_log_log_size{") >= len(self.topics)
        return self.loop.longest_iteration_s

    def longest_iteration_of_page_s(self, path: str) -> float:
        """The CPU time of the longest iteration of the event loop while the node writes a page of the console."""
        self.loop.begin_measuring()
        with urllib.request.urlopen(self.admin_url + path) as response:
            assert response.read()
        return self.loop.longest_iteration_s

    def longest_iteration_s(self, key: ApiKey, version: int, body: bytes) -> float:
        """The CPU time of the longest iteration of the event loop while the node serves this request."""
        with RawClient(self.bootstrap) as client:
            self.loop.begin_measuring()
            client.send_bytes(key, version, body)
            client.receive_frame()
            # The node frees the request after its answer. When it answers the next one, this is done.
            client.call(ApiVersionsRequest(), version=0)
        return self.loop.longest_iteration_s

    def longest_iteration_of_crowd_s(self, clients: Sequence[RawClient], requests: Sequence[tuple[Any, int]]) -> float:
        """The same if every client sends one of these requests, with its version, at the same moment."""
        has_sent = threading.Event()
        self.loop.call_soon_threadsafe(has_sent.wait)
        for client, (request, version) in zip(clients, requests, strict=True):
            client.send(request, version=version)
        self.loop.begin_measuring()
        has_sent.set()
        for client in clients:
            client.receive_frame()
        return self.loop.longest_iteration_s


@contextmanager
def measured_node(directory: Path, *, topics: int, filesystem: Filesystem | None = None) -> Iterator[MeasuredNode]:
    node = MeasuredNode(directory, filesystem)
    node.start()
    try:
        node.create_topics(topics)
        node.create_group_coordinators()
        yield node
    finally:
        node.stop()
