"""The source files that the style tests check."""

from __future__ import annotations

import ast
import io
import os
import tokenize
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache, cached_property
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent.parent
# The distribution installs one package: `millstream/` links to the other four folders.
PACKAGES = ("millstream", "protocol", "wal", "raft", "broker")
SKIPPED_DIRECTORIES = {"__pycache__", "build", "cluster-data", "data", "node_modules", "target"}
HIDDEN_DIRECTORIES = {".ci", ".github"}
TEXT_SUFFIXES = {"", ".py", ".md", ".toml", ".sh", ".yml", ".yaml", ".txt", ".cfg", ".ini", ".java", ".js", ".mjs"}
TEXT_SUFFIXES |= {".go", ".rs", ".json", ".mod", ".xml", ".properties"}


@dataclass(frozen=True)
class SourceFile:
    path: Path

    @property
    def name(self) -> str:
        return self.path.relative_to(ROOT).as_posix()

    @cached_property
    def text(self) -> str:
        return self.path.read_text(encoding="utf-8")

    @cached_property
    def tree(self) -> ast.Module:
        return ast.parse(self.text, self.name)

    @cached_property
    def nodes(self) -> list[ast.AST]:
        return list(ast.walk(self.tree))

    @property
    def comments(self) -> Iterator[str]:
        """Comments and docstrings."""
        for token in tokenize.generate_tokens(io.StringIO(self.text).readline):
            if token.type == tokenize.COMMENT:
                yield token.string
        for node in self.nodes:
            if isinstance(node, ast.Module | ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
                yield ast.get_docstring(node) or ""

    @property
    def module(self) -> str:
        """The module name in import statements."""
        parts = self.path.relative_to(ROOT).with_suffix("").parts
        if parts[0] in PACKAGES[1:]:
            parts = ("millstream", *parts)
        return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


@cache
def product_files() -> list[SourceFile]:
    """The modules of the installed package."""
    return [SourceFile(path) for package in PACKAGES for path in sorted((ROOT / package).rglob("*.py"))]


@cache
def script_files() -> list[SourceFile]:
    return [SourceFile(path) for path in sorted((ROOT / "scripts").rglob("*.py"))]


@cache
def text_files() -> list[SourceFile]:
    """All text files that people write."""
    return list(_walk())


def _walk() -> Iterator[SourceFile]:
    for directory, folders, names in os.walk(ROOT):
        folders[:] = sorted(folder for folder in folders if not _is_skipped(folder))
        for path in sorted(Path(directory, name) for name in names):
            # In a linked worktree `.git` is a file.
            if path.is_file() and path.suffix in TEXT_SUFFIXES and path.name != ".git":
                yield SourceFile(path)


def _is_skipped(directory: str) -> bool:
    """Whether a tool generates this directory."""
    if directory.startswith("."):
        return directory not in HIDDEN_DIRECTORIES
    return directory in SKIPPED_DIRECTORIES or directory.endswith(".egg-info")
