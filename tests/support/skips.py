"""A pytest plugin for CI=true: a skipped test fails, unless tests/skips.toml gives the reason why it may be skipped."""

from __future__ import annotations

import os
import shutil
import sys
import tomllib
from collections.abc import Generator, Iterable
from dataclasses import dataclass

import pytest

from support.selection import TESTS, names_around

CONDITIONS = {
    "always": True,
    "without root": os.geteuid() != 0,
    "without a compiler": shutil.which(os.environ.get("CC", "cc").partition(" ")[0]) is None,
    "since Python 3.15": sys.version_info >= (3, 15),
}


@dataclass(frozen=True)
class AllowedSkip:
    """An entry of tests/skips.toml, which explains the fields."""

    tests: list[str]
    message: str
    reason: str
    when: str = "always"

    def allows(self, test: str, message: str) -> bool:
        return CONDITIONS[self.when] and self.message in message and not set(self.tests).isdisjoint(names_around(test))


def allowed_skips() -> list[AllowedSkip]:
    return [AllowedSkip(**entry) for entry in tomllib.loads((TESTS / "skips.toml").read_text())["skip"]]


class StrictSkips:
    def __init__(self, allowed: Iterable[AllowedSkip]) -> None:
        self._allowed = list(allowed)

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        self._judge(report := (yield))
        return report

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_make_collect_report(self) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
        self._judge(report := (yield))
        return report

    def _judge(self, report: pytest.TestReport | pytest.CollectReport) -> None:
        if not report.skipped or hasattr(report, "wasxfail"):  # pytest reports an expected failure as skipped
            return
        _, _, message = report.longrepr
        if not any(each.allows(report.nodeid.removeprefix("tests/"), message) for each in self._allowed):
            report.outcome = "failed"
            report.longrepr = f"{message}\nWith CI=true, a test may be skipped only for a reason in tests/skips.toml."
