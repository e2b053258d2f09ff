"""What the handlers of share groups have in common.

The imports of this module load the packages of share groups, on the thread that loads a handler. Without them, the
first use of a service would load the packages on the event loop.
"""

from __future__ import annotations

from millstream.broker.groups.share.heartbeat import ShareGroups
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import is_allowed, permissions_of, require
from millstream.broker.handler_support.locating import find_by_id
from millstream.broker.metadata import SHARE_VERSION, finalized
from millstream.broker.network.request import RequestContext
from millstream.broker.partition import Partition
from millstream.broker.security import DESCRIBE_TOPIC, READ_TOPIC
from millstream.broker.share_partitions import SharePartitionManager
from millstream.protocol.errors import ErrorCode, KafkaError


def refusal(services: Services) -> KafkaError | None:
    """Returns None if share groups are switched on, or else the error with which their APIs answer."""
    if finalized(services.metadata.image)[SHARE_VERSION]:
        return None
    return KafkaError(
        ErrorCode.UNSUPPORTED_VERSION,
        "share groups need the feature share.version=1: run `millstream features upgrade share.version=1`",
    )


def share_groups(services: Services) -> ShareGroups:
    """The coordinator of share groups. Raises KafkaError while share groups are switched off."""
    if refused := refusal(services):
        raise refused
    return services.groups.share


def share_partitions(services: Services) -> SharePartitionManager:
    """The manager of this node's share partitions. Raises KafkaError while share groups are switched off."""
    if refused := refusal(services):
        raise refused
    return services.share_partitions()


class ShareSender:
    """The client that sent a ShareFetch or ShareAcknowledge request, with its API version and its permissions.

    Implements `share_partitions.sessions.Sender`."""

    def __init__(self, services: Services, context: RequestContext) -> None:
        self._services = services
        self._context = context
        self.version, self.session = context.api_version, context.session

    def permissions(self) -> object:
        return permissions_of(self._services, self._context)

    def find(self, topic_id: bytes, index: int) -> Partition:
        """A partition that this broker leads and the sender may read. Raises KafkaError."""
        services = self._services
        if services.authorizer is not None:
            known = services.metadata.image.topics_by_id.get(topic_id)
            if known is not None:
                self._require_read(known.name)
        partition = find_by_id(services, topic_id, index)
        if error := partition.check_leader():
            raise KafkaError(error, f"this broker does not lead {partition}")
        self.session.activity.read.add(partition.topic)
        return partition

    def _require_read(self, topic: str) -> None:
        try:
            require(self._services, self._context, READ_TOPIC, topic)
        except KafkaError as error:
            if is_allowed(self._services, self._context, DESCRIBE_TOPIC, topic):
                raise
            # The message names the topic, but the client has sent only its id.
            raise KafkaError(error.code) from None
