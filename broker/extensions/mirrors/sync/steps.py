"""Runs the steps of a mirror's refresh with two clients: one of the source, and one of this cluster.

The functions in sync_*.py run on the mirror's thread, with a blocking client for each side. So they use the same
requests as the command line.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from functools import partial
from typing import TypeVar

from millstream.broker.client.client import Client
from millstream.broker.extensions.mirrors.own_client import own_client
from millstream.broker.extensions.mirrors.sync.cluster_differences import name_cluster_differences, name_fewer_replicas
from millstream.broker.extensions.mirrors.sync.context import MirrorRun
from millstream.broker.extensions.mirrors.sync.left_out import name_left_out
from millstream.broker.metadata import StateKind
from millstream.broker.operations.mirror_settings import CLIENT_ID

T = TypeVar("T")


async def on_both(run: MirrorRun, work: Callable[[Client, Client], T]) -> T:
    """Run blocking code with a client of the source and one of this cluster. Raises ClientError or KafkaError."""

    def call(source: Client) -> T:
        with closing(own_client(run.services, CLIENT_ID)) as own:
            return work(source, own)

    return await run.source.ask(call)


async def sync_cluster_settings(run: MirrorRun) -> None:
    """Report differences in cluster-wide settings and numbers of replicas. Nothing is copied."""
    if topics := run.source_names(StateKind.SETTINGS):
        await on_both(run, partial(name_fewer_replicas, run.settings, topics, run.skip))
        await on_both(run, partial(name_cluster_differences, run.skip))


async def sync_unselected_state(run: MirrorRun) -> None:
    """Report what the settings of the mirror leave out. Nothing is copied."""
    await on_both(run, partial(name_left_out, run.settings, run.source_names(), run.skip))
