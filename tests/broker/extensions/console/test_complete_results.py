"""Imports keep records whole, and searches and lists leave nothing out."""

from __future__ import annotations

import random
from urllib.request import urlopen

import pytest

from millstream.broker.extensions.console.cluster.cluster_views import TOPICS_MAX, _first_ones
from millstream.broker.extensions.console.messages.messages import BYTES_MAX, SEARCH_PARTITIONS_MAX
from millstream.broker.extensions.console.messages.positions import parse_positions, positions_text
from millstream.broker.network.http_connection import HEADER_BYTES_MAX
from millstream.protocol.partitioner import partition_of


@pytest.mark.slow
@pytest.mark.parametrize(
    ("form", "values"),
    [
        ({"lines": '\n[\r\n  {\n    "a": 1.10\n  }, {"b": 2}\n]'}, [b'{"a": 1.10}', b'{"b": 2}']),
        ({"lines": '{\n  "a": 1\n}\n{\n  "a": 2\n}'}, [b'{"a": 1}', b'{"a": 2}']),
        ({"lines": "[\n\n 1]", "as_written": "true"}, [b"[", b"", b" 1]"]),
        ({"lines": '\ufeff1,"a\nb"\n2,c', "file_name": "a.csv"}, [b'1,"a\nb"', b"2,c"]),
        ({"lines": '{"value": "a", "unit": "C"}', "format": "json", "as_written": "true"}, [b"a"]),
        ({"lines": '[1]\n{"value": "a"}\n'}, [b"[1]", b'{"value": "a"}']),
        ({"lines": "[\r 1,\r 2\r]", "file_name": "a.json"}, [b"1", b"2"]),
        ({"lines": '1\t"a\nb"\n2\tc', "layout": "csv"}, [b'1\t"a\nb"', b"2\tc"]),
        ({"lines": "{}{}"}, [b"{}", b"{}"]),
    ],
    ids=["list", "objects", "as written", "CSV", "unknown field", "ordinary", "only CR", "layout", "joined"],
)
def test_import_follows_the_rules_for_files(cluster, console, topic, form, values):
    cluster.create_topic(topic)

    said = console.warnings(f"/topics/{topic}/lines", **form)

    assert [each.value for each in cluster.records(topic)] == values
    assert not said


@pytest.mark.slow
@pytest.mark.parametrize(
    "form",
    [{"lines": '{"value": "a", "unit": "C"}', "format": "json"}, {"lines": "{}\n{", "file_name": "A.JSON"}],
    ids=["unknown field", "cut"],
)
def test_import_that_would_store_wrong_records_is_refused(cluster, console, topic, form):
    cluster.create_topic(topic)

    assert "As written" in console.refusal(f"/topics/{topic}/lines", form)[1]
    assert not cluster.records(topic)


@pytest.mark.slow
def test_download_of_a_search_has_all_partitions_and_is_imported_with_its_keys(cluster, console, topic):
    cluster.create_topic(topic, partitions=52)
    cluster.create_topic(f"{topic}-copy")
    lines = "\n".join(f'{{"partition": {n}, "key": "{n}", "value": "refund"}}' for n in range(52))
    console.change(f"/topics/{topic}/lines", lines=lines, format="json")

    console.change(f"/topics/{topic}-copy/lines", lines=console.page(f"/topics/{topic}/download?find=refund&count=200"))

    assert len(console.view(f"/topics/{topic}?find=refund&count=200")["messages"]) == 52
    assert [int(each.key) for each in cluster.records(f"{topic}-copy")] == list(range(52))


@pytest.mark.slow
def test_import_accepts_indented_json_utf_16_and_an_escaped_tab(cluster, console, topic):
    cluster.create_topic(topic)

    console.change(f"/topics/{topic}/lines", lines='\r\n{\r\n  "a": 1\r\n}')
    console.change(f"/topics/{topic}/lines", lines="\ufefftea\t\u0d0a\r\n".encode("utf-16-be"), key_separator="\\t")

    found = [(each.key, each.value.decode()) for each in cluster.records(topic)]
    assert found == [(None, '{"a": 1}'), (b"tea", "\u0d0a")]


KEYS = [b"customer-%d" % number for number in range(40)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("source_count", "form", "moves"),
    [(1, {}, True), (1, {"format": "json", "as_written": "true"}, False), (3, {}, False)],
)
def test_import_moves_keys_unless_it_is_as_written_or_of_an_equal_source(
    cluster, console, topic, source_count, form, moves
):
    cluster.create_topic(f"{topic}-source", partitions=source_count)
    cluster.create_topic(topic, partitions=3)
    lines = b"\n".join(b'{"partition": 0, "key": "%b", "value": "a"}' % key for key in KEYS)
    assert not console.warnings(f"/topics/{topic}-source/lines", lines=lines, format="json")
    download = console.page(f"/topics/{topic}-source/download?count=40")

    said = console.warnings(f"/topics/{topic}/lines", lines=download, **form)

    found = {each.key: each.partition for each in cluster.records(topic)}
    assert found == {key: partition_of(key, 3) if moves else 0 for key in KEYS}
    assert ("keys have chosen" in said) == moves


@pytest.mark.slow
def test_download_has_partial_in_its_name_only_if_a_limit_ended_the_reading(cluster, console, topic):
    cluster.create_topic(topic)
    for _ in range(12):
        console.change(f"/topics/{topic}/lines", lines="a" * (BYTES_MAX // 10))

    def download(query):
        with urlopen(f"{console.url}/topics/{topic}/download?{query}", timeout=60) as response:
            return response.headers.get_filename(), response.read().count(b"\n")

    name, count = download("count=12")
    assert name == f"{topic}.partial.jsonl"
    assert 0 < count < 12
    assert download("count=2") == (f"{topic}.jsonl", 2)
    assert download("") == (f"{topic}.jsonl", 12)


def test_positions_of_a_wide_search_fit_into_an_address_and_its_referrer():
    positions = dict(enumerate(random.Random(1).sample(range(10**9), SEARCH_PARTITIONS_MAX)))
    text = positions_text(positions)

    assert parse_positions(text) == positions
    assert 2 * len(text) < HEADER_BYTES_MAX - 1000
    with pytest.raises(ValueError, match="incomplete"):
        parse_positions(text[:101])


@pytest.mark.parametrize("is_descending", [False, True])
def test_pages_have_each_topic_once(is_descending):
    items, shown = random.Random(1).sample(range(500), 500), []

    def read_pages():
        for skip in range(0, 800, TOPICS_MAX):
            shown.extend((yield from _first_ones(items, int, skip, is_descending=is_descending)))

    list(read_pages())
    assert shown == sorted(items, reverse=is_descending)


@pytest.mark.slow
def test_later_page_of_topics_keeps_the_filter_and_order(cluster, console):
    for name in "abc":
        cluster.create_topic(f"paged-{name}")

    for sort in ("name", "partitions", "records", "size", "rate", "retention"):
        view = console.view(f"/topics?filter=paged-&sort={sort}&skip=1")
        assert [each["name"] for each in view["topics"]] == ["paged-b", "paged-c"]
    assert "filter=paged-&amp;sort=size&amp;order=asc&amp;skip=0" in console.page(
        "/topics?filter=paged-&sort=size&skip=1"
    )
