"""Invariants of committed offsets, leaders, topics and metadata, checked after a run.

The name of each function is the rule. It returns a description of the first violation, or None.
"""

from __future__ import annotations

from millstream.protocol import TopicPartition
from simulation.invariants.history import Commit, CommittedRead, Outcome, Ownership, TopicChange
from simulation.invariants.run_result import RunResult, name_of

# A faster response means that the request was forwarded once, because reconnecting takes longer.
FORWARDED_ONCE_S = 0.02

# --- committed offsets ---


def committed_offsets_never_regress(run_result: RunResult) -> str | None:
    """A group reads the last acknowledged commit, or a later or unacknowledged attempt."""
    for reads, commits in _by_group(run_result):
        acknowledged = [commit for commit in commits.values() if commit.outcome is Outcome.ACKNOWLEDGED]
        for read in reads:
            before = [commit for commit in acknowledged if commit.ended is not None and commit.ended < read.began]
            if not before:
                continue
            newest = max(before, key=lambda commit: commit.began)
            found = commits.get(read.label)
            if found is None or (found.ended is not None and _is_over(found) and found.ended < newest.began):
                return (
                    f"{newest.offset} was committed for {read.group} at {newest.ended}, and {read.client} read "
                    f"{read.offset} ({read.label or 'nothing'}) at {read.ended}"
                )
    return None


def a_group_that_read_a_commit_never_reads_an_older_one(run_result: RunResult) -> str | None:
    """Regardless of their outcomes. Only a commit without a response may take effect late."""
    for reads, commits in _by_group(run_result):
        newest: tuple[Commit, CommittedRead] | None = None
        for read in sorted(reads, key=lambda read: read.ended):
            found = commits.get(read.label)
            if newest is not None and newest[1].ended < read.began:
                over = found is None or (_is_over(found) and found.ended is not None and found.ended < newest[0].began)
                if over:
                    return (
                        f"{newest[1].client} read {newest[1].offset} for {read.group} at {newest[1].ended}, and "
                        f"{read.client} read {read.offset} ({read.label or 'nothing'}) at {read.ended}"
                    )
            if found is not None and (newest is None or found.began > newest[0].began):
                newest = (found, read)
    return None


def a_group_reads_only_its_own_commits(run_result: RunResult) -> str | None:
    for reads, commits in _by_group(run_result):
        for read in reads:
            found = commits.get(read.label)
            nothing = read.offset == -1 and not read.label
            right = found is not None and found.offset == read.offset and found.outcome is not Outcome.FAILED
            if not right and not nothing:
                return f"{read.client} read {read.offset} ({read.label}) for {read.group} at {read.ended}: {found}"
    return None


def _by_group(run_result: RunResult) -> list[tuple[list[CommittedRead], dict[str, Commit]]]:
    """The reads and commits of each group and partition. Commits are indexed by label."""
    found: dict[tuple[str, TopicPartition], tuple[list[CommittedRead], dict[str, Commit]]] = {}
    for commit in run_result.history.commits:
        found.setdefault((commit.group, commit.partition), ([], {}))[1][commit.label] = commit
    for read in run_result.history.committed_reads:
        found.setdefault((read.group, read.partition), ([], {}))[0].append(read)
    return list(found.values())


def _is_over(commit: Commit) -> bool:
    """Whether the commit cannot take effect any more. Without a response, it still may."""
    return commit.outcome in (Outcome.ACKNOWLEDGED, Outcome.FAILED)


# --- members ---


def a_partition_has_one_member_at_a_time(run_result: RunResult) -> str | None:
    """Members of a group with the consumer protocol (KIP-848)."""
    newest: dict[tuple[str, TopicPartition], Ownership] = {}
    for ownership in sorted(run_result.history.ownerships, key=lambda ownership: ownership.began):
        key = (ownership.group, ownership.partition)
        before = newest.get(key)
        if before is not None and before.client != ownership.client and ownership.began < before.ended:
            return (
                f"{before.client} had {name_of(ownership.partition)} until {before.ended}, and {ownership.client} "
                f"had it since {ownership.began}"
            )
        newest[key] = ownership
    return None


# --- leaders ---


def one_leader_per_epoch(run_result: RunResult) -> str | None:
    """All metadata responses name the same leader. Responses without a leader (-1) are ignored."""
    leaders: dict[tuple[bytes, int, int], tuple[int, str]] = {}
    for view in run_result.history.leader_views:
        if view.leader_id >= 0:
            text = f"{view.client} at {view.at}: node {view.leader_id}"
            key = (view.topic_id, view.partition[1], view.leader_epoch)
            before = leaders.setdefault(key, (view.leader_id, text))
            if before[0] != view.leader_id:
                return f"epoch {view.leader_epoch} of {name_of(view.partition)} has two leaders: {before[1]}; {text}"
    return None


def one_node_serves_an_epoch(run_result: RunResult) -> str | None:
    """If a consumer sends its known leader epoch, only the leader of this epoch may respond."""
    served: dict[tuple[TopicPartition, int], tuple[int, str]] = {}
    for fetch in run_result.history.fetches:
        text = f"node {fetch.node_id} to {fetch.client} at {fetch.ended}"
        before = served.setdefault((fetch.partition, fetch.leader_epoch), (fetch.node_id, text))
        if before[0] != fetch.node_id and fetch.leader_epoch >= 0:
            return f"epoch {fetch.leader_epoch} of {name_of(fetch.partition)} was served by {before[1]} and by {text}"
    return None


def the_leader_epoch_never_decreases_on_a_connection(run_result: RunResult) -> str | None:
    """All responses on a connection come from the same broker process, and its metadata only moves forward."""
    epochs: dict[tuple[int, bytes, int], int] = {}
    for view in run_result.history.leader_views:
        key = (view.connection, view.topic_id, view.partition[1])
        if view.leader_epoch < epochs.get(key, -1):
            return (
                f"node {view.node_id} returned epoch {epochs[key]} to {view.client} for {name_of(view.partition)}, and "
                f"{view.leader_epoch} at {view.at}"
            )
        epochs[key] = view.leader_epoch
    return None


# --- metadata ---


def metadata_images_converge(run_result: RunResult) -> str | None:
    if not run_result.images:
        return None
    (first_node, first), *others = run_result.images.items()
    for node_id, image in others:
        for name in sorted(first.keys() | image.keys()):
            if first.get(name) != image.get(name):
                return f"{name} is {first.get(name)} on node {first_node} and {image.get(name)} on node {node_id}"
    return None


def a_topic_exists_if_its_last_change_created_it(run_result: RunResult) -> str | None:
    """Ignores topics for which an opposite change may take effect late."""
    by_name: dict[str, list[TopicChange]] = {}
    for change in run_result.history.topic_changes:
        by_name.setdefault(change.name, []).append(change)
    for name, changes in by_name.items():
        known = [change for change in changes if change.outcome is Outcome.ACKNOWLEDGED]
        if not known:
            continue
        last = max(known, key=lambda change: change.began)
        opposed = [change for change in changes if change.creates is not last.creates]
        if any(_may_come_late(change) for change in opposed):
            continue
        if last.creates is not (name in run_result.topics):
            what = "created" if last.creates else "deleted"
            return f"{name} was {what} at {last.ended}, and {'does not exist' if last.creates else 'still exists'}"
    return None


def _may_come_late(change: TopicChange) -> bool:
    """As in Apache Kafka, a broker that loses its controller forwards a request again. The response belongs to one of
    the attempts, and the other one may still be in flight."""
    if change.ended is None or change.outcome is Outcome.UNKNOWN:
        return True
    return change.ended.at_s - change.began.at_s > FORWARDED_ONCE_S


def a_producer_id_is_assigned_once(run_result: RunResult) -> str | None:
    owners: dict[int, tuple[str, TopicPartition]] = {}
    for producer, partition, producer_id in run_result.history.producer_ids:
        before = owners.setdefault(producer_id, (producer, partition))
        if before != (producer, partition):
            return (
                f"{producer_id} was given to {before[0]} for {name_of(before[1])} and to {producer} for "
                f"{name_of(partition)}"
            )
    return None


INVARIANTS = (
    committed_offsets_never_regress,
    a_group_that_read_a_commit_never_reads_an_older_one,
    a_group_reads_only_its_own_commits,
    a_partition_has_one_member_at_a_time,
    one_leader_per_epoch,
    one_node_serves_an_epoch,
    the_leader_epoch_never_decreases_on_a_connection,
    metadata_images_converge,
    a_topic_exists_if_its_last_change_created_it,
    a_producer_id_is_assigned_once,
)
