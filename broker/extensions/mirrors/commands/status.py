"""Collects the status of mirrors from the metadata and from all nodes, for users and for metrics."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Mapping
from operator import itemgetter
from typing import NamedTuple

from millstream.broker.client.mirrors import STALLED, Event, MirrorStatus, PartitionStatus, TopicStatus, Totals
from millstream.broker.event_loop.slices import Steps
from millstream.broker.extensions.mirrors.asking import ask_status
from millstream.broker.extensions.mirrors.incoming.mirrored_partition import MirroredPartition
from millstream.broker.extensions.mirrors.mirrors import Mirrors
from millstream.broker.extensions.mirrors.outgoing.holds import led_offsets
from millstream.broker.handler_support.other_nodes import other_nodes
from millstream.broker.metadata import NO_LEADER, MetadataImage, MirrorEvent, MirrorEventKind, MirrorState, MirrorTopic
from millstream.broker.operations.mirror_settings import PROMPT_S, MirrorSettings
from millstream.broker.text.mirror_secrets import shown
from millstream.broker.wire.mirror_commands import DescribeMirrors

_TEXTS = {
    MirrorEventKind.EXPIRED: "the source deleted these records before they were copied",
    MirrorEventKind.CUT: "the source did not have these records, so they were deleted here",
    MirrorEventKind.TOMBSTONES: (
        "nothing was copied for longer than delete.retention.ms, so tombstones may be missing: keys that were "
        "deleted at the source can live on here. To be sure, delete the topic here, and it is copied again"
    ),
}

_NAMES = {int(state): state.name for state in MirrorState}


async def describe(mirrors: Mirrors, command: DescribeMirrors) -> list[MirrorStatus]:
    """The status of one mirror or of all: their states from the metadata, and the progress that each node reports."""
    services = mirrors.services
    if command.of_node:
        return await services.slices.run(_of_node(mirrors, command))
    image = services.metadata.image
    statuses, chosen = await services.slices.run(_known(image, command))
    names = None if command.rows_max is None else [row.topic for rows in chosen.values() for row in rows]
    question = DescribeMirrors(command.name, of_node=True, topics=names)
    own = await services.slices.run(_of_node(mirrors, question))
    answers = await asyncio.gather(*(ask_status(services, node_id, question) for node_id in other_nodes(services)))
    return await services.slices.run(_merged(statuses, chosen, [own, *answers]))


async def describe_one(mirrors: Mirrors, name: str) -> MirrorStatus:
    """The status of one mirror. Raises KafkaError if there is no mirror with this name."""
    mirrors.known(name)
    [status] = await describe(mirrors, DescribeMirrors(name))
    return status


# --- what the metadata know -----------------------------------------------------------------------------------------


class _Row(NamedTuple):
    """The partitions of one topic that a status lists.

    Rows are sorted by `is_later` and `topic`. In a paged status, `is_later` is false only for failed topics, so they
    come first."""

    is_later: bool
    topic: str
    mirrored: MirrorTopic
    partitions: range
    # The partitions without a leader, which nobody copies.
    offline: frozenset[int]


def _known(
    image: MetadataImage, command: DescribeMirrors
) -> Steps[tuple[dict[str, MirrorStatus], dict[str, list[_Row]]]]:
    """From the metadata: a status without progress for each mirror, and the partitions to list for each."""
    has_pages = command.rows_max is not None
    statuses = {
        each.name: MirrorStatus(
            each.name,
            bootstrap_servers=each.settings.get("bootstrap.servers", ""),
            source_cluster_id=each.source_cluster_id,
            settings=shown(each.settings),
            totals=Totals() if has_pages else None,
        )
        for each in image.mirrors.values()
        if command.name in ("", each.name)
    }
    rows: dict[str, list[_Row]] = {name: [] for name in statuses}
    for mirrored in image.mirror_topics.values():
        yield
        topic = image.topics_by_id.get(mirrored.topic_id)
        if topic is None or mirrored.mirror not in statuses:
            continue
        state, count = mirrored.state, len(topic.partitions)
        if any(each.state == MirrorState.FAILED for each in mirrored.partitions.values()):
            state = MirrorState.FAILED
        if state == MirrorState.FAILED or mirrored.waits_after_restore:
            reasons = (mirrored.reason, *(partition.reason for partition in mirrored.partitions.values()))
            status = statuses[mirrored.mirror]
            status.fault = status.fault or f"{topic.name}: {next(filter(None, reasons), _NAMES[state])}"
        is_later = has_pages and state != MirrorState.FAILED
        offline = frozenset(each.partition for each in topic.partitions if each.leader == NO_LEADER)
        rows[mirrored.mirror].append(_Row(is_later, topic.name, mirrored, range(count), offline))
        if (totals := statuses[mirrored.mirror].totals) is not None:
            totals.topics += 1
            totals.partitions += count
            totals.stopped_partitions += count if state == MirrorState.STOPPED else 0
            totals.stalled_partitions += sum(mirrored.state_of(index) is MirrorState.MIRRORING for index in offline)
            name = _NAMES[state]
            totals.states[name] = totals.states.get(name, 0) + 1
            for each in mirrored.partitions.values():
                totals.lost_records += each.lost_records
    for name, found in rows.items():
        found.sort(key=itemgetter(0, 1))
        if command.rows_max is not None:
            rows[name] = _page(found, command.skip, command.rows_max)
    return statuses, rows


def _page(rows: list[_Row], skip: int, most: int) -> list[_Row]:
    page, first = [], 0
    for row in rows:
        count = len(row.partitions)
        partitions = row.partitions[max(0, skip - first) : max(0, skip + most - first)]
        if partitions:
            page.append(row._replace(partitions=partitions))
        first += count
        if first >= skip + most:
            break
    return page


# --- what the nodes know --------------------------------------------------------------------------------------------


def _of_node(mirrors: Mirrors, command: DescribeMirrors) -> Steps[list[MirrorStatus]]:
    """This node's part of the status: the partitions that it leads, and the last refresh of mirrors that it runs."""
    name, found = command.name, []
    listed = None if command.topics is None else frozenset(command.topics)
    for link in list(mirrors.links.values()):
        if name not in ("", link.name):
            continue
        status = MirrorStatus(link.name, totals=None if listed is None else Totals())
        refresher = mirrors.refreshers.get(link.name)
        if refresher is not None:
            status.node_id, status.refreshed_ms = mirrors.services.node_id, refresher.refreshed_ms
            status.problem, status.fault, status.skipped = refresher.problem, refresher.fault, refresher.skipped
        topics: dict[str, TopicStatus] = {}
        for mirrored in list(link.mirrored_partitions.values()):
            yield
            idle_s = time.monotonic() - mirrored.progress.advanced_s
            is_stalled = mirrored.is_wanted and idle_s > link.settings.stalled_s(mirrored.problem)
            if status.totals is not None:
                status.totals.add(*_delay(mirrored, link.settings, time.monotonic(), is_stalled=is_stalled))
                status.totals.stalled_partitions += is_stalled
            name_of_topic = mirrored.partition.topic
            if listed is None or name_of_topic in listed:
                topic = topics.setdefault(name_of_topic, TopicStatus(name_of_topic, ""))
                topic.partitions.append(_live(mirrored, link.settings, mirrors.services.node_id, is_stalled=is_stalled))
        status.topics = list(topics.values())
        found.append(status)
    for other, sender in list(mirrors.senders.items()):
        if name in ("", other):
            found.append((yield from sender.status()))
    for mirror in mirrors.services.metadata.image.mirrors.values():
        if name in ("", mirror.name) and mirror.is_outgoing:
            found.append((yield from led_offsets(mirrors.services, mirror)))
    found += [MirrorStatus(other, problem=why) for other, why in mirrors.problems.items() if name in ("", other)]
    return found


def _delay(
    mirrored: MirroredPartition, settings: MirrorSettings, now_s: float, *, is_stalled: bool
) -> tuple[int | None, int | None]:
    """How far a copy is behind: the `lag` and `behind_ms` of its status."""
    progress = mirrored.progress
    is_known = progress.source_end >= 0 and mirrored.is_wanted  # a paused copy does not ask for the source's end
    lag = max(0, progress.source_end - mirrored.durable_end_offset) if is_known else None
    if progress.complete_s is None and progress.first_answered_s is not None:
        return lag, round((now_s - progress.first_answered_s) * 1000)
    if progress.complete_s is None:
        return lag, round((now_s - progress.advanced_s) * 1000) if is_stalled else None
    behind_s = now_s - progress.complete_s
    prompt_s = max(PROMPT_S, settings.fetch_wait_max_ms / 1000 + PROMPT_S / 2)  # an idle source answers only then
    return lag, 0 if behind_s < prompt_s and not mirrored.problem else round(behind_s * 1000)


def _live(mirrored: MirroredPartition, settings: MirrorSettings, node_id: int, *, is_stalled: bool) -> PartitionStatus:
    now_s = time.monotonic()
    lag, behind_ms = _delay(mirrored, settings, now_s, is_stalled=is_stalled)
    return PartitionStatus(
        mirrored.partition.index,
        STALLED if is_stalled else "",
        node_id=node_id,
        end_offset=mirrored.durable_end_offset,
        source_end_offset=mirrored.progress.source_end,
        lag=lag,
        behind_ms=behind_ms,
        bytes_copied=mirrored.progress.bytes_copied,
        source_epoch=mirrored.mirrored_epoch,
        reason=mirrored.problem,
        retry_in_ms=round((mirrored.retry_at_s - now_s) * 1000)
        if mirrored.problem and mirrored.retry_at_s > now_s
        else None,
    )


# --- both -----------------------------------------------------------------------------------------------------------


def _merged(
    statuses: dict[str, MirrorStatus], chosen: Mapping[str, list[_Row]], answers: Iterable[list[MirrorStatus]]
) -> Steps[list[MirrorStatus]]:
    """Combine what the metadata list (`statuses`, `chosen`) with the progress in the nodes' `answers`."""
    live: dict[tuple[str, str, int], PartitionStatus] = {}
    ends: dict[tuple[str, int], int] = {}
    for status in [status for answer in answers for status in answer]:
        known = statuses.get(status.name)
        if known is None:
            continue
        known.problem, known.warning = known.problem or status.problem, known.warning or status.warning
        known.fault = known.fault or status.fault
        if status.node_id >= 0:
            known.node_id, known.refreshed_ms, known.skipped = status.node_id, status.refreshed_ms, status.skipped
            known.table_end_offset = status.table_end_offset
        if known.is_outgoing:
            known.topics += status.topics  # the metadata do not list the topics of an outgoing mirror
            ends.update(((topic, index), end) for topic, found in status.ends.items() for index, end in found.items())
            continue
        if known.totals is not None and status.totals is not None:
            known.totals.add_progress(status.totals)
        for topic in status.topics:
            yield
            for each in topic.partitions:
                live[status.name, topic.name, each.partition] = each
    for status in statuses.values():
        if status.is_outgoing:
            _complete_outgoing(status, ends)
    for name, rows in chosen.items():
        for row in rows:
            yield
            partitions = [
                _of_partition(row.mirrored, index, live.get((name, row.topic, index)) or _unreported(row, index))
                for index in row.partitions
            ]
            state = MirrorState(row.mirrored.state).name
            statuses[name].topics.append(TopicStatus(row.topic, state, row.mirrored.reason, partitions))
    return sorted(statuses.values(), key=lambda each: each.name)


def _complete_outgoing(status: MirrorStatus, ends: Mapping[tuple[str, int], int]) -> None:
    """Add the lags and totals to the status of an outgoing mirror.

    `ends` are the high watermarks that the leaders have just reported. Those of the mirror can be a second old."""
    if status.node_id < 0:
        status.problem = status.problem or "the node that runs this mirror has not begun, or does not answer"
    for topic in status.topics:
        for each in topic.partitions:
            if each.end_offset >= 0 and (end := ends.get((topic.name, each.partition))) is not None:
                each.source_end_offset = max(each.source_end_offset, end)
                each.lag = max(0, each.source_end_offset - each.end_offset)
    if status.totals is None:
        return
    for topic in status.topics:
        status.totals.topics += 1
        status.totals.partitions += len(topic.partitions)
        failed = MirrorState.FAILED.name
        state = failed if any(each.state == failed for each in topic.partitions) else topic.state
        status.totals.states[state] = status.totals.states.get(state, 0) + 1
        for each in topic.partitions:
            status.totals.add(each.lag, each.behind_ms)
            status.totals.lost_records += each.lost_records
            status.totals.stalled_partitions += each.state == STALLED


def _unreported(row: _Row, index: int) -> PartitionStatus:
    if index in row.offline:
        return PartitionStatus(index, STALLED, reason="the partition has no leader in this cluster")
    return PartitionStatus(index, "")


def _of_partition(mirrored: MirrorTopic, index: int, status: PartitionStatus) -> PartitionStatus:
    known = mirrored.partition(index)
    if status.state != STALLED or mirrored.state_of(index) is not MirrorState.MIRRORING:
        status.state = mirrored.state_of(index).name
    status.lost_records = known.lost_records
    status.reason = known.reason or status.reason
    status.events = [_event(event) for event in known.events]
    if known.end_offset >= 0:
        status.end_offset, status.source_epoch = known.end_offset, known.leader_epoch
    return status


def _event(event: MirrorEvent) -> Event:
    kind = MirrorEventKind(event.kind)
    return Event(kind.name.lower(), event.at_ms, event.offset, event.end_offset, _TEXTS[kind])
