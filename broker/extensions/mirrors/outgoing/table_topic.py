"""The topic at the target in which an outgoing mirror notes what it has sent. Nothing is sent unless it lasts.

A centre that writes rounds checks the topic's settings for each round. Other targets are asked for the settings. If a
site may not see them, it offers the topic a record without a key, which only a compacted topic refuses.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from functools import partial

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.client.transactional_producer import TransactionalProducer, encode_records
from millstream.broker.extensions.mirrors.outgoing.topics import ensure_topic, partition_counts
from millstream.broker.extensions.mirrors.sync.setting_rules import POLICY
from millstream.broker.wire.progress_tables import require_lasting, table_expires
from millstream.protocol import ApiKey, ErrorCode, KafkaError
from millstream.protocol.records import Record

_RETENTION = ("retention.ms", "retention.bytes")
# The answers to a record without a key. Kafka before 2.4 gives the second.
_KEY_IS_MISSING = (ErrorCode.INVALID_RECORD, ErrorCode.CORRUPT_MESSAGE)


def ensure_table(target: Client, name: str, configs: Mapping[str, str]) -> None:
    """Create the compacted topic if it is missing. Only `configs` are left out if the target refuses them.

    Raises ClientError or KafkaError."""
    if partition_counts(target, [name]):
        return
    try:
        ensure_topic(target, name, 1, configs, required={POLICY: "compact"})
    except KafkaError as error:
        if error.code not in (ErrorCode.INVALID_CONFIG, ErrorCode.POLICY_VIOLATION):
            raise
        raise KafkaError(
            ErrorCode.POLICY_VIOLATION,
            f"nothing is sent, because the target refuses the compacted topic {name} ({error.message}). Create it "
            "there with cleanup.policy=compact, or without any retention limit",
        ) from None


def check_settings(target: Client, name: str) -> bool:
    """Raises KafkaError if the records of the table expire. Returns False if the target does not show its settings."""
    if ApiKey.DESCRIBE_CONFIGS not in target.retry(target.any).api_versions:
        return False
    configs = describe_topics_configs(target, [name], keys=[POLICY, *_RETENTION], refused={}).get(name, {})
    values = {key: config.value for key, config in configs.items() if config.value}
    if POLICY not in values:
        return False
    # A limit that the target does not show may exist.
    require_lasting(name, "delete" in values[POLICY], *(int(values.get(key, 0)) for key in _RETENTION))
    return True


def check_compaction(producer: TransactionalProducer, name: str) -> None:
    """Raises KafkaError if the table is not compacted. The caller must then abort the transaction."""
    table, without_key = (name, 0), Record(0, time.time_ns() // 1_000_000, None, b"")
    error = producer.write({table: partial(encode_records, [without_key])}).refused.get(table)
    if error is None:
        raise table_expires(name)
    if error.code not in _KEY_IS_MISSING:
        raise KafkaError(error.code, f"the table of offsets, {name}: {error.message}")
    producer.commit()
