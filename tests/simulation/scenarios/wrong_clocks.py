"""Seeds in which the clock of one machine is far off, at its starts and while it runs.

Everything expires after half an hour, and a seed lasts for a minute or two. So whatever expires is a loss, which the
usual invariants report.
"""

from __future__ import annotations

import logging

from simulation.machines.clock import BEGINNING_MS
from simulation.scenarios.scenario import FAULTS_MAX, Outcome, Scenario
from simulation.workloads.transactions import start_transactional_clients
from simulation.workloads.workload import start_clients

HOUR_MS = 3_600_000
MONTH_MS = 30 * 24 * HOUR_MS
IN_1970_MS = 60_000 - BEGINNING_MS
ERRORS_MS = (0, HOUR_MS, -HOUR_MS, MONTH_MS, -MONTH_MS, 1000 * MONTH_MS, IN_1970_MS)
EXPIRING_SETTINGS = {
    "log.message.timestamp.type": "LogAppendTime",
    "log.retention.ms": str(HOUR_MS // 2),
    "log.retention.check.interval.ms": "300",
    "offsets.retention.minutes": "30",
    "offsets.retention.check.interval.ms": "300",
    "producer.id.expiration.ms": str(HOUR_MS // 2),
    "transactional.id.expiration.ms": str(HOUR_MS // 2),
    "transaction.remove.expired.transaction.cleanup.interval.ms": "300",
}
SET_EVERY_S = 1.5
# The probability that the machine loses power, and starts with the new time.
BOOT_SHARE = 0.3


class WrongClockScenario(Scenario):
    """The clock is set again and again among the other faults, and stays as it is when they heal."""

    def __init__(self, seed: int, *, faults_max: int) -> None:
        clients = start_transactional_clients if seed % 2 else start_clients
        super().__init__(seed, start_clients=clients, faults_max=faults_max, settings=EXPIRING_SETTINGS)
        # Two clocks with the same error would be the majority.
        self.faults.kinds = tuple(kind for kind in self.faults.kinds if kind != "clock_jump")
        self.soak_switch = " --clocks"
        self._wrong = self.rng.choice(list(self.cluster.brokers.values()))

    def _disturb(self) -> None:
        self._set_clock()
        super()._disturb()

    def _set_clock(self) -> None:
        if self.faults.is_healed:
            return
        broker, error_ms = self._wrong, self.rng.choice(ERRORS_MS)
        if broker.is_running and self.rng.random() < BOOT_SHARE:
            self.faults.record(f"{broker} loses power")
            broker.power_loss()
        broker.machine.clock.set_error(error_ms)
        self.faults.record(f"the wall clock of {broker} is wrong by {error_ms} ms")
        self.world.after(self.rng.expovariate(1 / SET_EVERY_S), self._set_clock)


def run_clock_seed(seed: int, *, faults_max: int = FAULTS_MAX, verbose: bool = False) -> Outcome:
    scenario = WrongClockScenario(seed, faults_max=faults_max)
    if verbose:
        scenario.internal_errors.setLevel(logging.INFO)
    return scenario.run()
