"""The static settings that nodes have published in the metadata log, and the values that follow from them.

Each node has one config record with JSON, under a resource name that earlier releases never read. So this needs no
metadata.version. `config/scopes.py` says which settings are published.

min.insync.replicas is the highest value that any node asks for. Every node derives it from the same records, so it does
not depend on which controller is active. For nodes that publish nothing, see `cluster/older_nodes.py`.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache

import msgspec

from millstream.broker.config import BROKER_DEFINITIONS, MIN_ISR, SCOPES, BrokerConfig, DynamicConfig, Scope
from millstream.broker.config.definition import render
from millstream.broker.metadata.image import NO_CONFIGS, MetadataImage
from millstream.broker.metadata.records import RESOURCE_BROKER, ConfigRecord
from millstream.protocol.config_numbers import ConfigSource

# Its keys are node ids.
NODE_SETTINGS = (RESOURCE_BROKER, "static")
# Begins a cluster-wide min.insync.replicas that nodes have set, not an operator. Every release reads "+2" as 2.
AUTOMATIC = "+"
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
        return cls(static.is_broker, static.is_controller, values)

    @property
    def min_isr(self) -> int:
        return int(self.values.get(MIN_ISR, 1))

    def uses(self, name: str) -> bool:
        """Whether the setting has an effect in the roles of this node."""
        if SCOPES[name] in (Scope.BROKER, Scope.BROKERS):
            return self.is_broker
        return self.is_controller or SCOPES[name] is not Scope.CONTROLLERS


def settings_record(node_id: int, settings: PublishedSettings | None) -> ConfigRecord:
    """The record that publishes the settings of a node. None removes them."""
    text = None if settings is None else msgspec.json.encode(settings).decode()
    return ConfigRecord(*NODE_SETTINGS, str(node_id), text)


def settings_of(image: MetadataImage, node_id: int) -> PublishedSettings | None:
    text = image.configs.get(NODE_SETTINGS, NO_CONFIGS).get(str(node_id))
    return None if text is None else _decoded(text)


def settings_by_node(image: MetadataImage) -> dict[int, PublishedSettings]:
    """Sorted by node id."""
    texts = image.configs.get(NODE_SETTINGS, NO_CONFIGS)
    return {int(key): _decoded(texts[key]) for key in sorted(texts, key=int)}


@lru_cache(DECODED_MAX)
def _decoded(text: str) -> PublishedSettings:
    return msgspec.json.decode(text, type=PublishedSettings)


def operators_defaults(image: MetadataImage) -> dict[str, str]:
    """The dynamic settings that an operator has set for all brokers."""
    defaults = dict(image.default_broker_configs())
    if automatic_min_isr(image):
        del defaults[MIN_ISR]
    return defaults


def automatic_min_isr(image: MetadataImage) -> int:
    """The cluster-wide min.insync.replicas that nodes have set for those of an earlier release, or 0."""
    text = image.default_broker_configs().get(MIN_ISR, "")
    return int(text) if text.startswith(AUTOMATIC) else 0


def asked_min_isr(image: MetadataImage, node_id: int, static: int) -> int:
    """What one node asks for: an operator's dynamic value, or else its `static` one."""
    return int(image.broker_configs(node_id).get(MIN_ISR) or operators_defaults(image).get(MIN_ISR) or static)


def cluster_min_isr(image: MetadataImage) -> int:
    """The min.insync.replicas of topics without their own. No node that has published its settings uses less."""
    published = settings_by_node(image)
    asked = [asked_min_isr(image, node_id, each.min_isr) for node_id, each in published.items()]
    for node_id in image.brokers.keys() - published.keys():
        # The controller may be of an earlier release, too, and then ignores the values of single brokers.
        asked += [asked_min_isr(image, node_id, 1), int(image.default_broker_configs().get(MIN_ISR, 1))]
    return max(1, automatic_min_isr(image), *asked)


def update_config(config: DynamicConfig, image: MetadataImage) -> BrokerConfig:
    """Apply the dynamic settings of a node, and what it takes from other nodes. Returns its new settings."""
    static, node_id = config.static, config.static.node_id
    default, own = dict(image.default_broker_configs()), dict(image.broker_configs(node_id))
    asked = asked_min_isr(image, node_id, static.min_insync_replicas)
    minimum = max(asked, cluster_min_isr(image))
    if MIN_ISR not in own and MIN_ISR not in operators_defaults(image):
        default[MIN_ISR] = str(minimum)
    elif minimum != asked:
        own[MIN_ISR] = str(minimum)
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
            setting = [each for each in others.values() if name in each.values]
            inherited[name] = max(setting, key=lambda each: each.is_controller).values[name]
        elif SCOPES[name] in (Scope.BROKERS, Scope.CONTROLLERS) and not own.uses(name):
            values = {each.values.get(name) for each in others.values() if each.uses(name)}
            if len(values) == 1 and (value := values.pop()) is not None:
                inherited[name] = value
    return inherited
