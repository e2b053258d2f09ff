"""`millstream mirrors list` and `status`: how far the mirrored topics are, and what they lack."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from millstream.broker.client.client import Client
from millstream.broker.client.mirrors import (
    ACCEPT_LOSS,
    LATE,
    NEXT_STEPS,
    STALLED,
    STOPPED,
    MirrorStatus,
    TopicStatus,
    describe_mirror,
    describe_mirrors,
)
from millstream.broker.client.sites import list_sites
from millstream.broker.tools.cli.mirrors.options import Name, Topics
from millstream.broker.tools.cli.mirrors.promote import compare_with_source, not_copied
from millstream.broker.tools.cli.mirrors.sites import SITE_COLUMNS, show_site, site_row
from millstream.broker.tools.cli.options import Json
from millstream.broker.tools.cli.output import counted, show, show_json, show_rows
from millstream.protocol import ErrorCode, KafkaError

PARTITION_COLUMNS = {
    "topic": "TOPIC",
    "partition": "PARTITION",
    "state": "STATE",
    "end_offset": "END",
    "lag": "LAG",
    "behind_s": "BEHIND (S)",
    "lost_records": "LOST",
    "node_id": "NODE",
}


def list_all(client: Client, as_json: Json = False) -> None:
    """List the mirrors of this cluster, and the sites that merge their records into it.

    Silent sites come first, and then failing ones. BACKLOG counts the offsets that a site had not sent at its last
    contact, and AGE says for how long this cluster had lacked some.
    """
    rows = [
        {
            "name": status.name,
            "source": status.bootstrap_servers,
            "topics": len(status.topics),
            "failed": sum(topic.state == "FAILED" or _has_failed(topic) for topic in status.topics),
            "stalled": sum(any(each.state == STALLED for each in topic.partitions) for topic in status.topics),
            "lag": _total_lag(status),
            "problem": status.problem or status.fault or status.warning or _late_problem(status),
        }
        for status in describe_mirrors(client)
    ]
    columns = {
        "name": "MIRROR",
        "source": "OTHER CLUSTER",
        "topics": "TOPICS",
        "failed": "FAILED",
        "stalled": "STALLED",
        "lag": "LAG",
        "problem": "PROBLEM",
    }
    sites = list(map(site_row, list_sites(client)))
    if as_json:
        show_json([*rows, *(dict.fromkeys(columns) | site for site in sites)])
        return
    if rows or not sites:
        show_rows(rows, columns=columns, as_json=False, empty="There are no mirrors.")
    if rows and sites:
        show("")
    if sites:
        show_rows(sites, columns=SITE_COLUMNS, as_json=False)


def _late_problem(status: MirrorStatus) -> str | None:
    """A message about records that the source got after the promotion, if the last refresh has found any."""
    return next((f"{LATE}: {each.name}: {each.why}" for each in status.skipped if each.kind == LATE), None)


def _has_failed(topic: TopicStatus) -> bool:
    return any(partition.state == "FAILED" for partition in topic.partitions)


def _total_lag(status: MirrorStatus) -> int | None:
    """The sum of the lags of all mirrored partitions. None if the lag of a partition is not known."""
    lags = [partition.lag for topic in status.topics for partition in topic.partitions if topic.state != STOPPED]
    return (
        None if None in lags or (status.problem and not status.topics) else sum(lag for lag in lags if lag is not None)
    )


def status(client: Client, name: Name, topics: Topics = ".*", as_json: Json = False) -> None:
    """Show the state of each copied partition, how far it is behind, and what it lacks.

    LAG is how many offsets the source is ahead. BEHIND is the time since the copy had everything that the source had.
    LOST counts records that the source deleted before they were copied, and those that you skipped. At a centre, the
    name can be that of a site.
    """
    from millstream.broker.text.patterns import name_matcher

    try:
        found = describe_mirror(client, name)
    except KafkaError as error:
        sites = list_sites(client) if error.code is ErrorCode.RESOURCE_NOT_FOUND else []
        if (site := next((site for site in sites if site.name == name), None)) is None:
            raise
        show_site(site, as_json=as_json)
        return
    matches, has_topics = name_matcher(topics), bool(found.topics)
    found.topics = [topic for topic in found.topics if matches(topic.name)]
    doubts = _add_late_records(client, found, topics)
    if as_json:
        show_json(msgspec.to_builtins(found) | ({"unchecked": doubts} if doubts else {}))
        return
    direction = "to" if found.is_outgoing else "from"
    show(f"{name} copies {direction} {found.bootstrap_servers} (cluster {found.source_cluster_id or 'unknown'}).")
    if found.problem:
        show(f"Problem: {found.problem}")
    if found.warning:
        show(f"Warning: {found.warning}.")
    rows = [
        {
            "topic": topic.name,
            **{key: getattr(partition, key) for key in ("partition", "state", "end_offset", "lag", "lost_records")},
            "behind_s": None if partition.behind_ms is None else round(partition.behind_ms / 1000),
            "node_id": partition.node_id if partition.node_id >= 0 else None,
        }
        for topic in found.topics
        for partition in topic.partitions
    ]
    is_connecting = found.refreshed_ms is None and not found.problem
    empty = "It is still connecting to the other cluster." if is_connecting else "It copies no topics yet."
    if has_topics and not found.topics:
        empty = f"None of its topics matches {topics!r}."
    show_rows(rows, columns=PARTITION_COLUMNS, as_json=False, empty=empty)
    show(*doubts, *_remarks(found))


def _add_late_records(client: Client, found: MirrorStatus, topics: str) -> list[str]:
    """Check now for records that the source got after the promotion, and add them to `found`.

    The status can be a minute old, and the user may be about to delete the source cluster. Returns messages about what
    could not be checked."""
    if not any(topic.state == STOPPED for topic in found.topics):
        return []
    outcome = compare_with_source(client, found.name, topics, is_brief=True)
    if outcome.late or not outcome.messages:
        found.skipped = [*(each for each in found.skipped if each.kind != LATE), *outcome.late]
    return outcome.messages


def _remarks(found: MirrorStatus) -> Iterator[str]:
    """Everything that needs a sentence: failures, errors, lost records, what was skipped, and what to do next."""
    for topic in found.topics:
        if topic.reason:
            yield f"{topic.name}: {topic.reason}."
        for partition in topic.partitions:
            place = f"{topic.name}-{partition.partition}"
            if partition.reason:
                again = (
                    "" if partition.retry_in_ms is None else f" Next attempt in {partition.retry_in_ms / 1000:.0f} s."
                )
                yield f"{place}: {partition.reason}.{again}"
            for event in partition.events:
                yield f"{place}, offsets {event.offset} to {event.end_offset - 1}: {event.text}."
    if lost := sum(each.unaccepted_records for topic in found.topics for each in topic.partitions):
        accept = ACCEPT_LOSS.format(found.name)
        yield f"Deleted before they were sent: {counted(lost, 'record')}. `{accept}` ends the health warning."
    yield from not_copied(found.name, found.skipped)
    states = {partition.state for topic in found.topics for partition in topic.partitions}
    for state in sorted(states & NEXT_STEPS.keys()):
        yield f"{state}: {NEXT_STEPS[state].format(found.name)}."
