"""Rolling upgrades: nodes of an earlier and of the current version in one cluster, on the same data directories.

The earlier version is the last release by default. To test another one:
MILLSTREAM_UPGRADE_FROM=COMMIT scripts/test tests/cluster/...
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.faults.cluster_scenario import ClusterLoad, loaded
from support.processes.broker_process import BrokerProcess
from support.processes.cluster_process import ClusterProcess
from support.processes.cluster_waits import wait_until_all_in_sync
from support.processes.former_version import (
    WITHOUT_DEFAULT_MIN_ISR,
    former_refs,
    former_version,
    last_release,
    run_former,
)
from support.processes.health import warning_kinds
from support.processes.raw_client import RawClient
from support.waiting import wait_until

from millstream import __version__
from millstream.broker.config import MIN_ISR
from millstream.broker.metadata import METADATA_VERSION, NEWEST_LEVEL, RESOURCE_TOPIC
from millstream.broker.tools.cli.app import run
from millstream.protocol import ErrorCode
from millstream.protocol.messages.api_versions import ApiVersionsRequest, ApiVersionsResponse
from millstream.protocol.messages.cluster import FeatureUpdateKey, UpdateFeaturesRequest
from millstream.protocol.messages.configs import DescribeConfigsRequest, DescribeConfigsResource
from millstream.protocol.messages.quorum import (
    DescribeQuorumRequest,
    DescribeQuorumRequestPartitionData,
    DescribeQuorumRequestTopicData,
)

pytestmark = pytest.mark.exhaustive


@pytest.fixture(params=former_refs())
def former(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    return former_version(request.param, tmp_path / "former")


@pytest.fixture
def cluster(tmp_path: Path, former: Path) -> Iterator[ClusterProcess]:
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


def features(node: BrokerProcess) -> ApiVersionsResponse:
    with RawClient(node.bootstrap) as client:
        request = ApiVersionsRequest(client_software_name="test", client_software_version="1")
        response: ApiVersionsResponse = client.call(request, version=4)
        return response


def level(node: BrokerProcess) -> int:
    (found,) = [each for each in features(node).finalized_features if each.name == METADATA_VERSION]
    return found.max_version_level


def newest_level(node: BrokerProcess) -> int:
    """The newest level that this node supports. 0 for versions without features."""
    supported = features(node).supported_features
    return max([each.max_version for each in supported if each.name == METADATA_VERSION], default=0)


def raise_level(node: BrokerProcess, to: int) -> tuple[ErrorCode, str]:
    update = FeatureUpdateKey(feature=METADATA_VERSION, max_version_level=to)
    with RawClient(node.bootstrap) as client:
        response = client.call(UpdateFeaturesRequest(feature_updates=[update]), version=2)
    return ErrorCode(response.error_code), response.error_message or ""


def levels_of_all(cluster: ClusterProcess) -> list[list[tuple[str, int]]]:
    """The finalized levels according to each node. Empty for versions without features."""
    return [
        sorted((each.name, each.max_version_level) for each in features(node).finalized_features)
        for node in cluster.nodes.values()
    ]


def test_no_acknowledged_record_is_lost_when_nodes_are_upgraded_one_by_one(cluster: ClusterProcess) -> None:
    with loaded(cluster.bootstrap) as load:
        for node_id, node in cluster.nodes.items():
            load.progress()
            assert node.stop() == 0, node.log_text()[-4000:]
            come_back(cluster, load, node_id, None)
            if newest_level(cluster.nodes[3]) < NEWEST_LEVEL:
                refused, why = raise_level(cluster.nodes[1], NEWEST_LEVEL)
                # The former controller may not support the request at all.
                assert refused in (ErrorCode.INVALID_UPDATE_VERSION, ErrorCode.UNSUPPORTED_VERSION), why
        assert raise_level(cluster.nodes[2], NEWEST_LEVEL) == (ErrorCode.NONE, "")
        assert level(cluster.nodes[2]) == NEWEST_LEVEL
        # A restart reads the records that were written at the new level.
        load.progress()
        cluster.nodes[1].stop()
        come_back(cluster, load, 1, None)
        assert level(cluster.nodes[1]) == NEWEST_LEVEL


def minimums_of(cluster, topic):
    """The min.insync.replicas of a topic according to each node."""
    resource = DescribeConfigsResource(resource_type=RESOURCE_TOPIC, resource_name=topic, configuration_keys=[MIN_ISR])
    values = set()
    for node in cluster.nodes.values():
        with RawClient(node.bootstrap) as client:
            (result,) = client.call(DescribeConfigsRequest(resources=[resource]), version=4).results
        values.add(result.configs[0].value)
    return values


def test_default_min_isr_holds_only_while_no_node_runs_0_12_0(tmp_path):
    cluster, former = ClusterProcess(tmp_path), former_version(WITHOUT_DEFAULT_MIN_ISR, tmp_path / "former")
    for node in cluster.nodes.values():
        node.source = former
    steps = [(1, None, "1"), (2, None, "1"), (3, None, "2"), (2, former, "1"), (1, former, "1"), (2, None, "1")]
    with cluster, loaded(cluster.bootstrap, min_insync_replicas=None) as load:
        for node_id, source, expected in [*steps, (1, None, "2")]:
            assert cluster.nodes[node_id].stop() == 0
            come_back(cluster, load, node_id, source)
            assert minimums_of(cluster, load.topic) == {expected}


def test_forgotten_node_of_the_last_release_is_named(tmp_path, capsys):
    cluster, former = ClusterProcess(tmp_path), former_version(last_release(), tmp_path / "former")
    for node in cluster.nodes.values():
        node.source = former
    with cluster:
        for node in (cluster.nodes[1], cluster.nodes[2]):
            node.source = None
            node.restart()

        def is_named_by(*command, status):
            result = run([*command, "-b", cluster.bootstrap])
            return "node 3 runs an older release" in "".join(capsys.readouterr()) and result == status

        wait_until(lambda: is_named_by("cluster", "health", status=0))
        assert is_named_by("features", "upgrade", status=1)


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
    before = levels_of_all(cluster)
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
    assert levels_of_all(cluster) == before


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
