"""Loading replays only the records that the state depends on."""

import random

import pytest

from millstream.broker.coordination import NO_TRANSACTION, TransactionalProducer
from millstream.broker.coordination.live_records import LiveRecords
from millstream.broker.extensions.backup.group_positions import _Offsets
from millstream.broker.groups.records import CommittedOffset, DeletedOffset, encode_record
from millstream.broker.share_coordinator import records as share
from millstream.protocol.records import ControlType

PRODUCERS = [TransactionalProducer(number, 0) for number in range(3)]
PARTITIONS = 4


@pytest.mark.parametrize("seed", range(30))
def test_offsets_equal_those_of_a_complete_replay_however_open_transactions_end(seed):
    choose = random.Random(seed).choice
    live, complete, loaded = LiveRecords(lambda key: None), _Offsets(), _Offsets()
    outcomes = [ControlType.COMMIT, ControlType.ABORT]
    for offset in range(60):
        names = "billing", "orders", choose(range(PARTITIONS))
        commits = [(each, CommittedOffset(*names, offset, -1, "", 0)) for each in [NO_TRANSACTION, *PRODUCERS]]
        producer, record = choose([(NO_TRANSACTION, DeletedOffset(*names)), *commits])
        encoded = encode_record(record)
        ending, outcome = choose([*PRODUCERS, None, None, None]), choose(outcomes)
        for target in (live, complete):
            target.replay_record(*encoded, offset, producer)
            if ending is not None:
                target.replay_marker(ending, outcome)

    kept = list(live.take())
    for record in kept:
        loaded.replay_record(*record)

    assert sum(producer is NO_TRANSACTION for *_, producer in kept) <= PARTITIONS
    assert loaded.store.unstable_partitions("billing") >= complete.store.unstable_partitions("billing")
    assert loaded.store.of_group("billing") == complete.store.of_group("billing")
    for producer in PRODUCERS:
        outcome = choose(outcomes)
        for target in (loaded, complete):
            target.replay_marker(producer, outcome)
        assert loaded.store.of_group("billing") == complete.store.of_group("billing")


def test_share_partition_keeps_its_last_snapshot_and_the_updates_after_it():
    live = LiveRecords(share.snapshot_key_of_update)
    for offset, (kind, index) in enumerate(["s0", "s1", "u0", "u1", "s0", "u0", "u0"]):
        partition = share.SharePartitionId("workers", bytes(16), int(index))
        snapshot = share.ShareSnapshot(partition, share.ShareState(0, 0, 0, 0, 0, 0, 0))
        record = snapshot if kind == "s" else share.ShareUpdate(partition, 0, 0, 0, 0, ())
        live.replay_record(*share.encode_record(record), offset, NO_TRANSACTION)

    assert [offset for _, _, offset, _ in live.take()] == [1, 3, 4, 5, 6]
