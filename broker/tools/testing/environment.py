"""Leads the commands and programs that a test of pytest starts to the cluster of its fixture."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from millstream.broker.tools.cli.variables_for_tests import environment_of_test, registry_login
from millstream.broker.tools.testing.cluster import Cluster
from millstream.broker.tools.testing.cluster_client import ClusterClient

if TYPE_CHECKING:
    import pytest


def set_environment(patch: pytest.MonkeyPatch, cluster: ClusterClient, removable: set[tuple[str, str]]) -> None:
    """Let the environment variables of this process name `cluster`, until `patch` is undone.

    `removable` has the name and value of each variable that the suite has not set itself. It gets the new ones too."""
    command_config: str | None = ""
    outer = dict(os.environ)
    if isinstance(cluster, Cluster):
        command_config = None if cluster._needs_other_login else str(cluster.command_config or "")
        outer |= cluster._variables
    wanted = environment_of_test(
        outer,
        bootstrap=cluster.bootstrap,
        registry=cluster.schema_registry,
        command_config=command_config,
        directory=cluster.directory if isinstance(cluster, Cluster) else None,
        login=registry_login(cluster.client_settings),
    )
    wanted |= {name: value for name, value in os.environ.items() - removable if not wanted.get(name)}
    for name in os.environ.keys() - wanted.keys():
        patch.delenv(name)
    for name, value in wanted.items() - os.environ.items():
        patch.setenv(name, value)
        removable.add((name, value))
