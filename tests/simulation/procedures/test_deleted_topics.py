"""A node erases a topic that was deleted while it was down, but only if the metadata proves the deletion."""

from functools import partial

import pytest

from millstream.broker.metadata_log import QuorumSettings
from simulation.faults.stored_files import contents
from simulation.machines.broker import DATA_DIRECTORY
from simulation.procedures.site import METADATA

ORDERS, SECRET = ("orders", 0), "ada@example.org"


def has_secret(node):
    return any(SECRET.encode() in data for data in contents(node.machine.disk).values())


def begin(site):
    nodes = site.begin({"log.flush.offset.checkpoint.interval.ms": "1000", "log.segment.delete.delay.ms": "100"})
    site.create("orders", "1:2:3")
    site.write(ORDERS, [SECRET])
    site.settle()
    return nodes


@pytest.mark.exhaustive
@pytest.mark.parametrize(("has_snapshots", "is_created_again"), [(True, False), (False, True)])
def test_returning_node_erases_the_deleted_topic(site, monkeypatch, has_snapshots, is_created_again):
    settings = partial(QuorumSettings, snapshot_interval_bytes=1 if has_snapshots else 1 << 20)
    monkeypatch.setattr("millstream.broker.cluster.quorum_config.QuorumSettings", settings)
    *_, away = begin(site)
    away.kill()
    site.run("topics delete orders")
    site.run(f"topics create {'orders' if is_created_again else 'others'} --replica-assignment 1:2:3")
    assert has_secret(away)

    site.start(away)

    assert not site.set_aside(away)
    site.until("the records are erased", lambda: not any(map(has_secret, site.nodes)))
    site.settle()
    assert not site.problems()


@pytest.mark.exhaustive
@pytest.mark.parametrize("is_down", [False, True])
def test_replica_that_was_moved_meanwhile_is_kept_until_its_topic_is_deleted(site, is_down):
    first, _, away = begin(site)
    away.kill()
    site.until("it is fenced", lambda: first.image.brokers[away.node_id].fenced)
    site.run("partitions move orders:0 --to 1,2 --replicas 2 --execute")
    site.until("the replica is moved", lambda: first.image.partition(*ORDERS).replicas == (1, 2))
    site.start(away)
    site.world.run_for(3)
    assert site.set_aside(away) == [SECRET]

    if is_down:
        away.kill()
    site.run("topics delete orders")
    site.start(away)

    site.until("the records are erased", lambda: not has_secret(away))


@pytest.mark.exhaustive
@pytest.mark.parametrize("restored", [METADATA, DATA_DIRECTORY])
def test_topic_that_restored_metadata_lacks_is_kept_although_an_earlier_one_of_its_name_was_deleted(site, restored):
    first, second, third = nodes = begin(site)
    site.run("topics delete orders")
    site.settle()
    site.kill(*nodes)
    backups = {node: site.copy(node, METADATA if node is third else restored) for node in nodes}
    site.start(*nodes)
    site.create("orders", "1:2:3")
    site.write(ORDERS, ["newer"])
    site.world.run_for(3)
    site.kill(*nodes)
    for node, files in backups.items():
        site.replace(node, METADATA if node is third else restored, files)

    site.start(first, second)
    site.start(third)
    site.world.run_for(15)

    assert any(path.endswith(".log") and b"newer" in data for path, data in contents(third.machine.disk).items())
