"""The console with a real worker of Kafka Connect."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path
from typing import TypeVar

import pytest
from support.processes.broker_process import BrokerProcess
from support.toolchains.connect_worker import connect_worker

from millstream.broker.extensions.console.connect.connect_clusters import (
    NAME_CHARACTERS_MAX,
    ConnectClusters,
    ConnectorView,
)
from millstream.broker.extensions.console.connect.connector_settings import settings_text
from millstream.broker.network.http import HttpError

pytestmark = pytest.mark.toolchain

DEADLINE_S = 120.0
# During a rebalance, and if the worker is slow on a busy machine.
PASSING_ERRORS = ("Try again in a few seconds", "did not answer within 3 seconds")

T = TypeVar("T")


@pytest.fixture
def worker(tmp_path: Path) -> Iterator[str]:
    """The address of its REST interface."""
    with BrokerProcess(tmp_path) as broker, connect_worker(broker.bootstrap, tmp_path) as address:
        yield address


async def repeated(request: Callable[[], Awaitable[T]]) -> T:
    """Repeats a request after a temporary error, as a user of the console does."""
    async with asyncio.timeout(DEADLINE_S):
        while True:
            try:
                return await request()
            except HttpError as error:
                if not any(text in str(error) for text in PASSING_ERRORS):
                    raise


def test_connectors_are_shown_and_controlled(worker: str, tmp_path: Path) -> None:
    sink = {"connector.class": "FileStreamSink", "topics": "lines", "db.password": "s3cret"}
    clusters = ConnectClusters(worker)
    cluster = worker.removeprefix("http://")

    def states(view: ConnectorView) -> list[str]:
        return [view.state, *[task.state for task in view.tasks]]

    async def wait_for(name: str, *expected: str) -> ConnectorView:
        async with asyncio.timeout(DEADLINE_S):
            while states(view := await repeated(partial(clusters.find, cluster, name))) != list(expected):
                pass
        return view

    async def change(name: str, form: dict[str, str]) -> None:
        await repeated(partial(clusters.change, cluster, name, form))

    async def use() -> None:
        for name, file in (("good one", tmp_path / "out"), ("bad", tmp_path / "missing" / "out")):
            settings = json.dumps({**sink, "file": str(file)})
            assert await repeated(partial(clusters.create, cluster, {"name": name, "settings": settings})) == name
            assert (await repeated(partial(clusters.find, cluster, name))).settings["topics"] == "lines"
        await wait_for("good one", "RUNNING", "RUNNING")
        failed = await wait_for("bad", "RUNNING", "FAILED")
        assert "missing/out" in failed.tasks[0].trace
        assert failed.settings["db.password"] == "(hidden)"
        for action, state in (("pause", "PAUSED"), ("resume", "RUNNING")):
            await change("good one", {"action": action})
            await wait_for("good one", state, state)
        (tmp_path / "missing").mkdir()
        await change("bad", {"action": "restart", "task": "0"})
        await wait_for("bad", "RUNNING", "RUNNING")
        await change("bad", {"action": "restart"})
        await wait_for("bad", "RUNNING", "RUNNING")
        found = await clusters.read(DEADLINE_S)
        assert [(each.name, each.kind, each.failed) for each in found.connectors] == [
            ("bad", "sink", 0),
            ("good one", "sink", 0),
        ]
        choices = await repeated(partial(clusters.choices, cluster, "FileStreamSink"))
        sinks = [each.name for each in choices.settings if each.is_required]
        assert "topics" not in sinks
        await change("bad", {"action": "stop"})
        await wait_for("bad", "STOPPED")
        await change("bad", {"action": "forget", "confirm": "bad"})
        await change("bad", {"action": "settings", "settings": settings_text(failed.settings)})
        await change("bad", {"action": "delete", "confirm": "bad"})
        with pytest.raises(HttpError, match="Connector bad not found"):
            await repeated(partial(clusters.find, cluster, "bad"))
        for typed in (" padded ", "a;b?c#d+e&f=[ë]<😀>'\"^|", "😀" * NAME_CHARACTERS_MAX):
            settings = json.dumps({**sink, "file": str(tmp_path / "out"), "name": typed})
            name = await repeated(partial(clusters.create, cluster, {"settings": settings}))
            assert (await repeated(partial(clusters.find, cluster, name))).settings["name"] == typed.strip()
            await change(name, {"action": "delete", "confirm": name})

    asyncio.run(use())
