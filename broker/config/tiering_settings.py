"""Settings of tiered storage (KIP-405), and the rules for topics that use it.

`rsm.config.NAME=value` configures the object store, as in Kafka. `rsm.config.url` is where it is. All other names are
options of the library obstore, such as `rsm.config.endpoint`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from millstream.broker.config.definition import LONG_MAX, UpdateMode, boolean, integer, long
from millstream.broker.text.config_errors import ConfigError

STORE_PREFIX = "rsm.config."
STORE_URL = f"{STORE_PREFIX}url"
DELETE_INHERITED = "remote.log.delete.inherited"
# This value of local.retention.ms or local.retention.bytes means the same limit as retention.ms or retention.bytes.
AS_TOTAL = -2

_CLUSTER_WIDE = UpdateMode.CLUSTER_WIDE


@dataclass(frozen=True, kw_only=True)
class TieringSettings:
    remote_log_storage_system_enable: bool = boolean(
        False,
        "Whether topics with remote.storage.enable=true are copied to an object store. Set it on every node, and "
        "rsm.config.url, too.",
    )
    remote_log_delete_inherited: bool = boolean(
        False,
        "Whether a restored or copied cluster deletes the remote segments of its original when they expire. Set it "
        "when the original is gone for good. It can only be set at run time, and every new copy starts without it.",
        update=_CLUSTER_WIDE,
    )
    remote_log_manager_task_interval_ms: int = long(
        30000, "How often a broker looks for segments to copy or to delete.", minimum=1
    )
    remote_log_manager_copier_thread_pool_size: int = integer(
        10, "How many segments a broker copies at the same time.", minimum=1, update=_CLUSTER_WIDE
    )
    remote_log_manager_copy_max_bytes_per_second: int = long(
        LONG_MAX,
        "The rate at which a broker copies segments to the object store.",
        unit="bytes",
        minimum=1,
        update=_CLUSTER_WIDE,
    )
    remote_log_reader_threads: int = integer(
        10, "How many requests to the object store a broker makes at the same time.", minimum=1, update=_CLUSTER_WIDE
    )
    remote_log_index_file_cache_total_size_bytes: int = long(
        67108864,
        "The memory for indexes of copied segments. The default is lower than in Kafka, which keeps them on the disk.",
        minimum=1,
        update=_CLUSTER_WIDE,
    )
    remote_fetch_max_wait_ms: int = integer(
        500,
        "How long a fetch waits for records from the object store. After that the response is empty, and the next "
        "fetch continues.",
        minimum=1,
        update=_CLUSTER_WIDE,
    )
    remote_list_offsets_request_timeout_ms: int = long(
        30000,
        "How long a search for a timestamp waits for the object store, if the client gives no timeout.",
        minimum=1,
        update=_CLUSTER_WIDE,
    )
    log_local_retention_ms: int = long(
        AS_TOTAL,
        "How long records that were copied to the object store stay on the broker's disk, too. -2 means as long as "
        "log.retention.ms, -1 means no limit.",
        minimum=AS_TOTAL,
        update=_CLUSTER_WIDE,
    )
    log_local_retention_bytes: int = long(
        AS_TOTAL,
        "How much of a partition that was copied to the object store stays on the broker's disk, too. -2 means as much "
        "as log.retention.bytes, -1 means no limit.",
        minimum=AS_TOTAL,
        update=_CLUSTER_WIDE,
    )
    log_remote_copy_lag_ms: int = long(
        0,
        "How old the newest record of a closed segment must be before the segment is copied. -1 means as old as "
        "local.retention.ms.",
        minimum=-1,
        update=_CLUSTER_WIDE,
    )
    log_remote_copy_lag_bytes: int = long(
        -1,
        "How many bytes must follow a closed segment before it is copied. Either this or log.remote.copy.lag.ms is "
        "enough. -1 means as many as local.retention.bytes.",
        minimum=-1,
        update=_CLUSTER_WIDE,
    )


def store_options(settings: Mapping[str, str]) -> dict[str, str]:
    """The options of the object store without their prefix. Dots and hyphens in names count as underscores."""
    return {
        key.removeprefix(STORE_PREFIX).replace(".", "_").replace("-", "_"): text.strip()
        for key, text in settings.items()
        if key.startswith(STORE_PREFIX)
    }


def check_tiering(values: Mapping[str, Any], settings: Mapping[str, str]) -> None:
    """Raises ConfigError if tiered storage is enabled without an object store, or if a file has the hand-over."""
    if values["remote_log_delete_inherited"]:
        raise ConfigError(
            f"{DELETE_INHERITED} would also apply to every copy that starts with these settings. Remove it, and run "
            f"`millstream configs alter broker --set {DELETE_INHERITED}=true`",
            key=DELETE_INHERITED,
        )
    if values["remote_log_storage_system_enable"] and not settings.get(STORE_URL, "").strip():
        raise ConfigError(
            f"remote.log.storage.system.enable=true needs {STORE_URL}: the address of an object store, such as "
            "s3://bucket/folder, gs://bucket/folder, file:///folder, or az://container/folder with "
            "rsm.config.account_name",
            key=STORE_URL,
        )


def check_tiered_topic(topic: Mapping[str, Any], existing: Mapping[str, str], *, is_available: bool) -> None:
    """Check the tiered storage settings of a topic by Kafka's rules. Raises ConfigError.

    `topic` has the effective values of all topic settings, `existing` the present text of those that the topic has now.
    """
    key = "remote.storage.enable"
    was_tiered = existing.get(key, "").strip().lower() == "true"
    if not topic[key]:
        if was_tiered and not topic["remote.log.delete.on.disable"]:
            raise ConfigError(
                "the topic has records in the object store. To keep them and copy no more, set "
                "remote.log.copy.disable=true instead. To delete them, also set remote.log.delete.on.disable=true",
                key=key,
            )
        return
    if not (is_available or was_tiered):  # `recover` turns it on, also for a node that then runs without its store
        raise ConfigError(
            f"{key}=true is refused: this cluster has no tiered storage (remote.log.storage.system.enable)", key=key
        )
    if "compact" in topic["cleanup.policy"]:
        raise ConfigError(f"{key}=true is refused for a compacted topic: cleanup.policy must be delete", key=key)
    for total, local in (("retention.ms", "local.retention.ms"), ("retention.bytes", "local.retention.bytes")):
        _check_retention(topic, total, local)


def _check_retention(topic: Mapping[str, Any], total: str, local: str) -> None:
    of_all, of_local = topic[total], topic[local]
    if of_local == AS_TOTAL:
        return
    if topic["remote.log.copy.disable"]:
        if of_local != of_all:
            raise ConfigError(
                f"{local}={of_local} is refused: with remote.log.copy.disable=true it must be the same as "
                f"{total}={of_all}, or {AS_TOTAL}",
                key=local,
            )
    elif of_all >= 0 and not 0 <= of_local <= of_all:
        raise ConfigError(f"{local}={of_local} is refused: it must not be greater than {total}={of_all}", key=local)
