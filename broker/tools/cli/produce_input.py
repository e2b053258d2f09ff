"""What `millstream produce` adds to the shared reader: kcat's rules, and whole files."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cache, partial

from millstream.broker.client.line_files import Chunk
from millstream.broker.client.producer import InvalidRecord
from millstream.broker.extensions.schemas.record_lines import (
    Encoders,
    InputFormat,
    InputRecord,
    LineParser,
    line_parser,
    separator_forms,
)
from millstream.broker.tools.cli.output import warn


def input_parser(
    kind: InputFormat,
    encoders: Encoders,
    *,
    typed_separator: str | None,
    key: str | None,
    tombstones: bool,
    like_kcat: bool,
) -> LineParser:
    warn_once = cache(warn)
    parser = partial(line_parser, kind, tombstones=tombstones, encoders=encoders, key=key, warn=warn_once)
    parse = parser(key_separator=typed_separator)
    if kind is InputFormat.JSON or not like_kcat:
        return parse
    parse_value = parser(key_separator=None)
    typed, meant = separator_forms(typed_separator or "")

    def parse_line(line: bytes) -> InputRecord | None:
        if not line and not (tombstones and key is not None):
            warn_once("-P skips empty lines, as kcat does. `millstream produce` writes them")
            return None
        record = parse(line) if meant in line or typed in line else parse_value(line)
        return record._replace(key=None) if record and tombstones and record.key == b"" else record

    return parse_line


def whole_files(files: Sequence[str], bytes_max: int) -> Iterator[Chunk]:
    """Each file as if it were one line. Raises InvalidRecord or OSError."""
    for name in files:
        with open(name, "rb") as file:
            content = file.read(bytes_max + 1)
        if len(content) > bytes_max:
            raise InvalidRecord(f"{name} is longer than {bytes_max} bytes")
        yield [content], len(content)
