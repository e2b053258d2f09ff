"""Damaged bytes in the segments of a cluster are found, never sent once they are known, and repaired."""

from __future__ import annotations

import copy
import errno

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.broker.health.findings import Kind, Severity
from millstream.broker.log.segments.trusted_ranges import TRUSTED_S
from millstream.broker.text.topic_names import TRANSACTION_STATE
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from millstream.protocol.messages.internal import CheckLogRequest
from millstream.protocol.records import Record
from simulation.clients import admin_create_topic, admin_move_replicas
from simulation.machines.broker import records_in
from simulation.machines.cluster import CLIENT_PORT
from simulation.replication.test_cluster_scenarios import TOPIC
from simulation.replication.test_stalled_followers import findings_of
from simulation.replication.test_start_inside_batch import call, delete_before, log_of, produce, produce_batch
from simulation.replication.test_transaction_scenarios import (
    Transaction,
    address_of,
    create_topic,
    move_replicas,
    run,
    start_cluster,
)
from simulation.scenarios.scenario import run_cluster_seed
from simulation.storage.test_compaction import DELETE_RETENTION_S, compact, content
from simulation.workloads.mirrored_topics import start_mirror_clients
from simulation.workloads.tiered_topics import TIERED_SETTINGS, start_tiered_clients
from simulation.workloads.transactions import start_transactional_clients
from simulation.workloads.workload import start_clients

# Three segments, with four batches of ten records each.
BATCHES = 12
SETTINGS = {"leader.imbalance.check.interval.seconds": "3600", "log.check.interval.ms": "0"}
BACKGROUND = {"log.check.interval.ms": "2000"}
# Otherwise, the start after a crash restores the batches from the journal.
CHECKPOINTS = {"log.flush.offset.checkpoint.interval.ms": "1000"}
COMPACTED = {"log.cleanup.policy": "compact", "log.cleaner.delete.retention.ms": str(DELETE_RETENTION_S * 1000)}
# The byte in a batch, and the bit in it.
FIELDS = {
    "base offset, lowest bit": (7, 1),
    "base offset, lower or higher": (7, 16),
    "base offset, far ahead": (2, 1),
    "length, a little": (11, 1),
    "length, beyond the file": (8, 1),
    "leader epoch": (15, 4),
    "magic": (16, 1),
    "checksum": (18, 1),
    "last offset delta": (26, 2),
    "value": (100, 8),
}


def start(settings=None, *, replicas=3, batches=BATCHES):
    """Returns the cluster, the leader, the followers and the other brokers.

    No replica is moved. The start after a crash would copy all records of such a one from the journal."""
    cluster, _ = start_cluster(SETTINGS | (settings or {}))
    assert run(cluster, admin_create_topic(cluster.bootstrap[0], TOPIC, 1, replicas)) is ErrorCode.NONE
    settle(cluster)
    brokers = sorted(cluster.running, key=lambda broker: (not broker.leads(TOPIC, 0), log_of(broker) is None))
    for number in range(batches):
        if number and number % 4 == 0:
            for broker in brokers[:replicas]:
                log_of(broker).roll()
        produce(cluster, brokers[0], 1)
    settle(cluster)
    return cluster, *brokers


def settle(cluster):
    cluster.world.poll_until(cluster.is_quiet, within_s=60, what="the replicas agree")


def flip(broker, offset, field="value"):
    """Returns the path of the damaged file."""
    segments = log_of(broker).segments
    segment = segments[segments.index_of(offset)]
    byte, bit = FIELDS[field]
    position, header = segment.find_batch(offset)
    disk, position = broker.machine.disk, position + min(byte, header.size_bytes - 1)
    disk.damage(segment.log_path, position, bytes([disk.content(segment.log_path)[position] ^ bit]))
    return segment.log_path


def stored(broker):
    return b"".join(bytes(broker.machine.disk.content(segment.log_path)) for segment in log_of(broker).segments)


def fetch(cluster, broker, offset):
    partition = FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=1 << 20)
    request = FetchRequest(max_bytes=1 << 20, topics=[FetchTopic(topic=TOPIC, partitions=[partition])])
    return call(cluster, broker, request, 12).responses[0].partitions[0]


def check(cluster, broker, *, gives_up=False):
    """What `millstream partitions check` does. Returns the responses that have a damage."""
    responses, offset = [], 0
    while offset >= 0:
        request = CheckLogRequest(topic_id=log_of(broker).topic_id, partition=0, offset=offset, gives_up=gives_up)
        responses.append(call(cluster, broker, request, 0))
        assert responses[-1].error_code == ErrorCode.NONE
        offset = responses[-1].next_offset
    return [response for response in responses if response.damage]


def add_replica(cluster, leader, *others):
    replicas = [leader.node_id, *(broker.node_id for broker in others)]
    run(cluster, admin_move_replicas(address_of(cluster, leader), (TOPIC, 0), replicas))


def wait_for_bytes(cluster, brokers, expected):
    def has_them():
        return all(log_of(broker) is not None and stored(broker) == expected for broker in brokers)

    cluster.world.poll_until(has_them, within_s=60, what="all replicas have the right bytes")


@pytest.mark.parametrize("field", mostly_exhaustive(FIELDS, by_default=2))
def test_new_follower_gets_the_right_bytes_from_a_damaged_leader(field):
    """The first, a middle and the last batch of a segment, and the end of the active one."""
    cluster, leader, follower, new = start(replicas=2)
    expected = stored(leader)
    for offset in (110, 70, 20, 0):
        flip(leader, offset, field)

    add_replica(cluster, leader, follower, new)

    wait_for_bytes(cluster, [leader, follower, new], expected)
    produce(cluster, leader, 1)
    settle(cluster)
    assert not findings_of(cluster, leader, Kind.REPLICAS_DAMAGED)
    cluster.world.close()


def test_new_follower_stores_no_header_that_has_changed_since_the_fetch_of_a_consumer():
    cluster, leader, follower, new = start(CHECKPOINTS, replicas=2)
    cluster.world.run_for(3)
    expected = stored(leader)
    assert fetch(cluster, leader, 0).records
    flip(leader, 30, "leader epoch")

    add_replica(cluster, leader, follower, new)

    wait_for_bytes(cluster, [leader, follower, new], expected)
    cluster.world.close()


@pytest.mark.parametrize(
    ("field", "offset"),
    mostly_exhaustive([("base offset, lowest bit", 110), ("length, a little", 30), ("leader epoch", 50)]),
)
def test_consumer_waits_for_the_repair_of_a_header_below_the_checkpoint(field, offset):
    cluster, leader, *_ = start(CHECKPOINTS)
    cluster.world.run_for(3)
    expected, records = stored(leader), fetch(cluster, leader, offset).records
    path = flip(leader, offset, field)
    cluster.world.run_for(TRUSTED_S)  # until then, consumers share the check of the first fetch

    assert fetch(cluster, leader, offset).error_code == ErrorCode.KAFKA_STORAGE_ERROR

    wait_for_bytes(cluster, [leader], expected)
    assert fetch(cluster, leader, offset).records == records
    assert leader.machine.disk.exists(f"{path}.damaged")
    cluster.world.close()


def test_source_of_a_repair_finds_a_header_that_has_changed_since_its_last_read():
    cluster, leader, *_ = start()
    # The leader asks this one first.
    source = cluster.brokers[leader.image.partition(TOPIC, 0).replicas[1]]
    expected = stored(leader)
    assert log_of(source).read(0, max_bytes=1 << 20, max_offset=40).end_offset == 40
    flip(source, 10, "leader epoch")
    flip(leader, 10)

    [response] = check(cluster, leader)

    assert not response.problem
    wait_for_bytes(cluster, [leader, source], expected)
    cluster.world.close()


def test_background_check_repairs_a_follower_and_keeps_the_damaged_file(caplog):
    cluster, leader, follower, _ = start(BACKGROUND)
    path = flip(follower, 50)
    damaged = bytes(follower.machine.disk.content(path))

    wait_for_bytes(cluster, [follower], stored(leader))

    assert follower.machine.disk.content(f"{path}.damaged") == damaged
    assert f"repaired the offsets 50 to 59. The damaged file is kept as {path}.damaged" in caplog.text
    assert not [name for name in follower.machine.disk.list(log_of(follower).directory) if "repair" in name]
    cluster.world.close()


def test_two_replicas_that_are_damaged_at_different_places_repair_each_other():
    cluster, leader, follower, _ = start(BACKGROUND, replicas=2)
    expected = stored(leader)
    flip(leader, 10, "length, a little")
    flip(follower, 20, "magic")

    wait_for_bytes(cluster, [leader, follower], expected)
    cluster.world.close()


@pytest.mark.exhaustive
def test_lost_page_is_filled_from_two_replicas_that_each_lack_a_part_of_it():
    cluster, leader, *_ = start()
    # The leader asks them in this order.
    follower, other = (cluster.brokers[each] for each in leader.image.partition(TOPIC, 0).replicas[1:])
    expected = stored(leader)
    leader.machine.disk.damage(log_of(leader).segments[0].log_path, 100, bytes(600))
    flip(follower, 10)
    flip(other, 20)

    [response] = check(cluster, leader)

    assert not response.problem
    wait_for_bytes(cluster, [leader, follower], expected)
    cluster.world.close()


def test_segment_that_the_disk_cannot_read_is_repaired_when_a_consumer_needs_it():
    cluster, leader, *_ = start(CHECKPOINTS)
    cluster.world.run_for(3)  # until the checkpoint, the consumer would get the records from memory
    path = log_of(leader).segments[1].log_path
    expected = fetch(cluster, leader, 40).records

    def fail_reads(*operation):
        if operation == ("read", path):
            raise OSError(errno.EIO, "Input/output error")

    leader.machine.disk.before_operation = fail_reads

    assert fetch(cluster, leader, 40).error_code == ErrorCode.KAFKA_STORAGE_ERROR
    cluster.world.poll_until(lambda: leader.machine.disk.exists(f"{path}.damaged"), within_s=10, what="the repair")
    leader.machine.disk.before_operation = None

    assert fetch(cluster, leader, 40).records == expected
    cluster.world.close()


@pytest.mark.exhaustive
@pytest.mark.parametrize("field", mostly_exhaustive(["value", "length, beyond the file", "base offset, lowest bit"]))
@pytest.mark.parametrize("offset", [10, 30, 110])
def test_known_damage_is_not_sent_also_after_a_power_failure(field, offset):
    cluster, leader, *_ = start(CHECKPOINTS, replicas=1)
    cluster.world.run_for(3)
    flip(leader, offset, field)
    [response] = check(cluster, leader)
    assert response.problem == "no other replica is available"

    for _ in range(2):
        assert fetch(cluster, leader, offset + 5).error_code == ErrorCode.CORRUPT_MESSAGE
        assert list(records_in(bytes(fetch(cluster, leader, offset - 10).records)))[-1].offset == offset - 1
        produce(cluster, leader, 1)
        assert next(records_in(bytes(fetch(cluster, leader, offset + 10).records))).offset == offset + 10
        [finding] = findings_of(cluster, leader, Kind.REPLICAS_DAMAGED)
        assert finding.severity == Severity.CRITICAL
        assert f"{TOPIC}-0 (offsets {offset} to {offset + 9}: no other replica is available)" in finding.text
        leader.power_loss()
        leader.start()
        settle(cluster)
    cluster.world.close()


def test_consumers_wait_until_the_replica_with_the_right_bytes_is_back():
    cluster, leader, follower, _ = start({"min.insync.replicas": "1"}, replicas=2)
    expected = stored(leader)
    follower.kill()
    flip(leader, 10)
    assert check(cluster, leader)[0].problem
    assert fetch(cluster, leader, 10).error_code == ErrorCode.KAFKA_STORAGE_ERROR

    follower.start()

    wait_for_bytes(cluster, [leader], expected)
    assert fetch(cluster, leader, 10).error_code == ErrorCode.NONE
    cluster.world.close()


@pytest.mark.exhaustive
@pytest.mark.parametrize("offset", [10, 30])
def test_records_that_no_replica_has_are_only_removed_when_an_operator_gives_them_up(offset):
    cluster, leader, follower, new = start(CHECKPOINTS, replicas=2)
    cluster.world.run_for(3)  # until the checkpoint, the new follower would get intact records from memory
    kept = [record for record in leader.records(TOPIC, 0) if not offset <= record.offset < offset + 10]
    flip(leader, offset)
    flip(follower, offset, "checksum")
    add_replica(cluster, leader, follower, new)
    cluster.world.run_for(40)
    assert "is damaged there, too" in findings_of(cluster, leader, Kind.REPLICAS_DAMAGED)[0].text
    assert findings_of(cluster, new, Kind.REPLICAS_STALLED)

    for broker in (leader, follower):
        assert not any(response.problem for response in check(cluster, broker, gives_up=True))

    settle(cluster)
    leader.kill()
    leader.start()
    settle(cluster)
    assert [broker.records(TOPIC, 0) for broker in (leader, follower, new)] == [kept] * 3
    cluster.world.close()


def test_only_the_batch_that_no_replica_has_is_given_up():
    cluster, leader, follower, _ = start(replicas=2)
    kept = [record for record in leader.records(TOPIC, 0) if not 10 <= record.offset < 20]
    leader.machine.disk.damage(log_of(leader).segments[0].log_path, 100, bytes(600))
    flip(follower, 10)
    assert check(cluster, leader)[0].problem

    assert not check(cluster, leader, gives_up=True)[0].problem

    assert leader.records(TOPIC, 0) == kept
    cluster.world.close()


@pytest.mark.exhaustive
def test_intact_batch_between_two_damaged_ones_is_not_given_up():
    cluster, leader, *_ = start(replicas=1)
    kept = [record for record in leader.records(TOPIC, 0) if record.offset // 10 not in (0, 2)]
    flip(leader, 20)
    flip(leader, 0)

    assert not check(cluster, leader, gives_up=True)[0].problem

    assert leader.records(TOPIC, 0) == kept
    cluster.world.close()


@pytest.mark.exhaustive
@pytest.mark.parametrize("replicas", mostly_exhaustive([1, 2]))
@pytest.mark.parametrize("field", ["value", "magic", "base offset, far ahead"])
def test_intact_batch_after_a_gap_of_the_compaction_is_not_given_up(field, replicas):
    cluster, *brokers = start(COMPACTED | {"log.cleaner.enable": "false"}, replicas=replicas, batches=0)
    for key in (b"first", b"twice", b"twice", b"damaged", b"last"):
        write(cluster, brokers[0], (key, b"value"))
    settle(cluster)
    compact(cluster)
    for broker in brokers[:replicas]:
        flip(broker, 3, field)
    for broker in brokers[:replicas]:
        assert check(cluster, broker)[0].problem

    for broker in brokers[:replicas]:
        assert not any(response.problem for response in check(cluster, broker, gives_up=True))
        assert [record.offset for record in broker.records(TOPIC, 0)] == [0, 2, 4]
    cluster.world.close()


def test_nothing_is_given_up_while_a_running_replica_cannot_be_asked():
    cluster, leader, follower, _ = start(replicas=2)
    flip(leader, 10)
    cluster.world.network.close_port(leader.machine.name, follower.machine.name, CLIENT_PORT)

    assert "cannot be asked" in check(cluster, leader, gives_up=True)[0].problem
    cluster.world.close()


@pytest.mark.exhaustive
def test_background_check_keeps_its_rate():
    cluster, leader, *_ = start({**BACKGROUND, "log.check.bytes.per.second": "65536"}, replicas=1, batches=0)
    for _ in range(4):
        write(cluster, leader, (b"key", bytes(900_000)))
    flip(leader, 3)

    cluster.world.run_for(3 * 900_000 / 65536)
    assert not log_of(leader).segments.damaged
    cluster.world.poll_until(lambda: log_of(leader).segments.damaged, within_s=60, what="the damage is found")
    cluster.world.close()


def test_damage_in_deleted_records_needs_no_other_replica():
    cluster, leader, *_ = start(replicas=1)
    delete_before(cluster, leader, 25)
    expected = leader.records(TOPIC, 0)
    flip(leader, 0, "magic")

    assert not check(cluster, leader)[0].problem

    assert leader.records(TOPIC, 0) == expected
    cluster.world.close()


@pytest.mark.exhaustive
@pytest.mark.parametrize("is_compacted", mostly_exhaustive([False, True]))
@pytest.mark.parametrize("step", mostly_exhaustive([22, *range(1, 22, 3), *range(23, 80, 5)]))
def test_repair_is_completed_after_a_crash_at_any_step(is_compacted, step):
    """The simulation chooses between a kill and a power failure."""
    cluster, leader, follower, other = start(BACKGROUND | CHECKPOINTS | (COMPACTED if is_compacted else {}))
    cluster.world.run_for(3)
    if is_compacted:
        compact(cluster, [leader, other])
    expected = content(leader) if is_compacted else leader.records(TOPIC, 0)
    path, disk = flip(follower, 10), follower.machine.disk
    damaged = bytes(disk.content(path))
    cluster.world.run_until(lambda: log_of(follower).segments.damaged, within_s=10)
    disk.crash_at = disk.operations + step
    cluster.world.run_for(1)
    if follower.is_running:
        follower.power_loss()

    follower.start()

    settle(cluster)
    cluster.world.poll_until(lambda: not log_of(follower).segments.damaged, within_s=60, what="the repair")
    assert (content(follower) if is_compacted else follower.records(TOPIC, 0)) == expected
    assert not check(cluster, follower)
    assert follower.machine.disk.content(f"{path}.damaged") == damaged
    cluster.world.close()


@pytest.mark.exhaustive
@pytest.mark.parametrize("field", ["magic", "length, a little", "base offset, lower or higher"])
def test_replica_is_repaired_when_the_start_after_a_kill_finds_the_damage(field):
    cluster, leader, follower, _ = start(CHECKPOINTS)
    cluster.world.run_for(3)
    flip(follower, 30, field)

    follower.kill()
    follower.start()

    wait_for_bytes(cluster, [follower], stored(leader))
    cluster.world.close()


@pytest.mark.exhaustive
def test_large_append_that_is_damaged_before_a_checkpoint_is_repaired_after_a_kill():
    """The journal does not have its records."""
    cluster, leader, follower, _ = start(batches=0)
    for _ in range(3):
        write(cluster, leader, (b"key", bytes(900_000)))
    settle(cluster)
    path = flip(follower, 1)

    follower.kill()
    follower.start()

    wait_for_bytes(cluster, [follower], stored(leader))
    assert follower.machine.disk.exists(f"{path}.damaged")
    settle(cluster)
    cluster.world.close()


def test_coordinator_that_loads_a_damaged_batch_has_it_repaired():
    cluster, coordinator = start_cluster(SETTINGS)
    create_topic(cluster, TOPIC, [coordinator.node_id])
    run(cluster, Transaction(address_of(cluster, coordinator), "payments", TOPIC).begin())
    successor = next(broker for broker in cluster.running if broker is not coordinator)
    move_replicas(cluster, TRANSACTION_STATE, [coordinator.node_id, successor.node_id])
    path = coordinator.table.find(TRANSACTION_STATE, 0).log.active.log_path
    successor.machine.disk.damage(path, successor.machine.disk.content(path).index(b"payments"), b"P")

    coordinator.kill()
    cluster.world.poll_until(lambda: successor.leads(TRANSACTION_STATE, 0), within_s=60, what="another leader")
    coordinator.start()

    cluster.world.poll_until(lambda: successor.transactions, within_s=60, what="the coordinator is loaded")
    assert list(successor.transactions) == ["payments"]
    cluster.world.close()


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("clients", "settings"),
    [
        (start_clients, {}),
        (start_transactional_clients, {}),
        (start_mirror_clients, {}),
        (start_tiered_clients, TIERED_SETTINGS),
    ],
)
def test_checks_find_no_damage_where_there_is_none(clients, settings, capsys):
    frequent = {"log.check.interval.ms": "1000", "log.check.bytes.per.second": str(10**9)}
    for seed in range(2):
        run_cluster_seed(seed, start_clients=clients, settings=settings | frequent, faults_max=5, verbose=True)
        assert [line for line in capsys.readouterr().out.splitlines() if "damage" in line] == []


def write(cluster, leader, *pairs):
    produce_batch(cluster, leader, [Record(index, 0, key, value, []) for index, (key, value) in enumerate(pairs)])


def compact_away_tombstones(cluster, leader, brokers):
    for _ in range(3):
        write(cluster, leader, (b"other", b"value"))
        settle(cluster)
        compact(cluster, brokers)
        cluster.world.run_for(DELETE_RETENTION_S + 1)


@pytest.mark.exhaustive
def test_damaged_tombstone_that_the_others_have_dropped_does_not_bring_its_record_back():
    cluster, leader, *others = start(COMPACTED | {"log.cleaner.enable": "false"}, batches=0)
    write(cluster, leader, (b"key", b"deleted"), (b"kept", b"value"))
    log_of(leader).roll()
    write(cluster, leader, (b"key", None))
    compact_away_tombstones(cluster, leader, others)
    flip(leader, 2)

    assert not check(cluster, leader)[0].problem

    assert content(leader) == {b"kept": b"value", b"other": b"value"}
    cluster.world.close()


@pytest.mark.exhaustive
@pytest.mark.parametrize("stop", mostly_exhaustive(["kill", "power_loss"]))
@pytest.mark.parametrize("renames", mostly_exhaustive([6, 0, 1, 2, 3, 4, 8, 9, 11]))
def test_crash_while_all_segments_are_replaced_does_not_bring_a_deleted_key_back(renames, stop):
    """One replica has dropped the tombstone. After the crash, the other one could fill the damage with its record."""
    cluster, leader, follower, other = start(COMPACTED | CHECKPOINTS | {"log.cleaner.enable": "false"}, batches=0)
    for pairs in ([(b"key", b"deleted"), (b"kept", b"value")], [(b"key", None)]):
        write(cluster, leader, *pairs)
        settle(cluster)
        log_of(follower).roll()
    compact_away_tombstones(cluster, leader, [leader])
    log_of(follower).roll()
    other.kill()
    cluster.world.run_for(20)
    flip(follower, 0)
    disk, directory, renamed = follower.machine.disk, log_of(follower).directory, []

    def crash_at_rename(operation, path):
        if operation == "rename" and path.startswith(directory) and path.endswith((".cleaned", ".swap")):
            if len(renamed) == renames:
                disk.crash_at = disk.operations + 1
            renamed.append(path)

    disk.before_operation = crash_at_rename
    disk.on_crash = getattr(follower, stop)
    follower.process.spawn(_suspect(follower, 0))
    cluster.world.poll_until(lambda: not follower.is_running, within_s=30, what="the crash")
    other.start()
    cluster.world.run_for(10)

    follower.start()

    settle(cluster)
    assert not any(response.problem for response in check(cluster, follower))
    assert content(follower).get(b"key") is None
    assert content(follower)[b"kept"] == b"value"
    assert not [name for name in follower.machine.disk.list(directory) if name.endswith(("cleaned", "swap", "-all"))]
    cluster.world.close()


async def _suspect(broker, offset):
    log_of(broker).suspect(offset)


@pytest.mark.exhaustive
def test_repair_from_a_replica_that_is_not_compacted_brings_no_deleted_or_aborted_record_back():
    cluster, leader, follower, _ = start(COMPACTED | {"log.cleaner.enable": "false"}, replicas=2, batches=0)
    [coordinator] = [broker for broker in cluster.running if broker.leads(TRANSACTION_STATE, 0)]
    write(cluster, leader, (b"key", b"deleted"), (b"kept", b"value"))
    transaction = Transaction(address_of(cluster, coordinator), "any", TOPIC)
    for step in (transaction.begin(), transaction.produce(address_of(cluster, leader)), transaction.abort()):
        run(cluster, step)
    cluster.world.run_for(1)
    write(cluster, leader, (b"key", None))
    compact_away_tombstones(cluster, leader, [leader])
    expected = content(leader)
    flip(leader, 1)

    assert not check(cluster, leader)[0].problem

    assert leader.records(TOPIC, 0) == follower.records(TOPIC, 0)
    assert log_of(leader).aborted_transactions(0, 5) == log_of(follower).aborted_transactions(0, 5) != []
    compact_away_tombstones(cluster, leader, [leader])
    assert content(leader) == expected == {b"kept": b"value", b"other": b"value"}
    cluster.world.close()


@pytest.mark.exhaustive
@pytest.mark.parametrize("field", mostly_exhaustive(["value", "base offset, far ahead", "leader epoch"]))
def test_compaction_that_meets_a_damage_waits_for_the_repair(field):
    cluster, leader, follower, _ = start(COMPACTED | {"log.cleaner.enable": "false"})
    expected = stored(leader)
    flip(leader, 110, field)

    compact(cluster, [leader])

    wait_for_bytes(cluster, [leader], expected)
    compact(cluster)
    assert leader.records(TOPIC, 0) == follower.records(TOPIC, 0)
    assert len(leader.records(TOPIC, 0)) == 10
    cluster.world.close()


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("is_compacted", "lost_batches"), mostly_exhaustive([(True, [1, 1, 1]), (True, [5]), (False, [5])])
)
def test_replica_that_diverges_since_an_unclean_election_is_no_source_of_a_repair(is_compacted, lost_batches):
    """It has committed other records at these offsets, and could not truncate them yet."""
    unclean = {"min.insync.replicas": "1", "unclean.leader.election.enable": "true", "log.cleaner.enable": "false"}
    cluster, former, leader, _ = start(unclean | (COMPACTED if is_compacted else {}), replicas=2, batches=0)
    write(cluster, former, (b"key", b"common"))
    leader.kill()
    cluster.world.run_for(40)
    for count in lost_batches:
        write(cluster, former, *[(b"key", b"lost")] * count)
    cluster.world.run_for(10)
    former.kill()
    leader.start()
    cluster.world.poll_until(lambda: leader.leads(TOPIC, 0), within_s=120, what="the unclean election")
    write(cluster, leader, (b"key", b"damaged"))
    write(cluster, leader, (b"first", b"intact"), (b"second", b"intact"))
    log_of(leader).roll()
    cluster.world.network.close_port(former.machine.name, leader.machine.name, CLIENT_PORT)
    former.start()
    cluster.world.run_for(10)
    flip(leader, 1)
    damaged = stored(leader)

    problem = check(cluster, leader)[0].problem

    assert stored(leader) == damaged
    assert f"node {former.node_id} has other batches" in problem
    cluster.world.close()


@pytest.mark.exhaustive
@pytest.mark.parametrize("offset", [0, 2])
def test_follower_keeps_committed_records_that_its_leader_lacks_when_it_is_damaged(offset, caplog):
    """The disk of the leader was set back to a snapshot, and the leader has committed other records since."""
    settings = COMPACTED | CHECKPOINTS | {"min.insync.replicas": "1", "log.cleaner.enable": "false"}
    cluster, leader, follower, _ = start(settings, replicas=2, batches=0)
    write(cluster, leader, (b"key", b"common"), (b"kept", b"common"))
    cluster.world.run_for(10)
    snapshot = copy.deepcopy(leader.machine.disk.names)
    for key in (b"first", b"second"):
        write(cluster, leader, (key, b"committed"))
    cluster.world.run_for(10)
    log_of(follower).roll()
    cluster.world.run_for(10)
    follower.kill()
    cluster.world.run_for(40)
    leader.kill()
    leader.machine.disk.names = snapshot
    leader.start()
    cluster.world.poll_until(lambda: leader.leads(TOPIC, 0), within_s=120, what="the election")
    for _ in range(3):
        write(cluster, leader, (b"key", b"other"))
    compact(cluster, [leader])
    follower.start()
    cluster.world.poll_until(lambda: "keeps its committed" in caplog.text, within_s=120, what="the refusal")
    flip(follower, offset)
    damaged = stored(follower)

    problem = check(cluster, follower)[0].problem

    assert stored(follower) == damaged
    assert f"node {leader.node_id} has other batches" in problem
    cluster.world.close()
