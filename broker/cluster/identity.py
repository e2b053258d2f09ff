"""The id of this node's cluster: read from `meta.properties`, or learned from the metadata log and saved there."""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import replace

from millstream.broker.cluster.formatting import read_first_cluster_id
from millstream.broker.cluster.quorum_config import first_controllers, stands_alone
from millstream.broker.config import BrokerConfig
from millstream.broker.metadata import MetadataDelta, MetadataImage, MetadataPublisher
from millstream.broker.metadata_log import load_or_create_meta_properties, new_uuid, write_meta_properties
from millstream.wal import Filesystem, StorageError

logger = logging.getLogger(__name__)


class ClusterIdentity:
    """The cluster id and the directory id of this node.

    `cluster_id` is "" until it is known. The constructor raises WrongDirectory and StorageError."""

    def __init__(
        self, filesystem: Filesystem, config: BrokerConfig, *, make_uuid: Callable[[], bytes] = new_uuid
    ) -> None:
        self._filesystem = filesystem
        self._directory = config.data_directory
        # The id that the operator chose for a new cluster, or "". It has no effect once the cluster exists.
        self.first_cluster_id = read_first_cluster_id(filesystem, config.data_directory)
        self.first_controllers = first_controllers(config, filesystem)
        own = self.first_controllers.get(config.node_id)
        self._properties = load_or_create_meta_properties(
            filesystem,
            config.data_directory,
            node_id=config.node_id,
            cluster_id=self.first_cluster_id,
            directory_id="" if own is None else own.directory_id,
            # Only a standalone broker writes a cluster id to a new meta.properties at once. A dedicated controller
            # waits for the id in the metadata log. It has no partitions that would show an earlier run, so it relies on
            # this: a cluster id without a metadata log means that the log was lost.
            begins_cluster=stands_alone(config, self.first_controllers) and config.is_broker,
            make_uuid=make_uuid,
        )
        self.cluster_id = self._properties.cluster_id

    @property
    def directory_id(self) -> str:
        return self._properties.directory_id

    def follow(self, publisher: MetadataPublisher) -> None:
        publisher.subscribe(self._on_image_change)

    def _on_image_change(self, delta: MetadataDelta, image: MetadataImage) -> None:
        if self.cluster_id or not image.cluster_id:
            return
        self.cluster_id = image.cluster_id
        if self.first_cluster_id not in ("", self.cluster_id):
            logger.warning(
                "this node was formatted for cluster %s, but has joined cluster %s. If that is the wrong one, stop "
                "it, empty its data directory, and correct the addresses of the controllers",
                self.first_cluster_id,
                self.cluster_id,
            )
        properties = replace(self._properties, cluster_id=self.cluster_id)
        try:
            write_meta_properties(self._filesystem, self._directory, properties)
        except StorageError as error:
            # The metadata log has the cluster id, too, so the next start can write it.
            logger.error("could not write cluster.id to meta.properties; the next start tries again: %s", error)
