"""When this node may vote and start elections, in addition to Raft's rules.

**Early elections.** If there is no leader and a majority of the voters is connected, an election starts before the
election timeout, after a random delay of up to FIRST_S. The limit doubles with each attempt, up to the election
timeout. So nodes that start at the same time do not keep splitting the vote. A pre-vote comes first, so that an attempt
does not disturb a live leader.

**Cut links.** A follower takes over from a live leader that another voter cannot reach (`cut_off_voters.py`).

**The first election of a new cluster.** A voter without a metadata log may belong to an existing cluster:
`controller.quorum.voters` was changed, or disks were replaced. If such nodes have a majority, they could elect a leader
of a second cluster. So each of them first asks the other voters for their cluster ids:

| answers | the voter without a log |
|---|---|
| one belongs to a cluster | starts no election, and votes only for candidates with a log |
| all have no cluster | votes, and may start an election, at once |
| some do not answer | waits for them without a limit, because they may have the cluster's log |
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Callable

from millstream.broker.metadata_log.cut_off_voters import CutOffVoters
from millstream.broker.metadata_log.log_storage import LogStorage
from millstream.broker.metadata_log.peers import Peers
from millstream.raft import NO_NODE, RaftNode, VoteRequest

logger = logging.getLogger(__name__)

DELAY_S_MIN = 0.005
FIRST_S = 0.05


class ElectionPolicy:
    """Decides when this node votes, and starts early elections.

    `may_begin_cluster` says whether this node may vote while its log is empty.
    `on_change` is called after an election has started."""

    def __init__(
        self,
        node: RaftNode,
        storage: LogStorage,
        peers: Peers,
        *,
        may_begin_cluster: bool,
        longest_s: float,
        random_source: random.Random,
        on_change: Callable[[], None],
    ) -> None:
        self._node = node
        self._storage = storage
        self._peers = peers
        self._may_begin_cluster = may_begin_cluster
        self._longest_s = longest_s
        self._random = random_source
        self._on_change = on_change
        self._loop = asyncio.get_running_loop()
        self._cut_off = CutOffVoters(longest_s)
        self._attempts = 0
        self._timer: asyncio.TimerHandle | None = None
        self._paused_until_s = 0.0
        self._found_cluster = ""

    def may_answer(self, request: VoteRequest) -> bool:
        if not self._storage.last_index() and not self._may_begin_cluster:
            return False
        return request.last_index > 0 or self.are_allowed()

    def pre_vote_requested(self, voter: int, term: int) -> None:
        """`term` is that of this node."""
        leader = self._node.leader
        if self._node.is_leader or leader in (NO_NODE, voter) or not self._peers.is_connected_voter(voter):
            return
        if self._cut_off.asked(voter, term, self._loop.time()):
            logger.warning("taking over the metadata log: node %d reaches this node, but not node %d", voter, leader)
            self._node.take_over()

    def pause(self, duration_s: float) -> None:
        """Start no election for this long, or until a leader is known. This node still votes."""
        if self._node.leader == NO_NODE:
            self._paused_until_s = self._loop.time() + duration_s

    def are_allowed(self) -> bool:
        """Whether this node may start elections."""
        if self._loop.time() < self._paused_until_s:
            return False
        return self._storage.last_index() > 0 or (self._may_begin_cluster and self._may_begin_now())

    def awaited_voters(self) -> list[int]:
        """The voters whose silence keeps this node from beginning a new cluster."""
        clusters = self._peers.clusters_of_other_voters()
        if self._storage.last_index() or not self._may_begin_cluster or any(clusters.values()):
            return []
        return sorted(node_id for node_id, cluster_id in clusters.items() if cluster_id is None)

    def schedule(self) -> None:
        """Start an election soon, if there is no leader and this node may win."""
        if self._timer is None and self._may_win():
            within_s = min(FIRST_S * 2**self._attempts, self._longest_s)
            self._timer = self._loop.call_later(self._random.uniform(DELAY_S_MIN, within_s), self._attempt)

    def leader_elected(self) -> None:
        self._attempts, self._paused_until_s = 0, 0.0
        self.stop()

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _attempt(self) -> None:
        self._timer = None
        if self._may_win():
            self._attempts += 1
            self._node.campaign()
            self._on_change()
            self.schedule()

    def _may_win(self) -> bool:
        return self._node.leader == NO_NODE and self._peers.is_majority_connected() and self.are_allowed()

    def _may_begin_now(self) -> bool:
        """Whether this node, which has no log, may help to begin a new cluster."""
        clusters = self._peers.clusters_of_other_voters()
        for node_id, cluster_id in clusters.items():
            if cluster_id:
                if cluster_id != self._found_cluster:
                    self._found_cluster = cluster_id
                    logger.info("node %d belongs to cluster %s: this node joins it", node_id, cluster_id)
                return False
        return None not in clusters.values()
