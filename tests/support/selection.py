"""Which tests are quick, and which CI leaves to `soak`: quick.toml and soak.toml. Names are relative to tests/."""

from __future__ import annotations

import math
import re
import tomllib
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import Any

TESTS = Path(__file__).parents[1]
_END_OF_A_NAME = re.compile(r"/|::|\[|$")
_FILE_IS_SLOW = re.compile(r"^pytestmark = .*\bmark\.(slow|exhaustive|toolchain|timing|own_network)\b", re.M)


class QuickTests:
    def __init__(self, lists: Mapping[str, Iterable[str]], root: Path = TESTS) -> None:
        self._root = root
        self.kinds = {name: kind for kind in ("fast", "slow", "omitted") for name in lists[kind]}
        self._around_chosen = {outer for name in (*lists["fast"], *lists["slow"]) for outer in names_around(name)}

    @classmethod
    def read(cls) -> QuickTests:
        return cls(tomllib.loads((TESTS / "quick.toml").read_text()))

    def includes(self, test: str, marks: Collection[str]) -> bool:
        kind = self._kind_of(test)
        return kind != "omitted" and ("slow" if kind == "fast" else "exhaustive") not in marks

    def needs(self, path: Path) -> bool:
        """Whether a folder or file can have such a test. Importing it to find out would take too long."""
        name = path.relative_to(self._root).as_posix()
        if name in self._around_chosen:
            return True
        kind = self._kind_of(name)
        if kind == "fast" and path.suffix == ".py":
            return not _FILE_IS_SLOW.search(path.read_text(encoding="utf-8"))
        return kind != "omitted"

    def _kind_of(self, name: str) -> str:
        return next((self.kinds[outer] for outer in names_around(name) if outer in self.kinds), "omitted")


class SoakTests:
    def __init__(self, lists: Mapping[str, Any]) -> None:
        counts = {"all": 0, "further_cases": 1, "none": math.inf}
        # How many cases of each function stay in CI.
        self.in_ci = {name: count for kind, count in counts.items() for name in lists[kind]} | lists["cases_in_ci"]

    @classmethod
    def read(cls) -> SoakTests:
        return cls(tomllib.loads((TESTS / "soak.toml").read_text()))

    def includes(self, test: str, marks: Collection[str], *, case_index: int) -> bool:
        if "exhaustive" not in marks or "timing" in marks:
            return False
        return case_index >= next((self.in_ci[outer] for outer in names_around(test) if outer in self.in_ci), math.inf)


def names_around(name: str) -> list[str]:
    """The name itself, and those of its test, file and folders. The longest comes first."""
    return [name[: end.start()] for end in _END_OF_A_NAME.finditer(name)][::-1]
