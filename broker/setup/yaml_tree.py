"""A YAML file as a tree of texts, lists and mappings with their line numbers.

The tree is built from the parser's events, so YAML guesses no types: `no`, `010`, `1e3` and `12:30` stay as they are
written. Anchors, aliases and `<<` work as in compose files. Errors never quote a value, which may be a password.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

from millstream.broker.setup.description import AS_WRITTEN, Place, SetupError, suggestion
from millstream.broker.text.files import TextFileError, read_text_file

CHARACTERS_MAX = 16 * 1024 * 1024
DEPTH_MAX = 16
# The size limit of the tree with all aliases expanded. Each value counts as its characters plus `VALUE_SIZE`.
EXPANDED_SIZE_MAX = 4 * CHARACTERS_MAX
VALUE_SIZE = 16

_MERGE = "<<"
_NULLS = ("", "~", "null", "Null", "NULL")
_TEXT_TAG = "tag:yaml.org,2002:str"
_LINE_BREAK = re.compile(r"\r\n|\r|\n")
_CONTROL_CHARACTER = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\ufffe\uffff]")
# Finds a Unicode space, as pasted from web pages, where it breaks YAML: in the indentation, or after a dash or a key.
_OTHER_SPACE = re.compile(r"(?:- *)?(?:[\w.][\w.-]*+: *)?([\xa0\u2000-\u200b\u202f\u3000\ufeff])")
# Finds escapes of surrogates or numbers above U+10FFFF in quoted text, which PyYAML's pure Python parser does not
# refuse.
_NO_CHARACTER = re.compile(r'"[^"]*?(?<!\\)(?:\\\\)*\\(?:(?:u|U0000)[dD][89a-fA-F]|U(?!000|0010)[0-9a-fA-F]{8})')
_TOO_DEEP = f"the file is nested more than {DEPTH_MAX} levels deep"
_QUOTE_IT = "put the value in quotation marks"


@dataclass(frozen=True, slots=True)
class Node:
    """One value of a YAML file: a text, a list, a mapping, or None for an empty value.

    For an entry of a mapping, `name` is its key and `place` is the key's line. The methods raise SetupError if the
    value does not have the form that they expect.

    `style` is the quotation mark of a text, AS_WRITTEN, or empty. `key_style` is that of its key."""

    place: Place
    name: str
    value: str | list[Node] | dict[str, Node] | None
    size: int = VALUE_SIZE
    style: str = ""
    key_style: str = ""

    def key(self) -> Node:
        """The key of this entry, as a text."""
        return Node(self.place, self.name, self.name, style=self.key_style)

    def mistake(self, sentence: str) -> SetupError:
        return SetupError(self.place, sentence)

    def text(self) -> str:
        if self.value is None:
            raise self.mistake(f"{self.name} has no value")
        if not isinstance(self.value, str):
            raise self.mistake(f"{self.name} must be one value; if it begins with [ or {{, {_QUOTE_IT}")
        return self.value

    def word(self, known: Collection[str]) -> str:
        """One of `known`. Capitals, `-` and `_` make no difference."""
        text = self.text()
        for each in known:
            if _letters(each) == _letters(text):
                return each
        raise self.mistake(f"{text} is not valid for {self.name}{_hint(text, known)}")

    def one_or_more(self) -> list[Node]:
        """The items of a list. A single value counts as a list of one."""
        items = self.value if isinstance(self.value, list) else [self]
        if not items:
            raise self.mistake(f"{self.name} is empty")
        return items

    def items(self) -> list[Node]:
        if not isinstance(self.value, list | None):
            raise self.mistake(f"{self.name} must be a list: begin each entry with `- `")
        return self.value or []

    def entries(self) -> Mapping[str, Node]:
        if isinstance(self.value, list):
            raise self.mistake(f"{self.name} must have lines of the form `name: value`, without `- ` before them")
        if isinstance(self.value, str):
            raise self.mistake(f"{self.name} must have lines of the form `name: value`, with a space after the colon")
        return self.value or {}

    def fields(self, known: Collection[str], other_names: Mapping[str, str] | None = None) -> Mapping[str, Node]:
        """The entries of a mapping. Raises SetupError for a key that is not in `known`.

        `other_names` maps the keys that other tools use to ours, for a "did you mean" hint."""
        for key, node in self.entries().items():
            if key not in known:
                right = (other_names or {}).get(_letters(key))
                hint = f"; did you mean {right}?" if right in known else _hint(key, known)
                raise node.mistake(f"{key} is not a key of {self.name}{hint}")
        return self.entries()


def _letters(word: str) -> str:
    return re.sub(r"[-_.]", "", word).lower()


def _hint(word: str, known: Collection[str]) -> str:
    return suggestion(word, known) or f"; use {', '.join(known)}"


def read_tree(path: str) -> Node:
    """Read a YAML file. Raises SetupError."""
    return parse_tree(_read_text(path), path)


def parse_tree(text: str, path: str) -> Node:
    """Parse the text of the file `path`. Raises SetupError."""
    import yaml  # Imported late: KAFKA_CREATE_TOPICS does not need it.

    lines = _checked_lines(text, path)
    # libyaml is faster, but PyYAML can be installed without it.
    loader = getattr(yaml, "CBaseLoader", yaml.BaseLoader)
    try:
        return _Builder(path, yaml.parse("\n".join(lines), Loader=loader)).document()
    except yaml.MarkedYAMLError as error:
        raise _syntax_error(path, lines, error) from None


def _read_text(path: str) -> str:
    try:
        return read_text_file(path).removesuffix("\x1a")  # old Windows tools end a file with Ctrl-Z
    except OSError as error:
        # Name this case, because Docker creates a directory when the file that it should mount is missing.
        reason = "it is a directory" if os.path.isdir(path) else error.strerror
        raise SetupError(Place(path), f"cannot read the set-up file: {reason}") from None
    except TextFileError as error:
        raise SetupError(Place(path), f"the file {error}") from None


def _checked_lines(text: str, path: str) -> list[str]:
    if len(text) > CHARACTERS_MAX:
        raise SetupError(Place(path), f"the file has more than {CHARACTERS_MAX:,} characters")
    lines = [line.rstrip(" \t") for line in _LINE_BREAK.split(text)]
    for number, line in enumerate(lines, 1):
        if _CONTROL_CHARACTER.search(line):
            raise SetupError(Place(path, number), "the line has a control character: save the file as UTF-8 text")
        if found := _OTHER_SPACE.match(line.lstrip(" ")):
            raise SetupError(Place(path, number), f"the line has the space U+{ord(found[1]):04X}: use plain spaces")
        if _NO_CHARACTER.search(line):
            raise SetupError(Place(path, number), "an escape in this line is not a character of Unicode")
    return lines


def _syntax_error(path: str, lines: list[str], error: Any) -> SetupError:
    # The parser notices an unclosed quote or bracket only at a later line. Report the line where it was opened.
    is_unclosed = re.search("quoted scalar|flow|simple key", error.context or "") and error.context_mark
    index = min((error.context_mark if is_unclosed else error.problem_mark).line, len(lines) - 1)
    place = Place(path, index + 1)
    if "nesting" in error.problem:
        return SetupError(place, _TOO_DEEP)
    if lines[index].lstrip(" ").startswith("\t"):
        return SetupError(place, "the line is indented with a tab: YAML needs spaces")
    if lines[index].startswith("```"):
        return SetupError(place, "this line belongs to Markdown: remove it")
    # Remove the characters that PyYAML quotes in its message, because they could be part of a password.
    problem = re.sub(r",? but (found|got) .*| '.+' (?=that)|(?<=character) '.+'", " ", error.problem).strip()
    if "${" in lines[index]:
        advice = "between brackets, put ${NAME} in quotation marks"
    elif re.search("alias|anchor|tag|next token", error.context or ""):
        advice = f"if a value begins with one of * & ! % @ `, {_QUOTE_IT}"
    elif "escape" in problem or "hex" in problem:
        advice = "put a value with backslashes in single quotation marks"
    elif is_unclosed:
        advice = "check the colons, brackets and quotation marks"
    else:
        advice = "check the indentation, and the colons of this line and the one before"
    return SetupError(place, f"this is not valid YAML ({problem}): {advice}")


class _Builder:
    """Builds the tree from the events of PyYAML's parser."""

    def __init__(self, path: str, events: Iterator[Any]) -> None:
        self._path = path
        self._events = events
        self._anchors: dict[str, Node] = {}
        self._size = 0

    def document(self) -> Node:
        found: Node | None = None
        for event in self._events:
            if _kind(event) != "DocumentStart":
                continue
            node = self._node(next(self._events), "the set-up file", depth=0)
            if node.value is not None and found is not None:
                raise SetupError(self._place(event), "a second document begins here: remove the line with ---")
            found = found if node.value is None else node
        if found is None:
            raise SetupError(Place(self._path), "the set-up file is empty")
        return found

    def _node(self, event: Any, name: str, *, depth: int) -> Node:
        place, size_before = self._place(event), self._size
        if depth > DEPTH_MAX:
            raise SetupError(place, _TOO_DEEP)
        if _kind(event) == "Alias":
            return self._alias(event, name)
        if event.tag == AS_WRITTEN and _kind(event) != "Scalar":
            raise SetupError(place, f"{AS_WRITTEN} belongs before a single name or value")
        if event.tag not in (None, _TEXT_TAG, AS_WRITTEN):
            raise SetupError(place, f"tags are not supported: if the value begins with !, {_QUOTE_IT}")
        value: str | list[Node] | dict[str, Node] | None
        if _kind(event) == "Scalar":
            value = None if event.value in _NULLS and not event.style and not event.tag else event.value
            self._size += len(event.value)
        elif _kind(event) == "SequenceStart":
            value = [self._node(each, name, depth=depth + 1) for each in self._until("SequenceEnd")]
        else:
            value = self._mapping(name, depth + 1)
        self._grow(VALUE_SIZE, place)
        node = Node(place, name, value, self._size - size_before, _style(event))
        if event.anchor:
            self._anchors[event.anchor] = node
        return node

    def _alias(self, event: Any, name: str) -> Node:
        place = self._place(event)
        if event.anchor not in self._anchors:
            raise SetupError(place, f"this alias has no anchor before it: if the value begins with *, {_QUOTE_IT}")
        node = self._anchors[event.anchor]
        self._grow(node.size, place)
        return replace(node, place=place, name=name)

    def _mapping(self, name: str, depth: int) -> dict[str, Node]:
        entries: dict[str, Node] = {}
        for event in self._until("MappingEnd"):
            place, key = self._place(event), self._key(event, name)
            if key in entries:
                shown = "this key" if name == "password" else key
                raise SetupError(place, f"{shown} is given twice, also in line {entries[key].place.line}")
            style = self._anchors[event.anchor].style if _kind(event) == "Alias" else _style(event)
            entries[key] = replace(self._node(next(self._events), key, depth=depth), place=place, key_style=style)
        if _MERGE in entries:
            for merged in entries.pop(_MERGE).one_or_more():
                entries |= {key: node for key, node in merged.entries().items() if key not in entries}
        return entries

    def _key(self, event: Any, name: str) -> str:
        place = self._place(event)
        key = self._alias(event, name).value if _kind(event) == "Alias" else getattr(event, "value", None)
        if not isinstance(key, str) or not key:
            raise SetupError(place, "a name must be a text: if it begins with one of * [ { :, quote it")
        if _kind(event) == "Scalar":
            self._grow(len(key), place)
            if event.anchor:
                self._anchors[event.anchor] = Node(place, name, key, VALUE_SIZE + len(key), _style(event))
        return key

    def _until(self, end: str) -> Iterator[Any]:
        while _kind(event := next(self._events)) != end:
            yield event

    def _grow(self, size: int, place: Place) -> None:
        self._size += size
        if self._size > EXPANDED_SIZE_MAX:
            raise SetupError(place, f"with its aliases, the file would be larger than {EXPANDED_SIZE_MAX >> 20} MiB")

    def _place(self, event: Any) -> Place:
        return Place(self._path, event.start_mark.line + 1)


def _kind(event: Any) -> str:
    return type(event).__name__.removesuffix("Event")


def _style(event: Any) -> str:
    if event.tag == AS_WRITTEN:
        return AS_WRITTEN
    style: str = getattr(event, "style", "")
    return style if style in ("'", '"') else ""
