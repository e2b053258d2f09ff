"""Nodes that log in to each other, and must do so again before the login expires (connections.max.reauth.ms)."""

from __future__ import annotations

import logging
from random import Random

from millstream.broker.config.listener_security import REAUTH_MS_MIN
from simulation.clients import ClientContext, IdempotentProducer
from simulation.history import History
from simulation.internal_errors import InternalErrors
from simulation.test_cluster_scenarios import TOPIC, cluster_with_topic, create_topic, leader_of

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


def test_nodes_keep_their_connections_when_their_logins_expire() -> None:
    cluster = cluster_with_topic(SETTINGS)
    world, leader = cluster.world, leader_of(cluster)
    for node_id in cluster.brokers:  # the connection for forwarded requests opens with the first one
        create_topic(cluster, f"forwarded-{node_id}", at=node_id)
    context = ClientContext(cluster.bootstrap, History(lambda: world.now_s), Random(1))
    producer = IdempotentProducer("p", context, [(TOPIC, 0)], pause_s=0.2)
    work = world.machine("producer").start_process().spawn(producer.run())
    world.run_for(1)

    warnings = list[str]()
    with InternalErrors(world, level=logging.WARNING) as log:
        log.echo = warnings.append
        ports_before = world.network.next_port()
        world.run_for(20)
        new_connections = world.network.next_port() - ports_before - 1
    producer.stop()
    world.run_until(work.done, within_s=10)
    world.poll_until(cluster.is_quiet, within_s=10, what="the replicas agree")

    assert warnings == []
    assert new_connections == 0
    assert all(broker.records(TOPIC, 0) == leader.records(TOPIC, 0) for broker in cluster.brokers.values())
    world.close()
