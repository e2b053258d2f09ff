"""Divides the cases of a test into usual ones and exhaustive ones."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import pytest


def mostly_exhaustive(cases: Iterable[Any], *, by_default: int = 1) -> list[Any]:
    """For `parametrize`: all but the first `by_default` cases are exhaustive.

    A case is the value of the parameter, a tuple if there are several parameters, or a `pytest.param`."""
    return [case if index < by_default else _exhaustive(case) for index, case in enumerate(cases)]


def _exhaustive(case: Any) -> Any:
    mark = pytest.mark.exhaustive
    if isinstance(case, type(pytest.param())):
        return pytest.param(*case.values, id=case.id, marks=[*case.marks, mark])
    values = case if isinstance(case, tuple) else (case,)
    return pytest.param(*values, marks=mark)
