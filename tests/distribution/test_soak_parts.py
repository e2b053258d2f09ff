"""`scripts/soak all`."""

from __future__ import annotations

import yaml
from soaks.all import PARTS, ROOT, run_parts


def test_workflow_runs_every_part():
    workflow = yaml.safe_load((ROOT / ".github/workflows/soak.yaml").read_text())

    commands = workflow["jobs"]["run"]["strategy"]["matrix"]["soak"]

    assert [each for each in commands if each.startswith("all ")] == [f"all {name}" for name in PARTS]


def test_failed_part_is_named_and_does_not_end_the_run(capfd):
    status = run_parts({"first": ["false"], "second": ["true"]})

    output = capfd.readouterr().out
    assert status == 1
    assert "second           passed" in output
    assert output.endswith("scripts/soak all first\n")


def test_parts_judge_their_skips_as_ci_does(monkeypatch):
    monkeypatch.delenv("CI", raising=False)

    assert run_parts({"any": ["sh", "-c", 'test "$CI" = true']}) == 0
