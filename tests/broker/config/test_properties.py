"""Tests of the .properties parser."""

from __future__ import annotations

import pytest

from millstream.broker.config import ConfigError
from millstream.broker.text.properties import parse_properties


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("a=b", {"a": "b"}),
        ("a = b ", {"a": "b "}),
        ("a: b", {"a": "b"}),
        ("a b", {"a": "b"}),
        ("a", {"a": ""}),
        ("a==b", {"a": "=b"}),
        ("  # one\n! two\n\na=b", {"a": "b"}),
        ("a=b # no comment", {"a": "b # no comment"}),
        ("a=one,\\\n    two", {"a": "one,two"}),
        ("a=one\\\\\nb=two", {"a": "one\\", "b": "two"}),
        ("a=\\\n", {"a": ""}),
        ("a=b\\", {"a": "b"}),
        ("a\\=b=c", {"a=b": "c"}),
        ("a\\ b=c", {"a b": "c"}),
        ("k\\u00e9y=v\\u00E9", {"kéy": "vé"}),
        ("a=\\t\\n\\q", {"a": "\t\nq"}),
        ("a=1\r\nb=2\rc=3", {"a": "1", "b": "2", "c": "3"}),
        ("a=1\na=2", {"a": "2"}),
        ("\\\n# after a continuation this is a key", {"#": "after a continuation this is a key"}),
    ],
)
def test_properties_are_parsed_like_java_does(text: str, expected: dict[str, str]) -> None:
    assert parse_properties(text) == expected


@pytest.mark.parametrize("text", ["a=1\nb=\\u00", "b=\\u12xy"])
def test_parser_error_names_the_file_and_line_when_a_unicode_escape_is_invalid(text: str) -> None:
    with pytest.raises(ConfigError, match=r"server\.properties, line \d+: .*hexadecimal"):
        parse_properties(text, origin="server.properties")


def test_key_whose_lines_are_not_continued_is_refused_before_they_become_names_in_errors() -> None:
    lines = ["ssl.keystore.key=-----BEGIN PRIVATE KEY-----", "c2VjcmV0", "-----END PRIVATE KEY-----"]
    with pytest.raises(ConfigError, match=r"line 1: ssl\.keystore\.key is incomplete"):
        parse_properties("\n".join(lines))
    assert list(parse_properties(" \\\n".join(lines))) == ["ssl.keystore.key"]
