"""Every setting is read by some code, and set by some test."""

from __future__ import annotations

import ast
import re
from functools import cache

from millstream.broker.config import BROKER_DEFINITIONS
from millstream.broker.config.group_configs import GROUP_DEFINITIONS, limit_names
from millstream.broker.config.topic_configs import TOPIC_DEFINITIONS, TOPIC_SYNONYMS
from style.source_files import ROOT, product_files

# Settings that only `broker/config` reads: other settings are derived from them, or they describe the listeners.
READ_BY_CONFIG = {name for definition in BROKER_DEFINITIONS.values() for name, _ in definition.derived_from} | {
    "advertised.listeners",
    "broker.id",
    "controller.listener.names",
    "ignore.unsupported.settings",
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

# Their whole effect is in `broker/config`, or they have only one value.
TESTED_AS_CONFIG = {
    "ignore.unsupported.settings",
    "log.dir",
    "sasl.oauthbearer.allow.unverified.issuer",
    "ssl.principal.mapping.rules",
    "streams.assignor.name",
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


def test_every_topic_setting_with_a_default_of_the_broker_is_read() -> None:
    """The brokers' settings are read through these."""
    by_name = {
        node.args[-1].value
        for file in product_files()
        for node in file.nodes
        if isinstance(node, ast.Call) and getattr(node.func, "id", "") == "topic_value"
        if isinstance(node.args[-1], ast.Constant)
    }
    definitions = [TOPIC_DEFINITIONS[name] for name in TOPIC_SYNONYMS if name not in by_name]
    assert [each.name for each in definitions if each.attribute not in attributes() and not each.unsupported] == []


def test_every_setting_is_set_by_a_test_of_behaviour() -> None:
    """Tests that only parse settings do not count. test_group_settings.py has all limits of groups."""
    paths = [path for path in (ROOT / "tests").rglob("*.py") if path.parent.name not in ("config", "style")]
    words = {word for path in paths for word in re.findall(r'\b[a-z][\w.]++(?=["=])', path.read_text("utf-8"))}
    tested = {word.replace("_", ".") for word in words}
    tested |= {limit for name in GROUP_DEFINITIONS for limit in limit_names(name)}
    definitions = {**BROKER_DEFINITIONS, **TOPIC_DEFINITIONS, **GROUP_DEFINITIONS}
    for name, each in definitions.items():
        if each.synonym and not tested.isdisjoint((name, each.synonym)):
            tested |= {name, each.synonym}
    assert sorted(definitions.keys() - tested - TESTED_AS_CONFIG) == []


def test_every_group_setting_is_read() -> None:
    assert [name for name, each in GROUP_DEFINITIONS.items() if each.attribute not in attributes()] == []
