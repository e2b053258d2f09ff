"""Decides whether an upgrade of the cluster is unfinished.

That is a note and not a finding: the cluster is healthy, and an operator may keep the way back open on purpose.
"""

from __future__ import annotations

from collections.abc import Mapping

from millstream.broker.metadata import METADATA_VERSION, name_some
from millstream.broker.network.releases import release_rank

COMMAND = "`millstream features upgrade --execute`"


def upgrade_note(level: int, newest_by_node: Mapping[int, int], releases: Mapping[int, str] | None = None) -> str:
    """What is left of an upgrade, or "".

    `level` is the cluster's metadata.version, and `newest_by_node` has the highest one that each broker supports.
    `releases` has those that are known. Two releases can support the same levels."""
    newest = max(newest_by_node.values(), default=level)
    older = sorted({*nodes_behind(newest_by_node), *nodes_of_older_releases(releases or {})})
    if newest <= level:
        return f"The upgrade is not finished: {run_older_release(older)}." if older else ""
    unfinished = f"The upgrade is not finished: {METADATA_VERSION} is {level}"
    if older:
        return f"{unfinished}, and {run_older_release(older)}. When all nodes support level {newest}, run {COMMAND}."
    return (
        f"{unfinished}, but the brokers support {newest}. Some features, and some protections of stored data, need the "
        f"new level. When all nodes are upgraded and you will not go back, run {COMMAND}."
    )


def nodes_behind(newest_by_node: Mapping[int, int]) -> list[int]:
    """The nodes that do not support the highest level that another node supports."""
    newest = max(newest_by_node.values(), default=0)
    return sorted(node_id for node_id, level in newest_by_node.items() if level < newest)


def nodes_of_older_releases(releases: Mapping[int, str]) -> list[int]:
    """The nodes whose release is older than that of another node."""
    ranks = {node_id: rank for node_id, release in releases.items() if (rank := release_rank(release))}
    newest = max(ranks.values(), default=())
    return sorted(node_id for node_id, rank in ranks.items() if rank < newest)


def run_older_release(node_ids: list[int]) -> str:
    """For example "node 3 runs an older release"."""
    nodes = name_some([str(node_id) for node_id in node_ids])
    return f"node {nodes} runs an older release" if len(node_ids) == 1 else f"nodes {nodes} run an older release"
