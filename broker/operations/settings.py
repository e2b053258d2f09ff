"""Changes the settings of a topic, a group, a node or its loggers."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from millstream.broker.client.client import Client
from millstream.broker.client.configs import (
    Alterations,
    about,
    alter_configs,
    describe_configs,
    describe_topics_configs,
)
from millstream.broker.client.errors import ClientError
from millstream.broker.operations.plan import SILENT, Consent, Plan, Report, Result
from millstream.broker.operations.retention import POLICY, RETENTION, RETENTION_BYTES, limit_of
from millstream.broker.operations.setting_losses import TIERING, WATCHED, Comparison, count_losses
from millstream.broker.text.printing import count_text, with_full_stop
from millstream.broker.text.state_topics import OWN_DEFAULTS, STATE_OF, WATCHED_SETTINGS, settings_warning
from millstream.broker.text.topic_names import name_some
from millstream.protocol import KafkaError
from millstream.protocol.config_numbers import ConfigSource, ResourceType
from millstream.protocol.messages.configs import DescribeConfigsResourceResult

# How many topics get a count of their lost records.
COUNTED_MAX = 20
# The risks of settings that topics do not inherit, by the beginnings of their names.
_RISKS_OF_NODES = {
    ("ssl.", "sasl.", "listener.name.", "max.connections"): (
        "Clients and other nodes that do not fit the new value can no longer connect."
    ),
    ("remote.log.delete.inherited",): "If it is true, the original cluster loses the remote segments that expire here.",
}
# What stands in for log.retention.ms, by precedence. The synonyms of DescribeConfigs leave these out.
_RETENTION_UNITS_MS = {"log.retention.minutes": 60_000, "log.retention.hours": 3_600_000}

Described = Mapping[str, DescribeConfigsResourceResult]


@dataclass(frozen=True, slots=True, kw_only=True)
class SettingsChange(Plan):
    """`deleting` names the settings that delete stored records, or may do so. `lost` has the number of those offsets.

    `topics` are those that lose something. `is_declared` says that the settings come from a file. Its author does not
    know which records a topic has when the file is applied, so their deletion needs an acceptance."""

    kind: ResourceType
    resource: str
    alterations: Alterations
    deleting: Sequence[str] = ()
    lost: int = 0
    topics: Sequence[str] = ()
    is_declared: bool = False

    @property
    def consent(self) -> Consent:
        if self.deleting and self.is_declared:
            return Consent.ACCEPTANCE
        return Consent.QUESTION if self.losses else Consent.NONE

    def validate(self, client: Client) -> None:
        alter_configs(client, self.kind, self.resource, self.alterations, validate_only=True)

    def apply(self, client: Client, report: Report = SILENT) -> Result[None]:
        alter_configs(client, self.kind, self.resource, self.alterations, validate_only=False)
        if self.kind is ResourceType.TOPIC and report is not SILENT:
            warn_of_settings(client, self.resource, report.warn)
        return Result(None)


def plan_settings(
    client: Client,
    kind: ResourceType,
    resource: str,
    alterations: Alterations,
    *,
    inherited: Mapping[str, str] = {},
    is_declared: bool = False,
) -> SettingsChange:
    """Has the change validated. An empty `resource` stands for all nodes.

    `inherited` has the defaults of a topic, if the caller knows them. Otherwise a broker is asked for those needed."""
    title, names = f"Change the settings of {about(kind, resource)}", [each.name for each in alterations.entries()]
    plan = SettingsChange(title=title, kind=kind, resource=resource, alterations=alterations, is_declared=is_declared)
    plan.validate(client)
    if kind is ResourceType.BROKER:
        return _with_losses_of_nodes(client, plan, names)
    if kind is not ResourceType.TOPIC or WATCHED.isdisjoint(names):
        return plan
    described = _by_name(describe_configs(client, kind, resource, keys=sorted(WATCHED)))
    before = {name: each.value or "" for name, each in described.items()}
    defaults = {
        name: _default(client, resource, described[name], inherited) for name in described if name in alterations.delete
    }
    after = {
        **before,
        **_altered(before, alterations),
        **{name: text for name, text in defaults.items() if text is not None},
    }
    plan = _with_losses(client, plan, {resource: Comparison(before, after)})
    plan = replace(plan, notes=[*plan.notes, *_idle_retention(resource, alterations, after)])
    if unknown := [name for name, text in defaults.items() if text is None]:
        loss = f"The loss is unknown, because the default of {', '.join(unknown)} cannot be read."
        return replace(plan, losses=[*plan.losses, loss], deleting=[*plan.deleting, *unknown])
    return plan


def warn_of_settings(client: Client, topic: str, warn: Callable[[str], None]) -> None:
    """Warn if the settings of an internal topic lose its state, and the user may read them."""
    if topic in STATE_OF:
        described = describe_topics_configs(client, [topic], keys=list(WATCHED_SETTINGS), refused={}).get(topic, {})
        if warning := settings_warning(topic, {key: each.value for key, each in described.items() if each.value}):
            warn(warning)


def _idle_retention(topic: str, alterations: Alterations, after: Mapping[str, str]) -> list[str]:
    """A note if a limit is set for a topic whose policy has no retention."""
    limits = [name for name in (RETENTION, RETENTION_BYTES) if name in alterations.set]
    limits = [name for name in limits if limit_of(after.get(name)) < math.inf]
    if not limits or "delete" in after[POLICY]:
        return []
    return [
        f"A limit of {' and '.join(limits)} deletes nothing in {topic}, because its {POLICY} does not include delete. "
        f"With {POLICY}=compact,delete, it would also delete the newest value of a key."
    ]


def _with_losses(client: Client, plan: SettingsChange, topics: Mapping[str, Comparison]) -> SettingsChange:
    of_state = filter(None, [settings_warning(name, each.after) for name, each in topics.items() if name in STATE_OF])
    losses = [*plan.losses, *(loss for each in topics.values() for loss in each.losses())]
    losses += [with_full_stop(each[0].upper() + each[1:]) for each in of_state if not each.startswith(TIERING)]
    deleting = [name for name, each in topics.items() if each.deleting_names()]
    counted = count_losses(client, {name: topics[name] for name in deleting[:COUNTED_MAX]})
    notes, rest = list(plan.notes), deleting[COUNTED_MAX:]
    if rest:
        notes.append(f"The messages of {count_text(len(rest), 'more topic')} are not counted.")
    caused = [each.topic for each in counted if each.is_caused] + rest
    return replace(
        plan,
        losses=list(dict.fromkeys(losses)),
        counts=[each.sentence() for each in counted],
        notes=notes,
        deleting=sorted({name for topic in caused for name in topics[topic].deleting_names()}),
        lost=sum(each.possible for each in counted),
        topics=list(topics),
    )


def _default(
    client: Client, topic: str, own: DescribeConfigsResourceResult, inherited: Mapping[str, str]
) -> str | None:
    """The value of a topic's setting after its removal. None if the user may not read it."""
    if own.config_source != ConfigSource.TOPIC:
        return own.value or ""
    synonyms = [each.value or "" for each in own.synonyms if each.source != ConfigSource.TOPIC]
    known = {
        TIERING: "false",
        **({own.name: synonyms[0]} if synonyms else {}),
        **inherited,
        **OWN_DEFAULTS.get(topic, {}),
    }
    if own.name in known:
        return known[own.name]
    with suppress(ClientError, KafkaError):
        return _inherited_from(client, client.brokers()[0], Alterations(), ConfigSource.DYNAMIC_BROKER).before[own.name]
    return None


def _altered(values: Mapping[str, str], alterations: Alterations) -> dict[str, str]:
    """The new texts of those `values` that are set, or that are lists and get or lose items."""
    found = {name: text.strip() for name, text in alterations.set.items() if name in values}
    for name in values.keys() & {*alterations.append, *alterations.subtract}:
        present, added, removed = (
            [item.strip() for item in texts.get(name, "").split(",")]
            for texts in (values, alterations.append, alterations.subtract)
        )
        found[name] = ",".join(item for item in dict.fromkeys(present + added) if item and item not in removed)
    return found


def _by_name(described: Iterable[DescribeConfigsResourceResult]) -> Described:
    return {each.name: each for each in described}


# --- nodes -----------------------------------------------------------------------------------------------------------


def _with_losses_of_nodes(client: Client, plan: SettingsChange, names: Sequence[str]) -> SettingsChange:
    losses = [risk for prefixes, risk in _RISKS_OF_NODES.items() if any(name.startswith(prefixes) for name in names)]
    if set(_names_on_nodes().values()).isdisjoint(names):
        return replace(plan, losses=losses)
    source = ConfigSource.DYNAMIC_BROKER if plan.resource else ConfigSource.DYNAMIC_DEFAULT_BROKER
    of_nodes, active = {}, client.brokers()
    for node_id in [int(plan.resource)] if plan.resource else active:
        with suppress(ClientError, KafkaError):
            if node_id in active:
                of_nodes[node_id] = _inherited_from(client, node_id, plan.alterations, source)
        if node_id not in of_nodes:
            losses.append(f"What the topics of node {node_id} lose is unknown, because it does not answer.")
    changed = {node_id: each for node_id, each in of_nodes.items() if each.before != each.after}
    topics = _losing_topics(client, changed) if changed else {}
    losses += [loss for each in changed.values() for loss in each.losses()]
    plan = _with_losses(client, replace(plan, losses=losses), topics)
    if not (changed and plan.losses):
        return plan
    scope = f"This applies to the topics without a value of their own: {name_some(list(topics)) or 'none yet'}."
    return replace(plan, losses=[*plan.losses, scope])


def _names_on_nodes() -> dict[str, str]:
    from millstream.broker.config.topic_configs import TOPIC_SYNONYMS

    return {name: synonym for name, synonym in TOPIC_SYNONYMS.items() if name in WATCHED}


def _inherited_from(client: Client, node_id: int, alterations: Alterations, source: ConfigSource) -> Comparison:
    """What topics inherit from a node, before and after its settings of this `source` are altered."""
    from millstream.broker.config.definition import render
    from millstream.broker.config.topic_configs import topic_default

    names = _names_on_nodes()
    keys = [*names.values(), *_RETENTION_UNITS_MS]
    described = _by_name(describe_configs(client, ResourceType.BROKER, str(node_id), keys=keys))
    defaults = {name: render(topic_default(name)) or "" for name in WATCHED}
    for key, unit_ms in reversed(_RETENTION_UNITS_MS.items()):
        if key in described and (text := described[key].value):
            defaults[RETENTION] = str(int(text) * unit_ms)
    before, after = dict(defaults), dict(defaults)
    for name, key in names.items():
        synonyms = described[key].synonyms if key in described else []
        layers = {each.source: each.value for each in synonyms if each.name == key and each.value is not None}
        before[name] = layers[min(layers)] if layers else defaults[name]
        altered = _altered({key: layers.pop(source, defaults[name])}, alterations).get(key)
        if altered is None and key not in alterations.delete:
            after[name] = before[name]
        else:
            layers |= {} if altered is None else {source: altered}
            after[name] = layers[min(layers)] if layers else defaults[name]
    return Comparison(before, after)


def _losing_topics(client: Client, of_nodes: Mapping[int, Comparison]) -> dict[str, Comparison]:
    """The topics that lose something on a node with one of their replicas. Any replica can become the leader."""
    topics = {each.name or "": each for each in client.topics(None)}
    found = {}
    for name, described in describe_topics_configs(client, list(topics), keys=sorted(WATCHED), refused={}).items():
        own = {key: each.value or "" for key, each in described.items() if each.config_source == ConfigSource.TOPIC}
        nodes = {node_id for each in topics[name].partitions for node_id in each.replica_nodes}
        for each in [of_nodes[node_id] for node_id in sorted(nodes & of_nodes.keys())]:
            comparison = Comparison({**each.before, **own}, {**each.after, **own})
            if any(comparison.losses()):
                found[name] = comparison
                break
    return dict(sorted(found.items()))
