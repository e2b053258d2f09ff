"""Follows "Erase a key" on three nodes, and searches every file."""

from __future__ import annotations

import time

import pytest
from support.manual import Page
from support.processes.cluster_process import ClusterProcess
from support.waiting import pause_after, wait_until

KEY, VALUE = b"customer-7", b"ada.lovelace@example.org"
SHORT = {
    "log.cleaner.backoff.ms": "100",
    "log.cleaner.max.compaction.lag.ms": "2000",
    "log.cleaner.delete.retention.ms": "100",
    "log.flush.offset.checkpoint.interval.ms": "100",
}


def files_with(text, directory):
    while True:
        try:
            return sorted(path for path in directory.rglob("*") if path.is_file() and text in path.read_bytes())
        except FileNotFoundError:
            continue  # a node has renamed it


@pytest.mark.exhaustive
@pytest.mark.timeout(1500)
@pytest.mark.parametrize("settings", [SHORT, {}], ids=["short periods", "defaults"])
def test_erased_value_leaves_every_file_and_new_backups(tmp_path, settings):
    with (
        ClusterProcess(tmp_path / "nodes", settings=settings) as cluster,
        Page("../reference/guarantees.md", tmp_path, cluster.bootstrap, {}, heading="Erase a key") as page,
    ):
        directories = [node.data_directory for node in cluster.nodes.values()]
        page.shell(
            "millstream topics create customers -p 3 -r 3 -c cleanup.policy=compact; "
            f"printf '{KEY.decode()}:{VALUE.decode()}\\nother:stays\\n' | millstream produce customers -K:"
        ).check_returncode()
        wait_until(
            lambda: all({path.suffix for path in files_with(VALUE, each)} == {".log", ".wal"} for each in directories)
        )

        page.run_through("records erase")

        began_s = time.monotonic()
        while files_with(KEY if settings else VALUE, tmp_path):  # the tombstone stays for delete.retention.ms
            pause_after(began_s)
        page.shell(f"millstream backup backup --data {directories[0]}").check_returncode()
        assert files_with(b"stays", tmp_path / "backup")
        assert files_with(VALUE, tmp_path) == []
        assert page.shell("millstream consume customers").stdout.split().count("stays") == 1
