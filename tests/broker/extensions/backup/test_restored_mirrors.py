"""Mirrors in a cluster that begins with a backup. The former cluster may still run."""

from __future__ import annotations

import pytest

from millstream.broker.extensions.backup.restoring import with_replicas_on
from millstream.broker.metadata import (
    EMPTY_IMAGE,
    MetadataDelta,
    MirrorRecord,
    MirrorState,
    MirrorTopicRecord,
    PartitionRecord,
    TopicRecord,
)

ID = bytes(range(16))


@pytest.mark.parametrize(
    ("state", "restored_state"),
    [(MirrorState.MIRRORING, MirrorState.PAUSED), (MirrorState.LOG_TRUNCATION, MirrorState.FAILED)],
)
def test_restored_cluster_sends_nothing_and_follows_no_source(state: MirrorState, restored_state: MirrorState) -> None:
    """Otherwise a test with real data would write its records to the other cluster."""
    delta = MetadataDelta(EMPTY_IMAGE)
    delta.replay_all(
        [
            TopicRecord("orders", ID),
            PartitionRecord(ID, 0, [1], [1], 1, 0),
            MirrorRecord("back", "", {"bootstrap.servers": "127.0.0.1:1", "mirror.direction": "out"}),
            MirrorRecord("main", "source", {"bootstrap.servers": "127.0.0.1:1"}),
            MirrorTopicRecord(ID, "main", ID, state),
        ]
    )
    restored = with_replicas_on([1], "new", delta.complete(1))
    assert list(restored.mirrors) == ["main"]
    assert restored.mirror_topics[ID].state_of(0) is restored_state
    assert not restored.mirror_topics[ID].waits_after_restore
