"""Asks the other processes of `serve --processes N`, so that one admin port speaks for all of them.

Each process has an admin port of its own on 127.0.0.1. Their metrics are on one page, with the label `process`. The
processes share one disk, so the page has the metrics of that disk only from process 0.
"""

from __future__ import annotations

import asyncio
import io
import json
from collections.abc import AsyncIterator, Mapping
from http import HTTPStatus

from millstream.broker.event_loop.slices import Steps
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.extensions.admin.page_slices import PageSlices
from millstream.broker.network.http_client import exchange

HOST = "127.0.0.1"
TIMEOUT_S = 5.0
PAGE_BYTES_MAX = 256 * 1024 * 1024
PART_LINES = 1000
OWN = 0
_HEAD = "# HELP "
_OF_THE_DISK = ("millstream_disk_", 'millstream_problems{kind="disk_')


class OtherProcesses:
    """A client for the other processes.

    `admin_ports` has the port of each, by its number. A port is -1 while it does not serve clients."""

    def __init__(self, admin_ports: Mapping[int, int]) -> None:
        self._admin_ports = admin_ports

    async def why_not_ready(self, query: str) -> str:
        """Why one of the other processes is not ready. Empty if all of them serve clients."""
        ports = dict(self._admin_ports)
        answers = await asyncio.gather(*[_get(port, f"/health/ready?{query}") for port in ports.values()])
        for index, (is_ok, content) in zip(ports, answers, strict=True):
            if not is_ok:
                return f"process {index}: {_reason(content)}"
        return ""

    async def add_metrics(self, own: AsyncIterator[bytes], query: str) -> AsyncIterator[bytes]:
        """Merge `own`, this process's /metrics page, with the pages of the other processes. Yields it in parts."""
        ports = dict(self._admin_ports)
        asking = [start_task(_get(port, f"/metrics?{query}"), TaskKind.AWAITED) for port in ports.values()]
        try:
            pages = {OWN: b"".join([part async for part in own])}
            for index, answer in zip(ports, asking, strict=True):
                is_ok, content = await answer
                if is_ok:
                    # Drop an incomplete last line, which is left if the process ended while it sent its page.
                    pages[index] = content[: content.rfind(b"\n") + 1]
        finally:
            for answer in asking:
                answer.cancel()
        slices = PageSlices()
        families: dict[str, list[str]] = {}
        for index in list(pages):
            await slices.run(add_page(families, index, pages.pop(index)))
        for lines in families.values():
            for first in range(0, len(lines), PART_LINES):
                yield "".join(lines[first : first + PART_LINES]).encode()


def add_page(families: dict[str, list[str]], index: int, page: bytes) -> Steps[None]:
    """Add the samples of a process to those of the others. All samples of a metric must be together."""
    label = f'process="{index}"'
    samples: list[str] = []
    is_new = False
    # Only a line feed ends a line. A label may contain all other characters at which `splitlines` would split.
    for number, line in enumerate(map(bytes.decode, io.BytesIO(page))):
        if line.startswith(_HEAD):
            name = line.split(" ", 3)[2]
            is_new = name not in families
            samples = families.setdefault(name, [])
        if line.startswith("#"):
            if is_new:
                samples.append(line)
        elif index == OWN or not line.startswith(_OF_THE_DISK):
            samples.append(_labelled(line, label))
        if not number % PART_LINES:
            yield


def _labelled(line: str, label: str) -> str:
    end = line.index(" ")
    start = line.find("{", 0, end)
    return f"{line[:end]}{{{label}}}{line[end:]}" if start < 0 else f"{line[:start]}{{{label},{line[start + 1 :]}"


def _reason(content: bytes) -> str:
    try:
        return str(json.loads(content)["reason"])
    except (ValueError, KeyError, TypeError):
        return "it does not answer"


async def _get(port: int, path: str) -> tuple[bool, bytes]:
    """GET `path` from another process. Returns whether the status is 200, and the body. False on no answer."""
    if port < 0:
        return False, json.dumps({"reason": "it is starting, or could not start"}).encode()
    try:
        async with asyncio.timeout(TIMEOUT_S):
            status, content = await exchange(
                (HOST, port), "GET", path, headers={"Host": HOST}, response_bytes_max=PAGE_BYTES_MAX
            )
    except (OSError, TimeoutError):
        return False, b""
    return status == HTTPStatus.OK, content
