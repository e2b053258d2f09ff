"""The metrics of a running cluster."""

from __future__ import annotations

import re
import time
import urllib.error
import urllib.request
from collections.abc import Iterator

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from style.source_files import ROOT
from support.waiting import wait_until

import millstream
from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.slow

DEADLINE_S = 60.0
NODES = (1, 2, 3)


@pytest.fixture(scope="module")
def cluster() -> Iterator[millstream.Cluster]:
    with millstream.Cluster(nodes=len(NODES), settings={"admin.port": 0}) as cluster:
        for node in NODES:
            scrape(cluster, node)  # requests are counted from now on
        yield cluster


def address_of(cluster: millstream.Cluster, node: int) -> str:
    log = (cluster.directory / f"node-{node}" / "node.log").read_text()
    addresses: list[str] = re.findall(r"health and metrics are at (http://\S+)", log)
    return addresses[-1]


def is_safe_to_stop(cluster: millstream.Cluster, node: int) -> bool:
    try:
        with urllib.request.urlopen(f"{address_of(cluster, node)}/health/safe-to-stop", timeout=DEADLINE_S):
            return True
    except urllib.error.HTTPError as error:
        assert error.code == 503
        return False


def scrape(cluster: millstream.Cluster, node: int, query: str = "") -> dict[str, float]:
    """The values of a node by name and labels."""
    with urllib.request.urlopen(f"{address_of(cluster, node)}/metrics{query}", timeout=DEADLINE_S) as response:
        lines = response.read().decode().splitlines()
    return {name: float(value) for name, _, value in (line.rpartition(" ") for line in lines if line[0] != "#")}


def total(cluster: millstream.Cluster, name: str, nodes: tuple[int, ...] = NODES) -> float:
    return sum(scrape(cluster, node).get(name, 0) for node in nodes)


def replicas(cluster: millstream.Cluster, topic: str) -> set[int]:
    metadata = AdminClient({"bootstrap.servers": cluster.bootstrap}).list_topics(topic, timeout=DEADLINE_S)
    return set(metadata.topics[topic].partitions[0].replicas)


def test_records_bytes_and_requests_are_counted_once_in_the_cluster(cluster: millstream.Cluster) -> None:
    cluster.create_topic("orders", partitions=3)
    cluster.produce("orders", [b"value"] * 30)
    assert len(cluster.records("orders")) == 30

    produced = total(cluster, 'kafka_server_brokertopicmetrics_messagesin_total{topic="orders"}')
    read_bytes = total(cluster, 'kafka_server_brokertopicmetrics_bytesout_total{topic="orders"}')
    assert produced == 30
    assert read_bytes == total(cluster, 'kafka_server_brokertopicmetrics_bytesin_total{topic="orders"}') > 150
    assert total(cluster, "kafka_server_brokertopicmetrics_replicationbytesin_total") >= 2 * read_bytes
    assert total(cluster, "kafka_server_brokertopicmetrics_totalproducerequests_total") >= 1
    assert total(cluster, "kafka_controller_kafkacontroller_activecontrollercount") == 1


def test_bytes_out_are_those_of_consumers_whatever_their_name(cluster):
    cluster.create_topic("pages", partitions=3, replication_factor=1)
    cluster.produce("pages", [(b"key %d" % number, b"value") for number in range(30)])
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "p", "client.id": "broker-2-fetcher-0"})
    starts = [TopicPartition("pages", index, 0) for index in range(3)]
    consumer.commit(offsets=starts, asynchronous=False)
    written = total(cluster, 'kafka_server_brokertopicmetrics_bytesin_total{topic="pages"}')  # also fetches for the lag

    consumer.assign(starts)
    assert len(consumer.consume(30, DEADLINE_S)) == 30
    consumer.close()

    assert total(cluster, 'kafka_server_brokertopicmetrics_bytesout_total{topic="pages"}') == written


def test_lag_includes_partitions_that_other_nodes_lead(cluster: millstream.Cluster) -> None:
    cluster.create_topic("visits", partitions=3)
    cluster.produce("visits", [(b"key %d" % number, b"value") for number in range(30)])  # some in each partition
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "analysis"})
    consumer.commit(offsets=[TopicPartition("visits", index, 1) for index in range(3)], asynchronous=False)
    consumer.close()

    lag = 'kafka_consumergroup_lag_sum{consumergroup="analysis",topic="visits"}'
    # A page omits the lag if another node does not answer in time.
    wait_until(lambda: [page[lag] for page in (scrape(cluster, node) for node in NODES) if lag in page] == [27])
    assert not any("partition=" in name for name in scrape(cluster, 1, "?partitions=false"))


@pytest.mark.exhaustive
def test_lag_of_a_share_group_is_its_number_of_unfinished_records(cluster: millstream.Cluster) -> None:
    cluster.create_topic("jobs", partitions=3)
    cluster.produce("jobs", [(b"key %d" % number, b"value") for number in range(30)])
    begin = ["groups", "reset-offsets", "-b", cluster.bootstrap, "w", "--share", "-t", "jobs", "--to-earliest"]
    assert run([*begin, "--execute"]) == 0

    wait_until(lambda: total(cluster, 'kafka_consumergroup_lag_sum{consumergroup="w",topic="jobs"}') == 30)


def test_lag_in_seconds_is_the_age_of_the_first_record_that_a_group_has_not_committed(
    cluster: millstream.Cluster,
) -> None:
    cluster.create_topic("aged", partitions=3, replication_factor=1)  # two leaders have to be asked
    now_s = time.time()
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for age_s in (5000, 1000, 10):
        for partition in range(3):
            producer.produce("aged", b"x", partition=partition, timestamp=int((now_s - age_s) * 1000))
        assert producer.flush(DEADLINE_S) == 0  # a batch of its own
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "archive"})
    offsets = [TopicPartition("aged", 0, 1), TopicPartition("aged", 1, 0), TopicPartition("aged", 2, 3)]
    consumer.commit(offsets=offsets, asynchronous=False)
    consumer.close()

    lag = "kafka_consumergroup_group_lag_seconds"
    names = [f'{lag}{{group="archive",topic="aged",partition="{index}"}}' for index in range(3)]

    def complete_pages() -> dict[str, float]:
        """A page omits the lag if another node does not answer in time."""
        values = {name: value for node in NODES for name, value in scrape(cluster, node).items()}
        return values if values.keys() >= set(names) else {}

    for _ in range(2):  # the second page uses what other nodes have sent before
        found = wait_until(complete_pages)
        ages = [found[name] for name in names]
        assert [round(age, -3) for age in ages] == [1000, 5000, 0]
        assert ages[2] == 0
        assert found['kafka_consumergroup_group_max_lag_seconds{group="archive"}'] == ages[1]


@pytest.mark.exhaustive
def test_elections_of_replicas_that_are_not_in_sync_are_counted(cluster: millstream.Cluster) -> None:
    settings = {"unclean.leader.election.enable": "true", "min.insync.replicas": 1}
    cluster.create_topic("risky", replication_factor=2, configs=settings)
    cluster.wait_until_in_sync("risky")
    leader = cluster.leader("risky")
    follower = next(node for node in NODES if node in replicas(cluster, "risky") and node != leader)
    cluster.kill(follower)
    cluster.produce("risky", [b"only on the leader"])
    cluster.kill(leader)  # before the follower can copy the record
    cluster.start(follower)

    left = tuple(node for node in NODES if node != leader)
    wait_until(lambda: total(cluster, "kafka_controller_controllerstats_uncleanleaderelections_total", left) == 1)
    assert cluster.leader("risky") == follower
    cluster.start(leader)


@pytest.mark.exhaustive
def test_each_partition_has_the_metrics_that_boards_for_kafka_use(cluster: millstream.Cluster) -> None:
    cluster.create_topic("boards", configs={"min.insync.replicas": 2})
    cluster.wait_until_in_sync("boards")
    of_partition = '{topic="boards",partition="0"}'

    def values(*nodes: int) -> dict[str, float]:
        pages = [scrape(cluster, node) for node in nodes]
        return {
            name.removesuffix(of_partition): value
            for page in pages
            for name, value in page.items()
            if name.endswith(of_partition) and not name.startswith("kafka_log_")
        }

    expected = {
        "kafka_cluster_partition_replicascount": 3,
        "kafka_cluster_partition_atminisr": 0,
        "kafka_cluster_partition_underminisr": 0,
        "kafka_topic_partition_leader_is_preferred": 1,
    }
    assert expected.items() <= values(*NODES).items()
    cluster.kill(3)
    wait_until(lambda: values(1, 2).get("kafka_cluster_partition_atminisr") == 1)
    cluster.start(3)


@pytest.mark.exhaustive
def test_metrics_have_the_findings_of_cluster_health(
    cluster: millstream.Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    cluster.create_topic("watched")
    cluster.wait_until_in_sync("watched")
    cluster.kill(3)

    def problems() -> set[str]:
        return {
            re.findall(r'problem="([^"]*)"', name)[0]
            for node in (1, 2)
            for name in scrape(cluster, node)
            if name.startswith("millstream_problems{")
        }

    def are_shown() -> bool:
        """Whether `cluster health` shows all problems of the metrics. New ones can appear between the two reads."""
        run(["cluster", "health", "-b", cluster.bootstrap])
        shown, found = capsys.readouterr().out, problems()
        return "Node 3 is not available" in found and all(problem in shown for problem in found)

    wait_until(are_shown)
    cluster.start(3)
    wait_until(lambda: not problems())


@pytest.mark.exhaustive
def test_stopped_node_shows_as_fenced_and_its_partitions_as_under_replicated(cluster: millstream.Cluster) -> None:
    cluster.create_topic("payments", partitions=3, configs={"min.insync.replicas": 2})
    cluster.wait_until_in_sync("payments")
    wait_until(lambda: is_safe_to_stop(cluster, 1))
    cluster.kill(3)

    left = (1, 2)
    wait_until(lambda: total(cluster, "kafka_controller_kafkacontroller_fencedbrokercount", left) == 1)
    wait_until(lambda: total(cluster, "kafka_server_replicamanager_underreplicatedpartitions", left) >= 3)
    wait_until(lambda: not is_safe_to_stop(cluster, 1))
    shrinks, expands = (f"kafka_server_replicamanager_isr{change}_total" for change in ("shrinks", "expands"))
    expanded = total(cluster, expands, left)
    wait_until(lambda: total(cluster, shrinks, left) >= 3)
    cluster.start(3)
    wait_until(lambda: total(cluster, "kafka_server_replicamanager_underreplicatedpartitions") == 0)
    wait_until(lambda: total(cluster, expands, left) >= expanded + 3)


def test_reference_has_every_metric_that_a_node_serves(cluster: millstream.Cluster) -> None:
    reference = (ROOT / "docs" / "reference" / "metrics.md").read_text(encoding="utf-8")
    with urllib.request.urlopen(f"{address_of(cluster, 1)}/metrics", timeout=DEADLINE_S) as response:
        served = re.findall(r"^# TYPE (\S+) (\w+)$", response.read().decode(), re.MULTILINE)

    assert served
    assert not [name for name, kind in served if f"| `{name}` | {kind} |" not in reference]
