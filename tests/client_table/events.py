"""The columns of the table. The programs must catch up after each event, and also wherever an event says so."""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from support.faults.wire import Wire
from support.waiting import wait_until

from client_table.cluster import GROUP_STATE, TableCluster
from client_table.load import Load
from millstream.broker.client.configs import Alterations, alter_configs
from millstream.broker.client.topics import create_topic, delete_topic
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.messages.controller import UnregisterBrokerRequest, UnregisterBrokerResponse
from millstream.protocol.records import Record, build_batch

# How long an event stays in each of its states, so that the programs meet it. No result waits for this time.
STATE_S = 1.0
ONE_RECORD = build_batch([Record(0, 0, None, b"value")])


@dataclass(frozen=True)
class Event:
    """`coordinator` is the node that coordinates all groups at the start.

    A planned event loses nothing with acks=1, and repeats nothing without idempotence."""

    run: Callable[[TableCluster, Load], None]
    is_planned: bool
    coordinator: int = 1

    @property
    def name(self) -> str:
        return self.run.__name__.replace("_", "-")


def rolling_restart(cluster: TableCluster, load: Load) -> None:
    for node_id, node in cluster.nodes.items():
        node.stop()
        if node_id == 1:
            load.start_late_programs()
        time.sleep(STATE_S)
        cluster.start_stopped_nodes()
        cluster.restore_leaders()
        time.sleep(STATE_S)


def killed_leader(cluster: TableCluster, load: Load) -> None:
    _kill(cluster, load, 1)


def killed_coordinator(cluster: TableCluster, load: Load) -> None:
    _kill(cluster, load, 3)


def paused_node(cluster: TableCluster, load: Load) -> None:
    with cluster.paused(1):
        load.start_late_programs()
        cluster.wait_until_replaced(1)
        time.sleep(STATE_S)


def cut_off_node(cluster: TableCluster, load: Load) -> None:
    """Clients still reach the node."""
    with cluster.links.cut(1, 2, 3):
        cluster.wait_until_replaced(1)
        load.start_late_programs()
        load.catch_up()
    cluster.restore_leaders()


def lagging_follower(cluster: TableCluster, load: Load) -> None:
    """A restarted node reaches the controller, but gets no records, so it stays outside the ISR."""
    cluster.nodes[1].stop()
    cluster.wait_until_replaced(1)
    with cluster.links.holding(lambda flow: flow.sender == 1 and flow.port in cluster.internal_ports.values()):
        cluster.start_stopped_nodes()
        load.start_late_programs()
        load.catch_up()
    cluster.restore_leaders()


def failed_replica(cluster: TableCluster, load: Load) -> None:
    """Another program removes the files of leaders and followers. Millstream copies them again, and Kafka exits."""
    node, busy = cluster.nodes[1], load.topics["busy"]
    with cluster.operator() as operator:
        # Without such a partition, Millstream would exit, too.
        create_topic(operator, "unreplicated", assignment=[[1]])
        with Wire(node.bootstrap) as wire:
            wait_until(lambda: not wire.produce("unreplicated", ONE_RECORD).error_code)
        for topic, index in load.partitions():
            (node.data_directory / f"{topic}-{index}").rename(node.directory / f"{topic}-{index}")
            shutil.rmtree(node.directory / f"{topic}-{index}")
        # Kafka notices the loss only when it begins a segment.
        alter_configs(operator, ResourceType.TOPIC, busy, Alterations({"segment.ms": "1000"}), validate_only=False)
        wait_until(lambda: cluster.partitions()[busy, 0].leader_id != 1, "another leader")
        load.start_late_programs()
        load.catch_up()
        if not node.is_running:
            node.restart()
        cluster.restore_leaders()
        delete_topic(operator, "unreplicated")


def reassignment(cluster: TableCluster, load: Load) -> None:
    """Node 1 loses its replicas, and gets new ones."""
    partitions = [*load.partitions(), *GROUP_STATE]
    load.start_late_programs()
    cluster.move(dict.fromkeys(partitions, (2, 3)))
    load.catch_up()
    cluster.move(dict.fromkeys(partitions, (3, 1)))


def added_partitions(cluster: TableCluster, load: Load) -> None:
    load.add_partition()
    load.start_late_programs()


def removed_node(cluster: TableCluster, load: Load) -> None:
    cluster.move(dict.fromkeys([*load.partitions(), *GROUP_STATE], (2, 3)))
    cluster.nodes[1].stop()
    load.start_late_programs()
    with cluster.operator() as operator:
        request = UnregisterBrokerRequest(broker_id=1)
        wait_until(lambda: not operator.send_to_any(request, UnregisterBrokerResponse).error_code, "the removal")


def restart_of_all(cluster: TableCluster, load: Load) -> None:
    cluster.stop()
    time.sleep(STATE_S)
    with ThreadPoolExecutor(1) as pool:
        starting = pool.submit(cluster.start_stopped_nodes)
        wait_until(lambda: cluster.requests.open_ports, "the first node that listens")
        load.start_late_programs()
        starting.result()


def _kill(cluster: TableCluster, load: Load, node_id: int) -> None:
    with cluster.links.refusing(node_id):
        cluster.kill_node(node_id)
        load.start_late_programs()
        cluster.wait_until_replaced(node_id)
        load.catch_up()
    cluster.start_stopped_nodes()


EVENTS = {
    event.name: event
    for event in (
        Event(rolling_restart, is_planned=True),
        Event(killed_leader, is_planned=False, coordinator=3),
        Event(killed_coordinator, is_planned=False, coordinator=3),
        Event(paused_node, is_planned=False),
        Event(cut_off_node, is_planned=False),
        Event(lagging_follower, is_planned=True, coordinator=3),
        Event(failed_replica, is_planned=False),
        Event(reassignment, is_planned=True),
        Event(added_partitions, is_planned=True),
        Event(removed_node, is_planned=True),
        Event(restart_of_all, is_planned=False),
    )
}
