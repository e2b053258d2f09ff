"""Marks a cluster that `millstream recover` has made. It has one node at first, but the settings of the former cluster.

The mark is a config record under a resource name that earlier releases never read, so it needs no metadata.version.
"""

from __future__ import annotations

from millstream.broker.metadata.image import NO_CONFIGS, MetadataImage
from millstream.broker.metadata.records import RESOURCE_BROKER, ConfigRecord

_RESOURCE = (RESOURCE_BROKER, "rebuilt")
_KEY = "cluster.id"


def rebuilt_record(cluster_id: str) -> ConfigRecord:
    return ConfigRecord(*_RESOURCE, _KEY, cluster_id)


def is_rebuilt(image: MetadataImage) -> bool:
    return image.configs.get(_RESOURCE, NO_CONFIGS).get(_KEY) == image.cluster_id
