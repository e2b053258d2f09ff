"""What a broker reports about replicas whose logs it has not created yet."""

from __future__ import annotations

from simulation import SimulatedFilesystem
from support.processes.images import TOPIC_ID, after, cluster_of

from millstream.broker.log import LogManager
from millstream.broker.metadata import NO_LEADER, PartitionChangeRecord, ReplicaState
from millstream.broker.partition.replica_files import ReplicaFiles

KEY = (TOPIC_ID, 0)


def without_logs() -> ReplicaFiles:
    logs = LogManager(SimulatedFilesystem(seed=1), "data")
    logs.load_all()
    return ReplicaFiles(logs, 1, {})


def test_missing_log_is_reported_at_the_start_only_until_the_broker_is_unfenced() -> None:
    fenced = cluster_of(2, partitions=[((1, 2), (1,), NO_LEADER)], fenced=(1, 2))
    elected = cluster_of(2, partitions=[((1, 2), (1,), 1)], fenced=(2,))

    assert without_logs().reports_at_start(fenced)[KEY].state is ReplicaState.NEVER_WRITTEN
    assert without_logs().reports_at_start(elected) == {}


def test_missing_log_is_not_reported_when_the_election_is_not_applied_yet() -> None:
    image, files = cluster_of(2, partitions=[((1, 2), (2,), NO_LEADER)], fenced=(2,)), without_logs()
    topic = image.topics_by_id[TOPIC_ID]
    files.assigned(topic, topic.partitions[0])
    assert files.reports(image)[KEY].state is ReplicaState.NEVER_WRITTEN

    elected = after(image, [PartitionChangeRecord(TOPIC_ID, 0, isr=[1], leader=1, is_unclean=True)])

    assert files.reports(elected) == {}
