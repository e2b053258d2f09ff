"""Dead letters of share groups (KIP-1191), in virtual time."""

from __future__ import annotations

import itertools
from collections.abc import Iterator

import pytest
from support.log.batches import NOW_MS
from support.share_groups.leader import QUEUE, QUEUE_ID, LeaderWorld, headers_of
from support.share_groups.states import GROUP, PARTITION

from millstream.broker.partition import Partition
from millstream.broker.share_coordinator.records import SharePartitionId
from millstream.broker.share_coordinator.shard import DEAD_LETTERS_INTERVAL_MS
from millstream.broker.share_coordinator.state_batches import RecordState
from millstream.broker.share_partitions import dead_letters
from millstream.broker.share_partitions.dead_letter_queues import WRITES_AT_ONCE
from millstream.broker.share_partitions.dead_letters import ATTEMPTS_MAX, RETRY_MS_MAX, RETRY_MS_MIN, WaitingLetters
from millstream.broker.share_partitions.record_locks import ACCEPT, REJECT, RELEASE, Acknowledgement, Acquired
from millstream.broker.share_partitions.share_partition import FetchLimits, SharePartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import Compression, Record, build_batch

REJECTED, TOO_OFTEN = "Offset rejected by client.", "Offset delivery count exceeded the threshold."
TOO_OLD = "Record is older than share.record.max.age.ms."
ARCHIVING = RecordState.ARCHIVING


class Queue(LeaderWorld):
    """One partition with the records r0 to r4, which a group reads from the beginning."""

    def __init__(self) -> None:
        super().__init__({"group.share.min.record.lock.duration.ms": "1000"})
        self.group_settings = {
            "errors.deadletterqueue.topic.name": QUEUE,
            "errors.deadletterqueue.copy.record.enable": "true",
        }
        self.source = self.lead()
        self.write(*(b"r%d" % number for number in range(5)))
        assert self.initialize() is ErrorCode.NONE
        self.shared = self.open()

    def write(self, *values: bytes, compression: Compression = Compression.NONE, timestamp: int = NOW_MS) -> None:
        records = [
            Record(place, timestamp, b"key of " + value, value, [("trace", value)])
            for place, value in enumerate(values)
        ]
        self.source.append(build_batch(records, compression=compression), now_ms=NOW_MS)
        self.loop.settle()

    def open(self, source: Partition | None = None) -> SharePartition:
        [shared] = self.share_partitions.open(GROUP, [source or self.source]).result()
        self.loop.settle()
        return shared

    def take(self) -> list[Acquired]:
        limits = FetchLimits(records=100, size_bytes=1 << 24, batch_size=100, is_strict=False)
        return self.shared.fetch("m1", limits).acquired

    def answer(self, first: int, last: int, *types: int) -> None:
        self.run(self.shared.acknowledge("m1", [Acknowledgement(first, last, types)]))


@pytest.fixture
def queue() -> Iterator[Queue]:
    queue = Queue()
    yield queue
    queue.share_partitions.close()
    queue.close()


def test_rejected_record_becomes_a_dead_letter_with_kafkas_headers(queue: Queue) -> None:
    queue.create_queue()
    queue.take()

    queue.answer(0, 4, ACCEPT, REJECT, ACCEPT, ACCEPT, ACCEPT)

    [letter] = queue.letters()
    assert (letter.key, letter.value, letter.timestamp) == (b"key of r1", b"r1", queue.clock.now_ms())
    assert letter.headers == [
        ("__dlq.errors.topic", b"orders"),
        ("__dlq.errors.partition", b"0"),
        ("__dlq.errors.offset", b"1"),
        ("__dlq.errors.group", GROUP.encode()),
        ("__dlq.errors.delivery.count", b"1"),
        ("__dlq.errors.message", REJECTED.encode()),
    ]
    assert queue.stored(leader_epoch=1) == (5, [])


def test_record_gets_its_letter_when_one_commit_rejects_it_and_archives_another(queue: Queue) -> None:
    queue.create_queue()
    queue.take()

    async def reject_and_hold() -> None:
        await queue.shared.acknowledge("m1", [Acknowledgement(0, 0, [REJECT])])
        queue.partition.hold()

    queue.run(reject_and_hold())
    rejecting = queue.loop.create_task(queue.shared.acknowledge("m1", [Acknowledgement(1, 1, [REJECT])]))
    queue.loop.settle()

    queue.partition.release()
    queue.loop.settle()

    assert rejecting.exception() is None
    assert [letter.value for letter in queue.letters()] == [b"r0", b"r1"]
    assert queue.stored(leader_epoch=1) == (2, [])


def test_dead_letter_has_no_key_and_value_unless_the_group_copies_them(queue: Queue) -> None:
    queue.create_queue()
    queue.group_settings["errors.deadletterqueue.copy.record.enable"] = "false"
    queue.take()

    queue.answer(0, 4, REJECT)

    letters = queue.letters()
    assert [(letter.key, letter.value) for letter in letters] == [(None, None)] * 5
    assert [headers_of(letter)["offset"] for letter in letters] == ["0", "1", "2", "3", "4"]


def test_original_headers_come_first_when_the_group_copies_them(queue: Queue) -> None:
    queue.create_queue()
    queue.group_settings["errors.deadletterqueue.copy.headers.enable"] = "true"
    queue.take()

    queue.answer(2, 2, REJECT)

    [letter] = queue.letters()
    assert letter.headers[0] == ("trace", b"r2")
    assert len(letter.headers) == 7


@pytest.mark.parametrize("ending", ["release", "timeout", "session"])
def test_record_becomes_a_dead_letter_after_the_last_permitted_delivery(queue: Queue, ending: str) -> None:
    queue.create_queue()
    queue.group_settings |= {"share.delivery.count.limit": "2", "share.record.lock.duration.ms": "1000"}

    for delivery_count in (1, 2):
        assert not queue.letters()
        assert queue.take() == [(0, 4, delivery_count)]
        if ending == "release":
            queue.answer(0, 4, RELEASE)
        elif ending == "timeout":
            queue.loop.advance(1000)
        else:
            queue.shared.release("m1")
            queue.loop.settle()

    letters = queue.letters()
    assert [letter.value for letter in letters] == [b"r0", b"r1", b"r2", b"r3", b"r4"]
    assert {(headers_of(each)["delivery.count"], headers_of(each)["message"]) for each in letters} == {("2", TOO_OFTEN)}


def test_released_record_is_no_dead_letter_below_the_limit(queue: Queue) -> None:
    queue.create_queue()
    queue.take()

    queue.answer(0, 4, RELEASE)

    assert queue.letters() == []
    assert queue.take() == [(0, 4, 2)]


def test_partition_of_the_queue_follows_from_that_of_the_record(queue: Queue) -> None:
    queue.create_queue(partitions=3)

    found = queue.loop.run(queue.queues.find(QUEUE, 5))

    assert found.index == 2


def test_record_is_left_out_when_it_is_too_large_for_the_queue(queue: Queue) -> None:
    queue.create_queue(configs={"errors.deadletterqueue.group.enable": "true", "max.message.bytes": "1000"})
    queue.write(b"small", b"x" * 1000, b"last")
    queue.take()
    queue.take()

    queue.answer(5, 7, REJECT)

    assert [letter.value for letter in queue.letters()] == [b"small", None, b"last"]


def test_compressed_records_are_copied_although_their_batch_is_larger_than_the_limit_of_the_queue(queue: Queue) -> None:
    """Kafka leaves out all records of such a batch."""
    queue.create_queue(configs={"errors.deadletterqueue.group.enable": "true", "max.message.bytes": "1000"})
    queue.write(*(b"%d" % number * 300 for number in range(9)), compression=Compression.GZIP)
    queue.take()
    queue.take()

    task = queue.loop.create_task(queue.shared.acknowledge("m1", [Acknowledgement(5, 13, [REJECT])]))
    while len(queue.letters()) < 9:  # a thread unpacks the batch
        queue.loop.settle()

    assert task.result() is None
    assert [letter.value for letter in queue.letters()] == [b"%d" % number * 300 for number in range(9)]


def test_dead_letter_has_no_key_and_value_when_the_record_was_deleted(queue: Queue) -> None:
    """In Kafka, the neighbours of a deleted record lose theirs, too."""
    queue.create_queue()
    queue.write(b"r5", b"r6")
    queue.take()
    queue.take()
    queue.source.log.advance_log_start(5)
    queue.take()

    queue.answer(4, 6, REJECT)

    assert [letter.value for letter in queue.letters()] == [None, b"r5", b"r6"]
    assert [headers_of(letter)["offset"] for letter in queue.letters()] == ["4", "5", "6"]


# --- age -------------------------------------------------------------------------------------------------------------

MAX_AGE = {"share.record.max.age.ms": "60000"}


def test_old_records_become_dead_letters_without_a_delivery(queue: Queue) -> None:
    queue.create_queue()
    queue.group_settings |= MAX_AGE
    queue.loop.advance(60_001)
    queue.write(b"new", timestamp=queue.clock.now_ms())
    woken: list[object] = []
    queue.shared.subscribe(woken.append)

    assert queue.take() == []
    queue.loop.settle()

    assert woken, "waiting members continue with newer records"
    assert queue.take() == [(5, 5, 1)]
    letters = queue.letters()
    assert [letter.value for letter in letters] == [b"r0", b"r1", b"r2", b"r3", b"r4"]
    assert {(headers_of(each)["delivery.count"], headers_of(each)["message"]) for each in letters} == {("0", TOO_OLD)}


def test_record_that_is_too_old_after_its_release_becomes_a_dead_letter(queue: Queue) -> None:
    queue.create_queue()
    queue.group_settings |= MAX_AGE
    queue.loop.advance(60_001)
    queue.write(b"new", timestamp=queue.clock.now_ms())
    queue.take()
    queue.loop.settle()
    queue.take()

    queue.answer(5, 5, RELEASE)
    queue.loop.advance(60_001)

    assert queue.take() == []
    queue.loop.settle()
    assert headers_of(queue.letters()[-1])["delivery.count"] == "1"


def test_old_records_are_skipped_when_the_group_has_no_dead_letter_queue(queue: Queue) -> None:
    queue.group_settings = dict(MAX_AGE)
    queue.loop.advance(60_001)

    assert queue.take() == []
    queue.loop.settle()

    assert queue.stored(leader_epoch=1) == (5, [])


def test_next_leader_knows_that_undelivered_records_were_too_old(queue: Queue) -> None:
    queue.group_settings |= MAX_AGE
    queue.loop.advance(60_001)
    queue.take()
    queue.loop.settle()
    assert queue.stored(leader_epoch=1) == (0, [(0, 4, ARCHIVING, 0)])
    queue.create_queue()

    queue.restart_leader()
    queue.shared = queue.open()

    assert {headers_of(letter)["message"] for letter in queue.letters()} == {TOO_OLD}


# --- failures --------------------------------------------------------------------------------------------------------


def test_record_waits_while_its_dead_letter_cannot_be_written(queue: Queue, caplog: pytest.LogCaptureFixture) -> None:
    """Kafka loses the record."""
    queue.take()

    queue.answer(0, 4, ACCEPT, REJECT, ACCEPT, ACCEPT, ACCEPT)

    assert (1, 1, ARCHIVING, 1) in queue.stored(leader_epoch=1)[1]
    assert queue.shared.waiting_letters == WaitingLetters(1, f"topic {QUEUE} does not exist")
    queue.loop.advance(10 * RETRY_MS_MAX)
    assert [record.message.count("does not exist") for record in caplog.records] == [1], "each reason is logged once"
    queue.create_queue()
    queue.loop.advance(RETRY_MS_MAX)
    assert [letter.value for letter in queue.letters()] == [b"r1"]
    assert queue.stored(leader_epoch=1) == (5, [])
    assert queue.shared.waiting_letters == WaitingLetters(0, "")


def test_dead_letters_are_written_after_a_restart_although_no_member_comes_back(queue: Queue) -> None:
    queue.take()
    queue.answer(0, 0, REJECT)
    queue.restart_leader()
    queue.create_queue()

    queue.loop.advance(DEAD_LETTERS_INTERVAL_MS)

    assert queue.reminded == [SharePartitionId(GROUP, *PARTITION)]
    [loaded] = queue.run(queue.share_partitions.load(GROUP, [queue.source]))
    loaded.close_when_unused()
    queue.loop.advance(RETRY_MS_MIN)
    assert [letter.value for letter in queue.letters()] == [b"r0"]
    queue.reminded.clear()
    queue.loop.advance(DEAD_LETTERS_INTERVAL_MS)
    assert not queue.reminded


def test_pause_between_two_writes_grows_to_its_limit(queue: Queue) -> None:
    queue.creation_error = KafkaError(ErrorCode.POLICY_VIOLATION)
    queue.config = queue.config.with_dynamic(
        default={"errors.deadletterqueue.auto.create.topics.enable": "true"}, broker={}
    )
    tried: list[int] = []
    create = queue.queues._create

    async def count(name: str, configs: dict[str, str]) -> None:
        tried.append(queue.loop.now_ms)
        await create(name, configs)

    queue.queues._create = count
    queue.take()
    queue.answer(0, 0, REJECT)

    queue.loop.advance(10 * RETRY_MS_MAX)

    pauses = [after - before for before, after in itertools.pairwise(tried)]
    assert pauses[:6] == [RETRY_MS_MIN, 2000, 4000, 8000, 16000, RETRY_MS_MAX]
    assert set(pauses[6:]) == {RETRY_MS_MAX}


@pytest.mark.parametrize(
    ("name", "configs", "problem"),
    [
        (QUEUE, {}, "does not allow dead letters"),
        ("wrong", {"errors.deadletterqueue.group.enable": "true"}, "does not start with dlq."),
    ],
)
def test_queue_must_allow_dead_letters(queue: Queue, name: str, configs: dict[str, str], problem: str) -> None:
    queue.create_queue(name, configs=configs)
    queue.group_settings["errors.deadletterqueue.topic.name"] = name
    queue.take()

    queue.answer(0, 0, REJECT)

    assert queue.letters(name=name) == []
    assert problem in queue.shared.waiting_letters.problem


def test_group_that_reads_a_dead_letter_queue_does_not_write_to_it(queue: Queue) -> None:
    """Otherwise, each record that it rejects would come back without end."""
    queue.create_queue()
    queue.source = queue.led[QUEUE, 0]
    queue.write(b"letter")
    queue.run(queue.client.initialize(GROUP, {(QUEUE_ID, 0): 0}, 1))
    queue.shared = queue.open()
    assert queue.take() == [(0, 0, 1)]

    queue.answer(0, 0, REJECT)

    assert [letter.value for letter in queue.letters()] == [b"letter"]
    assert queue.shared.waiting_letters == WaitingLetters(1, f"the group reads {QUEUE}, its own dead letter queue")


def test_share_partition_holds_no_dead_letters_while_others_write(queue: Queue) -> None:
    """The records of thousands would fill the memory while the leader of a queue cannot be reached."""
    queue.create_queue()
    queue.take()
    for _ in range(WRITES_AT_ONCE):
        queue.run(queue.queues.writing.acquire())
    queue.answer(0, 0, REJECT)
    queue.loop.advance(10_000)
    assert queue.letters() == []

    queue.queues.writing.release()
    queue.loop.settle()

    assert [letter.timestamp for letter in queue.letters()] == [queue.clock.now_ms()], "it is built when it is written"


def test_record_is_lost_like_in_kafka_when_the_group_wants_it(queue: Queue, caplog: pytest.LogCaptureFixture) -> None:
    queue.group_settings["errors.deadletterqueue.drop.on.error.enable"] = "true"
    queue.take()

    queue.answer(0, 4, REJECT)

    assert queue.stored(leader_epoch=1) == (5, [])
    assert "are lost: topic dlq.orders does not exist" in caplog.text


def test_record_waits_while_the_group_has_no_queue(queue: Queue) -> None:
    """An operator deletes a wrong name, and then sets the right one."""
    queue.group_settings["errors.deadletterqueue.topic.name"] = "dlq.wrong"
    queue.take()
    queue.answer(0, 4, REJECT)
    queue.create_queue()

    del queue.group_settings["errors.deadletterqueue.topic.name"]
    queue.loop.advance(RETRY_MS_MAX)
    assert queue.shared.waiting_letters.count == 5
    assert "has no dead letter queue" in queue.shared.waiting_letters.problem
    queue.group_settings["errors.deadletterqueue.topic.name"] = QUEUE
    queue.loop.advance(RETRY_MS_MAX)

    assert len(queue.letters()) == 5


def test_queue_is_refused_when_its_name_lacks_the_prefix_of_the_cluster(queue: Queue) -> None:
    queue.config = queue.config.with_dynamic(default={"errors.deadletterqueue.topic.name.prefix": "failed."}, broker={})
    queue.create_queue()
    queue.take()

    queue.answer(0, 0, REJECT)

    assert "does not start with failed." in queue.shared.waiting_letters.problem


def test_missing_queue_is_created_when_the_cluster_allows_it(queue: Queue) -> None:
    queue.config = queue.config.with_dynamic(
        default={"errors.deadletterqueue.auto.create.topics.enable": "true"}, broker={}
    )
    queue.take()

    queue.answer(0, 0, REJECT)

    assert [letter.value for letter in queue.letters()] == [b"r0"]
    assert queue.publisher.image.topic_configs(QUEUE) == {
        "errors.deadletterqueue.group.enable": "true",
        "message.timestamp.type": "CreateTime",
    }


def test_next_leader_writes_the_dead_letters_that_its_predecessor_left(queue: Queue) -> None:
    queue.take()
    queue.answer(0, 4, ACCEPT, REJECT, ACCEPT, REJECT, ACCEPT)
    queue.create_queue()

    queue.restart_leader()
    queue.shared = queue.open()

    assert [letter.value for letter in queue.letters()] == [b"r1", b"r3"]
    assert {headers_of(letter)["message"] for letter in queue.letters()} == {REJECTED}
    assert queue.stored(leader_epoch=1) == (5, [])
    assert queue.take() == []


def test_leader_that_was_replaced_writes_no_dead_letters(queue: Queue) -> None:
    queue.take()
    queue.answer(0, 0, REJECT)
    queue.create_queue()
    assert queue.stored(leader_epoch=9)[1] == [(0, 0, ARCHIVING, 1)], "another leader has read the state"

    queue.loop.advance(RETRY_MS_MAX)

    assert queue.letters() == []
    assert queue.shared.error is ErrorCode.NOT_LEADER_OR_FOLLOWER


def test_leader_that_was_replaced_does_not_lose_dead_letters(queue: Queue, caplog: pytest.LogCaptureFixture) -> None:
    queue.group_settings["errors.deadletterqueue.drop.on.error.enable"] = "true"
    queue.create_queue()
    del queue.led[QUEUE, 0]  # The queue has no leader for a while.
    queue.take()
    queue.answer(0, 0, REJECT)
    queue.loop.advance(sum(RETRY_MS_MIN * 2**attempt for attempt in range(ATTEMPTS_MAX - 2)))
    [before] = caplog.messages
    assert "the write is repeated" in before
    assert queue.stored(leader_epoch=9)[1] == [(0, 0, ARCHIVING, 1)], "another leader has read the state"

    queue.loop.advance(RETRY_MS_MAX)

    assert queue.shared.error is ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert caplog.messages == [before]


def test_dead_letters_are_written_after_the_last_member_has_left(queue: Queue) -> None:
    queue.take()
    queue.answer(0, 0, REJECT)

    queue.share_partitions.close_group(GROUP)
    assert queue.shared.error is ErrorCode.NONE
    queue.create_queue()
    queue.loop.advance(RETRY_MS_MAX)

    assert [letter.value for letter in queue.letters()] == [b"r0"]
    assert queue.shared.error is ErrorCode.NOT_LEADER_OR_FOLLOWER


def test_dead_letters_are_given_up_when_the_state_of_their_group_was_deleted(queue: Queue) -> None:
    queue.take()
    queue.answer(0, 0, REJECT)
    queue.share_partitions.close_group(GROUP)
    queue.run(queue.client.delete(GROUP, [PARTITION]))

    queue.loop.advance(RETRY_MS_MAX)

    assert queue.share_partitions.find(queue.shared.identity) is None


def replace_group(queue: Queue) -> None:
    """Delete the group, create it again, and let it read from the beginning. Its new state has the same epoch."""
    queue.run(queue.client.delete(GROUP, [PARTITION]))
    assert queue.initialize() is ErrorCode.NONE


def test_waiting_dead_letters_do_not_change_the_state_of_a_group_that_was_created_again(queue: Queue) -> None:
    queue.take()
    queue.answer(0, 4, ACCEPT, ACCEPT, REJECT, ACCEPT, ACCEPT)
    queue.share_partitions.close_group(GROUP)
    replace_group(queue)

    queue.loop.advance(RETRY_MS_MAX)

    assert queue.stored(leader_epoch=1) == (0, [])
    assert queue.share_partitions.find(queue.shared.identity) is None


def test_new_members_get_the_state_of_a_group_that_was_created_again(queue: Queue) -> None:
    queue.take()
    queue.answer(0, 4, ACCEPT, ACCEPT, REJECT, ACCEPT, ACCEPT)
    queue.share_partitions.close_group(GROUP)
    replace_group(queue)

    queue.shared = queue.open()

    assert queue.take() == [(0, 4, 1)]


def test_written_dead_letters_do_not_change_the_state_of_a_group_that_was_created_again(queue: Queue) -> None:
    queue.config = queue.config.with_dynamic(
        default={"errors.deadletterqueue.auto.create.topics.enable": "true"}, broker={}
    )
    create, may_create = queue.queues._create, queue.loop.create_future()

    async def create_later(name: str, configs: dict[str, str]) -> None:
        await may_create
        await create(name, configs)

    queue.queues._create = create_later
    queue.take()
    queue.answer(0, 4, REJECT, ACCEPT, ACCEPT, ACCEPT, ACCEPT)
    queue.share_partitions.close_group(GROUP)
    replace_group(queue)

    may_create.set_result(None)
    queue.loop.settle()

    assert [letter.value for letter in queue.letters()] == [b"r0"]
    assert queue.stored(leader_epoch=1) == (0, [])


def test_no_dead_letter_is_written_before_its_state_is_stored(queue: Queue) -> None:
    """Otherwise the next leader could deliver the record again."""
    queue.create_queue()
    queue.group_settings |= {"share.delivery.count.limit": "2"}
    queue.take()
    queue.answer(0, 4, RELEASE)
    queue.take()
    queue.partition.hold()

    queue.shared.release("m1")
    queue.loop.settle()

    assert queue.letters() == []
    queue.partition.release()
    queue.loop.settle()
    assert len(queue.letters()) == 5


def test_many_dead_letters_are_written_in_parts(queue: Queue, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dead_letters, "LETTERS_AT_ONCE", 2)
    queue.create_queue()
    queue.take()

    queue.answer(0, 4, REJECT)

    assert [letter.value for letter in queue.letters()] == [b"r%d" % number for number in range(5)]
    assert queue.queues.counts.requests[GROUP] == 3
    assert queue.queues.counts.records[GROUP] == 5


def test_internal_error_reaches_health_when_it_recurs(queue):
    queue.create_queue()
    queue.take()
    queue.fail_reads(MemoryError)

    queue.answer(0, 0, REJECT)
    queue.loop.advance(10_000)
    assert not queue.failing_tasks()
    queue.answer(1, 1, REJECT)

    assert queue.failing_tasks() == ["The background task 'dead letters' of node 1 keeps failing"]
