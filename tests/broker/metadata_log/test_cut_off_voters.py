"""When a follower takes over from a leader that another voter cannot reach."""

from __future__ import annotations

from millstream.broker.metadata_log.cut_off_voters import CutOffVoters


def takeovers(times_s, term_at=lambda now_s: 1):
    voters = CutOffVoters(election_timeout_s=1.0)
    return [now_s for now_s in times_s if voters.asked(2, term_at(now_s), now_s)]


def test_wait_doubles_while_takeovers_do_not_help_and_is_short_again_much_later():
    assert takeovers([*range(30), *range(5000, 5005)]) == [3, 10, 23, 5003]


def test_requests_after_single_pauses_cause_no_takeover():
    assert not takeovers(range(0, 100, 3))


def test_each_new_leader_gets_the_whole_wait():
    assert not takeovers(range(30), term_at=lambda now_s: now_s // 3)
