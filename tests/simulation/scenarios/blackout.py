"""Seeds in which all nodes lose power with `flush=os` or `flush=interval`, and return in any order.

    BlackoutScenario(7).run()        # raises AssertionError with the command that repeats the seed

Acknowledged records may then be lost, so the usual invariants do not apply. No operator helps.
"""

from __future__ import annotations

from contextlib import suppress
from itertools import takewhile
from random import Random

from simulation.clients import ClientContext, NonIdempotentProducer, OffsetCommitter
from simulation.invariants.replica_files import stored_batches
from simulation.invariants.run_result import name_of
from simulation.machines.broker import records_in
from simulation.machines.cluster import SimulatedCluster
from simulation.machines.world import SimulationStuck
from simulation.scenarios.scenario import HEALED_WITHIN_S, READY_WITHIN_S, Scenario
from simulation.scenarios.varied import require
from simulation.workloads.workload import GROUP, TOPIC, RunningClients

BLACKOUTS_MAX = 3
# Brokers, and nodes that are only controllers.
LAYOUTS = ((3, 0), (3, 0), (4, 0), (2, 1), (3, 1))
PAUSES_S = (0.0, 0.0, 0.3, 1.5, 4.0)
SECOND_FAILURE_SHARE = 0.3


def a_committed_record_on_any_returning_disk_is_kept(cluster, surviving) -> str | None:
    for partition, records in surviving.items():
        for broker in cluster.brokers.values():
            if broker.leads(*partition) and (lost := records.difference(broker.records(*partition))):
                return f"{broker} leads {name_of(partition)} without offset {min(each.offset for each in lost)}"
    return None


def every_partition_gets_a_leader_when_all_replicas_are_back(cluster, partitions) -> str | None:
    for partition in partitions:
        if not any(broker.leads(*partition) for broker in cluster.brokers.values()):
            return f"{name_of(partition)} has none"
    return None


class BlackoutScenario(Scenario):
    def __init__(self, seed: int, *, faults_max: int = BLACKOUTS_MAX) -> None:
        faults_max = min(faults_max, BLACKOUTS_MAX)
        super().__init__(seed, faults_max=faults_max)
        self.soak_switch = f" --blackouts --faults {faults_max}"

    def _new_cluster(self, controllers: int) -> SimulatedCluster:
        brokers, controllers = self.rng.choice(LAYOUTS)
        self.settings["offsets.topic.replication.factor"] = str(min(brokers, 3))
        return SimulatedCluster(self.world, nodes=brokers, controllers=controllers, settings=self.settings)

    def _settings(self) -> dict[str, str]:
        return {
            **super()._settings(),
            **self.rng.choice(
                ({"flush": "os"}, {"flush": "os"}, {"flush": "interval", "log.flush.interval.ms": "5000"})
            ),
            "log.flush.offset.checkpoint.interval.ms": self.rng.choice(("3000", "60000")),
            "replica.high.watermark.checkpoint.interval.ms": self.rng.choice(("1000", "5000")),
            "log.cleaner.backoff.ms": "3600000",  # compaction would remove committed offsets that the invariant expects
        }

    def _run(self) -> None:
        world, cluster = self.world, self.cluster
        cluster.start()
        world.run_until(cluster.is_ready, within_s=READY_WITHIN_S, what="the cluster starts")
        clients = self._start_writers()
        for _ in range(self.faults_count):
            world.run_for(self.rng.uniform(0.1, 5))
            surviving = self._cut_power()
            self._return()
            with suppress(SimulationStuck):  # a violated invariant says more than the timeout
                world.poll_until(self._is_back, within_s=HEALED_WITHIN_S, what="the cluster heals")
            require(a_committed_record_on_any_returning_disk_is_kept, cluster, surviving)
            require(every_partition_gets_a_leader_when_all_replicas_are_back, cluster, surviving)
        clients.stop()
        self._wait_for(clients)
        world.poll_until(cluster.is_quiet, within_s=HEALED_WITHIN_S, what="the replicas agree")
        assert not world.faults, f"no internal error: {world.faults[0]}"

    def _start_writers(self) -> RunningClients:
        cluster, partitions = self.cluster, [(TOPIC, index) for index in range(3)]
        context = ClientContext(cluster.bootstrap, self.history, Random(self.rng.getrandbits(64)))
        clients = [
            NonIdempotentProducer("p", context, partitions, pause_s=0.3),
            OffsetCommitter("committer", context, GROUP, partitions[0], pause_s=0.3),
        ]
        replicas = min(self.rng.choice((1, 2, 2, 3, 3, 4)), len(cluster.brokers))
        running = RunningClients(cluster, clients, TOPIC, partitions=len(partitions), replicas=replicas)
        running.start()
        return running

    def _cut_power(self):
        """Returns the committed records of each partition that some disk still has, up to that disk's first gap."""
        nodes, committed = list(self.cluster.nodes.values()), {}
        self.faults.kept_down.update(nodes)
        self.rng.shuffle(nodes)
        self.faults.record(f"{nodes[0]} loses power")
        nodes[0].power_loss()
        self.world.run_for(self.rng.choice(PAUSES_S))
        for node in nodes[1:]:
            for each in node.table or ():
                key = (each.topic, each.index)
                committed[key] = max(committed.get(key, []), node.records(*key)[: each.high_watermark], key=len)
            node.power_loss()
        self.faults.record("all others lose power")
        return {
            key: {each for node in nodes for each in takewhile(_on_disk(node, key).__contains__, records)}
            for key, records in committed.items()
        }

    def _return(self) -> None:
        """Start the nodes in any order. Some fail again meanwhile, which may change the controller."""
        rng, nodes = self.rng, list(self.cluster.nodes.values())
        for node in rng.sample(nodes, len(nodes)):
            self.world.run_for(rng.choice(PAUSES_S))
            if self.cluster.running_nodes and rng.random() < SECOND_FAILURE_SHARE:
                self.faults.start_fault(rng.choice(("kill", "power_loss", "stop")))
            self.faults.record(f"{node} starts")
            self.faults.kept_down.remove(node)
            node.start()

    def _is_back(self) -> bool:
        cluster = self.cluster
        return cluster.is_healed() and all(
            cluster.brokers[each.leader].leads(name, each.partition)
            for name, topic in cluster.newest_image.topics_by_name.items()
            for each in topic.partitions
        )


def _on_disk(node, partition):
    batches = stored_batches(node.machine.disk, partition)
    return {
        record for each in batches if each.values and each.path.endswith(".log") for record in records_in(each.data)
    }
