"""Seeds that also draw their conditions: `flush`, `min.insync.replicas`, free space, and delays between the nodes.

    VariedScenario(7, start_clients=start_users).run()   # raises AssertionError with the command that repeats the seed
    FailoverScenario(7).run()                            # careless clients, and only faults that move leaders

They check `invariants_of_healing` in addition to all invariants of a plain `Scenario`.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode
from millstream.wal.limits import PROFILES
from simulation.clients import ClientStuck
from simulation.faults.random_faults import KINDS
from simulation.invariants import healing as invariants
from simulation.invariants.checker import rule_of
from simulation.invariants.watchers import InvariantViolation
from simulation.machines.cluster import CLIENT_PORT, CONTROLLER_PORT
from simulation.machines.world import SimulationStuck
from simulation.scenarios.scenario import FAULTS_MAX, Clients, Scenario
from simulation.workloads.careless import start_busy_clients, start_quiet_clients

KIB = 1024
FLUSHES = ("commit", "commit", "interval", "os", "os")
# Here, no second safeguard hides the mistake of an election.
WEAKEST = {"flush": "os", "min.insync.replicas": "1"}
# The WAL is as small as the rest, or it would never be trimmed, and would restore every damaged segment.
JOURNAL_SEGMENT_BYTES = (64 * KIB, 256 * KIB)
BROKER_DELAYS_S = (0.0, 0.005, 0.02)
# Only `flush=commit` promises to survive them. `operator_scenario` and `blackout_scenario` have them in other modes.
POWER_FAILURES = ("power_loss", "blackout")
KILLS = ("kill_with_uncommitted_records", "kill_all")
FAILOVERS = (
    *KILLS,
    *["kill_with_uncommitted_records"] * 4,
    "kill",
    "crash_in_disk_operation",
    "stop",
    "pause",
    "isolate",
)
FAILOVER_INTERVAL_S = (1.0, 6.0)
# A check that may fail for a while is repeated at this interval, until it passes or the time is over.
SETTLING_INTERVAL_S = 2.0
SETTLED_WITHIN_S = 30.0


class VariedScenario(Scenario):
    """Each node draws one of `free_bytes`."""

    free_bytes: tuple[int | None, ...] = (None, None, None, 1024 * KIB)

    def __init__(self, seed: int, *, kinds: tuple[str, ...] = KINDS + KILLS, **options) -> None:
        super().__init__(seed, kinds=kinds, **options)
        self.soak_switch = self.soak_switch.removesuffix(" --plain")
        if self.settings["flush"] != "commit":
            self.faults.kinds = tuple(kind for kind in kinds if kind not in POWER_FAILURES)
            for node in self.cluster.nodes.values():
                node.power_loss_share = 0.0

    def _settings(self) -> dict[str, str]:
        flush = self.rng.choice(FLUSHES)
        return {
            **super()._settings(),
            "flush": flush,
            **({"log.flush.interval.ms": self.rng.choice(("200", "5000"))} if flush == "interval" else {}),
            "min.insync.replicas": self.rng.choice(("1", "1", "2", "2", "3")),
            "journal.profile": "low",
        }

    def _run(self) -> None:
        usual, segment_bytes = PROFILES["low"], self.rng.choice(JOURNAL_SEGMENT_BYTES)
        PROFILES["low"] = replace(usual, segment_bytes=segment_bytes, busy_spares_max=0)
        self.world.closing.append(lambda: PROFILES.update(low=usual))
        self._delay_links()
        super()._run()

    def _delay_links(self) -> None:
        timeout_s = int(self.settings["controller.quorum.election.timeout.ms"]) / 1000
        names = [each.machine.name for each in self.cluster.nodes.values()]
        late_s = {name: share * timeout_s for name, share in zip(names, self._controller_delays(), strict=True)}
        broker_delay_s = self.rng.choice(BROKER_DELAYS_S)
        for source, target in self.cluster.links:
            self.world.network.delays_s[source, target, CONTROLLER_PORT] = late_s[target]
            self.world.network.delays_s[source, target, CLIENT_PORT] = broker_delay_s
        self.faults.record(f"delays in seconds: {broker_delay_s} between brokers, and from controllers {late_s}")

    def _controller_delays(self) -> list[float]:
        """For the messages that each node receives on the controllers' port, as a share of the election timeout."""
        return [self.rng.choice((0.0, 0.0, 0.03, 0.15)) for _ in self.cluster.nodes]

    def _disturb(self) -> None:
        self._limit_space()
        super()._disturb()

    def _limit_space(self) -> None:
        for broker in self.cluster.brokers.values():
            if (free_bytes := self.rng.choice(self.free_bytes)) is not None:
                broker.machine.capacity_bytes = broker.machine.disk.names.used_bytes() + free_bytes
                self.faults.record(f"{broker} has {free_bytes // KIB} KiB of free space")

    # --- checks ---

    def _recover(self, clients: Clients) -> None:
        self._check_clients()
        try:
            super()._recover(clients)
        except (SimulationStuck, ClientStuck):
            # A violated invariant says more than the timeout.
            self._check_records()
            require(invariants.consumers_reach_the_end, self.history)
            clients.stop()
            self._eventually(self._check_leader_epochs)
            raise

    def _check_end(self) -> None:
        self._check_clients()
        require(invariants.consumers_reach_the_end, self.history)
        self._eventually(self._check_leader_epochs)
        self._check_records()
        super()._check_end()

    def _check_clients(self) -> None:
        # The producers of a mirrored topic begin before it is taken over.
        provoked = () if self.world.mirror_source is None else (ErrorCode.POLICY_VIOLATION,)
        require(invariants.a_correct_client_gets_no_fatal_error, self.history, provoked)
        require(invariants.a_correct_client_skips_no_record, self.history)

    def _check_records(self) -> None:
        if any(node.machine.boot for node in self.cluster.nodes.values()):
            return  # the power has failed, which `invariants_of_records` covers
        of_leaders = {
            partition: {record.value for record in broker.records(*partition)}
            for partition in sorted({send.partition for send in self.history.sends})
            for broker in self.cluster.running
            if broker.leads(*partition) and "cleanup.policy" not in broker.image.topic_configs(partition[0])
        }
        require(invariants.kills_alone_lose_no_acknowledged_record, self.history, of_leaders)

    def _check_leader_epochs(self) -> None:
        earlier = self._leader_epochs()
        self.world.run_for(SETTLING_INTERVAL_S)
        require(invariants.leader_epochs_stop_rising, earlier, self._leader_epochs())

    def _leader_epochs(self) -> dict[TopicPartition, int]:
        topics = self.cluster.newest_image.topics_by_name
        return {(name, each.partition): each.leader_epoch for name in topics for each in topics[name].partitions}

    def _eventually(self, check: Callable[[], None]) -> None:
        end_s = self.world.now_s + SETTLED_WITHIN_S
        while self.world.now_s < end_s:
            try:
                return check()
            except HealingViolation:
                self.world.run_for(SETTLING_INTERVAL_S)
        return check()


class FailoverScenario(VariedScenario):
    """Even seeds have quiet partitions, and odd seeds have transactions."""

    def __init__(self, seed: int, *, faults_max: int = FAULTS_MAX, **options) -> None:
        start = start_busy_clients if seed % 2 else start_quiet_clients
        super().__init__(seed, start_clients=start, faults_max=faults_max, kinds=FAILOVERS, **options)
        self.soak_switch = f" --failovers --faults {faults_max}"

    def _settings(self) -> dict[str, str]:
        return super()._settings() | self.rng.choice(({}, WEAKEST))

    def _controller_delays(self) -> list[float]:
        """One node learns of each election long after the others."""
        return self.rng.sample((0.0, 0.02, 0.25), 3)

    def _disturb(self) -> None:
        """The faults are so far apart that a node usually returns to a working cluster."""
        self._limit_space()
        for _ in range(self.faults_count):
            self.world.run_for(self.rng.uniform(*FAILOVER_INTERVAL_S))
            self._check_clients()
            self.faults.start_random_fault()
        self.world.run_for(self.rng.uniform(*FAILOVER_INTERVAL_S))
        self.faults.heal()


class HealingViolation(InvariantViolation):
    """Unlike the violation that a watcher reports, it may end by itself."""


def require(invariant: Callable[..., str | None], *observed: object) -> None:
    if why := invariant(*observed):
        raise HealingViolation(f"{rule_of(invariant)}: {why}")
