"""Rows about internal topics, transactions, share groups and tiered storage."""

from __future__ import annotations

import json

from millstream.broker.health.findings import Kind
from simulation.remedies.nodes import VOTER_DOWN
from simulation.remedies.site import TOPIC
from simulation.replication.test_start_inside_batch import log_of
from simulation.replication.test_transaction_scenarios import (
    SETTINGS,
    Transaction,
    find_coordinator,
    move_replicas,
    run,
)
from simulation.storage.test_repair import fetch
from simulation.workloads.tiered_topics import CONFIGS, TIERED_SETTINGS

# The timeout of a `Transaction`.
TIMEOUT_S = 60


def create_transaction_log(site):
    site.until(lambda: not run(site.cluster, find_coordinator(site.cluster.bootstrap[0])))


def replicas_are_added(site):
    site.start()
    create_transaction_log(site)
    site.run("millstream partitions move __transaction_state --replicas 2 --execute")
    site.until(site.cluster.is_quiet)
    finding = yield set()
    site.run(finding.command)


def open_transaction(site):
    """Node 1 coordinates it, and node 2 leads its partition. Its record has a timestamp of 1970."""
    site.start({**SETTINGS, "transaction.max.timeout.ms": str(1000 * TIMEOUT_S)}, replicas="2:3")
    create_transaction_log(site)
    move_replicas(site.cluster, "__transaction_state", [1])
    transaction = Transaction(site.cluster.bootstrap[0], "billing", TOPIC)
    run(site.cluster, transaction.begin())
    assert not run(site.cluster, transaction.produce(site.cluster.bootstrap[1]))
    return transaction


def is_stable(site):
    partition = site.nodes[site.partition.leader].table.find(TOPIC, 0)
    return partition.last_stable_offset == partition.log.log_end_offset


def transaction_without_a_marker_is_aborted(site):
    transaction = open_transaction(site)
    site.stop(3)
    run(site.cluster, transaction.commit())
    site.world.run_for(1)
    site.lose(2)
    site.restart(3)
    site.until(lambda: site.partition.leader < 0)
    site.run(f"millstream partitions elect-leaders {TOPIC}:0 --unclean")
    site.restart(2)
    site.world.run_for(TIMEOUT_S)
    finding = yield set()
    [found] = json.loads(site.run(f"{finding.command} --json"))
    assert f"{TOPIC}-0 (from offset {found['start_offset']})" in finding.text
    site.run(f"millstream transactions abort {TOPIC} --partition 0 --start-offset {found['start_offset']}")
    assert is_stable(site)


def coordinator_is_started(site):
    open_transaction(site)
    site.lose(1)
    site.world.run_for(TIMEOUT_S)
    finding = yield {Kind.NODE_UNAVAILABLE, Kind.PARTITIONS_OFFLINE, *VOTER_DOWN}
    assert "Bring missing nodes back first" in finding.advice
    site.restart(1)
    site.until(lambda: is_stable(site))


def share_group_is_resumed(site):
    site.start()
    site.run("millstream configs alter group 'my jobs' --set share.delivery.pause=true")
    finding = yield set()
    site.run(finding.command)


def write_tiered_segments(site):
    site.start(TIERED_SETTINGS, nodes=1, replicas="1", topic=CONFIGS)
    for _ in range(4):
        assert not site.write(3000).error_code


def store_accepts_uploads_again(site):
    write_tiered_segments(site)
    site.world.object_store.refused.add("put")
    yield set()
    site.world.object_store.refused.clear()
    site.until(lambda: log_of(site.broker).log_start_offset)


def store_answers_reads_again(site):
    write_tiered_segments(site)
    site.until(lambda: log_of(site.broker).log_start_offset >= 4)
    site.world.run_for(5)
    site.world.object_store.refused.add("get_range")
    for _ in range(40):
        assert not fetch(site.cluster, site.broker, 0).records
        site.world.run_for(1)
    yield set()
    site.world.object_store.refused.clear()
    site.until(lambda: fetch(site.cluster, site.broker, 0).records)
