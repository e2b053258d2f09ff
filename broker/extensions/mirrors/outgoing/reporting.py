"""Keeps the report that a site sends to its centre up to date. `client/sites.py` describes it.

The report is a part of the record that ends each round. So it needs no permission, connection or disk write of its own.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from millstream import __version__
from millstream.broker.client.mirrors import MirrorStatus, Totals
from millstream.broker.client.sites import SiteReport
from millstream.broker.event_loop.background import BackgroundTasks, growing_pause_s
from millstream.broker.extensions.mirrors.outgoing.site_table import SiteTable
from millstream.broker.handler_support import Services
from millstream.broker.operations.mirror_settings import MirrorSettings
from millstream.broker.wire.mirror_commands import DescribeMirrors

# The first and the longest pause between two measurements.
FIRST_PAUSE_S = 0.1
PAUSE_S_MAX = 5.0
# A report describes this many failing mirrors, each in at most this many bytes. So its record stays below 1 KB.
DESCRIBED_MAX = 2
DESCRIPTION_BYTES_MAX = 160


class Reporter:
    """Updates `table.report` from its creation until `stop`. For the event loop."""

    def __init__(self, table: SiteTable, settings: MirrorSettings, services: Services) -> None:
        self._table, self._services = table, services
        self._longest_s = min(PAUSE_S_MAX, settings.mirror_metadata_refresh_interval_ms / 1000)
        self._count = 0
        self._background = BackgroundTasks()
        self._background.every(self._pause_s, f"report of mirror {table.name}", self._measure)

    async def stop(self) -> None:
        await self._background.stop()

    def _pause_s(self) -> float:
        return growing_pause_s(self._count + 1, FIRST_PAUSE_S, self._longest_s)

    async def _measure(self) -> None:
        self._count += 1
        answer = await self._services.mirrors(msgspec.json.encode(DescribeMirrors(rows_max=0)))
        self._table.report = report_of(self._table.name, msgspec.json.decode(answer, type=list[MirrorStatus]))


def report_of(name: str, mirrors: Sequence[MirrorStatus]) -> SiteReport:
    """The report of the merging mirror `name`, from the status of all mirrors of its cluster."""
    totals = next((mirror.totals for mirror in mirrors if mirror.name == name), None)
    if totals is None:
        return SiteReport(__version__)
    failures = []
    for mirror in mirrors:
        # This mirror's own connection works whenever the report arrives.
        if why := mirror.fault or ("" if mirror.name == name else mirror.problem):
            failures.append(_shortened(f"{mirror.name}: {why}"))
    return SiteReport(
        __version__,
        backlog=(totals.lag or 0) if totals.known_lags == totals.partitions else None,
        backlog_age_s=_age_s(totals),
        lost=totals.lost_records,
        failing=len(failures),
        failures=tuple(failures[:DESCRIBED_MAX]),
    )


def _age_s(totals: Totals) -> int | None:
    return (totals.behind_ms or 0) // 1000 if totals.known_delays == totals.partitions else None


def _shortened(text: str) -> str:
    data = text.encode(errors="replace")
    return text if len(data) <= DESCRIPTION_BYTES_MAX else data[:DESCRIPTION_BYTES_MAX].decode(errors="ignore") + "…"
