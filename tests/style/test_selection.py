"""The choice of tests for `./scripts/test`, for CI and for `scripts/soak all`."""

from __future__ import annotations

from contextlib import nullcontext

import pytest
from support.selection import TESTS, QuickTests, SoakTests
from support.skips import allowed_skips

LISTS = {
    "fast": ["log"],
    "slow": ["cluster/test_kill.py::test_one", "log/costly/test_crash.py", "cluster/test_store.py::test_read[folder]"],
    "omitted": ["log/costly"],
}


def exists(name):
    path, _, test = name.partition("[")[0].partition("::")
    return (TESTS / path).exists() and (not test or f"def {test}(" in (TESTS / path).read_text())


def test_every_listed_name_exists():
    skipped = [name for each in allowed_skips() for name in each.tests]

    assert [name for name in (*QuickTests.read().kinds, *SoakTests.read().in_ci, *skipped) if not exists(name)] == []


@pytest.mark.parametrize(
    ("test", "marks", "case_index", "is_included"),
    [
        ("logins/test_matrix.py::test_any", ["exhaustive"], 0, True),
        ("logins/test_matrix.py::test_any", ["slow"], 0, False),
        ("logins/test_matrix.py::test_any", ["exhaustive", "timing"], 0, False),
        ("logins/test_matrix.py::test_plain[java]", ["exhaustive"], 1, False),
        ("log/test_crash.py::test_any[0]", ["exhaustive"], 0, False),
        ("log/test_crash.py::test_any[1]", ["exhaustive"], 1, True),
        ("log/test_crash.py::test_any[1]", [], 1, False),
        ("log/test_crash.py::test_rules[1]", ["exhaustive"], 1, False),
        ("log/test_crash.py::test_rules[2]", ["exhaustive"], 2, True),
        ("cluster/test_new.py::test_any[1]", ["exhaustive"], 1, False),
    ],
)
def test_only_listed_exhaustive_tests_leave_ci(test, marks, case_index, is_included):
    lists = {"all": ["logins"], "further_cases": ["log"], "none": ["logins/test_matrix.py::test_plain"]}
    soak = SoakTests({**lists, "cases_in_ci": {"log/test_crash.py::test_rules": 2}})

    assert soak.includes(test, marks, case_index=case_index) == is_included


@pytest.mark.parametrize("mark", ["soak", "exhaustive"])
def test_collection_refuses_a_test_that_sets_the_mark_soak_itself(request, mark):
    item = pytest.Function.from_parent(request.node.parent, name="test_new", callobj=lambda: None)
    item.add_marker(mark)
    conftest = request.config.pluginmanager.get_plugin(str(TESTS / "conftest.py"))

    with pytest.raises(AssertionError, match="list it in soak") if mark == "soak" else nullcontext():
        conftest.pytest_collection_modifyitems(request.config, [item])


@pytest.mark.parametrize(
    ("test", "marks", "is_included"),
    [
        ("log/test_new.py::test_any[a/b]", [], True),
        ("log/test_new.py::test_any", ["slow"], False),
        ("logins/test_new.py::test_any", [], False),
        ("log/costly/test_new.py::test_any", [], False),
        ("log/costly/test_crash.py::test_any", ["slow"], True),
        ("log/costly/test_crash.py::test_any", ["slow", "exhaustive"], False),
        ("cluster/test_kill.py::test_one[3]", ["slow"], True),
        ("cluster/test_kill.py::test_one_more", ["slow"], False),
        ("cluster/test_store.py::test_read[folder]", ["slow"], True),
        ("cluster/test_store.py::test_read[bucket]", ["slow"], False),
    ],
)
def test_longest_name_decides(test, marks, is_included):
    assert QuickTests(LISTS).includes(test, marks) == is_included


@pytest.mark.parametrize(
    ("name", "text", "is_imported"),
    [
        ("log/test_new.py", "@pytest.mark.slow", True),
        ("log/test_new.py", "pytestmark = pytest.mark.timeout(9)", True),
        ("log/test_new.py", "pytestmark = [pytest.mark.timeout(9), pytest.mark.slow]", False),
        ("log/costly/test_new.py", "", False),
        ("log/costly/test_crash.py", "pytestmark = pytest.mark.slow", True),
        ("cluster/test_kill.py", "", True),
        ("cluster/test_new.py", "", False),
    ],
)
def test_file_is_imported_only_when_it_can_have_a_quick_test(tmp_path, name, text, is_imported):
    file, quick = tmp_path / name, QuickTests(LISTS, tmp_path)
    file.parent.mkdir(parents=True)
    file.write_text(text)

    assert quick.needs(file.parent)
    assert quick.needs(file) == is_imported
