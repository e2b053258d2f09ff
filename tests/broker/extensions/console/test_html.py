"""Text from clients in the pages of the console."""

from __future__ import annotations

import pytest

from millstream.broker.extensions.console.rendering.html import element


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("组 & <b>", "组 &amp; &lt;b&gt;"),
        ("invoice\u202egnp.exe", r"invoice\u202egnp.exe"),
        ("a\nb\x1b[31m", r"a\nb\x1b[31m"),
        ("caf\udce9", r"caf\udce9"),
        ("👨\u200d👩", "👨\u200d👩"),
        ("ad\u200dmin", r"ad\u200dmin"),
        ("admin\u3164", r"admin\u3164"),
        ("ad\u00admin", r"ad\xadmin"),
    ],
)
def test_characters_that_disguise_a_name_are_shown(text, shown):
    assert element("td", text) == f"<td>{shown}</td>"


def test_preformatted_text_keeps_its_lines():
    assert element("pre", "{\n\t<\x00\u202e}") == "<pre>{\n\t&lt;\\x00\\u202e}</pre>"


def test_field_has_the_text_that_a_form_sends_back():
    assert element("textarea", "\n<a\u200f>") == "<textarea>\n\n&lt;a\u200f&gt;</textarea>"


def test_line_break_has_no_end_tag():
    """Browsers would show a second one."""
    assert element("p", "a", element("br"), "b") == "<p>a<br>b</p>"
