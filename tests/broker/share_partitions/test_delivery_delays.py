"""Jobs that are delivered when they are due, in virtual time."""

from __future__ import annotations

import asyncio
import logging
import random
import tracemalloc
from collections.abc import Iterator

import pytest
from support.exhaustive import mostly_exhaustive
from support.share_groups.leader import QUEUE, LeaderWorld, headers_of
from support.share_groups.states import GROUP

from millstream.broker.share_partitions.delivery_delays import CLOCK_CHECK_MS
from millstream.broker.share_partitions.holes import Holes
from millstream.broker.share_partitions.record_locks import ACCEPT, RELEASE, Acknowledgement
from millstream.broker.share_partitions.record_ranges import Span
from millstream.broker.share_partitions.share_partition import FetchLimits, SharePartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import Compression, Header, Record, build_batch

HOUR_MS = 3_600_000
DELAY = {"share.delivery.delay.enable": "true"}


class Jobs(LeaderWorld):
    """One partition, which a group reads from the beginning."""

    def __init__(self) -> None:
        super().__init__()
        self.group_settings = dict(DELAY)
        self.source = self.lead()
        assert self.initialize() is ErrorCode.NONE
        self.shared = self.open()

    def open(self) -> SharePartition:
        [shared] = self.share_partitions.open(GROUP, [self.source]).result()
        self.loop.settle()
        return shared

    def write(self, *jobs: tuple[str, int] | None, compression: Compression = Compression.NONE) -> None:
        """Each job is None, or the name and the number of its header. Times for `deliver-at` count from now."""
        now_ms = self.clock.now_ms()
        records = []
        for place, job in enumerate(jobs):
            headers: list[Header] = []
            if job is not None:
                name, number = job
                headers = [(name, b"%d" % (number + now_ms * (name == "deliver-at")))]
            records.append(Record(place, now_ms, None, b"job", headers))
        self.source.append(build_batch(records, compression=compression), now_ms=now_ms)
        self.loop.settle()

    def take(self, *, records: int = 10_000, is_strict: bool = False) -> list[int]:
        """The offsets of the acquired records. The first request may only begin to look for due times."""
        limits = FetchLimits(records=records, size_bytes=1 << 24, batch_size=10_000, is_strict=is_strict)
        self.shared.fetch("m1", FetchLimits(records=0, size_bytes=0, batch_size=1, is_strict=True))
        self.loop.settle()
        ranges = self.shared.fetch("m1", limits).acquired
        self.loop.settle()
        return [offset for first, last, _ in ranges for offset in range(first, last + 1)]

    def count(self) -> tuple[int | None, int, int, bool]:
        """What a person sees: the unfinished jobs, those that are delayed and in work, and whether that is all."""
        table = self.share_partitions
        [jobs] = self.run(table.counter.count(GROUP, [self.source], table.config_of(GROUP))).values()
        return jobs.unfinished, jobs.delayed, jobs.in_work, jobs.is_complete

    def answer(self, kind: int, *offsets: int) -> None:
        self.run(self.shared.acknowledge("m1", [Acknowledgement(each, each, [kind]) for each in offsets]))


@pytest.fixture
def jobs() -> Iterator[Jobs]:
    jobs = Jobs()
    yield jobs
    jobs.share_partitions.close()
    jobs.close()


def test_job_is_delivered_when_it_is_due_and_the_next_one_at_once(jobs: Jobs) -> None:
    jobs.write(("deliver-at", 3000))
    jobs.write(None)

    assert jobs.take() == [1]
    jobs.loop.advance(2999)
    assert jobs.take() == []
    jobs.loop.advance(1)
    assert jobs.take() == [0]


def test_waiting_members_are_notified_when_a_job_is_due(jobs: Jobs) -> None:
    jobs.write(("deliver-after", 1500))
    jobs.take()
    woken: list[int] = []
    jobs.shared.subscribe(lambda _: woken.append(jobs.loop.now_ms))
    began = jobs.loop.now_ms

    jobs.loop.advance(HOUR_MS)

    assert woken == [began + 1500]


@pytest.mark.parametrize("iterations", range(8))
def test_due_times_are_read_again_at_any_moment_of_an_earlier_read(jobs: Jobs, iterations: int) -> None:
    jobs.group_settings["share.delivery.delay.ms"] = str(HOUR_MS)
    jobs.write(None)
    limits = FetchLimits(records=1, size_bytes=1 << 24, batch_size=1, is_strict=True)

    async def fetch_twice() -> None:
        jobs.shared.fetch("m1", limits)
        for _ in range(iterations):
            await asyncio.sleep(0)
        jobs.group_settings["share.delivery.delay.ms"] = "1000"
        jobs.shared.fetch("m1", limits)

    jobs.run(fetch_twice())

    assert jobs.shared.jobs.next_due_ms == jobs.clock.now_ms() + 1000


def test_group_delays_all_jobs_without_a_header(jobs: Jobs) -> None:
    jobs.group_settings["share.delivery.delay.ms"] = "1000"
    jobs.write(None, ("deliver-after", 0), None)

    assert jobs.take() == [1]
    jobs.loop.advance(1000)
    assert jobs.take() == [0, 2]


def test_changed_delay_applies_to_jobs_that_wait(jobs: Jobs) -> None:
    jobs.group_settings["share.delivery.delay.ms"] = str(HOUR_MS)
    jobs.write(None, ("deliver-after", 2 * HOUR_MS), None)
    assert jobs.take() == []

    jobs.group_settings["share.delivery.delay.ms"] = "1000"
    assert jobs.take() == []
    jobs.loop.advance(1000)

    assert jobs.take() == [0, 2]


def test_waiting_jobs_are_delivered_when_the_group_stops_to_delay_them(jobs: Jobs) -> None:
    jobs.write(("deliver-after", HOUR_MS), None, ("deliver-after", HOUR_MS))
    assert jobs.take() == [1]
    jobs.answer(ACCEPT, 1)

    jobs.group_settings = {}

    assert jobs.take() == [0, 2]


def test_new_group_setting_delays_jobs_that_nobody_has(jobs: Jobs) -> None:
    jobs.group_settings = {}
    jobs.write(*([("deliver-after", HOUR_MS)] * 3), None)
    assert jobs.take(records=1, is_strict=True) == [0]

    jobs.group_settings = dict(DELAY)

    assert jobs.take() == [3]


@pytest.mark.parametrize("compression", [Compression.NONE, Compression.GZIP])
def test_thousands_of_delayed_jobs_do_not_stop_the_next_one(jobs: Jobs, compression: Compression) -> None:
    for _ in range(10):
        jobs.write(*([("deliver-after", HOUR_MS)] * 1000), compression=compression)
    jobs.write(None)

    assert jobs.take() == [10_000]
    assert jobs.shared.jobs == (10_000, 1, 0, jobs.clock.now_ms() + HOUR_MS, None, True)


def test_jobs_that_are_due_together_are_delivered_within_the_limit_of_locks(jobs: Jobs) -> None:
    jobs.group_settings["share.partition.max.record.locks"] = "100"
    jobs.write(*([("deliver-after", 1000)] * 450))
    jobs.write(None)
    assert jobs.take() == [450]
    jobs.answer(ACCEPT, 450)
    jobs.loop.advance(1000)

    taken: list[int] = []
    while offsets := jobs.take():
        assert len(offsets) <= 100
        taken += offsets
        jobs.answer(ACCEPT, *offsets)

    assert taken == list(range(450))


def test_delayed_jobs_wait_again_after_a_restart(jobs: Jobs) -> None:
    jobs.write(("deliver-after", 5000), None, ("deliver-after", 9000), None, ("deliver-after", 5000))
    assert jobs.take() == [1, 3]
    jobs.answer(ACCEPT, 1)
    jobs.answer(RELEASE, 3)
    assert jobs.stored(leader_epoch=1)[0] == 0, "the start waits for delayed jobs"

    jobs.restart_leader()
    jobs.shared = jobs.open()

    assert jobs.take() == [3]
    jobs.loop.advance(4999)
    assert jobs.take() == []
    jobs.loop.advance(1)
    assert jobs.take() == [0, 4]
    jobs.loop.advance(4000)
    assert jobs.take() == [2]


@pytest.mark.parametrize("compression", [Compression.NONE, Compression.LZ4])
def test_delayed_jobs_are_counted_without_members_after_a_restart(jobs: Jobs, compression: Compression) -> None:
    jobs.write(("deliver-after", HOUR_MS), None, ("deliver-after", 2 * HOUR_MS), None, compression=compression)
    assert jobs.take() == [1, 3]
    assert jobs.count() == (4, 2, 2, True)
    jobs.answer(ACCEPT, 1)

    jobs.restart_leader()

    assert jobs.count() == (3, 2, 0, True)
    jobs.write(("deliver-after", 1000), None, compression=compression)
    assert jobs.count() == (5, 3, 0, True)
    jobs.loop.advance(1000)
    assert jobs.count() == (5, 2, 0, True)
    assert jobs.share_partitions.of_group(GROUP) == []


def test_delayed_jobs_of_a_paused_group_are_counted(jobs: Jobs) -> None:
    jobs.write(("deliver-after", HOUR_MS))
    assert jobs.take() == []
    jobs.group_settings["share.delivery.pause"] = "true"
    jobs.write(None, ("deliver-after", HOUR_MS))
    assert jobs.take() == []

    assert jobs.count() == (3, 2, 0, True)


def test_delayed_jobs_behind_a_long_backlog_are_counted(jobs: Jobs) -> None:
    for _ in range(30):
        jobs.write(*[None] * 999, ("deliver-after", HOUR_MS))
    assert len(jobs.take(records=10, is_strict=True)) == 10

    assert jobs.count() == (30_000, 30, 10, True)


def test_count_follows_a_changed_delay(jobs: Jobs) -> None:
    jobs.write(None, None)
    assert jobs.count() == (2, 0, 0, True)

    jobs.group_settings["share.delivery.delay.ms"] = str(HOUR_MS)

    assert jobs.count() == (2, 2, 0, True)


def test_count_says_that_it_is_incomplete_when_too_many_jobs_are_delayed(jobs: Jobs) -> None:
    jobs.group_settings |= {"share.delivery.delay.max.records": "100", "share.delivery.delay.ms": str(HOUR_MS)}
    for _ in range(12):
        jobs.source.append(
            build_batch([Record(place, jobs.clock.now_ms(), None, bytes(3000), []) for place in range(100)]),
            now_ms=jobs.clock.now_ms(),
        )
    jobs.loop.settle()

    unfinished, delayed, _, is_complete = jobs.count()

    assert 100 <= delayed < unfinished == 1200
    assert not is_complete


def test_restarted_leader_reads_due_times_only_where_records_are_unfinished(jobs: Jobs) -> None:
    """Accepted jobs are never delivered again, although delayed ones before them are unfinished."""
    for _ in range(100):
        jobs.write(None, ("deliver-after", HOUR_MS), None)
    done = jobs.take()
    jobs.answer(ACCEPT, *done)
    assert len(done) == 200

    jobs.restart_leader()
    jobs.shared = jobs.open()

    assert jobs.take() == []
    jobs.loop.advance(HOUR_MS)
    assert sorted({*jobs.take(), *done}) == list(range(300))


def test_released_job_is_delivered_again_at_once(jobs: Jobs) -> None:
    jobs.write(("deliver-after", 1000))
    jobs.take()
    jobs.loop.advance(1000)
    assert jobs.take() == [0]

    jobs.answer(RELEASE, 0)

    assert jobs.take() == [0]


@pytest.mark.parametrize("jump_ms", [-HOUR_MS, -1000 * HOUR_MS, 1000 * HOUR_MS])
def test_job_waits_for_its_delay_when_the_clock_is_set_back_or_far_ahead(jobs: Jobs, jump_ms) -> None:
    jobs.write(("deliver-after", 1000))
    assert jobs.take() == []
    jobs.clock.jump(jump_ms)
    jobs.write(("deliver-after", 1000))
    assert jobs.take() == []

    jobs.loop.advance(999)
    assert jobs.take() == []
    jobs.loop.advance(1)
    assert jobs.take() == [0, 1]


def test_no_job_is_early_when_a_clock_that_was_behind_is_corrected(jobs: Jobs) -> None:
    jobs.write(("deliver-at", 1000))
    for jump_ms in (-HOUR_MS, HOUR_MS):
        jobs.clock.jump(jump_ms)
        assert jobs.take() == []
    jobs.loop.advance(1000)
    assert jobs.take() == [0]


def test_job_is_not_too_old_when_the_clock_was_set_forward_by_mistake(jobs: Jobs) -> None:
    jobs.group_settings["share.record.max.age.ms"] = "60000"
    jobs.write(None)
    jobs.clock.jump(1000 * HOUR_MS)
    assert jobs.take() == [0]


def test_leader_notices_that_the_clock_was_set_forward(jobs: Jobs) -> None:
    jobs.write(("deliver-after", HOUR_MS))
    assert jobs.take() == []
    woken: list[object] = []
    jobs.shared.subscribe(woken.append)
    jobs.clock.jump(HOUR_MS)

    jobs.loop.advance(CLOCK_CHECK_MS)

    assert woken


def test_newer_records_wait_while_too_many_jobs_are_delayed(jobs: Jobs, caplog: pytest.LogCaptureFixture) -> None:
    jobs.group_settings["share.delivery.delay.max.records"] = "10"
    jobs.write(*([("deliver-after", 1000)] * 10))
    jobs.write(None)

    assert jobs.take() == []

    assert "share.delivery.delay.max.records" in caplog.text
    jobs.loop.advance(1000)
    assert jobs.take() == list(range(11))


@pytest.mark.parametrize("iterations", range(5))
def test_no_job_is_early_when_compaction_is_noticed_while_a_thread_reads_due_times(jobs: Jobs, iterations: int) -> None:
    jobs.write(("deliver-after", HOUR_MS), ("deliver-after", HOUR_MS))
    assert jobs.take() == []
    jobs.write(("deliver-after", HOUR_MS), compression=Compression.LZ4)

    async def fetch_and_notice_compaction() -> None:
        jobs.shared.fetch("m1", FetchLimits(records=10, size_bytes=9999, batch_size=10, is_strict=False))
        for _ in range(iterations):
            await asyncio.sleep(0)
        await jobs.shared.give_up_deleted(Holes([Span(1, 1)]))

    jobs.run(fetch_and_notice_compaction())

    assert jobs.take() == []
    jobs.loop.advance(HOUR_MS)
    assert jobs.take() == [0, 2]


def test_deleted_jobs_become_dead_letters(jobs: Jobs, caplog: pytest.LogCaptureFixture) -> None:
    jobs.create_queue()
    jobs.group_settings["errors.deadletterqueue.topic.name"] = QUEUE
    jobs.write(("deliver-after", HOUR_MS), None, ("deliver-after", HOUR_MS))
    jobs.write(("deliver-after", HOUR_MS))
    jobs.answer(ACCEPT, *jobs.take())

    jobs.source.log.advance_log_start(3)
    assert jobs.take() == []

    assert "lost 2 delayed records" in caplog.text
    assert [(headers_of(each)["offset"], headers_of(each)["message"]) for each in jobs.letters()] == [
        ("0", "Record was deleted before it was due."),
        ("2", "Record was deleted before it was due."),
    ]
    jobs.loop.advance(HOUR_MS)
    assert jobs.take() == [3]


@pytest.mark.parametrize("is_paused", ["false", "true"])
def test_deleted_job_becomes_a_dead_letter_when_nobody_fetches_before_it_is_due(jobs: Jobs, is_paused: str) -> None:
    jobs.create_queue()
    jobs.group_settings["errors.deadletterqueue.topic.name"] = QUEUE
    jobs.write(("deliver-after", 60_000))
    jobs.write(("deliver-after", 60_000))
    assert jobs.take() == []
    jobs.group_settings["share.delivery.pause"] = is_paused

    jobs.source.log.advance_log_start(1)
    jobs.loop.advance(60_000)

    jobs.group_settings["share.delivery.pause"] = "false"
    assert jobs.take() == [1]
    assert [(headers_of(each)["offset"], headers_of(each)["message"]) for each in jobs.letters()] == [
        ("0", "Record was deleted before it was due.")
    ]


def test_jobs_that_are_deleted_without_workers_become_dead_letters(
    jobs: Jobs, caplog: pytest.LogCaptureFixture
) -> None:
    jobs.create_queue()
    jobs.group_settings["errors.deadletterqueue.topic.name"] = QUEUE
    jobs.write(("deliver-after", HOUR_MS), None)
    jobs.answer(ACCEPT, *jobs.take())
    jobs.restart_leader()
    jobs.write(("deliver-after", HOUR_MS))

    jobs.source.log.advance_log_start(3)
    jobs.shared = jobs.open()
    assert jobs.take() == []

    assert "lost up to 2 records" in caplog.text
    assert [headers_of(each)["offset"] for each in jobs.letters()] == ["0", "2"]


@pytest.mark.parametrize("delays_at_first", ["true", "false"])
def test_deleted_jobs_become_dead_letters_when_the_group_has_finished_none(jobs: Jobs, delays_at_first: str) -> None:
    jobs.create_queue()
    jobs.group_settings |= {"errors.deadletterqueue.topic.name": QUEUE, "share.auto.offset.reset": "earliest"}
    jobs.group_settings["share.delivery.delay.enable"] = delays_at_first
    jobs.restart_leader()
    assert jobs.initialize(start_offset=-1, state_epoch=2) is ErrorCode.NONE
    jobs.shared = jobs.open()
    jobs.group_settings |= DELAY
    jobs.write(("deliver-after", HOUR_MS), ("deliver-after", HOUR_MS))
    assert jobs.take() == []
    jobs.restart_leader()

    jobs.source.log.advance_log_start(2)
    jobs.shared = jobs.open()
    assert jobs.take() == []

    assert [headers_of(each)["offset"] for each in jobs.letters()] == ["0", "1"]


@pytest.mark.parametrize("has_delays", ["true", "false"])
def test_deleted_jobs_that_were_waiting_are_reported_once(
    jobs: Jobs, has_delays: str, caplog: pytest.LogCaptureFixture
) -> None:
    jobs.group_settings["share.delivery.delay.enable"] = has_delays
    jobs.write(None, None, None, None)
    jobs.answer(ACCEPT, *jobs.take(records=1, is_strict=True))

    jobs.source.log.advance_log_start(3)

    assert jobs.take() == [3]
    assert caplog.text.count("has lost up to 2 records: the topic deleted them before they were finished") == 1


def write_with_unreadable_delay(jobs: Jobs) -> None:
    now_ms = jobs.clock.now_ms()
    delays = [b"0", b"tomorrow", b"0"]
    records = [Record(place, now_ms, None, b"job", [("deliver-after", each)]) for place, each in enumerate(delays)]
    jobs.source.append(build_batch(records), now_ms=now_ms)
    jobs.loop.settle()


def test_job_with_an_unreadable_delay_becomes_a_dead_letter(jobs: Jobs) -> None:
    jobs.create_queue()
    jobs.group_settings["errors.deadletterqueue.topic.name"] = QUEUE
    write_with_unreadable_delay(jobs)

    assert jobs.take() == [0, 2]

    assert [(headers_of(each)["offset"], headers_of(each)["message"]) for each in jobs.letters()] == [
        ("1", "Header deliver-at or deliver-after cannot be read.")
    ]


def test_unreadable_delay_is_logged_and_that_of_the_group_applies_when_there_is_no_queue(
    jobs: Jobs, caplog: pytest.LogCaptureFixture
) -> None:
    jobs.group_settings["share.delivery.delay.ms"] = "1000"
    write_with_unreadable_delay(jobs)

    assert jobs.take() == [0, 2]
    jobs.loop.advance(1000)
    assert jobs.take() == [1]
    assert "deliver-after cannot be read, first at offset 1" in caplog.text
    assert "tomorrow" not in caplog.text


def test_unreadable_delay_of_a_finished_job_is_not_logged_again_after_a_restart(jobs: Jobs, caplog) -> None:
    write_with_unreadable_delay(jobs)
    assert jobs.take() == [0, 1, 2]
    jobs.answer(ACCEPT, 1)

    jobs.restart_leader()
    jobs.shared = jobs.open()

    assert jobs.take() == [0, 2]
    assert caplog.text.count("cannot be read") == 1


def test_leader_warns_of_jobs_that_the_topic_deletes_earlier(jobs: Jobs, caplog: pytest.LogCaptureFixture) -> None:
    jobs.write(("deliver-after", 6 * 24 * HOUR_MS))
    jobs.take()
    assert "retention.ms" not in caplog.text

    jobs.write(("deliver-after", 8 * 24 * HOUR_MS))
    jobs.take()

    assert "retention.ms" in caplog.text


def test_age_of_a_delayed_job_counts_from_its_due_time(jobs: Jobs) -> None:
    jobs.group_settings["share.record.max.age.ms"] = "60000"
    jobs.write(("deliver-after", HOUR_MS))
    jobs.write(None)
    assert jobs.take() == [1]
    jobs.answer(ACCEPT, 1)
    jobs.loop.advance(HOUR_MS)
    assert jobs.take() == [0]
    jobs.answer(RELEASE, 0)

    jobs.loop.advance(60_001)

    assert jobs.take() == []
    assert jobs.stored(leader_epoch=1) == (2, [])


def test_age_of_compressed_jobs_counts_from_their_due_time(jobs: Jobs) -> None:
    """They are unpacked on a thread, and the member continues when that has ended."""
    jobs.group_settings["share.record.max.age.ms"] = "60000"
    for _ in range(3):
        jobs.write(("deliver-after", HOUR_MS), ("deliver-after", HOUR_MS), compression=Compression.GZIP)
    assert jobs.take() == []
    jobs.loop.advance(HOUR_MS)
    notified: list[SharePartition] = []
    jobs.shared.subscribe(notified.append)

    assert jobs.take() == []
    assert notified == [jobs.shared]
    assert jobs.take() == [0, 1, 2, 3, 4, 5]
    jobs.answer(RELEASE, 0, 1, 2, 3, 4, 5)
    jobs.loop.advance(60_001)

    assert jobs.take() == []
    assert jobs.stored(leader_epoch=1) == (6, [])


def test_paused_group_gets_no_records_and_keeps_its_locks(jobs: Jobs) -> None:
    jobs.write(None, None)
    assert jobs.take(records=1, is_strict=True) == [0]

    jobs.group_settings["share.delivery.pause"] = "true"
    assert jobs.take() == []
    jobs.answer(ACCEPT, 0)

    jobs.group_settings["share.delivery.pause"] = "false"
    assert jobs.take() == [1]


@pytest.mark.exhaustive
def test_delayed_job_takes_less_than_500_bytes(jobs: Jobs) -> None:
    logging.disable()
    for part in range(20):
        jobs.write(*(("deliver-after", HOUR_MS + (part * 1000 + number) * 7919 % 20_011) for number in range(1000)))
    tracemalloc.start()
    before, _ = tracemalloc.get_traced_memory()

    assert jobs.take() == []

    after, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    logging.disable(logging.NOTSET)
    assert jobs.shared.delayed_jobs_count == 20_000
    assert (after - before) / 20_000 < 500


@pytest.mark.parametrize("seed", mostly_exhaustive(range(8), by_default=2))
def test_no_job_is_early_lost_or_delivered_after_it_was_accepted(jobs: Jobs, seed: int) -> None:
    """Jobs get random due times, while members fail, the group's delay changes and the leader restarts."""
    rng = random.Random(seed)
    jobs.group_settings |= {"share.partition.max.record.locks": "100", "share.delivery.delay.max.records": "60"}
    jobs.group_settings["share.delivery.count.limit"] = "10"
    due_ms: list[int | None] = []  # None if the job has no due time, so the group's delay applies
    written_ms: list[int] = []
    accepted: set[int] = set()
    held: list[int] = []

    def take() -> None:
        now_ms, delay_ms = jobs.clock.now_ms(), int(jobs.group_settings.get("share.delivery.delay.ms", 0))
        for offset in jobs.take(records=rng.choice((1, 7, 100)), is_strict=rng.random() < 0.5):
            known_ms = due_ms[offset]
            assert offset not in accepted
            assert (written_ms[offset] + least_delay_ms if known_ms is None else known_ms) <= now_ms, delay_ms
            held.append(offset)

    least_delay_ms = 0
    for _ in range(60):
        match rng.randrange(6):
            case 0 | 1:
                delays = [rng.choice((None, 0, 500, rng.randrange(20_000))) for _ in range(rng.randrange(1, 30))]
                due_ms += [None if each is None else jobs.clock.now_ms() + each for each in delays]
                written_ms += [jobs.clock.now_ms()] * len(delays)
                jobs.write(
                    *(None if each is None else ("deliver-after", each) for each in delays),
                    compression=rng.choice((Compression.NONE, Compression.GZIP)),
                )
            case 2:
                take()
            case 3 if held:
                rng.shuffle(held)
                part = sorted(held[:5])
                jobs.answer(ACCEPT, *part)
                accepted.update(part)
                del held[:5]
            case 4:
                jobs.loop.advance(rng.randrange(3000))
            case 5 if rng.random() < 0.4:
                held.clear()
                jobs.restart_leader()
                jobs.shared = jobs.open()
    for _ in range(200):
        if len(accepted) == len(due_ms):
            break
        jobs.shared.release("m1")
        jobs.loop.advance(1000)
        held.clear()
        take()
        jobs.answer(ACCEPT, *sorted(held)) if held else None
        accepted.update(held)
    assert accepted == set(range(len(due_ms)))


def test_internal_error_reaches_health_when_it_recurs(jobs):
    jobs.write(None)
    jobs.fail_reads(MemoryError)

    for _ in range(2):
        assert not jobs.failing_tasks()
        with pytest.raises(KafkaError, match="due times"):
            jobs.take()
        jobs.loop.advance(10_000)

    assert jobs.failing_tasks() == ["The background task 'delivery delays' of node 1 keeps failing"]
