"""The pages about topics as HTML."""

from __future__ import annotations

import math
from collections.abc import Sequence
from functools import partial

from millstream.broker.extensions.console.cluster.cluster_views import (
    PARTITIONS_MAX,
    SORT_KEYS,
    TOPICS_MAX,
    PartitionView,
    SettingView,
    SortKey,
    TopicDetails,
    TopicList,
    TopicQuery,
    TopicRow,
)
from millstream.broker.extensions.console.cluster.moves_page import move_form
from millstream.broker.extensions.console.groups.group_pages import group_lags
from millstream.broker.extensions.console.groups.group_views import TopicGroups
from millstream.broker.extensions.console.messages.message_section import messages_section
from millstream.broker.extensions.console.messages.messages import MessageQuery, Messages
from millstream.broker.extensions.console.rendering.html import Html, address, element, join
from millstream.broker.extensions.console.rendering.layout import (
    NONE,
    OFFSETS_MEANING,
    PARTITIONS_LISTED,
    REFRESH_S,
    UNKNOWN,
    action,
    button,
    cells,
    check_box,
    deletion,
    duration,
    fact_list,
    filter_form,
    folded,
    folded_change,
    found_line,
    hidden_fields,
    item_page,
    labelled,
    link_up,
    list_page,
    no_topics,
    nothing,
    number,
    page,
    problems,
    scrollable,
    setting_texts,
    size,
    table,
    text_field,
    titled,
    topic_name_field,
)
from millstream.broker.extensions.console.topics.duplicates import duplicate_form, progress_section
from millstream.broker.extensions.console.topics.key_erasure import erasure_form
from millstream.broker.extensions.console.topics.record_deletion import deletion_form
from millstream.broker.extensions.console.topics.retention import Retention
from millstream.broker.extensions.console.topics.settings import DEFAULT_BUTTON, setting_form, settings_section

PERMISSIONS_MAX = 100
COLUMNS = {key: "Offsets" if key == "records" else key.capitalize() for key in SORT_KEYS}


def topics_page(view: TopicList, query: TopicQuery) -> Html:
    text, with_internal = query.text, query.with_internal

    def heading(key: SortKey) -> Html:
        is_current = key == query.sort
        # A click on the current column reverses the order. Otherwise names sort from A to Z, and numbers descending.
        descending = not query.is_descending if is_current else key != "name"
        link = address(
            "topics", filter=text, sort=key, order="desc" if descending else "asc", internal=with_internal and "true"
        )
        order = ("descending" if query.is_descending else "ascending") if is_current else None
        label = element("a", COLUMNS[key], href=link)
        return element(
            "th", label, scope="col", aria_sort=order, class_=None if key in ("name", "retention") else "number"
        )

    names = list(COLUMNS.values())
    rows = [element("tr", *cells(_topic_cells(row), {1, 2, 3, 4}, names)) for row in view.topics]
    if rows:
        results = scrollable(
            element(
                "table",
                element("thead", element("tr", *[heading(key) for key in SORT_KEYS])),
                element("tbody", *rows),
                class_="topics",
            )
        )
    elif view.found:
        results = element("p", "The list ends before this page.", class_="empty")
    elif text:
        results = element("p", "No topic has this text in its name.", class_="empty")
    else:
        results = no_topics()
    return list_page(
        "Topics",
        _creation(),
        filter_form(
            text,
            "Filter topics",
            *hidden_fields({"sort": query.sort, "order": "desc" if query.is_descending else "asc"}),
            check_box("internal", "Internal topics", checked=with_internal),
        ),
        found_line(view.found, view.found, "topic"),
        element("div", problems(view.notes), results, _other_pages(view, query), id="results", data_refresh=REFRESH_S),
    )


def _other_pages(view: TopicList, query: TopicQuery) -> Html | None:
    if len(view.topics) == view.found:
        return None
    order, end = "desc" if query.is_descending else "asc", query.skip + len(view.topics)
    link = partial(
        address, "topics", filter=query.text, sort=query.sort, order=order, internal=query.with_internal and "true"
    )
    return element(
        "nav",
        element("a", "← Before", href=link(skip=max(0, min(query.skip, view.found) - TOPICS_MAX)))
        if query.skip
        else None,
        element("span", f"{query.skip + 1:,} to {end:,}", class_="quiet") if view.topics else None,
        element("a", "Next →", href=link(skip=end)) if end < view.found else None,
        aria_label="More topics",
        class_="steps below",
    )


def _creation() -> Html:
    return action(
        "Create a topic",
        "/topics",
        labelled("Name", topic_name_field("name")),
        labelled("Partitions", text_field("partitions", type="number", min=1, placeholder="default")),
        labelled("Replicas", text_field("replicas", type="number", min=1, placeholder="default")),
        labelled("Retention", text_field("retention", placeholder="default, 7d, or -1: for ever")),
        labelled(
            "Settings, one in each line",
            element("textarea", name="settings", rows=2, placeholder="cleanup.policy=compact"),
        ),
        button="Create",
    )


def _topic_cells(row: TopicRow) -> Sequence[object]:
    states = []
    if row.offline_partitions:
        states.append(element("span", "offline", class_="state bad"))
    elif row.under_replicated_partitions:
        states.append(element("span", "out of sync", class_="state bad"))
    return (
        join(element("a", row.name, href=address("topics", row.name)), *states),
        number(row.partitions),
        number(row.records),
        size(row.size_bytes),
        _rate_text(row.records_per_second),
        retention_text(row.retention, row.partitions),
    )


def _rate_text(records_per_second: float | None) -> str:
    if records_per_second is None:
        return NONE
    if 0 < records_per_second < 10:
        return f"{records_per_second:.1f}/s"
    return f"{records_per_second:,.0f}/s"


def retention_text(retention: Retention | None, partitions: int) -> str:
    """For example "7 days", "7 days or 1.0 GB per partition", "compacted" or "for ever"."""
    if retention is None:
        return UNKNOWN
    time_ms, size_bytes = retention.limits()
    limits = []
    if time_ms < math.inf:
        limits.append(duration(time_ms / 1000))
    if size_bytes < math.inf:
        limits.append(size(int(size_bytes)) + (" per partition" if partitions > 1 else ""))
    text = " or ".join(limits)
    if retention.is_compacted:
        return f"compacted, {text}" if text else "compacted"
    return text or "for ever"


def topic_page(view: TopicDetails, messages: Messages, query: MessageQuery, *, time: str, until: str) -> Html:
    row = view.summary
    return item_page(
        row.name,
        "Topics",
        progress_section(row.name, view.copying) if view.copying else None,
        fact_list(
            ("Offsets", join(number(row.records), OFFSETS_MEANING)),
            ("Size", size(row.size_bytes)),
            ("Partitions", element("a", number(row.partitions), href="#partitions")),
            ("Groups", element("a", "show", href=address("topics", row.name, "groups"))),
            ("Clients", element("a", "show", href=address("clients", topic=row.name))),
            ("Settings", element("a", _changed_count(view), href="#settings")),
        ),
        messages_section(view, messages, query, time, until),
        titled(
            "Partitions",
            problems(view.partition_notes),
            _partition_table(view),
            _more_partitions(row),
            move_form(row.name, row.replicas),
            id="partitions",
        ),
        _settings_section(view),
        _permissions_section(view.permissions),
        duplicate_form(row.name),
        folded_change("Erase a key", erasure_form(row.name, {})) if row.may_be_compacted else None,
        folded_change("Delete messages", deletion_form(row.name, row.partitions, {})),
        deletion(f"Delete {row.name}", address("topics", row.name, "delete")),
    )


def topic_groups_page(name: str, view: TopicGroups) -> Html:
    return page(
        f"Groups of {name}",
        link_up(name, address("topics", name)),
        element("h1", "Groups"),
        problems(view.notes),
        group_lags(view.groups) if view.groups else nothing("No group reads this topic.", is_partial=bool(view.notes)),
        section="topics",
    )


def _changed_count(view: TopicDetails) -> str:
    if not view.settings:
        return UNKNOWN
    changed = sum(setting.is_changed for setting in view.settings)
    return f"{changed} changed" if changed else "defaults"


def _more_partitions(row: TopicRow) -> Html:
    return action(
        "Add partitions",
        address("topics", row.name, "partitions"),
        labelled(
            "Number of partitions",
            text_field("partitions", type="number", min=row.partitions, value=row.partitions, required=True),
        ),
        button="Add",
        present={"partitions": str(row.partitions)},
    )


def _partition_table(view: TopicDetails) -> Html:
    """The table of a topic's partitions.

    With more than `PARTITIONS_LISTED` partitions, the table is folded. Offline and under-replicated partitions are then
    shown above it."""
    columns = ("Partition", "Leader", "Replicas", "In sync", "#First offset", "#End offset", "#Size")
    row = partial(_partition_row, view.summary.name)
    all_of_them = table(columns, map(row, view.partitions))
    count = view.summary.partitions
    if count <= PARTITIONS_LISTED:
        return all_of_them
    troubled = [each for each in view.partitions if each.leader is None or len(each.in_sync) < len(each.replicas)]
    title = (
        f"The first {PARTITIONS_MAX:,} of {count:,} partitions"
        if count > PARTITIONS_MAX
        else f"All {count:,} partitions"
    )
    return join(
        table(columns, map(row, troubled[:PARTITIONS_LISTED])) if troubled else None,
        folded(title, all_of_them),
    )


def _partition_row(topic: str, partition: PartitionView) -> Sequence[object]:
    start, end = partition.start_offset, partition.end_offset
    first, newest = number(start), number(end)
    if start is not None and end is not None and start < end:
        link = partial(address, "topics", topic, partition=partition.partition)
        first = element("a", first, href=link(offset=start) + "#messages", title="Show its first messages")
        newest = element("a", newest, href=link() + "#messages", title="Show its newest messages")
    in_sync = ", ".join(map(str, partition.in_sync))
    is_behind = len(partition.in_sync) < len(partition.replicas)
    return (
        partition.partition,
        element("span", "none", class_="state bad") if partition.leader is None else f"Node {partition.leader}",
        ", ".join(map(str, partition.replicas)),
        element("span", in_sync or "none", class_="state bad") if is_behind else in_sync,
        first,
        newest,
        size(partition.size_bytes),
    )


def _settings_section(view: TopicDetails) -> Html:
    settings, target = view.settings, address("topics", view.summary.name, "settings")

    def row(setting: SettingView) -> Sequence[object]:
        removal = button(DEFAULT_BUTTON, target, name=setting.name) if setting.is_changed else None
        return element("code", setting.name), *setting_texts(setting.name, setting.value, setting.default), removal

    if not settings:
        return titled("Settings", element("p", "You may not see them.", class_="empty"))
    change = setting_form(target, {each.name: each.value or "" for each in settings})
    return settings_section(settings, ("Setting", "Value", "Default", ""), row, change)


def _permissions_section(sentences: list[str] | None) -> Html | None:
    if sentences is None:
        return None
    return titled(
        "Who may read and write",
        element(
            "ul",
            *[element("li", sentence) for sentence in sentences[:PERMISSIONS_MAX]],
            element("li", f"and {len(sentences) - PERMISSIONS_MAX:,} more")
            if len(sentences) > PERMISSIONS_MAX
            else None,
        )
        if sentences
        else element("p", "No permission is about this topic.", class_="empty"),
        element("p", element("a", "All permissions", href="/access"), class_="quiet"),
    )
