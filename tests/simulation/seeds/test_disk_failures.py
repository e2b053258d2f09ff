"""Each distinct operation of a disk fails once. `scripts/soak disks` fails them in all ways and places."""

from __future__ import annotations

import re

import pytest

from simulation.invariants.checker import rule_of
from simulation.invariants.disk_failures import INVARIANTS
from simulation.mutants.disk_failure import MUTANTS
from simulation.scenarios.disk_failure import ACTIVITIES, DiskFailureScenario, cases, one_case_each

# Simulated time does not depend on the load of the computer, but the limit for hanging tests does.
pytestmark = [pytest.mark.exhaustive, pytest.mark.timeout(1800)]


@pytest.mark.parametrize("activity", ACTIVITIES)
def test_cluster_survives_the_failure_of_each_operation(activity):
    chosen = one_case_each(activity)
    assert chosen
    for case in chosen:
        scenario = DiskFailureScenario(case, is_brief=True)

        scenario.run()

        assert scenario.disks.failed, f"{case} has not happened"


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: f"{mutant.mutate.__name__}-{mutant.activity}")
def test_case_passes_but_detects_the_mutant(mutant, monkeypatch):
    case = next(each for each in cases(mutant.activity) if re.search(mutant.case, str(each)))
    DiskFailureScenario(case).run()

    mutant.mutate(monkeypatch)

    with pytest.raises(AssertionError, match=f"^{rule_of(mutant.rule)}"):
        DiskFailureScenario(case).run()


def test_each_invariant_of_disk_failures_detects_a_mutant():
    assert {mutant.rule for mutant in MUTANTS} == set(INVARIANTS)


@pytest.mark.parametrize(
    "name",
    [
        "creation: make_directory PARTITION by LogManager.get_or_create: leader EIO always",
        "creation: read PARTITION/N.log by ColdRead.attempt: leader EIO always",
        "creation: read PARTITION/N.log by ColdRead.attempt: leader ENOSPC always",
        "append: datasync data/journal/N.wal by Journal.write_commit: all EIO always",
        "append: datasync data/journal/N.wal by Journal.write_commit: one-down EIO once",
        "creation: datasync data/metadata/N.wal by Journal.commit: all EIO always",
        "repair: sync_directory PARTITION by NewSegment.finish: leader EIO once",
    ],
)
def test_cluster_survives_the_hardest_cases(name):
    [case] = [each for each in cases(name.partition(":")[0]) if str(each) == name]

    DiskFailureScenario(case, is_brief=True).run()
