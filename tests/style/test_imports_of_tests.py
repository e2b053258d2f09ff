"""The tests import only what exists. The type checker does not read them, and most run rarely."""

from __future__ import annotations

import ast
from importlib import import_module
from importlib.util import find_spec

import pytest

from style.source_files import text_files

OWN_PACKAGES = ("millstream", "simulation", "support")


def imported_names() -> set[tuple[str, str]]:
    """Module and name of each `from module import name` in the tests and scripts."""
    return {
        (node.module, alias.name)
        for file in text_files()
        if file.path.suffix == ".py" and file.name.startswith(("tests/", "scripts/"))
        for node in file.nodes
        if isinstance(node, ast.ImportFrom) and (node.module or "").partition(".")[0] in OWN_PACKAGES
        for alias in node.names
    }


def exists(module: str, name: str) -> bool:
    if find_spec(module) is None:
        return False
    return hasattr(import_module(module), name) or find_spec(f"{module}.{name}") is not None


@pytest.mark.exhaustive
def test_every_name_that_tests_import_exists() -> None:
    assert sorted(name for name in imported_names() if not exists(*name)) == []
