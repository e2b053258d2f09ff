"""Property test: the fast path for plain batches leaves the log in the same state as the general path, or unchanged."""

from __future__ import annotations

import random
from contextlib import nullcontext
from dataclasses import dataclass

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.log import batch
from support.log.batches import NOW_MS, keyed_batch
from support.log.logs import LogOnDisk
from support.parsers import source_of

from millstream.broker.log import NOT_PLAIN, AppendOrigin, LogConfig
from millstream.broker.log.replica import appending
from millstream.protocol.errors import KafkaError
from millstream.protocol.records import COPIED_BYTES_MAX, Compression, read_batch_header, stamp

EPOCH = 3
SOURCE = source_of("millstream.broker.log.replica.pending_batches")

BATCHES = st.one_of(
    st.builds(batch, st.binary(max_size=200)),
    st.builds(
        lambda values, epoch, sequence: batch(*values, producer_id=7, producer_epoch=epoch, base_sequence=sequence),
        st.lists(st.binary(max_size=50), min_size=1, max_size=3),
        st.integers(0, 1),
        st.integers(0, 6),
    ),
    st.builds(
        lambda value, later: batch(value, timestamp=NOW_MS + later), st.binary(max_size=9), st.integers(0, 10**7)
    ),
    st.just(batch(b"a", b"b")),
    st.builds(
        lambda values, codec: batch(*values, compression=codec),
        st.lists(st.binary(max_size=50), min_size=1, max_size=3),
        st.sampled_from(Compression),
    ),
)


def state(on_disk: LogOnDisk) -> object:
    log = on_disk.log
    producers = {
        producer_id: (entry.producer_epoch, entry.last_timestamp, list(entry.batches))
        for producer_id, entry in log.producer_states.entries.items()
    }
    on_disk.write_out()
    records = log.read(0, max_bytes=1 << 30, max_offset=log.log_end_offset).records if log.log_end_offset else b""
    return log.log_end_offset, len(log.segments), log.active.max_timestamp, producers, records


def append_plain(on_disk: LogOnDisk, data: bytes, leader_epoch: int = EPOCH) -> int:
    """Append a batch from the middle of a larger buffer, as in a request."""
    return on_disk.log.appender.pending.append_plain(
        b"before" + data + b"behind", 6, 6 + len(data), leader_epoch, NOW_MS
    )


def append_generally(on_disk: LogOnDisk, data: bytes) -> int:
    """Returns the base offset, or -2 for a rejected batch or a duplicate."""
    try:
        result = on_disk.log.appender.append_as_leader(
            data, leader_epoch=EPOCH, now_ms=NOW_MS, origin=AppendOrigin.CLIENT
        )
    except KafkaError:
        return -2
    return -2 if result.is_duplicate else result.base_offset


@settings(max_examples=60, deadline=None)
@given(sent=st.lists(BATCHES, max_size=30), write_every=st.integers(1, 9))
def test_fast_path_leaves_the_same_state_as_the_general_path(sent: list[bytes], write_every: int) -> None:
    config = LogConfig(segment_bytes=1500, max_message_bytes=1400)
    quick, general = LogOnDisk(config), LogOnDisk(config)
    for number, data in enumerate(sent):
        offset = append_plain(quick, data)
        if offset == NOT_PLAIN:
            offset = append_generally(quick, data)
        assert offset == append_generally(general, data)
        if number % write_every == 0:
            assert state(quick) == state(general)
    assert state(quick) == state(general)


@pytest.mark.parametrize("timestamp", [-(2**63), -1, NOW_MS + 3_600_000, NOW_MS + 3_600_001, 2**63 - 1])
@pytest.mark.parametrize("limit_ms", [3_600_000, 2**63 - 2])
def test_fast_path_takes_the_same_extreme_timestamps_as_the_general_path(timestamp, limit_ms):
    config = LogConfig(segment_ms=max(limit_ms, 10**7), message_timestamp_after_max_ms=limit_ms)
    quick, general = LogOnDisk(config), LogOnDisk(config)
    for on_disk in (quick, general):
        append_generally(on_disk, batch(b"first"))
    data = batch(b"extreme", timestamp=timestamp)

    is_taken = append_plain(quick, data) != NOT_PLAIN

    assert is_taken == (append_generally(general, data) >= 0)
    assert state(quick) == state(general)


@settings(max_examples=40, deadline=None)
@given(
    sent=st.lists(st.tuples(BATCHES, st.sampled_from([0, 0, 5]), st.sampled_from([0, 0, 0, 1])), max_size=20),
    offset=st.sampled_from([1, 2**31 - 10]),
    ending=st.sampled_from(["intact", "wrong checksum", "cut", "short header", "earlier offset"]),
)
def test_run_of_a_follower_leaves_the_same_state_as_single_batches(sent, offset, ending):
    config = LogConfig(segment_bytes=1500, segment_ms=5 * 10**6)
    single, installed = LogOnDisk(config), LogOnDisk(config)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(appending, "PendingBatches", SOURCE.PendingBatches)
        source = LogOnDisk(config)
    run, epoch = b"", EPOCH
    for data, gap, epoch_step in [(batch(b"first"), 0, 0), *sent]:
        epoch += epoch_step
        stamped = stamp(data, offset + gap, epoch)
        single.log.appender.append_stored(memoryview(stamped), read_batch_header(stamped))
        run, offset = run + stamped, single.log.log_end_offset
    last = stamp(batch(b"last"), offset - (ending == "earlier offset"), epoch)
    endings = {"intact": b"", "wrong checksum": last[:-1] + b"?", "cut": last[:-1], "short header": last[:60]}

    for on_disk in (installed, source):
        with nullcontext() if ending == "intact" else pytest.raises(KafkaError):
            on_disk.log.appender.append_as_follower(run + endings.get(ending, last))

        assert state(on_disk) == state(single)
        assert on_disk.log.leader_epochs.entries == single.log.leader_epochs.entries


@pytest.mark.parametrize("kind", [appending.PendingBatches, SOURCE.PendingBatches], ids=["installed", "source"])
@pytest.mark.parametrize("seed", range(5))
def test_long_run_of_a_follower_leaves_the_producers_and_indexes_of_batches_written_alone(kind, seed, monkeypatch):
    monkeypatch.setattr(appending, "PendingBatches", kind)
    rng, config = random.Random(seed), LogConfig(index_interval_bytes=400)
    alone, together = LogOnDisk(config), LogOnDisk(config)
    epochs, batches = dict.fromkeys(range(4), 0), []
    for offset in range(150):
        [producer_id] = rng.choices(range(4), [10, 10, 10, 1])
        epochs[producer_id] += rng.random() < 0.1
        data = batch(
            bytes(rng.randrange(60)), timestamp=NOW_MS + offset + rng.randrange(5), transactional=rng.random() < 0.03,
            producer_id=producer_id, producer_epoch=epochs[producer_id], base_sequence=offset,
        )  # fmt: skip
        batches.append(stamp(data, offset, EPOCH))
        alone.log.appender.append_stored(memoryview(batches[-1]), read_batch_header(batches[-1]))
        alone.write_out()

    for run in (batches[:3], batches[3:]):
        together.log.appender.append_as_follower(b"".join(run))
        together.write_out()

    def details(log):
        states, active = log.producer_states, log.active
        indexes = active.offset_index.load(), active.time_index.load(), active.offset_of_max_timestamp
        return list(states.ongoing.items()), sorted(states.active(), key=lambda each: each.producer_id), indexes

    assert state(together) == state(alone)
    assert details(together.log) == details(alone.log)


def test_index_entries_name_their_batches_when_the_index_was_rebuilt_between_two_writes():
    on_disk = LogOnDisk(LogConfig(index_interval_bytes=400))
    batches = [stamp(batch(b"value", timestamp=NOW_MS + offset), offset, EPOCH) for offset in range(100)]
    active = on_disk.log.active

    for run in (batches[:1], batches[1:]):
        active.rebuild_indexes()
        on_disk.log.appender.append_as_follower(b"".join(run))
        on_disk.write_out()

    entries = {active.offset_index.floor(offset) for offset in range(100)}
    assert len(entries) > 10
    assert entries <= {(header.last_offset, position) for position, header in active.scan()}


@pytest.mark.parametrize("kind", [appending.PendingBatches, SOURCE.PendingBatches], ids=["installed", "source"])
def test_run_of_a_follower_ends_at_the_damaged_batch_wherever_its_copy_ends(kind, monkeypatch):
    monkeypatch.setattr(appending, "PendingBatches", kind)
    log = LogOnDisk().log
    log.appender.append_as_follower(stamp(batch(b"first"), 0, EPOCH))
    for size in range(COPIED_BYTES_MAX - 220, COPIED_BYTES_MAX - 60):
        for intact_count in range(4):
            offset, values = log.log_end_offset, (bytes(size), b"second", b"third")
            batches = [stamp(batch(value), offset + number, EPOCH) for number, value in enumerate(values)]
            intact = b"".join(batches[:intact_count])
            run = intact + b"".join(each[:-1] + b"?" for each in batches[intact_count:])

            assert log.appender.pending.append_run(memoryview(run), 0, EPOCH) == len(intact)
            assert log.log_end_offset == offset + intact_count


@pytest.mark.parametrize("end", ["fail", "close"])
def test_fast_path_declines_when_the_log_accepts_no_more_records(end):
    on_disk = LogOnDisk()
    append_generally(on_disk, batch(b"first"))
    assert append_plain(on_disk, batch(b"x")) == 1

    getattr(on_disk.log, end)("a reason")

    assert append_plain(on_disk, batch(b"x")) == NOT_PLAIN


@pytest.mark.parametrize("codec", Compression)
def test_fast_path_stores_large_and_small_batches_like_the_general_path(codec: Compression) -> None:
    values = [random.Random(size).randbytes(size) for size in (10, 8100, 8200, 20, 100_000)]
    quick, general = LogOnDisk(), LogOnDisk()
    for on_disk in (quick, general):
        append_generally(on_disk, batch(b"first"))

    for data in [batch(value, b"second", compression=codec) for value in values]:
        assert append_plain(quick, data) == append_generally(general, data)

    assert state(quick) == state(general)


@pytest.mark.parametrize(
    "config",
    [
        LogConfig(message_timestamp_type="LogAppendTime"),
        LogConfig(compression_type="zstd"),
        LogConfig(compression_type="uncompressed"),
        LogConfig(message_timestamp_before_max_ms=1000),
        LogConfig(max_message_bytes=60),
    ],
)
def test_fast_path_is_not_used_when_the_topic_requires_more_checks(config: LogConfig) -> None:
    on_disk = LogOnDisk()
    on_disk.log.appender.append_as_leader(batch(b"x"), leader_epoch=EPOCH, now_ms=NOW_MS)
    assert append_plain(on_disk, batch(b"x")) == 1
    on_disk.log.update_config(config)
    append_generally(on_disk, batch(b"x", compression=Compression.NONE))
    assert append_plain(on_disk, batch(b"x")) == NOT_PLAIN


@pytest.mark.parametrize("codec", [Compression.NONE, Compression.LZ4])
@pytest.mark.parametrize(("key", "offset"), [(b"key", 1), (b"", 1), (None, NOT_PLAIN)])
def test_fast_path_takes_a_batch_of_a_compacted_topic_only_if_all_records_have_keys(codec, key, offset):
    on_disk = LogOnDisk()
    on_disk.log.update_config(LogConfig(cleanup_policy=("compact",)))
    append_generally(on_disk, keyed_batch([(b"key", b"x")]))
    assert append_plain(on_disk, keyed_batch([(b"key", None), (key, b"x")], compression=codec)) == offset


def test_fast_path_is_not_used_when_the_leader_epoch_changes() -> None:
    on_disk = LogOnDisk()
    on_disk.log.appender.append_as_leader(batch(b"x"), leader_epoch=EPOCH, now_ms=NOW_MS)
    assert append_plain(on_disk, batch(b"x"), EPOCH + 1) == NOT_PLAIN
    assert append_plain(on_disk, batch(b"x")) == 1


@settings(max_examples=60, deadline=None)
@given(
    sent=st.lists(st.tuples(st.integers(0, 150), st.integers(0, 3), st.integers(0, 6)), min_size=8, max_size=40),
    interval_bytes=st.sampled_from([0, 136, 300, 1000]),
)
def test_indexes_do_not_depend_on_how_many_batches_are_written_together(sent, interval_bytes):
    config = LogConfig(segment_bytes=3000, index_interval_bytes=interval_bytes)
    together, alone = LogOnDisk(config), LogOnDisk(config)
    for number, (size, later_ms, waits) in enumerate(sent):
        for each in (together, alone):
            append_generally(each, batch(bytes(size), timestamp=NOW_MS + number // 5 + later_ms))
            if each is alone or not waits or number == len(sent) - 1:
                each.write_out()

    for ours, theirs in zip(together.log.segments, alone.log.segments, strict=True):
        assert ours.offset_index.load() == theirs.offset_index.load()
        assert ours.time_index.load() == theirs.time_index.load()
        assert (ours.max_timestamp, ours.size_bytes) == (theirs.max_timestamp, theirs.size_bytes)
        assert ours.offset_of_max_timestamp == theirs.offset_of_max_timestamp


@dataclass(frozen=True)
class ConfigWithNewSetting(LogConfig):
    require_headers: bool = False


@pytest.mark.parametrize(
    ("config", "offset"),
    [
        (ConfigWithNewSetting(require_headers=True), NOT_PLAIN),
        (ConfigWithNewSetting(), NOT_PLAIN),  # its default could validate, too
        (LogConfig(retention_ms=5, min_insync_replicas=2, flush_messages=1, compression_zstd_level=9), 1),
    ],
)
def test_fast_path_appends_only_when_every_setting_allows_it(config, offset):
    on_disk = LogOnDisk(config)
    append_generally(on_disk, batch(b"first"))

    assert append_plain(on_disk, batch(b"second")) == offset
