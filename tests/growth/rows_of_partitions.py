"""Rows for the topics and partitions of whole nodes, in a simulated cluster. The costs are those of all its nodes."""

from __future__ import annotations

from functools import partial

from growth.rows import PROPORTIONAL, SAME, Row
from growth.storing_cluster import storing_cluster
from millstream.broker.metadata import EMPTY_IMAGE, MetadataDelta
from millstream.broker.metadata.records import PartitionChangeRecord, PartitionRecord, TopicRecord


def topics(cluster, count, replicas=(1,), configs=None):
    return cluster.create([f"topic-{number}" for number in range(count)], 1, replicas, configs)


def partitions(cluster, count, replicas=(1,), configs=None):
    return cluster.create(["large"], count, replicas, configs)


def filled(cluster, create, count, replicas=(1,), configs=None):
    """Each partition has two records, and has had a checkpoint."""
    created = create(cluster, count, replicas, configs)
    cluster.settle()
    for sequence in range(2):
        cluster.write(created, sequence=sequence, node_id=replicas[0])
    cluster.settle()
    for broker in cluster.brokers.values():
        cluster.checkpoint(broker)
    return created


def offsets_on(broker):
    return {(each.log.log_start_offset, each.log.log_end_offset) for each in broker.table}


# --- one thing among many ---------------------------------------------------------------------------------------------


def create_one(create, size, meter):
    with storing_cluster() as cluster:
        filled(cluster, create, size)
        cluster.count_cheapest(meter, lambda number: cluster.create([f"new-{number}"], 1))


def delete_one(create, size, meter):
    with storing_cluster() as cluster:
        cluster.create([f"old-{number}" for number in range(3)], 1)
        filled(cluster, create, size)
        cluster.count_cheapest(meter, lambda number: cluster.delete([f"old-{number}"]))
        assert len(list(cluster.brokers[1].table)) == size


def create_again(size, meter):
    """Test suites use one name for many short-lived topics."""

    def use_topic(number):
        cluster.write(cluster.create(["scratch"], 1))
        cluster.delete(["scratch"])

    with storing_cluster() as cluster:
        filled(cluster, partitions, size)
        use_topic(0)
        cluster.count_cheapest(meter, use_topic)


def first_write_after_restart(size, meter):
    with storing_cluster() as cluster:
        created = filled(cluster, partitions, size)
        cluster.stop(cluster.brokers[1])
        cluster.start(cluster.brokers[1])
        cluster.write(created[3:], sequence=2)
        cluster.count_cheapest(meter, lambda number: cluster.write([created[number]], sequence=2))
        assert offsets_on(cluster.brokers[1]) == {(0, 3)}


def move_one(size, meter):
    with storing_cluster(3) as cluster:
        created = filled(cluster, partitions, size, (1, 2))
        cluster.count_cheapest(meter, lambda number: cluster.move([created[number]], [1, 3]))
        assert offsets_on(cluster.brokers[3]) == {(0, 2)}


def change_metadata_of_one(size, meter):
    topic_id, created = bytes(16), MetadataDelta(EMPTY_IMAGE)
    created.replay(TopicRecord("large", topic_id))
    created.replay_all(PartitionRecord(topic_id, index, [1, 2], [1, 2], 1) for index in range(size))
    delta = MetadataDelta(created.complete(1))
    with meter.counting():
        delta.replay(PartitionChangeRecord(topic_id, 3, isr=[1]))
        delta.complete(2)
    assert [change.partition.partition for change in delta.partition_changes] == [3]


# --- all things -------------------------------------------------------------------------------------------------------


def create_all(create, size, meter):
    with storing_cluster() as cluster, cluster.counting(meter):
        cluster.write(create(cluster, size))


def delete_all(create, size, meter):
    with storing_cluster(settings={"log.segment.delete.delay.ms": "0"}) as cluster:
        names = sorted({name for name, _ in filled(cluster, create, size)})
        disk = cluster.brokers[1].machine.disk
        with cluster.counting(meter):
            cluster.delete(names)
            cluster.world.run_for(2)
        assert not [name for name in disk.list("data") if name.startswith(tuple(names))]


def create_all_again(create, size, meter):
    """The checkpoint files list the former topics. One follower sees their deletion, and the other one is down."""
    with storing_cluster(3) as cluster:
        names = sorted({name for name, _ in filled(cluster, create, size, (1, 2, 3))})
        cluster.stop(cluster.brokers[3])
        cluster.delete(names)
        with cluster.counting(meter):
            cluster.write(create(cluster, size, (1, 2, 3)))
            cluster.start(cluster.brokers[3])
        cluster.settle()
        assert offsets_on(cluster.brokers[2]) == offsets_on(cluster.brokers[3]) == {(0, 1)}


def checkpoint(size, meter):
    with storing_cluster() as cluster:
        cluster.write(filled(cluster, partitions, size), sequence=2)
        with cluster.counting(meter):
            cluster.checkpoint(cluster.brokers[1])


def retention(size, meter):
    with storing_cluster() as cluster:
        filled(cluster, partitions, size, configs={"retention.ms": "1"})
        with cluster.counting(meter):
            cluster.housekeep(cluster.brokers[1], lambda housekeeping: housekeeping.apply_retention())
        assert offsets_on(cluster.brokers[1]) == {(2, 2)}


def compaction(size, meter):
    with storing_cluster(settings={"log.cleaner.backoff.ms": "600000"}) as cluster:
        created = partitions(cluster, size, configs={"cleanup.policy": "compact"})
        cluster.write(created)
        broker = cluster.brokers[1]
        for partition in broker.table:
            partition.log.roll()
        with cluster.counting(meter):
            cluster.housekeep(broker, lambda housekeeping: housekeeping.compactions.run())
        assert {partition.log.compaction_count for partition in broker.table} == {1}


def stop_and_start(create, size, meter):
    with storing_cluster() as cluster:
        cluster.write(filled(cluster, create, size), sequence=2)
        with cluster.counting(meter):
            cluster.stop(cluster.brokers[1])
        with cluster.counting(meter):
            cluster.start(cluster.brokers[1])
        assert offsets_on(cluster.brokers[1]) == {(0, 3)}


def start_after_kill(create, size, meter):
    with storing_cluster() as cluster:
        cluster.write(filled(cluster, create, size), sequence=2)
        cluster.brokers[1].kill()
        with cluster.counting(meter):
            cluster.start(cluster.brokers[1])
        assert offsets_on(cluster.brokers[1]) == {(0, 3)}


def failover(size, meter):
    """The former leader returns with records that it has synced, but that no other replica has. It truncates them. Its
    next start finds these truncations in the journal."""
    with storing_cluster(3) as cluster:
        created = filled(cluster, partitions, size, (2, 1))
        former, successor = cluster.brokers[2], cluster.brokers[1]
        cluster.world.network.cut("node-1", "node-2")
        cluster.write(created, sequence=2, acks=1, node_id=2)
        cluster.checkpoint(former)
        assert (offsets_on(former), offsets_on(successor)) == ({(0, 3)}, {(0, 2)})
        former.power_loss()
        cluster.world.network.restore("node-1", "node-2")
        with cluster.counting(meter):
            cluster.wait_until(lambda: all(successor.leads(*each) for each in created))
            cluster.start(former)
            assert offsets_on(former) == {(0, 2)}
        cluster.write(created, sequence=2)
        cluster.stop(former)
        with cluster.counting(meter):
            cluster.start(former)
        assert offsets_on(former) == {(0, 3)}


def move_all(size, meter):
    """The logs start above 0. They move away, and back."""
    with storing_cluster(3) as cluster:
        created = filled(cluster, partitions, size, (1, 2))
        cluster.delete_records(created, 1)
        with cluster.counting(meter):
            cluster.move(created, [1, 3])
            cluster.move(created, [1, 2])
        cluster.settle()
        assert offsets_on(cluster.brokers[2]) == {(1, 2)}


def replace_disk(flush, size, meter):
    """The logs start above 0. The next start finds that in the journal."""
    with storing_cluster(
        3, {"flush": flush, "log.flush.interval.ms": "1000"} if flush == "interval" else {"flush": flush}
    ) as cluster:
        cluster.delete_records(filled(cluster, partitions, size, (1, 2)), 1)
        follower = cluster.brokers[2]
        cluster.replace_disk(follower)
        with cluster.counting(meter):
            cluster.start(follower)
        cluster.stop(follower)
        with cluster.counting(meter):
            cluster.start(follower)
        assert offsets_on(follower) == {(1, 2)}


def return_after_retention(size, meter):
    """While a follower is down, its leader deletes all records that it has, and more."""
    with storing_cluster(3) as cluster:
        created = filled(cluster, partitions, size, (1, 2))
        cluster.stop(cluster.brokers[2])
        cluster.write(created, sequence=2)
        cluster.delete_records(created, 3)
        with cluster.counting(meter):
            cluster.start(cluster.brokers[2])
        assert offsets_on(cluster.brokers[2]) == {(3, 3)}


ROWS = [
    Row("create one", "topics", SAME, partial(create_one, topics), size=10),
    Row("create one", "partitions", SAME, partial(create_one, partitions), size=10),
    Row("delete one", "topics", SAME, partial(delete_one, topics), size=10),
    Row("delete one", "partitions", SAME, partial(delete_one, partitions), size=10),
    Row("create one again", "partitions", SAME, create_again, size=10),
    Row("first write after a restart", "partitions", SAME, first_write_after_restart, size=50),
    Row("reassign one", "partitions", SAME, move_one, size=10),
    Row("change the metadata of one", "partitions", SAME, change_metadata_of_one, size=100),
    Row("create all", "topics", PROPORTIONAL, partial(create_all, topics), size=10),
    Row("create all", "partitions", PROPORTIONAL, partial(create_all, partitions), size=10),
    Row("delete all", "topics", PROPORTIONAL, partial(delete_all, topics), size=10),
    Row("delete all", "partitions", PROPORTIONAL, partial(delete_all, partitions), size=10),
    Row("create all again", "topics", PROPORTIONAL, partial(create_all_again, topics), size=10),
    Row("create all again", "partitions", PROPORTIONAL, partial(create_all_again, partitions), size=10),
    Row("checkpoint", "partitions", PROPORTIONAL, checkpoint, size=10),
    Row("retention", "partitions", PROPORTIONAL, retention, size=20),
    Row("compaction", "partitions", PROPORTIONAL, compaction, size=20),
    Row("clean start", "topics", PROPORTIONAL, partial(stop_and_start, topics), size=10),
    Row("clean start", "partitions", PROPORTIONAL, partial(stop_and_start, partitions), size=10),
    Row("start after a kill", "topics", PROPORTIONAL, partial(start_after_kill, topics), size=10),
    Row("start after a kill", "partitions", PROPORTIONAL, partial(start_after_kill, partitions), size=10),
    Row("failover", "partitions", PROPORTIONAL, failover, size=10),
    Row("reassign all", "partitions", PROPORTIONAL, move_all, size=10),
    Row("replace a disk", "partitions", PROPORTIONAL, partial(replace_disk, "commit"), size=10),
    Row("replace a disk with flush=interval", "partitions", PROPORTIONAL, partial(replace_disk, "interval"), size=10),
    Row("replace a disk with flush=os", "partitions", PROPORTIONAL, partial(replace_disk, "os"), size=10),
    Row("return after retention", "partitions", PROPORTIONAL, return_after_retention, size=10),
]
