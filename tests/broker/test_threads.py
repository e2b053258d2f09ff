"""What several threads of a node use at the same time. Free-threaded Python runs them in parallel.

The journal has such a test of its own (tests/wal/test_journal.py)."""

from __future__ import annotations

import ssl
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from typing import Any

import pytest
import trustme
from simulation import SimulatedFilesystem
from support.log import batch
from support.log.logs import LogOnDisk
from support.processes.confluent import deliver, producer

import millstream
from millstream.broker.client.connection import Connection
from millstream.broker.extensions.mirrors.incoming.source_reader import (
    Delivery,
    Fetched,
    Pace,
    Position,
    SourceReader,
)
from millstream.broker.extensions.mirrors.transfer_sizes import MirrorMemory
from millstream.broker.log import LogConfig, OpenSegment, closed_segments
from millstream.broker.log.checkpoint.checkpoint_files import CheckpointFiles
from millstream.broker.log.files.disk import Disk, LogDisk, LogFilesystem
from millstream.broker.log.files.partition_directory import DelayedDeletions, LogIdentity, NewFiles
from millstream.broker.log.producers.producer_snapshots import LargeSnapshot
from millstream.broker.operations.mirror_settings import parse_settings
from millstream.broker.platform.platform import WorkerThread
from millstream.broker.security.tls import following_context
from millstream.protocol import decode, encode, encoding
from millstream.protocol import decoding as decoders
from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from millstream.protocol.records import Compression, compress, decompress

ROUNDS = 2_000
THREADS = 4
TIMEOUT_S = 60.0


def beside(other: Callable[[int], object], work: Callable[[int], object], rounds: int = ROUNDS) -> None:
    """Call both functions `rounds` times, each on its own thread. Raises the first exception."""
    started = threading.Barrier(2)

    def repeat(function: Callable[[int], object]) -> None:
        started.wait()
        for number in range(rounds):
            function(number)

    with ThreadPoolExecutor(2) as threads:
        for running in [threads.submit(repeat, function) for function in (other, work)]:
            running.result()


def slow_disk() -> SimulatedFilesystem:
    """Other threads run during each operation, as with a real disk."""
    disk = SimulatedFilesystem()
    disk.before_operation = lambda operation, path: time.sleep(1e-6)
    return disk


def test_new_files_can_be_listed_while_a_checkpoint_reports_some_as_durable() -> None:
    files = NewFiles(LogDisk(Disk(SimulatedFilesystem(), 1), "data/topic-0"), "data/topic-0", [])
    for number in range(2 * ROUNDS):
        files.add(f"{number}.log")

    beside(lambda number: files.became_durable([f"{number}.log"]), lambda _: files.current())

    assert files.current() == tuple(f"{number}.log" for number in range(ROUNDS, 2 * ROUNDS))


def test_no_deleted_segment_is_forgotten_while_others_are_removed() -> None:
    deletions, taken = DelayedDeletions(), list[str]()

    beside(
        lambda number: deletions.add_delayed(str(number), delay_ms=0),
        lambda now_ms: taken.extend(deletions.take(now_ms)),
    )

    taken += deletions.take(ROUNDS)
    assert sorted(taken, key=int) == [str(number) for number in range(ROUNDS)]


def test_truncated_log_never_keeps_a_snapshot_that_was_published_later() -> None:
    disk = Disk(SimulatedFilesystem(), 1)
    disk.filesystem.make_directory("log")

    def publish_and_cancel(number: int) -> None:
        snapshot = LargeSnapshot(f"log/{number}.snapshot", number, [])
        snapshot.write(disk)
        cancelled = threading.Thread(target=snapshot.cancel)
        cancelled.start()
        snapshot.publish(disk)
        cancelled.join()
        assert disk.exists(f"log/{number}.snapshot") == snapshot.is_published

    for number in range(ROUNDS // 20):
        publish_and_cancel(number)


def test_worker_runs_again_after_every_wake() -> None:
    requested, done = [0], [0]
    worker = WorkerThread("test")

    def work() -> bool:
        done[0] = requested[0]
        return True

    worker.start(work)
    for number in range(ROUNDS):
        requested[0] = number
        worker.wake()
    worker.stop()

    assert done == requested


def test_codecs_of_messages_can_be_compiled_by_several_threads(monkeypatch: Any) -> None:
    monkeypatch.setattr(decoders, "_DECODERS", {})
    monkeypatch.setattr(encoding, "_ENCODERS", {})
    request = MetadataRequest(topics=[MetadataRequestTopic(name=f"topic-{number}") for number in range(20)])
    started = threading.Barrier(THREADS)

    def use_all_versions() -> list[Any]:
        started.wait()
        return [decode(MetadataRequest, version, encode(request, version)) for version in range(13)]

    with ThreadPoolExecutor(THREADS) as threads:
        answers = [running.result() for running in [threads.submit(use_all_versions) for _ in range(THREADS)]]

    assert all(answer == answers[0] for answer in answers)


def test_threads_compress_and_decompress_the_same_records() -> None:
    records = b"".join(b"%d," % number for number in range(50_000))

    def there_and_back(codec: Compression) -> bool:
        return decompress(codec, compress(codec, records), decompressed_bytes_max=len(records)) == records

    with ThreadPoolExecutor(THREADS) as threads:
        assert all(threads.map(there_and_back, 3 * list(Compression)))


def test_sync_of_a_log_returns_when_its_records_are_durable_whichever_thread_syncs_them() -> None:
    """The committer and a mirror sync the same log."""
    node = LogOnDisk(disk=slow_disk())
    segment = node.disk.names.content(node.log.segments.active.log_path)

    def is_durable_after(sync: Callable[[], None]) -> bool:
        started.wait()
        sync()
        return segment.is_durable

    with ThreadPoolExecutor(THREADS) as threads:
        for _ in range(ROUNDS // 10):
            node.append(batch(b"value"))
            sync = node.log.begin_sync()
            assert sync is not None
            started = threading.Barrier(THREADS)
            assert all(threads.map(is_durable_after, THREADS * [sync.run]))


def test_checkpoint_is_written_while_partitions_are_created_and_deleted() -> None:
    filesystem = slow_disk()
    filesystem.make_directory("data")
    files = CheckpointFiles("data")
    own, of_the_worker = Disk(filesystem, 1), Disk(filesystem, 1)
    topic_id, kept, count = bytes(15) + b"t", 10, ROUNDS // 10

    def create_and_delete(number: int) -> None:
        files.begin_log(own, LogIdentity("data/t", "t", topic_id, number, creation_id=number + 1))
        files.name_directories(own, [(topic_id, number)])
        if number >= kept:
            files.forget(("t", number - kept))
            files.forget_creation((topic_id, number - kept))

    def checkpoint(_: int) -> None:
        files.checkpoint_began()
        with files.lock:
            files.journal_caught_up()
            files.write(of_the_worker)

    for number in range(kept):
        create_and_delete(number)
    beside(lambda number: create_and_delete(kept + number), checkpoint, count - kept)
    checkpoint(0)

    written = CheckpointFiles("data")
    written.read(own)
    left = range(count - kept, count)
    assert written.empty_until == {("t", number): 0 for number in left}
    assert written.creation_ids == {(topic_id, number): number + 1 for number in left}


def test_closed_log_creates_no_file_where_another_log_may_be() -> None:
    """Threads that copy, sync or compact a log may still use it then."""
    filesystem = SimulatedFilesystem()
    filesystem.make_directory("log")
    logs = [LogFilesystem(filesystem, {}) for _ in range(ROUNDS)]
    existed = []

    def create(number: int) -> None:
        with suppress(FileNotFoundError):  # the log was closed
            logs[number].open(f"log/{number}", create=True)

    def close(number: int) -> None:
        logs[number].close()
        existed.append(filesystem.exists(f"log/{number}"))

    beside(create, close)

    assert existed == [filesystem.exists(f"log/{number}") for number in range(ROUNDS)]


def test_copy_for_tiered_storage_is_the_same_while_the_log_grows() -> None:
    on_disk = LogOnDisk(LogConfig(segment_bytes=1000), open_files_max=2)

    def append(number: int) -> None:
        on_disk.append(batch(b"value", producer_id=number % 50, producer_epoch=0, base_sequence=number // 50))

    for number in range(100):
        append(number)
    source = list(closed_segments(on_disk.log, 0, on_disk.log.log_end_offset))[-1]

    def copy(opened: OpenSegment) -> object:
        return opened.read(source.size_bytes, 0), opened.read_indexes()

    expected = copy(source.open())
    with ThreadPoolExecutor(1) as thread:
        for number in range(100, 100 + ROUNDS // 10):
            copied = thread.submit(copy, source.open())
            append(number)
            assert copied.result() == expected


@pytest.mark.exhaustive
def test_reader_of_a_mirror_goes_on_while_its_partitions_change() -> None:
    delivered, partitions = SimpleQueue[Delivery](), range(50)
    limits = {"fetch.max.bytes": "100", "fetch.response.max.bytes": "100000", "fetch.wait.max.ms": "0"}
    next_offsets: dict[Position, int] = {}

    def begin(partition: int) -> None:
        reader.read(Position("t", b"", partition, 0, leader_epoch=-1, mirrored_epoch=-1, is_compared=True))

    with millstream.Cluster() as source:
        source.create_topic("t", partitions=len(partitions))
        client = producer(source.bootstrap, batch_num_messages=1)
        deliver(client, "t", [{"value": b"value", "partition": each} for each in partitions] * 2)
        host, port = source.bootstrap.split(":")
        connect = partial(Connection, host, int(port), timeout_s=TIMEOUT_S)
        settings = parse_settings({"bootstrap.servers": source.bootstrap, **limits})
        reader = SourceReader(
            "test", connect, settings, Pace(1e12), MirrorMemory(), lambda _, delivery: delivered.put(delivery)
        )
        for partition in partitions:
            begin(partition)
        for _ in range(10 * ROUNDS):
            fetched = delivered.get(timeout=TIMEOUT_S)
            assert isinstance(fetched, Fetched)  # the thread has not ended
            assert fetched.offset == next_offsets.get(fetched.position, 0)
            next_offsets[fetched.position] = fetched.offset + len(fetched.pieces)
            # Meanwhile, the thread goes on with the other partitions of this answer.
            reader.stored(fetched.size_bytes)
            reader.forget(fetched.position)
            begin(fetched.position.partition)
        reader.stop()
        while isinstance(left := delivered.get(timeout=TIMEOUT_S), Fetched):
            reader.stored(left.size_bytes)
    assert reader._unstored_bytes == 0


def test_threads_of_a_mirror_share_its_rate() -> None:
    began_s, pace = time.monotonic(), Pace(bytes_per_s=1.0)

    beside(lambda _: pace.received(1), lambda _: pace.received(1), 20 * ROUNDS)

    assert pace.pause_s + time.monotonic() - began_s >= 40 * ROUNDS


@pytest.mark.exhaustive
def test_threads_connect_with_one_tls_context_while_the_certificate_is_renewed() -> None:
    """The threads of a mirror share the context of its settings."""
    authority, client = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    authority.configure_trust(client)
    certificates = [ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER) for _ in range(2)]
    for context in certificates:
        authority.issue_cert("localhost").configure_cert(context)
    current = certificates[:1]
    server = following_context(lambda: current[0])

    def exchange(number: int) -> bytes:
        current[0] = certificates[number % 2]
        to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
        here = client.wrap_bio(to_client, to_server, server_hostname="localhost")
        there = server.wrap_bio(to_server, to_client, server_side=True)
        for end in (here, there, here, there):
            with suppress(ssl.SSLWantReadError):
                end.do_handshake()
        here.write(b"%d" % number)
        return there.read()

    with ThreadPoolExecutor(THREADS) as threads:
        numbers = range(ROUNDS // 20)
        assert list(threads.map(exchange, numbers)) == [b"%d" % number for number in numbers]
