"""Applies the set-up file of a test run to a cluster that the tests have not started."""

from __future__ import annotations

from contextlib import closing
from os import PathLike

from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.setup import SetupError, Target, apply_setup, read_setup
from millstream.broker.setup.access import check_administrators
from millstream.broker.tools.cli.variables_for_tests import registry_login, with_login
from millstream.broker.tools.testing.arguments import warn
from millstream.broker.tools.testing.cluster import Cluster
from millstream.broker.tools.testing.cluster_client import WAIT_TIMEOUT_S, ClusterClient
from millstream.broker.tools.testing.host_process import ClusterError


def apply_to_running(path: str | PathLike[str], cluster: ClusterClient) -> None:
    """Apply a set-up file to a running cluster. Raises ClusterError unless all of it is applied."""
    bootstrap = Bootstrap(parse_addresses(cluster.bootstrap), WAIT_TIMEOUT_S, cluster._security())
    try:
        replicas_max = len(cluster.nodes) if isinstance(cluster, Cluster) else None
        setup = read_setup(path, with_mirrors=False).with_replicas_max(replicas_max)
        registry = with_login(cluster.schema_registry.partition(",")[0], registry_login(cluster.client_settings))
        with closing(Client(bootstrap)) as client:
            losses = check_administrators(client, setup)
            outcome = apply_setup(setup, Target.of(client, setup, registry))
    except SetupError as error:
        advice = ". If the file has ACLs, schemas or password variables, also pass it to `cluster run --setup`"
        raise ClusterError(f"{error}{advice if isinstance(cluster, Cluster) else ''}") from None
    for text in (*losses, *outcome.warnings):
        warn(text)
    if outcome.conflicts:
        raise ClusterError("; ".join(outcome.conflicts))
