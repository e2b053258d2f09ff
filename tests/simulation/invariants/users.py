"""Invariants of users who log in, checked after a run.

The name of each function is the rule. It returns a description of the first violation, or None.
"""

from __future__ import annotations

from math import inf

from simulation.invariants.history import Outcome
from simulation.invariants.run_result import RunResult, short

# The quota of all limited clients in bytes per second, and the time over which Kafka measures it.
PRODUCER_BYTE_RATE = 100
QUOTA_WINDOW_S = 10


def a_revoked_user_writes_nothing(run_result: RunResult) -> str | None:
    """As soon as a node knows that the password or the permission was revoked, also on connections that are open."""
    stored = {record.value for _, _, log in run_result.each_log() for record in log}
    for write in run_result.history.user_writes:
        send = write.send
        if stored.isdisjoint(send.values):
            continue
        # Without a response, the node may have handled the request at any later time.
        handled_s = send.ended.at_s if send.ended is not None and send.outcome is Outcome.ACKNOWLEDGED else inf
        for restriction in run_result.history.restrictions:
            is_of_write = (restriction.node_id, restriction.client) == (write.node_id, write.user)
            if is_of_write and restriction.began_s < send.began.at_s and handled_s <= restriction.ended_s:
                return (
                    f"node {write.node_id} knew at {restriction.began_s:.3f} s that {write.user} may not write, and "
                    f"stored {short(send.values[0])!r}, which was sent at {send.began}"
                )
    return None


def a_client_that_waits_when_it_is_throttled_stays_below_its_quota(run_result: RunResult) -> str | None:
    """On each node: a quota applies to the requests that one node received."""
    writes = run_result.history.limited_writes
    for restriction in run_result.history.restrictions:
        counted = [
            write
            for write in writes
            if (write.node_id, write.client) == (restriction.node_id, restriction.client)
            and restriction.began_s < write.began_s
            and write.ended_s <= restriction.ended_s
        ]
        if not counted:
            continue
        lasted_s = counted[-1].ended_s - counted[0].began_s
        # The request that exceeds the quota is served. So is the next one if its client did not get the response.
        served = 1 + sum(not write.is_answered for write in counted)
        allowed = PRODUCER_BYTE_RATE * (lasted_s + QUOTA_WINDOW_S) + served * max(write.size_bytes for write in counted)
        written = sum(write.size_bytes for write in counted if write.is_answered)
        if written > allowed:
            return (
                f"node {restriction.node_id} accepted {written} bytes of {restriction.client} in {lasted_s:.1f} s, and "
                f"its quota allows {allowed:.0f}"
            )
    return None


INVARIANTS = (a_revoked_user_writes_nothing, a_client_that_waits_when_it_is_throttled_stays_below_its_quota)
