"""Rolling upgrades: nodes of the previous release and of this version in one cluster, on the same data directories.

To test another commit than the previous release:
MILLSTREAM_UPGRADE_FROM=COMMIT scripts/test tests/cluster/...
"""

from __future__ import annotations

import re
from pathlib import Path

import msgspec
import pytest
from support.faults.cluster_scenario import ClusterLoad, loaded
from support.processes.cluster_process import ClusterProcess
from support.processes.cluster_waits import wait_until_all_in_sync
from support.processes.confluent import read_partition
from support.processes.console_client import ConsoleClient, console_url
from support.processes.former_version import (
    former_ref,
    former_version,
    last_release,
    run_former,
)
from support.processes.health import warning_kinds
from support.processes.raw_client import RawClient
from support.thread_node import ThreadNode
from support.waiting import wait_until

from millstream import __version__
from millstream.broker.config import MIN_ISR
from millstream.broker.metadata import METADATA_VERSION, RESOURCE_TOPIC
from millstream.broker.network.releases import BASE_LEVEL
from millstream.broker.tools.cli.app import run
from millstream.broker.wire.mirror_commands import CreateMirror
from millstream.protocol import ErrorCode
from millstream.protocol.messages.api_versions import ApiVersionsRequest
from millstream.protocol.messages.configs import DescribeConfigsRequest, DescribeConfigsResource
from millstream.protocol.messages.internal import MirrorsRequest, WriteRoundRequest
from millstream.protocol.messages.quorum import (
    DescribeQuorumRequest,
    DescribeQuorumRequestPartitionData,
    DescribeQuorumRequestTopicData,
)

pytestmark = pytest.mark.exhaustive


@pytest.fixture
def former(tmp_path: Path) -> Path:
    return former_version(former_ref(), tmp_path / "former")


@pytest.fixture
def cluster(tmp_path, former):
    """A cluster whose nodes all run the former version."""
    cluster = ClusterProcess(tmp_path, settings={"log.segment.bytes": "1048576"})
    for node in cluster.nodes.values():
        node.source = former
    with cluster:
        yield cluster


def come_back(cluster: ClusterProcess, load: ClusterLoad, node_id: int, source: Path | None) -> None:
    """Start a stopped node with other code, and wait until all replicas are in sync, as an operator would."""
    node = cluster.nodes[node_id]
    load.progress()
    node.source = source
    node.start()
    wait_until_all_in_sync(cluster, load.topic)
    load.progress()


def levels_of(cluster):
    """The metadata.version according to each node."""
    levels = set()
    for node in cluster.nodes.values():
        with RawClient(node.bootstrap) as client:
            response = client.call(
                ApiVersionsRequest(client_software_name="test", client_software_version="1"), version=4
            )
        levels |= {each.max_version_level for each in response.finalized_features if each.name == METADATA_VERSION}
    return levels


def test_no_acknowledged_record_is_lost_when_nodes_are_upgraded_and_return_one_by_one(cluster, former):
    with loaded(cluster.bootstrap) as load:
        for source in (None, former):
            for node_id, node in cluster.nodes.items():
                assert node.stop() == 0, node.log_text()[-4000:]
                come_back(cluster, load, node_id, source)
            assert levels_of(cluster) == {BASE_LEVEL}
    assert "runs only beside" not in cluster.log_text()


def test_follower_of_the_metadata_log_returns_before_the_level_is_raised(cluster, former):
    before, node_id = levels_of(cluster), controller_of(cluster) % 3 + 1
    with loaded(cluster.bootstrap) as load:
        for source in (None, former, None, former):
            cluster.nodes[node_id].kill()
            come_back(cluster, load, node_id, source)
    assert levels_of(cluster) == before


def test_node_of_the_previous_release_is_not_refused_when_it_hangs_or_restarts(cluster, former):
    with loaded(cluster.bootstrap) as load:
        assert cluster.nodes[1].stop() == 0
        with cluster.paused(3):
            cluster.nodes[1].source = None
            cluster.nodes[1].start()
        wait_until_all_in_sync(cluster, load.topic)
        for node_id in (2, 3):
            cluster.nodes[node_id].kill()
            come_back(cluster, load, node_id, former)
    assert "runs only beside" not in cluster.log_text()


def minimums_of(cluster, topic):
    """The min.insync.replicas of a topic according to each node."""
    resource = DescribeConfigsResource(resource_type=RESOURCE_TOPIC, resource_name=topic, configuration_keys=[MIN_ISR])
    values = set()
    for node in cluster.nodes.values():
        with RawClient(node.bootstrap) as client:
            (result,) = client.call(DescribeConfigsRequest(resources=[resource]), version=4).results
        values.add(result.configs[0].value)
    return values


def test_default_min_isr_is_the_same_on_the_nodes_of_both_releases(cluster, former):
    with loaded(cluster.bootstrap, min_insync_replicas=None) as load:
        for node_id, source in [(1, None), (2, None), (1, former)]:
            assert cluster.nodes[node_id].stop() == 0
            come_back(cluster, load, node_id, source)
            assert minimums_of(cluster, load.topic) == {"2"}


def test_forgotten_node_of_the_last_release_is_named(tmp_path, capsys):
    cluster, former = ClusterProcess(tmp_path), former_version(last_release(), tmp_path / "former")
    for node in cluster.nodes.values():
        node.source = former
    with cluster:
        for node in (cluster.nodes[1], cluster.nodes[2]):
            node.source, node.settings["admin.port"] = None, "0"
            node.restart()

        def is_named_by(*command, status):
            result = run([*command, "-b", cluster.bootstrap])
            return "node 3 runs an older release" in "".join(capsys.readouterr()) and result == status

        wait_until(lambda: is_named_by("cluster", "health", status=0))
        assert is_named_by("features", "upgrade", status=1)
        assert run(["clients", "-b", cluster.bootstrap]) == 0
        assert "are unknown" not in ConsoleClient(console_url(cluster.nodes[1].log_path)).page("/clients")


# In this order, each with a part of its output.
COMMANDS = {
    "topics create orders --partitions 1 --replication-factor 2": "orders",
    "produce orders": "",
    "consume orders --from-beginning --max-messages 1 --group billing": "first record",
    "topics describe orders": "orders",
    "groups describe billing": "orders",
    "configs alter topic orders --set retention.ms=7654321": "Changed",
    "configs describe topic orders": "7654321",
    "partitions move orders --replicas 3 --execute": "Moved",
    "partitions check orders:0": "",
    "transactions find-hanging": "no hanging",
    "mirrors list": "",
    "quorum describe": "",
    "features list": METADATA_VERSION,
    "cluster describe": __version__,
    "cluster health": "is healthy",
    "cluster health --json": '"healthy": true',
}


def test_commands_of_the_last_release_work_with_new_nodes_that_differ_in_a_setting(tmp_path):
    cluster, former = ClusterProcess(tmp_path), former_version(last_release(), tmp_path / "former")
    cluster.nodes[1].settings["log.retention.hours"] = "72"
    assert __version__ not in run_former(former, "--version").stdout
    with cluster:
        for command, expected in COMMANDS.items():
            wait_until(lambda: warning_kinds(cluster.bootstrap) == {"settings_differ"})
            done = run_former(former, *command.split(), "-b", cluster.bootstrap, text="first record\n")
            assert done.returncode == 0 and expected in done.stdout + done.stderr, done


def controller_of(cluster: ClusterProcess) -> int:
    topic = DescribeQuorumRequestTopicData(
        topic_name="__cluster_metadata", partitions=[DescribeQuorumRequestPartitionData(partition_index=0)]
    )
    with RawClient(cluster.nodes[1].bootstrap) as client:
        answer = client.call(DescribeQuorumRequest(topics=[topic]), version=2)
    leader_id: int = answer.topics[0].partitions[0].leader_id
    return leader_id


def test_unfinished_upgrade_can_be_reverted(cluster: ClusterProcess, former: Path) -> None:
    with loaded(cluster.bootstrap) as load:
        for node_id in (3, 1):
            cluster.nodes[node_id].kill()
            come_back(cluster, load, node_id, None)
        # One of the upgraded nodes is the controller now, and the former version must read its records.
        cluster.nodes[2].stop()
        come_back(cluster, load, 2, former)
        other = 4 - controller_of(cluster)
        assert other in (1, 3)
        load.progress()
        cluster.nodes[other].stop()
        come_back(cluster, load, other, None)
        for node_id in (3, 1):
            cluster.nodes[node_id].stop()
            come_back(cluster, load, node_id, former)


@pytest.mark.parametrize("order", [(1, 2, 3), (3, 2, 1)], ids=["controller first", "brokers first"])
def test_brokers_without_the_controller_role_are_upgraded_in_any_order(tmp_path, former, order):
    cluster = ClusterProcess(tmp_path)
    for node_id, node in cluster.nodes.items():
        node.source = former
        node.settings["controller.quorum.voters"] = f"1@127.0.0.1:{cluster.controller_ports[1]}"
        if node_id != 1:
            node.settings |= {"process.roles": "broker", "listeners": f"PLAINTEXT://{node.bootstrap}"}
    first, second, third = order
    with cluster, loaded(cluster.bootstrap) as load:
        for node_id, source in ((first, None), (second, None), (second, former), (second, None), (third, None)):
            assert cluster.nodes[node_id].stop() == 0
            come_back(cluster, load, node_id, source)
        # Every stop was a controlled shutdown, so no node has taken a running one for ended.
        assert not re.findall(r".*(?:WARN.*fencing broker|does not support|Traceback).*", cluster.log_text())


def test_site_sends_each_record_once_to_a_centre_that_is_upgraded_in_part(cluster, tmp_path):
    def arrived():
        return [record.value() for record in read_partition(cluster.bootstrap, "readings")]

    upgraded = cluster.nodes[1]
    assert upgraded.stop() == 0
    upgraded.source = None
    upgraded.start()
    with RawClient(upgraded.bootstrap) as client:
        refusal = client.call(WriteRoundRequest(transactional_id="north", timeout_ms=20_000), version=0)
    assert refusal.error_code == ErrorCode.UNSUPPORTED_VERSION

    with ThreadNode(tmp_path / "site") as site:
        site.create("readings", "ab")
        merge = ["mirrors", "create", "north", "--merge", "--topics", "readings"]
        assert not run([*merge, "--to", upgraded.bootstrap, "-b", site.bootstrap])
        wait_until(lambda: not run(["mirrors", "sync", "north", "-b", site.bootstrap]))
        assert arrived() == [b"a", b"b"]

        with RawClient(upgraded.bootstrap) as client:
            settings = {"bootstrap.servers": site.bootstrap, "mirror.direction": "out", "mirror.target.cluster.id": "x"}
            command = msgspec.json.encode(CreateMirror("back", settings))
            assert "Finish the upgrade" in client.call(MirrorsRequest(command=command), version=0).error_message
