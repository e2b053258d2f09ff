"""Rules for publishing the static settings of nodes (`metadata/node_settings.py`). Pure: they return records.

An operator cannot change the file of a node that is gone. So an absent node counts as if it had received the changes
that were made on other nodes, shortly before or after it left. Without such a change, its values stay. When it
returns, it publishes its own values again.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from millstream.broker.config import MIN_ISR, SCOPES, Scope
from millstream.broker.metadata import (
    RESOURCE_BROKER,
    ConfigRecord,
    MetadataImage,
    PublishedSettings,
    SettingsHistory,
    automatic_min_isr,
    settings_by_node,
    settings_of,
    settings_record,
)


def decide_settings(image: MetadataImage, node_id: int, settings: PublishedSettings | None) -> list[ConfigRecord]:
    """Publish the settings of a node, if they have changed. None removes them."""
    if settings == settings_of(image, node_id):
        return []
    nodes = settings_by_node(image)
    former = nodes.pop(node_id, None)
    if settings is None or former is None:
        return [settings_record(node_id, settings)]
    changes = {
        name: settings.values.get(name)
        for name in sorted({*settings.values, *former.configured})
        if settings.values.get(name) != former.configured.get(name)
        if SCOPES.get(name, Scope.BROKER) is not Scope.BROKER and settings.uses(name)
    }
    own = SettingsHistory(settings.is_broker, settings.is_controller, settings.values, former.changes | changes)
    return [settings_record(node_id, own), *_note_changes(nodes, changes)]


def _note_changes(nodes: Mapping[int, SettingsHistory], changes: Mapping[str, str | None]) -> list[ConfigRecord]:
    """Note for each of `nodes` what an operator has changed on another one."""
    return [
        settings_record(node_id, replace(each, changes={**each.changes, **changes}))
        for node_id, each in nodes.items()
        if not changes.items() <= each.changes.items()
    ]


def decide_expired_changes(image: MetadataImage, absent: Collection[int]) -> list[ConfigRecord]:
    """Forget the changes for running nodes. The operator has had time to change them, too, and has left them."""
    return [
        settings_record(node_id, replace(each, changes={}))
        for node_id, each in settings_by_node(image).items()
        if each.changes and node_id not in absent
    ]


def decide_absent_nodes(image: MetadataImage, absent: Collection[int]) -> list[ConfigRecord]:
    """Apply the changes of other nodes to the absent ones. Controllers alone do not speak for the brokers."""
    running = [each for each in image.brokers if each not in absent]
    if not absent or not running:
        return []
    # A dynamic value on every running broker is such a change, too.
    dynamic = [int(image.broker_configs(each).get(MIN_ISR, 0)) for each in running]
    nodes, records = settings_by_node(image), []
    present = [each for node_id, each in nodes.items() if node_id not in absent]
    for node_id, each in nodes.items():
        if node_id not in absent:
            continue
        values = _with_changes(each, present)
        if all(dynamic) and max(dynamic) < int(values.get(MIN_ISR, 1)):
            values[MIN_ISR] = str(max(dynamic))
        if values != each.values:
            records.append(settings_record(node_id, replace(each, values=values, own_values=each.configured)))
    return records


def _with_changes(absent: SettingsHistory, present: Collection[SettingsHistory]) -> dict[str, str]:
    """A change counts while a running node has it."""
    changes = {
        name: value
        for name, value in absent.changes.items()
        if any(each.configured.get(name) == value for each in present)
    }
    return {name: value for name, value in (absent.configured | changes).items() if value is not None}


def decide_departed_nodes(image: MetadataImage, voters: Collection[int]) -> list[ConfigRecord]:
    """Remove the settings of unregistered brokers, and of separate controllers that have lost their vote."""
    return [
        settings_record(node_id, None)
        for node_id, each in settings_by_node(image).items()
        if node_id not in (image.brokers if each.is_broker else voters)
    ]


def decide_automatic_minimum(image: MetadataImage, voters: Collection[int]) -> list[ConfigRecord]:
    """Remove a stored default such as "+2" when every node has published the value that it asks for."""
    is_needless = automatic_min_isr(image) and settings_by_node(image).keys() >= {*image.brokers, *voters}
    return [ConfigRecord(RESOURCE_BROKER, "", MIN_ISR, None)] if is_needless else []
