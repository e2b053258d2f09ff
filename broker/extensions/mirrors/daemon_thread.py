"""The threads for single blocking calls to other clusters and their schema registries."""

from __future__ import annotations

from millstream.broker.platform.outside_threads import OutsideThreads

CALLS_MAX = 64

# A call may consist of any number of requests, each of which has a timeout.
in_daemon_thread = OutsideThreads("mirror-call", threads_max=CALLS_MAX, call_s_max=None).run
