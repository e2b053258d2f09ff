"""The sites whose merging mirrors write to a cluster, as that cluster's clients see them.

Each site has a compacted topic there. Every transaction of the site ends with a `Sender` in that topic, so the last
record says who sends, when, and how the site is doing. Its timestamp is by the clock of the centre. A site without
records writes a `Sender` alone. The mirror's `outgoing/site_table.py` describes the other records.
"""

from __future__ import annotations

import re

import msgspec

from millstream.broker.client.client import Client
from millstream.broker.client.comparing import Log
from millstream.broker.client.errors import ClientError
from millstream.protocol import KafkaError
from millstream.protocol.records import Record

SITE_TOPIC = "mirror-site.{}.internal"
SITE_TOPICS = re.compile(r"mirror-site\.(.+)\.internal")
# The header that each merged record gets. Its value is the name of the mirror.
SITE_HEADER = "mirror.site"
# The key of a `Sender` is this and its cluster id, so that compaction keeps the last one of each cluster.
SENDER_KEY = b"sender "
# The longest time between two reports of a connected site.
REPORT_S = 50.0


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


class Site(msgspec.Struct):
    """`sent_ms` is None if the site has sent no record, or if `problem` says why its topic cannot be read."""

    name: str
    cluster_id: str | None = None
    sent_ms: int | None = None
    problem: str = ""


def list_sites(client: Client, refusal: type[Exception] = KafkaError, count_max: int | None = None) -> list[Site]:
    """The first sites, by name, whose topics the client's user may describe. Raises ClientError or KafkaError.

    `refusal` is what the client raises for a topic that its user may not read."""
    topics = client.retry(lambda: client.metadata(None)).topics
    found = {match[1]: topic for topic in topics if (match := SITE_TOPICS.fullmatch(topic.name or ""))}
    sites = []
    for name in sorted(found)[:count_max]:
        topic = found[name]
        try:
            is_led = any(each.leader_id >= 0 for each in topic.partitions)
            sites.append(read_site(client, name) if is_led else Site(name, problem=f"{topic.name} is offline"))
        except (ClientError, KafkaError, refusal) as error:
            sites.append(Site(name, problem=f"{topic.name} cannot be read: {error}"))
    return sites


def read_site(client: Client, name: str) -> Site:
    """Raises ClientError or KafkaError."""
    log = Log(client, (SITE_TOPIC.format(name), 0))
    record = log.last_record(log.start(), log.end())
    if record is None:
        return Site(name)
    sender = decode_sender(record)
    sent_ms = record.timestamp if sender.sent_ms is None else sender.sent_ms
    problem = twins_sentence(name, sender.cluster, sender.twin) if sender.twin else ""
    return Site(name, sender.cluster, None if sent_ms < 0 else sent_ms, problem)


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
        "apart. Give one site a mirror with another name, which sends the records of that site again"
    )
