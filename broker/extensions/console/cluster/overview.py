"""The overview, with charts of what was written on this node in the last minutes.

Sampling begins with the first visit, and ends when nobody has looked for `IDLE_S`.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass

from millstream.broker.extensions.admin.appended import AppendCounts
from millstream.broker.extensions.admin.timings import Timings
from millstream.broker.extensions.console.cluster.cluster_views import NodeView, Overview
from millstream.broker.extensions.console.groups.group_pages import group_lags
from millstream.broker.extensions.console.groups.group_views import HighestLags
from millstream.broker.extensions.console.rendering.charts import chart
from millstream.broker.extensions.console.rendering.html import Html, address, element, join
from millstream.broker.extensions.console.rendering.layout import (
    REFRESH_S,
    fact_list,
    no_topics,
    number,
    page,
    size,
    table,
)
from millstream.broker.services import Services

INTERVAL_S = 5.0
SAMPLES_MAX = 120
IDLE_S = 900.0


@dataclass(frozen=True, slots=True)
class Traffic:
    """One sample of the write rates, measured since the sample before.

    `time_s` is from a monotonic clock. `sync_ms` is the median duration of recent group commits to disk."""

    time_s: float
    records_per_second: float
    bytes_per_second: float
    sync_ms: float


class TrafficHistory:
    def __init__(self, services: Services, appended: AppendCounts, commits: Timings) -> None:
        self._services = services
        self._appended = appended
        self._commits = commits
        self._samples: deque[Traffic] = deque(maxlen=SAMPLES_MAX)
        self._last_visit = 0.0
        self._sampling: asyncio.Task[None] | None = None

    def visit(self) -> Sequence[Traffic]:
        """The samples so far, the oldest first."""
        loop = asyncio.get_running_loop()
        self._last_visit = loop.time()
        if self._sampling is None or self._sampling.done():
            self._samples.clear()
            self._sampling = loop.create_task(self._sample())
        return tuple(self._samples)

    def stop(self) -> None:
        if self._sampling is not None:
            self._sampling.cancel()

    async def _sample(self) -> None:
        clock = asyncio.get_running_loop().time
        records, size_bytes = await self._totals()
        measured_at = clock()
        while measured_at - self._last_visit < IDLE_S:
            await asyncio.sleep(INTERVAL_S)
            former = records, size_bytes, measured_at
            records, size_bytes = await self._totals()
            measured_at = clock()
            seconds = measured_at - former[2]
            self._samples.append(
                Traffic(
                    time_s=measured_at,
                    records_per_second=max(0, records - former[0]) / seconds,
                    bytes_per_second=max(0, size_bytes - former[1]) / seconds,
                    sync_ms=dict(self._commits.quantiles_ms()).get(0.5, 0.0),
                )
            )

    async def _totals(self) -> tuple[int, int]:
        total = await self._services.slices.run(self._appended.total(self._services.metadata.image.topics_by_name))
        return sum(total.records.values()), sum(total.bytes.values())


def overview_page(view: Overview, traffic: Sequence[Traffic], lags: HighestLags) -> Html:
    if view.problems:
        attention = element("ul", *[element("li", problem) for problem in view.problems], class_="problem")
    else:
        attention = element("p", "All nodes are active, and all partitions are in sync.", class_="fine")
    # Says how many partitions are internal. Otherwise one would look for them among the topics.
    internal = element("small", f"{view.internal_partitions:,} internal") if view.internal_partitions else None
    totals = fact_list(
        ("Topics", element("a", number(view.topics), href="/topics")),
        ("Records", number(view.records)),
        ("Size", size(view.size_bytes)),
        ("Partitions", join(number(view.partitions), internal)),
    )
    first = None
    if not view.topics:
        first = no_topics()
    nodes = element(
        "section",
        element("h2", "Nodes"),
        table(
            ("Node", "Address", "State", "#Disk free", "#Partitions led"),
            (_node_row(node, is_this=node.node_id == view.node_id) for node in view.nodes),
        ),
        element("p", element("a", "Move partitions between nodes", href="/moves"), class_="quiet"),
        element("p", f"Cluster {view.cluster_id}", class_="quiet"),
    )
    times_s = [each.time_s for each in traffic]
    charts = element(
        "section",
        element("h2", "Traffic of this node"),
        element(
            "div",
            chart(
                "Records written", times_s, [each.records_per_second for each in traffic], lambda rate: f"{rate:,.0f}/s"
            ),
            chart(
                "Bytes written",
                times_s,
                [each.bytes_per_second for each in traffic],
                lambda rate: f"{size(round(rate))}/s",
            ),
            chart("Sync to disk", times_s, [each.sync_ms for each in traffic], lambda length: f"{length:.1f} ms"),
            class_="charts",
        ),
    )
    content = element("div", attention, first, totals, charts, _lagging(lags), nodes, id="live", data_refresh=REFRESH_S)
    return page("Overview", element("h1", "Overview"), content, section="")


def _lagging(lags: HighestLags) -> Html | None:
    if not lags.highest_lags:
        return None
    return element("section", element("h2", "Groups with the highest lag"), group_lags(lags.highest_lags))


def _node_row(node: NodeView, *, is_this: bool) -> Sequence[object]:
    link = element("a", f"Node {node.node_id}", href=address("nodes", str(node.node_id)))
    roles = [name for name, applies in (("controller", node.is_controller), ("this node", is_this)) if applies]
    return (
        join(link, " ", *[element("span", role, class_="tag") for role in roles]),
        node.address,
        element("span", node.state, class_="state good" if node.state == "active" else "state bad"),
        size(node.disk_usable_bytes),
        number(node.partitions_led),
    )
