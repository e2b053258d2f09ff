"""Marks a cluster that `millstream recover` has made, and the time of the last restore or recovery.

A recovered cluster has one node at first, but the settings of the former cluster. Its mark is a config record under a
resource name of its own. The time is a broker setting.
"""

from __future__ import annotations

from millstream.broker.config.group_settings import RESTORE_TIMESTAMP
from millstream.broker.metadata.image import NO_CONFIGS, MetadataImage
from millstream.broker.metadata.records import RESOURCE_BROKER, ConfigRecord
from millstream.broker.platform.stored_marks import REBUILT_KEY, REBUILT_RESOURCE

_RESOURCE = (RESOURCE_BROKER, REBUILT_RESOURCE)


def rebuilt_record(cluster_id: str) -> ConfigRecord:
    return ConfigRecord(*_RESOURCE, REBUILT_KEY, cluster_id)


def restored_record(now_ms: int) -> ConfigRecord:
    return ConfigRecord(RESOURCE_BROKER, "", RESTORE_TIMESTAMP, str(now_ms))


def restored_ms(image: MetadataImage) -> int:
    return int(image.default_broker_configs().get(RESTORE_TIMESTAMP, 0))


def is_rebuilt(image: MetadataImage) -> bool:
    return image.configs.get(_RESOURCE, NO_CONFIGS).get(REBUILT_KEY) == image.cluster_id
