"""Puts small mistakes into the code that keeps records safe, and lists those that no fast test finds.

    scripts/soak mutants --seed 7 --count 100
    scripts/soak mutants --source broker/partition/leader.py --kind comparison
    scripts/soak mutants --only 3fa81c07          # again, after writing a test

A survivor that could lose, repeat or expose a record needs a test. Others change only speed or messages, or show code
to delete. The exit status is 1 if there are survivors.

No file is changed. Each mistake exists only in the memory of a forked process, which runs the tests that it can
affect, the cheapest first, until one fails.

mutmut and Cosmic Ray drop neither statements nor parts of conditions. mutmut also skips properties, and Cosmic Ray
changes the files of the checkout.
"""

from __future__ import annotations

import argparse
import inspect
import multiprocessing
import os
import random
import signal
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from glob import glob
from importlib import import_module
from itertools import zip_longest
from pathlib import Path
from tempfile import TemporaryDirectory
from types import CodeType, ModuleType
from typing import Any, TypeVar

import pytest
from _pytest.runner import runtestprotocol

from soaks._mistakes import KINDS, PROBE, Mistake, mistakes_in, with_probes

ROOT = Path(__file__).resolve().parents[2]
PRODUCT = ("broker/", "protocol/", "raft/", "wal/")
PACKAGES = ("partition", "replication", "coordination", "durability")
DATA_PATH = (*(f"broker/{each}/*.py" for each in (*PACKAGES, "log/producers")), "broker/fetching/replica_*.py")
# Their tests are in the folders of the same names.
OTHER_PACKAGES = ("controller", "groups", "groups/*", "extensions/tiering")
SOURCES = (*DATA_PATH, *(f"broker/{each}/*.py" for each in OTHER_PACKAGES))
# The tests of DATA_PATH.
TESTS = (
    *(f"tests/broker/{each}" for each in (*PACKAGES, "handlers/produce")),
    "tests/broker/fetching/test_replica_*.py",
    "tests/broker/log/test_cold_reads.py",
    *(
        f"tests/broker/log/test_{each}*.py"
        for each in ("*producer", "transaction", "read_committed", "append_plain", "earlier_records")
    ),
)
# A test hangs if it takes this much longer than without the mistake: in CPU time, or in real time.
EXTRA_CPU_S = 3.0
EXTRA_WAIT_S = 20.0

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Baseline:
    """What a test does without a mistake. `affecting` names the mistakes that could change it."""

    index: int
    cpu_s: float
    real_s: float
    affecting: set[str]


class Trial:
    """A pytest plugin that runs the collected tests for each mistake."""

    def __init__(self, mistakes: list[Mistake]) -> None:
        self._mistakes = mistakes
        self._tests: list[pytest.Item] = []

    def pytest_runtestloop(self, session: pytest.Session) -> None:
        if session.testsfailed or not session.items:
            pytest.exit("the tests cannot be collected", 2)
        self._tests = session.items
        import_module("support.scripted.node")  # otherwise each process would load the whole broker
        baselines = list(_in_child(self._measure))
        if len(baselines) < len(self._tests):
            pytest.exit(f"{self._tests[len(baselines)].nodeid} fails without a mistake", 2)
        baselines.sort(key=lambda each: each.cpu_s)
        survivors = sum(self._survives(mistake, baselines) for mistake in self._mistakes)
        pytest.exit(f"{survivors} of {len(self._mistakes)} mistakes survive", int(survivors > 0))

    def _survives(self, mistake: Mistake, baselines: list[Baseline]) -> bool:
        reaching = [each for each in baselines if mistake.name in each.affecting]
        begun = list(_in_child(lambda: self._run_with(mistake, reaching))) if reaching else [None]
        if not begun:
            pytest.exit(f"cannot apply {mistake}", 2)
        if begun[-1] is None:
            print(f"SURVIVES {mistake} | {len(reaching)} tests tried", flush=True)
        else:
            print(f"found    {mistake} | {begun[-1]}", flush=True)
        return begun[-1] is None

    def _measure(self) -> Iterator[Baseline]:
        affecting: set[str] = set()

        def probe(name: str, value: T, makes_a_difference: Callable[[T], object]) -> T:
            if name not in affecting and makes_a_difference(value):
                affecting.add(name)
            return value

        for path in {each.path for each in self._mistakes}:
            mistakes = [each for each in self._mistakes if each.path == path]
            setattr(_module_of(path), PROBE, probe)
            _replace_code(mistakes, with_probes(mistakes[0].source, mistakes))
        for index, (test, following) in enumerate(zip_longest(self._tests, self._tests[1:])):
            affecting.clear()
            cpu_s, real_s = time.process_time(), time.monotonic()
            if not _passes(test, following):
                return
            yield Baseline(index, time.process_time() - cpu_s, time.monotonic() - real_s, affecting.copy())

    def _run_with(self, mistake: Mistake, reaching: list[Baseline]) -> Iterator[str | None]:
        """Yields the name of each test before it runs, and None if all have passed. A hang ends the process."""
        _replace_code([mistake], mistake.changed_source())
        tests = [self._tests[each.index] for each in reaching]
        for baseline, (test, following) in zip(reaching, zip_longest(tests, tests[1:]), strict=True):
            yield test.nodeid
            signal.setitimer(signal.ITIMER_PROF, baseline.cpu_s + EXTRA_CPU_S)
            signal.setitimer(signal.ITIMER_REAL, baseline.real_s + EXTRA_WAIT_S)
            if not _passes(test, following):
                return
        yield None


def _passes(test: pytest.Item, following: pytest.Item | None) -> bool:
    return not any(report.failed for report in runtestprotocol(test, log=False, nextitem=following))


def _in_child(work: Callable[[], Iterator[T]]) -> Iterator[T]:
    """Yields what `work` yields in a forked process, until that ends for any reason."""
    receiver, sender = multiprocessing.Pipe(duplex=False)

    def send_all() -> None:
        for result in work():
            sender.send(result)
        os._exit(0)  # a failed test may have left threads

    child = multiprocessing.get_context("fork").Process(target=send_all, daemon=True)
    child.start()
    sender.close()
    with receiver, suppress(EOFError):
        while True:
            yield receiver.recv()
    child.join()


def _replace_code(mistakes: list[Mistake], source: str) -> None:
    """Give the functions of `mistakes` their code in `source`. All references to them stay valid."""
    module = _module_of(mistakes[0].path)
    compiled = compile(source, str(module.__file__), "exec", dont_inherit=True)
    for function in {each.function for each in mistakes}:
        found: Any = module
        code = compiled
        for name in function.split("."):
            found = vars(found)[name]
            [code] = [each for each in code.co_consts if isinstance(each, CodeType) and each.co_name == name]
        if isinstance(found, cached_property):
            found = found.func
        inspect.unwrap(found.fget if isinstance(found, property) else found).__code__ = code


def _module_of(path: str) -> ModuleType:
    return import_module("millstream." + path.removesuffix(".py").replace("/", "."))


def tests_of(sources: list[str]) -> set[str]:
    """TESTS for a source in DATA_PATH, and the folder of its package for any other."""
    data_path, tests = _matching(DATA_PATH), set[str]()
    for path in sources:
        folder = next(each for each in Path("tests", path).parents if each.is_dir())
        tests.update(TESTS if path in data_path else [str(folder)])
    return {each for each in tests if tests.isdisjoint(map(str, Path(each).parents))}


def _matching(patterns: Iterable[str]) -> list[str]:
    return sorted({os.path.relpath(os.path.realpath(path)) for pattern in patterns for path in glob(pattern)})


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000), help="default: a new one")
    parser.add_argument("--count", type=int, default=100, help="how many mistakes to draw (default: 100)")
    parser.add_argument("--kind", nargs="+", choices=KINDS, default=KINDS, help="the kinds of mistakes to draw")
    parser.add_argument("--source", nargs="+", default=SOURCES, metavar="FILE", help="the modules that get mistakes")
    parser.add_argument("--tests", nargs="+", default=(), metavar="PATH", help="default: those of these modules")
    parser.add_argument("--only", nargs="+", default=(), metavar="NAME", help="these mistakes of an earlier run")
    options = parser.parse_args()
    os.chdir(ROOT)
    if missing := [pattern for pattern in (*options.source, *options.tests) if not glob(pattern)]:
        parser.error(f"there is no {missing[0]} in {ROOT}")
    if options.count < 1:
        parser.error("--count must be at least 1")
    sources = _matching(options.source)
    if others := [path for path in sources if not (path.endswith(".py") and path.startswith(PRODUCT))]:
        parser.error(f"{others[0]} is no module of Millstream. Name files, such as broker/partition/*.py")
    possible = {each.name: each for path in sources for each in mistakes_in(path, Path(path).read_text())}
    if unknown := set(options.only) - possible.keys():
        parser.error(f"there is no mistake {min(unknown)}: its line may have changed")
    # The rank of a mistake depends only on its name, so a seed draws nearly the same ones after a change of the code.
    names = [name for name, each in possible.items() if each.kind in options.kind]
    names.sort(key=lambda name: random.Random(f"{options.seed} {name}").random())
    drawn = [possible[name] for name in options.only or names[: options.count]]
    if not drawn:
        parser.error("no such mistake can be made in these modules")
    print(f"seed {options.seed}: {len(drawn)} of {len(possible)} possible mistakes", flush=True)
    os.environ["MILLSTREAM_NO_EXTENSIONS"] = "1"
    with TemporaryDirectory() as directory:
        arguments = ["-qq", "--tb=no", "--hypothesis-seed=0", f"--basetemp={directory}/tests", "-m", "not slow"]
        return pytest.main([*arguments, *_matching(options.tests or tests_of(sources))], plugins=[Trial(drawn)])


if __name__ == "__main__":
    sys.exit(main())
