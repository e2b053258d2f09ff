"""The reference of health warnings. A `Kind` without an explanation here stops the generation."""

from __future__ import annotations

from collections.abc import Mapping

from millstream.broker.health.findings import ADVISORY, Kind
from reference.markdown import GENERATED, table

STORE_REMEDY = "Correct [the cause](../guides/tiered-storage.md#failures) that the warning or the node's log names."

DISKS = "../operations/disk-failure.md"
SCALING = "../operations/scaling.md"

# What each kind means for clients, and what to do.
EXPLANATIONS: Mapping[Kind, tuple[str, str]] = {
    Kind.NO_CONTROLLER: (
        "Topics, settings and leaders cannot change. A leader keeps serving while its ISR keeps fetching.",
        "Check that a majority of the controllers runs, and that the nodes reach each other.",
    ),
    Kind.CONTROLLER_BEHIND: (
        "A controller does not follow the metadata log. Clients are unaffected while a majority does.",
        f"Start it, or check its host and network. If it is gone for good, [add another, then remove it]({SCALING}).",
    ),
    Kind.NO_SPARE_CONTROLLER: (
        "If one more controller fails, the quorum is lost.",
        f"Bring the missing controllers back, or [add one]({SCALING}).",
    ),
    Kind.NODE_UNAVAILABLE: (
        "A broker is down or unreachable. Other replicas lead its partitions.",
        f"Start it, or check its host and network. If it is gone for good, [remove it]({SCALING}).",
    ),
    Kind.NODE_SILENT: (
        "A node did not answer the health request.",
        "Check its log and network. If it hangs, [dump its stacks](../operations/troubleshooting.md#a-node-hangs).",
    ),
    Kind.NODE_STARTED_TWICE: (
        "Two processes have the same `node.id`. The second one waits.",
        "Stop one. It often has a copy of the other's data directory, while a new node needs an empty one.",
    ),
    Kind.PARTITIONS_OFFLINE: (
        "Partitions have no leader, so they cannot be read or written.",
        "Start the named node with its data, or "
        "[accept the loss](../operations/disaster-recovery.md#accept-the-loss-of-records).",
    ),
    Kind.PARTITIONS_UNDER_MIN_ISR: (
        "Writes with `acks=all` fail.",
        "Bring the missing nodes back, or lower `min.insync.replicas`. The message says where it is set.",
    ),
    Kind.PARTITIONS_UNDER_REPLICATED: (
        "Replicas are outside the ISR. Clients are not affected yet.",
        "Wait if a node has just started. Otherwise bring the missing nodes back.",
    ),
    Kind.STORAGE_FAILED: (
        "The node [acknowledges no writes](storage.md#failures-of-storage).",
        f"[Repair the disk]({DISKS}#a-write-or-fsync-has-failed), then restart the node.",
    ),
    Kind.INTERNAL_TOPICS_LACK_REPLICAS: (
        "Groups, transactions or schemas depend on fewer nodes than they could.",
        "Wait: [the replicas are added](../operations/scaling.md#internal-topics) when a node starts.",
    ),
    Kind.DISK_FULL: (
        "The node [refuses writes](storage.md#failures-of-storage).",
        f"[Free space]({DISKS}#the-disk-is-full).",
    ),
    Kind.DISK_NEARLY_FULL: (
        "Less than 10 % and less than 10 GiB are free.",
        "Shorten the retention of large topics, or enlarge the disk.",
    ),
    Kind.DISK_HANGS: (
        "A disk operation does not return. Writes wait until other nodes take over.",
        f"[Check the disk]({DISKS}#the-disk-hangs-or-is-slow). The node needs no restart.",
    ),
    Kind.FILES_REMOVED: (
        "Another program removed files.",
        f"Wait for the new copy, or [put the files back]({DISKS}#files-were-removed).",
    ),
    Kind.JOURNAL_NOT_TRIMMED: (
        "The WAL (journal) grows until the disk is full.",
        "The node's log says why checkpoints fail, or which partition is offline.",
    ),
    Kind.DISK_SLOW: (
        "Writes are slow. Other nodes take over if their disks are far faster.",
        f"[Check the disk]({DISKS}#the-disk-hangs-or-is-slow), and what else uses it.",
    ),
    Kind.NODE_DEMOTED: (
        "The node has lost its leaderships and left the ISRs because of its disk.",
        "Repair the disk. The node returns by itself.",
    ),
    Kind.REPLICAS_FAILED: (
        "The node cannot write some of its replicas.",
        f"[Repair the disk]({DISKS}#a-write-or-fsync-has-failed).",
    ),
    Kind.REPLICAS_OFFLINE: (
        "The node cannot open some of its replicas.",
        f"Its log names the [missing or corrupt files]({DISKS}#a-replica-is-offline).",
    ),
    Kind.COPY_WAITS: (
        "A failed replica is not copied again: the disk lacks room, or earlier copies have failed.",
        f"[Free space, or repair the disk]({DISKS}#a-new-copy-waits).",
    ),
    Kind.LEFTOVER_FILES: (
        "Files that the node has set aside take disk space. The cluster counts as healthy.",
        f"[Delete those that you do not need]({DISKS}#delete-leftover-files).",
    ),
    Kind.REPLICAS_DAMAGED: (
        "Records are corrupt. If this node leads, consumers and new followers wait at the named offsets.",
        f"Wait for the automatic repair, or see [Corrupt records]({DISKS}#corrupt-records).",
    ),
    Kind.REPLICAS_STALLED: (
        "A follower has made no progress for 30 seconds, or for a shorter `replica.lag.time.max.ms`.",
        "The message has the offset and the reason. The logs of leader and follower say more.",
    ),
    Kind.ISOLATED: (
        "No controller answers the node. It leads only partitions whose followers still fetch.",
        "Check its network, and that a majority of the controllers runs.",
    ),
    Kind.CERTIFICATE_INVALID: (
        "Clients and other nodes refuse connections.",
        "Replace the key store or trust store. The node reloads it within seconds.",
    ),
    Kind.CERTIFICATE_EXPIRES: ("A certificate expires within 30 days.", "Replace the key store or trust store."),
    Kind.CERTIFICATE_REFUSED: (
        "A changed store or TLS setting is unusable, so the node keeps the former one.",
        "Correct it before the next restart, because a starting node loads the file without this check.",
    ),
    Kind.CLOCK_JUMPED: (
        "The clock jumped forward by more than a day. Retention and expiry ignore the jump for a day.",
        "Correct the clock if it is wrong. If it is right, wait, or restart the node.",
    ),
    Kind.CLOCK_WRONG: (
        "Records and offsets do not expire where this node leads, so disks fill up.",
        "[Correct its clock](../operations/clocks.md). The node needs no restart.",
    ),
    Kind.SETTINGS_DIFFER: (
        "Nodes differ in a setting that [they should share](configuration.md#scopes).",
        "Give all nodes the same value.",
    ),
    Kind.SETTING_WITHOUT_EFFECT: (
        "A broker has a setting that only controllers use, or the other way round.",
        "Move the setting to the nodes that use it.",
    ),
    Kind.TRANSACTION_HANGS: (
        "A node has seen a transaction open for longer than `transaction.max.timeout.ms`. Consumers with "
        "`read_committed` wait.",
        "[Find](commands.md#millstream-transactions-find-hanging) and abort it.",
    ),
    Kind.MIRROR_FAILED: (
        "A mirror has stopped copying some partitions.",
        "[`millstream mirrors status`](mirrors.md#states) says why, and what to do.",
    ),
    Kind.REPLICAS_UNKNOWN: (
        "The node has partitions on its disk that the metadata does not assign to it. The metadata is from a backup, "
        "or of another cluster.",
        "Keep their directories, and [bring the topics back](../operations/disaster-recovery.md#topics-are-missing).",
    ),
    Kind.REMOTE_UPLOADS_FAIL: ("Tiered segments stay on the disk, which fills up.", STORE_REMEDY),
    Kind.REMOTE_READS_FAIL: ("Consumers of tiered records wait.", STORE_REMEDY),
    Kind.REMOTE_LISTINGS_FAIL: ("The node cannot list objects, so it deletes none. The store grows.", STORE_REMEDY),
    Kind.REMOTE_DELETIONS_FAIL: ("Expired objects stay, so the object store grows.", STORE_REMEDY),
    Kind.REMOTE_OBJECTS_MISSING: (
        "The object store has lost segments.",
        "Put the objects back. [Giving them up](../guides/tiered-storage.md#an-object-is-lost) also deletes all "
        "intact records before them.",
    ),
    Kind.REMOTE_OBJECTS_UNKNOWN: (
        "A partition's folder has objects that the metadata does not name. The cluster counts as healthy.",
        "Keep them: they [may be the only copy](../guides/tiered-storage.md#unknown-objects) of their records.",
    ),
    Kind.REMOTE_OBJECTS_INHERITED: (
        "A restored, copied or moved cluster does not delete its earlier objects. It counts as healthy.",
        "[Hand them over](../guides/tiered-storage.md#hand-the-objects-over) if no other cluster uses them.",
    ),
    Kind.SHARE_GROUPS_PAUSED: ("These share groups get no records.", "`millstream groups resume NAME`"),
    Kind.SHARE_LOCKS_EXPIRED: (
        "Workers of a share group did not acknowledge in time, so records may be processed twice.",
        "[Give them fewer records, or longer locks](../guides/queues.md#slow-jobs).",
    ),
}


def page() -> str:
    """The text of docs/reference/health-warnings.md."""
    rows = [[f"`{kind}`" + (" (advisory)" if kind in ADVISORY else ""), *EXPLANATIONS[kind]] for kind in sorted(Kind)]
    return f"""{GENERATED}
# Health warnings

`millstream cluster health`, the console and the metric `millstream_problems` report the same warnings. Scripts and
alerts can rely on their `kind`, in `--json` and as a label. The severity is `critical` if client requests fail, and
`warning` if they may fail soon or after one more failure.

A warning makes `millstream cluster health` exit with 1, unless it is marked as advisory. A cluster with only advisory
warnings counts as healthy.

{table(["Kind", "Meaning", "What to do"], rows)}"""
