"""`scripts/soak mutants` tells found mistakes from survivors, and changes no file."""

from __future__ import annotations

import itertools
import os
import subprocess
import sys
from pathlib import Path
from types import ModuleType

import pytest
from soaks import mutants
from soaks._mistakes import KINDS, PROBE, mistakes_in, with_probes

ROOT = Path(__file__).resolve().parents[2]
SAMPLE = """
def sample(a, b):
    found = ["é", min(a, b), a or None]
    if a < b and (a or
                  b == 2):
        found.append(1 if b else 2)
        found[0] = a >= 1
    elif a and found.pop():
        return None
    return found
"""
TEST_OF_WAITERS = """
from millstream.broker.partition.offset_waiters import OffsetWaiters

def test_advance():
    waiters = OffsetWaiters(0)
    while waiters.advance(1):
        assert waiters.progress == 1
"""


def call(source, arguments, **names):
    exec(source, names)
    return names["sample"](*arguments)


@pytest.mark.parametrize("arguments", list(itertools.product(range(3), repeat=2)))
def test_probes_change_nothing_and_report_every_mistake_that_would(arguments):
    mistakes, reported = list(mistakes_in("sample.py", SAMPLE)), set()

    def probe(name, value, makes_a_difference):
        if makes_a_difference(value):
            reported.add(name)
        return value

    right = call(with_probes(SAMPLE, mistakes), arguments, **{PROBE: probe})

    assert right == call(SAMPLE, arguments)
    assert {each.kind for each in mistakes} == set(KINDS)
    wrong = {each.name for each in mistakes if call(each.changed_source(), arguments) != right}
    assert set() < wrong <= reported < {each.name for each in mistakes}


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--count 0", "at least 1"),
        ("--source broker/partition", "is no module"),
        ("--source scripts/check.py", "is no module"),
        ("--source broker/log/producers/__init__.py", "no such mistake"),
    ],
)
def test_run_that_could_try_nothing_is_refused(monkeypatch, capsys, arguments, message):
    monkeypatch.chdir(ROOT)
    monkeypatch.setattr(sys, "argv", ["mutants", *arguments.split()])

    with pytest.raises(SystemExit, match="2"):
        mutants.main()

    assert message in capsys.readouterr().err


def test_module_is_tried_with_the_tests_of_its_own_package(monkeypatch):
    monkeypatch.chdir(ROOT)

    assert mutants.tests_of(["broker/groups/offset_store.py"]) == {"tests/broker/groups"}
    assert mutants.tests_of(["broker/partition/leader.py"]) == set(mutants.TESTS)


def test_default_run_includes_the_controller_groups_and_tiering(monkeypatch):
    monkeypatch.chdir(ROOT)

    tests = mutants.tests_of(mutants._matching(mutants.SOURCES))

    assert tests - set(mutants.TESTS) == {f"tests/broker/{x}" for x in ("controller", "groups", "extensions/tiering")}


def test_mistake_takes_effect_in_a_cached_property(monkeypatch):
    source = "import functools\nclass Sample:\n @functools.cached_property\n def value(self):\n  return min(1, 2)\n"
    module = ModuleType("millstream.sample")
    module.__file__ = "sample.py"
    exec(source, vars(module))
    monkeypatch.setitem(sys.modules, module.__name__, module)

    mutants._replace_code(list(mistakes_in("sample.py", source)), source.replace("min", "max"))

    assert module.Sample().value == 2


@pytest.mark.exhaustive
def test_failure_and_hang_find_a_mistake_also_in_a_compiled_module(tmp_path):
    path = "broker/partition/offset_waiters.py"
    test, modified_ns = tmp_path / "test_waiters.py", (ROOT / path).stat().st_mtime_ns
    test.write_text(TEST_OF_WAITERS)
    mistakes = [each for each in mistakes_in(path, (ROOT / path).read_text()) if each.function.endswith(".advance")]
    changes = ("self.progress = end_offset -> pass", "-> end_offset < self.progress", "-> queue")
    names = [next(each.name for each in mistakes if str(each).endswith(change)) for change in changes]

    ended = subprocess.run(
        [sys.executable, "-m", "soaks.mutants", "--source", path, "--tests", test, "--only", *names],
        env=os.environ | {"PYTHONPATH": f"{ROOT}:{ROOT}/tests:{ROOT}/scripts"},
        capture_output=True,
        text=True,
    )

    assert [line.split()[0] for line in ended.stdout.splitlines() if path in line] == ["found", "found", "SURVIVES"]
    assert ended.returncode == 1
    assert (ROOT / path).stat().st_mtime_ns == modified_ns
