"""A share group cannot read a record again, so it must neither get a damaged batch nor pass over it."""

import pytest
from support.share_groups.leader import QUEUE, RECORDS, LeaderWorld
from support.share_groups.states import GROUP

from millstream.broker.log import Damage
from millstream.broker.share_partitions.record_locks import REJECT, Acknowledgement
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
    queue.log.record_damage(queue.log.active, [damage])

    assert queue.take() == list(range(DAMAGED))
    with pytest.raises(KafkaError):
        queue.take()

    queue.log.record_damage(queue.log.active, [])
    assert queue.take() == list(range(DAMAGED, END))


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
