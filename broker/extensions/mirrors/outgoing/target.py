"""The client with which an outgoing mirror reaches its target, and no other cluster.

An address can lead elsewhere for a while: to a test cluster, or to a centre that has started without its disk. Records
that go there would count as sent, and expire here. Clients reconnect by themselves, so each connection is checked.
"""

from __future__ import annotations

from millstream.broker.client.client import Client
from millstream.broker.client.connection import Address, Connection
from millstream.broker.extensions.mirrors.faults import OtherCluster
from millstream.broker.metadata import MetadataImage
from millstream.broker.operations.mirror_settings import TARGET_ID, MirrorSettings
from millstream.protocol import ApiKey
from millstream.protocol.messages.metadata import MetadataRequest, MetadataResponse


class Target(Client):
    """Raises OtherCluster instead of connecting to another cluster."""

    def __init__(self, name: str, settings: MirrorSettings, image: MetadataImage) -> None:
        super().__init__(settings.bootstrap)
        self._name = name
        mirror = image.mirrors.get(name)
        # Empty until a cluster with an id has answered for the first time.
        self.cluster_id = settings.mirror_target_cluster_id or ("" if mirror is None else mirror.source_cluster_id)

    def _new_connection(self, address: Address) -> Connection:
        connection = super()._new_connection(address)
        try:
            answered_id = _cluster_id(connection)
            if self.cluster_id and answered_id != self.cluster_id:
                raise OtherCluster(other_target(self._name, self.cluster_id, answered_id))
        except BaseException:
            connection.close()
            raise
        self.cluster_id = answered_id
        return connection


def other_target(name: str, wanted_id: str, answered_id: str) -> str:
    """Why a mirror sends nothing, and how to go on."""
    if not answered_id:
        return f"the address leads to a cluster without an id, and this mirror sends only to cluster {wanted_id}"
    return (
        f"the address leads to cluster {answered_id}, and this mirror sends only to cluster {wanted_id}. If the target "
        f"was replaced for good, accept the new one: `millstream mirrors alter {name} --set {TARGET_ID}={answered_id}`"
    )


def _cluster_id(connection: Connection) -> str:
    if connection.version(ApiKey.METADATA) == 0:
        return ""  # it has no id, and would list all topics
    return connection.send(MetadataRequest(topics=[]), MetadataResponse).cluster_id or ""
