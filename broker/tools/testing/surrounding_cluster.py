"""The cluster of `millstream cluster run`, as the tests inside that command see it.

Its nodes are restarted to apply `millstream_settings`, and again to remove them. `--set` overrides these settings. A
node that is down gets them when a test starts it, and a paused node keeps its own. While half of the nodes or more are
down, none is restarted.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Self

from millstream.broker.client.control_socket import send_command
from millstream.broker.client.errors import ClientError
from millstream.broker.tools.testing.arguments import setting_texts
from millstream.broker.tools.testing.cluster import Cluster
from millstream.broker.tools.testing.cluster_client import WAIT_TIMEOUT_S
from millstream.broker.tools.testing.host_process import ClusterError


class SurroundingCluster(Cluster):
    """A `Cluster` whose nodes belong to `millstream cluster run`. `close` leaves them running."""

    def __init__(self, directory: str) -> None:
        found = _ask_cluster(Path(directory), command="describe")
        super().__init__(len(found["nodes"]), directory=directory)
        self._note_addresses(found)
        self._first_bootstrap = found["first_bootstrap"]
        # The set-up file that the tests have applied, and the number of pytest's workers that share the cluster.
        self.setup_file: str | None = None
        self.worker_count = 1

    @classmethod
    def at(cls, bootstrap: str, directory: str | None) -> Self | None:
        """The cluster in `directory`, if it runs for tests and has this address."""
        with suppress(ClusterError):
            if directory and bootstrap in ((cluster := cls(directory)).bootstrap, cluster._first_bootstrap):
                return cluster
        return None

    @contextmanager
    def configured(self, settings: Mapping[str, object], warn: Callable[[str], None]) -> Iterator[None]:
        """Give the nodes these settings until the block ends. Stopped and paused nodes stay as they are."""
        texts = setting_texts(settings)
        found = _ask_cluster(self.directory, command="configure", settings=texts, pid=os.getpid())
        self._note_addresses(found)
        if overruled := found["overruled"]:
            warn(f"`millstream cluster run` overrules {', '.join(overruled)} of millstream_settings")
        for node in found["outdated"]:
            reason = "no majority of the nodes runs" if node in found["serving"] else "it is paused"
            warn(f"node {node} gets millstream_settings only at its next start, because {reason}")
        try:
            yield
        finally:
            _ask_cluster(self.directory, command="release", pid=os.getpid())

    def reset(self, *, keep_topics: bool = False, timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Like `Cluster.reset`. Raises ClusterError if other processes of pytest use the cluster."""
        if self.worker_count > 1:
            raise ClusterError(
                f"the cluster at {self.bootstrap} is not reset, because {self.worker_count} workers share it: run "
                "pytest without `millstream cluster run`, so that each worker gets a node of its own"
            )
        with self._lock:
            self._disconnect()
            options = {"keep_topics": bool(keep_topics), "setup_file": self.setup_file, "timeout_s": timeout_s}
            _ask_cluster(self.directory, command="reset", pid=os.getpid(), **options)

    @property
    def _is_open(self) -> bool:
        return True

    def _running_nodes(self) -> set[int]:
        # Other processes end nodes too, with commands such as `millstream cluster kill 2`.
        return set(_ask_cluster(self.directory, command="describe")["serving"])

    def _send(self, command: str, nodes: list[int]) -> None:
        _ask_cluster(self.directory, command=command, nodes=nodes)


def _ask_cluster(directory: Path, **request: object) -> dict[str, Any]:
    try:
        answer: dict[str, Any] = json.loads(send_command(directory, json.dumps(request)))
    except (ClientError, OSError, json.JSONDecodeError) as error:
        raise ClusterError(f"`millstream cluster run` has not answered: {error}") from None
    if "error" in answer:
        raise ClusterError(answer["error"])
    return answer
