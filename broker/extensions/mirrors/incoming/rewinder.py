"""Rewinds the groups of this cluster after a copy was truncated, before the copy gets new records."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from contextlib import closing

from millstream.broker.client.errors import ClientError
from millstream.broker.extensions.mirrors.daemon_thread import in_daemon_thread
from millstream.broker.extensions.mirrors.incoming.mirrored_partition import MirroredPartition
from millstream.broker.extensions.mirrors.own_client import own_client
from millstream.broker.handler_support import Services
from millstream.broker.metadata import CONSUMER_OFFSETS, name_partitions
from millstream.broker.operations.mirror_settings import CLIENT_ID
from millstream.broker.operations.rewinding import rewind_positions
from millstream.protocol import ErrorCode, KafkaError, ProtocolError, TopicPartition

logger = logging.getLogger(__name__)

_DENIED = (
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
    ErrorCode.GROUP_AUTHORIZATION_FAILED,
    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
)


class Rewinder:
    """Each round reads all groups, so it covers all copies that wait on this node."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self._round = asyncio.Lock()
        self._waiting: set[MirroredPartition] = set()

    async def rewind(self, mirrored: MirroredPartition) -> None:
        """Rewind all groups to the end of the copy, and set its `is_rewound`. Raises KafkaError."""
        self._waiting.add(mirrored)
        try:
            async with self._round:
                if mirrored.is_rewound:
                    return
                covered = list(self._waiting)
                if CONSUMER_OFFSETS in self._services.metadata.image.topics_by_name:
                    ends = {(each.partition.topic, each.partition.index): each.end_offset for each in covered}
                    await in_daemon_thread(self._rewind, ends)
                for each in covered:
                    each.is_rewound = True
        except (ClientError, KafkaError, ProtocolError, OSError) as error:
            why = f"the copy was truncated, and waits until its groups are rewound: {error}"
            raise KafkaError(ErrorCode.COORDINATOR_NOT_AVAILABLE, why) from None
        finally:
            self._waiting.remove(mirrored)

    def _rewind(self, ends: Mapping[TopicPartition, int]) -> None:
        """A node that cannot use its own cluster only warns, because waiting would prevent a failover for ever.

        But a node that starts or stops leads partitions while it does not listen. It must try again."""
        state = self._services.state
        was_serving, has_connected = state.serves_clients, False
        try:
            with closing(own_client(self._services, CLIENT_ID)) as own:
                own.any()
                has_connected = True
                for group, one, former, end in rewind_positions(own, ends):
                    logger.info(
                        "%s-%d was truncated: group %s goes back from offset %d to %d", *one, group, former, end
                    )
        except (ClientError, KafkaError) as error:
            is_denied = isinstance(error, KafkaError) and error.code in _DENIED
            cannot_connect = not has_connected and was_serving and state.serves_clients
            if not (is_denied or cannot_connect):
                raise
            logger.warning(
                "groups may skip new records in %s, because this node cannot rewind them after a truncation: %s. Use "
                "`millstream groups reset-offsets`",
                name_partitions(["{}-{} from offset {} on".format(*one, end) for one, end in sorted(ends.items())]),
                error,
            )
