"""The overview, with charts of what was written on this node in the last minutes."""

from __future__ import annotations

from collections.abc import Sequence

from millstream.broker.extensions.console.gateway.totals import NodeView, Overview
from millstream.broker.extensions.console.gateway.traffic import Traffic
from millstream.broker.extensions.console.groups.group_pages import group_lags
from millstream.broker.extensions.console.groups.group_views import HighestLags
from millstream.broker.extensions.console.rendering.charts import chart
from millstream.broker.extensions.console.rendering.html import Html, address, element, join
from millstream.broker.extensions.console.rendering.layout import (
    OFFSETS_MEANING,
    at_least,
    fact_list,
    list_page,
    live,
    no_topics,
    number,
    size,
    table,
    titled,
    with_code,
)


def overview_page(view: Overview, traffic: Sequence[Traffic], lags: HighestLags) -> Html:
    attention, is_complete = None, not view.unread_partitions
    if view.problems:
        attention = _problems(view)
    elif is_complete and all(node.state == "active" for node in view.nodes):
        attention = element("p", "All nodes are active, and all partitions are in sync.", class_="fine")
    # The partition count includes internal topics, but the topic count does not. This note explains the difference.
    internal = element("small", f"{view.internal_partitions:,} internal") if view.internal_partitions else None
    totals = fact_list(
        ("Topics", element("a", number(view.topics), href="/topics")),
        ("Offsets", join(at_least(view.records, is_complete=is_complete), OFFSETS_MEANING)),
        ("Size", at_least(view.size_bytes, is_complete=is_complete, text=size)),
        ("Partitions", join(number(view.partitions), internal)),
    )
    nodes = titled(
        "Nodes",
        table(
            ("Node", "Address", "State", "#Disk free", "#Partitions led"),
            (_node_row(node, is_this=node.node_id == view.node_id) for node in view.nodes),
        ),
        element("p", element("a", "Move partitions between nodes", href="/moves"), class_="quiet"),
        element("p", f"Cluster {view.cluster_id}", class_="quiet"),
    )
    times_s = [each.time_s for each in traffic]
    charts = titled(
        "Traffic of this node",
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
    lagging = titled("Groups with the highest lag", group_lags(lags.highest_lags)) if lags.highest_lags else None
    return list_page("Overview", live(attention, None if view.topics else no_topics(), totals, charts, lagging, nodes))


def _problems(view: Overview) -> Html:
    """The causes in red, and below them what follows from unavailable nodes."""
    causes = [element("li", with_code(problem)) for problem in view.problems if problem not in view.results]
    results = element(
        "div",
        element("p", "Because of unavailable nodes:"),
        element("ul", *[element("li", with_code(result)) for result in view.results]),
        class_="results",
    )
    return join(element("ul", *causes, class_="problem"), results if view.results else None)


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
