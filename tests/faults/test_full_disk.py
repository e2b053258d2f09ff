"""A full or read-only disk: writes fail, reads continue, and no acknowledged record is lost.

What happens when space is free again depends on the write that failed:

- A segment: the partition accepts writes again at once.
- Replaying the journal at a start: the partition is opened within seconds.
- The journal (`flush=commit`, `flush=interval`): the write is repeated with space from the reserve. Without that,
  it waits for space.
"""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.faults.refusals import refused_start
from support.faults.small_disk import SmallDisk, mounted
from support.faults.wire import Wire
from support.log.batches import batch, records_of
from support.mirrors import stored_batches
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import consumer, create_topic, deliver, read_partition, take
from support.processes.confluent import producer as librdkafka_producer
from support.waiting import wait_until

from millstream.broker.log.recovery.opening import FREE_BYTES_MIN
from millstream.broker.platform.disk_reserve import RESERVE_FILE
from millstream.broker.tools.cli.app import run
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.topics import (
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsTopic,
    DeleteTopicsRequest,
    DeleteTopicState,
)
from millstream.protocol.records import iterate_batches

StartBroker = Callable[..., BrokerProcess]
VALUE_BYTES = 10_000
DEADLINE_S = 60.0
REFUSALS = 20


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[SmallDisk]:
    with mounted(tmp_path / "disk", megabytes=24) as disk:
        yield disk


class Producer:
    """Appends to two partitions and remembers the acknowledged records by offset."""

    def __init__(self, wire: Wire) -> None:
        self.wire = wire
        self.acknowledged: dict[int, dict[int, bytes]] = {0: {}, 1: {}}
        self._number = 0

    def send(self, partition: int, *, value_bytes: int = VALUE_BYTES) -> ErrorCode:
        self._number += 1
        value = b"%d/" % self._number + os.urandom(value_bytes // 2) * 2
        answer = self.wire.produce("t", batch(value, timestamp=int(time.time() * 1000)), partition=partition)
        if answer.error_code == 0:
            self.acknowledged[partition][answer.base_offset] = value
        else:
            assert answer.base_offset == -1
        return ErrorCode(answer.error_code)

    def send_until_refused(self) -> set[ErrorCode]:
        codes: list[ErrorCode] = []
        while len(codes) < REFUSALS:
            codes += [code for partition in (0, 1) if (code := self.send(partition)) is not ErrorCode.NONE]
        return set(codes)

    def check(self, wire: Wire) -> None:
        """All acknowledged records can be read at their offsets."""
        for partition, acknowledged in self.acknowledged.items():
            stored = read_all(wire, partition)
            missing = [offset for offset, value in acknowledged.items() if stored.get(offset) != value]
            assert not missing, f"acknowledged records are missing, partition {partition}: {missing[:20]}"
        assert self.acknowledged[0], "nothing was acknowledged before the disk was full"


def read_all(wire: Wire, partition: int) -> dict[int, bytes | None]:
    stored: dict[int, bytes | None] = {}
    offset = 0
    while records := records_of(wire.fetch("t", offset, partition=partition).records):
        stored.update({record.offset: record.value for record in records})
        offset = records[-1].offset + 1
    return stored


def start_on(
    disk: SmallDisk, start_broker: StartBroker, flush: str, *, checkpoint_interval_ms: int = 300
) -> BrokerProcess:
    return start_broker(
        {
            "log.dirs": str(disk.path / "data"),
            "flush": flush,
            "journal.profile": "low",
            "log.segment.bytes": "1048576",
            "log.flush.offset.checkpoint.interval.ms": str(checkpoint_interval_ms),
        }
    )


def lose_segments(directory: Path) -> None:
    """Remove the segment files, as a power loss may before a checkpoint has synced them."""
    for path in directory.glob("0*"):
        if path.name == f"{0:020d}.log":
            os.truncate(path, 0)
        else:
            path.unlink()


def test_writes_fail_and_reads_continue_when_the_disk_is_full(small_disk: SmallDisk, start_broker: StartBroker) -> None:
    broker = start_on(small_disk, start_broker, "commit")
    small_disk.fill(leave_bytes=4 << 20)
    with Wire(broker.bootstrap) as wire:
        wire.create_topic("t", 2)
        producer = Producer(wire)

        assert producer.send_until_refused() == {ErrorCode.KAFKA_STORAGE_ERROR}

        producer.check(wire)
        log = broker.log_text()
        assert "No space left on device" in log
        assert log.count("\n") < 10, f"too many log lines: {log[:3000]}"

    small_disk.free()
    broker.stop()
    broker.start()
    with Wire(broker.bootstrap) as wire:
        producer.check(wire)
        producer.wire = wire
        assert [producer.send(partition) for partition in (0, 1)] == [ErrorCode.NONE] * 2
        producer.check(wire)


@pytest.mark.exhaustive
def test_checkpoints_succeed_again_when_the_disk_has_space(small_disk: SmallDisk, start_broker: StartBroker) -> None:
    """One failed checkpoint must not prevent all later ones, because the journal would grow."""
    broker = start_on(small_disk, start_broker, "commit")
    with Wire(broker.bootstrap) as wire:
        wire.create_topic("t", 1)

        def wait_until_logged(line: str, *, is_full: bool) -> None:
            deadline = time.monotonic() + DEADLINE_S
            while line not in broker.log_text():
                assert time.monotonic() < deadline, broker.log_text()
                assert wire.fetch("t", 0).error_code == 0
                if is_full:
                    small_disk.fill()  # a checkpoint that had begun before may have freed some space

        assert wire.produce("t", batch(b"x")).error_code == 0
        small_disk.fill()
        # The record fits into space that the files already have. A checkpoint needs new files.
        assert wire.produce("t", batch(b"y")).error_code == 0
        wait_until_logged("no checkpoint could be made", is_full=True)
        small_disk.free()
        wait_until_logged("checkpoints succeed again", is_full=False)
        assert wire.produce("t", batch(b"z")).error_code == 0
    assert broker.log_text().count("no checkpoint could be made") == 1


@pytest.mark.exhaustive
def test_journal_continues_with_the_reserve_when_it_is_the_first_to_find_the_disk_full(
    small_disk: SmallDisk, start_broker: StartBroker
) -> None:
    broker = start_on(small_disk, start_broker, "commit", checkpoint_interval_ms=3_600_000)
    with Wire(broker.bootstrap) as wire:
        wire.create_topic("t", 2)
        producer = Producer(wire)
        assert producer.send(0) is ErrorCode.NONE
        small_disk.fill()
        while producer.send(0, value_bytes=10) is ErrorCode.NONE:
            continue

        small_disk.free()

        assert producer.send(0) is ErrorCode.NONE
    assert "STORAGE FAILED" not in broker.log_text()
    broker.kill()
    with Wire(broker.start().bootstrap) as wire:
        producer.check(wire)


@pytest.mark.exhaustive
@pytest.mark.parametrize("ends_with", ["space", "stop"])
def test_commit_waits_for_space_when_the_reserve_is_gone(small_disk, start_broker, ends_with) -> None:
    broker = start_on(small_disk, start_broker, "commit", checkpoint_interval_ms=3_600_000)
    with Wire(broker.bootstrap) as wire:
        wire.create_topic("t", 2)
        producer = Producer(wire)
        assert producer.send(0) is ErrorCode.NONE
        os.truncate(small_disk.path / "data" / RESERVE_FILE, 0)
        small_disk.fill()
        # These records fit into the last page of the segment. Each commit needs more of the journal.
        while (code := producer.send(0, value_bytes=10)) is ErrorCode.NONE:
            continue
        assert code is ErrorCode.KAFKA_STORAGE_ERROR
        assert "STORAGE FAILED" not in broker.log_text()
        if ends_with == "stop":
            assert broker.stop() == 1
        small_disk.free()
        if ends_with == "space":
            wait_until(lambda: producer.send(0) is ErrorCode.NONE, "writes resume")
    broker.kill()
    with Wire(broker.start().bootstrap) as wire:
        producer.check(wire)


@pytest.mark.exhaustive
def test_requests_get_a_response_when_the_journal_has_failed(small_disk: SmallDisk, start_broker: StartBroker) -> None:
    """DeleteRecords must not wait for the failed journal. Deleting a topic must not affect the metadata log."""
    broker = start_on(small_disk, start_broker, "commit", checkpoint_interval_ms=3_600_000)
    with Wire(broker.bootstrap) as wire:
        wire.create_topic("t", 2)
        producer = Producer(wire)
        assert producer.send(0) is ErrorCode.NONE
        active = max((small_disk.path / "data" / "journal").glob("*.wal"))
        moved = active.rename(small_disk.path / "moved")
        wait_until(lambda: "STORAGE FAILED" in broker.log_text(), "the node misses its journal")
        moved.rename(active)

        asked = DeleteRecordsTopic(name="t", partitions=[DeleteRecordsPartition(partition_index=0, offset=1)])
        deleted = wire.call(DeleteRecordsRequest(topics=[asked], timeout_ms=1000), 2)
        assert ErrorCode(deleted.topics[0].partitions[0].error_code) is ErrorCode.KAFKA_STORAGE_ERROR

        wire.create_topic("new")
        refused = wire.produce("new", batch(b"x", timestamp=int(time.time() * 1000)))
        assert ErrorCode(refused.error_code) is ErrorCode.KAFKA_STORAGE_ERROR

        gone = wire.call(DeleteTopicsRequest(topics=[DeleteTopicState(name="new")], timeout_ms=1000), 6)
        assert ErrorCode(gone.responses[0].error_code) is ErrorCode.NONE
        wire.create_topic("newer")
    broker.kill()
    broker.start()
    with Wire(broker.bootstrap) as wire:
        producer.check(wire)
        assert ErrorCode(wire.fetch("new").error_code) is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert ErrorCode(wire.fetch("newer").error_code) is ErrorCode.NONE


def test_partition_accepts_writes_again_without_a_restart_when_the_disk_has_space(
    small_disk: SmallDisk, start_broker: StartBroker
) -> None:
    """The next append must retry the write that failed."""
    broker = start_on(small_disk, start_broker, "os")
    small_disk.fill(leave_bytes=4 << 20)
    with Wire(broker.bootstrap) as wire:
        wire.create_topic("t", 2)
        producer = Producer(wire)
        assert producer.send_until_refused() == {ErrorCode.KAFKA_STORAGE_ERROR}
        producer.check(wire)
        assert broker.log_text().count("t-0 refuses writes") == 1

        small_disk.free()

        assert [producer.send(partition) for partition in (0, 1)] == [ErrorCode.NONE] * 2
        assert "t-0 accepts writes again" in broker.log_text()
        producer.check(wire)
    broker.kill()
    broker.start()
    with Wire(broker.bootstrap) as wire:
        producer.check(wire)


def test_no_record_is_lost_when_a_broker_is_killed_on_a_full_disk(
    small_disk: SmallDisk, start_broker: StartBroker
) -> None:
    broker = start_on(small_disk, start_broker, "commit")
    small_disk.fill(leave_bytes=4 << 20)
    with Wire(broker.bootstrap) as wire:
        wire.create_topic("t", 2)
        producer = Producer(wire)
        producer.send_until_refused()
    small_disk.fill()
    broker.kill()
    broker.start()
    with Wire(broker.bootstrap) as wire:
        producer.check(wire)
    broker.kill()

    small_disk.free()
    broker.start()

    with Wire(broker.bootstrap) as wire:
        producer.check(wire)


@pytest.mark.exhaustive
@pytest.mark.parametrize("batches", [20, pytest.param(1200, marks=pytest.mark.exhaustive)])
def test_partition_that_the_replay_writes_again_is_read_on_a_full_disk(
    tmp_path: Path, start_broker: StartBroker, batches: int
) -> None:
    """The journal has the entry that began its directory, as for a replica that has moved here."""
    with mounted(tmp_path / "disk", megabytes=64) as disk:
        broker = start_on(disk, start_broker, "commit", checkpoint_interval_ms=3_600_000)
        with Wire(broker.bootstrap) as wire:
            wire.create_topic("t", 2)
        broker.stop()
        shutil.rmtree(disk.path / "data" / "t-0")
        broker.start()
        with Wire(broker.bootstrap) as wire:
            producer = Producer(wire)
            assert {producer.send(0) for _ in range(batches)} == {ErrorCode.NONE}
        broker.kill()
        disk.fill()

        broker.start()

        with Wire(broker.bootstrap) as producer.wire:
            assert "is offline" not in broker.log_text()
            producer.check(producer.wire)
            assert producer.send(0) is ErrorCode.KAFKA_STORAGE_ERROR
            assert delete_topic(producer.wire, "t") is ErrorCode.NONE


def delete_topic(wire: Wire, name: str) -> ErrorCode:
    gone = wire.call(DeleteTopicsRequest(topics=[DeleteTopicState(name=name)], timeout_ms=30_000), 6)
    return ErrorCode(gone.responses[0].error_code)


@pytest.mark.exhaustive
@pytest.mark.parametrize("restarts", [0, pytest.param(3, marks=pytest.mark.exhaustive), 1])
def test_topic_is_read_and_deleted_on_a_full_disk_and_writes_continue(
    tmp_path: Path, start_broker: StartBroker, restarts: int
) -> None:
    with mounted(tmp_path / "disk", megabytes=64) as disk:
        # Files are removed without their delay. With this one, the node looks for them every second.
        settings = {"log.dirs": str(disk.path / "data"), "journal.profile": "low", "log.segment.delete.delay.ms": "1"}
        broker = start_broker(settings)
        create_topic(broker.bootstrap, "large", configs={"file.delete.delay.ms": "3600000"})
        with Wire(broker.bootstrap) as wire:
            wire.create_topic("t", 2)
            producer = Producer(wire)
            assert producer.send(0) is ErrorCode.NONE
            for _ in range(12):
                assert wire.produce("large", batch(bytes(900_000), timestamp=int(time.time() * 1000))).error_code == 0
        disk.fill()

        for _ in range(restarts):
            broker.kill()
            broker.start()
            with Wire(broker.bootstrap) as producer.wire:
                assert producer.send(0) is ErrorCode.KAFKA_STORAGE_ERROR
                producer.check(producer.wire)
            member = consumer(broker.bootstrap, group_id="readers")
            member.subscribe(["large"])
            assert len(take(member, 12)) == 12
            member.close()

        with Wire(broker.bootstrap) as producer.wire:
            assert delete_topic(producer.wire, "large") is ErrorCode.NONE
            wait_until(lambda: not list((disk.path / "data").glob("large-*")))
            assert producer.send(0) is ErrorCode.NONE
            producer.check(producer.wire)


def write_large_topic(broker: BrokerProcess, configs: dict[str, str]) -> None:
    create_topic(broker.bootstrap, "large", configs=configs)
    with Wire(broker.bootstrap) as wire:
        for _ in range(12):
            assert wire.produce("large", batch(bytes(900_000), timestamp=int(time.time() * 1000))).error_code == 0


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("command", "configs", "leave_bytes"),
    [
        ("topics empty large --yes", {}, 0),
        ("topics empty large --yes", {}, 4 << 20),
        ("records delete large --to-offset 11 --yes", {"segment.bytes": "1048576"}, 0),
        ("configs alter topic large --set retention.ms=1", {}, 0),
    ],
)
def test_deleted_records_free_their_space_before_the_next_retention_check_when_space_is_short(
    tmp_path: Path, start_broker: StartBroker, command: str, configs: dict[str, str], leave_bytes: int
) -> None:
    with mounted(tmp_path / "disk", megabytes=64) as disk:
        broker = start_broker({"log.dirs": str(disk.path / "data"), "journal.profile": "low"})
        write_large_topic(broker, configs)
        with Wire(broker.bootstrap) as wire:
            wire.create_topic("t", 2)
            producer = Producer(wire)
            assert {producer.send(0), producer.send(0)} == {ErrorCode.NONE}
            assert run(["records", "delete", "t:0", "--to-offset", "1", "--yes", "-b", broker.bootstrap]) == 0
            disk.fill(leave_bytes=leave_bytes)

            assert run([*command.split(), "-b", broker.bootstrap]) == 0

            wait_until(lambda: shutil.disk_usage(disk.path).free > leave_bytes + 8_000_000, "free space")
            assert producer.send(0) is ErrorCode.NONE
        broker.kill()
        with Wire(broker.start().bootstrap) as wire:
            assert wire.produce("large", batch(b"x", timestamp=int(time.time() * 1000))).base_offset == 12
            assert [record.offset for record in records_of(wire.fetch("t", 1).records)] == [1, 2]
        assert [path.stem for path in (disk.path / "data" / "t-0").glob("*.log")] == [f"{0:020}"]


@pytest.mark.exhaustive
def test_partition_is_opened_later_when_the_disk_was_full_at_the_start(
    tmp_path: Path, start_broker: StartBroker
) -> None:
    """The journal of this partition must be replayed without a restart."""
    with mounted(tmp_path / "disk", megabytes=48) as disk:
        broker = start_on(disk, start_broker, "commit", checkpoint_interval_ms=3_600_000)
        with Wire(broker.bootstrap) as wire:
            wire.create_topic("t", 2)
            producer = Producer(wire)
            # Partition 1 is small and comes first in the journal, so there is enough space for it.
            assert {producer.send(1)} | {producer.send(0) for _ in range(1200)} == {ErrorCode.NONE}
        broker.kill()
        for partition in (0, 1):
            lose_segments(disk.path / "data" / f"t-{partition}")
        disk.fill(leave_bytes=FREE_BYTES_MIN + (1 << 20))
        broker.start()
        with Wire(broker.bootstrap) as wire:
            producer.wire = wire
            # A retriable error.
            assert producer.send(0) is ErrorCode.KAFKA_STORAGE_ERROR
            assert producer.send(1) is ErrorCode.NONE
            assert ErrorCode(wire.fetch("t").error_code) is ErrorCode.KAFKA_STORAGE_ERROR
            assert broker.log_text().count("partition t-0 is offline and will be opened when the disk allows it") == 1
            disk.free()
            wait_until(lambda: wire.fetch("t").error_code == ErrorCode.NONE, "the partition is opened")
            producer.check(wire)
            assert [producer.send(partition) for partition in (0, 1)] == [ErrorCode.NONE] * 2
        broker.kill()
        broker.start()
        with Wire(broker.bootstrap) as wire:
            producer.check(wire)


@pytest.mark.exhaustive
def test_shutdown_is_reported_as_unclean_and_loses_nothing_when_the_disk_is_full(
    small_disk: SmallDisk, start_broker: StartBroker
) -> None:
    broker = start_on(small_disk, start_broker, "commit", checkpoint_interval_ms=3_600_000)
    with Wire(broker.bootstrap) as wire:
        wire.create_topic("t", 2)
        producer = Producer(wire)
        assert {producer.send(partition) for partition in (0, 1) for _ in range(50)} == {ErrorCode.NONE}
    small_disk.fill()

    assert broker.stop() == 1

    assert "the shutdown was not clean, so the next start recovers as after a crash: cannot" in broker.log_text()
    small_disk.free()
    broker.start()
    with Wire(broker.bootstrap) as wire:
        producer.check(wire)


@pytest.mark.exhaustive
def test_broker_refuses_to_start_when_the_disk_is_read_only(small_disk: SmallDisk, start_broker: StartBroker) -> None:
    broker = start_on(small_disk, start_broker, "commit")
    broker.stop()
    small_disk.make_read_only()

    status, errors = refused_start(small_disk.path / "data")

    assert status == 1
    assert f"cannot write to the data directory {small_disk.path}/data (Read-only file system)" in errors


@pytest.mark.exhaustive
def test_librdkafka_keeps_its_epoch_and_stores_each_record_once_when_writes_fail(
    start_broker: StartBroker, small_disk: SmallDisk
) -> None:
    broker = start_broker({"log.dirs": str(small_disk.path / "data"), "journal.profile": "low"})
    client = librdkafka_producer(broker.bootstrap, enable_idempotence=True, linger_ms=0, batch_num_messages=1)
    values = [b"%d " % number + bytes(3 * VALUE_BYTES) for number in range(60)]
    for topic in (topics := [f"t{number}" for number in range(3)]):  # how the requests arrive is a matter of chance
        create_topic(broker.bootstrap, topic)
        deliver(client, topic, [{"value": values[0]}])
        small_disk.fill()
        for value in values[1:]:
            client.produce(topic, value)
        wait_until(lambda topic=topic: f"{topic}-0 refuses writes" in broker.log_text(), "a write has failed")
        small_disk.free()
        assert client.flush(DEADLINE_S) == 0

    for topic in topics:
        assert [record.value() for record in read_partition(broker.bootstrap, topic)] == values
        assert {header.producer_epoch for _, header in iterate_batches(stored_batches(broker.bootstrap, topic))} == {0}


@pytest.mark.exhaustive
def test_backup_names_its_directory_when_that_is_full(start_broker: StartBroker, small_disk: SmallDisk, capfd) -> None:
    broker, copy = start_broker(), small_disk.path / "copy"
    deliver(librdkafka_producer(broker.bootstrap), "t", [{"value": bytes(500_000)}] * 8)
    small_disk.fill(leave_bytes=1_000_000)

    assert run(["backup", str(copy), "--data", str(broker.data_directory)]) == 1

    assert f"{copy}: No space left on device. The copy there is incomplete" in capfd.readouterr().err
