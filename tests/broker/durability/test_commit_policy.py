"""When a commit begins."""

import pytest

from millstream.broker.durability.commit_policy import (
    DELAYED_ENTRIES_MIN,
    MANY_REQUESTS_MIN,
    CommitPolicy,
)
from millstream.broker.event_loop.loop_iteration import GATHERED_ITERATIONS, GATHERED_ITERATIONS_MAX


def test_commit_of_many_entries_is_delayed_until_many_requests_wait_for_it():
    policy = CommitPolicy()
    assert policy.begins_at_once(DELAYED_ENTRIES_MIN - 1, 1)
    for _ in range(2):
        assert not policy.begins_at_once(DELAYED_ENTRIES_MIN, MANY_REQUESTS_MIN - 1)
        assert policy.begins_at_once(DELAYED_ENTRIES_MIN, 1)


@pytest.mark.parametrize(("waited_s", "iterations"), [(0, GATHERED_ITERATIONS_MAX), (1, GATHERED_ITERATIONS)])
def test_each_delay_ends_although_requests_keep_arriving(waited_s, iterations):
    policy = CommitPolicy()
    for _ in range(2):
        assert [policy.waits_longer(True, waited_s) for _ in range(iterations + 1)] == [True] * iterations + [False]
    assert not policy.waits_longer(False, 0)
