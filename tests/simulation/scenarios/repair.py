"""Seeds in which replicas fail and batches become corrupt, often on disks with little space.

    RepairScenario(7).run()        # raises AssertionError with the command that repeats the seed

The nodes are then left alone for longer than they wait before a repair. Only afterwards does an operator add space,
restore corrupt batches, and restart the nodes that ask for it. No fault destroys the last intact copy of a record.
"""

from __future__ import annotations

import errno
from contextlib import suppress

from millstream.broker.health.findings import Finding, Kind
from millstream.protocol import TopicPartition
from simulation.faults.stored_files import take
from simulation.invariants import healing as invariants
from simulation.invariants.replica_files import StoredBatch, leftovers, stored_batches
from simulation.invariants.run_result import name_of
from simulation.machines.broker import DATA_DIRECTORY, SimulatedBroker
from simulation.machines.world import SimulationStuck
from simulation.scenarios.scenario import HEALED_WITHIN_S, READY_WITHIN_S
from simulation.scenarios.varied import KIB, VariedScenario, require
from simulation.workloads.careless import start_repair_clients
from simulation.workloads.workload import TOPIC

FAILURES = ("directory", "partition.metadata", "segment", "write")
FAILURES_WHILE_DOWN = ("directory", "partition.metadata", "segment", "segment", "segment")
OTHER_FAULTS = ("kill", "stop", "pause", "reset", "slow_disk", "slow_network", "controller_away")
# The probabilities that a failure happens while the node is down, and that the other replicas have a corrupt batch.
WHILE_DOWN_SHARE = 0.4
CORRUPTION_SHARE = 0.6
# The failures of replicas count as the first fault.
FAULTS_MAX = 3
UNATTENDED_S = 36
# Other faults begin when the nodes have noticed the failures. Before, they could take the only replica with files.
NOTICED_WITHIN_S = 8


class RepairScenario(VariedScenario):
    free_bytes = (None, 64 * KIB, 200 * KIB, 400 * KIB, 600 * KIB, 2048 * KIB)

    def __init__(self, seed: int, *, faults_max: int = FAULTS_MAX, **options) -> None:
        super().__init__(
            seed,
            start_clients=start_repair_clients,
            faults_max=min(faults_max, FAULTS_MAX),
            kinds=OTHER_FAULTS,
            **options,
        )
        self.soak_switch = f" --repairs --faults {faults_max}"
        self._partitions: list[TopicPartition] = []
        self._corrupted: list[tuple[TopicPartition, StoredBatch]] = []

    def _settings(self) -> dict[str, str]:
        usual = {name: value for name, value in super()._settings().items() if not name.startswith("broker.")}
        return usual | {
            "controller.quorum.election.timeout.ms": "1000",
            "log.flush.offset.checkpoint.interval.ms": self.rng.choice(("3000", "3000", "10000")),
            "log.check.interval.ms": "10000",
            # The producers always send the same timestamp, with which no segment would roll.
            "log.message.timestamp.type": "LogAppendTime",
        }

    def _disturb(self) -> None:
        world, rng = self.world, self.rng
        world.run_for(rng.uniform(2, 7))
        world.poll_until(self.cluster.is_healed, within_s=READY_WITHIN_S, what="all replicas are in sync")
        self._limit_space()
        self._fail_replicas()
        fault_seconds = rng.sample(range(NOTICED_WITHIN_S, UNATTENDED_S), self.faults_count - 1)
        for second in range(UNATTENDED_S):
            if second in fault_seconds:
                self.faults.start_random_fault()
            world.run_for(1)
            self._check_records()
            self._check_clients()
        self._eventually(self._check_leftovers)
        self._check_records()
        self._restore_batches()
        self.faults.end_all()
        with suppress(SimulationStuck):  # restarts would interrupt the repairs that have waited for space
            world.poll_until(self.cluster.is_healed, within_s=UNATTENDED_S, what="the cluster heals by itself")
        self.faults.heal()

    # --- checks ---

    def _check_end(self) -> None:
        self.world.poll_until(
            lambda: all(
                each.kind != Kind.REPLICAS_DAMAGED for node in self.cluster.running for each in self._health(node)
            ),
            within_s=HEALED_WITHIN_S,
            what="no replica is damaged",
            every_s=1,
        )
        self._eventually(self._check_leftovers)
        super()._check_end()

    def _check_leftovers(self) -> None:
        for broker in self.cluster.running:
            if found := leftovers(broker.machine.disk):
                require(
                    invariants.health_names_all_space_that_a_repair_has_left,
                    broker.node_id,
                    found,
                    self._health(broker),
                )

    def _health(self, broker: SimulatedBroker) -> list[Finding]:
        if not broker.has_joined:
            return []
        process = broker.process
        health = process.spawn(broker.health())
        self.world.run_until(lambda: health.done() or process.is_dead, within_s=READY_WITHIN_S, what="health answers")
        return [] if process.is_dead else health.result()

    def _check_records(self) -> None:
        intact = {each: self._intact_values(each, self.cluster.brokers.values()) for each in self._partitions}
        require(invariants.a_repair_never_deletes_the_last_intact_copy, self.history, intact)

    def _intact_values(self, partition: TopicPartition, brokers) -> set[bytes | None]:
        batches = (batch for broker in brokers for batch in stored_batches(broker.machine.disk, partition))
        return {value for batch in batches for value in batch.values}

    # --- faults ---

    def _fail_replicas(self) -> None:
        """One node's replicas fail, each in its own way."""
        rng, brokers = self.rng, self.cluster.brokers
        assignments = self.cluster.newest_image.topics_by_name[TOPIC].partitions
        victim = brokers[rng.choice(rng.choice(assignments).replicas)]
        if rng.random() < WHILE_DOWN_SHARE:
            self.faults.record(f"{victim} goes down")
            rng.choice((victim.kill, victim.ask_to_stop))()
            self.world.run_until(lambda: not victim.is_running, within_s=READY_WITHIN_S, what="the node stops")
        for assigned in assignments:
            if victim.node_id in assigned.replicas:
                self._partitions.append(partition := (TOPIC, assigned.partition))
                self._fail(victim, partition, rng.choice(FAILURES if victim.is_running else FAILURES_WHILE_DOWN))
                if rng.random() < CORRUPTION_SHARE:
                    others = [brokers[each] for each in assigned.replicas if each != victim.node_id]
                    self._corrupt(partition, rng.sample(others, rng.choice((1, len(others), len(others)))))

    def _fail(self, victim: SimulatedBroker, partition: TopicPartition, failure: str) -> None:
        disk, directory = victim.machine.disk, f"{DATA_DIRECTORY}/{name_of(partition)}"
        if failure == "write":
            self.faults.record(f"{victim} will tear a write in {directory}, and fail to remove it")
            for operation in ("write", "truncate"):
                disk.fail(operation, errno.EIO, path_part=f"{directory}/")
            return
        if failure == "segment":
            segments = [name for name in disk.list(directory) if name.endswith(".log")]
            failure = segments[-1] if victim.is_running else self.rng.choice(segments)
        path = directory if failure == "directory" else f"{directory}/{failure}"
        self.faults.record(f"{victim} loses {path}")
        take(disk, path)

    def _corrupt(self, partition: TopicPartition, brokers: list[SimulatedBroker]) -> None:
        """Change the last byte of one batch on these brokers. Another broker has that batch intact."""
        spared = self._intact_values(partition, [each for each in self.cluster.brokers.values() if each not in brokers])
        if not (values := [each for each in self.history.acknowledged_values(partition) if each in spared]):
            return
        value = self.rng.choice(values)
        for broker in brokers:
            for batch in stored_batches(broker.machine.disk, partition):
                if value in batch.values:
                    self.faults.record(f"{broker} has a corrupt batch at {batch.position} of {batch.path}")
                    broker.machine.disk.damage(batch.path, batch.position, _corrupted(batch.data))
                    self._corrupted.append((partition, batch))

    def _restore_batches(self) -> None:
        """Nodes repair only from working replicas, so the operator supplies the batches that only a failed one had."""
        for partition, intact in self._corrupted:
            for broker in self.cluster.brokers.values():
                for batch in stored_batches(broker.machine.disk, partition):
                    if batch.data == _corrupted(intact.data):
                        self.faults.record(
                            f"an operator restores the batch at {batch.position} of {batch.path} on {broker}"
                        )
                        broker.machine.disk.damage(batch.path, batch.position, intact.data)


def _corrupted(batch: bytes) -> bytes:
    return batch[:-1] + bytes([batch[-1] ^ 0x55])
