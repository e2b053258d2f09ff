"""The crash scenario of the logs, with a disk that fails in the background and checkpoints that are cancelled."""

from __future__ import annotations

import errno
from itertools import islice

from support.log.scenario import LogScenario, _run


class LostWritesScenario(LogScenario):
    mishaps = 0

    def work(self) -> None:
        super().work()
        rng = self.rng
        if rng.random() > 0.1 or not self.logs.logs:
            return
        self.mishaps += 1
        log, choice = rng.choice(list(self.logs.logs.values())), rng.random()
        if choice < 0.4:
            for name in self.disk.list(log.directory):
                if rng.random() < 0.6:
                    self.disk.fail_write_back(f"{log.directory}/{name}")
        elif choice < 0.6:
            self.faulty = True
            self.disk.fail("close", errno.EIO, path_part=log.directory)
        else:
            list(islice(self.logs.begin_checkpoint_steps(self.journal.next_sequence), rng.randrange(1, 6)))


def run_lost_writes_seed(seed: int, *, lives: int = 4, operations_max: int = 300) -> int:
    """Run one scenario. Returns the number of lost writes and cancelled checkpoints."""
    return _run(LostWritesScenario(seed, writes_once=seed % 3 == 1), lives, operations_max).mishaps
