"""The page /metrics, in Prometheus' text format.

The names are those of Kafka's JMX metrics with the rules of Strimzi, which dashboards for Kafka use, and those of
kafka_exporter for topics and groups. Names of our own begin with `millstream_`. A value that belongs to the cluster
comes from one node only, so that sums over all nodes are right.

The page is written in slices, and sent while it is written. `?partitions=false` leaves out what exists for each
partition.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Iterable, Iterator
from dataclasses import dataclass
from itertools import chain
from typing import TypeVar

from millstream.broker.event_loop.slices import Steps
from millstream.broker.extensions.admin.appended import Appended
from millstream.broker.extensions.admin.group_lag import committed_offsets
from millstream.broker.extensions.admin.group_metrics import LagReader, group_families, share_group_families
from millstream.broker.extensions.admin.meter import ApiCounts
from millstream.broker.extensions.admin.node_metrics import IdleShare, health_families, node_families, process_families
from millstream.broker.extensions.admin.own_node import connect_to_any
from millstream.broker.extensions.admin.page_slices import PageSlices
from millstream.broker.extensions.admin.partition_metrics import partition_families, survey_replicas, tiering_families
from millstream.broker.extensions.admin.share_lag import add_share_offsets
from millstream.broker.extensions.admin.sources import MetricsSources
from millstream.broker.extensions.admin.text_format import Sample, family, labels, single, summary
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.cluster_health import findings_of_cluster
from millstream.broker.metadata import NO_LEADER, BrokerRegistration, MetadataImage, PartitionImage
from millstream.broker.text.hosts import host_and_port
from millstream.protocol.errors import ErrorCode

T = TypeVar("T")

# The page is sent in parts of about this size.
PART_CHARACTERS = 64 * 1024
LINES_PER_STEP = 20

# The errors that Kafka counts as failed requests. It leaves out the expected ones, such as that of a moved leader.
_FAILURES = {
    "Produce": (
        ErrorCode.UNKNOWN_SERVER_ERROR,
        ErrorCode.NOT_ENOUGH_REPLICAS,
        ErrorCode.INVALID_RECORD,
        ErrorCode.INVALID_TIMESTAMP,
        ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
        ErrorCode.UNKNOWN_PRODUCER_ID,
        ErrorCode.INVALID_PRODUCER_EPOCH,
    ),
    "Fetch": (ErrorCode.UNKNOWN_SERVER_ERROR, ErrorCode.CORRUPT_MESSAGE),
}
_SITE_TABLE_PREFIX = "mirror-site."


@dataclass(frozen=True, slots=True)
class _Topics:
    """Partitions of the cluster by state. Only the active controller counts them."""

    partitions: int = 0
    offline: int = 0
    not_preferred: int = 0


async def _mirror_lines(services: Services) -> Iterable[str]:
    from millstream.broker.extensions.admin.mirror_metrics import mirror_families, read_mirrors

    return mirror_families(await read_mirrors(services))


async def _site_lines(services: Services) -> Iterable[str]:
    tables = [partition for partition in services.partitions if partition.topic.startswith(_SITE_TABLE_PREFIX)]
    if not tables:
        return ()
    from millstream.broker.extensions.admin.site_metrics import read_sites, site_families

    now_ms = services.clock.now_ms()
    return site_families(await read_sites(tables, now_ms), now_ms)


class MetricsPage:
    def __init__(self, sources: MetricsSources) -> None:
        self._sources = sources
        self._services = sources.services
        self._idle = IdleShare()
        self._slices = PageSlices()
        self._lags = LagReader(self._services, connect_to_any(self._services), self._slices)

    async def parts(self, *, has_partitions: bool) -> AsyncIterator[bytes]:
        """The page. `has_partitions`: with the metrics of each partition."""
        services, tiering, run = self._services, self._sources.tiering, self._slices.run
        image = services.metadata.image
        appended = await run(self._sources.appended.total())
        timeout_max_ms = services.config.transaction_max_timeout_ms
        replicas = await run(survey_replicas(tuple(services.partitions), services.clock.now_ms(), timeout_max_ms))
        topics = await run(_count_topics(image)) if services.quorum.is_leader else _Topics()
        groups = await add_share_offsets(await run(committed_offsets(services.groups)), services)
        lags = await self._lags.measure(*await self._lags.complete(groups))
        findings = await services.health.findings()
        if services.quorum.is_leader:
            findings += await findings_of_cluster(services, None, self._slices)
        mirrors = await _mirror_lines(services) if image.mirrors else ()
        sites = await _site_lines(services)
        shared = services.share_partitions_in_use()
        delayed = {} if shared is None else await shared.delayed_jobs()
        lines = chain(
            node_families(self._sources, replicas, self._idle.since_last_call()),
            health_families(findings, services.health.certificates()),
            self._requests(),
            self._traffic(appended, image),
            self._controller(image, topics),
            () if tiering is None else tiering_families(tiering, tuple(services.partitions)),
            mirrors,
            sites,
            group_families(lags, has_partitions=has_partitions),
            () if shared is None else share_group_families(shared, delayed, lambda topic_id: _name_of(image, topic_id)),
            partition_families(replicas.labelled, image, services.node_id) if has_partitions else (),
        )
        while part := await run(_next_part(lines)):
            yield part
        # In a thread, because it takes milliseconds to count thousands of open files.
        yield await asyncio.to_thread(lambda: "".join(process_families(self._services.config.data_directory)).encode())

    def _requests(self) -> Iterator[str]:
        called = [counts for counts in self._sources.meter.counts if any(counts.of_version)]
        metrics = "kafka_network_requestmetrics_"
        yield from family(
            f"{metrics}requests_total",
            "Requests by API and version.",
            (
                (labels(request=counts.name, version=version), count)
                for counts in called
                for version, count in enumerate(counts.of_version)
                if count
            ),
        )
        yield from family(
            f"{metrics}errors_total",
            "Errors by API and error code, also those of topics and partitions. Unlike in Kafka, NONE is left out.",
            (
                (labels(request=counts.name, error=ErrorCode(code).name), count)
                for counts in called
                for code, count in self._errors(counts).copy().items()
            ),
        )
        yield from summary(
            f"{metrics}totaltimems",
            "Duration of recent requests in milliseconds, until the response is complete. Includes all waits.",
            ((counts.times, sum(counts.of_version), {"request": counts.name}) for counts in called),
        )

    def _errors(self, counts: ApiCounts) -> Counter[int]:
        return self._services.produce_errors if counts.name == "Produce" else counts.errors

    def _traffic(self, appended: Appended, image: MetadataImage) -> Iterator[str]:
        meter = self._sources.meter
        fetched = _by_name(meter.fetched_bytes, image)
        topics = "kafka_server_brokertopicmetrics_"
        yield from family(f"{topics}messagesin_total", "Records written by producers.", _by_topic(appended.records))
        yield from family(f"{topics}bytesin_total", "Bytes written by producers.", _by_topic(appended.bytes))
        yield from family(f"{topics}bytesout_total", "Bytes read by consumers.", _by_topic(fetched))
        yield from single(
            f"{topics}replicationbytesin_total", "Bytes copied from other nodes.", appended.bytes_as_follower
        )
        yield from single(f"{topics}replicationbytesout_total", "Bytes copied by followers.", meter.bytes_to_followers)
        for name, request in (("produce", "Produce"), ("fetch", "Fetch")):
            kinds = ("FetchConsumer", "FetchFollower") if request == "Fetch" else (request,)
            counts = [each for each in meter.counts if each.name in kinds]
            yield from single(
                f"{topics}total{name}requests_total",
                f"{request} requests, once for each partition.",
                sum([each.partitions for each in counts]),
            )
            yield from single(
                f"{topics}failed{name}requests_total",
                f"Partitions for which a {request} request failed unexpectedly. A moved leader does not count.",
                sum([self._errors(each)[code] for each in counts for code in _FAILURES[request]]),
            )

    def _controller(self, image: MetadataImage, topics: _Topics) -> Iterator[str]:
        """The metrics of the controller. All values are 0, or missing, unless this node is the active controller."""
        is_active = self._services.quorum.is_leader
        brokers = list(image.brokers.values()) if is_active else []
        fenced = sum(broker.fenced for broker in brokers)
        controller = "kafka_controller_kafkacontroller_"
        for name, description, value in (
            ("activecontrollercount", "1 on the active controller. The sum over all nodes must be 1.", int(is_active)),
            ("offlinepartitionscount", "Partitions without a leader.", topics.offline),
            (
                "preferredreplicaimbalancecount",
                "Partitions that their first replica does not lead.",
                topics.not_preferred,
            ),
            ("activebrokercount", "Brokers that serve clients.", len(brokers) - fenced),
            ("fencedbrokercount", "Brokers that are registered, but stopped or out of reach.", fenced),
            ("globaltopiccount", "Topics of the cluster.", len(image.topics_by_name) if is_active else 0),
            ("globalpartitioncount", "Partitions of the cluster.", topics.partitions),
        ):
            yield from single(controller + name, description, value)
        yield from single(
            "kafka_controller_controllerstats_uncleanleaderelections_total",
            "Partitions that this node, as the active controller, gave a leader that was not in sync.",
            self._services.brokers.unclean_election_count,
        )
        if is_active:
            yield from single("kafka_brokers", "Brokers that serve clients.", len(brokers) - fenced)
            yield from family(
                "kafka_broker_info",
                "The address of a broker on its first listener.",
                [(labels(id=broker.node_id, address=_address(broker)), 1) for broker in brokers],
            )


def _name_of(image: MetadataImage, topic_id: bytes) -> str:
    topic = image.topics_by_id.get(topic_id)
    return "" if topic is None else topic.name


def _address(broker: BrokerRegistration) -> str:
    return host_and_port(*next(iter(broker.endpoints.values())))


def _count_topics(image: MetadataImage) -> Steps[_Topics]:
    partitions = offline = not_preferred = 0
    for topic in image.topics_by_name.values():
        partitions += len(topic.partitions)
        offline += sum(partition.leader == NO_LEADER for partition in topic.partitions)
        not_preferred += sum(map(_is_led_by_another, topic.partitions))
        yield
    return _Topics(partitions, offline, not_preferred)


def _is_led_by_another(partition: PartitionImage) -> bool:
    return partition.leader not in (NO_LEADER, partition.replicas[0])


def _by_topic(counts: Counter[str]) -> Iterator[Sample]:
    """The sum, and the value of each topic."""
    yield "", sum(counts.values())
    for topic, count in counts.items():
        if topic:
            yield labels(topic=topic), count


def _by_name(counts: Counter[str | bytes], image: MetadataImage) -> Counter[str]:
    """Returns the counts by topic name, for `counts` whose keys are topic names or topic ids.

    The counts of deleted topics move to the key "", also in `counts`, which frees their memory and keeps the sum."""
    by_name: Counter[str] = Counter()
    for key in tuple(counts):
        topic = image.topics_by_id.get(key) if isinstance(key, bytes) else image.topics_by_name.get(key)
        if topic is not None:
            by_name[topic.name] += counts[key]
        elif key:
            counts[""] += counts.pop(key)
    by_name[""] = counts[""]
    return by_name


def _next_part(lines: Iterator[str]) -> Steps[bytes]:
    """The next lines of the page as bytes. Empty at the end."""
    part: list[str] = []
    size = 0
    for line in lines:
        part.append(line)
        size += len(line)
        if size >= PART_CHARACTERS:
            break
        if not len(part) % LINES_PER_STEP:
            yield
    return "".join(part).encode()
