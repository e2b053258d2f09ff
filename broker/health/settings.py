"""Static settings in which the nodes differ, or which have no effect in the role of their node."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from millstream.broker.config import BROKER_DEFINITIONS, MIN_ISR, SCOPES, Scope
from millstream.broker.config.broker_config import default_text
from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.metadata import (
    MetadataImage,
    PublishedSettings,
    cluster_min_isr,
    name_some,
    operators_defaults,
    settings_by_node,
)

_Nodes = Mapping[int, PublishedSettings]


def settings_findings(image: MetadataImage) -> Iterator[Finding]:
    """One file for all roles causes no finding. Neither does a setting that a dynamic default replaces."""
    nodes = settings_by_node(image)
    names = {name for each in nodes.values() for name in each.values if name in SCOPES}
    for name in sorted(names - operators_defaults(image).keys()):
        users = {node_id: each for node_id, each in nodes.items() if each.uses(name)}
        in_use = _by_value(name, _deciding(name, users))
        if len(in_use) > 1 and SCOPES[name] is not Scope.BROKER:
            values = "; ".join(f"{value} on {_named(node_ids)}" for value, node_ids in in_use.items())
            outcome = f"All nodes use {cluster_min_isr(image)}. " if name == MIN_ISR else ""
            yield Finding(
                Kind.SETTINGS_DIFFER,
                Severity.WARNING,
                f"The nodes differ in {_with_other_units(name)}: {values}",
                f"{outcome}Give them the same value, and restart those that change.",
            )
        others = {node_id: each for node_id, each in nodes.items() if node_id not in users and name in each.values}
        for value, node_ids in _by_value(name, others).items():
            if in_use and value not in in_use:
                role = "controllers" if SCOPES[name] is Scope.CONTROLLERS else "brokers"
                yield Finding(
                    Kind.SETTING_WITHOUT_EFFECT,
                    Severity.WARNING,
                    f"{_named(node_ids).capitalize()}: {_with_other_units(name)} has no effect, because the {role} "
                    "decide, and they have another value",
                    f"Set it on the {role}, or remove it.",
                )


def _deciding(name: str, users: _Nodes) -> _Nodes:
    """The nodes that should agree. A setting of the cluster may be left to the nodes of one role."""
    if SCOPES[name] is not Scope.CLUSTER:
        return users
    roles = {(each.is_broker, each.is_controller) for each in users.values() if name in each.values}
    return {node_id: each for node_id, each in users.items() if (each.is_broker, each.is_controller) in roles}


def _by_value(name: str, nodes: _Nodes) -> dict[str, list[int]]:
    by_value: dict[str, list[int]] = {}
    for node_id, each in nodes.items():
        value = each.values[name] if name in each.values else default_text(name)
        by_value.setdefault(value or "not set", []).append(node_id)
    return by_value


def _named(node_ids: list[int]) -> str:
    return f"node{'s' if len(node_ids) > 1 else ''} {name_some([str(each) for each in node_ids])}"


def _with_other_units(name: str) -> str:
    others = [other for other, _ in BROKER_DEFINITIONS[name].derived_from]
    return f"{name} (or {', '.join(others)})" if others else name
