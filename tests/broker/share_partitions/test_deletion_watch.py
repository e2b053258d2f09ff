"""Jobs that a topic deletes are reported without a request of a member, in virtual time."""

import pytest
from support.share_groups.leader import QUEUE, RECORDS, LeaderWorld, headers_of
from support.share_groups.states import GROUP, PARTITION

from millstream.broker.event_loop.slices import Slices
from millstream.broker.log import LogConfig
from millstream.broker.share_partitions.deletion_watch import RETRY_MS, WATCHED_MS, DeletionWatch
from millstream.broker.share_partitions.holes import Holes
from millstream.broker.share_partitions.record_locks import ACCEPT, RELEASE, Acknowledgement
from millstream.broker.share_partitions.record_ranges import Span
from millstream.broker.share_partitions.share_partition import FetchLimits
from millstream.protocol.errors import ErrorCode

DELAYS = {"share.delivery.delay.enable": "true", "errors.deadletterqueue.topic.name": QUEUE}


class Queue(LeaderWorld):
    """One partition with ten jobs."""

    def __init__(self):
        super().__init__()
        self.source = self.lead()
        self.append(self.source)
        self.create_queue()
        assert self.initialize() is ErrorCode.NONE

    def start_leader(self, slices=None):
        super().start_leader(slices)
        self.has_members = False
        self.watch = DeletionWatch(
            self.share_partitions,
            self.client,
            led=lambda places: [self.source for _ in places],
            has_members=lambda _: self.has_members,
            publisher=self.publisher,
            clock=self.clock,
            loop=self.loop,
            slices=Slices(self.loop, now_ms=self.clock.monotonic_ms),
        )
        self.watch.watch(GROUP, [PARTITION])

    def restart_leader(self):
        self.watch.close()
        super().restart_leader()

    def join(self):
        self.has_members = True
        [shared] = self.share_partitions.open(GROUP, [self.source]).result()
        self.loop.settle()
        return shared

    def delete_before(self, offset):
        self.source.log.advance_log_start(offset)
        self.loop.advance(1000)

    def lag(self):
        summary = self.run(self.client.summarize(GROUP, [PARTITION]))[PARTITION]
        return RECORDS - summary.start_offset - summary.delivery_complete_count


@pytest.fixture
def queue():
    queue = Queue()
    yield queue
    queue.watch.close()
    queue.share_partitions.close()
    queue.close()


def take(shared, records):
    return shared.fetch("m1", FetchLimits(records=records, size_bytes=9999, batch_size=99, is_strict=True)).acquired


def reports(caplog):
    return [int(each.split("lost up to ")[1].split()[0]) for each in caplog.messages if "has lost" in each]


@pytest.mark.parametrize("settings", [{}, DELAYS, {"share.delivery.pause": "true"}])
def test_deleted_jobs_are_reported_once_and_do_not_wait_any_more(queue, settings, caplog):
    queue.group_settings = settings

    queue.delete_before(4)
    assert queue.share_partitions.of_group(GROUP) == []
    queue.restart_leader()
    queue.delete_before(7)

    assert (reports(caplog), queue.lag()) == ([4, 3], 3)
    assert [int(headers_of(each)["offset"]) for each in queue.letters()] == list(range(7 * (settings is DELAYS)))


def test_deleted_jobs_are_reported_when_a_new_group_has_never_fetched(queue, caplog):
    queue.group_settings = {"share.auto.offset.reset": "earliest"}
    assert queue.initialize(start_offset=-1, state_epoch=2) is ErrorCode.NONE
    queue.loop.advance(1000)

    queue.delete_before(4)

    assert (reports(caplog), queue.lag()) == ([4], 6)


def test_watch_does_not_choose_the_start_of_a_group_that_begins_at_the_end(queue):
    assert queue.initialize(start_offset=-1, state_epoch=2) is ErrorCode.NONE

    queue.delete_before(4)

    assert queue.stored(leader_epoch=1) == (-1, [])


def test_deleted_job_in_work_is_only_lost_when_its_member_releases_it(queue, caplog):
    shared = queue.join()
    assert take(shared, 2) == [(0, 1, 1)]

    queue.delete_before(5)
    assert (reports(caplog), queue.lag()) == ([3], 7)
    queue.run(shared.acknowledge("m1", [Acknowledgement(0, 1, [ACCEPT, RELEASE])]))
    queue.loop.advance(RETRY_MS)

    assert (reports(caplog), queue.lag()) == ([3, 1], 5)


def test_jobs_that_a_fetch_finds_deleted_are_not_reported_again_by_the_next_leader(queue, caplog):
    shared = queue.join()
    queue.source.log.advance_log_start(RECORDS)
    assert take(shared, 1) == []
    queue.loop.settle()

    queue.restart_leader()
    queue.loop.advance(1000)

    assert (reports(caplog), queue.lag()) == ([RECORDS], 0)


def test_holes_beyond_the_limit_are_reported_also_when_the_first_ones_are_given_up(queue, caplog):
    shared = queue.join()

    for later_count in (0, 3):
        assert queue.run(shared.give_up_deleted(Holes([Span(1, 2)], later_count)))

    assert (reports(caplog), queue.lag()) == ([2, 3], 8)
    assert take(shared, RECORDS) == [(0, 0, 1), (3, 9, 1)]


def test_deleted_jobs_are_given_up_when_the_coordinator_is_back(queue):
    queue.coordinator.on_resigned(0)
    queue.delete_before(4)
    queue.loop.advance(20_000)

    queue.coordinator.on_elected(queue.partition, 1)
    queue.loop.advance(RETRY_MS + 2000)

    assert queue.lag() == 6


def test_deleted_jobs_get_their_dead_letters_when_the_coordinator_can_write_again(queue):
    queue.group_settings = DELAYS
    queue.delete_before(1)  # From now on, the leader can read the state without a write.
    queue.partition.refuse_with = ErrorCode.NOT_ENOUGH_REPLICAS
    queue.delete_before(4)
    queue.loop.advance(30_000)

    queue.partition.refuse_with = None
    queue.loop.advance(30_000)

    assert ([int(headers_of(each)["offset"]) for each in queue.letters()], queue.lag()) == ([0, 1, 2, 3], 6)


def test_jobs_in_the_copy_of_a_mirror_are_left_to_the_other_cluster(queue, caplog):
    queue.group_settings = DELAYS
    queue.source.mirrored_by("old")

    queue.delete_before(4)

    assert (reports(caplog), queue.letters()) == ([], [])


def test_group_is_forgotten_without_reminders(queue):
    queue.loop.advance(WATCHED_MS + 1000)

    assert queue.watch.groups == []


def test_internal_error_of_a_check_reaches_health_when_it_recurs(queue):
    queue.source.log.update_config(LogConfig(segment_bytes=200))
    queue.append(queue.source)  # only closed segments are searched
    queue.source.log.update_config(LogConfig(cleanup_policy=("compact",)))
    queue.fail_reads(MemoryError)

    queue.loop.advance(3 * RETRY_MS)

    assert queue.failing_tasks() == ["The background task 'deleted jobs' of node 1 keeps failing"]
