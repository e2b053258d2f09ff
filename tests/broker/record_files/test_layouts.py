"""Random records are read back from each layout, whatever the pieces in which the input arrives."""

import csv
import io
import json
import random
import re
from functools import partial
from itertools import pairwise

import pytest

from millstream.broker.record_files.layouts import settled
from millstream.broker.record_files.lines import Content, InvalidLine, Layout, LineLimit, ReadOptions
from millstream.broker.record_files.readers import _read

SEEDS = range(40)
SIGNS = [*"\"\\,;\t\n {}[]:'", "word", "Zoë", "茶", "😀", "7"]


def text_of(rng):
    return "".join(rng.choices(SIGNS, k=rng.randrange(6)))


def value_of(rng, depth):
    kinds = [text_of(rng), rng.randrange(-999, 999), rng.random() * 1e-9, None, True, float("inf")]
    if depth:
        kinds += [[value_of(rng, depth - 1) for _ in range(rng.randrange(3))], object_of(rng, depth - 1)]
    return rng.choice(kinds)


def object_of(rng, depth=2):
    return {f"n{text_of(rng)}": value_of(rng, depth) for _ in range(rng.randrange(1, 4))}


def dumped(value, indent=None):
    return json.dumps(value, indent=indent, ensure_ascii=False)


def saved(rng, text):
    return text.encode(rng.choice(["utf-8", "utf-8", "utf-8-sig", "utf-16", "utf-32"]))


def outcome(pieces, name, options):
    """The numbers and texts of the records, and then the refusal, if there is one."""
    found = []
    try:
        for lines in _read(iter(pieces), name, options, LineLimit):
            found += zip(lines.numbers, lines.texts, strict=True)
    except InvalidLine as error:
        found.append((error.number, str(error)))
    return found


def read_in_pieces(rng, data, name, content=Content.VALUES, **others):
    options = ReadOptions("", content, **others)
    whole = outcome([data] if data else [], name, options)
    for count in (2, 20, len(data)):
        cuts = sorted({0, len(data), *rng.sample(range(len(data)), min(count, len(data)))})
        assert outcome([data[start:end] for start, end in pairwise(cuts)], name, options) == whole, (data, cuts)
    return whole


JSON_LAYOUTS = {
    "lines": (lambda values: "\n".join(map(dumped, values)), ["a.jsonl", "a.json", "a.txt", None]),
    "blank lines": (lambda values: "\n\n".join(map(dumped, values)) + "\n\n", ["a.ndjson", "a.txt"]),
    "no separator": (lambda values: "".join(map(dumped, values)), ["a.json", "a.jsonl"]),
    "indented": (lambda values: "\n".join(dumped(each, 2) for each in values), ["a.json", "a.txt", None]),
    "mixed": (lambda values: " ".join(dumped(each, n % 2 or None) for n, each in enumerate(values)), ["a.json"]),
    "comments": (lambda values: "".join(f"/* {{\n */ {dumped(each, 1)} // [\n" for each in values), ["a.json"]),
    "list": (dumped, ["a.json"]),
    "indented list": (lambda values: dumped(values, "\t") + "\n", ["a.json", "a.log", None]),
    "leading commas": (lambda values: "[" + "\n,".join(map(dumped, values)) + "\n]", ["a.json", None]),
}


@pytest.mark.parametrize("layout", JSON_LAYOUTS)
def test_documents_are_read_back(layout):
    write, names = JSON_LAYOUTS[layout]
    for rng in map(random.Random, SEEDS):
        values = [object_of(rng) for _ in range(rng.randrange(1, 6))]
        data = saved(rng, write(values).replace("\n", rng.choice(["\n", "\r\n"])))

        for name, content in ((rng.choice(names), Content.VALUES), (None, Content.WHOLE_RECORDS)):
            numbers, texts = zip(*read_in_pieces(rng, data, name, content), strict=True)

            assert list(map(json.loads, texts)) == values
            assert list(numbers) == sorted(set(numbers))


def test_documents_with_keys_are_read_back():
    for rng in map(random.Random, SEEDS):
        pairs = [(rng.choice(["7", "#a {", '{"a":1}']), value_of(rng, 2)) for _ in range(rng.randrange(1, 6))]
        text = "\n".join(f"{key}:{dumped(value, rng.choice([None, 2]))}" for key, value in pairs)

        found = read_in_pieces(rng, saved(rng, text), None, layout=Layout.JSON, key_separator=b":")

        for (key, value), (_, record) in zip(pairs, found, strict=True):
            assert json.loads(record.decode().removeprefix(f"{key}:")) == value


@pytest.mark.parametrize("title", ["Exporting 2 documents", "2026 01 31 export", "[INFO] a", '{"a": "b', "/* a */ b"])
@pytest.mark.parametrize("layout", ["lines", "indented", "list", "indented list"])
def test_skipped_line_may_be_anything(title, layout):
    rng = random.Random(0)
    values = [object_of(rng) for _ in range(3)]
    data = f"{title}\n{JSON_LAYOUTS[layout][0](values)}".encode()

    found = read_in_pieces(rng, data, "a.json", skipped_lines=1)

    assert [json.loads(text) for number, text in found if number > 1] == values


def test_skipped_line_may_open_a_cell_but_no_later_one():
    found = read_in_pieces(random.Random(0), b'"Prices\n1,a\n2,"b c\n', "a.csv", skipped_lines=1)

    assert [(number, text[:6]) for number, text in found] == [(1, b'"Price'), (2, b"1,a"), (3, "a quot")]


def test_backslash_at_the_end_of_a_skipped_title_takes_no_row_with_it():
    found = read_in_pieces(random.Random(0), b"Files in C:\\\n1,a\n2,b\n", "a.csv", skipped_lines=1)

    assert [text for number, text in found if number > 1] == [b"1,a", b"2,b"]


def test_row_that_begins_in_the_skipped_lines_stays_whole():
    found = read_in_pieces(random.Random(0), b"a,1\nb\\\nc,2\nd,3\n", "a.csv", skipped_lines=2)

    assert [text for number, text in found if number > 2] == [b"d,3"]


def with_doubled_quotes(cells, delimiter):
    csv.writer(text := io.StringIO(), delimiter=delimiter).writerow(cells)
    return text.getvalue().removesuffix("\r\n")


def with_backslashes(cells, delimiter):
    return delimiter.join('"' + each.replace("\\", "\\\\").replace('"', '\\"') + '"' for each in cells)


@pytest.mark.parametrize("write", [with_doubled_quotes, with_backslashes])
@pytest.mark.parametrize(("name", "delimiter"), [("a.csv", ","), ("a.csv", ";"), ("a.tsv", "\t")])
def test_rows_are_read_back(write, name, delimiter):
    for rng in map(random.Random, SEEDS):
        rows = [write([str(number), text_of(rng), text_of(rng)], delimiter) for number in range(8)]

        found = read_in_pieces(rng, saved(rng, rng.choice(["\n", "\r\n", "\r"]).join(rows)), name)

        assert [text for _, text in found] == [each.encode() for each in rows]


@pytest.mark.parametrize(("name", "delimiter"), [("a.tsv", "\t"), ("a.csv", ","), ("a.csv", "|")])
@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_rows_of_mysql_are_read_back(end, name, delimiter):
    for rng in map(random.Random, SEEDS):
        cells = [["a", "b", "c"]] + [[text_of(rng).replace('"', '"x"') for _ in range(3)] for _ in range(8)]
        rows = [delimiter.join(re.sub(rf"[\\{delimiter}\n]", r"\\\g<0>", cell) for cell in row) for row in cells]

        found = read_in_pieces(rng, saved(rng, end.join([*rows, ""])), name)

        assert [text for _, text in found] == [row.encode() for row in rows]


@pytest.mark.parametrize(
    "data", [b"1\ttwo\\\nlines\t2\n", b"one\ntwo\\\nlines\nthree\n", b"one, please\ntwo\\\nlines\nthree\n"]
)
def test_backslash_that_may_continue_a_row_is_refused_if_no_other_row_decides(data):
    *_, (_, refusal) = read_in_pieces(random.Random(0), data, "a.tsv")

    assert refusal.startswith("it ends with a backslash")


@pytest.mark.parametrize("data", [b"1\tC:\\\n2\tD:\\\n3\tE:\\\n", b"C:\\data\\\nD:\\logs\\\n", b"one\ntwo\\\n"])
def test_backslash_at_the_end_of_a_cell_is_text(data):
    assert [text for _, text in read_in_pieces(random.Random(0), data, "a.tsv")] == data.splitlines()


def test_cell_of_mysql_may_have_many_lines():
    rows = [b"1\ta", b"2\t" + b"line\\\n" * 40 + b"end", b"3\tc"]

    assert [text for _, text in read_in_pieces(random.Random(0), b"\n".join(rows), "a.tsv")] == rows


def test_carriage_return_in_the_first_of_several_lines_is_text():
    found = read_in_pieces(random.Random(0), b"10%\r100%\ndone\n", "a.txt", layout=Layout.LINES)

    assert found == [(1, b"10%\r100%"), (2, b"done")]


@pytest.mark.parametrize("layout", [Layout.LINES, Layout.CSV])
def test_carriage_returns_end_records_before_a_final_line_feed(layout):
    found = read_in_pieces(random.Random(0), b"1,a\r2,b\r3,c\n", "a.txt", layout=layout)

    assert found == [(1, b"1,a"), (2, b"2,b"), (3, b"3,c")]


def test_file_without_a_suffix_is_refused_only_if_carriage_returns_end_all_but_its_last_line():
    options = ReadOptions("")

    with pytest.raises(InvalidLine, match="carriage return alone"):
        settled(lambda: iter([b"1,a\r2,b\r3,c\n"]), "a", options, "{}")
    for data in (b"10%\r100%\ndone\n", b"one line\r\n"):
        assert settled(partial(iter, [data]), "a", options, "{}") == options


@pytest.mark.parametrize("name", ["a.log", None])
def test_lines_are_read_back(name):
    for rng in map(random.Random, SEEDS):
        lines = f"INFO {text_of(rng)}\n{dumped(object_of(rng), 2)}\n\n{text_of(rng)}.".split("\n")

        found = read_in_pieces(rng, saved(rng, rng.choice(["\n", "\r\n"]).join(lines)), name)

        assert found == list(enumerate(map(str.encode, lines), 1))


@pytest.mark.parametrize("name", ["a.json", "a.jsonl", "a.csv", "a.tsv", "a.txt", None])
def test_damaged_input_has_one_outcome(name):
    for rng in map(random.Random, SEEDS):
        write, _ = rng.choice(list(JSON_LAYOUTS.values()))
        text = write([object_of(rng, 1) for _ in range(3)])
        start = rng.randrange(len(text))
        text = text[:start] + rng.choice([*SIGNS, "\r", "\x1a"]) + text[start + rng.choice([0, 1, 999]) :]

        assert read_in_pieces(rng, saved(rng, text), name)


def test_backslash_before_a_windows_line_end_leaves_a_whole_row_alone():
    found = read_in_pieces(random.Random(0), b"id,dir\r\n1,C:\\\r\nTotal 1\r\n", "a.csv")

    assert [text for _, text in found] == [b"id,dir", b"1,C:\\", b"Total 1"]


def test_lines_that_all_end_with_a_backslash_are_not_read_again_for_each_line():
    lines = [b"folder%d\\" % number for number in range(30_000)]  # quadratic time would exceed the timeout

    found = outcome([b"\n".join(lines)], "a.csv", ReadOptions(""))

    assert [text for _, text in found] == lines
