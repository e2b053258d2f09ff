"""Elections while replicas have lost records, as their brokers report them."""

from __future__ import annotations

from support.processes.images import TOPIC_ID, after, change_of, cluster_of, epoch_of

from millstream.broker.controller.broker_registry import Heartbeat, decide_heartbeat
from millstream.broker.controller.elect_leaders import decide_elections
from millstream.broker.controller.leadership import Successors
from millstream.broker.controller.lost_replicas import decide_ahead_of_leader, decide_found_replicas
from millstream.broker.metadata import (
    NO_LEADER,
    MetadataImage,
    PartitionImage,
    ReplicaReport,
    ReplicaReports,
    ReplicaState,
    awaited_replicas,
)

KEY = (TOPIC_ID, 0)
DIRECTORY = b"d" * 16
LOST = {KEY: ReplicaReport(ReplicaState.LOST_RECORDS, 0)}
NEVER_WRITTEN = {KEY: ReplicaReport(ReplicaState.NEVER_WRITTEN, 0)}


def never(topic: str) -> bool:
    return False


def always(topic: str) -> bool:
    return True


def stopped_cluster(isr: tuple[int, ...]) -> MetadataImage:
    """All brokers are fenced, and the partition has no leader."""
    return cluster_of(3, partitions=[((1, 2, 3), isr, NO_LEADER)], fenced=(1, 2, 3), directory_id=DIRECTORY)


def start(image: MetadataImage, node_id: int, reports: ReplicaReports | None = None) -> MetadataImage:
    """Send heartbeats until the broker is unfenced. It reports the same, until the metadata no longer count on it."""
    for _ in range(3):
        heartbeat = Heartbeat(node_id, epoch_of(node_id), image.metadata_offset, replica_reports=reports or {})
        decision = decide_heartbeat(image, heartbeat, may_be_unclean=never)
        image = after(image, decision.records)
        if not decision.is_fenced:
            return image
    raise AssertionError("the broker stays fenced")


def partition_of(image: MetadataImage) -> PartitionImage:
    return image.topics_by_id[TOPIC_ID].partitions[0]


def test_partition_waits_for_another_in_sync_replica_when_the_first_lost_records() -> None:
    image = start(stopped_cluster((1, 3)), 1, LOST)
    assert (partition_of(image).leader, partition_of(image).isr) == (NO_LEADER, (3,))
    assert partition_of(start(start(image, 2), 3)).leader == 3


def test_replica_that_may_be_down_does_not_take_the_place_of_a_complete_one() -> None:
    """Broker 3 has sent nothing to this controller. Its disk may be gone, and broker 1 has all records."""
    image = cluster_of(3, partitions=[((1, 2, 3), (1, 2, 3), 2)], fenced=(1, 2))
    heartbeat = Heartbeat(2, epoch_of(2), image.metadata_offset, replica_reports=LOST)
    decision = decide_heartbeat(image, heartbeat, may_be_unclean=never, successors=Successors({3}))
    now = partition_of(after(image, decision.records))
    assert (now.leader, now.isr) == (NO_LEADER, (1, 3))


def test_partition_waits_for_files_when_the_last_in_sync_replica_lost_records() -> None:
    image = start(start(stopped_cluster((1,)), 1, LOST), 2)
    assert partition_of(image).leader == NO_LEADER
    assert awaited_replicas(image, partition_of(image)) == ((1, True),)


def test_last_in_sync_replica_leads_when_its_files_are_restored() -> None:
    image = start(stopped_cluster((1,)), 1, LOST)
    restored = {1: {KEY: ReplicaReport(ReplicaState.WHOLE, 0, last_epoch=0, end_offset=5)}}
    now = change_of(image, decide_found_replicas(image, 1, restored))
    assert (now.leader, now.isr, now.last_directory) == (1, (1,), b"")


def test_election_is_unclean_when_an_operator_has_given_up_the_oldest_segments() -> None:
    image = start(stopped_cluster((1,)), 1, LOST)
    shortened = {1: {KEY: ReplicaReport(ReplicaState.LOST_START, 0, last_epoch=0, end_offset=5)}}
    now = change_of(image, decide_found_replicas(image, 1, shortened))
    assert (now.leader, now.unclean_leader_epoch) == (1, now.leader_epoch)


def test_broker_stays_fenced_until_it_has_reported_all_lost_replicas() -> None:
    image = stopped_cluster((1,))
    heartbeat = Heartbeat(1, epoch_of(1), image.metadata_offset, replica_reports=LOST, has_more_reports=True)
    decision = decide_heartbeat(image, heartbeat, may_be_unclean=never)
    assert decision.is_fenced
    assert decide_heartbeat(after(image, decision.records), heartbeat, may_be_unclean=never).is_fenced


def test_unwritten_partition_gets_a_leader_when_no_replica_ever_had_records() -> None:
    """All nodes failed right after the topic was created, before any of them created its files."""
    image = stopped_cluster((1, 2, 3))
    for node_id in (1, 2, 3):
        image = start(image, node_id, NEVER_WRITTEN)
    assert partition_of(image).leader == NO_LEADER
    assert decide_found_replicas(image, 2, {1: NEVER_WRITTEN, 2: NEVER_WRITTEN}) == []
    assert decide_found_replicas(image, 2, {1: NEVER_WRITTEN, 2: NEVER_WRITTEN, 3: LOST}) == []
    records = decide_found_replicas(image, 2, dict.fromkeys((1, 2, 3), NEVER_WRITTEN))
    assert change_of(image, records).leader == 2


def test_unclean_election_chooses_the_replica_with_the_most_records() -> None:
    image = start(start(start(stopped_cluster((1,)), 1, LOST), 2), 3)
    reports = {
        1: LOST,
        2: {KEY: ReplicaReport(ReplicaState.WHOLE, 0, last_epoch=4, end_offset=10)},
        3: {KEY: ReplicaReport(ReplicaState.WHOLE, 0, last_epoch=4, end_offset=12)},
    }
    records, _ = decide_elections(image, [("orders", 0)], unclean=True, reports=reports)
    assert change_of(image, records).leader == 3


def test_allowed_unclean_election_waits_for_the_reports_of_all_active_replicas() -> None:
    """The first replica is damaged, the second one is empty, and the last one has records."""
    image = cluster_of(4, partitions=[((1, 2, 3, 4), (4,), NO_LEADER)], fenced=(4,))
    reports = {
        1: {KEY: ReplicaReport(ReplicaState.OFFLINE, 0)},
        2: {KEY: ReplicaReport(ReplicaState.NEVER_WRITTEN, 0)},
    }
    assert decide_found_replicas(image, 2, reports, may_be_unclean=always) == []
    reports[3] = {KEY: ReplicaReport(ReplicaState.WHOLE, 0, last_epoch=0, end_offset=5)}
    assert decide_found_replicas(image, 3, reports) == [], "only if the topic allows it"
    for reporter in (1, 2, 3):
        now = change_of(image, decide_found_replicas(image, reporter, reports, may_be_unclean=always))
        assert (now.leader, now.isr, now.unclean_leader_epoch) == (3, (3,), now.leader_epoch)


def test_allowed_unclean_election_is_made_when_a_report_is_overdue() -> None:
    image = cluster_of(3, partitions=[((1, 2, 3), (3,), NO_LEADER)], fenced=(3,))
    reports = {2: {KEY: ReplicaReport(ReplicaState.WHOLE, 0, last_epoch=0, end_offset=5)}}
    assert decide_found_replicas(image, 2, reports, may_be_unclean=always) == []
    records = decide_found_replicas(image, 2, reports, may_be_unclean=always, overdue={KEY})
    assert change_of(image, records).leader == 2


def test_allowed_unclean_election_waits_for_a_complete_replica_that_is_silent() -> None:
    """Broker 1 is the leader that ended. Broker 3 is in sync, and its first heartbeat to a new controller is late."""
    image = cluster_of(3, partitions=[((1, 2, 3), (1, 3), NO_LEADER)], fenced=(1,))
    reports = {2: {KEY: ReplicaReport(ReplicaState.WHOLE, 0, last_epoch=0, end_offset=5)}}
    assert decide_found_replicas(image, 2, reports, may_be_unclean=always, overdue={KEY}) == []


def test_unclean_election_prefers_a_replica_without_a_report_to_one_without_records() -> None:
    image = start(start(stopped_cluster((1,)), 1, LOST), 2)
    for reports in ({1: LOST}, {}):  # a new controller has no reports yet
        records, _ = decide_elections(image, [("orders", 0)], unclean=True, reports=reports)
        assert change_of(image, records).leader == 2


def test_unclean_election_fails_when_all_active_replicas_are_offline() -> None:
    image = start(start(stopped_cluster((1,)), 1, LOST), 2)
    offline = {KEY: ReplicaReport(ReplicaState.OFFLINE, 0)}
    records, [error] = decide_elections(image, [("orders", 0)], unclean=True, reports={1: offline, 2: offline})
    assert records == []
    assert error is not None
    assert "on nodes 1 and 2. Start node 3, or stop one" in error.message


def test_follower_replaces_a_leader_that_lacks_committed_records_when_it_is_in_sync() -> None:
    image = cluster_of(3, partitions=[((1, 2, 3), (1, 2, 3), 1)], leader_epoch=7)
    now = change_of(image, decide_ahead_of_leader(image, 3, {KEY: ReplicaReport(ReplicaState.AHEAD_OF_LEADER, 7)}))
    assert (now.leader, now.isr) == (3, (3,))
    assert decide_ahead_of_leader(image, 3, {KEY: ReplicaReport(ReplicaState.AHEAD_OF_LEADER, 6)}) == []


def test_follower_outside_the_isr_does_not_replace_its_leader() -> None:
    """The leader may have committed records since the report."""
    image = cluster_of(3, partitions=[((1, 2, 3), (1, 2), 1)], leader_epoch=7)
    ahead = {KEY: ReplicaReport(ReplicaState.AHEAD_OF_LEADER, 7)}
    assert decide_ahead_of_leader(image, 3, ahead) == decide_found_replicas(image, 3, {3: ahead}) == []


def test_running_replica_leads_when_the_controller_learns_that_it_is_alive() -> None:
    """After a change of the controller, replicas that were silent until then are not elected."""
    image = cluster_of(3, partitions=[((1, 2, 3), (2, 3), NO_LEADER)], fenced=(2,))
    whole = {3: {KEY: ReplicaReport(ReplicaState.WHOLE, 0, last_epoch=0, end_offset=5)}}
    now = change_of(image, decide_found_replicas(image, 3, whole))
    assert (now.leader, now.isr) == (3, (3,))


def test_report_from_before_an_unclean_election_does_not_depose_its_leader() -> None:
    image = cluster_of(2, partitions=[((1, 2), (2,), NO_LEADER)], fenced=(2,))
    earlier = {KEY: ReplicaReport(ReplicaState.NEVER_WRITTEN, partition_of(image).leader_epoch)}
    image = after(image, decide_found_replicas(image, 1, {1: earlier}, may_be_unclean=always))
    assert partition_of(image).leader == 1

    assert partition_of(start(image, 1, earlier)) == partition_of(image)
    present = {KEY: ReplicaReport(ReplicaState.LOST_RECORDS, partition_of(image).leader_epoch)}
    assert partition_of(start(image, 1, present)).leader == NO_LEADER
