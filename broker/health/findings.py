"""A finding: one thing that needs the attention of an operator.

Nodes send findings to each other and to the command line as JSON, in a tagged field of DescribeCluster. Kafka numbers
its tags from 0, so Millstream uses 10000 to avoid a clash. Other brokers and clients ignore the unknown tag.

    request  10000: which findings are wanted: `node` or `all`
    response 10000: a list of findings
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from enum import StrEnum

import msgspec

from millstream.broker.text.topic_names import some_partitions

HEALTH_TAG = 10_000
# The scopes of a request: the findings of one node, or those of the whole cluster.
NODE, ALL = b"node", b"all"
NO_NODE = -1
# The most partitions that the text or the command of a finding lists by name.
NAMED_MAX = 5


class Severity(StrEnum):
    """How urgent a finding is.

    `CRITICAL`: some requests of clients fail. `WARNING`: they may fail soon, or after one more failure."""

    CRITICAL = "critical"
    WARNING = "warning"


class Kind(StrEnum):
    """The kind of a finding. Alerts and programs use these names, so they never change."""

    NO_CONTROLLER = "no_controller"
    CONTROLLER_BEHIND = "controller_behind"
    NO_SPARE_CONTROLLER = "no_spare_controller"
    NODE_UNAVAILABLE = "node_unavailable"
    NODE_SILENT = "node_silent"
    NODE_STARTED_TWICE = "node_started_twice"
    PARTITIONS_OFFLINE = "partitions_offline"
    PARTITIONS_UNDER_MIN_ISR = "partitions_under_min_isr"
    RETENTION_BLOCKED = "retention_blocked"
    PARTITIONS_UNDER_REPLICATED = "partitions_under_replicated"
    INTERNAL_TOPICS_LACK_REPLICAS = "internal_topics_lack_replicas"
    STORAGE_FAILED = "storage_failed"
    DISK_FULL = "disk_full"
    DISK_NEARLY_FULL = "disk_nearly_full"
    DISK_HANGS = "disk_hangs"
    FILES_REMOVED = "files_removed"
    JOURNAL_NOT_TRIMMED = "journal_not_trimmed"
    COMPACTION_BEHIND = "compaction_behind"
    DISK_SLOW = "disk_slow"
    NODE_DEMOTED = "node_demoted"
    REPLICAS_OFFLINE = "replicas_offline"
    REPLICAS_FAILED = "replicas_failed"
    REPLICAS_DAMAGED = "replicas_damaged"
    REPLICAS_STALLED = "replicas_stalled"
    COPY_WAITS = "copy_waits"
    LEFTOVER_FILES = "leftover_files"
    REPLICAS_UNKNOWN = "replicas_unknown"
    GROUPS_NOT_REWOUND = "groups_not_rewound"
    RETENTION_TURNED_OFF = "retention_turned_off"
    ISOLATED = "isolated"
    CERTIFICATE_INVALID = "certificate_invalid"
    CERTIFICATE_EXPIRES = "certificate_expires"
    CERTIFICATE_REFUSED = "certificate_refused"
    CLOCK_JUMPED = "clock_jumped"
    CLOCK_WRONG = "clock_wrong"
    SETTINGS_DIFFER = "settings_differ"
    SETTING_WITHOUT_EFFECT = "setting_without_effect"
    SETUP_HELD_BACK = "setup_held_back"
    TRANSACTION_HANGS = "transaction_hangs"
    BACKGROUND_TASK_FAILS = "background_task_fails"
    OUTSIDE_SERVICE_FAILS = "outside_service_fails"
    STORE_VARIABLE_CONFLICTS = "store_variable_conflicts"
    MIRROR_FAILED = "mirror_failed"
    MIRROR_BACKLOG = "mirror_backlog"
    MIRROR_LOST_RECORDS = "mirror_lost_records"
    MIRROR_NAME_USED_TWICE = "mirror_name_used_twice"
    REMOTE_UPLOADS_FAIL = "remote_uploads_fail"
    REMOTE_READS_FAIL = "remote_reads_fail"
    REMOTE_LISTINGS_FAIL = "remote_listings_fail"
    REMOTE_DELETIONS_FAIL = "remote_deletions_fail"
    REMOTE_OBJECTS_MISSING = "remote_objects_missing"
    REMOTE_OBJECTS_UNKNOWN = "remote_objects_unknown"
    REMOTE_OBJECTS_INHERITED = "remote_objects_inherited"
    REMOTE_RECORDS_UNCLAIMED = "remote_records_unclaimed"
    SHARE_GROUPS_PAUSED = "share_groups_paused"
    SHARE_LOCKS_EXPIRED = "share_locks_expired"


# A cluster with only these counts as healthy. They appear in every rolling change of a setting, or while clusters share
# an object store, and scripts wait for a healthy cluster before they restart the next node.
ADVISORY = {Kind.SETTINGS_DIFFER, Kind.SETTING_WITHOUT_EFFECT, Kind.LEFTOVER_FILES, Kind.OUTSIDE_SERVICE_FAILS}
ADVISORY |= {Kind.STORE_VARIABLE_CONFLICTS, Kind.REMOTE_OBJECTS_UNKNOWN, Kind.REMOTE_OBJECTS_INHERITED}
ADVISORY |= {Kind.RETENTION_TURNED_OFF}  # the operator may need the old records for days
ADVISORY |= {Kind.MIRROR_NAME_USED_TWICE}  # no record is lost, and it lasts for a while after the correction


class Finding(msgspec.Struct, frozen=True):
    """One thing that needs the attention of an operator.

    `problem` and `advice` stay the same while the state lasts, so that they can be labels of a metric.

    `node_id` is the only node that needs attention, or NO_NODE. `partitions` are named like `orders-0`. `count` is the
    number of affected partitions, including those that the user may not see. `command` is a shell command that carries
    out the last sentence of `advice`. `details` is empty, or has a few words about each of `partitions`.
    `is_result` is true if the problem exists only because of nodes that are reported as unavailable."""

    # A `Kind`. During an upgrade, other nodes may send kinds that this one does not know.
    kind: str
    severity: str
    problem: str
    advice: str = ""
    node_id: int = NO_NODE
    partitions: tuple[str, ...] = ()
    count: int = 0
    command: str = ""
    details: tuple[str, ...] = ()
    is_result: bool = False
    # Follows from the kind. It is sent, because the reader may not know the kind.
    is_advisory: bool = False

    def __post_init__(self) -> None:
        if self.kind in ADVISORY:
            msgspec.structs.force_setattr(self, "is_advisory", True)

    @property
    def sentence(self) -> str:
        """The problem and its partitions."""
        if not self.count:
            return f"{self.problem}."
        about = f"{self.problem} ({self.count:,} partition{'' if self.count == 1 else 's'})"
        names = some_partitions(self.partitions, NAMED_MAX)
        if details := dict(zip(self.partitions, self.details, strict=False)):
            names = [f"{name} ({details[name]})" for name in names if name in details]
        more = f" and {self.count - len(names):,} more" if self.count > len(names) else ""
        return f"{about}: {', '.join(names)}{more}." if names else f"{about}."

    @property
    def text(self) -> str:
        """What is wrong, and what to do."""
        return " ".join(filter(None, (self.sentence, self.advice, self.command)))


def naming_only(finding: Finding, may_name: Callable[[str], bool]) -> Finding:
    """The finding without the partitions of topics that the reader may not see."""
    kept = [index for index, name in enumerate(finding.partitions) if may_name(name.rpartition("-")[0])]
    return msgspec.structs.replace(
        finding,
        partitions=tuple(finding.partitions[index] for index in kept),
        details=tuple(finding.details[index] for index in kept if index < len(finding.details)),
    )


def worst_first(findings: Iterable[Finding]) -> list[Finding]:
    """Sort findings, the critical ones first. The same finding of several nodes appears once.

    Unavailable nodes stand directly before their results, in the place of the worst of these."""
    unique = dict.fromkeys(findings)
    has_critical_result = any(each.is_result and each.severity == Severity.CRITICAL for each in unique)

    def place(finding: Finding) -> tuple[bool, int, bool]:
        is_minor = finding.severity != Severity.CRITICAL
        if finding.is_result or finding.kind == Kind.NODE_UNAVAILABLE:
            return not has_critical_result, int(finding.is_result), is_minor
        return is_minor, 2, is_minor

    return sorted(unique, key=place)


def findings_as_tags(findings: Sequence[Finding]) -> list[tuple[int, bytes]]:
    return [(HEALTH_TAG, msgspec.json.encode(findings))]


def findings_in(tagged_fields: Iterable[tuple[int, bytes]] | None) -> list[Finding] | None:
    """The findings in the tagged fields of a response. None if the broker that answered does not report findings."""
    field = dict(tagged_fields or ()).get(HEALTH_TAG)
    return None if field is None else msgspec.json.decode(field, type=list[Finding])
