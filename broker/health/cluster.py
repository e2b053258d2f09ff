"""What is wrong with the controllers, the nodes and the partitions of a cluster.

`cluster_findings` checks the metadata of this cluster. The command line also uses it for other Kafka-compatible
clusters, with the metadata that their brokers report.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator, Set
from dataclasses import dataclass, field
from typing import NamedTuple

import msgspec

from millstream.broker.config import MIN_ISR, effective_min_isr
from millstream.broker.event_loop.slices import Steps
from millstream.broker.health.findings import NAMED_MAX, NO_NODE, Finding, Kind, Severity
from millstream.broker.health.quorum import QuorumState
from millstream.broker.health.settings import settings_findings
from millstream.broker.metadata import (
    NO_LEADER,
    OF_TOPIC,
    RESOURCE_GROUP,
    AwaitedReplica,
    MetadataImage,
    MinIsrSource,
    PartitionImage,
    awaited_replicas,
    min_isr_source,
    name_some,
    power_failure_offset,
    some_partitions,
)

# The group setting that pauses the delivery of records to a share group. It must match `PAUSE` in
# config/group_configs.py.
PAUSE = "share.delivery.pause"

_CHECK_SILENT = "Its process was not seen to end. Check its host, its network and its log."


@dataclass(frozen=True, slots=True)
class PartitionRules:
    """What the checks of partitions need besides the metadata.

    `min_isr_of` returns min.insync.replicas of a topic, or None if that is not set. `may_name` and `may_name_group`
    return whether the reader may know the name of a topic or a group."""

    min_isr_of: Callable[[str], int | None]
    may_name: Callable[[str], bool] = lambda topic: True
    may_name_group: Callable[[str], bool] = lambda group: True


@dataclass(slots=True)
class _Group:
    """Partitions with the same problem. `lacking` are their replicas that are not in sync, or cannot lead."""

    names: list[str] = field(default_factory=list)
    count: int = 0
    lacking: set[int] = field(default_factory=set)
    # Below min.insync.replicas: on how many machines their in-sync replicas are.
    in_sync: set[int] = field(default_factory=set)


class _Problem(NamedTuple):
    """What is wrong with a partition. Partitions with the same problem are one finding.

    `min_isr` and its `source` are for partitions below it. The other fields are for partitions without a leader:
    - `awaited`: the replicas that the partition waits for, because one of them can become its leader.
    - `has_others`: another replica is running, but may lack records. An unclean election could choose it.
    - `stopped_others`: the nodes of the replicas that may lack records, if none of them is running.
    - `damaged`: the running nodes, if none of them can read the partition.
    - `has_lost_power`: the partition waits for all replicas. `stopped_others` are then those that do not run."""

    kind: Kind
    awaited: tuple[AwaitedReplica, ...] = ()
    has_others: bool = False
    stopped_others: tuple[int, ...] = ()
    damaged: tuple[int, ...] = ()
    min_isr: int = 0
    source: MinIsrSource | None = None
    has_lost_power: bool = False


def cluster_findings(image: MetadataImage, quorum: QuorumState | None, rules: PartitionRules) -> Steps[list[Finding]]:
    """The findings about controllers, nodes and partitions. `quorum` is None if no controller answers."""
    found: dict[_Problem, _Group] = {}
    assigned: set[int] = set()
    unreadable = frozenset() if quorum is None else quorum.unreadable
    may_run = frozenset(image.brokers) if quorum is None else quorum.may_run
    # The image of another kind of cluster has no settings.
    of_cluster = min_isr_source(image) if image.configs else None
    for topic in image.topics_by_name.values():
        source = OF_TOPIC if MIN_ISR in image.topic_configs(topic.name) else of_cluster
        minimum = rules.min_isr_of(topic.name)
        is_named = rules.may_name(topic.name)
        for partition in topic.partitions:
            assigned.update(partition.replicas)
            is_unreadable = (topic.topic_id, partition.partition) in unreadable
            problem = _problem_of(image, partition, minimum, source, is_unreadable)
            if problem is not None:
                group = found.setdefault(problem, _Group())
                group.count += 1
                group.lacking.update(_lacking(partition, problem))
                if problem.min_isr:
                    group.in_sync.add(len(image.machines_of(partition.isr)))
                if is_named:
                    group.names.append(f"{topic.name}-{partition.partition}")
            yield
        yield
    missing = {broker.node_id for broker in image.brokers.values() if broker.fenced} | (assigned - image.brokers.keys())
    findings = [
        *(
            _marked(each, _lacking_voters(each, quorum), missing)
            for each in controller_findings(quorum, machine_count=len(image.machines_of(image.brokers)))
        ),
        *(_unavailable(node_id, may_run, quorum) for node_id in sorted(missing)),
        *(_started_twice(*each) for each in (() if quorum is None else quorum.second_processes)),
    ]
    for problem in sorted(found):
        findings.append(_marked(_of_partitions(problem, found[problem], may_run), found[problem].lacking, missing))
        yield
    findings += _paused_groups(image, rules)
    findings += settings_findings(image)
    return findings


def _lacking(partition: PartitionImage, problem: _Problem) -> set[int]:
    """The nodes that a partition has its problem from."""
    if problem.kind is Kind.PARTITIONS_OFFLINE:
        return {*problem.damaged, *(each.node_id for each in problem.awaited)}
    return set(partition.replicas).difference(partition.isr, partition.adding_replicas)


def _lacking_voters(finding: Finding, quorum: QuorumState | None) -> Set[int]:
    """The nodes that the quorum has this problem from."""
    if finding.kind == Kind.CONTROLLER_BEHIND:
        return {finding.node_id}
    return set() if quorum is None else quorum.voters - quorum.available


def _marked(finding: Finding, lacking: Set[int], unavailable: Set[int]) -> Finding:
    """The finding, marked as a result if all the nodes that it comes from are unavailable."""
    return msgspec.structs.replace(finding, is_result=True) if lacking and lacking <= unavailable else finding


def _paused_groups(image: MetadataImage, rules: PartitionRules) -> Iterator[Finding]:
    paused = [
        name
        for (resource, name), settings in image.configs.items()
        if resource == RESOURCE_GROUP and settings.get(PAUSE) == "true"
    ]
    named = sorted(filter(rules.may_name_group, paused))
    if paused:
        names = f": {name_some(named)}" if named else ""
        yield Finding(
            Kind.SHARE_GROUPS_PAUSED,
            Severity.WARNING,
            f"Share groups are paused, so that their members get no records{names}",
            "To continue:" if named else "",
            command=_resume(named[0]) if named else "",
        )


def _resume(group: str) -> str:
    """The command that resumes a group. `--` keeps a name that begins with `-` from being read as an option."""
    return shlex.join(["millstream", "groups", "resume", *(["--"] if group.startswith("-") else []), group])


def _problem_of(
    image: MetadataImage,
    partition: PartitionImage,
    min_isr: int | None,
    source: MinIsrSource | None,
    is_unreadable: bool,
) -> _Problem | None:
    """The worst problem of the partition. Replicas that a move adds do not have to be in sync yet."""
    if partition.leader == NO_LEADER:
        awaited = awaited_replicas(image, partition)
        others = {*partition.replicas}.difference(each.node_id for each in awaited)
        incomplete = others.union(each.node_id for each in awaited if each.lost_files)
        running = {node_id for node_id in partition.replicas if _is_running(image, node_id)}
        stopped = tuple(sorted({*partition.replicas} - running))
        if is_unreadable:
            return _Problem(Kind.PARTITIONS_OFFLINE, stopped_others=stopped, damaged=tuple(sorted(running)))
        if power_failure_offset(partition) is not None:
            return _Problem(Kind.PARTITIONS_OFFLINE, (), bool(running), stopped, has_lost_power=True)
        has_others = not incomplete.isdisjoint(running)
        return _Problem(Kind.PARTITIONS_OFFLINE, awaited, has_others, () if has_others else tuple(sorted(others)))
    replicas = set(partition.replicas).difference(partition.adding_replicas)
    needed = effective_min_isr(min_isr, len(image.machines_of(replicas)))
    if len(image.machines_of(partition.isr)) < needed:
        return _Problem(Kind.PARTITIONS_UNDER_MIN_ISR, min_isr=min_isr or needed, source=source)
    return None if replicas <= set(partition.isr) else _Problem(Kind.PARTITIONS_UNDER_REPLICATED)


def _of_partitions(problem: _Problem, group: _Group, may_run: frozenset[int]) -> Finding:
    names, count = tuple(group.names), group.count
    if problem.kind is Kind.PARTITIONS_UNDER_MIN_ISR:
        return _under_min_isr(problem, group)
    if problem.kind is Kind.PARTITIONS_UNDER_REPLICATED:
        advice = "Wait if a node has just started. Otherwise bring the missing nodes back."
        return Finding(problem.kind, Severity.WARNING, "Not fully replicated", advice, partitions=names, count=count)
    if problem.damaged:
        return _unreadable(problem, names, count)
    complete = [replica for replica in problem.awaited if not replica.lost_files]
    nodes = sorted(replica.node_id for replica in complete or problem.awaited)
    node = f"node {' or '.join(map(str, nodes))}" if nodes else "another node"
    if problem.has_lost_power:
        until = "all their replicas are back after a power failure"
        stopped = " and ".join(map(str, problem.stopped_others))
        advice = f"Start node {stopped}." if stopped else "If this lasts, restore their missing or damaged files."
    elif complete or not nodes:
        until = f"{node} is back"
        advice = f"Start {node}." if may_run.isdisjoint(nodes) else f"Bring {node} back."
    else:
        until = f"{node} has all their records again"
        advice = f"Start {node} with its former data directory, or restore their files there."
    command = ""
    if problem.has_others and names:  # without names, the command would elect leaders of all partitions
        advice += " If that is impossible, this elects a replica that may lack records:"
        arguments = " ".join(map(_argument, some_partitions(names, NAMED_MAX)))
        command = f"millstream partitions elect-leaders {arguments} --unclean"
    elif problem.stopped_others and not problem.has_lost_power:
        others = " or ".join(map(str, problem.stopped_others))
        advice += f" If that is impossible, start node {others}, which may lack their newest records."
    return Finding(
        problem.kind,
        Severity.CRITICAL,
        f"Without a leader until {until}, so that clients cannot use them",
        advice,
        nodes[0] if len(nodes) == 1 else NO_NODE,
        names,
        count,
        command,
    )


def _under_min_isr(problem: _Problem, group: _Group) -> Finding:
    source, command = problem.source, ""
    origin = f", from {source.text}" if source else ""
    advice = f"{MIN_ISR} is {problem.min_isr}{origin}. Bring the missing nodes back."
    if source and group.names:
        topic = f" {group.names[0].rpartition('-')[0]}" if source is OF_TOPIC else ""
        advice += " If that is impossible, this accepts writes with fewer copies:"
        command = f"millstream configs alter {source.resource}{topic} --set {MIN_ISR}={min(group.in_sync)}"
    return Finding(
        problem.kind,
        Severity.CRITICAL,
        "Below min.insync.replicas, so that writes with acks=all fail",
        advice,
        partitions=tuple(group.names),
        count=group.count,
        command=command,
    )


def _unreadable(problem: _Problem, names: tuple[str, ...], count: int) -> Finding:
    """The finding for partitions that no running node can read. An unclean election would fail for them."""
    nodes = " and ".join(map(str, problem.damaged))
    start = f"Start node {' or '.join(map(str, problem.stopped_others))}, or stop" if problem.stopped_others else "Stop"
    return Finding(
        problem.kind,
        Severity.CRITICAL,
        f"Without a leader, because their files are damaged or incomplete on node {nodes}",
        f"{start} one of the nodes with damaged files, restore the directories of these partitions, and start it. If "
        "there is no copy of them, the log of the node says how to keep the records that are left.",
        problem.damaged[0] if len(problem.damaged) == 1 else NO_NODE,
        names,
        count,
    )


def _is_running(image: MetadataImage, node_id: int) -> bool:
    broker = image.brokers.get(node_id)
    return broker is not None and not broker.fenced


def _argument(name: str) -> str:
    """A partition as a command-line argument: orders-0 -> orders:0."""
    topic, _, partition = name.rpartition("-")
    return f"{topic}:{partition}"


def _advice_for_other_cluster(node_id: int, quorum: QuorumState | None) -> str:
    """Empty unless the node runs in another cluster."""
    cluster_id = None if quorum is None else dict(quorum.other_clusters).get(node_id)
    if cluster_id is None:
        return ""
    return (
        f"It runs with the data directory of another cluster, {cluster_id}. Check that its address leads to the right "
        "host. If so, start it with its own data directory, or with an empty one."
    )


def _unavailable(node_id: int, may_run: frozenset[int], quorum: QuorumState | None) -> Finding:
    problem = f"Node {node_id} is not available"
    if advice := _advice_for_other_cluster(node_id, quorum):
        return Finding(Kind.NODE_UNAVAILABLE, Severity.WARNING, problem, advice, node_id)
    if node_id in may_run:
        return Finding(Kind.NODE_UNAVAILABLE, Severity.WARNING, problem, _CHECK_SILENT, node_id)
    return Finding(
        Kind.NODE_UNAVAILABLE,
        Severity.WARNING,
        problem,
        "Start it. If it is gone for ever, add a node if too few are left for its replicas, move these with "
        f"`millstream partitions drain {node_id} --execute`, and remove it from the cluster:",
        node_id,
        command=f"millstream cluster unregister {node_id}",
    )


def _started_twice(node_id: int, address: str) -> Finding:
    return Finding(
        Kind.NODE_STARTED_TWICE,
        Severity.WARNING,
        f"A second node with node.id={node_id} waits at {address}, because the first one runs",
        "Stop one of the two. A new node needs its own node.id and an empty data directory.",
        node_id,
    )


def controller_findings(quorum: QuorumState | None, *, machine_count: int) -> Iterator[Finding]:
    if quorum is None:
        yield Finding(
            Kind.NO_CONTROLLER,
            Severity.CRITICAL,
            "No controller is active, so topics and leaders cannot change",
            "Check that a majority of the controllers runs, and that the nodes reach each other.",
        )
        return
    for node_id in sorted(quorum.voters - quorum.available):
        problem = f"Controller {node_id} does not receive the metadata log"
        advice = _advice_for_other_cluster(node_id, quorum)
        if advice or node_id in quorum.may_run:
            yield Finding(Kind.CONTROLLER_BEHIND, Severity.WARNING, problem, advice or _CHECK_SILENT, node_id)
            continue
        yield Finding(
            Kind.CONTROLLER_BEHIND,
            Severity.WARNING,
            problem,
            "Start it. If it is gone for ever, add another controller, and then remove this one from the quorum:",
            node_id,
            command=f"millstream quorum remove {node_id}",
        )
    # Warn if no voter may fail. A single voter in a cluster of one machine gets no warning: nothing could survive the
    # loss of that machine.
    if quorum.spare <= 0 and (len(quorum.voters) > 1 or machine_count > 1):
        available, voters = len(quorum.available), len(quorum.voters)
        reason = f"only {available} of {voters} are available" if available < voters else f"there are only {voters}"
        if voters == 1:
            reason = "there is only one"
        adding = "Add controllers until there are three. Start each with the controller role, then give it a vote:"
        advice = "Bring the missing ones back." if available < voters else adding
        yield Finding(
            Kind.NO_SPARE_CONTROLLER,
            Severity.WARNING,
            f"No controller may fail now, because {reason}. Without it, the whole cluster would stop",
            advice,
            command="" if available < voters else "millstream quorum add NODE",
        )
