"""A client that knows only the records that it got reaches the end of every log, and no partition starves."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from contextlib import contextmanager
from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.exhaustive import mostly_exhaustive
from support.fetching import Client, scene
from support.log import batch, keyed_batch, records_of
from support.log.batches import NOW_MS
from support.log.logs import LogOnDisk, append_entry
from support.network.served import until
from support.tiering.copied_log import copy_segments
from support.tiering.memory_store import MemoryStore

from millstream.broker.extensions.tiering.remote_reader import RemoteReader
from millstream.broker.fetching.collector import COPIED_BYTES_MAX, LONG_RESPONSE_STORED_BYTES_MIN
from millstream.broker.fetching.first_record import BLANK_BYTES_MAX, EXCESS_MARKER_BYTES_MAX, MARKER_BYTES_MAX
from millstream.broker.log import AppendOrigin, LogConfig
from millstream.broker.metadata import EMPTY_REMOTE_LOG, RemoteState
from millstream.broker.partition import IsolationLevel
from millstream.protocol import ErrorCode, encode
from millstream.protocol.records import (
    Compression,
    ControlType,
    empty_batch,
    end_transaction_marker,
    iterate_batches,
    read_batch_header,
    read_control_type,
    read_message_set,
)

KEY = ("orders", 0)
LONG_MS = 600_000


class Logs:
    """Partitions that get their batches as a follower does, so they can have any that a release has ever written."""

    def __init__(self, node):
        self.node, self.store, self._copies = node, MemoryStore(), {}
        self.reader = RemoteReader(
            self.store,
            config=lambda: node.services.config,
            remote_log_of=lambda partition: self._copies.get(partition.index, EMPTY_REMOTE_LOG),
        )
        node.services.tiering = SimpleNamespace(reader=self.reader)

    def fill(self, key, batches, *, segment_bytes, remote_until=0):
        log = self.node.partitions.find(*key).log
        log.update_config(LogConfig(segment_bytes=segment_bytes, remote_storage_enable=remote_until > 0))
        self.node.follow(key)
        log.appender.append_as_follower(b"".join(batches))
        append_entry(log)
        self.node.commit(key, log.log_end_offset)
        self.node.lead(key)
        for segment in copy_segments(log, self.store, remote_until):
            self._copies[key[1]] = self._copies.get(key[1], EMPTY_REMOTE_LOG).with_segment(segment, RemoteState.COPIED)
            log.advance_log_start(segment.end_offset)


@contextmanager
def logs_of(partitions):
    with scene("orders", partitions=partitions) as node:
        logs = Logs(node)
        yield logs
        node.metadata.run(logs.reader.close())


def marker(control_type, producer_id):
    fields = {"producer_epoch": 0, "coordinator_epoch": 1, "timestamp_ms": NOW_MS}
    return end_transaction_marker(control_type, producer_id=producer_id, **fields)


def in_a_row(batches):
    """Give each batch the next offset, and the leader epoch 1."""
    return [offset.to_bytes(8) + each[8:12] + (1).to_bytes(4) + each[16:] for offset, each in enumerate(batches)]


def random_log(rng):
    """Returns the batches of a log with transactions, which may be compacted, and the offsets that were aborted."""
    config = LogConfig(cleanup_policy=("compact",), delete_retention_ms=1, min_cleanable_dirty_ratio=0.0)
    on_disk = LogOnDisk(replace(config, segment_bytes=rng.choice([500, 1500])))
    sequences, begun, aborted = Counter(), {}, set()

    def end(producer_id):
        control_type, offsets = rng.choice([ControlType.ABORT, ControlType.COMMIT]), begun.pop(producer_id)
        on_disk.append(marker(control_type, producer_id), origin=AppendOrigin.COORDINATOR)
        aborted.update(offsets if control_type is ControlType.ABORT else ())

    for _ in range(40):
        producer_id = rng.randrange(-2, 6)
        if producer_id in begun and rng.random() < 0.7:
            end(producer_id)
            continue
        keys = [rng.choice([b"a", b"b", b"c", b"d", rng.randbytes(4)]) for _ in range(rng.randint(1, 4))]
        fields = {"compression": rng.choice([Compression.NONE, Compression.GZIP])}
        if producer_id >= 0:
            fields |= {"producer_id": producer_id, "producer_epoch": 0, "base_sequence": sequences[producer_id]}
            sequences[producer_id] += len(keys)
        pairs = [(key, rng.choice([None, b"short", bytes(50)])) for key in keys]
        appended = on_disk.append(keyed_batch(pairs, transactional=0 <= producer_id < 4, **fields))
        if 0 <= producer_id < 4:
            begun.setdefault(producer_id, []).extend(range(appended.base_offset, appended.last_offset + 1))
    for producer_id in list(begun):
        end(producer_id)
    for number in range(rng.randrange(4)):
        assert on_disk.recompact(NOW_MS + 10 * number)
    log = on_disk.log
    return b"".join(log.disk.pread(each.log_path, each.size_bytes, 0) for each in log.segments), aborted


def fetch(client, **fields):
    client.send(**fields)
    return {("orders", each.partition_index): each for t in client.take_response().responses for each in t.partitions}


def offsets_in(records, aborted_transactions=None):
    """The offset of each record that is no marker, and whether its transaction counts as committed."""
    upcoming, aborting = sorted(aborted_transactions or (), key=lambda each: each.first_offset), set()
    for position, header in iterate_batches(records):
        while upcoming and upcoming[0].first_offset <= header.last_offset:
            aborting.add(upcoming.pop(0).producer_id)
        if not header.is_control:
            for record in records_of(records[position : position + header.size_bytes]):
                yield record.offset, header.producer_id not in aborting
        elif header.record_count and read_control_type(records, position, header) is ControlType.ABORT:
            aborting.discard(header.producer_id)


def offsets_in_messages(messages):
    while len(messages) >= (size := 12 + int.from_bytes(messages[8:12])):
        for record in read_message_set(messages[:size], decompressed_bytes_max=1 << 24).records:
            yield record.offset, True
        messages = messages[size:]


def poll(client, **fields):
    """One fetch. The client goes on after the last record that it has got."""
    got = {}
    for key, data in fetch(client, **fields).items():
        assert not data.error_code
        is_old = client.version < 4
        found = offsets_in_messages(data.records) if is_old else offsets_in(data.records, data.aborted_transactions)
        if new := [each for each in found if each[0] >= client.offsets[key]]:
            got[key], client.offsets[key] = new, new[-1][0] + 1
    return got


def read_random_logs(seed):
    rng, stored = random.Random(seed), {}
    with logs_of(3) as logs:
        for key in logs.node.models:
            batches, aborted = random_log(rng)
            remote_until = rng.choice([0, rng.randrange(100)])
            logs.fill(key, [batches], segment_bytes=rng.choice([350, 2000]), remote_until=remote_until)
            stored[key] = [(offset, offset not in aborted) for offset, _ in offsets_in(batches)]
        for version in range(19):
            is_committed, uses_session = version >= 4 and rng.random() < 0.5, version >= 7 and (version + seed) % 2
            client = Client(logs.node, [], version=version, is_committed=is_committed, uses_session=uses_session)
            # Before v3, the protocol requires a limit that holds the next message.
            limits = [0, 1, 100, 200, 400, 1 << 20] if version >= 3 else [400, 1 << 20]
            client.max_bytes, client.partition_max_bytes = rng.choices(limits, k=2)
            left = {}
            for key in rng.sample(sorted(stored), rng.randint(1, 3)):
                start = client.offsets[key] = rng.choice([0, rng.randint(0, stored[key][-1][0])])
                left[key] = [(at, counts or not is_committed) for at, counts in stored[key] if at >= start]
            while client.offsets:
                got = poll(client)
                assert got, f"seed {seed}: v{version} stands at {client.offsets}"
                for key, new in got.items():
                    assert new == left[key][: len(new)], f"seed {seed}: v{version}"
                    del left[key][: len(new)]
                    if not left[key]:
                        del client.offsets[key]


@pytest.mark.parametrize("seed", mostly_exhaustive(range(4)))
def test_every_fetch_returns_the_next_records(seed):
    read_random_logs(seed)


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", range(4, 25))
def test_every_fetch_returns_the_next_records_with_more_seeds(seed):
    read_random_logs(seed)


EMPTY, MARKER = empty_batch(read_batch_header(batch(b"gone"))), marker(ControlType.COMMIT, 1)


def test_response_has_the_stored_batches_up_to_the_first_record():
    batches = in_a_row([EMPTY, MARKER, EMPTY, MARKER, batch(b"first"), batch(b"second")])
    with logs_of(1) as logs:
        logs.fill(KEY, batches, segment_bytes=100)
        client = Client(logs.node, [KEY], version=11)
        client.partition_max_bytes = 1
        assert fetch(client)[KEY].records == b"".join(batches[:5])


def with_cached_first_segment(logs):
    """Fill a tiered log that begins with segments of one marker each. Returns the first marker."""
    batches = in_a_row([*[MARKER] * 5, batch(b"first")])
    logs.fill(KEY, batches, segment_bytes=100, remote_until=5)
    fields = {"max_bytes": 100, "isolation": IsolationLevel.READ_UNCOMMITTED, "at_least_one_batch": True}
    logs.node.metadata.run(logs.reader.read(logs.node.partitions.find(*KEY), 0, **fields))
    logs.node.run_loop(10)
    return batches[0]


def test_client_gets_the_markers_when_the_object_store_is_too_slow_for_the_search():
    async def fetch_until_timeout():
        read_count, logs.store.held_back = len(logs.store.reads), asyncio.Event()
        fetching = asyncio.create_task(client.call(encode(client.request(), client.version)))
        await until(lambda: len(logs.store.reads) > read_count)
        asyncio.get_running_loop().now_s += logs.node.services.config.remote_fetch_max_wait_ms / 1000
        await fetching

    with logs_of(1) as logs:
        first, client = with_cached_first_segment(logs), Client(logs.node, [KEY], version=11)
        logs.node.metadata.run(fetch_until_timeout())
        assert client.receive()[KEY].records == ((0, len(first)),)


def test_client_gets_only_the_error_when_the_object_store_fails_during_the_search():
    with logs_of(1) as logs:
        with_cached_first_segment(logs)
        logs.store.error = "unavailable"
        data = fetch(Client(logs.node, [KEY], version=11))[KEY]
        assert (data.error_code, data.records) == (ErrorCode.KAFKA_STORAGE_ERROR, b"")


def test_old_client_waits_when_only_markers_follow():
    with logs_of(1) as logs:
        logs.fill(KEY, in_a_row([MARKER] * 3), segment_bytes=100)
        client = Client(logs.node, [KEY], version=3)
        client.send(max_wait_ms=LONG_MS)
        assert not client.answers


@pytest.mark.exhaustive
@pytest.mark.parametrize(("blank", "version"), [(EMPTY, 11), (MARKER, 3)], ids=["empty", "markers"])
def test_record_is_found_behind_more_blank_batches_than_a_response_keeps(blank, version):
    count = 2 * BLANK_BYTES_MAX // len(blank)
    with logs_of(1) as logs:
        logs.fill(KEY, in_a_row([*[blank] * count, MARKER, batch(b"last")]), segment_bytes=1 << 20)
        client = Client(logs.node, [KEY], version=version)
        assert len(fetch(client)[KEY].records) < BLANK_BYTES_MAX + 1000
        assert poll(client) == {KEY: [(count + 1, True)]}


@pytest.mark.exhaustive
def test_response_ends_without_a_gap_when_it_has_too_many_markers():
    count = MARKER_BYTES_MAX // len(MARKER)
    batches = in_a_row([*[MARKER] * (count + 10), batch(b"last")])
    with logs_of(1) as logs:
        logs.fill(KEY, batches, segment_bytes=100_000)
        client = Client(logs.node, [KEY], version=11)
        client.max_bytes = 50 << 20
        assert fetch(client)[KEY].records == b"".join(batches[:count])


@pytest.mark.parametrize("remote_until", [0, 500], ids=["local", "remote"])
def test_many_markers_exceed_the_limit_of_the_partition_but_not_that_of_the_response(remote_until):
    count = EXCESS_MARKER_BYTES_MAX // len(MARKER) + 10
    batches = in_a_row([*[MARKER] * count, batch(b"last")])
    with logs_of(1) as logs:
        logs.fill(KEY, batches, segment_bytes=20_000, remote_until=remote_until)
        client = Client(logs.node, [KEY], version=11)
        for fitting in (count - 5, count, count + 1):
            expected = b"".join(batches[:fitting])
            client.max_bytes, client.partition_max_bytes = len(expected), 1000
            assert fetch(client)[KEY].records == expected


@pytest.mark.parametrize(("version", "partitions", "remote_until"), [(2, 9, 0), (4, 6, 3), (11, 9, 3)], ids=str)
def test_partitions_take_turns_when_the_memory_of_a_response_is_used_up(version, partitions, remote_until):
    batches = in_a_row([batch(bytes(COPIED_BYTES_MAX // 3))] * 3)
    with logs_of(partitions) as logs:
        for key in logs.node.models:
            logs.fill(key, batches, segment_bytes=len(batches[0]), remote_until=remote_until)
        client = Client(logs.node, logs.node.models, version=version)
        client.max_bytes, client.partition_max_bytes = 50 << 20, len(batches[0])
        while not all(client.offsets.values()):
            assert 0 < len(poll(client, min_bytes=client.max_bytes, max_wait_ms=LONG_MS)) <= 3
        assert sum(client.offsets.values()) <= partitions + 1


def test_partitions_that_were_left_out_come_first_also_with_a_batch_above_the_limit():
    size_bytes, large = LONG_RESPONSE_STORED_BYTES_MIN - 1000, ("orders", 1)
    fitting = COPIED_BYTES_MAX // size_bytes + 1
    with logs_of(fitting + 5) as logs:
        for key in logs.node.models:
            logs.fill(key, in_a_row([batch(bytes(size_bytes + 500 * (key == large)))] * 2), segment_bytes=1 << 20)
        client = Client(logs.node, logs.node.models, version=11)
        client.max_bytes, client.partition_max_bytes = 50 << 20, size_bytes + 200
        first, second = poll(client), poll(client)
        assert len(first) == len(second) == fitting
        assert large not in first
        assert all(client.offsets.values())


@pytest.mark.parametrize("blanks", [[], [EMPTY]], ids=["remote", "behind an empty batch"])
def test_partition_is_read_while_another_one_fills_every_response(blanks):
    other = ("orders", 1)
    with logs_of(2) as logs:
        batches = [batch(bytes(1000))] * 5
        logs.fill(KEY, in_a_row(batches), segment_bytes=1200)
        logs.fill(other, in_a_row(blanks + batches), segment_bytes=1200, remote_until=0 if blanks else 5)
        client = Client(logs.node, [KEY, other], version=11)
        client.max_bytes = 1500
        assert [list(poll(client)) for _ in range(3)] == [[KEY], [other], [KEY]]
