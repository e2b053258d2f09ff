"""Rules for publishing the static settings of nodes (`metadata/node_settings.py`). Pure: they return records."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from millstream.broker.config import MIN_ISR
from millstream.broker.metadata import (
    ConfigRecord,
    MetadataImage,
    PublishedSettings,
    settings_by_node,
    settings_of,
    settings_record,
)


def decide_settings(
    image: MetadataImage, node_id: int, settings: PublishedSettings | None, *, absent: Collection[int] = ()
) -> list[ConfigRecord]:
    """Publish the settings of a node, if they have changed. None stands for a release that does not send them.

    An operator may lower min.insync.replicas on the remaining brokers because others are gone. So the `absent` brokers
    that had the same value follow. They publish their own again with their next heartbeat."""
    former = settings_of(image, node_id)
    if settings == former:
        return []
    records = [settings_record(node_id, settings)]
    if settings is not None and former is not None and settings.min_isr < former.min_isr:
        records += [
            settings_record(other, replace(each, values={**each.values, MIN_ISR: str(settings.min_isr)}))
            for other, each in settings_by_node(image).items()
            if other != node_id and other in absent and each.min_isr == former.min_isr
        ]
    return records


def decide_departed_nodes(image: MetadataImage, voters: Collection[int]) -> list[ConfigRecord]:
    """Remove the settings of unregistered brokers, and of separate controllers that have lost their vote."""
    return [
        settings_record(node_id, None)
        for node_id, each in settings_by_node(image).items()
        if node_id not in (image.brokers if each.is_broker else voters)
    ]
