"""Compares the stored records with the acknowledgements: none lost, no duplicates, in order."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass

from support.faults.accounted_load import Account
from support.processes.confluent import read_partition


@dataclass(slots=True)
class Stored:
    """The records of one partition, as (producer, number) by offset and the reverse."""

    by_offset: dict[int, tuple[str, int]]
    offsets_of: dict[tuple[str, int], list[int]]


def read_back(bootstrap: str, topic: str, partition: int) -> Stored:
    stored = Stored({}, defaultdict(list))
    for record in read_partition(bootstrap, topic, partition):
        value, offset = record.value(), record.offset()
        assert value is not None and offset is not None
        name, sent_to, number, _ = value.split(b"/", 3)
        assert int(sent_to) == partition, f"a record of partition {int(sent_to)} is stored in {partition}"
        key = (name.decode(), int(number))
        stored.by_offset[offset] = key
        stored.offsets_of[key].append(offset)
    return stored


def check(bootstrap: str, topic: str, partitions: int, accounts: list[Account]) -> int:
    """Assert that all acknowledged records are stored correctly. Returns their number."""
    for partition in range(partitions):
        stored = read_back(bootstrap, topic, partition)
        assert sorted(stored.by_offset) == list(range(len(stored.by_offset))), (
            f"{topic}-{partition} has a gap in its offsets"
        )
        for account in accounts:
            check_account(account, partition, stored)
    return sum(len(account.acknowledged) for account in accounts)


def check_account(account: Account, partition: int, stored: Stored) -> None:
    acknowledged = {number: offset for at, number, offset in account.acknowledged if at == partition}
    lost = [number for number in acknowledged if (account.name, number) not in stored.offsets_of]
    assert not lost, f"{account.name}: acknowledged but missing in partition {partition}: {lost[:20]}"
    offsets = {number: offset for number, offset in acknowledged.items() if offset is not None}
    wrong = [(number, at) for number, at in offsets.items() if stored.by_offset.get(at) != (account.name, number)]
    assert not wrong, f"{account.name}: not at the acknowledged offset in partition {partition}: {wrong[:20]}"
    # If a batch of an idempotent producer times out and the next one succeeds, the sequence numbers prove that both
    # are stored. librdkafka then reports the first one as delivered, without an offset. It does so with Kafka, too.
    proven_below = max(offsets, default=0) if account.idempotent else 0
    unexplained = [number for number in acknowledged if number not in offsets and number >= proven_below]
    assert not unexplained, f"{account.name}: acknowledged without offset in partition {partition}: {unexplained[:20]}"
    mine = {number: found for (name, number), found in stored.offsets_of.items() if name == account.name}
    if account.idempotent:
        duplicates = [number for number, found in mine.items() if len(found) > 1]
        assert not duplicates, f"{account.name}: stored twice in partition {partition}: {duplicates[:20]}"
    first_offsets = [mine[number][0] for number in sorted(mine)]
    assert first_offsets == sorted(first_offsets), f"{account.name}: out of order in partition {partition}"
