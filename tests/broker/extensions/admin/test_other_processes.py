"""The metrics of several processes on one page."""

from __future__ import annotations

from millstream.broker.event_loop.slices import finish
from millstream.broker.extensions.admin.other_processes import add_page
from millstream.broker.extensions.admin.text_format import family, labels

OWN = """\
# HELP requests_total Requests.
# TYPE requests_total counter
requests_total{request="Produce"} 5
# HELP millstream_disk_free_bytes Free space.
# TYPE millstream_disk_free_bytes gauge
millstream_disk_free_bytes 100
"""
OTHER = """\
# HELP idle Idle share.
# TYPE idle gauge
idle 0.5
# HELP requests_total Requests.
# TYPE requests_total counter
requests_total{request="a } b"} 7
# HELP millstream_disk_free_bytes Free space.
# TYPE millstream_disk_free_bytes gauge
millstream_disk_free_bytes 100
# HELP millstream_problems What needs attention.
# TYPE millstream_problems gauge
millstream_problems{kind="disk_full",node="1001"} 1
millstream_problems{kind="replicas_offline",node="1001"} 1
"""


def test_samples_of_a_metric_are_together_and_tell_the_processes_apart() -> None:
    families: dict[str, list[str]] = {}
    for index, page in enumerate((OWN, OTHER)):
        finish(add_page(families, index, page.encode()))
    assert "".join(line for lines in families.values() for line in lines) == (
        "# HELP requests_total Requests.\n"
        "# TYPE requests_total counter\n"
        'requests_total{process="0",request="Produce"} 5\n'
        'requests_total{process="1",request="a } b"} 7\n'
        "# HELP millstream_disk_free_bytes Free space.\n"
        "# TYPE millstream_disk_free_bytes gauge\n"
        'millstream_disk_free_bytes{process="0"} 100\n'
        "# HELP idle Idle share.\n"
        "# TYPE idle gauge\n"
        'idle{process="1"} 0.5\n'
        "# HELP millstream_problems What needs attention.\n"
        "# TYPE millstream_problems gauge\n"
        'millstream_problems{process="1",kind="replicas_offline",node="1001"} 1\n'
    )


def test_label_with_any_line_break_stays_in_its_sample() -> None:
    names = [f"a{each}# HELP b{each}" for each in '\r\n\v\f\x1c\x1d\x1e\x85\u2028\u2029\0"\\{']

    def page(**more: int) -> str:
        return "".join(family("lag", "Lag.", [(labels(**more, group=name), 1) for name in names]))

    families: dict[str, list[str]] = {}
    finish(add_page(families, 1, page().encode()))
    assert "".join(families["lag"]) == page(process=1)
