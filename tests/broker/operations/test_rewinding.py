"""Positions beyond the end of a shortened log go back to it. All others stay."""

from __future__ import annotations

import uuid

import pytest
from support.mirrors import connected
from support.processes.confluent import deliver, producer
from support.share_groups.wire import Leader

import millstream
from millstream.broker.client.offsets import CommittedOffset, commit_offsets, committed_in_full, end_offsets
from millstream.broker.client.share_groups import set_start_offsets
from millstream.broker.operations.rewinding import Rewound, rewind_positions

pytestmark = pytest.mark.slow
END = 10
RETRIED, FINISHED = (0, 1), (2, 1)


@pytest.fixture(scope="module")
def cluster():
    with millstream.Cluster() as running:
        yield running


@pytest.fixture
def client(cluster):
    with connected(cluster.bootstrap) as opened:
        yield opened


@pytest.fixture
def name(cluster):
    """Of a new topic, and of its group."""
    topic = uuid.uuid4().hex
    cluster.create_topic(topic, partitions=2)
    return topic


@pytest.mark.parametrize("offset", [END - 1, END, END + 1])
def test_offset_goes_back_only_when_it_is_beyond_the_end(client, name, offset):
    cut, other = (name, 0), (name, 1)
    commit_offsets(client, name, {cut: offset, other: 99}, metadata="kept")

    assert not rewind_positions(client, {cut: END}, groups=["another"])
    planned = rewind_positions(client, {cut: END}, dry_run=True)
    assert rewind_positions(client, {cut: END}) == planned == [Rewound(name, cut, offset, END)] * (offset > END)

    expected = {cut: CommittedOffset(min(offset, END), metadata="kept"), other: CommittedOffset(99, metadata="kept")}
    assert committed_in_full(client, name) == expected


@pytest.mark.parametrize("set_position", [commit_offsets, set_start_offsets])
def test_position_stays_when_the_log_has_grown_to_it_since_its_end_was_read(cluster, client, name, set_position):
    grown, short = (name, 0), (name, 1)
    ends = end_offsets(client, [grown, short])
    deliver(producer(cluster.bootstrap), name, [{"value": b"new", "partition": index} for index in (0, 0, 1)])
    set_position(client, name, {grown: 2, short: 2})

    assert rewind_positions(client, ends, may_grow=True) == [Rewound(name, short, 2, 0)]


@pytest.mark.parametrize(
    ("start", "marks", "kept"),
    [
        (END, [], []),
        (END + 1, [(20, 21, *FINISHED)], []),
        (0, [(1, END - 1, *FINISHED)], [(1, END - 1, *FINISHED)]),
        (0, [(0, 0, *RETRIED), (1, END, *FINISHED)], [(0, 0, *RETRIED), (1, END - 1, *FINISHED)]),
        (3, [(END, END, *RETRIED)], []),
    ],
)
def test_share_group_forgets_only_the_jobs_beyond_the_end(cluster, client, name, start, marks, kept):
    ends = {(name, 0): END}
    set_start_offsets(client, name, {(name, 0): start})
    with Leader(cluster.bootstrap, name, name) as leader:
        state_epoch = leader.summary()[1]
        leader.read(leader_epoch=7)
        assert not leader.write(*marks, start_offset=start, leader_epoch=7, state_epoch=state_epoch)

        planned = rewind_positions(client, ends, dry_run=True)
        assert rewind_positions(client, ends) == planned

        assert len(planned) == (marks != kept)
        assert leader.summary() == (0, state_epoch, 7, min(start, END))
        assert leader.read(leader_epoch=7)[2] == kept
