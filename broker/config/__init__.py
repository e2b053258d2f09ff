"""Broker and topic settings: definitions, sources, validation and DescribeConfigs.

Read `definition.py` first, then `broker_config.py` and `topic_configs.py`. CONTRIBUTING.md shows how to add a setting.

| module | contents |
|---|---|
| `node_settings.py`, `log_settings.py` and the like | the broker's settings, by subject |
| `startup_sources.py` | reads the file, the environment and the command line |
| `dynamic_broker_config.py`, `alterations.py`, `describe.py` | change and describe settings at run time |
| `listeners.py`, `listener_security.py` | the addresses and the security of each listener |
| `kafka_compat_settings.py` | what happens to Kafka's settings that this broker does not have |
"""

from millstream.broker.config.broker_config import BROKER_DEFINITIONS, MIN_ISR, BrokerConfig
from millstream.broker.config.cluster_settings import parse_voters
from millstream.broker.config.definition import Definition, UpdateMode
from millstream.broker.config.describe import (
    DescribedConfig,
    describe_broker,
    describe_cluster_default,
    describe_topic,
)
from millstream.broker.config.dynamic_broker_config import DynamicConfig
from millstream.broker.config.kafka_compat_settings import is_secret
from millstream.broker.config.listener_security import ListenerSecurity, check_logins, clients_need_login
from millstream.broker.config.listeners import Listener, local_host
from millstream.broker.config.principal_rules import PrincipalRules
from millstream.broker.config.scopes import SCOPES, Scope
from millstream.broker.config.security_settings import SecuritySettings, parse_super_users
from millstream.broker.config.startup_sources import load_config
from millstream.broker.config.topic_configs import (
    TOPIC_DEFINITIONS,
    effective_min_isr,
    effective_topic_configs,
    topic_min_isr,
    topic_value,
    validate_topic_configs,
)
from millstream.broker.text.config_errors import ConfigError, ConfigErrors

__all__ = [
    "BROKER_DEFINITIONS",
    "MIN_ISR",
    "SCOPES",
    "TOPIC_DEFINITIONS",
    "BrokerConfig",
    "ConfigError",
    "ConfigErrors",
    "Definition",
    "DescribedConfig",
    "DynamicConfig",
    "Listener",
    "ListenerSecurity",
    "PrincipalRules",
    "Scope",
    "SecuritySettings",
    "UpdateMode",
    "check_logins",
    "clients_need_login",
    "describe_broker",
    "describe_cluster_default",
    "describe_topic",
    "effective_min_isr",
    "effective_topic_configs",
    "is_secret",
    "load_config",
    "local_host",
    "parse_super_users",
    "parse_voters",
    "topic_min_isr",
    "topic_value",
    "validate_topic_configs",
]
