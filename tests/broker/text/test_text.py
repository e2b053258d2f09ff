"""Names that clients choose, on a terminal."""

from __future__ import annotations

import pytest

from millstream.broker.text.printing import plain_text


@pytest.mark.parametrize("text", ["billing", "组", "café au lait", r"a\b"])
def test_printable_text_is_unchanged(text):
    assert plain_text(text) == text


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("a\nbilling  Stable", r"a\nbilling  Stable"),
        ("\x1b[31mred", r"\x1b[31mred"),
        ("\x9b31m", r"\x9b31m"),
        ("invoice\u202egnp.exe", r"invoice\u202egnp.exe"),
        ("caf\udce9", r"caf\udce9"),
    ],
)
def test_text_that_changes_a_terminal_is_escaped(text, shown):
    assert plain_text(text) == shown
