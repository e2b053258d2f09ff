"""The static settings that nodes have published in the metadata log, and the values that follow from them.

Each node has one config record with JSON, under a resource name of its own. `config/scopes.py` says which settings are
published.

min.insync.replicas is the highest value that any node asks for. If no node sets it, it depends on a partition's
replicas. Every node derives it from the same records, so it does not depend on which controller is active.
For absent nodes, see `controller/node_settings.py`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import NamedTuple

import msgspec

from millstream.broker.config import BROKER_DEFINITIONS, MIN_ISR, SCOPES, BrokerConfig, DynamicConfig, Scope
from millstream.broker.config.definition import render
from millstream.broker.metadata.image import NO_CONFIGS, MetadataImage
from millstream.broker.metadata.records import RESOURCE_BROKER, ConfigRecord
from millstream.broker.platform.stored_marks import AUTOMATIC, MIN_ISR_BY_REPLICAS, NODE_SETTINGS_RESOURCE
from millstream.broker.text.topic_names import name_some
from millstream.protocol.config_numbers import ConfigSource

# Its keys are node ids.
NODE_SETTINGS = (RESOURCE_BROKER, NODE_SETTINGS_RESOURCE)
# Longer values are cut. Only paths and lists of topics get so long, and other nodes merely compare these.
VALUE_LENGTH_MAX = 500
DECODED_MAX = 1024

_OTHER_UNITS = {name for each in BROKER_DEFINITIONS.values() for name, _ in each.derived_from}


class PublishedSettings(msgspec.Struct, frozen=True):
    """The roles of a node, and what its static configuration sets. log.retention.hours appears as log.retention.ms."""

    is_broker: bool
    is_controller: bool
    values: dict[str, str]

    @classmethod
    def of(cls, static: BrokerConfig) -> PublishedSettings:
        given = static.layers[ConfigSource.STATIC_BROKER]
        values = {
            name: (render(getattr(static, each.attribute)) or "")[:VALUE_LENGTH_MAX]
            for name, each in BROKER_DEFINITIONS.items()
            if SCOPES[name] is not Scope.NODE and name not in _OTHER_UNITS
            if name in given or any(other in given for other, _ in each.derived_from)
        }
        return cls(static.is_broker, static.is_controller, values | {MIN_ISR_BY_REPLICAS: "true"})

    @property
    def min_isr(self) -> int:
        return int(self.values.get(MIN_ISR, 1))

    def uses(self, name: str) -> bool:
        """Whether the setting has an effect in the roles of this node."""
        if SCOPES[name] in (Scope.BROKER, Scope.BROKERS):
            return self.is_broker
        return self.is_controller or SCOPES[name] is not Scope.CONTROLLERS


class SettingsHistory(PublishedSettings, frozen=True, omit_defaults=True):
    """The whole record of a node.

    `changes`: the last value that an operator gave each setting on any node, since this one joined. None removed it.
    `own_values`: what the node has published, if the controller has put other `values` in their place."""

    changes: dict[str, str | None] = {}
    own_values: dict[str, str] | None = None

    @property
    def configured(self) -> dict[str, str]:
        return self.values if self.own_values is None else self.own_values

    def is_overruled(self, name: str) -> bool:
        return self.values.get(name) != self.configured.get(name)


class MinIsrSource(NamedTuple):
    """Where a min.insync.replicas comes from. `resource` is what `millstream configs alter` takes to replace it."""

    text: str
    resource: str = "broker"


OF_TOPIC = MinIsrSource("the topic's own setting", "topic")


def settings_record(node_id: int, settings: PublishedSettings | None) -> ConfigRecord:
    """The record that publishes the settings of a node. None removes them."""
    text = None if settings is None else msgspec.json.encode(settings).decode()
    return ConfigRecord(*NODE_SETTINGS, str(node_id), text)


def settings_of(image: MetadataImage, node_id: int) -> PublishedSettings | None:
    text = image.configs.get(NODE_SETTINGS, NO_CONFIGS).get(str(node_id))
    if text is None:
        return None
    stored = _decoded(text)
    return PublishedSettings(stored.is_broker, stored.is_controller, stored.values)


def settings_by_node(image: MetadataImage) -> dict[int, SettingsHistory]:
    """Sorted by node id."""
    texts = image.configs.get(NODE_SETTINGS, NO_CONFIGS)
    return {int(key): _decoded(texts[key]) for key in sorted(texts, key=int)}


@lru_cache(DECODED_MAX)
def _decoded(text: str) -> SettingsHistory:
    return msgspec.json.decode(text, type=SettingsHistory)


def operators_defaults(image: MetadataImage) -> dict[str, str]:
    """The dynamic settings that an operator has set for all brokers."""
    defaults = dict(image.default_broker_configs())
    if automatic_min_isr(image):
        del defaults[MIN_ISR]
    return defaults


def automatic_min_isr(image: MetadataImage) -> int:
    """The cluster-wide min.insync.replicas that stands for nodes without published settings, or 0."""
    text = image.default_broker_configs().get(MIN_ISR, "")
    return int(text) if text.startswith(AUTOMATIC) else 0


def asked_min_isr(image: MetadataImage, node_id: int, static: int) -> int:
    """What one node asks for: an operator's dynamic value, or else its `static` one."""
    return int(image.broker_configs(node_id).get(MIN_ISR) or operators_defaults(image).get(MIN_ISR) or static)


def cluster_min_isr(image: MetadataImage) -> int:
    """The min.insync.replicas of topics without their own. No node that has published its settings uses less."""
    published = settings_by_node(image)
    static = dict.fromkeys(image.brokers, 1) | {node_id: each.min_isr for node_id, each in published.items()}
    asked = [asked_min_isr(image, node_id, value) for node_id, value in static.items()]
    return max(1, automatic_min_isr(image), *asked)


def has_default_min_isr(image: MetadataImage) -> bool:
    """Whether `default_min_isr` replaces `cluster_min_isr`: no node sets a value, and all nodes know that default."""
    published = settings_by_node(image)
    return (
        all(MIN_ISR_BY_REPLICAS in each.values and MIN_ISR not in each.values for each in published.values())
        and all(MIN_ISR not in image.broker_configs(node_id) for node_id in {*image.brokers, *published})
        and MIN_ISR not in image.default_broker_configs()
    )


def min_isr_source(image: MetadataImage) -> MinIsrSource:
    """Where the min.insync.replicas of topics without their own comes from."""
    if has_default_min_isr(image):
        return MinIsrSource("the default for three or more replicas")
    minimum, published = cluster_min_isr(image), settings_by_node(image)
    dynamic = {each: image.broker_configs(each).get(MIN_ISR) for each in sorted({*image.brokers, *published})}
    for node_id, value in dynamic.items():
        if value and int(value) == minimum:
            return MinIsrSource(f"the dynamic setting of node {node_id}", f"broker {node_id}")
    if MIN_ISR in operators_defaults(image):
        return MinIsrSource("the dynamic default of all brokers")
    asking = [node_id for node_id, each in published.items() if each.min_isr == minimum and not dynamic[node_id]]
    if asking := [node_id for node_id in asking if not published[node_id].is_overruled(MIN_ISR)]:
        return MinIsrSource(f"the configuration of {name_nodes(asking)}")
    if automatic_min_isr(image):
        absent = sorted(image.brokers.keys() - published.keys())
        nodes = name_nodes(absent) if absent else "a controller"
        return MinIsrSource(f"the dynamic default {AUTOMATIC}{minimum}, which stands for {nodes}")
    return MinIsrSource("the configuration of the brokers")


def name_nodes(node_ids: Sequence[int]) -> str:
    return f"node{'s' if len(node_ids) > 1 else ''} {name_some([str(each) for each in node_ids])}"


def providing_node(nodes: Mapping[int, PublishedSettings], name: str) -> int:
    """Whose value of a setting of the cluster counts on nodes that do not set it. One of `nodes` must set it."""
    return max((each for each in nodes if name in nodes[each].values), key=lambda each: nodes[each].is_controller)


def update_config(config: DynamicConfig, image: MetadataImage) -> BrokerConfig:
    """Apply the dynamic settings of a node, and what it takes from other nodes. Returns its new settings."""
    static, node_id = config.static, config.static.node_id
    default, own = dict(image.default_broker_configs()), dict(image.broker_configs(node_id))
    asked = asked_min_isr(image, node_id, static.min_insync_replicas or 1)
    minimum = max(asked, cluster_min_isr(image))
    if MIN_ISR in own or MIN_ISR in operators_defaults(image):
        if minimum != asked:
            own[MIN_ISR] = str(minimum)
    elif not has_default_min_isr(image):
        default[MIN_ISR] = str(minimum)
    others = {other: each for other, each in settings_by_node(image).items() if other != node_id}
    return config.update(default=default, broker=own, inherited=_inherited(static, others))


def _inherited(static: BrokerConfig, others: Mapping[int, PublishedSettings]) -> dict[str, str]:
    """Values of other nodes for settings that this one does not set.

    A controller validates and describes topics and groups with the brokers' settings. A broker describes those of the
    controllers. Both take them only if those nodes agree."""
    own, inherited = PublishedSettings.of(static), {}
    names = {name for each in others.values() for name in each.values if name in SCOPES}
    for name in sorted(names - own.values.keys() - {MIN_ISR}):
        if SCOPES[name] is Scope.CLUSTER:
            inherited[name] = others[providing_node(others, name)].values[name]
        elif SCOPES[name] in (Scope.BROKERS, Scope.CONTROLLERS) and not own.uses(name):
            values = {each.values.get(name) for each in others.values() if each.uses(name)}
            if len(values) == 1 and (value := values.pop()) is not None:
                inherited[name] = value
    return inherited
