"""Groups of Kafka Streams applications with `group.protocol=streams` (KIP-1071), on a broker with permissions.

tests/toolchains runs real applications.
"""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest
from support.groups.streams import send_when_loaded, subtopology, topology
from support.processes.broker_process import BrokerProcess
from support.processes.cluster_waits import wait_for_coordinators
from support.processes.raw_client import RawClient

from millstream.broker.groups.streams.topology import StatusCode
from millstream.broker.tools.cli.app import run
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.configs import DescribeConfigsRequest, DescribeConfigsResource
from millstream.protocol.messages.streams_groups import (
    KeyValue,
    StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
    Topology,
)
from millstream.protocol.messages.topics import CreatableTopic, CreateTopicsRequest

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    settings = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found": "true",
        "group.streams.initial.rebalance.delay.ms": "0",
    }
    with BrokerProcess(tmp_path_factory.mktemp("streams"), settings) as running:
        with RawClient(running.bootstrap) as client:
            created = CreatableTopic(name="lines", num_partitions=2, replication_factor=1)
            client.call(CreateTopicsRequest(topics=[created], timeout_ms=30_000), version=5)
        wait_for_coordinators(running.bootstrap)
        yield running


def word_count(name: str) -> Topology:
    counting = subtopology("1", repartition={f"{name}-words": 0}, changelogs=[f"{name}-counts"])
    counting.state_changelog_topics[0].topic_configs = [KeyValue(key="cleanup.policy", value="compact")]
    return topology(subtopology("0", "lines", writes=[f"{name}-words"]), counting)


def heartbeat(client: RawClient, group: str, epoch: int = 0) -> StreamsGroupHeartbeatResponse:
    request = StreamsGroupHeartbeatRequest(group_id=group, member_id="m", member_epoch=epoch)
    if epoch == 0:
        request.topology = word_count(group)
        request.process_id, request.rebalance_timeout_ms = "p", 60_000
        request.active_tasks, request.standby_tasks, request.warmup_tasks = [], [], []
    return send_when_loaded(client, request)


def test_missing_internal_topics_are_created_with_their_settings(broker: BrokerProcess) -> None:
    with RawClient(broker.bootstrap) as client:
        joined = heartbeat(client, "application")
        ready = heartbeat(client, "application", joined.member_epoch)
        resource = DescribeConfigsResource(
            resource_type=2, resource_name="application-counts", configuration_keys=["cleanup.policy"]
        )
        [described] = client.call(DescribeConfigsRequest(resources=[resource]), version=4).results

    assert [each.status_code for each in joined.status or ()] == [StatusCode.MISSING_INTERNAL_TOPICS]
    assert {each.subtopology_id: each.partitions for each in ready.active_tasks or ()} == {"0": [0, 1], "1": [0, 1]}
    assert [config.value for config in described.configs] == ["compact"]


def test_groups_command_shows_what_the_members_read(broker: BrokerProcess, capfd: pytest.CaptureFixture[str]) -> None:
    with RawClient(broker.bootstrap) as client:
        heartbeat(client, "shown", heartbeat(client, "shown").member_epoch)
        capfd.readouterr()

        assert run(["groups", "describe", "shown", "--json", "--bootstrap-server", broker.bootstrap]) == 0

    [group] = json.loads(capfd.readouterr().out)
    assert (group["state"], group["protocol_type"], group["assignor"]) == ("Stable", "streams", "sticky")
    assert sorted(group["members"][0]["partitions"]) == ["lines-0", "lines-1", "shown-words-0", "shown-words-1"]


def test_status_says_which_permission_is_missing_for_internal_topics(broker: BrokerProcess) -> None:
    server = ("--bootstrap-server", broker.bootstrap)
    limited = ("--allow", "User:*", "--operation", "describe", "--topic", "limited", "--pattern", "prefixed")
    assert run(["acls", "create", *limited, *server]) == 0
    # The permission for the cluster would be enough.
    assert run(["acls", "create", "--deny", "User:*", "--operation", "create", "--cluster", "--yes", *server]) == 0
    with RawClient(broker.bootstrap) as client:
        joined = heartbeat(client, "limited")

    assert joined.error_code == ErrorCode.NONE
    assert joined.status is not None
    [status] = joined.status
    assert status.status_detail.endswith("User:ANONYMOUS has no CREATE permission for limited-counts, limited-words")
