"""Patterns of schemas and settings: their syntax, their size, and the time of one request."""

import re
import sys
import unicodedata

import pytest

from millstream.broker.limited_patterns import WORKER_S_MAX, InvalidPattern, LargePattern, MatchingTime, PatternSet

GROUP = "[0-9a-f]{1,4}"
IPV6 = "^(" + "|".join(f"({GROUP}:){{{n}}}(:{GROUP}){{{7 - n}}}" for n in range(1, 7)) + ")$"


def is_found(pattern, text):
    return PatternSet().is_found(pattern, text, MatchingTime(WORKER_S_MAX))


@pytest.mark.parametrize(
    ("pattern", "right", "wrong"),
    [
        (r"^[\p{L} ]+$", "Zoë Smith", "R2D2"),
        (r"^[\w-.]+@", "a-b.c@d", "a b@d"),
        (r"^(?<quote>['x])a\k<quote>$", "'a'", "'ax"),
        (r"^\u{1F600}\cJ", "😀\n", "u"),
        (r"^/users/{i}$", "/users/{i}", "/users/7"),
        (r"^a{,2}\{1}$", "a{1}", "aaa{1}"),
        ("(?x) ^ a{2} # twice\n $", "aa", "a"),
        (IPV6, "1:2:3::4:5:6:7", "1:2"),
        (r"^.{1,1000000}$", "a", ""),
        (r"^a{5000}$", "a" * 5000, "a"),
        (r"^[\p{Alnum}\p{Punct}]+$", "a1$+.", "a b"),
    ],
    ids=range(11),
)
def test_ordinary_pattern_is_understood(pattern, right, wrong):
    assert (is_found(pattern, right), is_found(pattern, wrong)) == (True, False)


@pytest.mark.parametrize(
    "pattern",
    [
        *(r"\w+", r"\W+", r"[\w.]+", r"[\W_]+", r"[^\W\d_]+", r"[^\w]+", r"\b", r"\B", r"\b\w{2}\b", r"[\b]", r"\\w"),
        *(r"(?i)[^\W_]+", r"(?a)[\W]+", r"(?<=\w)\W", "(?x) a # [\n | \\w+ # ]", r"(?#[)\w+|]", r"[]\w]+"),
        *(r"[\w\W]{2}", r"(?<=[\W_])x", r"(?<![^\W_])\w"),
    ],
)
def test_words_are_those_of_re(pattern):
    text = "CN=अनिल, Zoe\u0308 ιδέα m² ½ a‿b x_1 Ⓐ \\w \b ] 😀"

    found = PatternSet().compiled(pattern).finditer(text)

    assert [each.span() for each in found] == [each.span() for each in re.finditer(pattern, text)]


@pytest.mark.exhaustive
@pytest.mark.parametrize("pattern", [r"\w", r"\W", r"[\W]"])
def test_each_character_of_this_python_is_in_the_same_class_as_in_re(pattern):
    text = "".join(each for each in map(chr, range(sys.maxunicode + 1)) if unicodedata.category(each) != "Cn")

    assert PatternSet().compiled(pattern).findall(text) == re.findall(pattern, text)


@pytest.mark.parametrize("pattern", ["(", r"\p{Nothing}", r"\u{110000}", "(?au)x"])
def test_invalid_pattern_is_named(pattern):
    with pytest.raises(InvalidPattern, match="is not valid"):
        is_found(pattern, "")


@pytest.mark.parametrize(
    "pattern",
    [
        "((a{1000}){1000}){1000}",
        "(a{999}[)]){999}",
        "(" * 30 + "a" + ")+" * 30,
        "(?x)(a{999} #)\n) {999}",
        r"\b." * 2000,
    ],
    ids=range(5),
)
def test_pattern_that_would_need_too_much_memory_is_not_compiled(pattern):
    with pytest.raises(LargePattern, match="repeats more than"):
        PatternSet().compiled(pattern)


@pytest.mark.slow
def test_large_patterns_are_matched_all_the_same():
    for pattern, right, wrong in [("^[0-9a-f]{65536}$", "0f" * 32768, "0f"), ("^(é|(ab){30000})$", "é", "ab")]:
        assert (is_found(pattern, right), is_found(pattern, wrong)) == (True, False)
    with pytest.raises(LargePattern, match="needs Python's syntax"):
        is_found(r"\p{L}{60000}", "")


@pytest.mark.slow
def test_start_of_the_process_for_a_large_pattern_does_not_count():
    patterns, matching = PatternSet(), MatchingTime(0.1)

    assert all(patterns.is_found("^(none|a{60000})$", "none", matching) for _ in range(15))


@pytest.mark.slow
def test_large_pattern_has_the_time_limit_of_the_request():
    patterns, matching = PatternSet(), MatchingTime(0.05)

    for pattern in ("^(a+)+$|b{60000}", "a|b{60000}"):
        with pytest.raises(ValueError, match="takes too long"):
            patterns.is_found(pattern, "a" * 100 + "!", matching)


def test_patterns_of_one_set_share_the_limit_of_their_size():
    patterns = PatternSet()
    assert patterns.compiled("a{30000}") is patterns.compiled("a{30000}")
    with pytest.raises(LargePattern):
        patterns.compiled("b{30000}")


def test_slow_matches_share_one_limit():
    patterns, matching = PatternSet(), MatchingTime(0.02)
    assert is_found("^(a|aa)+$|!", "a" * 20 + "!")

    with pytest.raises(ValueError, match="takes too long"):
        for _ in range(10_000):
            patterns.is_found("^(a|aa)+$|!", "a" * 20 + "!", matching)
    with pytest.raises(ValueError, match="takes too long"):
        patterns.is_found("a", "a", matching)


@pytest.mark.exhaustive
def test_fast_matches_may_together_take_longer_than_the_limit():
    patterns, matching = PatternSet(), MatchingTime(0.1)

    assert all(patterns.is_found(r"^(\w+\.)*\w+@\w+\.org$", "a." * 100 + "b@c.org", matching) for _ in range(20_000))
