"""Runs the shell scripts of docs/guides/ci.md as they are printed, and the steps of its workflows."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from style.source_files import ROOT
from support.processes.ended import wait_until_ended
from support.toolchains.installs import conda_program, need

TIMEOUT_S = 90
GUIDE = (ROOT / "docs" / "guides" / "ci.md").read_text(encoding="utf-8")
# Each block of YAML begins with a comment that names its file.
FILES = dict(re.findall(r"```yaml\n# (\S+)\n(.*?)```", GUIDE, re.DOTALL))
SCRIPTS = dict(re.findall(r"^## ([^\n]*)\n(?:(?!^## ).)*?```sh\n(.*?)```", GUIDE, re.DOTALL | re.MULTILINE))
BACKGROUND = SCRIPTS["In the background, on a random port"]
RUN_TESTS = """#!/bin/sh
set -e
echo "$KAFKA_BOOTSTRAP_SERVERS" >address
millstream topics list >topics
echo "one coffee" | millstream produce orders
millstream consume orders >received
exit "${STATUS:-0}"
"""


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """A checkout with the command `./run-tests`. The `millstream` in its folder bin records the ids of processes."""
    (tmp_path / "bin").mkdir()
    (tmp_path / "temporary").mkdir()
    (tmp_path / "millstream.yaml").write_text(FILES["millstream.yaml"])
    command = f'#!/bin/sh\necho $$ >>"{tmp_path}/pids"\nexec "{sys.executable}" -m millstream "$@"\n'
    for name, text in (("run-tests", RUN_TESTS), ("bin/millstream", command)):
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    return tmp_path


def run(project: Path, script: str, *shell: str, **variables: str) -> tuple[int, str]:
    path = os.pathsep.join([str(project / "bin"), str(Path(sys.executable).parent), os.environ["PATH"]])
    outcome = subprocess.run(
        [*shell, "-c", script],
        cwd=project,
        env={**os.environ, "PATH": path, "TMPDIR": str(project / "temporary"), **variables},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=TIMEOUT_S,
    )
    return outcome.returncode, outcome.stdout


def check_that_tests_ran_and_broker_ended(project: Path) -> None:
    assert (project / "received").read_text() == "one coffee\n"
    assert re.fullmatch(r"127\.0\.0\.1:(?!9092$)\d+", (project / "address").read_text().strip())
    for pid in (project / "pids").read_text().split():
        wait_until_ended(int(pid), deadline_s=TIMEOUT_S)


def test_every_block_of_the_guide_is_found() -> None:
    assert GUIDE.count("```") == 2 * (len(FILES) + len(SCRIPTS))


@pytest.mark.exhaustive
@pytest.mark.parametrize("title", SCRIPTS)
def test_script_runs_the_tests_and_leaves_nothing_behind(project: Path, title: str) -> None:
    if "/dev/shm" in SCRIPTS[title] and not Path("/dev/shm").is_dir():
        pytest.skip("needs /dev/shm")

    status, output = run(project, SCRIPTS[title], "sh", "-eu")

    assert status == 0, output
    check_that_tests_ran_and_broker_ended(project)
    assert ("payments" in (project / "topics").read_text()) == ("--setup" in SCRIPTS[title])
    assert not list((project / "temporary").iterdir())


@pytest.mark.exhaustive
def test_background_script_stops_the_broker_and_fails_when_the_tests_fail(project: Path) -> None:
    assert run(project, BACKGROUND, "bash", STATUS="7")[0] == 7
    check_that_tests_ran_and_broker_ended(project)


@pytest.mark.exhaustive
def test_background_script_says_why_the_broker_does_not_start(project: Path) -> None:
    status, output = run(project, BACKGROUND, "bash", KAFKA_NUM_PARTITIONS="many")

    assert status == 1
    assert "num.partitions" in output
    assert not (project / "address").exists()


@pytest.mark.exhaustive
@pytest.mark.parametrize("name", [name for name in FILES if name.startswith(".github")])
def test_steps_of_a_github_workflow_run_the_tests(project: Path, name: str) -> None:
    """As on a runner, each step has its own shell, and the variables that earlier ones wrote to GITHUB_ENV."""
    need("bash", *["jq"] * ("jq " in FILES[name]))
    temporary, passed_on = project / "temporary", project / "variables"
    passed_on.touch()

    for step in yaml.safe_load(FILES[name])["jobs"]["test"]["steps"]:
        if "uses" in step or step["run"].startswith("pipx install"):
            continue
        variables = dict(line.split("=", 1) for line in passed_on.read_text().splitlines())
        variables |= {"GITHUB_ENV": str(passed_on), "RUNNER_TEMP": str(temporary)}
        status, output = run(project, step["run"], "bash", "-e", **variables)
        assert status == 0, output

    check_that_tests_ran_and_broker_ended(project)
    assert ("payments" in (project / "topics").read_text()) == ("--setup" in FILES[name])
    assert "working-directory" not in FILES[name]


@pytest.mark.exhaustive
def test_script_of_the_gitlab_job_runs_the_tests(project: Path) -> None:
    script = "\n".join(yaml.safe_load(FILES[".gitlab-ci.yml"])["test"]["script"])

    status, output = run(project, script, "bash", "-eo", "pipefail")

    assert status == 0, output
    check_that_tests_ran_and_broker_ended(project)


@pytest.mark.toolchain
@pytest.mark.parametrize("name", [name for name in FILES if name.startswith(".github")])
def test_actionlint_accepts_the_workflow(name: str) -> None:
    command = [conda_program("actionlint", "actionlint"), "-"]

    outcome = subprocess.run(command, input=FILES[name], capture_output=True, text=True, timeout=TIMEOUT_S)

    assert outcome.returncode == 0, outcome.stdout + outcome.stderr
