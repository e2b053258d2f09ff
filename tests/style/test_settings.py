"""Every setting is read by some code."""

from __future__ import annotations

import ast
from functools import cache

from millstream.broker.config import BROKER_DEFINITIONS
from millstream.broker.config.group_configs import GROUP_DEFINITIONS, limit_names
from millstream.broker.config.topic_configs import TOPIC_SYNONYMS
from style.source_files import product_files

# Settings that only `broker/config` reads: other settings are derived from them, or they describe the listeners.
READ_BY_CONFIG = {name for definition in BROKER_DEFINITIONS.values() for name, _ in definition.derived_from} | {
    "advertised.listeners",
    "broker.id",
    "controller.listener.names",
    "inter.broker.listener.name",
    "listener.security.protocol.map",
    "log.dirs",
    "max.connections.per.ip.overrides",
    "process.roles",
    "sasl.oauthbearer.allow.unverified.issuer",
    "sasl.jaas.config",
    "sasl.kerberos.principal.to.local.rules",
    "security.inter.broker.protocol",
    "ssl.principal.mapping.rules",
}


# Settings that a group can override, and limits for their values.
READ_FOR_GROUPS = {definition.synonym for definition in GROUP_DEFINITIONS.values()} | {
    limit for name in GROUP_DEFINITIONS for limit in limit_names(name)
}


@cache
def attributes() -> frozenset[str]:
    """The attributes that any code outside of the settings reads."""
    return frozenset(
        node.attr
        for file in product_files()
        if not file.name.startswith(("broker/config/", "broker/tools/cli/"))
        for node in file.nodes
        if isinstance(node, ast.Attribute)
    )


def test_every_broker_setting_is_read() -> None:
    unread = {
        name
        for name, definition in BROKER_DEFINITIONS.items()
        if definition.attribute not in attributes() and not definition.unsupported
    }
    assert sorted(unread - set(TOPIC_SYNONYMS.values()) - READ_FOR_GROUPS - READ_BY_CONFIG) == []


def test_every_group_setting_is_read() -> None:
    assert [name for name, each in GROUP_DEFINITIONS.items() if each.attribute not in attributes()] == []
