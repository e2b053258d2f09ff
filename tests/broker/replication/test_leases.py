"""Which followers prove that a leader has not been replaced."""

import pytest

from millstream.broker.metadata import PartitionImage
from millstream.broker.replication.leases import has_lease


@pytest.mark.parametrize(
    ("replicas", "isr", "fetching", "voters", "expected"),
    [
        ((1,), (1,), set(), {9}, True),
        ((1, 2, 3), (1, 2, 3), {2, 3}, {9}, True),
        ((1, 2, 3), (1, 2), {2}, {9}, True),
        ((1, 2, 3), (1, 2), {3}, {9}, False),
        ((1, 2, 3), (1, 2, 3), {2}, {9}, False),
        ((1, 2, 3), (1, 2, 3), {2}, {1, 2, 3}, True),
        ((1, 2, 3), (1, 2, 3), {2}, {1, 2, 3, 4, 5}, False),
        ((1, 2, 3), (1,), set(), {1, 2, 3}, False),
        ((1, 2, 3), (1,), {2, 3}, {9}, True),
    ],
)
def test_lease_needs_every_possible_successor_or_most_controllers(replicas, isr, fetching, voters, expected):
    assert has_lease(PartitionImage(0, replicas, isr, leader=1, leader_epoch=1), fetching, voters) is expected
