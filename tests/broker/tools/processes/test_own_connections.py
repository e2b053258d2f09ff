"""The processes of a single machine get listeners of their own if the configured ones would refuse them."""

from __future__ import annotations

import pytest
from simulation.machines.cluster import SimulatedCluster
from simulation.machines.filesystem import SimulatedFilesystem
from simulation.machines.world import World

from millstream.broker.config import BrokerConfig
from millstream.broker.tools.processes.own_connections import needs_own_connections
from millstream.broker.tools.processes.plan import plan_processes

MODULES = "org.apache.kafka.common.security"
PLAIN_JAAS = "listener.name.sasl_plaintext.plain.sasl.jaas.config"
PLAIN = f"{MODULES}.plain.PlainLoginModule required user_node=secret"
ALONE = {
    "processes": "2",
    "log.dirs": "data",
    "listeners": "SASL_PLAINTEXT://:9092,CONTROLLER://:8093",
    "controller.listener.names": "CONTROLLER",
    "controller.quorum.voters": "1@kafka:8093",
    "sasl.enabled.mechanisms": "PLAIN",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    PLAIN_JAAS: f"{PLAIN} username=node password=secret;",
}
ANONYMOUS = {"super.users": "User:ANONYMOUS"}
ACLS = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
OAUTH = {
    "sasl.enabled.mechanisms": "OAUTHBEARER",
    "sasl.mechanism.inter.broker.protocol": "OAUTHBEARER",
    "sasl.oauthbearer.jwks.endpoint.url": "file:/keys.json",
    "sasl.oauthbearer.expected.issuer": "us",
}


@pytest.mark.parametrize(
    "changes",
    [
        {},
        {"controller.quorum.voters": "", "controller.quorum.bootstrap.servers": "localhost:8093"},
        ANONYMOUS | {PLAIN_JAAS: f"{PLAIN};"},
        ANONYMOUS | {PLAIN_JAAS: f"{PLAIN} username=unknown password=secret;"},
        ANONYMOUS | {"sasl.enabled.mechanisms": "SCRAM-SHA-512"},
        ANONYMOUS | OAUTH,
        ANONYMOUS
        | {"listener.security.protocol.map": "SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT"}
        | {"listener.name.controller.plain.sasl.jaas.config": f"{PLAIN};"},
        ACLS,
        ACLS | ANONYMOUS,
        ACLS | {"super.users": "User:node"},
    ],
)
def test_processes_get_their_own_login_when_the_listeners_admit_no_node(changes: dict[str, str]) -> None:
    config = BrokerConfig.from_properties(ALONE | changes)
    assert needs_own_connections(config, SimulatedFilesystem(1))

    plans = plan_processes(config, 2, controller_port=40_000, own_connections=True)

    first, second = (BrokerConfig.from_properties(plan.settings) for plan in plans)
    assert [each.port for each in first.controller_listeners] == [40_000, 8093]
    assert [str(each) for each in second.controller_quorum_bootstrap_servers] == ["127.0.0.1:40000"]
    assert second.security_of(second.controller_listener_names[0]).uses_sasl
    assert second.security_of(second.inter_broker_listener_name).uses_sasl
    assert not any("PROCESSES" in warning for warning in first.warnings)


@pytest.mark.parametrize(
    "changes",
    [
        ANONYMOUS,
        {"listeners": "SASL_PLAINTEXT://:9092,CONTROLLER://127.0.0.1:8093"},
        {"listeners": "PLAINTEXT://:9092,CONTROLLER://:8093"},
        ACLS | {"super.users": "User:node;User:ANONYMOUS"},
        ACLS | {"allow.everyone.if.no.acl.found": "true"},
        {"controller.quorum.voters": "1@kafka:8093,2@other:8093"},
    ],
)
def test_processes_use_the_configured_listeners_when_other_machines_can_or_must_join(changes: dict[str, str]) -> None:
    assert not needs_own_connections(BrokerConfig.from_properties(ALONE | changes), SimulatedFilesystem(1))


@pytest.mark.parametrize("nodes", [1, 2])
def test_machines_that_have_joined_are_never_cut_off(nodes: int) -> None:
    cluster = SimulatedCluster(World(seed=1), nodes=nodes, voting_brokers=[1])
    cluster.start()
    cluster.world.run_until(cluster.is_ready, within_s=10)
    cluster.brokers[1].kill()

    needs = needs_own_connections(BrokerConfig.from_properties(ALONE), cluster.brokers[1].machine.disk)

    assert needs == (nodes == 1)
    cluster.world.close()
