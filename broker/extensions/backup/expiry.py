"""Finds the topics of a backup that retention shortens after a restore, because the backup has aged."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from millstream.broker.metadata import RESOURCE_BROKER, MetadataImage, is_internal
from millstream.broker.metadata.node_settings import operators_defaults, settings_of
from millstream.broker.operations.retention import DEFAULT_RETENTION_MS, POLICY, RETENTION, Limits


def expiring_topics(image: MetadataImage, node_id: int, oldest_ms: Mapping[str, int], now_ms: int) -> Iterator[str]:
    """The topics with an expired segment, local or remote, if the node starts with its former settings.

    `oldest_ms` has the time of each topic's oldest local segment."""
    published = settings_of(image, node_id)
    broker = {
        **(published.values if published else {}),
        **operators_defaults(image),
        **image.configs.get((RESOURCE_BROKER, str(node_id)), {}),
    }
    defaults = {
        POLICY: broker.get("log.cleanup.policy", "delete"),
        RETENTION: broker.get("log.retention.ms", str(DEFAULT_RETENTION_MS)),
    }
    for name, topic in image.topics_by_name.items():
        remote_logs = (image.remote_logs.get((topic.topic_id, each.partition)) for each in topic.partitions)
        times = [each.segments[0].age_timestamp for each in remote_logs if each is not None and each.segments]
        oldest = min([oldest_ms.get(name, now_ms), *times])
        if not is_internal(name) and Limits.of({**defaults, **image.log_configs(name)}).expires(now_ms - oldest):
            yield name
