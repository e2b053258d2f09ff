"""Rows about missing nodes, networks, clocks and settings."""

from __future__ import annotations

import re

from millstream.broker.config import MIN_ISR
from millstream.broker.health.findings import Kind
from millstream.protocol.config_numbers import ConfigSource
from simulation.faults.stored_files import put
from simulation.machines.broker import SimulatedBroker
from simulation.machines.cluster import CLIENT_PORT, CONTROLLER_PORT

BROKER_DOWN = {Kind.NODE_UNAVAILABLE, Kind.PARTITIONS_UNDER_REPLICATED}
VOTER_DOWN = {Kind.CONTROLLER_BEHIND, Kind.NO_SPARE_CONTROLLER}
DAY_MS = 24 * 3600 * 1000


def add_node(site, node_id, roles):
    """Start a further node, as the manual says."""
    host, settings = f"node-{node_id}", dict(site.broker.config.layers[ConfigSource.STATIC_BROKER])
    settings["controller.quorum.bootstrap.servers"] = re.sub(r"\d+@", "", settings.pop("controller.quorum.voters"))
    listeners = {"broker": f"PLAINTEXT://{host}:{CLIENT_PORT}", "controller": f"CONTROLLER://{host}:{CONTROLLER_PORT}"}
    del settings["broker.id"]
    settings |= {"process.roles": ",".join(roles), "listeners": ",".join(map(listeners.get, roles))}
    site.nodes[node_id] = SimulatedBroker(site.world, node_id, site.world.machine(host), settings)
    site.restart(node_id)


def retire(site, node_id):
    """Run the commands of the warning about a broker that is gone."""
    [finding] = [each for each in site.findings() if (each.kind, each.node_id) == (Kind.NODE_UNAVAILABLE, node_id)]
    for command in (*re.findall(r"`(millstream .*?)`", finding.advice), finding.command):
        site.run(command)


def node_is_started(site):
    site.start()
    site.lose(3)
    finding = yield BROKER_DOWN | VOTER_DOWN
    assert re.search(r"Start it|ring the missing \w+ back", finding.advice)
    site.restart(3)


def host_gets_its_power_back(site):
    site.start()
    site.nodes[3].power_loss()
    site.until(lambda: site.broker.image.brokers[3].fenced)
    finding = yield BROKER_DOWN | VOTER_DOWN
    assert "Check its host" in finding.advice
    site.restart(3)


def broker_is_retired(site):
    site.start(nodes=4, voting_brokers=(1, 2, 3), replicas="4:1:2")
    site.lose(4)
    yield BROKER_DOWN
    retire(site, 4)


def node_with_both_roles_is_replaced(site):
    site.start()
    site.lose(3)
    finding = yield BROKER_DOWN | VOTER_DOWN
    add_node(site, 4, ["broker", "controller"])
    site.run("millstream quorum add 4")
    site.run(finding.command)
    retire(site, 3)


def separate_controller_is_replaced(site):
    site.start(nodes=1, controllers=3, replicas="1")
    site.lose(4)
    finding = yield VOTER_DOWN
    add_node(site, 5, ["controller"])
    site.run("millstream quorum add 5")
    site.run(finding.command)


def controllers_are_added(site):
    site.start(voting_brokers=[1])
    finding = yield set()
    for node_id in (4, 5):
        add_node(site, node_id, ["controller"])
        site.run(finding.command.replace("NODE", str(node_id)))


def majority_is_started(site):
    site.start(nodes=2, controllers=3, replicas="1:2")
    site.lose(3, 4)
    finding = yield {Kind.NO_CONTROLLER, Kind.ISOLATED}
    assert "a majority of the controllers runs" in finding.advice
    site.restart(3)
    site.restart(4)


def ports_of_controllers_are_opened(site):
    site.start()
    site.cluster.close_controller_ports()
    finding = yield {Kind.NO_CONTROLLER, Kind.ISOLATED}
    assert "network" in finding.advice
    site.cluster.open_controller_ports()


def port_of_a_broker_is_opened(site):
    site.start()
    site.world.network.close_port("node-1", "node-3", CLIENT_PORT)
    finding = yield set()
    assert (finding.node_id, "network" in finding.advice) == (3, True)
    site.world.network.open_port("node-1", "node-3", CLIENT_PORT)


def follower_reaches_its_leader_again(site):
    site.start(replicas="2:3:1")
    for leader in ("node-1", "node-2"):
        site.world.network.close_port("node-3", leader, CLIENT_PORT)
    finding = yield {Kind.PARTITIONS_UNDER_REPLICATED}
    assert (finding.node_id, "network" in finding.advice) == (3, True)
    for leader in ("node-1", "node-2"):
        site.world.network.open_port("node-3", leader, CLIENT_PORT)


def start_copy_of_node_3(site):
    site.start()
    settings = dict(site.nodes[3].config.layers[ConfigSource.STATIC_BROKER])
    settings["listeners"] = settings["listeners"].replace("node-3", "copy")
    settings["advertised.listeners"] = settings["listeners"]
    copy = SimulatedBroker(site.world, 3, site.world.machine("copy"), settings)
    site.stop(3)
    put(copy.machine.disk, "data", site.nodes[3].machine.disk.names.directory("data"))
    site.restart(3)
    site.until(site.cluster.is_quiet)
    copy.start()
    return copy


def copy_of_a_node_is_stopped(site):
    copy = start_copy_of_node_3(site)
    finding = yield set()
    assert "Stop one of the two" in finding.advice
    term = site.broker.quorum.term
    site.world.run_for(15)
    assert site.broker.quorum.term == term, "the copy causes no further elections"
    copy.kill()


def original_of_a_copied_node_is_stopped(site):
    copy = start_copy_of_node_3(site)
    yield set()
    site.stop(3)
    site.nodes[3] = copy


def only_replica_is_started(site):
    site.start(replicas="3")
    site.lose(3)
    finding = yield {Kind.NODE_UNAVAILABLE, *VOTER_DOWN}
    assert finding.advice == "Start node 3."
    site.restart(3)


def outdated_replica_is_elected(site):
    site.start({MIN_ISR: "1"}, nodes=4, voting_brokers=(1, 2, 3), replicas="4:3")
    site.lose(3)
    site.until(site.accepts_writes)
    site.lose(4)
    site.restart(3)
    finding = yield {Kind.NODE_UNAVAILABLE}
    site.run(finding.command)
    retire(site, 4)


def missing_replica_is_started(site):
    site.start(replicas="1:3")
    site.lose(3)
    finding = yield {Kind.NODE_UNAVAILABLE, *VOTER_DOWN}
    assert "Bring the missing nodes back" in finding.advice
    site.restart(3)


def minimum_is_lowered(site):
    site.start(nodes=4, voting_brokers=(1, 2, 3), replicas="1:4")
    site.lose(4)
    finding = yield {Kind.NODE_UNAVAILABLE}
    site.run(finding.command)
    site.until(site.accepts_writes)
    retire(site, 4)


def wrong_clock_is_corrected(site):
    site.start()
    site.nodes[2].machine.clock.jump(DAY_MS // 2)
    finding = yield set()
    assert finding.node_id == 2
    site.nodes[2].machine.clock.jump(-DAY_MS // 2)


def jump_is_corrected(site):
    site.start(nodes=1, replicas="1")
    site.broker.machine.clock.jump(30 * DAY_MS)
    finding = yield set()
    assert "Correct it" in finding.advice
    site.broker.machine.clock.jump(-30 * DAY_MS)


def files_get_one_value(site):
    site.start(own_settings={2: {"log.retention.hours": "1"}})
    finding = yield set()
    assert "Give them the same value" in finding.advice
    site.restart(2, {"log.retention.hours": None})


def setting_is_given_to_the_controllers(site):
    setting = {"delete.topic.enable": "false"}
    site.start(nodes=1, controllers=1, replicas="1", own_settings={1: setting})
    finding = yield set()
    assert "Set it on the controllers" in finding.advice
    site.restart(2, setting)
