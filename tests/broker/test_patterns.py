"""Regular expressions of clients."""

from __future__ import annotations

import os
import threading
import zlib

import pytest

from millstream.broker.patterns import PATTERN_LENGTH_MAX, name_matcher
from millstream.protocol.errors import ErrorCode, KafkaError


def test_pattern_must_match_the_whole_name() -> None:
    matches = name_matcher("order|pay.*")
    assert [matches(name) for name in ("order", "orders", "payments")] == [True, False, True]


@pytest.mark.parametrize(
    ("pattern", "name"),
    [
        (r"logs-\d{4}-\d{2}-\d{2}-[0-9a-f]{8}", "logs-2026-01-31-0123abcd"),
        (r"(\d{1,3}\.){3}\d{1,3}", "127.0.0.1"),
    ],
)
def test_usual_repetitions_are_accepted(pattern: str, name: str) -> None:
    assert name_matcher(pattern)(name)


@pytest.mark.parametrize(
    "pattern",
    [
        "(",
        "(a|aa)+b",
        "a" * (PATTERN_LENGTH_MAX + 1),
        "(" * 2000 + ")" * 2000,
        # These would need all memory.
        "((a{1000}){1000}){1000}",
        "(?x)((a{1 0 0 0}){1 0 0 0}){1 0 0 0}",
        r"((a{1000})\Q\E{1000})(?U){1000}",
    ],
    ids=["invalid", "slow", "long", "deep", "repeated", "verbose", "rewritten"],
)
def test_pattern_that_would_block_the_node_is_refused(pattern: str) -> None:
    with pytest.raises(KafkaError) as refused:
        name_matcher(pattern)("a" * 100)
    assert refused.value.code is ErrorCode.INVALID_REGULAR_EXPRESSION


def test_usual_pattern_is_accepted_while_other_threads_need_all_cores() -> None:
    """The limit of the package `regex` also counts their time."""
    has_ended, data = threading.Event(), bytes(10_000_000)

    def use_a_core() -> None:
        while not has_ended.is_set():
            zlib.crc32(data)

    others = [threading.Thread(target=use_a_core) for _ in range(4 * (os.cpu_count() or 1))]
    for each in others:
        each.start()
    try:
        matches = name_matcher("orders-(a|b|[0-9])*")
        assert all(matches("orders-" + "ab12" * 50) for _ in range(500))
    finally:
        has_ended.set()


def test_pattern_of_a_shell_is_explained() -> None:
    with pytest.raises(KafkaError, match=r"Any text is `\.\*`"):
        name_matcher("*.orders")


# A pattern, a name that it matches in RE2/J 1.8, and one that it does not.
RE2J = [
    (r"^\Qorders.eu\E.*", "orders.eu.new", "ordersXeu"),
    (r"a\Q.*", "a.*", "ab"),
    (r"\Qab\E+", "abb", "abab"),
    (r"\Qa\E\\E\Qb\E", r"a\Eb", "ab"),
    (r"\\Q\Q.\E", r"\Q.", r"\Qx"),
    (r"\Q[(?x){9999}\E", "[(?x){9999}", "x"),
    (r"[]\\(?U)]\Q.\E", "U.", "Ux"),
    (r"[\x{61}-\x{63}]\x{10000}?\z", "b", "d"),
    (r"a\55\142", "a-b", "a55b"),
    (r"(?U)a+(?iU:b)(?i-Ui)c", "aaBc", "aaBC"),
    (r"(?P<1st>a)(?<second>b)", "ab", "a"),
    (r"{e}-\d{2}", "{e}-12", "-12"),
    (r"\Q.\E\pL\p{Lu}\p{^Greek}[[:^digit:]]", ".aBcd", ".aBc1"),
    (r"a(?i)b", "aB", "Ab"),
]
BEYOND_RE2J = [(r"(?!test).*", "orders", "tests"), (r"(a|b)\1", "aa", "ab"), (r"a{,2}", "aa", "aaa")]


@pytest.mark.parametrize(("pattern", "name", "other"), RE2J + BEYOND_RE2J)
def test_syntax_is_understood(pattern, name, other):
    matches = name_matcher(pattern)
    assert (matches(name), matches(other)) == (True, False)


@pytest.mark.parametrize("pattern", [r"\Qa\E(", r"a\E", r"[\Qa\E]", r"\x{110000}", r"\C"])
def test_pattern_that_re2j_refuses_is_quoted_as_it_was_sent(pattern):
    with pytest.raises(KafkaError) as refused:
        name_matcher(pattern)
    assert repr(pattern) in refused.value.message


@pytest.mark.exhaustive
def test_series_of_slow_matches_is_refused() -> None:
    matches = name_matcher("(a|aa)+|.*!")
    assert matches("a" * 17 + "!")

    with pytest.raises(KafkaError, match="takes too long"):
        for _ in range(100_000):
            matches("a" * 17 + "!")
