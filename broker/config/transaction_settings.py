"""Settings of transactional producers."""

from __future__ import annotations

from dataclasses import dataclass

from millstream.broker.config.definition import integer, setting
from millstream.broker.config.log_settings import SEGMENT_BYTES_MIN
from millstream.protocol.config_numbers import ConfigType


@dataclass(frozen=True, kw_only=True)
class TransactionSettings:
    """Settings of the transaction coordinator and of its topic, `__transaction_state`."""

    transaction_max_timeout_ms: int = integer(
        900000,
        "The longest transaction timeout that a producer may request. Consumers with isolation.level=read_committed "
        "may have to wait that long for a producer that has failed.",
        minimum=1,
    )
    transactional_id_expiration_ms: int = integer(
        604800000, "How long the state of an unused transactional id is kept.", minimum=1
    )
    transaction_remove_expired_transaction_cleanup_interval_ms: int = integer(
        3600000, "How often the coordinator deletes expired transactional ids.", minimum=1
    )
    max_transactional_ids: int = integer(
        500000,
        "How many transactional ids a broker coordinates, used or not. Each takes about 0.6 KB of memory. At the "
        "limit, a new id replaces the one that has been idle longest, as if that had expired. Its transaction must "
        "have been complete for 2 ms times this limit, and for at least 5 s; new producers wait until then. An id "
        "without a transaction must also be older than transaction.max.timeout.ms. If all are in use, new ids are "
        "refused.",
        unit="transactional ids",
        minimum=1,
    )
    max_transaction_partitions: int = integer(
        10000,
        "How many partitions one transaction may have. A producer that needs more has to abort the transaction.",
        unit="partitions",
        minimum=1,
    )
    max_open_transaction_partitions: int = integer(
        1000000,
        "How many partitions the open transactions of a broker may have together. This also limits their number, "
        "because each has at least one. A partition takes about 0.15 KB of memory. At the limit, producers wait before "
        "they begin new transactions.",
        unit="partitions",
        minimum=1,
    )
    transaction_state_log_num_partitions: int = integer(
        50,
        "The number of partitions of __transaction_state when it is created. Do not change it later: it "
        "determines the coordinator of each transactional id.",
        unit="partitions",
        minimum=1,
    )
    transaction_state_log_replication_factor: int | None = setting(
        ConfigType.SHORT,
        None,
        "The replication factor of __transaction_state. Missing replicas are added. If not set, it is the number of "
        "brokers, up to 3.",
        unit="replicas",
        minimum=1,
    )
    transaction_state_log_min_isr: int = integer(
        2,
        "min.insync.replicas of __transaction_state when it is created, but not more than its replication factor.",
        unit="replicas",
        minimum=1,
    )
    transaction_state_log_segment_bytes: int = integer(
        104857600,
        "The segment size of __transaction_state. Small segments make compaction and loading faster.",
        minimum=SEGMENT_BYTES_MIN,
    )
