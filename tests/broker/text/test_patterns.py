"""Regular expressions in requests and settings."""

from __future__ import annotations

import os
import re
import threading
import zlib

import pytest

from millstream.broker.text.patterns import (
    LIST_LENGTH_MAX,
    PATTERN_LENGTH_MAX,
    MatchingTime,
    compile_pattern,
    name_matcher,
)
from millstream.protocol.errors import ErrorCode, KafkaError


def test_pattern_must_match_the_whole_name() -> None:
    matches = name_matcher("order|pay.*")
    assert [matches(name) for name in ("order", "orders", "payments")] == [True, False, True]


@pytest.mark.parametrize(
    ("pattern", "name"),
    [
        (r"logs-\d{4}-\d{2}-\d{2}-[0-9a-f]{8}", "logs-2026-01-31-0123abcd"),
        (r"(\d{1,3}\.){3}\d{1,3}", "127.0.0.1"),
        ("|".join(f"([0-9a-f]{{1,4}}:){{{n}}}(:[0-9a-f]{{1,4}}){{{7 - n}}}" for n in range(1, 7)), "1:2:3::4:5:6:7"),
        (".{1,1000000}", "a"),
        (r"\w{4000}", "a" * 4000),
    ],
    ids=range(5),
)
def test_usual_repetitions_are_accepted(pattern: str, name: str) -> None:
    assert name_matcher(pattern)(name)


@pytest.mark.parametrize(("whole", "each"), [("{}", "{}"), ("^(?:{})$", "{}"), ("{}", "(^{}$)")])
@pytest.mark.parametrize("dot", [".", r"\."])
def test_long_list_of_names_is_accepted(whole: str, each: str, dot: str) -> None:
    names = (each.format(f"billing{dot}invoices-of-tenant_{number}") for number in range(300))
    matches = name_matcher(whole.format("|".join(names)))
    assert [matches(f"billing.invoices-of-tenant_{number}") for number in (0, 299, 300)] == [True, True, False]


@pytest.mark.parametrize(
    "pattern",
    [
        "(",
        "(a|aa)+b",
        "a" * (PATTERN_LENGTH_MAX + 1),
        "a|" * (LIST_LENGTH_MAX // 2) + "a",
        "a.*|" * (PATTERN_LENGTH_MAX // 4) + "a",
        "(a|" * 2000 + "a" + "|a)" * 2000,
        "(" * 2000 + ")" * 2000,
        # These would need all memory.
        "((a{1000}){1000}){1000}",
        "(?x)((a{1 0 0 0}){1 0 0 0}){1 0 0 0}",
        r"((a{1000})\Q\E{1000})(?U){1000}",
        "(a{999}[)]){999}",
        "(a{999}(?#()){999}",
        "(" * 30 + "a" + ")+" * 30,
        "(?R)",
        "(a|(?1))",
        "(?P<n>a|(?P>n))",
    ],
    ids=range(16),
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
JAVA = [
    (r"[\w-.]+@", "a-b.c@", "a b@"),
    (r"(?<quote>['x])a\k<quote>", "'a'", "'ax"),
    (r"a\cJ", "a\n", "acJ"),
    (r"[\p{Alnum}\p{Punct}]+", "a1$+.", "a b"),
    (r"(?iu)é\w", "Éa", "Éé"),
    (r"/users/{i}", "/users/{i}", "/users/7"),
]


@pytest.mark.parametrize(("pattern", "name", "other"), RE2J + BEYOND_RE2J + JAVA)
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


@pytest.mark.parametrize(
    "pattern",
    [
        *(r"\w+", r"\W+", r"\d+", r"\D+", r"\s+", r"\S+", r"[\w.]+", r"[\W_]+", r"[^\W\d_]+", r"[^\S\n]", r"[\D]+"),
        *(r"\b", r"\B", r"\b\w{2}\b", r"[\b]", r"\\w", r"(?i)[^\W_]+", r"(?<=\w)\W", r"[]\w]+", r"[\w\W]{2}"),
    ],
)
def test_classes_know_only_ascii_as_in_kafka(pattern):
    text = "CN=अनिल, Zoe\u0308 Zoë ιδέα m² １２\u00a0a‿b x_1 \\w ] 😀" + "".join(map(chr, range(128)))

    found = compile_pattern(pattern).finditer(text)

    assert [each.span() for each in found] == [each.span() for each in re.finditer(pattern, text, re.ASCII)]


def test_letters_of_all_alphabets_can_be_asked_for():
    assert compile_pattern(r"[\p{L}\d]+").fullmatch("Zoë1")
    assert compile_pattern(r"\b[\w]\w+\b", for_all_alphabets=True).fullmatch("école")


def test_slow_matches_share_one_limit():
    slow, matching = compile_pattern("^(a|aa)+$|!"), MatchingTime(0.02)

    with pytest.raises(TimeoutError):
        for _ in range(10_000):
            assert matching.run(slow.search, "a" * 20 + "!")
    with pytest.raises(TimeoutError):
        matching.run(slow.search, "a")
