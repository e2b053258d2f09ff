"""`--mode metadata`: measures how long it takes to create and delete topics.

create         CreateTopics, then Metadata until every partition has a leader
auto-create    Metadata with auto-creation until every partition has a leader, then one acknowledged Produce request
delete         DeleteTopics
create-delete  create and delete, measured together (like chronik-bench)

Each client has its own thread and connection. If its broker fails, it retries until the request timeout.
"""

from __future__ import annotations

import contextlib
import os
import threading
import time
from collections.abc import Callable

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError, check
from millstream.broker.client.topics import create_topic, delete_topic
from millstream.broker.tools.bench.cluster import BenchError, all_leaders, new_client, wait_for_leaders
from millstream.broker.tools.bench.histogram import LatencyHistogram
from millstream.broker.tools.bench.load import LoadResult, Second
from millstream.broker.tools.bench.options import BenchOptions
from millstream.broker.tools.bench.results import BenchResult, Observer, result_of
from millstream.broker.tools.bench.stalls import short_interpreter_pauses
from millstream.broker.wire.requests import produce_request
from millstream.protocol import ErrorCode, KafkaError
from millstream.protocol.messages.produce import ProduceResponse
from millstream.protocol.records import Record, build_batch

# Time between retries, per client. It grows with the number of clients, so that all of them together send at most 1000
# retries per second: these requests are extra load on the broker. Real clients wait 100 ms.
_RETRY_INTERVAL_S, _RETRY_INTERVAL_S_MAX = 0.001, 0.1
_TOPICS_WITHOUT_LIMIT = 1 << 62
# The same Produce version is sent to every broker, so that results are comparable.
PRODUCE_VERSION = 7
# The clients share the GIL with the progress display. Each client that waits for the GIL wakes up this often.
_GIL_WAIT_S = 0.001

now_ns = time.monotonic_ns


class _Worker:
    """One client, with the operations that are measured."""

    def __init__(self, options: BenchOptions) -> None:
        self.options = options
        timeout_s = options.request_timeout_ms / 1000
        self.client = new_client(options.bootstrap_servers, options.command_config, timeout_s=timeout_s)
        self.client.metadata([])
        self.at_work = threading.Lock()  # held by the thread of this client for as long as it sends requests
        self._records = build_batch([Record(0, time.time_ns() // 1_000_000, *options.payload.record(1))])
        self._ask_again_s = min(_RETRY_INTERVAL_S * options.concurrency, _RETRY_INTERVAL_S_MAX)

    def create(self, topic: str) -> None:
        options = self.options
        create_topic(
            self.client,
            topic,
            partitions=options.partitions,
            replication_factor=options.replication_factor,
            configs=options.topic_configs,
        )
        wait_for_leaders(self.client, topic, interval_s=self._ask_again_s)

    def auto_create(self, topic: str) -> None:
        wait_for_leaders(self.client, topic, create=True, interval_s=self._ask_again_s)
        request = produce_request(
            {(topic, 0): self._records}, acks=self.options.acks or 1, timeout_ms=self.options.request_timeout_ms
        )

        def produce() -> None:
            all_leaders(self.client, topic)
            response = self.client.leader(topic, 0).send(request, ProduceResponse, max_version=PRODUCE_VERSION)
            check(response.responses[0].partition_responses[0].error_code, None, about=topic)

        self.client.retry(produce, interval_s=self._ask_again_s)

    def delete(self, topic: str) -> None:
        delete_topic(self.client, topic)

    def reconnect(self) -> None:
        """Open a new connection after a failure. The old one may be broken, and all further requests would fail."""
        self.client.disconnect()
        with contextlib.suppress(ClientError, KafkaError):  # if this fails, the next operation counts the error
            self.client.retry(lambda: self.client.metadata([]), interval_s=_RETRY_INTERVAL_S_MAX)


class _SharedState:
    """State that all client threads share: the next topic name, and the results."""

    def __init__(self, options: BenchOptions) -> None:
        self.options = options
        self.lock = threading.Lock()
        self.begun = 0
        self.limit = options.message_count or _TOPICS_WITHOUT_LIMIT
        self.latencies = LatencyHistogram()  # of the current second
        self.errors: dict[str, int] = {}
        self.remaining_topics: set[str] = set()  # topics that may exist and must be deleted at the end
        self.prefix = f"{options.topic}-{os.urandom(3).hex()}"
        self.stop = False

    def next_topic(self) -> str | None:
        with self.lock:
            if self.stop or self.begun >= self.limit:
                return None
            self.begun += 1
            return f"{self.prefix}-{self.begun}"

    def add_success(self, topic: str, latency_us: int, *, still_exists: bool) -> None:
        with self.lock:
            self.latencies.add((latency_us,))
            if still_exists:
                self.remaining_topics.add(topic)
            else:
                self.remaining_topics.discard(topic)

    def add_failure(self, topic: str, error: Exception) -> None:
        """Count an error by its error code if it has one, otherwise by its message."""
        name = str(int(error.code)) if isinstance(error, KafkaError) else str(error)
        with self.lock:
            self.errors[name] = self.errors.get(name, 0) + 1
            self.remaining_topics.add(topic)

    def take_latencies(self) -> LatencyHistogram:
        with self.lock:
            taken, self.latencies = self.latencies, LatencyHistogram()
        return taken

    def reset(self) -> None:
        """Discard the results of the warm-up."""
        with self.lock:
            self.latencies = LatencyHistogram()
            self.errors.clear()


def run_metadata(
    options: BenchOptions, observer: Observer, should_stop: Callable[[], bool] = lambda: False
) -> BenchResult:
    """Runs for --message-count topics or for --duration. Deletes all remaining topics at the end."""
    shared = _SharedState(options)
    workers = [_Worker(options) for _ in range(options.concurrency)]
    threads = [threading.Thread(target=_work, args=(shared, worker), daemon=True) for worker in workers]
    try:
        if options.metadata_step == "delete":
            _prepare_topics(shared, workers[0])
        observer.on_start()
        with short_interpreter_pauses(_GIL_WAIT_S):
            for thread in threads:
                thread.start()
            _warm_up(shared, threads)
            cpu_before, began = time.process_time(), now_ns()
            load = _watch(shared, threads, began, observer, should_stop)
        cpu_s = time.process_time() - cpu_before
    finally:
        shared.stop = True
        for worker in workers:
            # Wait for the worker's thread. `Thread.join` would return at once if Ctrl-C has interrupted an earlier
            # join.
            with worker.at_work:
                worker.client.disconnect()  # an interrupt may have left a response unread
        with contextlib.closing(workers[0].client) as client:
            _clean_up(shared.remaining_topics, client)
    load.cpu_share = load.busy_share = cpu_s / load.elapsed_s
    load.cpu_us_per_request = cpu_s / load.requests * 1e6 if load.requests else 0.0
    return result_of(options, load, None)


def _prepare_topics(shared: _SharedState, worker: _Worker) -> None:
    if shared.limit == _TOPICS_WITHOUT_LIMIT:
        raise BenchError("--metadata-step delete needs --message-count, the number of topics to create and delete")
    for number in range(shared.limit):
        topic = f"{shared.prefix}-{number + 1}"
        shared.remaining_topics.add(topic)
        worker.create(topic)


def _warm_up(shared: _SharedState, threads: list[threading.Thread]) -> None:
    """Wait until the warm-up is over, and discard its results.

    With --message-count there is no warm-up: all topics count."""
    if shared.options.message_count:
        return
    until = time.monotonic() + shared.options.warmup_s
    for thread in threads:
        thread.join(max(0.0, until - time.monotonic()))
    shared.reset()


def _clean_up(topics: set[str], client: Client) -> None:
    for topic in topics:
        try:
            delete_topic(client, topic)
        except (ClientError, KafkaError) as error:
            if isinstance(error, KafkaError) and error.code is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                continue
            raise BenchError(
                f"cannot delete topic {topic}: {error}. Up to {len(topics)} topics of this run may remain; delete them "
                "with `millstream topics delete`"
            ) from error


def _work(shared: _SharedState, worker: _Worker) -> None:
    steps = {
        "create": [worker.create],
        "auto-create": [worker.auto_create],
        "delete": [worker.delete],
        "create-delete": [worker.create, worker.delete],
    }[shared.options.metadata_step]
    deletes = worker.delete in steps
    with worker.at_work:
        while (topic := shared.next_topic()) is not None:
            began = now_ns()
            try:
                for step in steps:
                    step(topic)
            except (ClientError, KafkaError) as error:
                shared.add_failure(topic, error)
                if not shared.stop:
                    worker.reconnect()
            else:
                shared.add_success(topic, (now_ns() - began) // 1000, still_exists=not deletes)


def _watch(
    shared: _SharedState,
    threads: list[threading.Thread],
    began: int,
    observer: Observer,
    should_stop: Callable[[], bool],
) -> LoadResult:
    """Collect the results every second until all threads have finished."""
    load = LoadResult()
    last = began
    deadline = began + round(shared.options.duration_s * 1e9)
    working = True
    while working:
        for thread in threads:
            thread.join(max(0.0, (last + 1e9 - now_ns()) / 1e9))
        working = any(thread.is_alive() for thread in threads)
        now = now_ns()
        if now >= deadline or should_stop():
            shared.stop = True
        found = shared.take_latencies()
        second = Second((now - began) / 1e9, requests=found.count, records=found.count, elapsed_s=(now - last) / 1e9)
        last = now
        load.add_second(second, [found])
        observer.on_second(second)
    load.elapsed_s = (last - began) / 1e9
    load.requests = load.records = load.latencies.count
    load.requests_per_s = load.records_per_s = load.requests / load.elapsed_s
    load.failed = sum(shared.errors.values())
    load.errors = shared.errors
    return load
