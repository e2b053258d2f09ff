"""Changes a setting of one node or of all nodes, and finds the topics that lose something by it."""

from __future__ import annotations

from collections.abc import Mapping
from http import HTTPStatus

from millstream.broker.config.topic_configs import TOPIC_SYNONYMS
from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.extensions.console.confirmation import Effect, Form, confirm, is_from_page
from millstream.broker.extensions.console.gateway.partition_logs import LogReader
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.topics.setting_losses import COUNTED_MAX, WATCHED, Comparison, settings_effect
from millstream.broker.extensions.console.topics.settings import SettingChange
from millstream.broker.metadata import TopicImage, name_some
from millstream.broker.network.http import HttpError
from millstream.protocol.config_numbers import ResourceType

# The values of the form field `for`: whether a setting is changed for one node or for all nodes.
THIS_NODE, ALL_NODES = "node", "all"
# The risks of settings that topics do not inherit, by the beginnings of their names.
_RISKS = {
    ("ssl.", "sasl.", "listener.name.", "max.connections"): (
        "Clients and other nodes that do not fit the new value can no longer connect."
    ),
    ("remote.log.delete.inherited",): "If it is true, the original cluster loses the remote segments that expire here.",
}


async def change_node_setting(visitor: Visitor, node_id: str, form: Form, logs: LogReader, slices: Slices) -> None:
    """Change a broker setting. The field `for` is `node` or `all`."""
    target = form.get("for") or THIS_NODE
    if target not in (THIS_NODE, ALL_NODES):
        raise HttpError(HTTPStatus.BAD_REQUEST, f"for must be {THIS_NODE} or {ALL_NODES}")
    change = SettingChange.of(ResourceType.BROKER, node_id if target == THIS_NODE else "", form)
    if is_from_page(form):
        await change.send(visitor, validate_only=True)
        confirm(form, await _effect(visitor, change, logs, slices))
    await change.send(visitor)


async def _effect(visitor: Visitor, change: SettingChange, logs: LogReader, slices: Slices) -> Effect | None:
    of_nodes = {}
    for node_id in [int(change.resource)] if change.resource else sorted(visitor.view.brokers):
        own, of_all, static = visitor.view.node_settings(node_id)
        after = {**of_all, **change.applied_to(own)} if change.resource else {**change.applied_to(of_all), **own}
        of_nodes[node_id] = Comparison(_inherited({**static, **of_all, **own}), _inherited({**static, **after}))
    losses = dict.fromkeys(risk for names, risk in _RISKS.items() if change.name.startswith(names))
    notes = []
    topics = await slices.run(_losing_topics(visitor, of_nodes))
    for each in [*of_nodes.values(), *[comparison for _, comparison in topics[:COUNTED_MAX]]]:
        losses |= dict.fromkeys(each.losses())
    if losses and any(each.before != each.after for each in of_nodes.values()):
        names = name_some([topic.name for topic, _ in topics]) or "none yet"
        losses[f"This applies to the topics without a value of their own: {names}."] = None
        notes = ["Topics whose settings you may not see are not listed."] if visitor.view.has_authorizer else []
    place = f"on node {change.resource}" if change.resource else "on all nodes"
    return await settings_effect(visitor, logs, change, place, list(losses), topics, notes)


def _inherited(of_node: Mapping[str, str]) -> dict[str, str]:
    """The watched settings of a node, by the names that they have in topics."""
    return {
        name: of_node[synonym] for name, synonym in TOPIC_SYNONYMS.items() if name in WATCHED and synonym in of_node
    }


def _losing_topics(visitor: Visitor, of_nodes: Mapping[int, Comparison]) -> Steps[list[tuple[TopicImage, Comparison]]]:
    """The topics that lose something on a node with one of their replicas. Any replica can become the leader."""
    changed = {node_id: each for node_id, each in of_nodes.items() if each.before != each.after}
    found = []
    for topic in (yield from visitor.view.topics()) if changed else ():
        if settings := visitor.view.topic_settings(topic.name):
            nodes = {node_id for each in topic.partitions for node_id in each.replicas}
            for each in [changed[node_id] for node_id in sorted(nodes & changed.keys())]:
                comparison = Comparison({**each.before, **settings.own}, {**each.after, **settings.own})
                if any(comparison.losses()):
                    found.append((topic, comparison))
                    break
        yield
    return sorted(found, key=lambda pair: pair[0].name)
