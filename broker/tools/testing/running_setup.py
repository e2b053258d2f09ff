"""Applies the set-up file of a test run to a cluster that the tests have not started."""

from __future__ import annotations

from os import PathLike

from millstream.broker.client.client import Bootstrap, parse_addresses
from millstream.broker.extensions.setup import SetupError, apply_setup, read_setup
from millstream.broker.tools.testing.arguments import warn
from millstream.broker.tools.testing.cluster_client import WAIT_TIMEOUT_S
from millstream.broker.tools.testing.host_process import ClusterError


def apply_to_running(path: str | PathLike[str], bootstrap: str, registries: str) -> None:
    """Apply a set-up file to a running cluster.

    `registries` are URLs with commas between them, or empty. Raises ClusterError unless all of it is applied."""
    try:
        outcome = apply_setup(
            read_setup(path),
            Bootstrap(parse_addresses(bootstrap), WAIT_TIMEOUT_S),
            registry=registries.partition(",")[0] or None,
        )
    except SetupError as error:
        raise ClusterError(str(error)) from None
    for text in outcome.warnings:
        warn(text)
    if outcome.conflicts:
        raise ClusterError("; ".join(outcome.conflicts))
