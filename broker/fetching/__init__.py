"""Fetching: fetch sessions, collecting records, and waiting for them.

Read `collector.py` and `delayed_fetch.py` first for consumers, and `replica_sessions.py` for followers.

| module | contents |
|---|---|
| `news.py` | which partitions a reader has to read again |
| `sessions.py`, `connection_session.py` | sessions of KIP-227, and those of consumers that use none |
| `collector.py`, `first_record.py` | read whole batches for a response, past markers and empty batches |
| `tail.py` | the fast path of the collector, at the end of the log |
| `delayed_fetch.py` | waits for `min_bytes` or the deadline |
| `replica_selection.py` | refers a consumer to a follower in its rack, and back to the leader |
| `replica_sessions.py`, `replica_target.py`, `replica_waits.py` | what a leader sends to a follower, and when |
"""

from millstream.broker.fetching.collector import RECORD_BATCH_MIN_VERSION, Collector, FetchLimits
from millstream.broker.fetching.connection_session import ConnectionSession
from millstream.broker.fetching.delayed_fetch import FetchWait, WaitingFetches, first_steps, hold_errors
from millstream.broker.fetching.news import News
from millstream.broker.fetching.replica_selection import Referrals, note_referrals, replica_selector
from millstream.broker.fetching.replica_sessions import ReplicaSessions
from millstream.broker.fetching.replica_target import Follower
from millstream.broker.fetching.session import EncodedFetch, FetchSession, FetchTarget, Newest
from millstream.broker.fetching.sessions import FetchSessions
from millstream.broker.fetching.tail import NEWEST_BYTES_MAX, NEWEST_PARTITIONS_MAX, read_tail

__all__ = [
    "NEWEST_BYTES_MAX",
    "NEWEST_PARTITIONS_MAX",
    "RECORD_BATCH_MIN_VERSION",
    "Collector",
    "ConnectionSession",
    "EncodedFetch",
    "FetchLimits",
    "FetchSession",
    "FetchSessions",
    "FetchTarget",
    "FetchWait",
    "Follower",
    "Newest",
    "News",
    "Referrals",
    "ReplicaSessions",
    "WaitingFetches",
    "first_steps",
    "hold_errors",
    "note_referrals",
    "read_tail",
    "replica_selector",
]
