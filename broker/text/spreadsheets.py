"""Text in the cells of CSV files.

Spreadsheets execute cells that begin with `=`, `+`, `-` or `@`. Some also divide a line at semicolons and tabs. So an
apostrophe comes before such a character, unless the cell is a number.
"""

from __future__ import annotations

import re

_NUMBER = re.compile(r"[+-]?\d+([.,]\d+)?", re.ASCII)
_CELL_START = r"(^|[;\t\r\n])"
# It includes the wide forms of =+-@, which Excel takes for the same.
_BEFORE_FORMULA = r"""(["'\s]*)(?=[=+\-@＝＋－＠])"""
_FORMULA = re.compile(_CELL_START + _BEFORE_FORMULA)
_GUARDED = re.compile(f"{_CELL_START}'{_BEFORE_FORMULA}")


def harmless(text: str) -> str:
    """`text` with an apostrophe before anything that a spreadsheet could execute as a formula."""
    return text if _NUMBER.fullmatch(text) else _FORMULA.sub(r"\1'\2", text)


def original(cell: str) -> str:
    """The text of which `harmless` has made this cell."""
    return _GUARDED.sub(r"\1\2", cell)
