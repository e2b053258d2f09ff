"""The reference of health warnings. A `Kind` without an explanation here stops the generation."""

from __future__ import annotations

from collections.abc import Mapping

from millstream.broker.health.findings import ADVISORY, Kind
from reference.markdown import GENERATED, table

DISKS = "../operations/disk-failure.md"
SCALING = "../operations/scaling.md"
TIERING = "../guides/tiered-storage.md"

STORE_REMEDY = f"Find the cause in the warning or in the node's log, and [fix it]({TIERING}#failures)."

# What each kind means for clients, and what to do.
EXPLANATIONS: Mapping[Kind, tuple[str, str]] = {
    Kind.NO_CONTROLLER: (
        "The cluster has no active controller, so topics, settings and leaders cannot change. A partition stays "
        "available while its in-sync followers keep fetching from the leader.",
        "Check that a majority of the controllers are running, and that the nodes can reach each other.",
    ),
    Kind.CONTROLLER_BEHIND: (
        "A controller does not answer, or its metadata log is behind. Clients are unaffected as long as a majority "
        "of the controllers are up to date.",
        "Start the controller, or check its host and network. If it is gone for good, "
        f"[add a new controller, and then remove the lost one]({SCALING}#change-the-controllers).",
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
        "A node did not answer when it was asked for its health warnings.",
        "Check the node's log and network. If the node hangs, "
        "[dump its stacks](../operations/troubleshooting.md#a-node-hangs).",
    ),
    Kind.NODE_STARTED_TWICE: (
        "Two processes have the same `node.id`. The second process cannot join the cluster while the first is running.",
        "Stop one of them. To add a node, give it its own `node.id` and an empty data directory, not a copy of "
        "another node's directory.",
    ),
    Kind.PARTITIONS_OFFLINE: (
        "Partitions have no leader, so they cannot be read or written.",
        "The warning says which node is needed. Start that node with its data directory. If you cannot, "
        "[accept the loss of records](../operations/disaster-recovery.md#accept-the-loss-of-records).",
    ),
    Kind.PARTITIONS_UNDER_MIN_ISR: (
        "Partitions have fewer in-sync replicas than `min.insync.replicas`, so writes with `acks=all` fail.",
        "Bring the missing nodes back, or lower `min.insync.replicas`. The warning says where the current value is "
        "configured.",
    ),
    Kind.RETENTION_BLOCKED: (
        "Below `min.insync.replicas`, new records can be neither read nor deleted. They have reached the topic's "
        "retention limit, so writes with `acks=1` and `acks=0` fail, too.",
        "Bring the missing nodes back, lower `min.insync.replicas`, or raise the limit that the warning names.",
    ),
    Kind.PARTITIONS_UNDER_REPLICATED: (
        "Replicas are outside the ISR. Clients are not affected yet.",
        "Wait if a node has just started. Otherwise bring the missing nodes back.",
    ),
    Kind.STORAGE_FAILED: (
        "The node cannot write to its disk, so it [acknowledges no writes](guarantees.md#failures-of-storage).",
        f"[Repair the disk]({DISKS}#a-write-or-fsync-has-failed), then restart the node.",
    ),
    Kind.INTERNAL_TOPICS_LACK_REPLICAS: (
        "An internal topic, such as `__consumer_offsets`, has fewer replicas than it should have in a cluster of "
        "this size.",
        f"Wait: the cluster [adds the replicas]({SCALING}#internal-topics) when a node starts. If all nodes are "
        "running and nothing is being copied, run the command in the warning.",
    ),
    Kind.DISK_FULL: (
        "The node's disk is full, so the node [refuses writes](guarantees.md#failures-of-storage).",
        f"[Free space]({DISKS}#the-disk-is-full).",
    ),
    Kind.DISK_NEARLY_FULL: (
        "The free space on the node's disk is below both 10 % and 10 GiB.",
        "Shorten the retention of large topics, or enlarge the disk.",
    ),
    Kind.DISK_HANGS: (
        "The node's disk does not respond. Writes wait until other brokers take over the node's partitions.",
        f"[Check the disk]({DISKS}#the-disk-hangs-or-is-slow). The node needs no restart.",
    ),
    Kind.FILES_REMOVED: (
        "Another program has removed files from the node's data directory.",
        "Stop that program. If other replicas have taken over, the node copies the lost records from them. "
        f"Otherwise, [put the files back]({DISKS}#files-were-removed).",
    ),
    Kind.JOURNAL_NOT_TRIMMED: (
        "The node cannot trim its write-ahead log (journal), which therefore grows until the disk is full.",
        "Fix the cause, which is in the node's log: the node cannot write or sync its partitions' files.",
    ),
    Kind.COMPACTION_BEHIND: (
        "Compacted logs grow. Their compaction has failed, or they have been due for 20 times "
        "`log.cleaner.backoff.ms` (5 minutes) and have more uncompacted records than before.",
        "After a failure, see the node's log. Otherwise raise `log.cleaner.dedupe.buffer.size` to 27 bytes for each "
        "key of the largest partition, produce less, or move partitions to other nodes.",
    ),
    Kind.DISK_SLOW: (
        "Every fsync on the node is slow. If other brokers have far faster disks, they take over the node's "
        "partitions.",
        f"[Check the disk]({DISKS}#the-disk-hangs-or-is-slow), and find out which other programs use it.",
    ),
    Kind.NODE_DEMOTED: (
        "The node's disk hung, or was far slower than those of other brokers. The node has therefore given up its "
        "leaderships and left the ISRs.",
        "Repair the disk. The demotion ends automatically when the disk has recovered.",
    ),
    Kind.REPLICAS_FAILED: (
        "The node cannot write some of its replicas.",
        f"[Repair the disk]({DISKS}#a-write-or-fsync-has-failed).",
    ),
    Kind.REPLICAS_OFFLINE: (
        "The node cannot open some of its replicas.",
        f"[Restore the missing or corrupt files]({DISKS}#a-replica-is-offline). The node's log lists them.",
    ),
    Kind.COPY_WAITS: (
        "The node must replace a failed replica with a copy from the leader, but cannot do so yet. Either the disk "
        "lacks space, or earlier attempts have failed.",
        f"[Free space, or repair the disk]({DISKS}#a-new-copy-waits).",
    ),
    Kind.LEFTOVER_FILES: (
        "The node has kept files instead of deleting them, such as a corrupt segment after a repair. These files take "
        "up disk space.",
        f"[Delete the files that you do not need]({DISKS}#delete-leftover-files). Never delete `*.kept` or `*.wal` "
        "files, which belong to the write-ahead log.",
    ),
    Kind.REPLICAS_DAMAGED: (
        "A replica contains corrupt records, at the offsets in the warning. If the replica is the leader, consumers "
        "and new followers cannot read past these offsets.",
        f"Wait for the automatic repair, or see [Corrupt records]({DISKS}#corrupt-records).",
    ),
    Kind.REPLICAS_STALLED: (
        "A follower has copied nothing from its leader for 30 seconds. If you lower `replica.lag.time.max.ms` below "
        "that, the warning appears sooner.",
        "The warning gives the offset and the reason. For details, read the logs of the leader and the follower.",
    ),
    Kind.ISOLATED: (
        "The node cannot reach a controller. It keeps leading a partition only while the followers fetch from it.",
        "Check the node's network. Also check that a majority of the controllers are running.",
    ),
    Kind.CERTIFICATE_INVALID: (
        "A certificate has expired or is not valid yet, so TLS connections that depend on it fail.",
        "Replace the key store or trust store. The node loads the new file within seconds.",
    ),
    Kind.CERTIFICATE_EXPIRES: ("A certificate expires within 30 days.", "Replace the key store or trust store."),
    Kind.CERTIFICATE_REFUSED: (
        "A key store, trust store or TLS setting has changed, but the node cannot use the new version. The node "
        "keeps using the previous version.",
        "Correct the file or setting before you restart the node. After a restart, the node cannot fall back on the "
        "previous version.",
    ),
    Kind.CLOCK_JUMPED: (
        "The clock jumped forward by more than a day. Retention and expiry ignore the jump for a day.",
        "Correct the clock if it is wrong. If it is right, wait, or restart the node.",
    ),
    Kind.CLOCK_WRONG: (
        "The node's clock differs from other nodes' clocks by more than a minute, or was never set. The node stops "
        "deleting expired records and offsets, so disks fill up.",
        "[Correct the clock](../operations/clocks.md). The node needs no restart.",
    ),
    Kind.SETTINGS_DIFFER: (
        "Nodes differ in a setting that [they should share](configuration.md#scopes).",
        "Give all nodes the same value.",
    ),
    Kind.SETTING_WITHOUT_EFFECT: (
        "A node has a setting that its role does not use. For example, you set it on a broker, but only controllers "
        "use it.",
        "Move the setting to the nodes that use it.",
    ),
    Kind.TRANSACTION_HANGS: (
        "A transaction has been open for longer than `transaction.max.timeout.ms`. Consumers with `read_committed` "
        "cannot read past it.",
        "[Find the transaction](commands.md#millstream-transactions-find-hanging), and abort it.",
    ),
    Kind.BACKGROUND_TASK_FAILS: (
        "A background task of the node, such as retention, keeps failing with an unexpected error, or has crashed.",
        "Fix the cause, which is in the node's log. When the task works again, the warning usually ends within "
        "15 seconds, and always within 10 minutes. After a crash, restart the node.",
    ),
    Kind.OUTSIDE_SERVICE_FAILS: (
        "The node cannot use the other cluster of a mirror, the JWKS endpoint of an identity provider, or an OTLP "
        "collector.",
        "Repair the service that the warning names. The node keeps trying. Do not restart a node while its JWKS "
        "endpoint fails, because the node needs the keys to start.",
    ),
    Kind.STORE_VARIABLE_CONFLICTS: (
        "An environment variable has another address or other credentials for the object store than `rsm.config.*`.",
        f"[Remove the variable]({TIERING}#settings-and-environment-variables), after you have copied any objects "
        "from its server.",
    ),
    Kind.MIRROR_FAILED: (
        "A mirror has stopped copying some partitions, cannot begin, or waits after a restore. Or it has a "
        "[fault](mirrors.md#outages-and-faults), such as a wrong password.",
        "[`millstream mirrors status`](mirrors.md#states) says why, and what to do.",
    ),
    Kind.MIRROR_BACKLOG: (
        "The records that an outgoing mirror has not sent take more of a disk than is free, and do not shrink.",
        "Let the mirror catch up, or [limit the backlog](mirrors.md#unsent-records).",
    ),
    Kind.MIRROR_LOST_RECORDS: (
        "Records were deleted before an outgoing mirror had sent them.",
        "Raise `retention.bytes`. `millstream mirrors accept-loss` ends the warning.",
    ),
    Kind.MIRROR_NAME_USED_TWICE: (
        "In the last 15 minutes, another site has sent to the centre under the name of this site's mirror.",
        "Give one of the [sites](../guides/sites.md) a mirror with another name.",
    ),
    Kind.GROUPS_NOT_REWOUND: (
        "A restored node has not yet checked whether groups are beyond the end of its partitions.",
        "Keep the producers stopped, and start all nodes. If it lasts, the node's log says why.",
    ),
    Kind.RETENTION_TURNED_OFF: (
        "A restored node has turned off the retention of topics, to keep their old records.",
        "[Set the retention again](../operations/backup.md#keep-old-records) when you no longer need these records.",
    ),
    Kind.SETUP_HELD_BACK: (
        "A start has held back an entry of its set-up file, because the entry would delete records or move keys. The "
        "topic keeps its old settings.",
        "[Accept the loss, or correct the file](../guides/setup-file.md#after-a-restart).",
    ),
    Kind.REPLICAS_UNKNOWN: (
        "The node has partitions on its disk that the metadata does not assign to it. The metadata was restored from "
        "a backup, or belongs to another cluster.",
        "Keep the directories of these partitions, and "
        "[bring the topics back](../operations/disaster-recovery.md#topics-are-missing).",
    ),
    Kind.REMOTE_UPLOADS_FAIL: (
        "The node cannot upload segments to the object store, so its disk fills up.",
        STORE_REMEDY,
    ),
    Kind.REMOTE_READS_FAIL: (
        "The node cannot read from the object store. Consumers that need records from the store wait.",
        STORE_REMEDY,
    ),
    Kind.REMOTE_LISTINGS_FAIL: (
        "The node cannot list the objects in the object store. It therefore deletes no expired objects, and the "
        "store grows.",
        STORE_REMEDY,
    ),
    Kind.REMOTE_DELETIONS_FAIL: (
        "The node cannot delete expired objects, so the object store grows.",
        STORE_REMEDY,
    ),
    Kind.REMOTE_OBJECTS_MISSING: (
        "Uploaded segments are missing from the object store.",
        f"Restore the objects. If you cannot, [delete their records]({TIERING}#an-object-is-lost). This also deletes "
        "all earlier records of the partition, even intact ones.",
    ),
    Kind.REMOTE_OBJECTS_UNKNOWN: (
        "A partition's folder in the object store contains objects that the cluster's metadata does not list.",
        f"Keep these objects, because they [may be the only copy]({TIERING}#unknown-objects) of their records.",
    ),
    Kind.REMOTE_OBJECTS_INHERITED: (
        "The cluster was restored, copied or moved, so the original cluster may still use the same objects in the "
        "object store. This cluster therefore does not delete these objects when they expire.",
        "If you are sure that no other cluster uses the objects, "
        f"[make this cluster their owner]({TIERING}#hand-the-objects-over).",
    ),
    Kind.REMOTE_RECORDS_UNCLAIMED: (
        "The metadata was lost, and the node cannot find a partition's uploads, or cannot tell them from those of "
        "another cluster.",
        "See [Remote records do not return](../operations/disaster-recovery.md#remote-records-do-not-return).",
    ),
    Kind.SHARE_GROUPS_PAUSED: (
        "Some share groups are paused, so their members get no records.",
        "Run `millstream groups resume NAME`.",
    ),
    Kind.SHARE_LOCKS_EXPIRED: (
        "Consumers of a share group did not acknowledge records before their locks expired. These records may be "
        "processed twice.",
        "[Limit the number of records that a consumer holds](../guides/queues.md#slow-jobs), or raise the lock "
        "duration.",
    ),
}


def page() -> str:
    """The text of docs/reference/health-warnings.md."""
    rows = [[f"`{kind}`" + (" (advisory)" if kind in ADVISORY else ""), *EXPLANATIONS[kind]] for kind in sorted(Kind)]
    return f"""{GENERATED}
# Health warnings

`millstream cluster health`, the console and the metric `millstream_problems` report the same warnings. Each warning
has a `kind` and a `severity`, which are fields in the output of `--json` and labels of the metric. The names of the
kinds never change, so scripts and alerts can rely on them. The severity `critical` means that some client requests are
failing. The severity `warning` means that requests may fail soon, or after one more failure.

`millstream cluster health` exits with 1 if it finds a warning. Warnings that the table marks as *advisory* do not
affect the exit code: a cluster with only advisory warnings is healthy.

{table(["Kind", "Meaning", "What to do"], rows)}"""
