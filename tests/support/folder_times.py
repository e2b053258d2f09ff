"""A pytest plugin that prints the CPU time of each folder's tests and their processes, if TEST_FOLDER_TIMES is set."""

from __future__ import annotations

import contextlib
import os
import time
from collections import Counter
from collections.abc import Generator
from pathlib import Path, PurePosixPath

import pytest

COLLECTION = "(start and collection)"
SECONDS_SHOWN_MIN = 1


class FolderTimes:
    def __init__(self) -> None:
        self._seconds: Counter[str] = Counter()
        self._counted_s = 0.0

    def pytest_collection_finish(self) -> None:
        self._charge(COLLECTION)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(
        self, item: pytest.Item, nextitem: pytest.Item | None
    ) -> Generator[None, object, object]:
        try:
            return (yield)
        finally:
            if nextitem is None or nextitem.path.parent != item.path.parent:
                self._charge(str(PurePosixPath(item.nodeid.partition("::")[0]).parent))

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if hasattr(session.config, "workeroutput"):
            session.config.workeroutput["folder_times"] = dict(self._seconds)

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node: object) -> None:
        self._seconds.update(getattr(node, "workeroutput", {}).get("folder_times", {}))  # none after a crash

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        terminalreporter.section("CPU seconds of each folder")
        shown = {name: seconds for name, seconds in self._seconds.most_common() if seconds >= SECONDS_SHOWN_MIN}
        total = self._seconds.total()
        for name, seconds in {**shown, "(other folders)": total - sum(shown.values()), "(all)": total}.items():
            terminalreporter.line(f"{seconds:8.1f}  {name}")

    def _charge(self, name: str) -> None:
        times = os.times()
        used_s = time.process_time() + times.children_user + times.children_system + _seconds_of_descendants()
        self._seconds[name] += used_s - self._counted_s
        self._counted_s = used_s


def _seconds_of_descendants() -> float:
    """Of those that still exist, with their ended children. Without /proc, a process counts only when it has ended."""
    children: dict[int, list[tuple[int, int]]] = {}
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            fields = (process / "stat").read_bytes().rpartition(b")")[2].split()
            children.setdefault(int(fields[1]), []).append((int(process.name), sum(map(int, fields[11:15]))))
    found = children.pop(os.getpid(), [])
    for pid, _ in found:
        found += children.pop(pid, [])
    return sum(ticks for _, ticks in found) / os.sysconf("SC_CLK_TCK")
