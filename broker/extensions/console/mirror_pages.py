"""The pages about mirrors, which copy topics from other clusters: their progress, and the actions on them."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from typing import Any

import msgspec

from millstream.broker.client.client import Client
from millstream.broker.client.mirrors import (
    ACCEPT_LOSS,
    STALLED,
    STOPPED,
    MirrorStatus,
    Outcome,
    PartitionStatus,
    TopicStatus,
    Totals,
)
from millstream.broker.client.sites import SITE_TOPICS, Site, SiteReport, SiteState, list_sites
from millstream.broker.extensions.console.confirmation import (
    effect_of,
    is_from_page,
    obtain_consent,
    preview_page,
)
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.operations import run_operation
from millstream.broker.extensions.console.parameters import one_of
from millstream.broker.extensions.console.rendering.html import Html, address, element, join
from millstream.broker.extensions.console.rendering.layout import (
    UNKNOWN,
    at_least,
    duration,
    fact_list,
    folded_change,
    item_page,
    labelled,
    list_page,
    live,
    number,
    preview_form,
    problems,
    select,
    table,
    text_field,
    with_code,
)
from millstream.broker.extensions.console.rendering.times import time_element
from millstream.broker.metadata.mirrors import MirrorState
from millstream.broker.network.http import HttpError
from millstream.broker.operations.mirrors import FINAL, MirrorChange, change_of, preview_of
from millstream.broker.security import DESCRIBE_CLUSTER
from millstream.broker.text.printing import count_text
from millstream.broker.wire.mirror_commands import ChangeTopics, DescribeMirrors
from millstream.protocol.messages.internal import MirrorsRequest

ACTIONS = {
    "pause": "Pause copying",
    "resume": "Resume copying",
    "promote": "Promote: stop copying, and let clients write here",
    "failover": "Fail over: promote without the source",
    "recover": "Recover failed partitions",
}
ROWS_MAX = 200
# Shown in place of the lag of a promoted topic.
NOT_COPYING = "none"
PROMOTED = (
    "The promotion is complete: all topics of this mirror accept writes, and nothing is copied any more. When you no "
    "longer need the source, `millstream mirrors delete {}` removes the mirror, and keeps the topics."
)
SOURCE_GONE = "The source does not answer, so the mirror cannot look there for records that came after the promotion."
FAILED = MirrorState.FAILED.name
_SITE_STYLES = {
    SiteState.SILENT: "state bad",
    SiteState.FAILING: "state bad",
    SiteState.UNKNOWN: "state",
    SiteState.OK: "state good",
}


@dataclass(slots=True)
class MirrorList:
    mirrors: Sequence[MirrorStatus] = ()
    sites: Sequence[Site] = ()


@dataclass(frozen=True, slots=True)
class MirrorPlan:
    """The preview of a change to a mirror.

    `topics` is the regular expression with which the user chose topics, and `concerned` are the topics that match it.
    `messages` say what the change would do, and `refusals` why it cannot be made. `lag` is that of the whole mirror."""

    mirror: str
    action: str
    topics: str
    concerned: list[str]
    messages: list[str]
    refusals: list[str]
    lag: int | None


async def mirror_list(visitor: Visitor, name: str = "", skip: int = 0) -> list[MirrorStatus]:
    """All mirrors with their totals, or the one with this name and its partitions from number `skip` on. Raises
    HttpError."""
    existing = visitor.view.whole(DESCRIBE_CLUSTER).mirrors
    if name and name not in existing:
        raise HttpError(HTTPStatus.NOT_FOUND, f"there is no mirror {name}")
    if not existing:
        return []
    wanted = DescribeMirrors(name, skip=skip, rows_max=ROWS_MAX if name else 0)
    response = await visitor.call(MirrorsRequest(command=msgspec.json.encode(wanted)))
    found = msgspec.json.decode(response.result, type=list[MirrorStatus])
    if name and not found:
        raise HttpError(HTTPStatus.NOT_FOUND, f"there is no mirror {name} any more")
    return found


async def site_list(visitor: Visitor) -> list[Site]:
    """The sites that merge their records into this cluster. Raises HttpError."""
    if not any(map(SITE_TOPICS.fullmatch, visitor.view.whole(DESCRIBE_CLUSTER).topics_by_name)):
        return []
    return await run_operation(visitor, lambda client: list_sites(client, HttpError))


async def plan_change(visitor: Visitor, name: str, parameters: Mapping[str, str]) -> MirrorPlan:
    change = _change(name, parameters)
    outcome = await _ask_mirror(visitor, partial(preview_of, command=change))
    [mirror] = await mirror_list(visitor, name)
    lag = mirror.totals.lag if mirror.totals else None
    return MirrorPlan(name, change.action, change.topics, outcome.topics, outcome.messages, outcome.refusals, lag)


async def change_mirror(visitor: Visitor, name: str, form: Mapping[str, str]) -> None:
    command = _change(name, form)
    plan = MirrorChange(command=command)
    if command.action in FINAL and is_from_page(form):
        preview = await plan_change(visitor, name, form)
        if preview.refusals:
            raise HttpError(HTTPStatus.BAD_REQUEST, " ".join(preview.refusals))
        obtain_consent(form, _planned(preview), **_appearance(preview))
    else:
        obtain_consent(form, plan, command.action.capitalize())
    outcome = await _ask_mirror(visitor, lambda client: plan.apply(client).done)
    if outcome.refusals:
        raise HttpError(HTTPStatus.BAD_REQUEST, " ".join(outcome.refusals))


def _change(name: str, parameters: Mapping[str, str]) -> ChangeTopics:
    return ChangeTopics(name, one_of(parameters, "action", ACTIONS), parameters.get("topics") or ".*")


async def _ask_mirror(visitor: Visitor, work: Callable[[Client], Outcome]) -> Outcome:
    """Like `run_operation`, but a command that the mirror refuses is a bad request."""
    try:
        return await run_operation(visitor, work)
    except HttpError as error:
        if error.status != HTTPStatus.CONFLICT:
            raise
        raise HttpError(HTTPStatus.BAD_REQUEST, str(error)) from None


def mirrors_page(mirrors: Sequence[MirrorStatus], sites: Sequence[Site] = ()) -> Html:
    content = None
    if mirrors:
        columns = ("Mirror", "Other cluster", "State", "#Topics", "#Lag", "#Behind", "#Lost offsets")
        content = join(table(columns, map(_mirror_row, mirrors[:ROWS_MAX])), _rest(len(mirrors)))
    elif not sites:
        content = element(
            "div",
            element("p", "No topics are copied from another cluster yet. This begins it:"),
            element("pre", "millstream mirrors create main --from kafka.example.org:9092 --topics 'orders.*'"),
            class_="empty",
        )
    return list_page("Mirrors", live(content, _sites(sites) if sites else None))


def _sites(sites: Sequence[Site]) -> Html:
    columns = ("Site", "State", "Last contact", "Release", "#Backlog", "#Its age", "#Lost offsets", "Problem")
    more = f"The first {ROWS_MAX} of {len(sites):,}. `millstream mirrors list` shows all."
    return join(
        element("h2", "Sites that merge into this cluster"),
        table(columns, map(_site_row, sites[:ROWS_MAX])),
        element("p", with_code(more), class_="quiet") if len(sites) > ROWS_MAX else None,
    )


def _site_row(site: Site) -> Sequence[object]:
    report = site.report or SiteReport(UNKNOWN)
    return (
        element("span", site.name, title=site.cluster_id and f"cluster {site.cluster_id}"),
        element("span", site.state.lower(), class_=_SITE_STYLES[site.state]),
        UNKNOWN if site.contact_ms is None else time_element(site.contact_ms),
        report.release,
        number(report.backlog),
        duration(report.backlog_age_s),
        number(report.lost),
        join(*(element("p", problem) for problem in site.problems())),
    )


def _mirror_row(mirror: MirrorStatus) -> Sequence[object]:
    totals = mirror.totals or Totals()
    state: Html | str
    if _is_promoted(totals):
        state = _state(STOPPED)
    elif mirror.fault and FAILED not in totals.states:
        state = element("span", "needs attention", class_="state bad", title=mirror.fault)
    elif mirror.problem:
        state = element(
            "span", f"{_other_side(mirror).lower()} not reachable", class_="state bad", title=mirror.problem
        )
    elif mirror.warning:
        state = element("span", "name used twice", class_="state bad", title=mirror.warning)
    else:
        state = _states(totals)
    return (
        element("a", mirror.name, href=address("mirrors", mirror.name)),
        mirror.bootstrap_servers,
        state,
        number(totals.topics),
        *_numbers(totals),
    )


def _is_promoted(totals: Totals) -> bool:
    """Whether all copies have become ordinary topics. The mirror then needs no source."""
    return totals.states.keys() == {STOPPED}


def _other_side(mirror: MirrorStatus) -> str:
    return "Target" if mirror.is_outgoing else "Source"


def _numbers(totals: Totals) -> tuple[str, str, str]:
    """The lag in records and in time, and the lost records."""
    if _is_promoted(totals):
        return NOT_COPYING, NOT_COPYING, number(totals.lost_records)
    copied = max(1, totals.partitions - totals.stopped_partitions)
    lag = at_least(totals.lag or 0, is_complete=totals.known_lags >= copied)
    behind = at_least(
        totals.behind_ms or 0, is_complete=totals.known_delays >= copied, text=lambda ms: duration(ms / 1000)
    )
    return lag, behind, number(totals.lost_records)


def _states(totals: Totals) -> Html | str:
    """The state to show for a mirror: failed or stalled if any topic is, else the state of all topics or "mixed"."""
    if not totals.states:
        return "no topics yet"
    if FAILED in totals.states:
        return _state(FAILED)
    if totals.stalled_partitions:
        return _state(STALLED)
    return _state(*totals.states) if len(totals.states) == 1 else element("span", "mixed", class_="state")


def _state(state: str, reason: str = "") -> Html:
    kind = "bad" if state in (FAILED, STALLED) else "good" if state == MirrorState.MIRRORING.name else ""
    word = "promoted" if state == STOPPED else state.lower().replace("_", " ")
    return element("span", word, class_=f"state {kind}".strip(), title=reason or None)


def mirror_page(mirror: MirrorStatus, *, skip: int = 0) -> Html:
    """The page of one mirror.

    `skip`: how many partitions are on the pages before this one. Failed partitions are listed first."""
    totals = mirror.totals or Totals()
    partitions = [(topic, each) for topic in mirror.topics for each in topic.partitions]
    lag, behind, lost = _numbers(totals)
    ends = ("#Next to send", "#End here") if mirror.is_outgoing else ("#End here", "#End there")
    columns = ("Topic", "#Partition", "State", "#Lag", "#Behind", *ends, "#Lost")
    is_promoted = _is_promoted(totals)
    sentences = [] if is_promoted else [each for each in (mirror.problem, mirror.warning) if each]
    if any(each.unaccepted_records for _, each in partitions):
        accept = ACCEPT_LOSS.format(mirror.name)
        sentences.append(f"Records were deleted before they were sent. `{accept}` ends the health warning.")
    events = [(topic.name, each.partition, event.text) for topic, each in partitions for event in each.events]
    skipped = [(each.kind, each.name, with_code(each.why)) for each in mirror.skipped]
    other_side = _other_side(mirror), mirror.bootstrap_servers or UNKNOWN
    empty = "There are no more." if skip else "It copies no topics yet."
    content = live(
        problems(sentences),
        _promotion_notes(mirror) if is_promoted else None,
        fact_list(other_side, ("Lag", lag), ("Behind", behind), ("Lost offsets", lost)),
        element("h2", "Partitions"),
        table(columns, [_partition_row(topic, each) for topic, each in partitions], empty),
        _steps(mirror.name, skip, len(partitions), totals.partitions),
        _listed("What the copy lacks", ("Topic", "#Partition", "What happened"), events),
        _listed("Not copied", ("Kind", "Name", "Why"), skipped),
    )
    return item_page(
        mirror.name, "Mirrors", content, None if mirror.is_outgoing or is_promoted else _change_form(mirror)
    )


def _promotion_notes(mirror: MirrorStatus) -> Html:
    return join(
        element("p", with_code(PROMOTED.format(mirror.name)), role="status"),
        element("p", SOURCE_GONE, class_="quiet", title=mirror.problem) if mirror.problem else None,
    )


def _listed(title: str, columns: Sequence[str], rows: Sequence[Sequence[object]]) -> Html | None:
    return join(element("h2", title), table(columns, rows[:ROWS_MAX]), _rest(len(rows))) if rows else None


def _rest(count: int) -> Html | None:
    """Says that a table has only the first of its rows."""
    if count <= ROWS_MAX:
        return None
    return element(
        "p", with_code(f"The first {ROWS_MAX} of {count:,}. `millstream mirrors status` shows more."), class_="quiet"
    )


def _steps(name: str, skip: int, shown: int, total: int) -> Html | None:
    """Which partitions are shown, with links to the others."""
    if shown == total:
        return None
    before = address("mirrors", name, skip=max(skip - ROWS_MAX, 0)) if skip else None
    after = address("mirrors", name, skip=skip + shown) if shown and skip + shown < total else None
    return element(
        "p",
        f"Partitions {skip + 1:,} to {skip + shown:,} of {total:,}. ",
        element("a", "← Before", href=before) if before else None,
        " " if before and after else None,
        element("a", "Next →", href=after) if after else None,
        class_="quiet",
    )


def _partition_row(topic: TopicStatus, each: PartitionStatus) -> Sequence[object]:
    reason = each.reason or topic.reason
    if reason and each.retry_in_ms is not None:
        reason += f" The next attempt is in {duration(each.retry_in_ms / 1000)}."
    state = element("div", _state(each.state), element("p", with_code(reason), class_="quiet") if reason else None)
    return (
        element("a", topic.name, href=address("topics", topic.name)),
        each.partition,
        state,
        *_delay_cells(each),
        number(None if each.end_offset < 0 else each.end_offset),
        number(None if each.source_end_offset < 0 else each.source_end_offset),
        number(each.lost_records),
    )


def _delay_cells(partition: PartitionStatus) -> tuple[str, str]:
    if partition.state == STOPPED:
        return NOT_COPYING, NOT_COPYING
    return number(partition.lag), duration(None if partition.behind_ms is None else partition.behind_ms / 1000)


def _change_form(mirror: MirrorStatus) -> Html:
    content = preview_form(
        address("mirrors", mirror.name, "change"),
        labelled("What", select("action", ACTIONS.items(), "")),
        labelled("Topics (regular expression)", text_field("topics", placeholder=".*")),
    )
    return folded_change("Pause, resume or promote", content)


def plan_page(plan: MirrorPlan) -> Html:
    back = address("mirrors", plan.mirror)
    target = back if plan.concerned and not plan.refusals else None
    effect = effect_of(_planned(plan), **_appearance(plan))
    return preview_page(effect, target, {"action": plan.action, "topics": plan.topics}, back)


def _planned(plan: MirrorPlan) -> MirrorChange:
    preview = Outcome([] if plan.refusals else plan.concerned, plan.messages)
    return change_of(ChangeTopics(plan.mirror, plan.action, plan.topics), preview)


def _appearance(plan: MirrorPlan) -> dict[str, Any]:
    concerned = f"This concerns {count_text(len(plan.concerned), 'topic')}:" if plan.concerned else "No topic matches."
    topics = element("ul", *[element("li", topic) for topic in plan.concerned[:ROWS_MAX]])
    return {
        "title": f"{plan.action.capitalize()} is not possible now" if plan.refusals else ACTIONS[plan.action],
        "button": plan.action.capitalize(),
        # The messages have numbers that move. A further message is a further loss.
        "basis": [plan.concerned, len(plan.messages)],
        "notes": plan.refusals,
        "details": join(element("p", concerned), topics),
    }
