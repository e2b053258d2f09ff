"""Parses the text of a .proto file.

It accepts the syntax of protoc and that of Square's Wire, the parser in Confluent's registry. Like Wire, it checks
little besides the syntax. protoc itself cannot decide here: it refuses what Java's serializer writes for every map,
options whose definitions were not registered, and much else that registries store.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import lru_cache
from typing import Any

from millstream.broker.schemas.protobuf.tree import (
    FIELD_PARTS,
    NUMBER_MAX,
    SCALARS,
    Block,
    EnumValue,
    Field,
    Import,
    Member,
    Method,
    Option,
    Ranges,
    Word,
)

# How deeply messages, and the values of options, may be nested. Protobuf's libraries read no deeper descriptors.
NESTING_MAX = 100
# How many ranges one `extensions` statement with options may have. Each range gets a copy of the options.
RANGES_WITH_OPTIONS_MAX = 100
TEXT_IN_ERRORS_MAX = 100
WORDS_SHARED = 4096

_TOKEN = (
    r"""(?P<skipped>\s+|//[^\n%s]*|/\*.*?\*/)|"(?>(?:[^"\\]++|\\.)*)"|'(?>(?:[^'\\]++|\\.)*)'|(?P<open>/\*|["'])|"""
    r"""-?(?:\d++\.?\d*+|\.\d++)[eE]\+\d+|[\w.-]+|."""
)
_TOKENS = {line_end: re.compile(_TOKEN % line_end, re.DOTALL | re.ASCII) for line_end in "\n\r"}
_WORD = re.compile(r"[\w.-]", re.ASCII)
_ESCAPE = re.compile(
    rb"\\(?:([0-7]{1,3})|[xX]([0-9a-fA-F]{1,2})|U([0-9a-fA-F]{8})|(u[0-9a-fA-F]{4}(?:\\u[0-9a-fA-F]{4})*)|(.))",
    re.DOTALL,
)
_CONTROLS = dict(zip(b"abfnrtv", b"\a\b\f\n\r\t\v", strict=True))
_OCTAL = re.compile(r"-?0[0-7]+")
_LABELS = ("optional", "required", "repeated")
_KEY_TYPES = SCALARS - {"bytes", "double", "float"}
# The blocks that each kind of block can contain.
_BLOCKS = {"file": ("message", "enum", "extend", "service"), "message": ("message", "enum", "extend", "oneof")}
_VERSIONS = {"syntax": ("proto2", "proto3"), "edition": ("2023", "2024")}
_END = ""


def parse_proto(text: str) -> Block:
    """The syntax tree of a file. Raises ValueError with the line and the reason."""
    text = text.removeprefix("\ufeff")
    # As for protoc, a lone CR ends no comment in a file whose lines end with LF. Tools may add one LF at the end.
    file = _Parser(text, "\r" if "\r" in text.strip() and "\n" not in text.strip() else "\n").file()
    if not file.members and "\r" in text:
        with suppress(ValueError):  # with mixed line ends, a comment may have hidden all definitions
            return _Parser(text, "\r").file()
    return file


def integer(text: str) -> int:
    """The value of a decimal, hexadecimal or octal number. Raises ValueError."""
    return int(text, 16 if "x" in text.lower() else 8 if _OCTAL.fullmatch(text) else 10)


class _Parser:
    def __init__(self, text: str, line_end: str) -> None:
        self._line_end = line_end
        # Equal values share one object, because a list can have very many.
        self._new_word = lru_cache(WORDS_SHARED)(Word)
        self._text = text
        self._tokens = self._scan()
        # The next two tokens, each with its position in the text.
        self._token, self._position = next(self._tokens)
        self._following = next(self._tokens)
        self._syntax = ""
        self._package = ""

    def file(self) -> Block:
        if self._token in _VERSIONS:
            keyword = self._take()
            self._expect("=")
            self._syntax = self._string()
            if self._syntax not in _VERSIONS[keyword]:
                raise self._error(f"the {keyword} must be {' or '.join(_VERSIONS[keyword])}")
            self._expect(";")
        members = self._members("file", _END, 0)
        file = Block("file", self._package, members, self._syntax)
        for kinds in (("message", "enum"), ("service",)):
            for name, count in Counter(each.name for each in file.blocks(*kinds)).items():
                if count > 1:
                    raise ValueError(f"{name[:TEXT_IN_ERRORS_MAX]} is defined twice")
        return file

    # --- statements ------------------------------------------------------------------------------------------------

    def _members(self, kind: str, end: str, depth: int) -> tuple[Member, ...]:
        self._check_depth(depth)
        members = []
        while not self._skip(end):
            if not self._skip(";") and (member := self._statement(kind, depth)) is not None:
                members.append(member)
        return tuple(members)

    def _statement(self, kind: str, depth: int) -> Member | None:
        """The next statement in a block of this kind. None for one that has no place in the tree."""
        prefix = ""
        if self._token in ("export", "local") and self._following[0] in ("message", "enum") and self._syntax == "2024":
            prefix = self._take()
        if self._token in _BLOCKS.get(kind, ()):
            inner, name = self._take(), self._new_name(self._name)
            self._expect("{")
            return Block(inner, name, self._members(inner, "}", depth + 1), prefix)
        if self._skip("option"):
            option = self._option(depth)
            self._expect(";")
            return None if kind == "extend" else option
        if kind != "oneof" and (self._token == "reserved" or (kind, self._token) == ("message", "extensions")):
            ranges = self._ranges(depth)
            return ranges if kind in ("message", "enum") else None
        if kind in ("message", "oneof", "extend"):
            return self._field(kind, depth)
        if kind == "enum":
            value = EnumValue(*self._name_and_number(), self._options(depth))
            self._expect(";")
            return value
        if kind == "service" and self._skip("rpc"):
            return self._method(depth)
        if kind == "file" and self._skip("import"):
            modifier = self._take() if self._token in ("public", "weak", "option") else ""
            imported = Import(modifier, self._string() if self._is_at_string() else self._word())
            self._expect(";")
            return imported
        if kind == "file" and self._skip("package"):
            self._package = self._name()
            self._expect(";")
            return None
        raise self._unexpected("a definition")

    def _field(self, kind: str, depth: int) -> Field:
        label = self._take() if self._token in _LABELS and kind != "oneof" else ""
        key = ""
        if (self._token, self._following[0]) == ("map", "<"):
            if label:
                raise self._error(f"a map cannot be {label}")
            key, type_name = self._map_types(depth)
        elif not label and kind != "oneof" and self._syntax in ("", "proto2") and self._token != _END:
            raise self._unexpected('optional, required or repeated, or a file that begins with syntax = "proto3"')
        elif label == "required" and self._syntax == "proto3":
            raise self._error("a field cannot be required in proto3")
        else:
            type_name = self._name()
        name, number = self._name_and_number()
        options = tuple(sorted(self._options(depth), key=lambda each: FIELD_PARTS.get(each.path, 0)))
        if type_name == "group" and self._skip("{"):
            body = Block("message", name, self._members("message", "}", depth + 1))
            return Field(label, name, name, number, options, body=body)
        self._expect(";")
        return Field(label, type_name, name, number, options, key)

    def _map_types(self, depth: int) -> tuple[str, str]:
        """Wire allows a map as the value, although no descriptor can have one. It counts as an undefined type."""
        self._check_depth(depth)
        self._expect("map")
        self._expect("<")
        if self._token not in _KEY_TYPES:
            raise self._unexpected("an integer type, bool or string as the key of a map")
        key = self._take()
        self._expect(",")
        is_map = (self._token, self._following[0]) == ("map", "<")
        value = "map<{}, {}>".format(*self._map_types(depth + 1)) if is_map else self._name()
        self._expect(">")
        return key, value

    def _name_and_number(self) -> tuple[str, int]:
        if self._token[:1].isdigit():
            raise self._unexpected("a name")
        name = self._new_name(self._word)
        self._expect("=")
        return name, self._number()

    def _ranges(self, depth: int) -> Ranges:
        kind = self._take()
        values: list[int | tuple[int, int] | str | Word] = []
        while not values or self._skip(","):
            if kind == "reserved" and self._is_at_string():
                values.append(self._string())
            elif kind == "reserved" and self._syntax.isdigit() and self._token.isidentifier():
                values.append(Word(self._take()))
            else:
                first = self._number()
                last = None if not self._skip("to") else NUMBER_MAX if self._skip("max") else self._number()
                values.append(first if last is None else (first, min(last, NUMBER_MAX)))
        options = self._options(depth) if kind == "extensions" else ()
        if options and len(values) > RANGES_WITH_OPTIONS_MAX:
            raise self._error(f"at most {RANGES_WITH_OPTIONS_MAX} ranges can share their options")
        self._expect(";")
        return Ranges(kind, tuple(values), options)

    def _method(self, depth: int) -> Method:
        name = self._word()
        types, streams = [], []
        for is_response in (False, True):
            if is_response:
                self._expect("returns")
            self._expect("(")
            streams.append(self._following[0] != ")" and self._skip("stream"))
            types.append(self._name())
            self._expect(")")
        members: tuple[Member, ...] = ()
        if self._skip("{"):
            members = self._members("rpc", "}", depth + 1)
        else:
            self._expect(";")
        return Method(name, tuple(types), tuple(streams), tuple([each for each in members if isinstance(each, Option)]))

    # --- options ---------------------------------------------------------------------------------------------------

    def _options(self, depth: int) -> tuple[Option, ...]:
        """The options in brackets behind a field or an enum value."""
        if not self._skip("["):
            return ()
        options = [self._option(depth)]
        while self._skip(","):
            options.append(self._option(depth))
        self._expect("]")
        return tuple(options)

    def _option(self, depth: int) -> Option:
        path = self._option_path()
        self._expect("=")
        return Option(path, self._value(depth))

    def _option_path(self) -> tuple[str, ...]:
        path = [self._option_name()]
        while self._token.startswith("."):
            rest = self._take()
            path += [part for part in rest.split(".") if part]
            if rest.endswith("."):
                path.append(self._option_name())
        return tuple(path)

    def _option_name(self) -> str:
        for opening, closing in ("()", "[]"):
            if self._skip(opening):
                name = self._name()
                while self._skip("/"):  # the address of the type in an Any
                    name += f"/{self._word()}"
                self._expect(closing)
                return f"{opening}{name}{closing}"
        return self._word()

    def _value(self, depth: int) -> Any:
        self._check_depth(depth)
        if self._token in ("{", "<"):
            return self._message_value(depth)
        if self._skip("["):
            values = []
            while not self._skip("]"):
                values.append(self._value(depth + 1))
                if self._token != "]":
                    self._expect(",")
            return values
        return self._string() if self._is_at_string() else self._new_word(self._signed_word())

    def _message_value(self, depth: int) -> dict[str, Any]:
        """A message in Protobuf's text format. The values of a repeated key become a list."""
        closing = "}" if self._take() == "{" else ">"
        entries: dict[str, Any] = {}
        while not self._skip(closing):
            key, *inner = [part.strip("()") for part in self._option_path()]
            if self._token not in ("{", "<", "["):
                self._expect(":")
            else:
                self._skip(":")
            value = self._value(depth + 1 + len(inner))
            for part in reversed(inner):
                value = {part: value}
            if key not in entries:
                entries[key] = value
            else:
                if not isinstance(entries[key], list):
                    entries[key] = [entries[key]]
                entries[key] += value if isinstance(value, list) else [value]
            if self._token in (",", ";"):
                self._take()
        return entries

    # --- tokens ----------------------------------------------------------------------------------------------------

    def _scan(self) -> Iterator[tuple[str, int]]:
        """Raises ValueError at the first unterminated comment or string, because going on could take quadratic time."""
        for match in _TOKENS[self._line_end].finditer(self._text):
            if match.lastgroup == "open":
                line = self._text.count(self._line_end, 0, match.start()) + 1
                raise ValueError(f"line {line}: a {'comment' if match[0] == '/*' else 'string'} has no end")
            if match.lastgroup != "skipped":
                yield match[0], match.start()
        while True:
            yield _END, len(self._text)

    def _take(self) -> str:
        token = self._token
        (self._token, self._position), self._following = self._following, next(self._tokens)
        return token

    def _skip(self, token: str) -> bool:
        is_next = self._token == token
        if is_next:
            self._take()
        return is_next

    def _expect(self, token: str) -> None:
        if not self._skip(token):
            raise self._unexpected(repr(token))

    def _word(self) -> str:
        if not _WORD.match(self._token):
            raise self._unexpected("a name or a number")
        return self._take()

    def _signed_word(self) -> str:
        return f"-{self._word()}" if self._skip("-") else self._word()

    def _name(self) -> str:
        """A name with dots, which can have white space around them."""
        parts = [self._word()]
        while parts[-1].endswith(".") or self._token.startswith("."):
            parts.append(self._word())
        return "".join(parts)

    def _new_name(self, read: Callable[[], str]) -> str:
        """The name of a definition, which Wire allows in parentheses."""
        is_enclosed = self._skip("(")
        name = read()
        if is_enclosed:
            self._expect(")")
        return name

    def _number(self) -> int:
        word = self._signed_word()
        try:
            number = integer(word)
        except ValueError:
            raise self._error(f"{word[:TEXT_IN_ERRORS_MAX]} is not a whole number") from None
        if not -(2**31) <= number < 2**31:
            raise self._error(f"{word[:TEXT_IN_ERRORS_MAX]} does not fit into 32 bits")
        return number

    def _is_at_string(self) -> bool:
        return self._token.startswith(('"', "'"))

    def _string(self) -> str:
        """The value of one string, or of several in a row."""
        if not self._is_at_string():
            raise self._unexpected("a string")
        parts = []
        while self._is_at_string():
            parts.append(_ESCAPE.sub(_unescaped, self._take()[1:-1].encode()))
        return b"".join(parts).decode(errors="surrogateescape")

    def _check_depth(self, depth: int) -> None:
        if depth > NESTING_MAX:
            raise self._error(f"it is nested more than {NESTING_MAX} levels deep")

    def _unexpected(self, wanted: str) -> ValueError:
        found = "the end of the file" if self._token == _END else repr(self._token[:TEXT_IN_ERRORS_MAX])
        return self._error(f"expected {wanted}, but found {found}")

    def _error(self, reason: str) -> ValueError:
        line = self._text.count(self._line_end, 0, self._position) + 1
        return ValueError(f"line {line}: {reason}")


def _unescaped(match: re.Match[bytes]) -> bytes:
    octal, hexadecimal, long, short, other = match.groups()
    if octal or hexadecimal:
        return bytes([int(octal, 8) & 0xFF if octal else int(hexadecimal, 16)])
    if long or short:
        digits = (long or short.replace(b"\\", b"").replace(b"u", b"")).decode()
        return bytes.fromhex(digits).decode("utf-32-be" if long else "utf-16-be", errors="replace").encode()
    return bytes([_CONTROLS.get(other[0], other[0])])
