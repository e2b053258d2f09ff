"""Replication: fetchers for the partitions that this broker follows, changes of in-sync sets where it leads, and
repairs of damaged segments.

Read `replication.py` first, then `fetcher.py` and `followed.py`. The leader's side of a fetch is in
`fetching/replica_sessions.py`.

| module | contents |
|---|---|
| `fetcher.py`, `followed.py` | one connection to a leader, and the state of each partition that it fetches |
| `unverified_replicas.py`, `history_checks.py` | keep records of another history out of the ISR after a recovery |
| `isr_proposals.py` | asks the controller to change in-sync sets |
| `leases.py` | which partitions this broker leads while no controller answers |
| `log_checks.py`, `repair.py` | find damaged segments, and repair them from other replicas |
"""

from millstream.broker.replication.backlogs import Backlogs
from millstream.broker.replication.fetch_session_handler import FetchBounds, FetchSessionHandler
from millstream.broker.replication.fetcher import Fetcher, FetcherLimits
from millstream.broker.replication.followed import FollowerServices
from millstream.broker.replication.history_checks import HistoryChecks
from millstream.broker.replication.leases import LeaderLeases
from millstream.broker.replication.log_checks import LogChecks, damaged_offsets
from millstream.broker.replication.repair import read_replica
from millstream.broker.replication.replication import Replication
from millstream.broker.replication.silent_followers import SilentFollowers
from millstream.broker.replication.throttle import FOLLOWER, LEADER, ReplicationThrottle, ThrottleSettings
from millstream.broker.replication.unverified_replicas import (
    DoubtCause,
    UnverifiedReplicas,
    refuse_discarded_partitions,
)

__all__ = [
    "FOLLOWER",
    "LEADER",
    "Backlogs",
    "DoubtCause",
    "FetchBounds",
    "FetchSessionHandler",
    "Fetcher",
    "FetcherLimits",
    "FollowerServices",
    "HistoryChecks",
    "LeaderLeases",
    "LogChecks",
    "Replication",
    "ReplicationThrottle",
    "SilentFollowers",
    "ThrottleSettings",
    "UnverifiedReplicas",
    "damaged_offsets",
    "read_replica",
    "refuse_discarded_partitions",
]
