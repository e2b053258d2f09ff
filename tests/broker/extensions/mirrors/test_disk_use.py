"""When the backlog of an outgoing mirror counts as a threat to the disk."""

import math

import pytest

from millstream.broker.extensions.mirrors.outgoing.disk_use import TREND_MS, DiskUse, Held
from millstream.broker.health.disk import DiskState

MB = 1_000_000


def warnings(*sizes_mb, other_mb=20, growth_mb=math.inf, pause_ms=1000):
    """The findings after these measurements of a backlog on a disk of 256 MB."""
    use = DiskUse()
    for number, size_mb in enumerate(sizes_mb):
        disk = DiskState((256 - other_mb - size_mb) * MB, 256 * MB)
        use.measured(Held(size_mb * MB, growth_mb * MB), disk, number * pause_ms)
    return list(use.findings("up", 1))


def test_health_names_a_large_backlog_until_it_shrinks():
    [finding] = warnings(100, 120)
    assert (finding.kind, finding.is_advisory) == ("mirror_backlog", False)
    assert "mirror up" in finding.problem
    assert not warnings(100, 150, 150, 140, pause_ms=TREND_MS)


def test_large_backlog_warns_when_it_stands_still():
    assert warnings(150, 150, pause_ms=TREND_MS)
    assert warnings(225)  # the disk is nearly full


def test_backlog_warns_when_its_limit_is_beyond_the_disk():
    assert warnings(100, 120, growth_mb=200)


@pytest.mark.parametrize(
    ("sizes_mb", "options"),
    [
        pytest.param((50, 100), {}, id="small"),
        pytest.param((150, 150), {}, id="mirror has just begun"),
        pytest.param((200, 190, 191), {}, id="first copy of a busy topic"),
        pytest.param((100, 130), {"growth_mb": 10}, id="retention.bytes stops it"),
        pytest.param((0, 1), {"other_mb": 255}, id="other files fill the disk"),
    ],
)
def test_harmless_backlog_does_not_warn(sizes_mb, options):
    assert not warnings(*sizes_mb, **options)
