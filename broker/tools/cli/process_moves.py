"""Moves partitions between the processes of `millstream serve --processes N`. Its supervisor starts this program.

It ends with status 0 when all partitions are where they belong, and is started again otherwise.

All processes share one disk, and a partition is on it twice while it moves. So partitions move in rounds, each small
enough that the disk does not become nearly full. If clients take that space meanwhile, the moves are cancelled.
"""

from __future__ import annotations

import logging
import sys
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Any

from millstream.broker.client.client import Bootstrap, Client
from millstream.broker.client.errors import ClientError, ignoring
from millstream.broker.client.reassignments import fenced_brokers, reassignments
from millstream.broker.client.sizes import replica_sizes
from millstream.broker.config import BrokerConfig
from millstream.broker.health.disk import nearly_full_bytes
from millstream.broker.node.security import peer_security
from millstream.broker.operations.moves import MovePlan, Unregistration, cancel_moves, full_sizes, new_placement
from millstream.broker.operations.placement import Assignments, Move, Placement
from millstream.broker.platform.data_directory import DiskSpace, disk_space
from millstream.broker.security.tls import client_context
from millstream.broker.text.printing import size_text
from millstream.broker.tools.cli.app import exit_code_of
from millstream.broker.tools.cli.node_log import log_to_stderr
from millstream.broker.tools.cli.output import counted
from millstream.broker.tools.processes.child import connect_to_parent
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode

logger = logging.getLogger(__name__)

TIMEOUT_S = 30.0
POLL_S = 0.5
# How often the moves are planned at most. A plan can become outdated, because other machines of the cluster may move
# the same partitions.
PLANS_MAX = 20
# Partitions up to this size move first and without a throttle, because that takes only a moment.
SMALL_BYTES = 10_000_000
# The replication throttle of each node during moves, in bytes per second. It leaves disk and CPU time for clients.
THROTTLE = 50_000_000
# The most disk space that moved records take in the journal of a process, in addition to the segments. A checkpoint
# trims the journal before it grows larger.
JOURNAL_BYTES_MAX = 256 * 1024 * 1024
# The disk space that the files of an empty partition take.
EMPTY_BYTES = 32 * 1024
# How long to wait for free disk space. Former replicas are removed after `file.delete.delay.ms`, and journals shrink at
# their next checkpoint.
SPACE_WAIT_S = 150.0


def main() -> None:
    _, task = connect_to_parent(lambda message: None)
    log_to_stderr(task["log_level"])
    sys.exit(exit_code_of(lambda: _run(task)))


def _run(task: Mapping[str, Any]) -> None:
    config = BrokerConfig.from_properties(task["settings"])
    assert config.inter_broker_listener_name is not None, "process 0 is a broker"
    listener = config.security_of(config.inter_broker_listener_name)
    context = client_context(listener.settings) if listener.uses_tls else None
    security = peer_security(listener, context, listener.settings.sasl_mechanism_inter_broker_protocol)
    host, port = task["address"]
    client = Client(Bootstrap([(host, port)], TIMEOUT_S, security))
    if task["removes"]:
        remove_nodes(client, task["leaving"])
    else:
        move_partitions(client, task["staying"], task["leaving"], partial(disk_space, config.data_directory))


def move_partitions(
    client: Client, staying: Sequence[int], leaving: Collection[int], space: Callable[[], DiskSpace]
) -> None:
    """Spread the partitions of this machine evenly over the nodes `staying`, and leave none on the others."""
    disk = SharedDisk({*staying, *leaving}, space)
    for _ in range(PLANS_MAX):
        _wait_for_moves(client, disk)
        before = new_placement(client).before
        stopped = fenced_brokers(client)
        available = set(client.brokers()) - stopped
        after = spread(without_nodes(before, staying, leaving, available, stopped), staying)
        changed = {key: replicas for key, replicas in after.items() if replicas != list(before[key])}
        if not changed:
            return
        _move_in_rounds(client, [Move(*key, before[key], replicas) for key, replicas in changed.items()], disk)
    raise ClientError("the partitions change all the time, so they could not be spread over the processes yet")


def without_nodes(
    assignments: Assignments,
    staying: Sequence[int],
    leaving: Collection[int],
    available: Collection[int],
    stopped: Collection[int] = (),
) -> dict[TopicPartition, list[int]]:
    """New assignments that have no replicas on the nodes `leaving`.

    These replicas move to the nodes `staying` on this machine. If those are too few to keep a partition's replication
    factor, other `available` nodes are used too. Raises ClientError if keeping it would need a `stopped` node."""
    plan = Placement(assignments, dict.fromkeys([*staying, *sorted(available)]))
    for key, replicas in assignments.items():
        others = [node for node in replicas if node not in leaving]
        if len(others) == len(replicas):
            continue
        nodes = {*others, *staying}
        if len(nodes) < len(replicas):
            nodes |= {*available}.difference(leaving)
        if len(nodes) < len(replicas) and (missing := {*stopped} - nodes - {*leaving}):
            raise ClientError(
                f"partition {key[0]}-{key[1]} would lose a replica that needs node {min(missing)}, which does not run: "
                f"start it, or remove it with `millstream cluster unregister {min(missing)}`"
            )
        plan.place([key], nodes, replica_count=min(len(replicas), len(nodes)))
    return {key: list(replicas) for key, replicas in assignments.items()} | plan.changes()


def spread(assignments: Assignments, nodes: Sequence[int]) -> dict[TopicPartition, list[int]]:
    """New assignments with equal shares of each topic on `nodes`, and equal shares of their leaders."""
    after = {key: list(replicas) for key, replicas in assignments.items()}
    for leads in (True, False):
        of_kind = {key: replicas for key, replicas in after.items() if (replicas[0] in nodes) is leads}
        plan = Placement(of_kind, dict.fromkeys(nodes))
        plan.balance()
        after |= plan.changes()
    return after


class SharedDisk:
    """Decides which moves fit on the disk that the nodes `nodes` share. `space` returns its size and free space."""

    def __init__(self, nodes: Collection[int], space: Callable[[], DiskSpace]) -> None:
        self.nodes = frozenset(nodes)
        self._space = space

    def fitting(self, moves: Sequence[Move], sizes: Mapping[TopicPartition, int]) -> list[Move]:
        """The moves that fit on the disk together. Large ones come first, because less space may be left later."""
        space = self._space()
        left_bytes = space.usable_bytes - nearly_full_bytes(space.total_bytes)
        journals = dict.fromkeys(self.nodes, JOURNAL_BYTES_MAX)
        chosen = []
        for move in sorted(moves, key=lambda each: -sizes.get((each.topic, each.partition), 0)):
            size_bytes = sizes.get((move.topic, move.partition), 0) + EMPTY_BYTES
            journalled = {node: min(size_bytes, journals[node]) for node in move.added if node in self.nodes}
            needed_bytes = size_bytes * len(journalled) + sum(journalled.values())
            if not needed_bytes or needed_bytes <= left_bytes or space.total_bytes <= 0:
                chosen.append(move)
                left_bytes -= needed_bytes
                journals |= {node: journals[node] - added for node, added in journalled.items()}
        return chosen

    @property
    def is_running_out(self) -> bool:
        space = self._space()
        return 0 <= space.usable_bytes < nearly_full_bytes(space.total_bytes) // 2

    def lack_of_space(self, moves: Sequence[Move]) -> ClientError:
        return ClientError(
            f"the disk has only {size_text(self._space().usable_bytes)} free, which is too little to move "
            f"{counted(len(moves), 'partition')} between the processes, such as {moves[0].topic}-{moves[0].partition}. "
            "Clients can use them where they are, and they move when there is space"
        )


def _move_in_rounds(client: Client, moves: Sequence[Move], disk: SharedDisk) -> None:
    """Make the moves, as many at a time as fit on the disk. Raises ClientError if the disk has no room for the rest."""
    sizes = full_sizes(replica_sizes(client))
    small = [move for move in moves if sizes.get((move.topic, move.partition), 0) <= SMALL_BYTES]
    large = [move for move in moves if sizes.get((move.topic, move.partition), 0) > SMALL_BYTES]
    for waiting, throttle in ((small, None), (large, THROTTLE)):
        while waiting:
            deadline_s = time.monotonic() + SPACE_WAIT_S
            if not disk.fitting(waiting, sizes):
                logger.info("waiting for space on the disk to move %s", counted(len(waiting), "partition"))
            while not (chosen := disk.fitting(waiting, sizes)):
                if time.monotonic() > deadline_s:
                    raise disk.lack_of_space(waiting)
                time.sleep(POLL_S)
            _make(client, chosen, disk, throttle=throttle)
            moved = {(move.topic, move.partition) for move in chosen}
            # Drop the waiting moves whose partition an operator has moved or deleted meanwhile. The next plan covers
            # them.
            present = new_placement(client).before
            waiting[:] = [
                move
                for move in waiting
                if (key := (move.topic, move.partition)) not in moved
                and list(present.get(key, ())) == list(move.before)
            ]
            sizes = full_sizes(replica_sizes(client))


def _make(client: Client, moves: Sequence[Move], disk: SharedDisk, *, throttle: int | None) -> None:
    logger.info("moving %s between the processes of this machine", counted(len(moves), "partition"))
    plan = MovePlan(moves=moves, bytes_per_second=throttle)
    plan.apply(client)
    try:
        _wait_for_moves(client, disk)
    finally:
        plan.throttle.end(client)
    plan.elect_leaders(client)


def _wait_for_moves(client: Client, disk: SharedDisk) -> None:
    """Wait for all moves, also of operators and other machines: two plans at a time would disturb each other.

    Raises ClientError after it has cancelled moves that would fill the disk."""
    while running := reassignments(client):
        within = [
            Move(*key, each.replicas, each.adding_replicas)
            for key, each in running.items()
            if disk.nodes & {*each.adding_replicas} and disk.nodes & {*each.removing_replicas}
        ]
        if within and disk.is_running_out:
            cancel_moves(client, [(move.topic, move.partition) for move in within])
            raise disk.lack_of_space(within)
        time.sleep(POLL_S)


def remove_nodes(client: Client, leaving: Sequence[int]) -> None:
    """Remove nodes that have stopped from the cluster. Raises ClientError if one of them has a partition."""
    for key, replicas in new_placement(client).before.items():
        if used := set(replicas) & set(leaving):
            raise ClientError(f"partition {key[0]}-{key[1]} was placed on node {min(used)}, and has to move first")
    for node in leaving:
        with ignoring(ErrorCode.BROKER_ID_NOT_REGISTERED):
            Unregistration(node=node).apply(client)
