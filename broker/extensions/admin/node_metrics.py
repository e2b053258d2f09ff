"""Metrics of this node: its replicas, connections, process and disk, and what is wrong with it."""

from __future__ import annotations

import os
import resource
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from millstream.broker.extensions.admin.partition_metrics import Replicas
from millstream.broker.extensions.admin.sources import MetricsSources
from millstream.broker.extensions.admin.text_format import family, labels, single, summary
from millstream.broker.health.findings import Finding
from millstream.broker.health.node import REFUSES_WRITES
from millstream.broker.platform.volume import Volume
from millstream.broker.security.tls import UsedCertificate
from millstream.protocol import IS_COMPILED


class IdleShare:
    """Share of time in which the event loop's thread used no CPU."""

    def __init__(self) -> None:
        self._last = time.monotonic(), time.thread_time()

    def since_last_call(self) -> float:
        (last, last_busy), self._last = self._last, (time.monotonic(), time.thread_time())
        now, busy = self._last
        return max(0.0, 1 - (busy - last_busy) / (now - last)) if now > last else 1.0


def node_families(sources: MetricsSources, replicas: Replicas, idle: float) -> Iterator[str]:
    yield from _replica_manager(sources, replicas)
    yield from single(
        "millstream_forgotten_producers_total",
        "Idle producers that this node forgot before producer.id.expiration.ms, because there were too many.",
        sources.services.logs.producer_limit.forgotten,
    )
    yield from single(
        "millstream_parsers_compiled",
        "1 if compiled code reads the records, 0 if its Python sources do, which is slower.",
        int(IS_COMPILED),
    )
    yield from family(
        "millstream_unclean_start_timestamp_seconds",
        "When this node started, in seconds since 1970, if its previous run did not shut down cleanly. Otherwise 0.",
        [(labels(node=sources.services.node_id), sources.services.state.unclean_start_ms / 1000)],
    )
    yield from summary(
        "kafka_log_logflushstats_logflushrateandtimems",
        "Duration of recent group commits to disk in milliseconds. Producers wait for them.",
        [(sources.meter.commits, sources.meter.commit_count, {})],
    )
    yield from _volume(sources.services.logs.disk.volume)
    yield from single(
        "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
        "Share of time since the last scrape in which the event loop was idle, from 0 to 1.",
        idle,
    )
    yield from single(
        "kafka_network_socketserver_networkprocessoravgidle_percent",
        "The same: one thread handles the network and the requests.",
        idle,
    )
    yield from family(
        "kafka_server_socket_server_metrics_connection_count",
        "Open connections.",
        [(labels(listener=each.name), len(each.connections)) for each in sources.listeners],
    )
    yield from _software(sources)
    yield from _metadata_quorum(sources)


def _replica_manager(sources: MetricsSources, replicas: Replicas) -> Iterator[str]:
    offline = len(sources.services.partitions.offline)
    manager = "kafka_server_replicamanager_"
    yield from single(f"{manager}partitioncount", "Replicas on this node.", len(replicas.labelled) + offline)
    yield from single(f"{manager}leadercount", "Partitions that this node leads.", replicas.led)
    yield from single(f"{manager}offlinereplicacount", "Replicas that this node could not open.", offline)
    yield from single(
        f"{manager}underreplicatedpartitions",
        "Partitions led by this node that have replicas out of sync.",
        replicas.under_replicated,
    )
    yield from single(
        f"{manager}underminisrpartitioncount",
        "Partitions led by this node that refuse writes with acks=all, because too few replicas are in sync.",
        replicas.under_min_isr,
    )
    changes = sources.replica_changes
    yield from single(
        f"{manager}isrshrinks_total",
        "Partitions led by this node that lost an in-sync replica.",
        changes.isr_shrinks,
    )
    yield from single(
        f"{manager}isrexpands_total",
        "Partitions led by this node that gained an in-sync replica.",
        changes.isr_expands,
    )
    yield from single(
        f"{manager}partitionswithlatetransactionscount",
        "Partitions led by this node with a transaction that nobody ends.",
        replicas.with_late_transactions,
    )


def _metadata_quorum(sources: MetricsSources) -> Iterator[str]:
    status = sources.services.quorum.status()
    raft = "kafka_server_raftmetrics_"
    yield from family(
        f"{raft}current_state", "Role in the metadata quorum.", [(labels(current_state=status.role.value), 1)]
    )
    yield from single(f"{raft}current_leader", "Node id of the active controller, or -1.", status.leader)
    yield from single(f"{raft}current_vote", "Node id for which this node voted, or -1.", status.voted_for)
    yield from single(f"{raft}current_epoch", "Epoch of the metadata quorum.", status.term)
    yield from single(f"{raft}high_watermark", "Committed end of the metadata log.", status.committed)
    yield from single(f"{raft}log_end_offset", "End of the metadata log.", status.last_index)


def _volume(volume: Volume) -> Iterator[str]:
    usages = [(labels(work=work.value), usage) for work, usage in volume.usage.items()]
    yield from family(
        "millstream_disk_bytes_total",
        "Bytes written to the disk or read from it, by `work`: commit (what producers wait for), write_back and "
        "checkpoint (segments), spare (new WAL files), compaction, check, mirror, catch_up, upload, "
        "and read (old records).",
        [(work, usage.size_bytes) for work, usage in usages],
    )
    yield from family(
        "millstream_disk_wait_seconds_total",
        "How long each class of work has waited for the disk, in all its threads together.",
        [(work, usage.waited_s) for work, usage in usages],
    )


def _software(sources: MetricsSources) -> Iterator[str]:
    clients = Counter(
        (listener.name, connection.session.software.name, connection.session.software.version)
        for listener in sources.listeners
        for connection in tuple(listener.connections)
    )
    yield from family(
        "kafka_server_socket_server_metrics_connections",
        "Open connections by the software of the client.",
        [
            (labels(listener=listener, clientSoftwareName=name, clientSoftwareVersion=version), count)
            for (listener, name, version), count in clients.items()
        ],
    )


def health_families(findings: Sequence[Finding], certificates: Iterable[UsedCertificate]) -> Iterator[str]:
    """Metrics of this node's problems and certificates. The active controller also reports the cluster's problems."""
    yield from family(
        "millstream_problems",
        "What needs attention, and what to do. The value is the number of partitions, or 1.",
        ((_labels(finding), max(finding.count, 1)) for finding in findings),
    )
    yield from single(
        "kafka_log_logmanager_offlinelogdirectorycount",
        "1 if this node acknowledges no writes, because its disk failed or is full.",
        int(any(finding.kind in REFUSES_WRITES for finding in findings)),
    )
    # A certificate authority and its successor may have the same subject, and so the same labels. Report the earlier
    # expiry.
    expires_ms: dict[str, int] = {}
    for each in certificates:
        name = labels(subject=each.subject, location=each.location)
        expires_ms[name] = min(each.not_after_ms, expires_ms.get(name, each.not_after_ms))
    yield from family(
        "millstream_certificate_expiry_timestamp_seconds",
        "When a certificate of this node expires, in seconds since 1970.",
        ((name, time_ms / 1000) for name, time_ms in expires_ms.items()),
    )


def _labels(finding: Finding) -> str:
    return labels(
        kind=finding.kind,
        severity=finding.severity,
        node="" if finding.node_id < 0 else finding.node_id,
        problem=finding.problem,
        advice=_complete_advice(finding),
    )


def _complete_advice(finding: Finding) -> str:
    """The advice with its command. A command that names one of the topics could change while the problem lasts."""
    topics = {name.rpartition("-")[0] for name in finding.partitions}
    if topics.intersection(finding.command.split()):
        return f"{finding.advice} `millstream cluster health` prints the command."
    return f"{finding.advice} {finding.command}".strip()


def process_families(data_directory: str) -> Iterator[str]:
    """Metrics of this process, under the standard names of Prometheus client libraries, and of its data disk."""
    yield from single("process_cpu_seconds_total", "CPU time of this process in seconds.", time.process_time())
    yield from single(
        "process_max_fds", "Files that this process may open.", resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    )
    if os.path.isdir("/proc/self/fd"):
        yield from single("process_open_fds", "Files that this process has open.", len(os.listdir("/proc/self/fd")))
        with open("/proc/self/statm", encoding="ascii") as statm:
            resident_bytes = int(statm.read().split()[1]) * resource.getpagesize()
        yield from single("process_resident_memory_bytes", "Memory of this process in bytes.", resident_bytes)
    yield from _disk_traffic()
    try:
        disk = os.statvfs(data_directory)
    except OSError:
        return  # the directory was removed, or its disk has failed. The other metrics must still arrive
    yield from single("millstream_disk_size_bytes", "Size of the data directory's disk.", disk.f_blocks * disk.f_frsize)
    yield from single(
        "millstream_disk_free_bytes", "Free space on the data directory's disk.", disk.f_bavail * disk.f_frsize
    )


def _disk_traffic() -> Iterator[str]:
    """Metrics of the bytes that this process has read and written.

    There are none on systems that do not count it, or that do not let this user read it."""
    try:
        with open("/proc/self/io", encoding="ascii") as file:
            counts = dict(line.strip().split(": ") for line in file)
    except OSError:
        return
    for name, description in (("read_bytes", "Bytes read from disk."), ("write_bytes", "Bytes written to disk.")):
        yield from single(f"kafka_server_kafkaserver_linux_disk_{name}", description, int(counts[name]))
