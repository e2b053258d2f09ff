"""Votes, pre-votes, check-quorum and stepping down, based on etcd's tests (see support.raft.etcd_cases)."""

from __future__ import annotations

import pytest
from support.raft.members import (
    CANDIDATE,
    FIVE,
    FOLLOWER,
    LEADER,
    PRE_CANDIDATE,
    THREE,
    Member,
    Network,
    entries,
    only,
    storage_with,
)

from millstream.raft import NO_NODE, Configuration, HardState, Role
from millstream.raft.election import LEARNER_TIMEOUTS
from millstream.raft.messages import (
    Heartbeat,
    VoteRequest,
    VoteResponse,
)


class TestWinning:
    @pytest.mark.parametrize(
        ("size", "dead", "role", "term"),
        [
            (3, (), LEADER, 1),
            (3, (3,), LEADER, 1),
            (3, (2, 3), PRE_CANDIDATE, 0),
            (4, (2, 3), PRE_CANDIDATE, 0),
            (5, (2, 3), LEADER, 1),
            (1, (), LEADER, 1),
        ],
    )
    def test_candidate_wins_when_a_majority_votes_for_it(
        self, size: int, dead: tuple[int, ...], role: Role, term: int
    ) -> None:
        network = Network(*range(1, size + 1))
        network.dead.update(dead)
        network.campaign(1)
        assert (network[1].role, network[1].term) == (role, term)

    def test_candidate_steps_down_when_its_log_is_behind(self) -> None:
        longer = [Member(node_id, FIVE, 1) for node_id in (2, 3)]
        network = Network(Member(1, FIVE), *longer, Member(4, FIVE, 1, 1), Member(5, FIVE))
        network.campaign(1)
        assert (network[1].role, network[1].term) == (FOLLOWER, 1)

    def test_complete_log_wins_when_most_voters_run_on_old_copies(self) -> None:
        """A majority votes for node 1, but node 3 knows that it lacks a committed entry."""
        network = Network(Member(1, THREE, 1), Member(2, THREE, 1), Member(3, THREE, 1, 1, committed=2))
        network.campaign(1)
        assert network[1].role is FOLLOWER
        network.campaign(3)
        assert network[3].role is LEADER
        assert [member.committed for member in network.members.values()] == [3] * 3

    def test_each_node_can_become_leader(self) -> None:
        network = Network(1, 2, 3)
        for campaigner in (1, 2, 3):
            for member in network.members.values():
                member.node.forget_leader()
            network.campaign(campaigner)
            roles = network.roles()
            assert [each for each in roles if roles[each] is LEADER and each == campaigner] == [campaigner]
            leaders = [each for each in (1, 2, 3) if network[each].role is LEADER]
            assert leaders == [campaigner]

    def test_leader_overwrites_uncommitted_entries_of_a_higher_term(self) -> None:
        members = [Member(1, FIVE, 1), Member(2, FIVE, 1), Member(3, FIVE, 2)]
        members += [Member(node_id, FIVE, term=2, vote=3) for node_id in (4, 5)]
        network = Network(*members)
        network.campaign(1)
        assert (network[1].role, network[1].term) == (FOLLOWER, 2)
        network.campaign(1)
        assert (network[1].role, network[1].term) == (LEADER, 3)
        assert [member.log_terms() for member in members] == [[1, 3]] * 5

    def test_second_candidate_loses_when_its_log_is_behind(self) -> None:
        """Node 3 starts an election after the partition heals. It cannot win, so it does not disturb the leader."""
        network = Network(1, 2, 3)
        network.cut(1, 3)
        network.campaign(1)
        network.campaign(3)
        assert network.roles() == {1: LEADER, 2: FOLLOWER, 3: FOLLOWER}
        network.heal()
        network.campaign(3)
        assert network.roles()[1] is LEADER
        assert [network[each].term for each in (1, 2, 3)] == [1, 1, 1]

    def test_candidate_follows_the_leader_when_a_partition_heals(self) -> None:
        network = Network(1, 2, 3)
        network.isolate(1)
        network.campaign(1)
        network.campaign(3)
        network.heal()
        network.tick(3)
        network.propose(3, b"force follower")
        assert (network[1].role, network[1].term) == (FOLLOWER, 1)
        assert all(member.log_terms() == [1, 1] for member in network.members.values())

    def test_new_election_succeeds_after_a_split_vote(self) -> None:
        network = Network(1, 2, 3)
        network.campaign(1)
        network.isolate(1)
        for node_id in (2, 3):
            network[node_id].node.forget_leader()
        requests = {node_id: network[node_id].campaign() for node_id in (2, 3)}
        # Each candidate receives the other's request before the response to its own.
        answers = [answer for each in (2, 3) for answer in network[5 - each].step(requests[each][-1])]
        both = [message for answer in answers for message in network[answer.recipient].step(answer)]
        assert [network[each].role for each in (2, 3)] == [CANDIDATE, CANDIDATE]
        network.deliver(both)
        assert [network[each].term for each in (2, 3)] == [2, 2]
        network.campaign(2)
        assert network[2].role is LEADER
        assert [network[each].term for each in (2, 3)] == [3, 3]

    def test_leader_is_elected_when_one_candidate_has_a_lower_term(self) -> None:
        """Node 3 was partitioned and returns with an old term, just before the leader becomes unreachable."""
        network = Network(1, 2, 3)
        network.cut(1, 3)
        network.cut(2, 3)
        network.campaign(1)
        network[3].campaign()
        network.transfer(1, 2)
        assert network.roles() == {1: FOLLOWER, 2: LEADER, 3: PRE_CANDIDATE}
        network.heal()
        network.cut(2, 1)
        network.cut(2, 3)
        for node_id in (1, 3):
            network[node_id].tick(10)
        for _ in range(2):
            network.campaign(3)
            network.campaign(1)
        assert LEADER in (network[1].role, network[3].role)


class TestVoting:
    @pytest.mark.parametrize("role", list(Role))
    @pytest.mark.parametrize("pre_vote", [False, True])
    def test_vote_is_granted_from_any_role_when_the_term_is_higher(self, role: Role, pre_vote: bool) -> None:
        """The node has no active leader. If it is the leader itself, it steps down only for a leadership transfer."""
        member = Member(1, term=1)
        if role is PRE_CANDIDATE:
            member.campaign()
        elif role is CANDIDATE:
            member.become_candidate()
        elif role is LEADER:
            member.become_leader()
        term = member.term
        answers = only(VoteResponse, member.step(VoteRequest(term + 1, 2, 1, 42, term + 1, pre_vote, role is LEADER)))
        assert answers == [VoteResponse(term + 1, 1, 2, True, pre_vote)]
        if pre_vote:
            assert (member.role, member.term) == (role, term)
        else:
            assert (member.role, member.term, member.state.voted_for) == (FOLLOWER, term + 1, 2)

    @pytest.mark.parametrize("pre_vote", [False, True])
    @pytest.mark.parametrize("index", [0, 1, 2, 3])
    @pytest.mark.parametrize("term", [0, 1, 2, 3])
    def test_vote_is_granted_only_when_the_candidates_log_is_up_to_date(
        self, index: int, term: int, pre_vote: bool
    ) -> None:
        member = Member(1, Configuration.of(1, 2), 2, 2, term=3)
        [answer] = only(VoteResponse, member.step(VoteRequest(3, 2, 1, index, term, pre_vote)))
        assert answer.granted is (term == 3 or (term == 2 and index >= 2))

    @pytest.mark.parametrize(("voted_for", "granted"), [(2, True), (1, False)])
    def test_second_vote_in_a_term_is_granted_only_to_the_same_candidate(self, voted_for: int, granted: bool) -> None:
        member = Member(1, Configuration.of(1, 2), 2, 2, term=2, vote=voted_for)
        assert member.step(VoteRequest(2, 2, 1, 3, 2)) == [VoteResponse(2, 1, 2, granted)]

    @pytest.mark.parametrize("role", [PRE_CANDIDATE, CANDIDATE, LEADER])
    def test_candidate_refuses_to_vote_for_another_candidate(self, role: Role) -> None:
        member = Member(1)
        member.become_candidate() if role is not LEADER else member.become_leader()
        if role is PRE_CANDIDATE:
            member.campaign()
        [answer] = only(VoteResponse, member.step(VoteRequest(member.term, 2, 1, 99, 99)))
        assert not answer.granted

    def test_vote_is_kept_when_a_candidate_steps_down_in_the_same_term(self) -> None:
        """If the vote were cleared, a term could have two leaders without any crash."""
        member = Member()
        member.become_candidate()
        member.step(Heartbeat(1, 2, 1, 0))
        assert (member.role, member.state.voted_for) == (FOLLOWER, 1)
        assert member.storage.hard_state().voted_for == 1
        member.node.forget_leader()
        [answer] = only(VoteResponse, member.step(VoteRequest(1, 3, 1, 9, 9)))
        assert not answer.granted

    def test_vote_is_kept_after_a_restart(self) -> None:
        member = Member()
        member.step(VoteRequest(1, 2, 1, 0, 0))
        member = Member(storage=member.storage)
        assert member.step(VoteRequest(1, 3, 1, 9, 9)) == [VoteResponse(1, 1, 3, False)]

    def test_vote_response_is_sent_only_after_the_vote_is_durable(self) -> None:
        member = Member()
        member.node.step(VoteRequest(1, 2, 1, 0, 0))
        ready = member.node.ready()
        assert ready is not None
        assert (ready.hard_state, ready.must_sync) == (HardState(1, 2, 0), True)
        assert ready.early_messages == []
        assert ready.messages == [VoteResponse(1, 1, 2, True)]

    def test_vote_counts_once_when_its_response_is_duplicated(self) -> None:
        candidate = Member(1, FIVE)
        candidate.become_candidate()
        for _ in range(5):
            candidate.step(VoteResponse(1, 2, 1, True))
        assert candidate.role is CANDIDATE

    def test_vote_is_ignored_when_it_is_for_an_earlier_term(self) -> None:
        candidate = Member(term=5)
        candidate.become_candidate()
        candidate.step(VoteResponse(5, 2, 1, True))
        assert candidate.role is CANDIDATE

    def test_pre_vote_is_ignored_when_it_is_for_an_earlier_term(self) -> None:
        candidate = Member()
        candidate.become_candidate()
        candidate.campaign()
        candidate.step(VoteResponse(1, 2, 1, True, pre_vote=True))
        assert (candidate.role, candidate.term) == (PRE_CANDIDATE, 1)

    def test_learner_forgets_only_a_leader_that_stays_silent(self) -> None:
        learner = Member(2, Configuration({1: bytes(16)}, {2: bytes(16)}))
        patience = LEARNER_TIMEOUTS * learner.node._state.config.election_ticks
        for silent_ticks, leader in ((patience - 1, 1), (patience - 1, 1), (patience, NO_NODE), (1, 1)):
            learner.step(Heartbeat(1, 1, 2, 0, 0))
            for _ in range(silent_ticks):
                learner.node.tick()
            assert learner.node.status().leader == leader

    def test_learner_grants_its_vote_when_requested(self) -> None:
        """The learner may have been promoted without having received that configuration yet."""
        learner = Member(2, Configuration({1: bytes(16)}, {2: bytes(16)}))
        assert only(VoteResponse, learner.step(VoteRequest(2, 1, 2, 11, 11)))[0].granted


class TestOwnVote:
    """A candidate's own vote counts only after it is durable."""

    def candidate_with_pending_vote(self) -> tuple[Member, object]:
        member = Member()
        member.campaign()
        for voter in (2, 3):
            member.node.step(VoteResponse(1, voter, 1, True, pre_vote=True))
        ready = member.node.ready()
        assert ready is not None
        assert member.role is CANDIDATE
        return member, ready

    def test_own_vote_is_ignored_when_the_election_is_already_lost(self) -> None:
        member, ready = self.candidate_with_pending_vote()
        member.node.step(Heartbeat(1, 2, 1, 0))
        member.persist(ready)  # type: ignore[arg-type]
        member.finish(ready)  # type: ignore[arg-type]
        assert (member.role, member.state.votes) == (FOLLOWER, {})

    def test_candidate_becomes_leader_only_after_its_own_vote_is_durable(self) -> None:
        member, ready = self.candidate_with_pending_vote()
        for voter in (2, 3):
            member.node.step(VoteResponse(1, voter, 1, True))
        assert member.role is CANDIDATE
        member.persist(ready)  # type: ignore[arg-type]
        member.finish(ready)  # type: ignore[arg-type]
        assert member.role is LEADER

    def test_candidate_of_three_wins_with_its_own_and_one_other_vote(self) -> None:
        member, ready = self.candidate_with_pending_vote()
        member.node.step(VoteResponse(1, 2, 1, True))
        assert member.role is CANDIDATE
        member.finish(ready)  # type: ignore[arg-type]
        assert member.role is LEADER


@pytest.mark.parametrize(("elapsed", "expired"), [(5, 0), (10, 1), (13, 4), (15, 6), (18, 9), (20, 10)])
def test_election_timeouts_are_distributed_evenly(elapsed: int, expired: int) -> None:
    """Uses each of the ten possible random values once."""
    timeouts = [Member(jitter=lambda bound, draw=draw: draw % bound).state.election_timeout for draw in range(10)]  # type: ignore[misc]
    assert sum(elapsed >= timeout for timeout in timeouts) == expired


def test_restarted_node_is_a_follower_with_its_old_log_and_term() -> None:
    member = Member(storage=storage_with(THREE, 1, 1, 2, term=4, vote=3, committed=2))
    status = member.node.status()
    assert (status.role, status.term, status.voted_for) == (FOLLOWER, 4, 3)
    assert (status.last_index, status.committed) == (3, 2)
    member.drain()
    assert [entry.index for entry in member.applied] == [1, 2]


def test_start_fails_when_the_log_has_a_higher_term_than_the_hard_state() -> None:
    storage = storage_with(THREE)
    storage.append(entries(7))
    with pytest.raises(AssertionError, match="higher term than the hard state"):
        Member(storage=storage)
