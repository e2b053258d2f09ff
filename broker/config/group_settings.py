"""Settings of groups and committed offsets: consumer groups, share groups (KIP-932) and Kafka Streams (KIP-1071)."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from millstream.broker.config.definition import INT_MAX, UpdateMode, boolean, integer, listing, long, setting, string
from millstream.broker.config.log_settings import SEGMENT_BYTES_MIN
from millstream.protocol.config_numbers import ConfigType

RESTORE_TIMESTAMP = "restore.timestamp.ms"


def _limit(default: int, which: str, name: str, *, kafkas: int | None = None, minimum: int = 1, unit: str = "") -> Any:
    """Declare a broker setting with the minimum or maximum that a group may choose for its setting `name`.

    `which` is the word for this limit in the description, such as "shortest". `kafkas` is Kafka's default, if it
    differs."""
    note = "" if kafkas is None else f" Kafka's default is {kafkas}."
    return integer(default, f"The {which} {name} that a group may set.{note}", unit=unit, minimum=minimum)


@dataclass(frozen=True, kw_only=True)
class GroupSettings:
    """Settings of the group coordinator and of its topic, `__consumer_offsets`."""

    group_initial_rebalance_delay_ms: int = integer(
        0,
        "How long the coordinator waits for more members before the first rebalance of an empty group. Increase "
        "it if many consumers start together. Kafka's default is 3000.",
        minimum=0,
    )
    group_min_session_timeout_ms: int = integer(
        6000, "The shortest session timeout that a group member may request.", minimum=1
    )
    group_max_session_timeout_ms: int = integer(
        1800000, "The longest session timeout that a group member may request.", minimum=1
    )
    max_groups: int = integer(
        200000,
        "How many groups of all types a broker coordinates, with members or without. A new one is refused with "
        "POLICY_VIOLATION. If clients use a new group for each start, lower offsets.retention.minutes.",
        unit="groups",
        minimum=1,
    )
    group_max_size: int = integer(
        INT_MAX,
        "The maximum number of members of a group. Further members get GROUP_MAX_SIZE_REACHED.",
        unit="members",
        minimum=1,
    )
    group_coordinator_rebalance_protocols: tuple[str, ...] = listing(
        ("classic", "consumer", "streams"),
        "The group protocols that clients may use. Without `consumer`, the newer one of consumers (KIP-848) is "
        "refused, and without `streams` that of Kafka Streams (KIP-1071).",
        choices=("classic", "consumer", "streams"),
    )
    group_consumer_session_timeout_ms: int = integer(
        45000,
        "How long a member of the newer consumer protocol (KIP-848) may send no heartbeat before it loses its "
        "partitions. In the classic protocol, the client chooses its session timeout.",
        minimum=1,
    )
    group_consumer_heartbeat_interval_ms: int = integer(
        1000,
        "How often members of the newer consumer protocol send a heartbeat. They learn about a new assignment from "
        "the response, so a short interval makes rebalances fast. Kafka's default is 5000.",
        minimum=1,
    )
    group_consumer_max_size: int = integer(
        INT_MAX,
        "The maximum number of members of a group with the newer consumer protocol. Further members get "
        "GROUP_MAX_SIZE_REACHED.",
        unit="members",
        minimum=1,
    )
    group_consumer_assignors: tuple[str, ...] = listing(
        ("uniform", "range"),
        "The assignors that members of the newer consumer protocol can choose. The first one is the default.",
        choices=("uniform", "range"),
    )
    group_consumer_assignment_interval_ms: int = integer(
        0,
        "The shortest time between two assignments of a group with the newer consumer protocol. Increase it if "
        "hundreds of consumers start together. Kafka's default is 1000.",
        minimum=0,
        update=UpdateMode.CLUSTER_WIDE,
    )
    group_consumer_migration_policy: str = string(
        "bidirectional",
        "Whether a group changes its protocol while it has members, so that an application can be restarted with the "
        "other group.protocol one consumer after the other. With `upgrade`, a group changes to the newer protocol "
        "when the first such consumer joins. With `downgrade`, it changes back when the last one has left.",
        item_pattern=r"(?i:bidirectional|upgrade|downgrade|disabled)",
        form="one of bidirectional, upgrade, downgrade, disabled",
    )
    group_consumer_regex_refresh_interval_ms: int = integer(
        600000,
        "How often the coordinator finds the topics of a regular expression again, if no topic and no ACL has changed. "
        "It uses the permissions of the member that sends the next heartbeat.",
        minimum=10000,
    )
    group_consumer_min_session_timeout_ms: int = _limit(45000, "shortest", "consumer.session.timeout.ms")
    group_consumer_max_session_timeout_ms: int = _limit(60000, "longest", "consumer.session.timeout.ms")
    group_consumer_min_heartbeat_interval_ms: int = _limit(
        1000, "shortest", "consumer.heartbeat.interval.ms", kafkas=5000
    )
    group_consumer_max_heartbeat_interval_ms: int = _limit(15000, "longest", "consumer.heartbeat.interval.ms")
    group_consumer_min_assignment_interval_ms: int = _limit(0, "shortest", "consumer.assignment.interval.ms", minimum=0)
    group_consumer_max_assignment_interval_ms: int = _limit(
        15000, "longest", "consumer.assignment.interval.ms", minimum=0
    )
    offset_metadata_max_bytes: int = integer(
        4096, "The maximum size of the metadata that a client may commit with an offset.", minimum=0
    )
    offsets_commit_timeout_ms: int = integer(
        5000,
        "How long the coordinator waits for a committed offset to be written and replicated before the commit fails.",
        minimum=1,
    )
    offsets_retention_minutes: int = integer(
        10080, "How long committed offsets are kept after their group became empty.", minimum=1
    )
    offsets_retention_check_interval_ms: int = long(
        600000, "How often the coordinator deletes expired offsets.", minimum=1
    )
    restore_timestamp_ms: int = long(
        0,
        "When the cluster was last restored or recovered, in milliseconds since 1970. The controller sets it. The age "
        "of older committed offsets, transactional ids and tombstones counts from this time.",
        minimum=0,
        update=UpdateMode.CLUSTER_WIDE,
    )
    offsets_topic_num_partitions: int = integer(
        50,
        "The number of partitions of __consumer_offsets when it is created. Do not change it later: it "
        "determines the coordinator of each group.",
        unit="partitions",
        minimum=1,
    )
    offsets_topic_replication_factor: int | None = setting(
        ConfigType.SHORT,
        None,
        "The replication factor of __consumer_offsets. Missing replicas are added. If not set, it is the number of "
        "brokers, up to 3. With 3 replicas the topic also gets min.insync.replicas=2.",
        unit="replicas",
        minimum=1,
    )
    offsets_topic_segment_bytes: int = integer(
        104857600,
        "The segment size of __consumer_offsets. Small segments make compaction and loading faster.",
        minimum=SEGMENT_BYTES_MIN,
    )


@dataclass(frozen=True, kw_only=True)
class ShareGroupSettings:
    """Settings of the members of share groups."""

    group_share_session_timeout_ms: int = integer(
        45000,
        "How long a member of a share group may send no heartbeat before it is removed from the group.",
        minimum=1,
    )
    group_share_heartbeat_interval_ms: int = integer(
        1000,
        "How often members of share groups send a heartbeat. They learn about a new assignment from the response. "
        "Kafka's default is 5000.",
        minimum=1,
    )
    group_share_max_size: int = integer(
        200,
        "The maximum number of members of a share group. Further members get GROUP_MAX_SIZE_REACHED.",
        unit="members",
        minimum=1,
    )
    group_share_assignment_interval_ms: int = integer(
        0,
        "The shortest time between two assignments of a share group. Increase it if hundreds of consumers start "
        "together. Kafka's default is 1000.",
        minimum=0,
        update=UpdateMode.CLUSTER_WIDE,
    )
    group_share_min_session_timeout_ms: int = _limit(45000, "shortest", "share.session.timeout.ms")
    group_share_max_session_timeout_ms: int = _limit(60000, "longest", "share.session.timeout.ms")
    group_share_min_heartbeat_interval_ms: int = _limit(1000, "shortest", "share.heartbeat.interval.ms", kafkas=5000)
    group_share_max_heartbeat_interval_ms: int = _limit(15000, "longest", "share.heartbeat.interval.ms")
    group_share_min_assignment_interval_ms: int = _limit(0, "shortest", "share.assignment.interval.ms", minimum=0)
    group_share_max_assignment_interval_ms: int = _limit(15000, "longest", "share.assignment.interval.ms", minimum=0)


@dataclass(frozen=True, kw_only=True)
class StreamsGroupSettings:
    """Settings of Kafka Streams applications that use the newer group protocol."""

    group_streams_session_timeout_ms: int = integer(
        45000,
        "How long a member of a streams group may send no heartbeat before it loses its tasks.",
        minimum=1,
    )
    group_streams_heartbeat_interval_ms: int = integer(
        1000,
        "How often members of streams groups send a heartbeat. They learn about new tasks from the response, so a "
        "short interval makes rebalances fast. Kafka's default is 5000.",
        minimum=1,
    )
    group_streams_max_size: int = integer(
        INT_MAX,
        "The maximum number of members of a streams group. Further members get GROUP_MAX_SIZE_REACHED.",
        unit="members",
        minimum=1,
    )
    group_streams_num_standby_replicas: int = integer(
        0,
        "How many other instances of an application keep a copy of each state store. If an instance fails, one of "
        "them continues at once.",
        unit="copies",
        minimum=0,
    )
    group_streams_initial_rebalance_delay_ms: int = integer(
        3000,
        "How long the coordinator waits for more members before it gives tasks to an empty streams group.",
        minimum=0,
    )
    group_streams_assignment_interval_ms: int = integer(
        0,
        "The shortest time between two assignments of a streams group. Increase it if hundreds of instances start "
        "together. Kafka's default is 1000.",
        minimum=0,
        update=UpdateMode.CLUSTER_WIDE,
    )
    group_streams_rack_aware_assignment_tags: tuple[str, ...] = listing(
        (),
        "The keys of client tags, such as `zone` for `client.tag.zone`. A task and its standbys go to instances that "
        "differ in these tags, if there are any.",
    )
    group_streams_task_offset_interval_ms: int = integer(
        60000,
        "How often members of streams groups report the offsets of their tasks. The coordinator prefers an "
        "instance that has the state of a task.",
        minimum=1,
    )
    group_streams_acceptable_recovery_lag: int = long(
        10000,
        "How far the state of a task may be behind and still count as restored. The coordinator only tells the members "
        "this value, because it assigns no warm-up tasks.",
        unit="records",
        minimum=0,
    )
    group_streams_min_task_offset_interval_ms: int = _limit(15000, "shortest", "streams.task.offset.interval.ms")
    group_streams_min_session_timeout_ms: int = _limit(45000, "shortest", "streams.session.timeout.ms")
    group_streams_max_session_timeout_ms: int = _limit(60000, "longest", "streams.session.timeout.ms")
    group_streams_min_heartbeat_interval_ms: int = _limit(
        1000, "shortest", "streams.heartbeat.interval.ms", kafkas=5000
    )
    group_streams_max_heartbeat_interval_ms: int = _limit(15000, "longest", "streams.heartbeat.interval.ms")
    group_streams_min_assignment_interval_ms: int = _limit(0, "shortest", "streams.assignment.interval.ms", minimum=0)
    group_streams_max_assignment_interval_ms: int = _limit(
        15000, "longest", "streams.assignment.interval.ms", minimum=0
    )
    group_streams_max_standby_replicas: int = _limit(
        2, "largest", "streams.num.standby.replicas", unit="copies", minimum=0
    )


@dataclass(frozen=True, kw_only=True)
class SharingSettings:
    """Settings of the share coordinator and of its topic, `__share_group_state`."""

    share_coordinator_state_topic_num_partitions: int = integer(
        50,
        "The number of partitions of __share_group_state when it is created. Do not change it later: it determines "
        "the coordinator of each partition that a share group reads.",
        unit="partitions",
        minimum=1,
    )
    share_coordinator_state_topic_replication_factor: int | None = setting(
        ConfigType.SHORT,
        None,
        "The replication factor of __share_group_state. Missing replicas are added. If not set, it is the number of "
        "brokers, up to 3.",
        unit="replicas",
        minimum=1,
    )
    share_coordinator_state_topic_min_isr: int = setting(
        ConfigType.SHORT,
        2,
        "min.insync.replicas of __share_group_state when it is created, but not more than its replication factor.",
        unit="replicas",
        minimum=1,
    )
    share_coordinator_state_topic_segment_bytes: int = integer(
        104857600,
        "The segment size of __share_group_state. Old records are deleted in whole segments.",
        minimum=SEGMENT_BYTES_MIN,
    )
    share_coordinator_state_topic_prune_interval_ms: int = integer(
        300000, "How often the share coordinator deletes records that it no longer needs.", minimum=1
    )
    share_coordinator_snapshot_update_records_per_snapshot: int = integer(
        500,
        "How many changes of a share partition are stored before its complete state is stored again. A high number "
        "saves writes, and makes a failover slower.",
        unit="records",
        minimum=0,
        maximum=500,
    )
    share_coordinator_write_timeout_ms: int = integer(
        5000,
        "How long the share coordinator waits for its records to be written and replicated before a request fails.",
        minimum=1,
    )
    errors_deadletterqueue_auto_create_topics_enable: bool = boolean(
        False,
        "Whether the dead letter queue of a share group is created if it does not exist.",
        update=UpdateMode.CLUSTER_WIDE,
    )
    errors_deadletterqueue_topic_name_prefix: str = string(
        "dlq.",
        "How the names of dead letter queues must start. If it is empty, any name is valid.",
        update=UpdateMode.CLUSTER_WIDE,
    )
    group_share_record_lock_duration_ms: int = integer(
        30000,
        "How long a member of a share group may keep a record. Then another member gets the record.",
        minimum=1,
    )
    group_share_min_record_lock_duration_ms: int = _limit(15000, "lowest", "share.record.lock.duration.ms")
    group_share_max_record_lock_duration_ms: int = _limit(
        3_600_000, "highest", "share.record.lock.duration.ms", kafkas=60000
    )
    group_share_delivery_count_limit: int = integer(
        5,
        "How often a record is delivered to the members of a share group. If none accepts it, it is skipped.",
        unit="deliveries",
        minimum=2,
    )
    group_share_min_delivery_count_limit: int = _limit(
        2, "lowest", "share.delivery.count.limit", unit="deliveries", minimum=2
    )
    group_share_max_delivery_count_limit: int = _limit(
        25, "highest", "share.delivery.count.limit", kafkas=10, unit="deliveries", minimum=2
    )
    group_share_partition_max_record_locks: int = integer(
        2000,
        "How many records of a partition the members of a share group may have in progress. Above that, they only get "
        "records that were released. A batch with more records is delivered in parts.",
        unit="records",
        minimum=1,
    )
    group_share_min_partition_max_record_locks: int = _limit(
        100, "lowest", "share.partition.max.record.locks", unit="records"
    )
    group_share_max_partition_max_record_locks: int = _limit(
        4000, "highest", "share.partition.max.record.locks", unit="records"
    )
    group_share_max_release_backoff_ms: int = integer(
        60000,
        "The highest share.release.backoff.ms and share.release.backoff.max.ms that a group may set.",
        minimum=1,
        update=UpdateMode.CLUSTER_WIDE,
    )
    group_share_max_share_sessions: int = integer(
        2000,
        "How many members of share groups may read from one broker. Others get SHARE_SESSION_LIMIT_REACHED.",
        unit="members",
        minimum=1,
    )
