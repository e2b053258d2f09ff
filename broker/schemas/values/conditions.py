"""Parses conditions on the fields of records, such as `total>50 && (status=new || @headers.mirror.site=north)`.

    condition = all {("||" | "or") all}
    all       = part {("&&" | "and") part}
    part      = "(" condition ")" | path [sign bound]

Names and bounds need no quotes, so `title=War and Peace` is one comparison. What people know from other query
languages is refused, because as a name or a text it would silently find nothing.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Literal, NoReturn

from millstream.broker.schemas.values.comparisons import EXISTS, Comparison, comparison_of
from millstream.broker.schemas.values.field_paths import QUOTED, Name, Steps, parse_path
from millstream.protocol.errors import ErrorCode, KafkaError

Source = Literal["key", "value", "headers"]

PARENTHESES_MAX = 20
_SOURCES: dict[object, Source] = {Name("@key"): "key", Name("@headers"): "headers"}
_SIGNS = r"!=|<=|>=|==?|<|>|~"
_SIGN = re.compile(rf"({_SIGNS})\s*+")
_OPEN, _CLOSE = re.compile(r"\s*+\("), re.compile(r"\s*+\)")
_AND, _OR = re.compile(r"\s*+&&|\s++(?i:and)(?=[\s(])"), re.compile(r"\s*+\|\||\s++(?i:or)(?=[\s(])")
_QUOTED = re.compile(QUOTED, re.DOTALL)
# The parts of a path, and of a bound without quotes, that decide where it ends. In a bound, a word in small letters
# only joins if a sign follows the next name.
_IN_PATH = re.compile(rf"(?<![^\s.\[(&|]){QUOTED}|[()]|(?P<end>{_SIGNS}|&&|\|\||\s(?i:and|or)[\s(])", re.DOTALL)
_IN_BOUND = re.compile(
    r"\\[\\()]|[()]|(?P<end>&&|\|\||\s(?:AND|OR)[\s(]"
    rf'|\s(?i:and|or)[\s(]++(?>(?:{QUOTED}|[^\s=<>~"])+)\s*+(?:{_SIGNS}))',
    re.DOTALL,
)
_WRONG_PATH = re.compile(r"""^[!']|(?i:^not[\s(]|\s(?:and|or|not|is|in|like|contains)(?:[\s(]|$))""")
_WRONG_EXPRESSION = re.compile(r"^'.*'$")
_WRONG_BOUND = re.compile(
    rf'{_WRONG_EXPRESSION.pattern}|^["=<>~“„‘]|(?:^[\w.-]*+\s*+[&|,;]|\s)[\w$@][\w$@.\[\]-]*+\s*+(?:!=|[=<>~])'
    r"|\s(?i:or)\s|^(?:[-+\d.]++|true|false|null)\s++(?i:and)\s"
)
_WRONG_FOR_ORDER = re.compile(r"^$|[<>]|^-?\d+,\d|\s(?i:and)\s")
_SYNTAX = 'Write total>50 && (status="paid" || status="sent"): && and || join comparisons, and " encloses a text'


@dataclass(frozen=True, slots=True)
class FieldTest:
    """One comparison. `path` is as it was typed. It can lead to several values, of which one has to match."""

    path: str
    source: Source
    steps: Steps
    comparison: Comparison


@dataclass(frozen=True, slots=True)
class FieldCondition:
    """It is true if all parts of one of the `alternatives` are."""

    alternatives: list[list[FieldTest | FieldCondition]]

    def tests(self) -> Iterator[FieldTest]:
        for parts in self.alternatives:
            for part in parts:
                yield from part.tests() if isinstance(part, FieldCondition) else [part]


def parse_condition(text: str) -> FieldCondition:
    """Call it on a worker thread. Raises KafkaError if the text is no condition."""
    return _Parser(text).whole()


class _Parser:
    def __init__(self, text: str) -> None:
        self._text = text
        self._position = 0
        # Where the comparison begins that an error quotes.
        self._start = 0
        self._depth = 0

    def whole(self) -> FieldCondition:
        condition = self._condition()
        if self._text[self._position :].strip():
            self._refuse()
        return condition

    def _condition(self) -> FieldCondition:
        alternatives = [[self._part()]]
        while True:
            if self._take(_AND):
                alternatives[-1].append(self._part())
            elif self._take(_OR):
                last, part = alternatives[-1][-1], self._part()
                if _has_bound(last) and isinstance(part, FieldTest) and not _has_bound(part):
                    self._refuse(f"Repeat the field for each value, or write {part.path}!=null")
                alternatives.append([part])
            else:
                return FieldCondition(alternatives)

    def _part(self) -> FieldTest | FieldCondition:
        if not self._take(_OPEN):
            return self._test()
        self._depth += 1
        if self._depth > PARENTHESES_MAX:
            self._refuse(f"Up to {PARENTHESES_MAX} parentheses can enclose each other")
        condition = self._condition()
        if not self._take(_CLOSE):
            self._refuse()
        self._depth -= 1
        return condition

    def _test(self) -> FieldTest:
        self._start = self._position
        path, sign = self._take_until_end(_IN_PATH), self._take(_SIGN).strip()
        bound = (self._take(_QUOTED) or self._take_until_end(_IN_BOUND)) if sign else ""
        if not (path or sign) or _WRONG_PATH.search(_QUOTED.sub('""', path)) or _is_wrong(sign, bound):
            self._refuse()
        try:
            source, steps = _source_and_steps(path)
        except ValueError:
            self._refuse()
        try:
            return FieldTest(path, source, steps, comparison_of(sign, bound))
        except ValueError as error:
            self._refuse(str(error))

    def _take(self, pattern: re.Pattern[str]) -> str:
        """The text that matches at the position. Empty without a match."""
        if (match := pattern.match(self._text, self._position)) is None:
            return ""
        self._position = match.end()
        return match[0]

    def _take_until_end(self, tokens: re.Pattern[str]) -> str:
        """The text up to a token `end`, or to the parenthesis that closes a condition."""
        start, end, open_count = self._position, len(self._text), 0
        for token in tokens.finditer(self._text, start):
            open_count += (token[0] == "(") - (token[0] == ")")
            if token["end"] or (self._depth and open_count < 0):
                end = token.start()
                break
        self._position = end
        return self._text[start:end].strip()

    def _refuse(self, advice: str = _SYNTAX) -> NoReturn:
        part = self._text[self._start :].strip() or "its end"
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"the condition is not understood at: {part}. {advice}") from None


def _has_bound(part: FieldTest | FieldCondition) -> bool:
    return isinstance(part, FieldTest) and part.comparison is not EXISTS


def _is_wrong(sign: str, bound: str) -> bool:
    if _QUOTED.fullmatch(bound):
        return False
    wrong = _WRONG_EXPRESSION if sign == "~" else _WRONG_BOUND
    return bool(wrong.search(bound) or (sign.startswith(("<", ">")) and _WRONG_FOR_ORDER.search(bound)))


def _source_and_steps(path: str) -> tuple[Source, Steps]:
    """The steps of a header are its whole name. Raises ValueError."""
    steps = parse_path(path)
    source = _SOURCES.get(steps[0], "value") if path.startswith("@") else "value"
    if source != "headers":
        return source, steps[1:] if source == "key" else steps
    names = [step.text for step in steps[1:] if isinstance(step, Name)]
    if not names or len(names) < len(steps) - 1:
        raise ValueError(f"{path} names no header")
    return source, (Name(".".join(names), is_quoted=True),)
