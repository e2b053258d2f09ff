"""The check behind the fault tests: it accepts what a correct broker can cause, and nothing else."""

from __future__ import annotations

import pytest
from support.faults.accounted_load import Account
from support.faults.accounting import Stored, check_account


def check(reported_offsets, stored_numbers, *, idempotent=True):
    """Record N was acknowledged with `reported_offsets[N]`, and offset N holds record `stored_numbers[N]`."""
    account = Account("producer", idempotent=idempotent)
    for offset in reported_offsets:
        account.was_acknowledged(0, account.next_number(0), offset)
    stored = Stored({}, {})
    for offset, number in enumerate(stored_numbers):
        stored.by_offset[offset] = (account.name, number)
        stored.offsets_of.setdefault((account.name, number), []).append(offset)
    check_account(account, 0, stored)


def test_report_without_offset_is_accepted_only_from_an_idempotent_producer():
    check([0, None, None, 3], [0, 1, 2, 3])

    with pytest.raises(AssertionError, match=r"without offset in partition 0: \[1, 2\]"):
        check([0, None, None, 3], [0, 1, 2, 3], idempotent=False)


@pytest.mark.parametrize(
    ("reported_offsets", "stored_numbers", "fault"),
    [
        ([0, 1], [0], "acknowledged but missing"),
        ([0, 2], [0, 1], "not at the acknowledged offset"),
        ([0, 1], [0, 1, 1], "stored twice"),
        ([1, 0], [1, 0], "out of order"),
        ([0, None], [0, 1], "without offset"),
        ([0, None, 1], [0, 2], "acknowledged but missing"),
        ([0, None, 3], [0, 1, 1, 2], "stored twice"),
        ([0, None, 1], [0, 2, 1], "out of order"),
    ],
)
def test_fault_is_found(reported_offsets, stored_numbers, fault):
    with pytest.raises(AssertionError, match=fault):
        check(reported_offsets, stored_numbers)
