"""Static settings in which the nodes differ, or which have no effect in the role of their node."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from millstream.broker.config import BROKER_DEFINITIONS, MIN_ISR, SCOPES, Scope
from millstream.broker.config.broker_config import default_text
from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.metadata import (
    MetadataImage,
    PublishedSettings,
    automatic_min_isr,
    cluster_min_isr,
    min_isr_source,
    name_nodes,
    operators_defaults,
    providing_node,
    settings_by_node,
)

_Nodes = Mapping[int, PublishedSettings]


def settings_findings(image: MetadataImage) -> Iterator[Finding]:
    """One file for all roles causes no finding. Neither does a setting that a dynamic default replaces."""
    published = settings_by_node(image)
    if published and automatic_min_isr(image) > max(each.min_isr for each in published.values()):
        yield Finding(
            Kind.SETTINGS_DIFFER,
            Severity.WARNING,
            f"{MIN_ISR} is higher than in the configuration of {name_nodes(list(published))}",
            f"{_outcome(image, MIN_ISR)}Give all nodes the same value, and remove those that are gone for ever.",
        )
    names = {name for each in published.values() for name in each.values if name in SCOPES}
    for name in sorted(names - operators_defaults(image).keys()):
        nodes = {node_id: each for node_id, each in published.items() if not each.is_overruled(name)}
        users = {node_id: each for node_id, each in nodes.items() if each.uses(name)}
        in_use = _by_value(name, _deciding(name, users))
        if len(in_use) > 1 and SCOPES[name] is not Scope.BROKER:
            if SCOPES[name] is Scope.CLUSTER:
                in_use = _by_value(name, _deciding(name, users), has_default=False)
            values = "; ".join(f"{value} on {name_nodes(node_ids)}" for value, node_ids in in_use.items())
            yield Finding(
                Kind.SETTINGS_DIFFER,
                Severity.WARNING,
                f"The nodes differ in {_with_other_units(name)}: {values}",
                f"{_outcome(image, name)}Give them the same value, and restart those that change.",
            )
        others = {node_id: each for node_id, each in nodes.items() if node_id not in users and name in each.values}
        for value, node_ids in _by_value(name, others).items():
            if in_use and value not in in_use:
                role = "controllers" if SCOPES[name] is Scope.CONTROLLERS else "brokers"
                yield Finding(
                    Kind.SETTING_WITHOUT_EFFECT,
                    Severity.WARNING,
                    f"{name_nodes(node_ids).capitalize()}: {_with_other_units(name)} has no effect, because the {role} "
                    "decide, and they have another value",
                    f"Set it on the {role}, or remove it.",
                )


def _outcome(image: MetadataImage, name: str) -> str:
    """Which value is in effect, and where it comes from. It ends with a space."""
    if name == MIN_ISR:
        return f"All nodes use {cluster_min_isr(image)}. It comes from {min_isr_source(image).text}. "
    if SCOPES[name] is Scope.CONTROLLERS:
        return "The value of the active controller counts. "
    if SCOPES[name] is not Scope.CLUSTER:
        return "Each node uses its own. "
    nodes = settings_by_node(image)
    value = nodes[providing_node(nodes, name)].values[name]
    setting = [node_id for node_id, each in nodes.items() if each.configured.get(name) == value]
    taken = f"use {value}. It comes from the configuration of {name_nodes(setting)}. "
    if all(each.values.get(name, value) == value for each in nodes.values()):
        return f"All nodes {taken}"
    unset = f"Nodes without it {taken}" if any(name not in each.values for each in nodes.values()) else ""
    return f"The broker decides for automatic creation, and the active controller for CreateTopics. {unset}"


def _deciding(name: str, users: _Nodes) -> _Nodes:
    """The nodes that should agree. A setting of the cluster may be left to the nodes of one role."""
    if SCOPES[name] is not Scope.CLUSTER:
        return users
    roles = {(each.is_broker, each.is_controller) for each in users.values() if name in each.values}
    return {node_id: each for node_id, each in users.items() if (each.is_broker, each.is_controller) in roles}


def _by_value(name: str, nodes: _Nodes, *, has_default: bool = True) -> dict[str, list[int]]:
    by_value: dict[str, list[int]] = {}
    for node_id, each in nodes.items():
        value = each.values.get(name, default_text(name) if has_default else None)
        by_value.setdefault(value or "not set", []).append(node_id)
    return by_value


def _with_other_units(name: str) -> str:
    others = [other for other, _ in BROKER_DEFINITIONS[name].derived_from]
    return f"{name} (or {', '.join(others)})" if others else name
