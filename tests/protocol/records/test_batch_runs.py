"""One checksum for a run of batches finds what a checksum for each batch finds, compiled or not."""

from __future__ import annotations

from itertools import accumulate

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.log import batch
from support.parsers import installed_parsers, source_parsers

from millstream.protocol.records import stamp

FORMS = [each.modules["records.batch_runs"].verify_run for each in (installed_parsers(), source_parsers())]
EPOCH, FIRST = 3, 2**32 - 2


def verify(batches, *, offset=FIRST, end_offset=2**63 - 1, batches_max=100):
    installed, source = (form(b"".join(batches), offset, end_offset, EPOCH, batches_max) for form in FORMS)
    assert installed == source
    return source


def stored(*offsets):
    return [stamp(batch(bytes(index)), FIRST + offset, EPOCH) for index, offset in enumerate(offsets)]


@given(st.lists(st.binary(max_size=300), min_size=1, max_size=20))
def test_run_has_all_intact_batches_but_the_last(values) -> None:
    batches = [stamp(batch(value), FIRST + index, EPOCH) for index, value in enumerate(values)]
    count = len(batches) - 1
    assert verify(batches) == (sum(map(len, batches[:-1])), FIRST + count, count)


def test_run_includes_no_batch_with_a_flipped_bit() -> None:
    batches = stored(0, 1, 2, 3)
    data, ends = b"".join(batches), list(accumulate(map(len, batches)))
    for bit in range(8 * ends[-2]):
        changed = bytearray(data)
        changed[bit // 8] ^= 1 << bit % 8
        run = verify([changed])
        assert run is None or run[0] <= bit // 8


def test_equal_damage_in_two_batches_does_not_cancel_out() -> None:
    changed = [stamp(batch(b"a"), FIRST + offset, EPOCH)[:-2] + b"b\0" for offset in range(3)]
    assert verify(changed) is None


@pytest.mark.parametrize(
    ("offsets", "limits", "count"),
    [
        ((0, 5, 9, 10), {}, 3),
        ((0, 1, 1, 2), {}, 1),
        ((0, 1, 2, 3), {"offset": FIRST + 1}, 0),
        ((0, 1, 2, 3), {"end_offset": FIRST + 2}, 2),
        ((0, 1, 2, 3), {"batches_max": 1}, 1),
        ((), {}, 0),
    ],
)
def test_run_passes_gaps_but_ends_at_an_overlap_or_a_limit(offsets, limits, count) -> None:
    assert verify(stored(*offsets), **limits)[2] == count


@given(st.binary(min_size=61, max_size=200))
def test_arbitrary_bytes_are_no_run(data) -> None:
    assert verify([data]) in (None, (0, FIRST, 0))
