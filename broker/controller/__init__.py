"""The active controller: decides on changes of the cluster's metadata.

The rules, such as those in create_topics.py and broker_registry.py, are pure functions. They get an image and a
request, and return records and results. `Controller` proposes the records and returns when they have been applied.

Read `controller.py` and `proposals.py` first, with `create_topics.py` as an example of a rule. For failovers, read
`broker_health.py` and `leadership.py`. To "commit" a change means a Raft commit in the metadata log.
"""

from millstream.broker.controller.acls import find_acls
from millstream.broker.controller.broker_registry import Heartbeat, Registration
from millstream.broker.controller.broker_wait import may_be_broker
from millstream.broker.controller.brokers import BrokerManager
from millstream.broker.controller.client_quotas import ENTITY_TYPES, QuotaChange, QuotaFilter, entity_parts
from millstream.broker.controller.configs import ConfigChange
from millstream.broker.controller.controller import Controller
from millstream.broker.controller.controller_client import ForwardingController
from millstream.broker.controller.create_partitions import (
    NewPartitions,
    check_added_partitions,
    decide_create_partitions,
    partitions_added,
)
from millstream.broker.controller.create_topics import (
    UNSPECIFIED,
    NewTopic,
    TopicDefaults,
    check_total_partitions,
    decide_create_topics,
    requested_partitions,
)
from millstream.broker.controller.delegation_tokens import DelegationTokenManager
from millstream.broker.controller.delete_topics import TopicDeletions
from millstream.broker.controller.features import FeatureManager, FeatureUpdate, UpgradeType, newest_levels
from millstream.broker.controller.internal_topics import full_replication_factor, internal_topic, min_isr_at_creation
from millstream.broker.controller.leadership import is_active
from millstream.broker.controller.placement import REPLICAS_MAX_BY_DEFAULT, with_added_replicas
from millstream.broker.controller.reassignment import Reassignment
from millstream.broker.controller.topic_results import TopicResult, check_topic_count, refuse_all
from millstream.broker.controller.voters import VoterManager

__all__ = [
    "ENTITY_TYPES",
    "REPLICAS_MAX_BY_DEFAULT",
    "UNSPECIFIED",
    "BrokerManager",
    "ConfigChange",
    "Controller",
    "DelegationTokenManager",
    "FeatureManager",
    "FeatureUpdate",
    "ForwardingController",
    "Heartbeat",
    "NewPartitions",
    "NewTopic",
    "QuotaChange",
    "QuotaFilter",
    "Reassignment",
    "Registration",
    "TopicDefaults",
    "TopicDeletions",
    "TopicResult",
    "UpgradeType",
    "VoterManager",
    "check_added_partitions",
    "check_topic_count",
    "check_total_partitions",
    "decide_create_partitions",
    "decide_create_topics",
    "entity_parts",
    "find_acls",
    "full_replication_factor",
    "internal_topic",
    "is_active",
    "may_be_broker",
    "min_isr_at_creation",
    "newest_levels",
    "partitions_added",
    "refuse_all",
    "requested_partitions",
    "with_added_replicas",
]
