"""The schema registry with a client of another language."""

from __future__ import annotations

import json
import subprocess

import pytest
from support.toolchains.clients import node_packages

import millstream

pytestmark = pytest.mark.toolchain

TIMEOUT_S = 60.0


def test_node_client_reads_what_it_wrote_with_each_type_of_schema() -> None:
    script = node_packages() / "schema_registry.js"
    with millstream.Cluster(settings={"schema.registry.enable": True}) as cluster:
        finished = subprocess.run(
            ["node", str(script), cluster.schema_registry],
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
    assert finished.returncode == 0, finished.stderr
    assert json.loads(finished.stdout) == {"AVRO": {"id": 7}, "JSON": {"id": 7}, "PROTOBUF": {"id": 7}}
