"""The files of a local cluster that is started with `--secure`."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from millstream.broker.client.errors import ClientError
from millstream.broker.tools.cli.cluster.local_cluster import LocalCluster


def test_other_users_of_this_machine_cannot_read_the_passwords(tmp_path: Path) -> None:
    LocalCluster(tmp_path, node_count=1, first_port=0, settings={}, is_secure=True)
    passwords = json.loads((tmp_path / "security" / "passwords.json").read_text()).values()
    files = [path for path in tmp_path.rglob("*") if path.is_file() and path.stat().st_mode & 0o077]
    assert not [path for path in files if any(password.encode() in path.read_bytes() for password in passwords)]


def test_existing_cluster_without_logins_is_not_made_secure(tmp_path: Path) -> None:
    LocalCluster(tmp_path, node_count=1, first_port=0, settings={})
    (tmp_path / "node-1" / "data").mkdir()
    with pytest.raises(ClientError, match="choose another directory"):
        LocalCluster(tmp_path, node_count=1, first_port=0, settings={}, is_secure=True)
