"""Fetching: fetch sessions, collecting records, and waiting for them."""

from millstream.broker.fetching.collector import RECORD_BATCH_MIN_VERSION, Collector, FetchLimits
from millstream.broker.fetching.delayed_fetch import FetchWait
from millstream.broker.fetching.remote_fetch import RemoteFetch
from millstream.broker.fetching.replica_selection import replica_selector
from millstream.broker.fetching.replica_sessions import Follower, ReplicaSessions
from millstream.broker.fetching.sessions import FetchSession, FetchSessions, FetchTarget

__all__ = [
    "RECORD_BATCH_MIN_VERSION",
    "Collector",
    "FetchLimits",
    "FetchSession",
    "FetchSessions",
    "FetchTarget",
    "FetchWait",
    "Follower",
    "RemoteFetch",
    "ReplicaSessions",
    "replica_selector",
]
