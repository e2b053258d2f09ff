"""The sites whose merging mirrors write to a cluster, as that cluster's clients see them.

Each site has a compacted topic there. Every transaction of the site ends with a `Sender` in that topic, so the last
record says who sends, when, and how the site is doing. Its timestamp is by the clock of the centre. A site without
records writes a `Sender` alone. The mirror's `outgoing/site_table.py` describes the other records.
"""

from __future__ import annotations

import re
import time
from collections.abc import Sequence
from enum import StrEnum

import msgspec

from millstream.broker.client.client import Client
from millstream.broker.client.comparing import BYTES_PER_OFFSET, FIRST_WINDOW, Log
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.errors import ClientError
from millstream.broker.client.offsets import first_offsets, list_offsets
from millstream.protocol import KafkaError
from millstream.protocol.messages.list_offsets import LATEST
from millstream.protocol.records import Record

SITE_TOPIC = "mirror-site.{}.internal"
SITE_TOPICS = re.compile(r"mirror-site\.(.+)\.internal")
# The header that each merged record gets. Its value is the name of the mirror.
SITE_HEADER = "mirror.site"
# The key of a `Sender` is this and its cluster id, so that compaction keeps the last one of each cluster.
SENDER_KEY = b"sender "
# The longest time between two reports of a connected site.
REPORT_S = 50.0
# A site counts as silent after this time, in which it has missed two reports.
SILENT_S = 120.0
SILENT_ADVICE = (
    "The site is switched off, its link is down, or it cannot log in. Its numbers are those of its last contact. If it "
    "is closed for good: millstream mirrors remove-site {}"
)
NO_REPORTS = "The release of this site sends no reports, so nobody here can tell whether it is idle or down."


class SiteReport(msgspec.Struct, omit_defaults=True, frozen=True):
    """What a site says about itself. The numbers are those of its merging mirror, and None if it does not know them."""

    release: str
    # How many offsets are not sent yet, and for how long the centre has lacked some.
    backlog: int | None = None
    backlog_age_s: int | None = None
    # How many offsets were deleted before they were sent.
    lost: int | None = None
    # How many mirrors of the site fail, and the names and reasons of the first ones.
    failing: int = 0
    failures: tuple[str, ...] = ()


class Sender(msgspec.Struct, omit_defaults=True, frozen=True):
    """The node that has written a transaction. `run` is random, and lasts while the mirror runs on that node."""

    cluster: str
    node: int
    run: str
    # When records were last sent. None if this transaction has some, and -1 if none were ever sent.
    sent_ms: int | None = None
    # The cluster id of another site that sends under the same name, or "".
    twin: str = ""
    # None if the site's release has no reports.
    report: SiteReport | None = None


class SiteState(StrEnum):
    """In the order of their urgency."""

    SILENT = "SILENT"  # its reports have stopped
    FAILING = "FAILING"  # its last report has a failing mirror
    UNKNOWN = "UNKNOWN"  # it has sent no report, or its topic cannot be read
    OK = "OK"


class Site(msgspec.Struct):
    """`sent_ms` is None if the site has sent no record, or if `problem` says why its topic cannot be read.

    `contact_ms` is the time of its last records or report."""

    name: str
    cluster_id: str | None = None
    sent_ms: int | None = None
    problem: str = ""
    state: SiteState = SiteState.UNKNOWN
    contact_ms: int | None = None
    report: SiteReport | None = None

    def problems(self) -> list[str]:
        """The site's silence, its failing mirrors, and then `problem`."""
        problems = ["no report for more than two minutes"] if self.state is SiteState.SILENT else []
        if self.report is not None:
            problems += self.report.failures
            if (others := self.report.failing - len(self.report.failures)) > 0:
                problems.append(f"{others} more of its mirrors fail")
        return [*problems, self.problem] if self.problem else problems


def list_sites(client: Client, refusal: type[Exception] = KafkaError) -> list[Site]:
    """The sites whose topics the client's user may describe, the most urgent first. Raises ClientError or KafkaError.

    `refusal` is what the client raises for a topic that its user may not read."""
    sites, led = [], []
    for topic in client.retry(lambda: client.metadata(None)).topics:
        if match := SITE_TOPICS.fullmatch(topic.name or ""):
            if any(partition.leader_id >= 0 for partition in topic.partitions):
                led.append(match[1])
            else:
                sites.append(Site(match[1], problem=f"{topic.name} is offline"))
    try:
        records = _last_records(client, led)
    except (ClientError, KafkaError, refusal):
        records = {}  # reading them one by one shows which topic has the error
    now_ms = time.time_ns() // 1_000_000
    for name in led:
        try:
            sites.append(site_of(name, records[name], now_ms) if name in records else read_site(client, name))
        except (ClientError, KafkaError, refusal) as error:
            sites.append(Site(name, problem=f"{SITE_TOPIC.format(name)} cannot be read: {error}"))
    return sorted(sites, key=lambda site: (list(SiteState).index(site.state), site.name))


def _last_records(client: Client, names: Sequence[str]) -> dict[str, Record]:
    """The last record of each site's topic, with a few requests for all. One that is not near the end is left out."""
    if not names:
        return {}
    tables = {(SITE_TOPIC.format(name), 0): name for name in names}
    starts = first_offsets(client, tables)
    ends = {table: end.offset for table, end in list_offsets(client, tables, LATEST, read_committed=True).items()}
    positions = {table: max(starts[table], end - FIRST_WINDOW) for table, end in ends.items()}
    progress = Progress(positions, ends, True, FIRST_WINDOW * BYTES_PER_OFFSET)
    return {tables[table]: record for table, records in consume(client, progress) for record in records}


def read_site(client: Client, name: str) -> Site:
    """Raises ClientError or KafkaError."""
    log = Log(client, (SITE_TOPIC.format(name), 0))
    return site_of(name, log.last_record(log.start(), log.end()), time.time_ns() // 1_000_000)


def site_of(name: str, last_record: Record | None, now_ms: int) -> Site:
    """Raises ClientError if no site has written the record."""
    if last_record is None:
        return Site(name)
    sender, contact_ms = decode_sender(last_record), last_record.timestamp
    sent_ms = contact_ms if sender.sent_ms is None else sender.sent_ms
    problem = twins_sentence(name, sender.cluster, sender.twin) if sender.twin else ""
    state = _state(sender.report, (now_ms - contact_ms) / 1000)
    return Site(name, sender.cluster, None if sent_ms < 0 else sent_ms, problem, state, contact_ms, sender.report)


def _state(report: SiteReport | None, quiet_s: float) -> SiteState:
    if report is None:
        return SiteState.UNKNOWN  # a release without reports is also quiet while it has no records
    if quiet_s > SILENT_S:
        return SiteState.SILENT
    return SiteState.FAILING if report.failing else SiteState.OK


def decode_sender(record: Record) -> Sender:
    """Raises ClientError."""
    try:
        return msgspec.json.decode(record.value or b"", type=Sender)
    except msgspec.DecodeError:
        raise ClientError(f"no mirror has written the record at offset {record.offset} of a site's topic") from None


def twins_sentence(name: str, one: str, other: str) -> str:
    who = f"copies of one disk, with cluster id {one}" if one == other else f"the clusters {one} and {other}"
    return (
        f"two sites have the same name, {name}: {who}. The records of both arrive, but their header does not tell them "
        "apart. Give the mirror of one site another name in its set-up file"
    )
