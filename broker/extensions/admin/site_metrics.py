"""Metrics of the sites that merge into this cluster. A node reports those whose table it leads.

Imported only if there are such tables."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from functools import partial

from millstream.broker.client.errors import ClientError
from millstream.broker.client.sites import SITE_TOPICS, Site, SiteState, site_of
from millstream.broker.extensions.admin.text_format import family, labels
from millstream.broker.log import awaited
from millstream.broker.partition import IsolationLevel, Partition
from millstream.broker.text.printing import excerpt
from millstream.protocol import KafkaError
from millstream.protocol.records import Record, read_batch_header, read_records
from millstream.wal import StorageError

# How many markers of transactions may follow the last record of a table.
MARKERS_MAX = 100
# The limit for a decompressed batch of a table. A site writes up to 64 KB at once.
BATCH_BYTES_MAX = 1024 * 1024
RELEASE_CHARACTERS_MAX = 40


async def read_sites(partitions: Sequence[Partition], now_ms: int) -> list[Site]:
    sites = []
    for partition in partitions:
        if partition.is_leader and partition.index == 0 and (match := SITE_TOPICS.fullmatch(partition.topic)):
            try:
                record = await awaited(partition.log.without_blocking(partial(_last_record, partition)))
                sites.append(site_of(match[1], record, now_ms))
            except (ClientError, KafkaError, StorageError) as error:
                sites.append(Site(match[1], problem=str(error)))
            await asyncio.sleep(0)  # a centre can have thousands
    return sites


def _last_record(partition: Partition) -> Record | None:
    """It may be that of an aborted round, whose report is just as true."""
    committed = IsolationLevel.READ_COMMITTED
    for offset in reversed(range(partition.log.log_start_offset, partition.end_offset(committed))[-MARKERS_MAX:]):
        batch = partition.read(offset, max_bytes=1, isolation=committed, at_least_one_batch=True).records
        if not batch or (header := read_batch_header(batch)).is_control:
            continue
        if records := read_records(batch, 0, header, decompressed_bytes_max=BATCH_BYTES_MAX):
            return records[-1]
    return None


def site_families(sites: Sequence[Site], now_ms: int) -> Iterator[str]:
    reports = [(labels(site=site.name), site.report) for site in sites if site.report is not None]
    yield from family(
        "millstream_site_info",
        "Always 1. The label `release` is empty for a site that sends no reports.",
        [(labels(site=site.name, release=_release(site)), 1) for site in sites],
    )
    yield from family(
        "millstream_site_silent",
        "1 if the site has sent no report for two minutes, and otherwise 0.",
        [(labels(site=site.name), int(site.state is SiteState.SILENT)) for site in sites if site.report is not None],
    )
    yield from family(
        "millstream_site_last_contact_seconds",
        "Time since the site's last report or records.",
        [
            (labels(site=site.name), max(0, now_ms - site.contact_ms) / 1000)
            for site in sites
            if site.contact_ms is not None
        ],
    )
    yield from family(
        "millstream_site_failing_mirrors",
        "Mirrors of the site that fail, as of its last report.",
        [(of_site, report.failing) for of_site, report in reports],
    )
    yield from family(
        "millstream_site_backlog_records",
        "Offsets that the site had not sent at its last report.",
        [(of_site, report.backlog) for of_site, report in reports if report.backlog is not None],
    )
    yield from family(
        "millstream_site_backlog_age_seconds",
        "For how long this cluster had lacked records of the site at its last report.",
        [(of_site, report.backlog_age_s) for of_site, report in reports if report.backlog_age_s is not None],
    )
    yield from family(
        "millstream_site_lost_records",
        "Offsets that were deleted at the site before it had sent them.",
        [(of_site, report.lost) for of_site, report in reports if report.lost is not None],
    )


def _release(site: Site) -> str:
    return "" if site.report is None else excerpt(site.report.release, RELEASE_CHARACTERS_MAX)
