"""The supervisor's record of one node of `serve --processes N`: its process, its state, and its next restart."""

from __future__ import annotations

import logging
import signal

from millstream.broker.tools.processes import Started
from millstream.broker.tools.processes.child import Child
from millstream.broker.tools.processes.plan import ProcessPlan

logger = logging.getLogger(__name__)

# Bounds of the pause before a failed process is restarted. The first restart has no pause.
PAUSE_S_MIN, PAUSE_S_MAX = 0.5, 30.0
# If a process fails after it has served for this long, its restart pause and its count of failed starts are reset.
STABLE_S = 60.0


class Member:
    """A node of the service. `start_at_s` is None while it runs, and if it must not start again."""

    def __init__(self, plan: ProcessPlan) -> None:
        self.plan = plan
        self.child: Child | None = None
        self.start_at_s: float | None = 0.0
        self.has_settings = False
        # Whether the node has found its data directory usable, and whether it waits for permission to write to it.
        self.is_checked = self.waits_for_checks = False
        # Whether the controller has registered the node, and whether the node waits for permission to serve clients.
        self.has_joined = self.waits_for_others = False
        # The node's addresses. None while the node does not serve clients.
        self.started: Started | None = None
        self.served_from_s = self.heard_s = 0.0
        self.kill_at_s: float | None = None
        self.pause_s = 0.0
        self.refusals = 0
        self._is_asked_to_stop = False

    def __str__(self) -> str:
        return str(self.plan)

    def stop(self) -> None:
        """Shut the node down cleanly (SIGTERM), without a restart. A second call has no effect."""
        self.start_at_s = None
        if self.child is not None and not self._is_asked_to_stop:
            self._is_asked_to_stop = True
            self.child.send(signal.SIGTERM)

    def load(self, module: str, now_s: float) -> Child | None:
        """Start the process, which then waits for its settings.

        Returns None and schedules a retry if that fails, for example without memory or while the program is being
        replaced."""
        self.start_at_s = None
        self.has_settings = self.has_joined = self.waits_for_others = self._is_asked_to_stop = False
        self.is_checked = self.waits_for_checks = False
        try:
            self.child = Child(module, str(self))
        except OSError as error:
            logger.error("%s could not be started, and is tried again: %s", self, error)
            self.failed(now_s)
        return self.child

    def failed(self, now_s: float) -> None:
        """Schedule a restart of the process, after a pause that grows with each failure."""
        if self.started is not None and now_s - self.served_from_s > STABLE_S:
            self.pause_s = 0.0
            self.refusals = 0
        self.start_at_s = now_s + self.pause_s
        self.pause_s = min(max(2 * self.pause_s, PAUSE_S_MIN), PAUSE_S_MAX)
