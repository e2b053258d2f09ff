"""A node loads only what nearly every client needs. Everything else would stay in its memory."""

from __future__ import annotations

import signal
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

OF_MILLSTREAM = {
    "extensions.backup",
    "extensions.faults",
    "extensions.mirrors",
    "extensions.schemas",
    "extensions.setup",
    "extensions.telemetry",
    "extensions.tiering",
    "record_files",
    "schemas",
    "setup",
    "share_coordinator",
    "share_partitions",
    "tools.bench",
    "tools.testing",
    # The console, which nobody has opened, and what only HTTP requests need.
    "extensions.console",
    "network.http_connection",
    "security.kerberos",
}
OF_OTHERS = {
    "argparse",
    "csv",
    "cryptography",
    "email",
    "fastavro",
    "grpc",
    "h11",
    "http.client",
    "importlib.metadata",
    "jsonschema_rs",
    "obstore",
    "pydantic",
    "regex",
    "rich",
    "tempfile",
    "typer",
    "urllib3",
    "xml",
    "zipfile",
}


def test_modules_that_are_looked_for_exist() -> None:
    assert all(find_spec(f"millstream.broker.{name}") for name in OF_MILLSTREAM)


@pytest.mark.exhaustive
@pytest.mark.slow
def test_idle_node_has_not_imported_what_few_clients_need(tmp_path: Path) -> None:
    settings = [f"log.dirs={tmp_path / 'data'}", "listeners=PLAINTEXT://127.0.0.1:0", "admin.port=0"]
    arguments = [argument for setting in settings for argument in ("--set", setting)]
    log = tmp_path / "log"
    with log.open("wb") as stderr:
        node = subprocess.Popen(
            [sys.executable, "-X", "importtime", "-m", "millstream", "serve", "--json", *arguments],
            stdout=subprocess.PIPE,
            stderr=stderr,
        )
        assert node.stdout is not None
        is_ready = bool(node.stdout.readline())
        node.send_signal(signal.SIGTERM)
        node.communicate()

    assert is_ready, log.read_text()
    # For example "import time:   231 |   231 |   millstream.wal.errors".
    lines = [line.rpartition("|")[2].strip() for line in log.read_text().splitlines() if line.startswith("import time")]
    unwanted = OF_OTHERS | {f"millstream.broker.{name}" for name in OF_MILLSTREAM}
    assert "millstream.broker.node.node" in lines
    assert not [name for name in lines if any(f"{name}.".startswith(f"{each}.") for each in unwanted)]
