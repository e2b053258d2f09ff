"""Settings of the topics that the broker itself uses. They are created on first use."""

from __future__ import annotations

from millstream.broker.config import BrokerConfig
from millstream.broker.controller.create_topics import NewTopic
from millstream.broker.controller.placement import default_replication_factor, possible_replication_factor
from millstream.broker.metadata import (
    CONSUMER_OFFSETS,
    SCHEMAS,
    SHARE_GROUP_STATE,
    TRANSACTION_STATE,
    MetadataImage,
)
from millstream.broker.text.state_topics import OWN_DEFAULTS


def internal_topic(name: str, config: BrokerConfig, image: MetadataImage, expected: int = 0) -> NewTopic | None:
    """How to create the internal topic `name`. None if this broker does not support it.

    `expected` is from `BrokerWait`."""
    if name not in _TOPICS:
        return None
    factor = full_replication_factor(name, config, image, expected)
    return _TOPICS[name](config, possible_replication_factor(image, factor))


def full_replication_factor(name: str, config: BrokerConfig, image: MetadataImage, expected: int = 0) -> int:
    chosen = {
        CONSUMER_OFFSETS: config.offsets_topic_replication_factor,
        TRANSACTION_STATE: config.transaction_state_log_replication_factor,
        SHARE_GROUP_STATE: config.share_coordinator_state_topic_replication_factor,
    }
    return chosen.get(name) or default_replication_factor(image, expected)


def min_isr_at_creation(name: str, config: BrokerConfig, replication_factor: int) -> str | None:
    """The min.insync.replicas that the topic gets if it is created with this many replicas. None if it gets none."""
    return _TOPICS[name](config, replication_factor).configs.get("min.insync.replicas")


def _consumer_offsets(config: BrokerConfig, replication_factor: int) -> NewTopic:
    configs: dict[str, str | None] = {
        **OWN_DEFAULTS[CONSUMER_OFFSETS],
        # Keep batches as the coordinator compressed them, whatever the default for topics is.
        "compression.type": "producer",
        "segment.bytes": str(config.offsets_topic_segment_bytes),
    }
    if config.offsets_topic_replication_factor is None and replication_factor > 2:
        configs["min.insync.replicas"] = "2"
    return NewTopic(CONSUMER_OFFSETS, config.offsets_topic_num_partitions, replication_factor, configs=configs)


def _transaction_state(config: BrokerConfig, replication_factor: int) -> NewTopic:
    configs: dict[str, str | None] = {
        **OWN_DEFAULTS[TRANSACTION_STATE],
        "compression.type": "uncompressed",
        "segment.bytes": str(config.transaction_state_log_segment_bytes),
        # An out-of-sync leader may not know how a transaction was decided. It could abort the transaction on some
        # partitions although others have committed it.
        "unclean.leader.election.enable": "false",
        "min.insync.replicas": str(min(config.transaction_state_log_min_isr, replication_factor)),
    }
    return NewTopic(TRANSACTION_STATE, config.transaction_state_log_num_partitions, replication_factor, configs=configs)


def _share_group_state(config: BrokerConfig, replication_factor: int) -> NewTopic:
    configs: dict[str, str | None] = {
        **OWN_DEFAULTS[SHARE_GROUP_STATE],
        "compression.type": "producer",
        "segment.bytes": str(config.share_coordinator_state_topic_segment_bytes),
        # An out-of-sync leader may not know that records are finished, and they would be delivered again.
        "unclean.leader.election.enable": "false",
        "min.insync.replicas": str(min(config.share_coordinator_state_topic_min_isr, replication_factor)),
    }
    partitions = config.share_coordinator_state_topic_num_partitions
    return NewTopic(SHARE_GROUP_STATE, partitions, replication_factor, configs=configs)


def _schemas(config: BrokerConfig, replication_factor: int) -> NewTopic:
    configs: dict[str, str | None] = {
        "cleanup.policy": "compact",
        # An out-of-sync leader may lack the newest schema ids, and would assign them again.
        "unclean.leader.election.enable": "false",
        "min.insync.replicas": str(min(2, replication_factor)),
    }
    return NewTopic(SCHEMAS, 1, replication_factor, configs=configs)


_TOPICS = {
    CONSUMER_OFFSETS: _consumer_offsets,
    TRANSACTION_STATE: _transaction_state,
    SHARE_GROUP_STATE: _share_group_state,
    SCHEMAS: _schemas,
}
