"""Handmade histories: the checker finds each anomaly, and accepts what Kafka allows."""

from __future__ import annotations

import pytest

from histories.checks import check, copies, unconsumed
from histories.history import (
    Deletion,
    FinalLog,
    History,
    OffsetCommit,
    OffsetRead,
    Outcome,
    Poll,
    Record,
    Send,
    Topic,
    Transaction,
)
from histories.log_model import LogModel
from histories.runner import RECORDS_MIN, too_few_operations

OK, FAILED, UNKNOWN = Outcome.OK, Outcome.FAILED, Outcome.UNKNOWN
PARTITION = ("orders", 0)


class Story:
    """Builds a history in which each operation takes a second, and ends before the next one begins."""

    def __init__(self, **policy):
        self.history = History([Topic(name="orders", **policy), Topic(name="copies")])
        self.now = 0.0

    def add(self, kind, outcome=OK, **fields):
        operation = kind(outcome=outcome, began=self.now, ended=self.now + 0.5, **fields)
        self.history.operations.append(operation)
        self.now += 1
        return operation

    def send(self, offset, outcome=OK, **fields):
        id = f"record-{self.now:.0f}"
        defaults = {"process": "java-1", "partition": PARTITION, "key": "key", "value": id}
        return self.add(Send, outcome, id=id, offset=offset, **(defaults | fields))

    def transaction(self, outcome):
        """Its commit begins at once."""
        return self.add(Transaction, outcome, committing=self.now)

    def poll(self, *records, **fields):
        return self.add(Poll, records=list(map(at, records)), **({"process": "reader"} | fields))

    def final(self, *records, start=0):
        return self.add(FinalLog, partition=PARTITION, start=start, records=list(map(at, records)))

    def found(self):
        return {anomaly.kind for anomaly in check(self.history)}


def at(send, offset=None):
    if isinstance(send, Record):
        return send
    return Record(send.partition, send.offset if offset is None else offset, send.id, send.key, send.value)


@pytest.fixture
def story():
    return Story()


@pytest.fixture
def table():
    return Story(is_compacted=True)


def test_history_is_valid_with_gaps_and_unknown_outcomes(story):
    first = story.send(0)
    aborted = story.send(1, transaction=story.transaction(FAILED))
    stored, _ = story.send(None, UNKNOWN), story.send(None, UNKNOWN)
    story.send(4, transaction=story.transaction(UNKNOWN))
    last = story.send(6)
    story.poll(first, at(stored, 3))
    story.poll(last)
    story.poll(first, aborted, at(stored, 3), process="other", read_committed=False)
    story.final(first, at(stored, 3), last)
    assert story.found() == set()


def test_offset_with_two_records_is_found(story):
    story.send(0)
    story.send(0, process="java-2")
    assert story.found() == {"inconsistent offsets"}


@pytest.mark.parametrize(("is_idempotent", "expected"), [(True, {"duplicate"}), (False, set())])
def test_duplicate_is_found_with_idempotence(story, is_idempotent, expected):
    send = story.send(1, is_idempotent=is_idempotent)
    story.final(at(send, 0), send)
    assert story.found() == expected


def test_read_of_an_aborted_record_is_found(story):
    story.poll(story.send(0, transaction=story.transaction(FAILED)))
    assert story.found() == {"aborted read"}


def test_read_of_a_failed_send_is_found_without_read_committed(story):
    story.poll(at(story.send(None, FAILED), 0), read_committed=False)
    assert story.found() == {"aborted read"}


def test_read_before_the_commit_is_found(story):
    transaction = story.transaction(OK)
    story.poll(story.send(0, transaction=transaction))
    transaction.committing = story.now
    assert story.found() == {"read before commit"}


def test_transactions_that_read_each_other_are_found(story):
    one, other = story.transaction(OK), story.transaction(OK)
    of_one, of_other = story.send(0, transaction=one), story.send(1, transaction=other, process="java-2")
    story.poll(of_other, process="java-1", group="copiers")
    one.committing = story.now
    story.poll(of_one, process="java-2", group="copiers")
    other.committing = story.now
    assert story.found() == {"read before commit"}


def test_record_that_nobody_sent_is_found(story):
    story.poll(Record(PARTITION, 0, "stranger", "key", "value"))
    assert story.found() == {"no writer"}


@pytest.mark.parametrize("change", [{"value": "other"}, {"value": None}, {"key": "other"}])
def test_changed_record_is_found(story, change):
    story.poll(at(story.send(0))._replace(**change))
    assert story.found() == {"changed record"}


@pytest.mark.parametrize("offset", [0, None])
def test_lost_write_is_found(story, offset):
    story.send(offset)
    story.final(story.send(1))
    assert story.found() == {"lost write"}


def test_loss_of_an_unacknowledged_record_is_found_once_it_was_read(story):
    story.poll(at(story.send(None, UNKNOWN), 0))
    story.final()
    assert story.found() == {"lost write"}


def test_loss_on_one_replica_is_found(story):
    send = story.send(0)
    story.final(send)
    story.final()
    assert story.found() == {"lost write"}


def test_torn_transaction_is_found(story):
    transaction = story.transaction(UNKNOWN)
    story.send(0, transaction=transaction)
    story.final(story.send(1, transaction=transaction))
    assert story.found() == {"lost write"}


def test_write_after_the_final_read_is_not_lost(story):
    story.final()
    story.send(0)
    assert story.found() == set()


def test_nonmonotonic_send_is_found(story):
    story.send(1)
    story.send(0)
    assert story.found() == {"nonmonotonic send"}


@pytest.mark.parametrize(("group", "expected"), [(None, {"nonmonotonic poll"}), ("readers", set())])
def test_nonmonotonic_poll_is_found_outside_groups(story, group, expected):
    send = story.send(0)
    story.poll(send, group=group)
    story.poll(send, group=group)
    assert story.found() == expected


@pytest.mark.parametrize("read", [[[0, 2]], [[0], [2]], [[1, 2]]])
def test_poll_skip_is_found(story, read):
    sends = [story.send(offset) for offset in range(3)]
    for offsets in read:
        story.poll(*(sends[offset] for offset in offsets))
    assert story.found() == {"poll skip"}


def test_deleted_records_may_be_missing(story):
    _, kept = story.send(0), story.send(1)
    story.add(Deletion, UNKNOWN, partition=PARTITION, offset=1)
    story.poll(kept)
    story.final(kept, start=1)
    assert story.found() == set()


def test_skip_before_the_deletion_is_found(story):
    _, kept = story.send(0), story.send(1)
    story.poll(kept)
    story.add(Deletion, partition=PARTITION, offset=1)
    assert story.found() == {"poll skip"}


def test_deletion_beyond_the_requested_offset_is_found(story):
    *_, kept = story.send(0), story.send(1), story.send(2)
    story.add(Deletion, partition=PARTITION, offset=1)
    story.final(kept, start=2)
    assert story.found() == {"deleted too much"}


def test_deleted_records_that_come_back_are_found(story):
    send = story.send(0)
    story.add(Deletion, partition=PARTITION, offset=1)
    story.final(send)
    assert story.found() == {"revived records"}


@pytest.mark.parametrize(
    ("policy", "expected"),
    [
        ({"retention_ms": 1500}, set()),
        ({"retention_ms": 5000}, {"deleted too much"}),
        ({"retention_bytes": 100}, set()),
        ({"retention_bytes": 5000}, {"deleted too much"}),
    ],
)
def test_retention_deletes_only_what_is_over_its_limit(policy, expected):
    story = Story(**policy)
    story.send(0)
    story.final(story.send(1), start=1)
    assert story.found() == expected


def test_compaction_may_remove_replaced_values_and_tombstones(table):
    table.send(0)
    table.send(1, key="deleted")
    table.send(2, key="deleted", value=None)
    latest = table.send(3)
    table.send(4, value=None, transaction=table.transaction(FAILED))
    table.poll(latest)
    table.final(latest)
    assert table.found() == set()


def test_deleted_key_that_comes_back_is_found(table):
    value = table.send(0)
    table.send(1, value=None, transaction=table.transaction(OK))
    table.final(value)
    assert table.found() == {"revived key"}


def test_former_value_of_a_key_is_found(table):
    former, _ = table.send(0), table.send(1)
    table.final(former)
    assert table.found() == {"lost write"}


@pytest.mark.parametrize(("outcome", "expected"), [(FAILED, {"lost write"}), (UNKNOWN, set())])
def test_key_is_missing_only_if_a_tombstone_may_be_committed(table, outcome, expected):
    table.send(0)
    table.send(1, value=None, transaction=table.transaction(outcome))
    table.final()
    assert table.found() == expected


@pytest.mark.parametrize(
    ("read", "expected"),
    [(-1, {"lost offset"}), (1, {"lost offset"}), (2, set()), (3, set()), (4, {"offset without commit"})],
)
def test_group_has_its_acknowledged_offset_or_a_later_one(story, read, expected):
    for offset, outcome in [(1, OK), (2, OK), (3, UNKNOWN)]:
        story.add(OffsetCommit, outcome, group="readers", partition=PARTITION, offset=offset)
    story.add(OffsetRead, group="readers", partition=PARTITION, offset=read)
    assert story.found() == expected


def test_record_that_a_group_has_not_read_is_found(story):
    read, unread = story.send(0), story.send(1)
    story.send(2, transaction=story.transaction(FAILED))
    story.poll(read, group="readers")
    story.poll(read, unread, group="others")
    assert unconsumed(LogModel(story.history), "readers", "orders") == [unread]


@pytest.mark.parametrize(
    ("outcomes", "expected"), [([FAILED, OK], []), ([OK, OK], ["consumed twice"]), ([FAILED], ["not consumed"])]
)
def test_each_record_has_one_committed_copy(story, outcomes, expected):
    original = story.send(0)
    for offset, outcome in enumerate(outcomes):
        story.send(offset, partition=("copies", 0), key=original.id, transaction=story.transaction(outcome))
    assert [anomaly.kind for anomaly in copies(LogModel(story.history), [original], "copies")] == expected


@pytest.mark.parametrize(("kept", "expected"), [(0, {"lost write"}), (1, set()), (2, set())])
def test_backup_needs_only_what_was_acknowledged_before_it(story, kept, expected):
    sends = [story.send(0), story.send(1)]
    story.history = story.history.as_of(sends[1].began)
    story.final(*sends[:kept])
    assert story.found() == expected


def test_run_has_too_few_operations_if_one_client_has(story):
    story.poll(*(story.send(offset) for offset in range(RECORDS_MIN)))
    for _ in range(RECORDS_MIN):
        story.send(None, UNKNOWN, process="franz-go-1")
    assert too_few_operations(story.history, ["java", "franz-go"]) == ["0 records of franz-go were written and read"]
