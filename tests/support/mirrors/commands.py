"""Runs `millstream mirrors` for one mirror, and reads what both sides have."""

from __future__ import annotations

from typing import Any

import pytest

from millstream.broker.client.comparing import Log
from millstream.broker.client.configs import describe_configs
from millstream.broker.client.mirrors import MirrorStatus, describe_mirror, describe_mirrors
from millstream.broker.tools.cli.app import run
from millstream.protocol.config_numbers import ResourceType
from support.mirrors import QUICK, connected
from support.waiting import wait_until


class Commands:
    """The mirror `name` of the node at `bootstrap`. It copies the topics that begin with its name."""

    def __init__(self, name: str, bootstrap: str, capfd: pytest.CaptureFixture[str]) -> None:
        self.name, self._bootstrap, self._capfd = name, bootstrap, capfd

    def run(self, command: str, *options: str) -> tuple[int, str]:
        """The exit status, and all output."""
        self._capfd.readouterr()
        code = run(["mirrors", command, self.name, *options, "-b", self._bootstrap])
        return code, "".join(self._capfd.readouterr())

    def create(self, *options: str, topics: str = "") -> None:
        quick = [f"--set={name}={value}" for name, value in QUICK.items() if name not in str(options)]
        code, said = self.run("create", "--topics", topics or f"{self.name}.*", *quick, *options)
        assert not code, said

    def status(self) -> MirrorStatus:
        with connected(self._bootstrap) as client:
            return describe_mirror(client, self.name)

    def states(self) -> dict[str, str]:
        return {f"{one.name}-{each.partition}": each.state for one in self.status().topics for each in one.partitions}

    def wait_for_remark(self, text: str) -> None:
        wait_until(lambda: any(text in f"{each.kind} {each.name}: {each.why}" for each in self.status().skipped))

    def wait_until_synced(self) -> str:
        """Returns what `sync` says when no record is missing."""
        said = []

        def is_synced() -> bool:
            code, text = self.run("sync")
            said.append(text)
            return not code and "not copied yet" not in text

        wait_until(is_synced)
        return said[-1]


def delete_mirrors(bootstrap: str) -> None:
    """For the end of a test with a shared node: every mirror that is left refreshes several times a second."""
    with connected(bootstrap) as client:
        names = [each.name for each in describe_mirrors(client)]
    for name in names:
        for command in ("failover", "delete"):
            run(["mirrors", command, name, "-b", bootstrap])


def values(bootstrap: str, topic: str, partition: int = 0) -> list[Any]:
    """Of the committed records. Empty if the topic does not exist."""
    with connected(bootstrap) as client:
        if not client.with_leader([(topic, partition)]):
            return []
        log = Log(client, (topic, partition))
        return [record.value for record in log.records(log.start(), log.end())]


def setting(bootstrap: str, name: str, key: str, kind: ResourceType = ResourceType.TOPIC) -> str | None:
    with connected(bootstrap) as client:
        return describe_configs(client, kind, name, keys=[key])[0].value


def alter(bootstrap: str, kind: str, name: str, *settings: str) -> None:
    assert not run(["configs", "alter", kind, name, *(f"--set={each}" for each in settings), "-b", bootstrap])
