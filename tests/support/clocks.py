"""A machine whose clocks a test controls."""


class ManualMachine:
    """Implements `MachineClock`. The wall clock shows `origin` plus the monotonic time: change `origin` to set it."""

    def __init__(self, origin, monotonic_ms):
        self.origin = origin
        self.monotonic_ms = monotonic_ms

    def now_ms(self):
        return self.origin + self.monotonic_ms()

    def now_ns(self):
        return self.now_ms() * 1_000_000
