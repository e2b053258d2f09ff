"""What a leader remembers of expired locks, in virtual time."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from support.share_groups.leader import RECORDS, LeaderWorld
from support.share_groups.states import GROUP

from millstream.broker.share_partitions.expired_locks import SHOWN_MS
from millstream.broker.share_partitions.share_partition import FetchLimits
from millstream.protocol.errors import ErrorCode

LOCK_MS = 30_000


class Leader(LeaderWorld):
    def __init__(self) -> None:
        super().__init__()
        source = self.lead()
        assert self.initialize() is ErrorCode.NONE
        self.append(source)
        [self.shared] = self.share_partitions.open(GROUP, [source]).result()
        self.loop.settle()

    def take(self) -> None:
        assert self.shared.fetch("m1", FetchLimits(records=99, size_bytes=9999, batch_size=99, is_strict=True)).acquired

    def expired(self) -> list[int]:
        return [each.records for each in self.share_partitions.expired_locks.recent().values()]


@pytest.fixture
def leader() -> Iterator[Leader]:
    leader = Leader()
    yield leader
    leader.share_partitions.close()
    leader.close()


def test_expired_locks_add_up_and_are_forgotten_after_a_quiet_time(leader: Leader) -> None:
    for _ in range(2):
        leader.take()
        leader.loop.advance(LOCK_MS)
    leader.share_partitions.close_group(GROUP)

    leader.loop.advance(LOCK_MS + SHOWN_MS - 1)
    assert leader.expired() == [2 * RECORDS]
    leader.loop.advance(1)
    assert leader.expired() == []


def test_locks_of_a_member_that_leaves_do_not_count_as_expired(leader: Leader) -> None:
    leader.take()

    leader.shared.release("m1")
    leader.loop.advance(LOCK_MS)

    assert leader.expired() == []
