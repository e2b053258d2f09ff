"""Files in which lines are not records: values of JSON that take several lines, and blank lines around them."""

from __future__ import annotations

import codecs
import json
import re
from collections.abc import Iterator, Sequence
from itertools import chain, islice, repeat
from operator import itemgetter

from millstream.broker.client.errors import InvalidRecord
from millstream.broker.extensions.record_files.line_checks import ONE_LINE_EACH, Chunk, LineChecks
from millstream.broker.text.printing import count_text

# More blank lines in a row than these are not an editor's leftovers.
BLANK_END_LINES_MAX = 100_000
# If so many lines continue one value of JSON, the file is not a list of lines of which the first is broken.
JSON_LINES_MIN = 4
# Indented JSON is checked as a whole before its first record, so it must fit into memory.
INDENTED_BYTES_MAX = 32 * 1024 * 1024
INDENTED_CHUNK_LINES = 10_000
UNFINISHED = "the JSON does not end in this line. `jq -c .` joins such lines"
_LIST_OF_OBJECTS = re.compile(rb"\s*\[\s*\{.*\}\s*,\s*\{")
# Database viewers and shells write comments around the documents that they export.
_COMMENTS = (b"//", b"/*", b"#", b"--")
_BEFORE_VALUE = re.compile(r"[ \t\r\n,\x1a]*+(?=.)")
# A line break after the start of an object, or of a list of objects.
_JSON_FRAGMENT = re.compile(rb'\n(?:(?<=\{\n)[ \t]*+"[^"\n]++" *:|(?<=\[\n)[ \t]*+\{ *["\n])')
_JSON_SUFFIXES = (".json", ".jsonl", ".ndjson")
_CLOSING_BRACKETS = {b"{": b"}", b"[": b"]"}
_JSON_STRING = re.compile(rb'"(?:[^"\\]++|\\.)*+"?')
_INDENTATION = re.compile(r"[\r\n][ \t\r\n]*")
# Logs begin their lines with a time or a process id in brackets, which is a list of JSON, too.
_LOG_LINE = re.compile(rb"\[[ 0-9.]+\].")
# Old Windows tools end a file with Ctrl-Z.
_BLANK = b" \t\r\x1a"
_BLANK_OR_OPENING = frozenset(_BLANK + b"\v\f[{")
_ALL_BUT_BRACES = bytes(set(range(256)) - set(b"{}[\n"))


def records_of_file(chunks: Iterator[tuple[list[bytes], int]], file: str, checks: LineChecks) -> Iterator[Chunk]:
    """Skip blank lines, and join the lines of indented JSON."""
    keeps_blank = checks.keeps_blank
    chunks = _with_next_line(chunks)
    count = skipped = first_skipped = 0
    is_json: bool | None = None  # the first line that is neither blank nor a comment decides
    has_comment = False
    blanks: list[bytes] = []
    for lines, size in chunks:
        if is_json is not None and not blanks and _are_records(lines, is_json=is_json):
            count += len(lines)
            yield lines, size
            continue
        found: list[bytes | None] = []
        for index, line in enumerate(lines):
            text = line.strip(_BLANK)
            if not text and not keeps_blank and len(blanks) < BLANK_END_LINES_MAX:
                blanks.append(line)
                continue
            may_continue = is_json is None or (is_json and text in (b"[", b"{"))
            if is_json is None and text.startswith(_COMMENTS):
                has_comment = True
            elif is_json is None:
                is_json = json_line_count([line]) == 1 and not _LOG_LINE.match(text)
            is_list = may_continue and checks.needs_objects and json_line_count([line]) == 1 and text.startswith(b"[")
            if is_list or (may_continue and checks.joins_json and json_line_count(lines[index:]) > 1):
                if not has_comment:
                    yield [*found, *[None] * len(blanks)], size
                    yield from _indented_json(chain([(lines[index:], 0)], chunks), file, count + index, checks)
                    return
                checks.doubt(count + index + 1, f"remove the comments, or else {ONE_LINE_EACH}")
            if blanks:
                found += [None] * len(blanks) if is_json else blanks
                if is_json:
                    skipped += len(blanks)
                    first_skipped = first_skipped or count + index - len(blanks) + 1
                blanks = []
            # Concatenated files can have a byte order mark in any line.
            found.append(line.removeprefix(codecs.BOM_UTF8) if is_json else line)
        count += len(lines)
        yield found, size
    if skipped or blanks:
        place = f"{file}, line {first_skipped or count - len(blanks) + 1}"
        checks.warn(checks.with_escape(f"{place}: skipped {count_text(skipped + len(blanks), 'blank line')}"))


def _are_records(lines: list[bytes], *, is_json: bool) -> bool:
    """A quick check whether each of these lines is a record as it is. False proves nothing."""
    if not is_json:
        return bool(lines and lines[-1].strip(_BLANK))
    return _BLANK_OR_OPENING.isdisjoint(_last_bytes(lines)) and max(lines, default=b"") < codecs.BOM_UTF8


def _last_bytes(lines: Sequence[bytes | None]) -> set[int]:
    """The bytes with which the lines end. An empty line counts as a space."""
    ends = set(map(itemgetter(-1), filter(None, lines)))
    return ends if all(lines) else ends | {_BLANK[0]}


def _with_next_line(chunks: Iterator[tuple[list[bytes], int]]) -> Iterator[tuple[list[bytes], int]]:
    """Move the last line of a chunk to the next one, if only the line after it can show that its JSON continues."""
    held: list[bytes] = []
    for lines, size in chunks:
        last = lines[-1].strip()
        is_open = not held and last.startswith((b"[", b"{")) and last.endswith((b",", b"[", b"{"))
        yield lines[:-1] if is_open else held + lines, size
        held = lines[-1:] if is_open else []
    if held:
        yield held, 0


def refusing_indented_start(chunks: Iterator[tuple[list[bytes], int]], checks: LineChecks) -> Iterator[Chunk]:
    """Later lines are not checked: a log that is followed can have anything in it, and must not stop."""
    for lines, size in islice(chunks, 1):
        if checks.joins_json and json_line_count(lines) > 1:
            checks.doubt(1, f"the JSON takes several lines, but {ONE_LINE_EACH}")
        yield lines, size
    yield from chunks


def refusing_list(chunks: Iterator[Chunk], checks: LineChecks) -> Iterator[Chunk]:
    """Pass the chunks on, unless their only record is a list of objects. With indentation, it would be its items."""
    held: list[Chunk] = []
    records: list[tuple[int, bytes]] = []
    count = 0
    for lines, size in chunks:
        records += islice(((number, line) for number, line in enumerate(lines, count + 1) if line), 2)
        count += len(lines)
        if not records:
            yield lines, size
            continue
        held.append((lines, size))
        if len(records) > 1 or not _LIST_OF_OBJECTS.match(records[0][1]):
            break
    else:
        if records:
            checks.doubt(records[0][0], f"the whole list would be one record, but {ONE_LINE_EACH}")
    yield from chain(held, chunks)


def refusing_fragments(chunks: Iterator[Chunk], file: str, checks: LineChecks) -> Iterator[Chunk]:
    """Pass the chunks on, up to one in which the lines of a value of JSON would become separate records."""
    count, last = 0, b""
    is_json = file.lower().endswith(_JSON_SUFFIXES) and not checks.is_decoded
    for lines, size in chunks:
        ends = _last_bytes(lines)
        may_open = last in (b"[", b"{") or not ends.isdisjoint(b"[{")
        text = b"\n".join([last, *[line or b"" for line in lines]]) if may_open else b""
        if found := _JSON_FRAGMENT.search(text):
            reason = "each line of the indented JSON would be a record. To keep it whole, remove the text around it"
            checks.doubt(count + text.count(b"\n", 0, found.start()), reason)
        elif is_json and (first := _first_unfinished(lines, ends)):
            checks.doubt(count + lines.index(first) + 1, UNFINISHED)
        yield lines, size
        if lines:
            count, last = count + len(lines), (lines[-1] or b"")[-1:].strip()


def _first_unfinished(lines: Sequence[bytes | None], last_bytes: set[int]) -> bytes | None:
    if last_bytes == set(b"}"):
        outlines = set(b"\n".join(filter(None, lines)).translate(None, _ALL_BUT_BRACES).split(b"\n"))
        if all(each.startswith(b"{") and each.count(b"{") == each.count(b"}") for each in outlines):
            return None
    return next(filter(is_unfinished_json, lines), None)


def is_unfinished_json(line: bytes | None) -> bool:
    """Whether the line begins an object or a list, and leaves it open. A bracket alone need not be JSON."""
    text = (line or b"").strip()
    opening = text[:1]
    closing = _CLOSING_BRACKETS.get(opening)
    if closing is None or text == opening or (text.endswith(closing) and text.count(opening) == text.count(closing)):
        return False
    outside = _JSON_STRING.sub(b"", text)
    return outside.count(opening) > outside.count(closing)


def json_line_count(lines: list[bytes]) -> int:
    """The number of lines of the JSON object or list at the start of `lines`. 0 if they begin with neither."""
    if not lines[0].lstrip().startswith((b"[", b"{")):
        return 0
    text = b"\n".join(lines).decode(errors="replace").strip()
    try:
        return text.count("\n", 0, json.JSONDecoder(object_pairs_hook=len).raw_decode(text)[1]) + 1
    except json.JSONDecodeError as error:
        # The value may end in the next chunk, or have comments or a comma too many.
        is_indented = re.match(r"[\[{]+\s*\n[ \t]", text) is not None
        is_cut = "\n" in text and error.pos == len(text) and lines[0].rstrip().endswith((b",", b"[", b"{"))
        return len(lines) + 1 if is_indented or is_cut or error.lineno >= JSON_LINES_MIN else 0
    except (ValueError, RecursionError):  # too many digits or levels for Python
        return 0


def _indented_json(
    chunks: Iterator[tuple[list[bytes], int]], file: str, lines_before: int, checks: LineChecks
) -> Iterator[Chunk]:
    """The rest of a file as values of JSON. Raises InvalidRecord before the first if one of them is invalid."""
    parts, length, size = [], 0, 0
    for lines, read_bytes in chunks:
        # Latin-1 keeps all bytes, whatever their encoding.
        parts.append(b"".join([line.removeprefix(codecs.BOM_UTF8) + b"\n" for line in lines]).decode("latin-1"))
        length, size = length + len(parts[-1]), size + read_bytes
        if length > INDENTED_BYTES_MAX:
            raise InvalidRecord(checks.with_escape(f"above {INDENTED_BYTES_MAX >> 20} MiB, {ONE_LINE_EACH}"))
    text = "".join(parts)
    parts.clear()
    try:
        count = sum(1 for _ in _record_spans(text, checks))
    except (json.JSONDecodeError, RecursionError) as error:
        line = lines_before + getattr(error, "lineno", 1)
        reason = f"each record needs a line of its own, or valid JSON, but that has a mistake in line {line}"
        raise InvalidRecord(checks.with_escape(reason)) from None
    if not checks.needs_objects:
        finding = f"the indented JSON became {count_text(count, 'record')}"
        checks.warn(checks.with_escape(f"{file}, line {lines_before + 1}: {finding}"))
    records = _unindented(text, checks)
    while some := list(islice(records, INDENTED_CHUNK_LINES)):
        yield some, 0
    yield [], size


def _unindented(text: str, checks: LineChecks) -> Iterator[bytes | None]:
    """Each value in the place of its first line. Only the indentation is removed, so numbers keep their digits.

    If values share a line, the later ones take the next places, so that `--skip-lines` can continue after any."""
    free_places = counted = 0
    for start, end in _record_spans(text, checks):
        free_places, counted = free_places + text.count("\n", counted, start), start
        yield from repeat(None, free_places)
        yield _INDENTATION.sub("", text[start:end]).encode("latin-1")
        free_places = min(free_places, 0) - 1


def _record_spans(text: str, checks: LineChecks) -> Iterator[tuple[int, int]]:
    """Where each value begins and ends. A list that takes several lines stands for its items.

    It is one value if the schema expects a list of its depth."""
    deeper_list = re.compile(r"\[\s*" * (1 if checks.needs_objects else checks.list_depth + 1))
    for start, end in _json_spans(text, 0, len(text)):
        is_list = deeper_list.match(text, start) and (checks.needs_objects or _INDENTATION.search(text, start, end))
        yield from _json_spans(text, start + 1, end - 1) if is_list else [(start, end)]


def _json_spans(text: str, position: int, end: int) -> Iterator[tuple[int, int]]:
    # Only the positions matter, so objects and numbers are not built.
    decoder = json.JSONDecoder(parse_int=len, parse_float=len, object_pairs_hook=len)
    while gap := _BEFORE_VALUE.match(text, position, end):
        position = decoder.raw_decode(text, gap.end())[1]
        yield gap.end(), position
