"""What operators do with the files of stopped nodes must not delete acknowledged records, topics or offsets."""

from __future__ import annotations

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.broker.health.findings import ALL, HEALTH_TAG, Finding, Kind, findings_in
from millstream.broker.metadata import NO_LEADER
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.cluster import DescribeClusterRequest
from millstream.protocol.messages.replicas import PartitionResult
from simulation.clients import Connection, admin_elect_unclean
from simulation.faults.stored_files import contents, cut_end, put, take
from simulation.invariants.last_seen import has_vote
from simulation.machines.broker import SimulatedBroker
from simulation.machines.cluster import SimulatedCluster
from simulation.replication.test_cluster_scenarios import TOPIC, cluster_with_topic, controller_of, leader_of
from simulation.storage.test_old_copies import produce, send_records

pytestmark = pytest.mark.exhaustive

PARTITION = f"data/{TOPIC}-0"
SEGMENT = f"{PARTITION}/00000000000000000000.log"
# The high watermarks are in the checkpoint, and the followers have them, too.
CHECKPOINTED_S = 8
# A service manager starts a node again when it has ended.
RESTARTS = 4
RESTART_S = 1.0


def written_cluster(settings: dict[str, str] | None = None, *, replicas: int = 3) -> tuple[SimulatedCluster, int]:
    """A cluster with records in the topic, and their number."""
    cluster = cluster_with_topic({"log.roll.ms": "600000", **(settings or {})}, replicas=replicas)
    written = produce(cluster, "p")
    cluster.world.run_for(CHECKPOINTED_S)
    return cluster, written


def leave_two_in_sync(cluster: SimulatedCluster) -> tuple[SimulatedBroker, SimulatedBroker, SimulatedBroker]:
    """Kill a follower. Returns the two replicas that stay in sync, and the killed one."""
    leader = leader_of(cluster)
    follower, killed = (broker for broker in cluster.brokers.values() if broker is not leader)
    killed.kill()
    cluster.world.run_until(
        lambda: (
            sorted(leader.image.topics_by_name[TOPIC].partitions[0].isr) == sorted((leader.node_id, follower.node_id))
        ),
        within_s=30,
    )
    return leader, follower, killed


def stop(broker: SimulatedBroker, *, cleanly: bool) -> None:
    if cleanly:
        broker.ask_to_stop()
        broker.world.run_until(lambda: not broker.is_running, within_s=20, what="the broker stops")
    else:
        broker.kill()


def start_in_order(cluster: SimulatedCluster, *brokers: SimulatedBroker, pause_s: float = 5) -> None:
    for broker in brokers:
        broker.start()
        cluster.world.run_for(pause_s)


def start_again_and_again(cluster: SimulatedCluster) -> None:
    """Start all stopped brokers several times."""
    for _ in range(RESTARTS):
        for broker in cluster.brokers.values():
            if not broker.is_running:
                broker.start()
        cluster.world.run_for(RESTART_S)


def stop_and_damage(*brokers: SimulatedBroker) -> None:
    """Their replicas are offline after the next start, because files are shorter than at the clean stop."""
    for broker in brokers:
        stop(broker, cleanly=True)
    for broker in brokers:
        cut_end(broker.machine.disk, SEGMENT, broker.machine.disk.size(SEGMENT) // 2)


def elect_unclean(cluster: SimulatedCluster) -> PartitionResult:
    client = cluster.world.machine("operator").start_process()
    address = cluster.bootstrap[cluster.running[0].node_id - 1]
    answer = client.spawn(admin_elect_unclean(address, (TOPIC, 0)))
    cluster.world.run_until(answer.done, within_s=10, what="the request is answered")
    return answer.result()


def findings(cluster: SimulatedCluster) -> list[Finding]:
    """What makes `millstream cluster health` fail."""

    async def ask() -> list[Finding]:
        connection = await Connection.open(cluster.bootstrap[cluster.running[0].node_id - 1], "admin", 0)
        request = DescribeClusterRequest()
        request.unknown_tagged_fields = [(HEALTH_TAG, ALL)]
        response = await connection.call(request, version=0, within_s=10)
        connection.close()
        return [each for each in findings_in(response.unknown_tagged_fields) or [] if not each.is_advisory]

    observer = cluster.world.machine("observer")
    answer = observer.start_process().spawn(ask())
    cluster.world.run_until(answer.done, within_s=10, what="the request is answered")
    observer.kill()
    return answer.result()


def assert_has_all_records(cluster: SimulatedCluster, written: int) -> None:
    cluster.world.poll_until(cluster.is_quiet, within_s=60, what="the replicas agree")
    assert {len(broker.records(TOPIC, 0)) for broker in cluster.brokers.values()} == {written}
    cluster.world.close()


def test_replica_that_lost_its_end_does_not_lead_while_a_complete_one_exists() -> None:
    # The files are not synced while the test runs.
    cluster, written = written_cluster({"flush": "os", "log.flush.offset.checkpoint.interval.ms": "600000"})
    damaged, complete, outdated = leave_two_in_sync(cluster)
    damaged.kill()
    complete.kill()
    size = damaged.machine.disk.size(SEGMENT)
    cut_end(damaged.machine.disk, SEGMENT, size // 2)

    start_in_order(cluster, damaged, outdated, complete)

    assert_has_all_records(cluster, written)


def test_replica_without_its_directory_does_not_lead_while_a_complete_one_exists() -> None:
    cluster, written = written_cluster()
    damaged, complete, outdated = leave_two_in_sync(cluster)
    damaged.kill()
    complete.kill()
    take(damaged.machine.disk, PARTITION)

    start_in_order(cluster, damaged, outdated, complete)

    assert_has_all_records(cluster, written)


def test_stopped_replica_stays_in_sync_when_its_leader_stopped_as_well() -> None:
    """The next controller starts before the leader has registered again."""
    cluster, written = written_cluster()
    leader = leader_of(cluster)
    follower, complete = (broker for broker in cluster.brokers.values() if broker is not leader)
    for broker in cluster.brokers.values():
        broker.kill()
    for damaged in (leader, follower):
        take(damaged.machine.disk, PARTITION)

    start_in_order(cluster, leader, follower, complete)

    assert_has_all_records(cluster, written)


def test_replicas_stay_in_sync_when_the_last_controller_fails_without_a_majority() -> None:
    """It has no majority to commit anything, so it must not decide that the node before it has left."""
    cluster, written = written_cluster({"min.insync.replicas": "1"})
    last = next(broker for broker in cluster.brokers.values() if broker.quorum is not None and broker.quorum.is_leader)
    first, second = (broker for broker in cluster.brokers.values() if broker is not last)
    first.kill()
    cluster.world.run_for(3)
    second.kill()
    cluster.world.run_for(0.2)
    last.kill()
    take(last.machine.disk, PARTITION)

    start_in_order(cluster, last, second, first)

    assert_has_all_records(cluster, written)


def test_stopping_node_stays_in_sync_when_the_other_replica_has_no_power_any_more() -> None:
    """Nobody has noticed that yet. The other node comes back without the records that it had not synced."""
    unsynced = {"flush": "os", "log.flush.offset.checkpoint.interval.ms": "600000"}
    cluster, written = written_cluster({"min.insync.replicas": "1", **unsynced}, replicas=2)
    members = [cluster.brokers[each] for each in leader_of(cluster).image.topics_by_name[TOPIC].partitions[0].isr]
    if (controller := controller_of(cluster)) not in members:
        stop(controller, cleanly=True)
        controller.start()
        cluster.world.poll_until(cluster.is_quiet, within_s=30, what="it is back")
    stopping = controller_of(cluster)
    assert stopping in members
    [other] = (broker for broker in members if broker is not stopping)
    other.power_loss()
    stop(stopping, cleanly=True)

    start_in_order(cluster, other, stopping)

    cluster.world.poll_until(cluster.is_quiet, within_s=60, what="the replicas agree")
    assert len(stopping.records(TOPIC, 0)) == written
    cluster.world.close()


def test_partition_is_read_when_its_files_return_after_the_eligible_replica_lost_its_own() -> None:
    cluster, written = written_cluster({"min.insync.replicas": "2"})
    complete, eligible, outdated = leave_two_in_sync(cluster)
    stop(eligible, cleanly=True)
    complete.kill()
    take(eligible.machine.disk, PARTITION)
    directory = take(complete.machine.disk, PARTITION)
    start_in_order(cluster, outdated, complete, eligible)
    complete.kill()

    put(complete.machine.disk, PARTITION, directory)
    complete.start()

    assert_has_all_records(cluster, written)


@pytest.mark.parametrize("stops_cleanly", [True, False])
def test_directory_of_the_only_replica_is_read_when_it_is_restored(stops_cleanly: bool) -> None:
    cluster, written = written_cluster(replicas=1)
    owner = leader_of(cluster)
    stop(owner, cleanly=True)
    directory = take(owner.machine.disk, PARTITION)
    start_in_order(cluster, owner)
    stop(owner, cleanly=stops_cleanly)

    put(owner.machine.disk, PARTITION, directory)
    start_in_order(cluster, owner)

    assert len(owner.records(TOPIC, 0)) == written
    cluster.world.close()


def test_node_without_its_metadata_log_refuses_every_start_and_changes_nothing() -> None:
    cluster, written = written_cluster()
    victim = cluster.brokers[1]
    victim.kill()
    metadata = take(victim.machine.disk, "data/metadata")
    before = contents(victim.machine.disk)

    for _ in range(RESTARTS):
        victim.start()
        cluster.world.run_until(lambda: not victim.is_running, within_s=10, what="the start is refused")
        assert contents(victim.machine.disk) == before

    put(victim.machine.disk, "data/metadata", metadata)
    victim.start()
    assert_has_all_records(cluster, written)


def test_nodes_without_metadata_and_identity_begin_no_new_cluster_over_their_partitions() -> None:
    cluster, written = written_cluster()
    taken = {}
    for broker in cluster.brokers.values():
        broker.kill()
        disk = broker.machine.disk
        taken[broker] = [(path, take(disk, path)) for path in ("data/metadata", "data/meta.properties")]

    start_again_and_again(cluster)

    for broker in cluster.brokers.values():
        if broker.is_running:
            broker.kill()
        for path, node in taken[broker]:
            put(broker.machine.disk, path, node)
        broker.start()
    assert_has_all_records(cluster, written)


def test_running_replica_leads_when_the_others_come_back_without_their_end() -> None:
    """The new controller has not heard of the running broker yet when it decides that the others cannot lead."""
    cluster, written = written_cluster({"log.flush.offset.checkpoint.interval.ms": "600000"})
    leader = leader_of(cluster)
    follower, complete = (broker for broker in cluster.brokers.values() if broker is not leader)
    for damaged in (leader, follower):
        damaged.kill()
        take(damaged.machine.disk, PARTITION)
    start_in_order(cluster, leader, follower, pause_s=0)

    cluster.world.poll_until(lambda: complete.leads(TOPIC, 0), within_s=30, what="the complete replica leads")
    assert_has_all_records(cluster, written)


@pytest.mark.parametrize(
    ("flush", "checkpoint_ms"), mostly_exhaustive([("commit", 5000), ("os", 5000), ("commit", 600_000)])
)
def test_replica_with_an_old_directory_does_not_lead_while_a_complete_one_exists(
    flush: str, checkpoint_ms: int
) -> None:
    """The directory was away for a while. Meanwhile, the node copied the partition, and got more records."""
    checkpoint = {"replica.high.watermark.checkpoint.interval.ms": str(checkpoint_ms)}
    cluster, _ = written_cluster({"flush": flush, **checkpoint})
    damaged = next(broker for broker in cluster.brokers.values() if not broker.leads(TOPIC, 0))
    damaged.kill()
    old = take(damaged.machine.disk, PARTITION)
    damaged.start()
    cluster.world.poll_until(cluster.is_quiet, within_s=30, what="the replica is copied")
    complete = leader_of(cluster)
    [outdated] = (broker for broker in cluster.brokers.values() if broker not in (damaged, complete))
    outdated.kill()
    send_records(cluster, "later")
    written = len(complete.records(TOPIC, 0))
    cluster.world.run_for(CHECKPOINTED_S)
    damaged.kill()
    complete.kill()
    put(damaged.machine.disk, PARTITION, old)

    start_in_order(cluster, damaged, outdated)
    assert not damaged.leads(TOPIC, 0)
    complete.start()

    assert_has_all_records(cluster, written)


def test_node_gets_its_vote_back_when_its_volume_was_mounted_late() -> None:
    cluster, written = written_cluster()
    late = cluster.brokers[1]
    late.kill()
    volume = take(late.machine.disk, "data")
    late.start()
    cluster.world.poll_until(lambda: has_vote(late), within_s=30, what="it votes with the empty directory")
    late.kill()
    put(late.machine.disk, "data", volume)
    late.start()

    cluster.world.poll_until(lambda: has_vote(late), within_s=30, what="it votes with its own directory")
    assert_has_all_records(cluster, written)


@pytest.mark.parametrize("is_allowed", [True, False], ids=["setting", "command"])
def test_unclean_election_chooses_the_replica_with_records_right_after_the_start(is_allowed: bool) -> None:
    """The preferred leader has lost its files, the only in-sync replica is down, and the third one has old records."""
    cluster, written = written_cluster({"unclean.leader.election.enable": str(is_allowed).lower()})
    empty, complete, outdated = leave_two_in_sync(cluster)
    empty.kill()
    complete.kill()
    take(empty.machine.disk, PARTITION)
    for broker in (empty, outdated):
        broker.start()
    cluster.world.run_until(lambda: empty.has_joined and outdated.has_joined, within_s=30, what="they join")

    if not is_allowed:
        assert elect_unclean(cluster).error_code == ErrorCode.NONE

    cluster.world.poll_until(lambda: outdated.leads(TOPIC, 0), within_s=10, what="the replica with records leads")
    assert len(outdated.records(TOPIC, 0)) == written
    cluster.world.close()


def test_cluster_keeps_the_vote_of_a_node_without_metadata_when_another_voter_is_down() -> None:
    """Without both, the controller could not commit anything, not even when the metadata are back."""
    cluster, written = written_cluster()
    controller = next(broker for broker in cluster.brokers.values() if broker.quorum and broker.quorum.is_leader)
    replaced, late = (broker for broker in cluster.brokers.values() if broker is not controller)
    replaced.power_loss()
    cluster.world.run_for(3)  # the controller does not notice that its connection is dead
    late.kill()
    taken = [(path, take(late.machine.disk, path)) for path in ("data/metadata", "data/meta.properties")]
    start_in_order(cluster, late)
    take(replaced.machine.disk, "data")
    start_in_order(cluster, replaced)

    late.kill()
    for path, node in taken:
        if late.machine.disk.exists(path):
            take(late.machine.disk, path)
        put(late.machine.disk, path, node)
    late.start()

    assert_has_all_records(cluster, written)


def test_unclean_election_names_the_damaged_nodes_when_no_replica_can_be_read() -> None:
    cluster, _ = written_cluster()
    stop_and_damage(*cluster.brokers.values())
    start_in_order(cluster, *cluster.brokers.values())

    result = elect_unclean(cluster)

    assert result.error_code == ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE
    assert "damaged or incomplete on nodes 1, 2 and 3" in result.error_message
    [finding] = (each for each in findings(cluster) if each.kind == Kind.PARTITIONS_OFFLINE)
    assert "damaged or incomplete on node 1 and 2 and 3" in finding.problem and not finding.command
    assert cluster.brokers[1].image.topics_by_name[TOPIC].partitions[0].leader == NO_LEADER
    cluster.world.close()


@pytest.mark.parametrize("usable_id", mostly_exhaustive([1, 2, 3]))
def test_unclean_election_chooses_the_replica_without_files_when_the_others_are_damaged(usable_id: int) -> None:
    cluster, _ = written_cluster()
    usable = cluster.brokers[usable_id]
    stop_and_damage(*cluster.brokers.values())
    take(usable.machine.disk, PARTITION)
    start_in_order(cluster, *cluster.brokers.values())

    assert elect_unclean(cluster).error_code == ErrorCode.NONE

    cluster.world.poll_until(lambda: usable.leads(TOPIC, 0), within_s=10, what="the usable replica leads")
    assert usable.records(TOPIC, 0) == []
    cluster.world.close()
