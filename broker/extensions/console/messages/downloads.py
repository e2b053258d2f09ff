"""The messages of a page as a file: JSON lines, or CSV for a spreadsheet.

The JSON lines are those of `millstream consume --json`, so `millstream produce` and the console can import them.
Cells of CSV are guarded against formulas. JSON lines have the unchanged text.
"""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Callable, Sequence

from millstream.broker.client.record_objects import Decoded, record_line
from millstream.broker.client.spreadsheets import harmless
from millstream.broker.extensions.console.messages.contents import Content, Format
from millstream.broker.extensions.console.messages.messages import CompleteMessage, Message
from millstream.broker.extensions.console.rendering.times import time_text
from millstream.broker.extensions.schemas.values.record_lines import CSV_COLUMNS
from millstream.broker.text import plain_text

# Excel reads a CSV file as UTF-8 only if it begins with this mark.
BYTE_ORDER_MARK = "\ufeff"
_LINE_BREAK = re.compile(r"[\r\n][ \t\r\n]*")
_DOCUMENTS = (Format.JSON, Format.AVRO, Format.PROTOBUF)


def json_lines(topic: str, messages: Sequence[Message]) -> bytes:
    """The messages as JSON lines. They are in offset order, so that an import keeps the last value of each key."""
    ordered = sorted(messages, key=lambda each: (each.partition, each.offset))
    # If a header name is not UTF-8, its invalid bytes are surrogates here, which UTF-8 cannot encode.
    # "backslashreplace" writes them as an escape like \udc80, which is valid JSON.
    return "".join([_json_line(topic, each) for each in ordered]).encode("utf-8", "backslashreplace")


def _json_line(topic: str, message: Message) -> str:
    assert isinstance(message, CompleteMessage)
    decoded = {
        side: Decoded(content.schema, content.text)
        for side, content in (("key", message.key), ("value", message.value))
        if content.schema is not None and content.text is not None
    }
    return record_line(topic, message.partition, message.record, lambda _topic, _record, side: decoded.get(side)) + "\n"


def _one_line(document: str) -> str:
    """JSON in one line. Strings in JSON have no line breaks, so all line breaks are only indentation."""
    return _LINE_BREAK.sub(" ", document)


def spreadsheet(topic: str, messages: Sequence[Message]) -> bytes:
    text = io.StringIO(newline="")
    writer = csv.writer(text, quoting=csv.QUOTE_ALL)
    writer.writerow(CSV_COLUMNS)
    for each in messages:
        headers = "\n".join([f"{plain_text(name)}: {content.text or ''}" for name, content in each.headers])
        time = time_text(each.timestamp_ms)
        writer.writerow([each.partition, each.offset, time, _cell(each.key), _cell(each.value), harmless(headers)])
    return (BYTE_ORDER_MARK + text.getvalue()).encode("utf-8", "replace")


def _cell(content: Content) -> str:
    text = content.text or ""
    return harmless(_one_line(text) if content.format in _DOCUMENTS else text)


# By the value of the parameter `type`: the writer, the media type and the end of the file's name.
FILES: dict[str, tuple[Callable[[str, Sequence[Message]], bytes], str, str]] = {
    "json": (json_lines, "application/x-ndjson", "jsonl"),
    "csv": (spreadsheet, "text/csv; charset=utf-8", "csv"),
}
