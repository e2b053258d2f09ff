"""Regular expressions give the same matches in every supported Python."""

import ast
import re

from style.source_files import product_files

_POSSESSIVE_GROUP = re.compile(r"(?<!\\)\)(?:[*+?]|\{[0-9,]+\})\+")


def test_no_group_has_a_possessive_quantifier():
    """Python before 3.11.5, as in Debian 12, matches `(?:ab?c)*+` wrongly. Write `(?>(?:ab?c)*)`."""
    texts = [
        (file.name, node.lineno, node.value.decode("latin-1") if isinstance(node.value, bytes) else node.value)
        for file in product_files()
        for node in file.nodes
        if isinstance(node, ast.Constant) and isinstance(node.value, str | bytes)
    ]

    assert _POSSESSIVE_GROUP.search("(?:ab?c)*+")
    assert not [(name, line) for name, line, text in texts if _POSSESSIVE_GROUP.search(text)]
