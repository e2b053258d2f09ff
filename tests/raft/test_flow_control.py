"""Flow control per member: sliding window, probing and recovery after rejections."""

from __future__ import annotations

import pytest
from support.raft.members import TWO, Member, Network, leader, only, replicating
from support.raft.memory_storage import MemoryStorage

from millstream.raft import Configuration
from millstream.raft.messages import AppendRequest, AppendResponse, Heartbeat
from millstream.raft.progress import ProgressState


class TestLeaderAndMember:
    @pytest.mark.parametrize(
        ("index", "rejected", "match", "following", "previous", "committed"),
        [
            (3, True, 0, 3, None, 0),
            (2, True, 0, 2, 1, 0),
            (2, False, 2, 4, 2, 0),
            (0, False, 0, 4, 0, 0),
        ],
    )
    def test_response_updates_match_and_next(
        self, index: int, rejected: bool, match: int, following: int, previous: int | None, committed: int
    ) -> None:
        member = leader(Configuration.of(1, 2, 3), 1, 1)
        term = member.term
        # The pending probe has the previous index 2.
        sent = only(AppendRequest, member.step(AppendResponse(term, 2, 1, index, rejected, index)))
        assert (member.peer(2).match, member.peer(2).next) == (match, following)
        assert [message.previous_index for message in sent] == ([] if previous is None else [previous])
        assert member.committed == committed

    def test_heartbeat_commit_index_is_limited_to_the_members_log(self) -> None:
        member = leader(Configuration.of(1, 2, 3))
        member.step(AppendResponse(1, 3, 1, 1))
        assert member.committed == 1
        assert only(Heartbeat, member.tick()) == [Heartbeat(1, 1, 2, 0), Heartbeat(1, 1, 3, 1)]

    def test_heartbeats_are_sent_only_by_leaders(self) -> None:
        follower, candidate = Member(), Member()
        candidate.become_candidate()
        assert only(Heartbeat, follower.tick(3) + candidate.tick(3)) == []

    def test_unacknowledged_entries_are_probed_after_a_heartbeat_response(self) -> None:
        member = leader()
        for _ in range(2):
            [again] = only(AppendRequest, member.heartbeat_response_from(2))
            assert [entry.index for entry in again.entries] == [1]
        member.acknowledge(again)
        assert only(AppendRequest, member.heartbeat_response_from(2)) == []

    def test_member_leaves_probing_after_a_heartbeat_response(self) -> None:
        """The member has all entries, but its acknowledgement was lost."""
        member = replicating()
        member.node.report_unreachable(2)
        [probe] = only(AppendRequest, member.heartbeat_response_from(2))
        assert probe.entries == []
        member.acknowledge(probe)
        assert member.peer(2).state is ProgressState.REPLICATE

    def test_entries_are_sent_only_to_the_responding_member(self) -> None:
        member = leader(Configuration.of(1, 2, 3))
        member.step(AppendResponse(1, 2, 1, 1))
        assert [message.recipient for message in only(AppendRequest, member.propose())] == [2]
        sent = only(AppendRequest, member.step(AppendResponse(1, 3, 1, 1)))
        assert [(message.recipient, [entry.index for entry in message.entries]) for message in sent] == [(3, [2])]

    def test_member_is_probed_when_it_is_reported_unreachable(self) -> None:
        member = replicating()
        member.propose()
        assert member.peer(2).next == 3
        member.node.report_unreachable(2)
        assert (member.peer(2).state, member.peer(2).next) == (ProgressState.PROBE, 2)

    def test_member_receives_the_whole_log_again_when_its_disk_was_replaced(self) -> None:
        network = Network(1, 2, 3)
        network.campaign(1)
        for _ in range(5):
            network.propose(1)
        network.members[3] = Member(3, Configuration.of(1, 2, 3), storage=MemoryStorage(Configuration.of(1, 2, 3)))
        network.tick(1, 3)
        assert network[3].log_terms() == network[1].log_terms()
        assert network[3].committed == network[1].committed == 6

    def test_replication_continues_when_responses_are_reordered(self) -> None:
        network = Network(1, 2)
        network.campaign(1)
        one, other = network[1], network[2]
        [first] = only(AppendRequest, one.propose())
        [second] = only(AppendRequest, one.propose())
        [rejection] = only(AppendResponse, other.step(second))
        assert (rejection.rejected, rejection.index) == (True, 2)
        [accepted] = only(AppendResponse, other.step(first))
        one.step(accepted)
        assert one.peer(2).match == 2
        one.node.report_unreachable(2)
        [again] = only(AppendRequest, one.step(rejection))
        assert again.previous_index == 2


class TestBackOff:
    @pytest.mark.parametrize(
        ("leader_log", "follower_log", "hint_term", "hint_index", "next_term", "next_index"),
        [
            ((1, 2, 2, 4, 4, 4, 4), (1, 2, 2, 3, 3, 3, 3, 3, 3, 3, 3), 3, 7, 2, 3),
            ((1, 2, 2, 3, 4, 4, 4, 5), (1, 2, 2, 3, 3, 3, 3, 3, 3, 3, 3), 3, 8, 3, 4),
            ((1, 1, 1, 1), (1, 2, 2, 4), 1, 1, 1, 1),
            ((1, 1, 1, 1, 1, 1), (1, 2, 2, 4), 1, 1, 1, 1),
            ((1, 1, 1, 1), (1, 2, 2, 4, 4, 4), 1, 1, 1, 1),
            ((1, 1, 1, 4, 5), (1, 1, 1, 4), 4, 4, 4, 4),
            ((2, 5, 5, 5, 5, 5, 5, 5, 5), (2, 4, 4, 4, 4, 4), 4, 6, 2, 1),
            ((2, 2, 2, 2, 2), (2, 4, 4, 4, 4, 4, 4, 4), 2, 1, 2, 1),
        ],
    )
    def test_rejection_skips_all_conflicting_entries_of_a_term(
        self,
        leader_log: tuple[int, ...],
        follower_log: tuple[int, ...],
        hint_term: int,
        hint_index: int,
        next_term: int,
        next_index: int,
    ) -> None:
        configuration = Configuration.of(1, 2, 3)
        # Node 3 voted for it, in a term above all of these.
        one = Member(1, configuration, *leader_log, term=8)
        other = Member(2, configuration, *follower_log)
        [probe] = [message for message in only(AppendRequest, one.become_leader()) if message.recipient == 2]
        [answer] = only(AppendResponse, other.step(probe))
        assert (answer.rejected, answer.hint_term, answer.hint_index) == (True, hint_term, hint_index)
        [again] = only(AppendRequest, one.step(answer))
        assert (again.previous_term, again.previous_index) == (next_term, next_index)

    def test_probe_steps_back_by_one_when_the_followers_term_is_unknown(self) -> None:
        """The follower has compacted that entry and does not know its term."""
        member = leader(TWO, 1, 1, 3)
        member.peer(2).paused = True
        [again] = only(AppendRequest, member.step(AppendResponse(member.term, 2, 1, 3, True, 2, 0)))
        assert again.previous_index == 2


class TestFlowControl:
    def test_only_one_message_is_sent_while_probing(self) -> None:
        member = leader()
        for _ in range(3):
            assert only(AppendRequest, member.propose()) == []
        assert member.peer(2).paused
        [again] = only(AppendRequest, member.heartbeat_response_from(2))
        assert again.previous_index == 0
        assert member.peer(2).paused

    def test_probing_stays_paused_when_a_heartbeat_is_sent(self) -> None:
        member = leader()
        member.tick()
        assert member.peer(2).paused

    def test_each_proposal_is_sent_immediately_while_replicating(self) -> None:
        member = replicating()
        for index in range(2, 8):
            [sent] = only(AppendRequest, member.propose())
            assert sent.previous_index == index - 1
        assert member.peer(2).next == 8

    def test_proposals_of_one_ready_are_sent_in_one_message(self) -> None:
        member = replicating()
        for _ in range(64):
            member.node.propose(b"x")
        [sent] = only(AppendRequest, member.drain())
        assert len(sent.entries) == 64

    def test_sending_stops_when_the_window_is_full_and_resumes_after_a_response(self) -> None:
        member = replicating(inflight_messages_max=3)
        sent = [message for _ in range(5) for message in only(AppendRequest, member.propose())]
        assert [message.previous_index for message in sent] == [1, 2, 3]
        [more] = only(AppendRequest, member.step(AppendResponse(1, 2, 1, 2)))
        assert [entry.index for entry in more.entries] == [5, 6]
        member.propose()
        assert only(AppendRequest, member.step(AppendResponse(1, 2, 1, 2))) == []  # duplicate acknowledgement
        [more] = only(AppendRequest, member.step(AppendResponse(1, 2, 1, 6)))
        assert [entry.index for entry in more.entries] == [7]

    def test_one_empty_append_is_sent_after_a_heartbeat_response_when_the_window_is_full(self) -> None:
        member = replicating(inflight_messages_max=1)
        member.propose()
        assert member.peer(2).is_paused()
        for _ in range(3):
            [sent] = only(AppendRequest, member.heartbeat_response_from(2))
            assert sent.entries == []

    def test_messages_and_window_respect_their_byte_limits(self) -> None:
        member = leader(TWO, append_bytes_max=2048, inflight_messages_max=3, inflight_bytes_max=9000)
        for number in range(22):
            member.node.propose(b"b" * 5000 if 10 <= number < 16 else b"a" * 1000)
        member.drain()

        def acknowledge(index: int) -> tuple[list[int], int]:
            sent = only(AppendRequest, member.step(AppendResponse(1, 2, 1, index)))
            return [len(message.entries) for message in sent], sent[-1].entries[-1].index

        sizes, index = acknowledge(1)
        assert sizes == [2, 2, 2]
        sizes, index = acknowledge(index)
        assert sizes == [2, 2, 1]
        sizes, index = acknowledge(index)
        assert sizes == [1, 1]
        sizes, index = acknowledge(index)
        assert sizes == [1, 1]
        sizes, index = acknowledge(index)
        assert sizes == [1, 2, 2]
        sizes, index = acknowledge(index)
        assert (sizes, index) == ([2], 23)

    def test_commit_index_is_sent_immediately_to_idle_members(self) -> None:
        network = Network(1, 2, 3)
        network.campaign(1)
        network.propose(1)
        assert [member.committed for member in network.members.values()] == [2, 2, 2]
