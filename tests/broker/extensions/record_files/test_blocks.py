"""What happens to a line does not depend on the block that it is in."""

import os
import sys

import pytest
from support.record_lines import block_of

from millstream.broker.extensions.record_files.formats import InputFormat
from millstream.broker.extensions.record_files.line_checks import InvalidLine, LineChecks
from millstream.broker.extensions.record_files.lines import BLOCK_LINES_MAX, CHUNK_BYTES, lines_of, read_lines
from millstream.broker.extensions.record_files.parsing import NO_SCHEMAS, Reporter, parsed
from millstream.broker.extensions.record_files.value_lines import ValueRules

ORDER, ROW = b'{"id": {"n": 1}}\n', b'1,"tea"\n'
MANY = 3 * BLOCK_LINES_MAX


def outcome(content, name):
    """The lines that are not like the first one, and the warnings; or else the refusal."""
    warnings = []
    try:
        blocks = list(lines_of(content, name, LineChecks("", warnings.append)))
    except InvalidLine as error:
        return f"{error.number}: {error}"
    texts = {number: text for each in blocks for number, text in zip(each.numbers, each.texts, strict=True)}
    return f"{[text for text in texts.values() if text != texts[1]]} {warnings}"


@pytest.mark.parametrize(
    ("name", "usual", "unusual", "expected"),
    [
        ("a.txt", ORDER, b" \n", f"[] ['a.txt, line {MANY + 1}: skipped 1 blank line"),
        ("a.txt", ORDER, b"\xef\xbb\xbf{}\n", "[b'{}'] []"),
        ("a.txt", ORDER, b'{\n "a": 1\n}\n', f"line {MANY + 1}: the indented JSON became"),
        ("a.txt", ORDER, b'x,"open\n', f"line {MANY + 1}: a quotation mark has no partner"),
        ("a.json", ORDER, b'{"a": {"b": 1}\n', f"{MANY + 1}: the JSON does not end in this line"),
        ("a.json", ORDER, b'["]", {}\n', f"{MANY + 1}: the JSON does not end in this line"),
        ("a.json", ORDER, b'{"a": "{"}\n', """[b'{"a": "{"}'] []"""),
        ("a.txt", ROW, b"\n", "[b''] []"),
        ("a.txt", ROW, b'x = {\n "a": 1\n}\n', f"{MANY + 1}: each line of the indented JSON would be a record"),
        ("a.csv", ROW, b'2,"a\nb"\n', f"""[b'2,"a\\nb"'] ['a.csv, line {MANY + 1}: a quoted cell has a line break"""),
    ],
)
def test_unusual_line_is_found_after_many_usual_ones(name, usual, unusual, expected):
    assert expected in outcome(usual * MANY + unusual + usual * 9, name)


def test_carriage_return_is_removed_when_a_block_ends_after_it():
    first = b"a" * (CHUNK_BYTES - 1)

    assert [text for each in lines_of(first + b"\r\nb\n", "", None) for text in each.texts] == [first, b"b"]


def test_first_invalid_line_is_named_after_the_lines_before_it():
    """The parser looks for cut keys before it looks for missing separators."""
    parse = InputFormat.VALUE.parser(Reporter(), NO_SCHEMAS, ValueRules(":"))
    parts = parsed(block_of(b"a:1", b"", b"none", b'{"cut":2'), parse)

    lines, records = next(parts)

    assert (lines.last_number, list(records.keys), list(records.values)) == (2, [b"a"], [b"1"])
    with pytest.raises(InvalidLine, match="no key separator") as refusal:
        next(parts)
    assert refusal.value.number == 3


def test_lines_of_a_pipe_are_yielded_before_the_reader_waits(monkeypatch):
    read_end, write_end = os.pipe()
    parts, events = [b"o\nthree", None], []

    def write_more():
        events.append("wait")
        os.close(write_end) if (part := parts.pop(0)) is None else os.write(write_end, part)

    with open(read_end) as pipe:
        monkeypatch.setattr(sys, "stdin", pipe)
        os.write(write_end, b"one\ntw")
        for lines in read_lines(None, None, before_wait=write_more):
            events += lines.texts

    assert events == [b"one", "wait", b"two", "wait", b"three"]


def test_reader_never_waits_for_a_regular_file(tmp_path):
    (tmp_path / "rows").write_bytes(ROW * CHUNK_BYTES)

    blocks = read_lines(str(tmp_path / "rows"), None, before_wait=pytest.fail)

    assert sum(len(each.texts) for each in blocks) == CHUNK_BYTES
