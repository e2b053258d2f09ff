"""Runs the programs in examples/ and checks their output."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
from style.source_files import ROOT
from support.processes.application_tests import run_application_tests
from support.processes.broker_process import BrokerProcess

import millstream
from millstream.broker.tools.cli.app import run as run_command

TIMEOUT_S = 90


def run(name: str, *arguments: str) -> str:
    command = [sys.executable, str(ROOT / "examples" / name), *arguments]
    outcome = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S)
    assert outcome.returncode == 0, outcome.stdout + outcome.stderr
    return outcome.stdout


@pytest.mark.parametrize(
    "name",
    [
        "benchmark",
        "compacted_topic",
        "consumer_group",
        "delayed_job",
        "job_queue",
        "produce_and_consume",
        "redrive",
    ],
)
def test_help_names_the_arguments(name: str) -> None:
    assert "HOST:PORT" in run(f"{name}.py", "--help")


@pytest.mark.exhaustive
def test_produce_and_consume_prints_the_records_it_wrote(broker: BrokerProcess) -> None:
    assert run("produce_and_consume.py", broker.bootstrap).splitlines()[-1] == "offset 9: hello 9"


@pytest.mark.exhaustive
def test_consumer_group_reassigns_all_partitions_when_a_member_leaves(broker: BrokerProcess) -> None:
    assert run("consumer_group.py", broker.bootstrap).splitlines()[-1] == "second has partitions [0, 1, 2, 3]"


@pytest.mark.exhaustive
def test_job_queue_delivers_failed_jobs_again(broker: BrokerProcess) -> None:
    assert run("job_queue.py", broker.bootstrap).endswith("3 jobs failed once, and all were done in the end\n")


@pytest.mark.exhaustive
def test_delayed_job_is_not_early(broker: BrokerProcess) -> None:
    found = dict(re.findall(r"(\w+) Ada: after (\S+) s", run("delayed_job.py", broker.bootstrap)))

    assert found.keys() == {"welcome", "remind"}
    assert float(found["remind"]) >= 2


@pytest.mark.exhaustive
def test_redrive_gives_failed_jobs_back(broker: BrokerProcess) -> None:
    lines = run("redrive.py", broker.bootstrap).splitlines()

    assert {line for line in lines if line.endswith(": failed")} == {f"mail {number}: failed" for number in range(3)}
    assert {line for line in lines if line.endswith(": sent")} == {f"mail {number}: sent" for number in range(3)}


@pytest.mark.exhaustive
def test_compacted_topic_prints_the_newest_value_of_each_key(broker: BrokerProcess) -> None:
    assert run("compacted_topic.py", broker.bootstrap) == "{'apple': '5', 'plum': '2'}\n"


@pytest.mark.exhaustive
def test_benchmark_prints_a_result_for_each_acks_value(broker: BrokerProcess) -> None:
    lines = run("benchmark.py", broker.bootstrap, "2s").splitlines()
    assert [line.partition(":")[0] for line in lines] == ["acks=1", "acks=all"]


@pytest.mark.exhaustive
def test_cluster_failover_keeps_every_acknowledged_record() -> None:
    assert "2000 of 2000 records were acknowledged, 2000 are stored" in run("cluster_failover.py")


@pytest.mark.exhaustive
def test_cells_of_the_notebook_and_of_its_guide_can_run_twice(tmp_path: Path) -> None:
    notebook = json.loads((ROOT / "examples" / "notebook.ipynb").read_text(encoding="utf-8"))
    cells = ["".join(cell["source"]) for cell in notebook["cells"] if cell["cell_type"] == "code"]
    guide = (ROOT / "docs" / "guides" / "embedding.md").read_text(encoding="utf-8")
    blocks = re.findall(r"```python\n(.*?)```", guide, re.DOTALL)
    program = "\n".join([*cells[:2], *cells, blocks[0], *blocks])

    lines = subprocess.check_output([sys.executable, "-c", program], cwd=tmp_path, text=True).splitlines()

    assert lines[:6] == ["Oslo 4", "Lima 19", "Pune 31"] * 2
    assert lines[6:] == ["[b'one coffee']", "[b'one coffee', b'one coffee']", "b'one tea'"]


@pytest.mark.exhaustive
def test_tests_in_the_testing_guide_and_in_the_examples_pass(tmp_path: Path) -> None:
    """In the guide, each block of Python begins with a comment that names its file."""
    pytest.importorskip("pytest_asyncio")
    guide = (ROOT / "docs" / "guides" / "testing.md").read_text(encoding="utf-8")
    blocks = re.findall(r"```python\n# (\S+)\n(.*?)```", guide, re.DOTALL)
    assert len(blocks) == guide.count("```python")
    files = {f"guide/{name}": code for name, code in blocks}
    # These tests begin with a backup, and the others without data.
    for name in ("conftest.py", "test_real_orders.py", "test_real_failover.py"):
        files[f"real_data/{name}"] = files.pop(f"guide/{name}")
    with millstream.Cluster(directory=tmp_path / "former") as cluster:
        cluster.produce("orders", ['{"customer": "alice"}'])
        data = tmp_path / "former" / "node-1" / "data"
        assert run_command(["backup", str(tmp_path / "orders.backup"), "--data", str(data)]) == 0
    files |= {f"examples/{path.name}": path.read_text() for path in (ROOT / "examples" / "testing").glob("*.py")}
    for name, code in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(code)
    output = run_application_tests(tmp_path)
    tests = sum(len(re.findall(r"^(?:async )?def test_", code, re.MULTILINE)) for code in files.values())
    assert f" {tests} passed in " in output, output
