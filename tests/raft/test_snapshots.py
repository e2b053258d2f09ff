"""Snapshot transfer and installation, based on etcd's snapshot tests (see support.raft.etcd_cases)."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from support.raft.members import Member, Network, entries, only

from millstream.raft import Configuration, ConflictingHistory, Message, Role, SnapshotMetadata
from millstream.raft.messages import (
    AppendRequest,
    AppendResponse,
    Heartbeat,
    SnapshotChunk,
    SnapshotResponse,
)
from millstream.raft.progress import ProgressState

TWO = Configuration.of(1, 2)
CONTENT = bytes(range(100))


def compacted_leader(**config: Any) -> Member:
    """A leader that has compacted its whole log. Node 2 is active and needs the snapshot."""
    leader = Member(1, TWO, *[1] * 10, committed=10, term=1, **config)
    leader.drain()
    leader.snapshot(CONTENT)
    leader.become_leader()
    leader.heartbeat_response_from(2)
    return leader


def offer(leader: Member) -> list[SnapshotChunk]:
    """Node 2 reports an empty log. Returns the chunks that the leader sends."""
    return only(SnapshotChunk, leader.step(AppendResponse(leader.term, 2, 1, 10, True, 0, 0)))


class TestSending:
    def test_member_receives_a_snapshot_when_it_needs_compacted_entries(self) -> None:
        leader = compacted_leader()
        [chunk] = offer(leader)
        assert chunk.metadata == leader.storage.snapshot()
        assert (chunk.position, chunk.data) == (0, CONTENT)
        assert leader.peer(2).state is ProgressState.SNAPSHOT

    def test_no_snapshot_is_sent_when_the_member_is_inactive(self) -> None:
        leader = compacted_leader()
        leader.peer(2).next = 5
        leader.peer(2).paused = leader.peer(2).is_recently_active = False
        assert only(SnapshotChunk, leader.propose()) == []

    def test_no_appends_are_sent_during_a_snapshot_transfer(self) -> None:
        leader = compacted_leader()
        offer(leader)
        assert [message for message in leader.propose() if message.recipient == 2] == []

    def test_later_entries_are_sent_after_the_snapshot_is_installed(self) -> None:
        leader = compacted_leader()
        offer(leader)
        leader.propose()
        sent = only(AppendRequest, leader.step(AppendResponse(leader.term, 2, 1, 10)))
        assert leader.peer(2).state is ProgressState.REPLICATE
        assert [entry.index for message in sent for entry in message.entries] == [11, 12]

    def test_transfer_ends_when_the_member_acknowledges_an_index_in_the_log(self) -> None:
        """The member received the entries from an outdated append or from an earlier leader."""
        leader = compacted_leader()
        offer(leader)
        leader.step(AppendResponse(leader.term, 2, 1, 11))
        assert (leader.peer(2).state, leader.peer(2).match) == (ProgressState.REPLICATE, 11)

    def test_transfer_continues_when_the_acknowledged_index_is_compacted(self) -> None:
        leader = compacted_leader()
        offer(leader)
        leader.step(AppendResponse(leader.term, 2, 1, 9))
        assert leader.peer(2).state is ProgressState.SNAPSHOT

    def test_transfer_restarts_when_a_newer_snapshot_exists(self) -> None:
        leader = compacted_leader(snapshot_chunk_bytes=40)
        offer(leader)
        leader.storage.create_snapshot(11, TWO, b"newer")
        [chunk] = only(SnapshotChunk, leader.step(SnapshotResponse(leader.term, 2, 1, 10, 40)))
        assert (chunk.metadata.index, chunk.position, chunk.data) == (11, 0, b"newer")


class TestChunks:
    def network(self, chunk_bytes: int = 30) -> Network:
        """Node 3 was partitioned while nodes 1 and 2 compacted their logs."""
        network = Network(1, 2, 3, snapshot_chunk_bytes=chunk_bytes)
        network.campaign(1)
        network.isolate(3)
        for _ in range(5):
            network.propose(1)
        for node_id in (1, 2):
            network[node_id].snapshot(CONTENT)
        network.heal()
        return network

    def test_snapshot_content_arrives_completely_and_in_order(self) -> None:
        network = self.network()
        positions = []

        def watch(message: Message) -> bool:
            positions.extend([message.position] if isinstance(message, SnapshotChunk) else [])
            return True

        network.hook = watch
        network.tick(1, 2)
        assert positions == [0, 30, 60, 90]
        assert bytes(network[3].snapshot_content) == CONTENT
        assert network[3].committed == 6
        network.propose(1)
        assert network[3].applied[-1].index == 7

    def test_lost_chunk_is_sent_again_after_a_heartbeat(self) -> None:
        network = self.network()
        lost: list[Message] = []

        def lose_one(message: Message) -> bool:
            if isinstance(message, SnapshotChunk) and message.position == 60 and not lost:
                lost.append(message)
                return False
            return True

        network.hook = lose_one
        network.tick(1, 1)
        assert network[3].state.incoming_position == 60
        network.tick(1, 3)
        assert lost
        assert network[3].committed == 6

    def test_transfer_is_resumed_when_a_new_leader_has_the_same_snapshot(self) -> None:
        network = self.network()
        network.hook = lambda message: not (isinstance(message, SnapshotChunk) and message.position >= 60)
        network.tick(1, 1)
        assert network[3].state.incoming_position == 60
        sent = []

        def watch(message: Message) -> bool:
            sent.extend([message] if isinstance(message, SnapshotChunk) else [])
            return True

        network.hook = watch
        network.transfer(1, 2)
        network.tick(2, 3)
        assert [(chunk.sender, chunk.position) for chunk in sent] == [(2, 0), (2, 60), (2, 90)]
        assert network[3].storage.snapshot() == network[2].storage.snapshot()

    def test_transfer_starts_over_when_the_member_restarts(self) -> None:
        network = self.network()
        network.hook = lambda message: not (isinstance(message, SnapshotChunk) and message.position >= 60)
        network.tick(1, 1)
        network.members[3] = Member(3, storage=network[3].storage)
        network.hook = lambda message: True
        network.tick(1, 6)
        assert network[3].committed == 6

    def test_outdated_response_does_not_start_a_second_stream_of_chunks(self) -> None:
        leader = compacted_leader(snapshot_chunk_bytes=30)
        offer(leader)
        leader.step(SnapshotResponse(leader.term, 2, 1, 10, 30))
        assert only(SnapshotChunk, leader.step(SnapshotResponse(leader.term, 2, 1, 10, 60)))
        for late in (30, 60):
            assert leader.step(SnapshotResponse(leader.term, 2, 1, 10, late)) == []

    def test_response_has_the_expected_position_when_a_chunk_is_out_of_order(self) -> None:
        follower = Member(2, TWO)
        metadata = SnapshotMetadata(5, 1, TWO, 100, 1)
        [answer] = follower.step(SnapshotChunk(1, 1, 2, metadata, 30, b"x" * 30))
        assert answer == SnapshotResponse(1, 2, 1, 5, 0)

    def test_chunk_is_acknowledged_only_after_it_is_written(self) -> None:
        follower = Member(2, TWO, term=1)
        follower.node.step(SnapshotChunk(1, 1, 2, SnapshotMetadata(5, 1, TWO, 100, 1), 0, b"x" * 30))
        ready = follower.node.ready()
        assert ready is not None
        assert [chunk.position for chunk in ready.snapshot_chunks] == [0]
        assert ready.early_messages == []
        assert ready.messages == [SnapshotResponse(1, 2, 1, 5, 30)]


def whole(index: int, term: int, configuration: Configuration = TWO) -> SnapshotChunk:
    """A snapshot in a single chunk from node 1, the leader of term 11."""
    other = Member(1, configuration, *[term] * index, committed=index)
    other.drain()
    metadata = other.snapshot(b"state")
    return SnapshotChunk(11, 1, 2, SnapshotMetadata(index, term, configuration, 5, metadata.checksum), 0, b"state")


class TestReceiving:
    def test_snapshot_replaces_log_and_configuration(self) -> None:
        follower = Member(2, TWO)
        answers = follower.step(whole(11, 11, Configuration.of(1, 2, 3)))
        assert answers == [AppendResponse(11, 2, 1, 11)]
        assert (follower.last_index, follower.state.log.term(11), follower.committed) == (11, 11, 11)
        assert follower.state.voters == (1, 2, 3)
        assert follower.state.leader == 1

    def test_snapshot_is_ignored_when_it_was_already_installed(self) -> None:
        follower = Member(2, TWO)
        follower.step(whole(11, 11))
        assert follower.step(whole(11, 11)) == [AppendResponse(11, 2, 1, 11)]
        assert follower.storage.snapshot().index == 11

    @pytest.mark.parametrize(
        ("configuration", "is_voter"),
        [
            (Configuration.of(1, 2), True),
            (Configuration({1: bytes(16)}, {2: bytes(16)}), False),
        ],
    )
    def test_snapshot_may_promote_or_demote_the_member(self, configuration: Configuration, is_voter: bool) -> None:
        for before in (Configuration.of(1, 2), Configuration({1: bytes(16)}, {2: bytes(16)})):
            follower = Member(2, before)
            follower.step(whole(11, 11, configuration))
            assert follower.state.is_voter() is is_voter

    def test_node_does_not_start_an_election_while_installing_a_snapshot(self) -> None:
        follower = Member(2, TWO)
        follower.node.step(whole(11, 11))
        for _ in range(30):
            follower.node.tick()
        assert follower.role is Role.FOLLOWER
        follower.drain()
        follower.tick(1)
        assert follower.role is Role.PRE_CANDIDATE

    def test_learner_installs_a_snapshot(self) -> None:
        learners = Configuration({1: bytes(16)}, {2: bytes(16)})
        leader = Member(1, learners, *[1] * 5, committed=5, term=1)
        leader.drain()
        leader.snapshot(CONTENT)
        network = Network(leader, Member(2, learners))
        network.campaign(1)
        network.tick(1, 3)
        assert network[2].committed == network[1].committed

    def test_snapshot_is_ignored_when_it_is_below_the_commit_index(self) -> None:
        follower = Member(2, TWO, 1, 1, 1, committed=3)
        assert follower.step(whole(2, 1)) == [AppendResponse(11, 2, 1, 2)]
        assert follower.log_terms() == [1, 1, 1]

    def test_snapshot_only_advances_the_commit_index_when_the_log_matches(self) -> None:
        follower = Member(2, TWO, 1, 1, 1, committed=1)
        assert follower.step(whole(2, 1)) == [AppendResponse(11, 2, 1, 2)]
        assert (follower.committed, follower.log_terms()) == (2, [1, 1, 1])

    def test_entries_after_the_snapshots_index_are_not_committed_when_the_log_matches(self) -> None:
        """The log matches at the snapshot's index. Later entries may be from any leader."""
        follower = Member(2, TWO, 1, 1, 2, 2)
        follower.step(whole(2, 1))
        assert follower.committed == 2

    def test_entries_after_the_snapshots_index_are_removed_when_it_is_installed(self) -> None:
        follower = Member(2, TWO, 1, 1, 2, 2, 2)
        follower.step(whole(3, 3))
        assert (follower.last_index, follower.committed, follower.log_terms()) == (3, 3, [])

    @pytest.mark.parametrize("terms", [((1, 1), (3, 3), (9, 11)), ((4, 1), (9, 11))])
    def test_follower_stops_when_the_leader_has_compacted_another_committed_entry(
        self, terms: tuple[tuple[int, int], ...]
    ) -> None:
        """Most voters run on old copies of their disks."""
        follower = Member(2, TWO, 1, 1, 2, committed=3)
        snapshot = whole(11, 11)
        snapshot.metadata = replace(snapshot.metadata, terms=terms)
        with pytest.raises(ConflictingHistory, match="entry 3 of the leader"):
            follower.step(snapshot)

    def test_snapshot_has_the_terms_of_the_whole_log(self) -> None:
        member = Member(2, TWO, 1, 1, 2, committed=3)
        member.drain()
        assert member.snapshot().terms == ((1, 1), (3, 2))
        member.step(AppendRequest(5, 1, 2, 3, 2, 6, entries(2, 5, 5, first=4)))
        assert member.snapshot().terms == ((1, 1), (3, 2), (5, 5))

    def test_follower_accepts_the_sender_of_a_snapshot_as_leader(self) -> None:
        follower = Member(2, TWO)
        follower.step(whole(11, 11))
        assert follower.state.leader == 1

    def test_slow_member_catches_up_with_a_snapshot(self) -> None:
        network = Network(1, 2, 3)
        network.campaign(1)
        network.isolate(3)
        for _ in range(100):
            network.propose(1)
        network[1].snapshot(CONTENT)
        network.heal()
        network.tick(1, 2)
        network.propose(1)
        assert network[3].committed == network[1].committed == 102

    def test_later_entries_are_applied_after_the_snapshot(self) -> None:
        follower = Member(2, TWO)
        follower.node.step(whole(11, 11))
        follower.node.step(AppendRequest(11, 1, 2, 11, 11, 12, entries(11, first=12)))
        ready = follower.node.ready()
        assert ready is not None
        assert ready.snapshot is not None
        assert ready.committed_entries == []
        follower.persist(ready)
        follower.finish(ready)
        follower.drain()
        assert [entry.index for entry in follower.applied] == [12]


def test_restart_applies_only_entries_after_the_snapshot() -> None:
    member = Member(1, TWO, 1, 1, 1, committed=2)
    member.drain()
    member.snapshot()
    member.step(Heartbeat(1, 2, 1, 3))
    again = Member(storage=member.storage)
    again.drain()
    assert [entry.index for entry in again.applied] == [3]


def test_configuration_is_none_when_a_newer_snapshot_is_being_received() -> None:
    """Regression test for simulation seed 401: the state machine was at 17 when a snapshot at 20 had been received."""
    follower = Member(2, TWO, 1, 1, committed=2)
    follower.drain()
    follower.node.step(whole(11, 11))
    assert follower.node.configuration_at(2) is None
    assert follower.node.configuration_at(11) == TWO
