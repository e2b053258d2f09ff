"""Jobs that a topic deletes while their group has no workers, on three nodes."""

import re
import time
import urllib.request

import pytest
from support.processes.confluent import deliver, producer
from support.processes.raw_client import RawClient
from support.processes.share_consumers import configure_group
from support.waiting import pause

import millstream
from millstream.broker.client.records import delete_records
from millstream.broker.client.share_groups import set_start_offsets, share_offsets
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.options import connected
from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic

pytestmark = pytest.mark.exhaustive

DEADLINE_S = 60


@pytest.fixture(scope="module")
def cluster():
    with millstream.Cluster(nodes=3, settings={"admin.port": 0, "default.replication.factor": 3}) as cluster:
        yield cluster


def create_queue(cluster, name, *, has_delays=True, configs=None):
    """The group has the name of the topic."""
    if has_delays:
        configure_group(
            cluster.bootstrap, name, share_delivery_delay_enable="true", errors_deadletterqueue_topic_name=f"dlq.{name}"
        )
    cluster.create_topic(name, configs=configs or {})
    cluster.create_topic(f"dlq.{name}", configs={"errors.deadletterqueue.group.enable": "true"})
    with connected(cluster.bootstrap) as client:
        set_start_offsets(client, name, {(name, 0): 0})


def write(cluster, topic, keys, partition=0):
    jobs = [
        {"key": key, "value": b"job", "partition": partition, "headers": [("deliver-after", b"1h")]} for key in keys
    ]
    deliver(producer(cluster.bootstrap, compression_type="lz4"), topic, jobs)


def logs(cluster):
    return [(cluster.directory / f"node-{node}" / "node.log").read_text() for node in cluster.nodes]


def lost(cluster, name):
    return sum(map(int, re.findall(rf"share group {name} in \S+ has lost up to (\d+)", "".join(logs(cluster)))))


def letters(cluster, name):
    return [int(dict(each.headers)["__dlq.errors.offset"]) for each in cluster.records(f"dlq.{name}")]


def delayed_metric(cluster, name):
    total = 0
    for log in logs(cluster):
        address = re.findall(r"health and metrics are at (http://\S+)", log)[-1]
        with urllib.request.urlopen(f"{address}/metrics", timeout=DEADLINE_S) as response:
            total += sum(
                map(float, re.findall(rf'millstream_delayed_jobs\S*"{name}"\S* (\S+)', response.read().decode()))
            )
    return total


def shown(cluster, name):
    """The unfinished and the delayed jobs of each partition."""
    with connected(cluster.bootstrap) as client:
        return [(each.lag, each.delayed) for each in share_offsets(client, name).values()]


def partition_counts(cluster, topic):
    """According to each node."""
    counts = []
    for address in cluster.bootstrap.split(","):
        with RawClient(address) as client:
            [found] = client.call(MetadataRequest(topics=[MetadataRequestTopic(name=topic)]), version=9).topics
        counts.append(len(found.partitions))
    return counts


def wait_for(read, expected):
    deadline = time.monotonic() + DEADLINE_S
    while (found := read()) != expected:
        assert time.monotonic() < deadline, found
        pause()


def test_next_leader_reports_deleted_jobs_and_counts_delayed_ones_although_nobody_asks(cluster):
    create_queue(cluster, "mails")
    write(cluster, "mails", "abcde")
    leader = cluster.leader("mails")
    cluster.stop(leader)
    cluster.start(leader)

    with connected(cluster.bootstrap) as client:
        assert not delete_records(client, {("mails", 0): 3})[1]

    wait_for(lambda: letters(cluster, "mails"), [0, 1, 2])
    assert lost(cluster, "mails") == 3
    wait_for(lambda: delayed_metric(cluster, "mails"), 2)
    wait_for(lambda: shown(cluster, "mails"), [(2, 2)])


def test_jobs_that_retention_deletes_do_not_wait_any_more(cluster):
    create_queue(cluster, "photos", has_delays=False, configs={"retention.ms": 1})
    write(cluster, "photos", "abcde")

    wait_for(lambda: cluster.apply_retention() or lost(cluster, "photos"), 5)

    wait_for(lambda: shown(cluster, "photos"), [(0, 0)])


@pytest.mark.parametrize("has_delays", [True, False])
def test_jobs_that_compaction_removes_do_not_wait_any_more(cluster, has_delays):
    name = f"compacted-{has_delays}"
    create_queue(cluster, name, has_delays=has_delays, configs={"cleanup.policy": "compact"})
    for keys in ("a", "abcb", "c"):
        write(cluster, name, keys)

    cluster.compact()

    wait_for(lambda: shown(cluster, name), [(3, 3 * has_delays)])
    wait_for(lambda: letters(cluster, name), [0, 2, 3] * has_delays)
    assert lost(cluster, name) == 3


def test_jobs_in_an_added_partition_are_shown(cluster):
    create_queue(cluster, "growing")

    assert run(["topics", "alter", "growing", "--partitions", "2", "-b", cluster.bootstrap]) == 0
    wait_for(lambda: partition_counts(cluster, "growing"), [2, 2, 2])
    write(cluster, "growing", "ab", partition=1)

    wait_for(lambda: shown(cluster, "growing"), [(0, 0), (2, 2)])
