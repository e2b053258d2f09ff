"""Nodes that log in to each other, and must do so again before the login expires (connections.max.reauth.ms)."""

from __future__ import annotations

import asyncio
import logging

import pytest
from support.log import batch
from support.processes.raw_client import produce_request

from millstream.broker.config.listener_security import REAUTH_MS_MIN
from millstream.protocol.errors import ErrorCode
from simulation.clients import Connection
from simulation.invariants.internal_errors import InternalErrors
from simulation.replication.test_cluster_scenarios import TOPIC, cluster_with_topic, create_topic, leader_of

LOGINS = "org.apache.kafka.common.security.plain.PlainLoginModule required username=node password=s user_node=s;"
SETTINGS = {
    "listener.security.protocol.map": ("PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT"),
    "inter.broker.listener.name": "SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    "sasl.mechanism.controller.protocol": "PLAIN",
    "listener.name.sasl_plaintext.plain.sasl.jaas.config": LOGINS,
    "listener.name.controller.plain.sasl.jaas.config": LOGINS,
    "connections.max.reauth.ms": str(REAUTH_MS_MIN),
}


async def produce_steadily(leader) -> set[int]:
    """Write for 22 s over one connection, because the test counts all new ones. Returns the error codes."""
    connection, codes = await Connection.open(leader, "producer", 0), set()
    for _ in range(110):
        response = await connection.call(produce_request(TOPIC, batch(b"x"), acks=-1), version=8, within_s=5)
        codes.add(response.responses[0].partition_responses[0].error_code)
        await asyncio.sleep(0.2)
    return codes


@pytest.mark.exhaustive
def test_nodes_keep_their_connections_when_their_logins_expire() -> None:
    cluster = cluster_with_topic(SETTINGS)
    world, leader = cluster.world, leader_of(cluster)
    for node_id in cluster.brokers:  # the connection for forwarded requests opens with the first one
        create_topic(cluster, f"forwarded-{node_id}", at=node_id)
    work = world.machine("producer").start_process().spawn(produce_steadily(cluster.bootstrap[leader.node_id - 1]))
    world.run_for(1)

    warnings = list[str]()
    with InternalErrors(world, level=logging.WARNING) as log:
        log.echo = warnings.append
        ports_before = world.network.next_port()
        world.run_for(20)
        new_connections = world.network.next_port() - ports_before - 1
    world.run_until(work.done, within_s=10)
    world.poll_until(cluster.is_quiet, within_s=10, what="the replicas agree")

    assert work.result() == {ErrorCode.NONE}
    assert warnings == []
    assert new_connections == 0
    assert all(broker.records(TOPIC, 0) == leader.records(TOPIC, 0) for broker in cluster.brokers.values())
    world.close()
