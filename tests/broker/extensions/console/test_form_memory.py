"""A form with a whole file needs memory in proportion to the file, whatever its letters and lines are."""

import tracemalloc
from urllib.parse import urlencode

import pytest

from millstream.broker.extensions.console.console import _form
from millstream.broker.extensions.console.known_fields import FormRules
from millstream.broker.extensions.console.messages.line_sending import _records
from millstream.broker.record_files.lines import ReadOptions
from millstream.broker.record_files.parsing import NO_SCHEMAS
from millstream.broker.record_files.readers import lines_of


def with_peak_bytes(work):
    tracemalloc.start()
    try:
        return work(), tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("first", ["", "a", "a+"])
def test_form_is_decoded_in_parts(first):
    fields = {"lines": first + "Заказ" * 3000, "empty": "", "a&b": "c=d e"}
    body = urlencode(fields).encode()

    form, peak_bytes = with_peak_bytes(lambda: _form(body, FormRules(None, list(fields)), "strict"))

    assert form == fields
    assert peak_bytes < 15 * len(body)


@pytest.mark.exhaustive
def test_short_lines_are_not_kept_as_objects():
    text = b"7\n" * 30_000
    form = {"as_written": "true"}

    (records, _), peak_bytes = with_peak_bytes(lambda: _records(text, form, NO_SCHEMAS, 1, print))

    assert [(row.number, row.value) for block in records for row in block.rows()] == [
        (each + 1, b"7") for each in range(30_000)
    ]
    assert peak_bytes < 30 * len(text)


@pytest.mark.exhaustive
def test_short_lines_are_checked_in_small_blocks():
    text = b"ab\n" * 90_000
    layout = ReadOptions("")

    count, peak_bytes = with_peak_bytes(lambda: sum(len(each.texts) for each in lines_of(text, "lines.txt", layout)))

    assert count == 90_000
    assert peak_bytes < 10 * len(text)
