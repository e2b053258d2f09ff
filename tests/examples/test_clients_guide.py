"""Runs the consumer in docs/guides/clients.md."""

from __future__ import annotations

import re
import subprocess
import sys

import pytest
from style.source_files import ROOT

import millstream


@pytest.mark.exhaustive
def test_consumer_with_kafka_python_gets_its_partitions_when_the_assignment_is_late() -> None:
    guide = (ROOT / "docs" / "guides" / "clients.md").read_text(encoding="utf-8")
    [program] = re.findall(r"```python\n(from kafka .*?)```", guide, re.DOTALL)
    with millstream.Cluster() as cluster:
        cluster.produce("orders", ["one coffee"])
        late = cluster.delay("SyncGroup", seconds=0.25)
        command = [sys.executable, "-u", "-c", program.replace("127.0.0.1:9092", cluster.bootstrap)]

        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as consumer:
            try:
                assert consumer.stdout.readline() == "b'one coffee'\n"
            finally:
                consumer.kill()

        assert late.applied
