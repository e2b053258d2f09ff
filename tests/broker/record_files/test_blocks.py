"""What happens to a line does not depend on the block that it is in."""

import os
import sys

import pytest
from support.record_lines import block_of, line_parser

from millstream.broker.record_files.formats import InputFormat
from millstream.broker.record_files.lines import InvalidLine, ReadOptions
from millstream.broker.record_files.parsing import NO_SCHEMAS, Reporter, parsed
from millstream.broker.record_files.readers import CHUNK_BYTES, lines_of, read_lines
from millstream.broker.record_files.value_lines import ValueRules

ROW = b'1,"tea"\n'


def test_carriage_return_is_removed_when_a_block_ends_after_it():
    first = b"a" * (CHUNK_BYTES - 1)

    assert [text for each in lines_of(first + b"\r\nb\n", "", None) for text in each.texts] == [first, b"b"]


@pytest.mark.parametrize("separator", [",", ":", " ", "\t"])
@pytest.mark.parametrize(
    "key", ['{"order": {"id": 7}, "shop": "}"}', '[1, {"a": 2}]', '"a, b: c"', "[a]", "{id}", '"é"x']
)
def test_key_that_begins_as_json_is_whole(key, separator):
    line = f'{key}{separator}{{"total": 5, "paid": true}}'.encode()

    assert line_parser("value", key_separator=separator)(line)[:2] == (key.encode(), b'{"total": 5, "paid": true}')


def test_first_invalid_line_is_named_after_the_lines_before_it():
    """The parser looks for cut keys before it looks for missing separators."""
    parse = InputFormat.VALUE.parser(Reporter(), NO_SCHEMAS, ValueRules(":"))
    parts = parsed(block_of(b"a:1", b"", b"none", b"{cut:2"), parse)

    lines, records = next(parts)

    assert (lines.last_number, list(records.keys), list(records.values)) == (2, [b"a"], [b"1"])
    with pytest.raises(InvalidLine, match="no key separator") as refusal:
        next(parts)
    assert refusal.value.number == 3


@pytest.mark.parametrize(
    ("first", "second", "texts"),
    [
        (b"one\ntw", b"o\nthree", [b"one", b"two", b"three"]),
        (b"{}\n[", b"]\n{", [b"{}", b"[]", b"{"]),
        (b'{\n "a": 1\n}\n{', b"\n}\n[]", [b'{"a": 1}', b"{}", b"[]"]),
    ],
)
def test_records_of_a_pipe_are_yielded_before_the_reader_waits(monkeypatch, first, second, texts):
    read_end, write_end = os.pipe()
    parts, events = [second, None], []

    def write_more():
        events.append("wait")
        os.close(write_end) if (part := parts.pop(0)) is None else os.write(write_end, part)

    with open(read_end) as pipe:
        monkeypatch.setattr(sys, "stdin", pipe)
        os.write(write_end, first)
        for lines in read_lines(None, ReadOptions(""), before_wait=write_more):
            events += lines.texts

    assert events == [texts[0], "wait", texts[1], "wait", texts[2]]


def test_reader_never_waits_for_a_regular_file(tmp_path):
    (tmp_path / "rows").write_bytes(ROW * CHUNK_BYTES)

    blocks = read_lines(str(tmp_path / "rows"), None, before_wait=pytest.fail)

    assert sum(len(each.texts) for each in blocks) == CHUNK_BYTES
