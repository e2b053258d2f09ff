"""Builder for the source code of a generated Python function."""

from __future__ import annotations

import linecache
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

# A sliced codec yields after this many array items, on all levels together. A yield costs as much as a short item.
ITEMS_PER_YIELD = 32


class FunctionSource:
    """The source code of one function and its global names."""

    def __init__(self, namespace: dict[str, Any]) -> None:
        self.namespace = dict(namespace)
        self._names_by_identity: dict[int, str] = {id(value): name for name, value in namespace.items()}
        self._lines: list[str] = []
        self._depth = 0
        self._names = 0

    def line(self, text: str) -> None:
        self._lines.append("    " * self._depth + text)

    @contextmanager
    def block(self, header: str) -> Iterator[None]:
        self.line(header)
        self._depth += 1
        yield
        self._depth -= 1

    def begin_slices(self) -> None:
        """Make the function a generator, even if it calls `count_item` nowhere."""
        self.line("item_count = 0")
        self.line("yield")

    def count_item(self) -> None:
        self.line("item_count += 1")
        with self.block(f"if not item_count % {ITEMS_PER_YIELD}:"):
            self.line("yield")

    def name(self, stem: str) -> str:
        """A name that is unique in this function."""
        self._names += 1
        return f"{stem}_{self._names}"

    def bind(self, stem: str, value: object) -> str:
        """Make `value` available to the generated code. Returns the name to use there."""
        name = self._names_by_identity.get(id(value))
        if name is None:
            name = self._names_by_identity[id(value)] = self.name(stem)
            self.namespace[name] = value  # The reference also prevents the reuse of the object's id.
        return name

    def compile(self, function: str, filename: str) -> Any:
        text = "\n".join(self._lines) + "\n"
        # Tracebacks and debuggers find the generated lines in linecache.
        linecache.cache[filename] = (len(text), None, text.splitlines(True), filename)
        exec(compile(text, filename, "exec"), self.namespace)
        return self.namespace[function]
