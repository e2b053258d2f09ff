"""A node that lost its disk or some files: it copies them from the others first, and only then leads and votes."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support.faults.wire import PRODUCE_VERSION, Wire, produce_request
from support.log.batches import batch, records_of
from support.processes.broker_process import BrokerProcess
from support.processes.cluster_process import ClusterProcess
from support.waiting import pause, wait_until

from millstream.broker.tools.cli.app import run
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import quorum
from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from millstream.protocol.messages.topics import CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest

PATIENCE_S = 60.0
VICTIM, OTHER, THIRD = 1, 2, 3


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ClusterProcess]:
    with ClusterProcess(tmp_path) as running:
        yield running


def create(cluster: ClusterProcess, topic: str, *replicas: int) -> None:
    assignment = CreatableReplicaAssignment(partition_index=0, broker_ids=list(replicas))
    new = CreatableTopic(name=topic, num_partitions=-1, replication_factor=-1, assignments=[assignment])
    with Wire(cluster.nodes[OTHER].bootstrap) as wire:
        created = wire.call(CreateTopicsRequest(topics=[new], timeout_ms=30_000), 7)
    assert created.topics[0].error_code == ErrorCode.NONE
    cluster.wait_until_applied()


def produce(cluster: ClusterProcess, node_id: int, topic: str, value: bytes) -> ErrorCode:
    request = produce_request(topic, {0: batch(value, timestamp=int(time.time() * 1000))})
    with Wire(cluster.nodes[node_id].bootstrap) as wire:
        answer = wire.call(request, PRODUCE_VERSION).responses[0].partition_responses[0]
    return ErrorCode(answer.error_code)


def stored(cluster: ClusterProcess, node_id: int, topic: str) -> list[bytes | None]:
    """The values of all records, once this replica has the high watermark of the leader."""
    with Wire(cluster.nodes[node_id].bootstrap) as wire:
        found = wait_until(lambda: records_of(wire.fetch(topic).records or b""), f"node {node_id} returns records")
    return [record.value for record in found]


def leader_and_isr(cluster: ClusterProcess, topic: str) -> tuple[int, set[int]]:
    request = MetadataRequest(topics=[MetadataRequestTopic(name=topic)], allow_auto_topic_creation=False)
    with Wire(cluster.nodes[OTHER].bootstrap) as wire:
        partition = wire.call(request, 9).topics[0].partitions[0]
    return partition.leader_id, set(partition.isr_nodes)


def wait_until_in_sync(cluster: ClusterProcess, topic: str, *replicas: int) -> None:
    cluster.wait_until_applied()
    wait_until(lambda: leader_and_isr(cluster, topic)[1] == set(replicas), f"{replicas} of {topic} are in sync")


def voters(cluster: ClusterProcess) -> dict[int, bytes]:
    """Directory ids by node id, according to the metadata log."""
    partition = quorum.DescribeQuorumRequestPartitionData(partition_index=0)
    topic = quorum.DescribeQuorumRequestTopicData(topic_name="__cluster_metadata", partitions=[partition])
    with Wire(cluster.nodes[OTHER].bootstrap) as wire:
        described = wire.call(quorum.DescribeQuorumRequest(topics=[topic]), 2).topics[0].partitions[0]
    return {voter.replica_id: voter.replica_directory_id for voter in described.current_voters}


def wait_for_voters(cluster: ClusterProcess, *, other_than: bytes = bytes(16)) -> dict[int, bytes]:
    """Wait until the log has all three voters with directory ids. That of the victim must not be `other_than`."""
    deadline = time.monotonic() + PATIENCE_S
    while True:
        found = voters(cluster)
        if len(found) == 3 and bytes(16) not in found.values() and found[VICTIM] != other_than:
            return found
        assert time.monotonic() < deadline, found
        pause()


def take_disk(cluster: ClusterProcess) -> Path:
    """Kill the victim and move its data directory away. Returns the new path of the directory."""
    node = cluster.nodes[VICTIM]
    node.kill()
    kept = node.directory / "kept"
    shutil.move(node.data_directory, kept)
    return kept


def test_node_with_a_new_disk_copies_the_data_and_votes_again(cluster: ClusterProcess) -> None:
    create(cluster, "t", VICTIM, OTHER, THIRD)
    assert produce(cluster, VICTIM, "t", b"kept") is ErrorCode.NONE
    before = wait_for_voters(cluster)
    take_disk(cluster)
    cluster.nodes[VICTIM].start()
    wait_until_in_sync(cluster, "t", VICTIM, OTHER, THIRD)
    after = wait_for_voters(cluster, other_than=before[VICTIM])
    assert {n: after[n] for n in (OTHER, THIRD)} == {n: before[n] for n in (OTHER, THIRD)}
    assert stored(cluster, VICTIM, "t") == [b"kept"]


@pytest.mark.exhaustive
def test_last_in_sync_replica_does_not_lead_until_its_disk_is_back(cluster: ClusterProcess) -> None:
    """It would lead with an empty log, and acknowledged records would be lost silently."""
    create(cluster, "only-here", VICTIM)
    assert produce(cluster, VICTIM, "only-here", b"acknowledged") is ErrorCode.NONE
    wait_for_voters(cluster)
    kept = take_disk(cluster)
    node = cluster.nodes[VICTIM].start()
    cluster.wait_until_applied()
    assert leader_and_isr(cluster, "only-here") == (-1, {VICTIM})
    assert produce(cluster, VICTIM, "only-here", b"instead") is ErrorCode.NOT_LEADER_OR_FOLLOWER

    node.kill()
    shutil.rmtree(node.data_directory)
    shutil.move(kept, node.data_directory)
    node.start()
    wait_until(lambda: leader_and_isr(cluster, "only-here")[0] == VICTIM, "the victim leads again")
    assert stored(cluster, VICTIM, "only-here") == [b"acknowledged"]


def lose_last_in_sync(cluster: ClusterProcess) -> Path:
    """The victim has two records, and another replica has the older one. Returns the victim's directory of the
    partition, which is missing when all nodes run again."""
    create(cluster, "t", VICTIM, OTHER)
    produce_to_leader(cluster, "t", b"older")
    wait_until_in_sync(cluster, "t", VICTIM, OTHER)
    cluster.nodes[OTHER].kill()
    while produce(cluster, VICTIM, "t", b"newer") is not ErrorCode.NONE:
        pause()  # the in-sync set shrinks a moment later
    victim = cluster.nodes[VICTIM]
    victim.kill()
    kept = victim.directory / "kept"
    shutil.move(victim.data_directory / "t-0", kept)
    cluster.start_stopped_nodes()
    cluster.wait_until_applied()
    assert leader_and_isr(cluster, "t") == (-1, {VICTIM})
    assert f"t-0 (waits for the files of broker {VICTIM})" in cluster.log_text()
    return kept


@pytest.mark.exhaustive
def test_partition_waits_until_the_files_of_its_last_in_sync_replica_are_back(cluster: ClusterProcess) -> None:
    """If the victim led with an empty log, the other replica would delete its record, too."""
    kept = lose_last_in_sync(cluster)
    victim = cluster.nodes[VICTIM]
    for _ in range(2):  # the second start finds the same as the first
        victim.kill()
        victim.start()
        cluster.wait_until_applied()
        assert leader_and_isr(cluster, "t") == (-1, {VICTIM})
    victim.kill()
    shutil.move(kept, victim.data_directory / "t-0")
    victim.start()
    wait_until_in_sync(cluster, "t", VICTIM, OTHER)
    assert set(stored(cluster, VICTIM, "t")) == {b"older", b"newer"}


@pytest.mark.exhaustive
def test_unclean_election_accepts_the_loss_and_chooses_the_replica_with_records(cluster: ClusterProcess) -> None:
    lose_last_in_sync(cluster)
    assert run(["partitions", "elect-leaders", "t:0", "--unclean", "--yes", "-b", cluster.bootstrap]) == 0
    wait_until_in_sync(cluster, "t", VICTIM, OTHER)
    assert leader_and_isr(cluster, "t")[0] == OTHER
    assert set(stored(cluster, OTHER, "t")) == {b"older"}


@pytest.mark.exhaustive
def test_voter_gets_its_vote_back_when_its_volume_was_mounted_late(cluster: ClusterProcess) -> None:
    """It votes with the empty directory first, and the metadata log then names that directory."""
    node = cluster.nodes[VICTIM]
    own = wait_for_voters(cluster)[VICTIM]  # a new cluster first has no directory ids
    node.kill()
    volume = node.data_directory.with_name("volume")
    node.data_directory.rename(volume)
    node.start()
    wait_until(lambda: voters(cluster).get(VICTIM) not in (None, own), "the empty directory votes")
    node.kill()
    shutil.rmtree(node.data_directory)
    volume.rename(node.data_directory)

    node.start()

    wait_until(lambda: voters(cluster).get(VICTIM) == own, "the volume votes again")


@pytest.mark.exhaustive
def test_voter_does_not_start_when_only_its_metadata_log_is_missing(cluster: ClusterProcess) -> None:
    """The directory id identifies this voter, but its votes are lost."""
    node = cluster.nodes[VICTIM]
    node.kill()
    shutil.rmtree(node.data_directory / "metadata")
    with pytest.raises(AssertionError, match="its metadata log is missing"):
        node.start()


@pytest.mark.exhaustive
def test_node_without_metadata_joins_its_cluster_and_keeps_its_partitions(cluster: ClusterProcess) -> None:
    create(cluster, "everywhere", VICTIM, OTHER, THIRD)
    create(cluster, "only-here", VICTIM)
    produce_to_leader(cluster, "everywhere", b"before")
    produce_to_leader(cluster, "only-here", b"acknowledged")
    node = cluster.nodes[VICTIM]
    node.kill()
    segments = {
        name: node.data_directory / f"{name}-0" / "00000000000000000000.log" for name in ("everywhere", "only-here")
    }
    files = {name: path.stat().st_ino for name, path in segments.items()}
    shutil.rmtree(node.data_directory / "metadata")
    (node.data_directory / "meta.properties").unlink()
    produce_to_leader(cluster, "everywhere", b"meanwhile")

    node.start()

    wait_until_in_sync(cluster, "everywhere", VICTIM, OTHER, THIRD)
    assert {name: path.stat().st_ino for name, path in segments.items()} == files
    wait_until(lambda: voters(cluster).keys() == cluster.nodes.keys(), "all nodes are voters")
    # The cluster cannot know that this is the former disk, so an operator has to accept it.
    assert leader_and_isr(cluster, "only-here")[0] == -1
    accept = ["partitions", "elect-leaders", "only-here:0", "--unclean", "--yes"]
    assert run([*accept, "-b", cluster.nodes[OTHER].bootstrap]) == 0
    assert stored(cluster, VICTIM, "only-here") == [b"acknowledged"]


def produce_to_leader(cluster: ClusterProcess, topic: str, value: bytes) -> None:
    """Retry until the record is acknowledged. It may be stored several times."""
    deadline = time.monotonic() + PATIENCE_S
    leader, error = -1, ErrorCode.NONE
    while leader < 0 or error is not ErrorCode.NONE:
        assert time.monotonic() < deadline, (leader, error)
        leader, _ = leader_and_isr(cluster, topic)
        if leader >= 0:
            try:
                error = produce(cluster, leader, topic, value)
            except ConnectionRefusedError:
                leader = -1  # it was killed, and the controller has not noticed yet
        pause()


def kill_at_once(cluster: ClusterProcess) -> None:
    """Kill all nodes. None detects the failure of another, so the in-sync sets stay as they are."""
    for node in cluster.nodes.values():
        assert node.process is not None
        os.kill(node.process.pid, signal.SIGSTOP)
    for node in cluster.nodes.values():
        node.kill()


def start_last(cluster: ClusterProcess, node_id: int) -> None:
    """Start all nodes. This one listens first, but registers last."""
    last = cluster.nodes[node_id]
    with ThreadPoolExecutor(len(cluster.nodes)) as pool:
        starting = [pool.submit(last.start)]
        wait_until_listening(cluster.controller_ports[node_id])
        with cluster.paused(node_id):
            for _ in pool.map(BrokerProcess.start, [node for node in cluster.nodes.values() if node is not last]):
                pass
        starting[0].result()


def wait_until_listening(port: int) -> None:
    def is_open() -> bool:
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", port)) == 0

    wait_until(is_open, f"port {port} is open")


@pytest.mark.exhaustive
def test_old_copy_of_a_disk_does_not_lead_when_all_nodes_were_killed_at_once(tmp_path: Path) -> None:
    """Otherwise the node that registers last could lead, and the others would truncate their logs to its own."""
    with ClusterProcess(tmp_path) as cluster:
        create(cluster, "t", VICTIM, OTHER, THIRD)
        produce_to_leader(cluster, "t", b"copied")
        victim = cluster.nodes[VICTIM]
        victim.kill()
        copy = shutil.copytree(victim.data_directory, victim.directory / "copy")
        victim.start()
        produce_to_leader(cluster, "t", b"written later")
        wait_until_in_sync(cluster, "t", VICTIM, OTHER, THIRD)

        kill_at_once(cluster)
        shutil.rmtree(victim.data_directory)
        shutil.move(copy, victim.data_directory)
        start_last(cluster, VICTIM)
        produce_to_leader(cluster, "t", b"written last")
        wait_until_in_sync(cluster, "t", VICTIM, OTHER, THIRD)
        leader, _ = leader_and_isr(cluster, "t")
        assert set(stored(cluster, leader, "t")) == {b"copied", b"written later", b"written last"}
