"""The cluster of `millstream cluster run`, as the tests inside that command see it."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Self

from millstream.broker.client.errors import ClientError
from millstream.broker.tools.cli.control_socket import send_command
from millstream.broker.tools.testing.cluster import Cluster
from millstream.broker.tools.testing.cluster_client import setting_text
from millstream.broker.tools.testing.host_process import ClusterError


class SurroundingCluster(Cluster):
    """A `Cluster` whose nodes belong to `millstream cluster run`. `close` leaves them running."""

    def __init__(self, directory: str) -> None:
        found = _ask_cluster(Path(directory), command="describe")
        super().__init__(len(found["nodes"]), directory=directory)
        self.bootstrap, self.schema_registry = found["bootstrap"], found["schema_registry"]

    @classmethod
    def at(cls, bootstrap: str, directory: str | None) -> Self | None:
        """The cluster in `directory`, if it runs for tests and has this address."""
        with suppress(ClusterError):
            if directory and (cluster := cls(directory)).bootstrap == bootstrap:
                return cluster
        return None

    def configure(self, settings: Mapping[str, object]) -> list[str]:
        """Give the nodes these settings. Returns the names of those that `cluster run --set` overrules."""
        texts = {key: setting_text(value) for key, value in settings.items()}
        found = _ask_cluster(self.directory, command="configure", settings=texts)
        self.schema_registry = found["schema_registry"]
        return list(found["overruled"])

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
