"""`millstream partitions sizes`, which is also kafka-log-dirs: the disk space of each replica."""

from __future__ import annotations

from collections.abc import Collection
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.sizes import answered_directories, sizes_in
from millstream.broker.tools.cli.kafka_tools.invocation import imitated_tool
from millstream.broker.tools.cli.kafka_tools.log_dirs_output import show_log_dirs
from millstream.broker.tools.cli.options import Json, parse_nodes, suggesting
from millstream.broker.tools.cli.output import show_rows, warn
from millstream.protocol.messages.metadata import MetadataResponseTopic

COLUMNS = {"topic": "TOPIC", "partition": "PARTITION", "node": "NODE", "size_bytes": "SIZE"}


def sizes(
    client: Client,
    topics: Annotated[
        list[str] | None, typer.Argument(metavar="TOPIC", help="Names of the topics. Default: all.")
    ] = None,
    nodes: Annotated[str, typer.Option("--nodes", metavar="NODE,...", help="Only the replicas on these nodes.")] = "",
    as_json: Json = False,
) -> None:
    """Show the disk space of each replica.

    The size is unknown if the node does not answer.

    \b
    Example:
      millstream partitions sizes orders --nodes 1,2
    """
    chosen = parse_nodes(nodes, option="--nodes") if nodes else []
    available = client.retry(client.brokers)
    if imitated_tool():
        _require_nodes(chosen, available)
        show_log_dirs(client, chosen or available, topics or [])
        return
    with suggesting(client, topics or []):
        replicas = _replicas(client.topics(topics or None))
    if not set(chosen) <= set(available):
        _require_nodes(chosen, {*available, *(node for _, _, node in _replicas(client.topics(None)))})
    replicas = [each for each in replicas if not chosen or each[2] in chosen]
    answered = answered_directories(client, {node for _, _, node in replicas}, warn)
    found = {node: sizes_in(directories) for node, directories in answered.items()}
    rows = [
        {"topic": topic, "partition": index, "node": node, "size_bytes": found.get(node, {}).get((topic, index))}
        for topic, index, node in replicas
    ]
    show_rows(rows, columns=COLUMNS, as_json=as_json, empty="There are no replicas.")


def _replicas(topics: list[MetadataResponseTopic]) -> list[tuple[str, int, int]]:
    """The topic, partition and node of each."""
    return sorted(
        (topic.name or "", partition.partition_index, node)
        for topic in topics
        for partition in topic.partitions
        for node in partition.replica_nodes
    )


def _require_nodes(chosen: list[int], known: Collection[int]) -> None:
    if missing := [node for node in chosen if node not in known]:
        raise ClientError(f"there is no node {missing[0]}; the nodes are: {', '.join(map(str, sorted(known)))}")
