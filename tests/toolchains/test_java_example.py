"""The Java example: a service that runs across resets, with the users and ACLs of its set-up file."""

import os
import shutil
import subprocess
import sys
from xml.etree import ElementTree

import pytest
from support.toolchains.installs import QUICK_JAVA, ROOT, installed, maven, need

pytestmark = pytest.mark.toolchain

EXAMPLE = ROOT / "examples" / "testing" / "java"


def test_example_in_java_passes(tmp_path):
    need("java", "javac", "mvn")
    pom = EXAMPLE / "pom.xml"
    installed("java-example", [pom], fetch=lambda at: maven("-f", str(pom), "dependency:resolve", directory=at))
    project = shutil.copytree(EXAMPLE, tmp_path / "java", ignore=shutil.ignore_patterns("target"))
    command = [sys.executable, "-m", "millstream", "cluster", "run", "--setup", "millstream.yaml", "--"]
    options = " ".join([*QUICK_JAVA, os.environ.get("MAVEN_OPTS", "")])

    outcome = subprocess.run(
        [*command, "mvn", "-q", "test", "-DforkCount=0"],  # saves the start of a second JVM
        cwd=project,
        env={**os.environ, "MAVEN_OPTS": options, "TMPDIR": str(tmp_path)},
        capture_output=True,
        text=True,
    )

    assert outcome.returncode == 0, outcome.stdout + outcome.stderr
    report = ElementTree.parse(project / "target" / "surefire-reports" / "TEST-OrdersTest.xml").getroot()
    assert (report.get("tests"), report.get("skipped")) == ("3", "0")
