"""The pages about groups as HTML."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from heapq import nlargest

from millstream.broker.extensions.console.confirmation import effect_of, preview_page
from millstream.broker.extensions.console.groups.group_actions import (
    ROWS_MAX,
    TARGETS,
    ResetPreview,
    reset_appearance,
    rest_line,
)
from millstream.broker.extensions.console.groups.group_views import (
    GROUPS_MAX,
    GroupCauses,
    GroupList,
    GroupSummary,
    GroupView,
    LagView,
    MemberView,
    lag_text,
)
from millstream.broker.extensions.console.groups.lag_history import LagSample
from millstream.broker.extensions.console.rendering.charts import chart
from millstream.broker.extensions.console.rendering.html import Html, address, element, join
from millstream.broker.extensions.console.rendering.layout import (
    NONE,
    action,
    as_sentence,
    deletion,
    duration,
    fact_list,
    filter_form,
    folded_change,
    found_line,
    item_page,
    labelled,
    list_page,
    live,
    nothing,
    number,
    number_field,
    preview_form,
    problems,
    refused_page,
    select,
    table,
    titled,
    with_code,
)
from millstream.broker.extensions.console.rendering.times import time_field
from millstream.broker.health.groups import start_text
from millstream.protocol.messages.groups import SHARE_PROTOCOL, STREAMS_PROTOCOL

# What a page says about groups that are not consumer groups.
GROUP_TYPES = {
    SHARE_PROTOCOL: join("Share group", element("small", "its members share partitions")),
    STREAMS_PROTOCOL: "Kafka Streams application",
}


def groups_page(view: GroupList, *, text: str) -> Html:
    shown = view.groups[:GROUPS_MAX]
    if shown:
        results = table(("Group", "State", "#Members", "#Lag", "#Lag in time", "Topics"), map(_group_row, shown))
    else:
        results = nothing(
            "No group has this text in its name." if text else "There are no groups yet.", is_partial=bool(view.notes)
        )
    return list_page(
        "Groups",
        filter_form(text, "Filter groups"),
        found_line(len(shown), len(view.groups), "group", view.notes),
        element("div", problems(view.notes), results, id="results"),
    )


def _group_row(group: GroupView) -> Sequence[object]:
    name = element("a", group.group, href=address("groups", group.group))
    if group.redrive_of:
        return name, _part_of_queue(group.redrive_of), NONE, NONE, NONE, NONE
    topics = sorted({each.topic for each in group.partitions})
    links = [join(", " if place else None, _topic_link(topic)) for place, topic in enumerate(topics[:3])]
    return (
        name,
        _group_state(group),
        number(len(group.members)),
        lag_text(group),
        duration(group.lag_seconds),
        join(*links, f" and {len(topics) - 3} more" if len(topics) > 3 else None),
    )


def _part_of_queue(queue: str) -> Html:
    return join("Part of the queue ", element("a", queue, href=address("groups", queue, "queue")))


def group_lags(groups: Sequence[GroupSummary]) -> Html:
    """The table of groups and their lag that other pages show."""
    rows = [
        (
            element("a", each.group, href=address("groups", each.group)),
            number(each.members),
            lag_text(each),
            duration(each.lag_seconds),
        )
        for each in groups
    ]
    return table(("Group", "#Members", "#Lag", "#Lag in time"), rows)


def group_page(group: GroupView, causes: GroupCauses, history: Sequence[LagSample]) -> Html:
    times_s = [each.time_s for each in history]
    if group.redrive_of:
        return _redrive_page(group, group.redrive_of)
    return item_page(
        group.group,
        "Groups",
        live(
            problems(causes.notes),
            fact_list(
                ("State", _group_state(group)),
                ("Type", GROUP_TYPES.get(group.group_type, "Consumer group")),
                ("Members", number(len(group.members))),
                ("Coordinator", f"Node {group.coordinator}"),
                *(
                    [("Queue", element("a", "show", href=address("groups", group.group, "queue")))]
                    if group.group_type == SHARE_PROTOCOL
                    else []
                ),
            ),
            _causes(causes),
            element(
                "div",
                chart("Lag in offsets", times_s, [each.lag for each in history], lambda lag: f"{lag:,.0f}"),
                chart("Lag in time", times_s, [each.lag_seconds for each in history], duration),
                class_="charts",
            ),
            titled("Lag by partition", _lag_table(group), _start_note(group)),
            titled("Members", _members_table(group.members)),
            None if group.paused else _rebalances(causes),
        ),
        *_changes(group),
    )


def _redrive_page(group: GroupView, queue: str) -> Html:
    text = ". This group has no consumers: its offsets store which failed jobs were given back."
    return item_page(
        group.group,
        "Groups",
        element("p", _part_of_queue(queue), text, class_="notice"),
        deletion(f"Delete {group.group}", address("groups", group.group, "delete")),
    )


def _causes(found: GroupCauses) -> Html | None:
    if not found.causes:
        return None
    items = [element("li", with_code(cause.text)) for cause in found.causes]
    return titled("What holds this group back", element("ul", *items))


def _rebalances(found: GroupCauses) -> Html | None:
    if not found.rebalances:
        return None
    rows = [(f"{duration(each.age_ms / 1000)} ago", each.reason) for each in found.rebalances]
    return titled("Recent rebalances", table(("When", "Reason"), rows))


def _lag_table(group: GroupView) -> Html:
    """All partitions, or those with the highest lag. Browsers load the table again every few seconds."""
    shown = partitions = group.partitions
    if len(partitions) > ROWS_MAX:
        shown = nlargest(ROWS_MAX, partitions, key=lambda each: each.lag or 0)
    columns = ("Topic", "#Partition", "#Lag", "#Lag in time", "#Committed", "#End", "Read by")
    empty = "Its offsets are unknown." if group.lag is None else "This group has not committed any offset."
    rest = rest_line(len(partitions), "partitions with the highest lag")
    return join(table(columns, map(_lag_row, shown), empty), rest)


def _start_note(group: GroupView) -> Html | None:
    uncommitted = [each for each in group.partitions if each.committed_offset is None]
    text = start_text(is_shared=group.group_type == SHARE_PROTOCOL)
    if any(each.lag for each in uncommitted):
        text += " Until the group has an offset there, all offsets of a partition count as lag."
    elif len(uncommitted) < len(group.partitions):
        return None
    return element("p", text, class_="quiet")


def _members_table(members: Sequence[MemberView]) -> Html:
    """The table of a group's members. While the group changes its protocol, it shows which one each member uses."""
    is_mixed = len({each.protocol for each in members}) > 1
    rows = []
    for each in members[:ROWS_MAX]:
        protocol = (each.protocol,) if is_mixed else ()
        rows.append((each.client_id, each.host, *protocol, element("code", each.member_id)))
    columns = ("Client", "Host", *(("Protocol",) if is_mixed else ()), "Member id")
    return join(table(columns, rows, "No consumer is connected."), rest_line(len(members), "first members"))


def _changes(group: GroupView) -> Iterable[Html]:
    topics = sorted({each.topic for each in group.partitions})
    yield folded_change("Change the offsets", _reset_form(group, {}))
    if topics:
        yield action(
            "Forget a topic",
            address("groups", group.group, "forget"),
            labelled("Topic", select("topic", [(topic, topic) for topic in topics], "")),
            button="Forget",
        )
    yield deletion(f"Delete {group.group}", address("groups", group.group, "delete"))


def _reset_form(group: GroupView, typed: Mapping[str, str]) -> Html:
    topics = sorted({each.topic for each in group.partitions}.union(filter(None, [typed.get("topic")])))
    return preview_form(
        address("groups", group.group, "reset"),
        labelled("Topic", select("topic", [("", "All"), *((each, each) for each in topics)], typed.get("topic", ""))),
        labelled("Continue", select("to", [(rule.value, text) for rule, text in TARGETS.items()], typed.get("to", ""))),
        time_field("Time", typed.get("time", "")),
        labelled("Offset", number_field("offset", value=typed.get("offset"))),
    )


def refused_reset_page(group: GroupView, typed: Mapping[str, str], reason: str) -> Html:
    back = address("groups", group.group)
    return refused_page(f"Change the offsets of {group.group}", reason, _reset_form(group, typed), back)


def reset_page(preview: ResetPreview, group: GroupView, typed: Mapping[str, str]) -> Html:
    """The preview of new offsets. While members prevent the reset, the form stays for a later attempt."""
    offsets: dict[str, dict[int, int]] = {}
    for each in preview.plan.offsets:
        offsets.setdefault(each.topic, {})[each.partition] = each.after
    effect = effect_of(preview.plan, **reset_appearance(preview.plan, preview.notes))
    back = address("groups", group.group)
    if obstacle := preview.plan.obstacle:
        details = join(_reset_form(group, typed), effect.details)
        effect = replace(effect, notes=[*effect.notes, as_sentence(obstacle)], details=details)
    target = f"{back}/offsets" if offsets and not obstacle else None
    return preview_page(effect, target, {"offsets": json.dumps(offsets)}, back)


def _lag_row(each: LagView) -> Sequence[object]:
    offset = each.committed_offset
    next_message = address("topics", each.topic, partition=each.partition, offset=offset or 0) + "#messages"
    committed = "none" if offset is None else number(offset)
    return (
        _topic_link(each.topic),
        each.partition,
        element("strong", number(each.lag)) if each.lag else number(each.lag),
        duration(each.lag_seconds),
        element("a", committed, href=next_message, title="Show the next messages of the group"),
        number(each.end_offset),
        NONE if each.member is None else each.member.client_id,
    )


def _group_state(group: GroupView) -> Html:
    state = "Paused" if group.paused else group.state
    return element("span", state, class_="state good" if state == "Stable" else "state")


def _topic_link(topic: str) -> Html:
    return element("a", topic, href=address("topics", topic))
