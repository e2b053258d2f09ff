"""Decides when the leader of the metadata log hands over, because its disk is far slower than those of the voters.

All voters store the same entries, so the leader compares how long it takes for one with how long a majority takes. If
all disks are slow or hang, there is no difference, and it stays. Time is counted in ticks, which a pause does not add.
"""

from __future__ import annotations

# The leader is slow with an entry if it takes this many times as long as the majority.
SLOWER_FACTOR = 5
# A handover refuses proposals for up to an election timeout. If it fails, the next one waits for this many of them.
RETRY_TIMEOUTS = 5


class SlowLeader:
    """Times one entry after the other. One object serves one term of a leader."""

    def __init__(self, election_ticks: int) -> None:
        self._election_ticks = election_ticks
        # The entry that is being timed, its age, and the age at which it was committed.
        self._index = 0
        self._ticks = 0
        self._majority_ticks = 0
        # The time of the entries before it, as far as the leader was slow with each of them.
        self._earlier_ticks = 0

    def tick(self, last_index: int, stable_index: int, committed: int) -> bool:
        """Returns True if the leader has been slow for an election timeout, and should hand over now."""
        if stable_index >= self._index:
            if last_index == self._index:
                return False
            self._earlier_ticks = self._earlier_ticks + self._ticks if self._is_slow else 0
            self._index, self._ticks, self._majority_ticks = last_index, 0, 1
            return False
        self._ticks += 1
        if committed < self._index:
            self._majority_ticks = self._ticks + 1
        if not self._is_slow or self._earlier_ticks + self._ticks < self._election_ticks:
            return False
        self._earlier_ticks = -self._ticks - RETRY_TIMEOUTS * self._election_ticks
        return True

    @property
    def _is_slow(self) -> bool:
        return self._ticks >= SLOWER_FACTOR * self._majority_ticks
