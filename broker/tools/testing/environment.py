"""Leads the commands and programs that a test of pytest starts to the cluster of its fixture."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from millstream.broker.tools.cli.variables_for_tests import (
    COMMAND_CONFIG_VARIABLE,
    REGISTRY_VARIABLE,
    environment_of_test,
    registry_login,
)
from millstream.broker.tools.testing.cluster import Cluster
from millstream.broker.tools.testing.cluster_client import ClusterClient

if TYPE_CHECKING:
    import pytest


def set_environment(patch: pytest.MonkeyPatch, cluster: ClusterClient, removable: set[tuple[str, str]]) -> None:
    """Let the environment variables of this process name `cluster`, until `patch` is undone.

    The variables of Millstream's commands always change, because a suite may load them from a `.env` file. Only the
    suite's own SCHEMA_REGISTRY_URL stays if the cluster has no registry, and its login for a cluster that it has named.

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
    kept = {REGISTRY_VARIABLE} if isinstance(cluster, Cluster) else {REGISTRY_VARIABLE, COMMAND_CONFIG_VARIABLE}
    wanted = {name: value for name, value in os.environ.items() - removable if name in kept} | wanted
    if command_config == "":
        wanted.setdefault(COMMAND_CONFIG_VARIABLE, "")  # or the next `load_dotenv()` would set it again
    for name in os.environ.keys() - wanted.keys():
        patch.delenv(name)
    for name, value in wanted.items() - os.environ.items():
        patch.setenv(name, value)
        removable.add((name, value))
