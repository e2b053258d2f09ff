"""What the status of a copy lists as lost or cut off."""

from __future__ import annotations

from millstream.broker.extensions.mirrors.incoming.mirrored_partition import with_event
from millstream.broker.metadata import MirrorEventKind, MirrorPartition


def ranges(kind: MirrorEventKind, *found: tuple[int, int]) -> list[tuple[int, int]]:
    status = MirrorPartition()
    for offset, end_offset in found:
        status = with_event(status, kind, offset, end_offset, now_ms=1)
    return [(event.offset, event.end_offset) for event in status.events]


def test_expired_offsets_are_listed_once() -> None:
    assert ranges(MirrorEventKind.EXPIRED, (10, 25), (20, 30)) == [(10, 25), (25, 30)]


def test_second_cut_at_the_same_offsets_is_listed() -> None:
    assert ranges(MirrorEventKind.CUT, (10, 20), (10, 20), (12, 18)) == [(10, 20), (12, 18)]
