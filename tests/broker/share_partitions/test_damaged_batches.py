"""A share group cannot read a record again, so it must neither get a damaged batch nor pass over it."""

import pytest
from support.share_groups.leader import QUEUE, RECORDS, LeaderWorld
from support.share_groups.states import GROUP, PARTITION

from millstream.broker.event_loop.slices import Slices
from millstream.broker.log import Damage
from millstream.broker.log.segments.segment_check import report_damage
from millstream.broker.network.request import internal_session
from millstream.broker.share_partitions.fetch import DAMAGE_WAIT_MS, FetchCall
from millstream.broker.share_partitions.record_locks import REJECT, Acknowledgement
from millstream.broker.share_partitions.sessions import ShareSession
from millstream.broker.share_partitions.share_partition import FetchLimits
from millstream.protocol.errors import ErrorCode, KafkaError

# The byte in a batch, and the bit in it.
FIELDS = {
    "base offset, higher": (7, 1),
    "base offset, lower": (7, 4),
    "base offset, far ahead": (7, 8),
    "control flag": (22, 32),
    "last offset delta": (26, 2),
    "value": (70, 8),
}
DAMAGED = 2 * RECORDS
END = 5 * RECORDS


class Queue(LeaderWorld):
    """Five batches, which a group reads from the beginning. `suspected` are the offsets that the log would check."""

    def __init__(self):
        super().__init__()
        source = self.lead()
        for _ in range(END // RECORDS):
            self.append(source)
        self.log, self.suspected = source.log, []
        self.log.on_damage = lambda _, offset: self.suspected.append(offset)
        self.position, self.header = self.log.active.find_batch(DAMAGED)
        assert self.initialize() is ErrorCode.NONE
        [self.shared] = self.share_partitions.open(GROUP, [source]).result()
        self.loop.settle()

    def flip(self, field):
        """The second call repairs the batch."""
        (byte, bit), disk, path = FIELDS[field], self.filesystem, self.log.active.log_path
        disk.damage(path, self.position + byte, bytes([disk.content(path)[self.position + byte] ^ bit]))

    def take(self, records=END):
        limits = FetchLimits(records=records, size_bytes=1 << 20, batch_size=END, is_strict=False)
        ranges = self.shared.fetch("m1", limits).acquired
        self.loop.settle()
        assert {each.delivery_count for each in ranges} <= {1}
        return [offset for first, last, _ in ranges for offset in range(first, last + 1)]


@pytest.mark.parametrize("records", [RECORDS, END])
@pytest.mark.parametrize("field", FIELDS)
def test_damage_that_no_check_has_found_is_reported_and_its_records_come_after_the_repair(field, records):
    queue, taken = Queue(), []
    queue.flip(field)

    with pytest.raises(KafkaError):
        for _ in range(END):
            taken += queue.take(records)

    assert queue.suspected
    assert len(taken) <= DAMAGED
    queue.flip(field)
    assert taken + queue.take() == list(range(END))


def test_records_before_a_known_damage_are_delivered():
    queue = Queue()
    damage = Damage(queue.position, queue.position + queue.header.size_bytes, DAMAGED, DAMAGED + RECORDS)
    report_damage(queue.log, queue.log.active, [damage])

    assert queue.take() == list(range(DAMAGED))
    with pytest.raises(KafkaError):
        queue.take()

    report_damage(queue.log, queue.log.active, [])
    assert queue.take() == list(range(DAMAGED, END))


class Sender:
    def __init__(self, partition):
        self.find = lambda *_: partition
        self.complete = self.permissions = lambda *_: None


@pytest.mark.parametrize("is_repaired", [False, True])
def test_fetch_waits_before_it_reports_damage_so_that_its_client_does_not_spin(is_repaired):
    queue = Queue()
    queue.take(DAMAGED)
    queue.flip("value")
    call = FetchCall(
        ShareSession(GROUP, "m1", {PARTITION: None}, internal_session(1)),
        Sender(queue.shared.partition),
        {},
        FetchLimits(records=END, size_bytes=1 << 20, batch_size=END, is_strict=False),
        partitions=queue.share_partitions,
        clock=queue.clock,
        loop=queue.loop,
        slices=Slices(queue.loop, now_ms=queue.clock.monotonic_ms),
    )
    waiting, responses = queue.run(call.run(60_000)), []
    waiting.deliver_to(responses.append)

    queue.loop.advance(DAMAGE_WAIT_MS - 1)
    assert not responses
    if is_repaired:
        queue.flip("value")
        queue.append(queue.shared.partition)
    queue.loop.advance(1)

    [data] = responses[0].responses[0].partitions
    assert (bool(data.error_code), bool(data.acquired_records)) == (not is_repaired, is_repaired)


def test_dead_letter_is_not_copied_from_a_damaged_batch():
    queue = Queue()
    queue.create_queue()
    queue.group_settings = {
        "errors.deadletterqueue.topic.name": QUEUE,
        "errors.deadletterqueue.copy.record.enable": "true",
    }
    queue.take()
    queue.flip("value")

    queue.loop.create_task(queue.shared.acknowledge("m1", [Acknowledgement(DAMAGED, DAMAGED, [REJECT])]))
    queue.loop.settle()

    assert (queue.letters(), queue.suspected) == ([], [DAMAGED])
