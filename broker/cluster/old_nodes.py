"""Refuses the requests of nodes whose release is too old. `network/peer_dialer.py` refuses connections to them.

A node up to 0.12.0 names its release only on a listener for clients, which it opens when it has joined its cluster. So
a node asks such brokers before its own start, and whenever one becomes active. Without answers to its heartbeats and
Raft messages, an old broker loses its partitions and the role of the active controller.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Iterable
from contextlib import closing, suppress

from millstream.broker.event_loop.background import Drainer
from millstream.broker.metadata import MetadataDelta, MetadataImage, MetadataPublisher, names_its_release
from millstream.broker.network import PeerConnection, PeerConnector, PeerTooOld, PeerUnreachable
from millstream.broker.releases import WITHOUT_BASE_LEVEL, too_old
from millstream.protocol.errors import ErrorCode, KafkaError

logger = logging.getLogger(__name__)

TIMEOUT_S = 2.0
PAUSE_S = 0.5
# How often one process is asked without an answer. A controller may lack the login for the brokers' listeners.
FAILURES_MAX = 20


class OldNodes:
    """`listener` is the name of the inter-broker listener, if this node knows it."""

    def __init__(self, node_id: int, publisher: MetadataPublisher, connector: PeerConnector, listener: str) -> None:
        self._node_id = node_id
        self._publisher = publisher
        self._connector = connector
        self._listener = listener
        # By node id: why the process that runs there now is refused.
        self._refusals: dict[int, str] = {}
        self._logged: set[str] = set()
        # By incarnation id. A process that was accepted has the maximum.
        self._failures: Counter[bytes] = Counter()
        self.asking = Drainer("old-nodes", self._keep_asking, loop=asyncio.get_running_loop())
        publisher.subscribe(self._on_image_change)

    def refuse(self, node_id: int, *, has_base_level: bool = True) -> None:
        """Raises KafkaError UNSUPPORTED_VERSION if the node that sent a request is too old."""
        if refusal := self._refusals.get(node_id) if has_base_level else too_old(f"node {node_id}", WITHOUT_BASE_LEVEL):
            self._log(refusal)
            raise KafkaError(ErrorCode.UNSUPPORTED_VERSION, refusal)

    def _log(self, refusal: str) -> None:
        if refusal not in self._logged:
            self._logged.add(refusal)
            logger.error("refusing a node: %s", refusal)

    def _on_image_change(self, delta: MetadataDelta, image: MetadataImage) -> None:
        if delta.changed_broker_ids and self._suspects(image):
            self.asking.begin()

    def _suspects(self, image: MetadataImage) -> list[int]:
        return [
            node_id
            for node_id, broker in image.brokers.items()
            if node_id != self._node_id and self._failures[broker.incarnation_id] < FAILURES_MAX
            if node_id in self._refusals or not (broker.fenced or names_its_release(image, node_id))
        ]

    async def _keep_asking(self) -> None:
        """A refusal lasts as long as the old process answers."""
        while suspects := self._suspects(image := self._publisher.image):
            answers = await ask_releases(
                broker_connection(self._connector, image, each, self._listener) for each in suspects
            )
            self._refusals = {node_id: answer for node_id, answer in zip(suspects, answers, strict=True) if answer}
            for node_id, answer in zip(suspects, answers, strict=True):
                if answer:
                    self._log(answer)
                else:
                    self._failures[image.brokers[node_id].incarnation_id] += 1 if answer is None else FAILURES_MAX
            await asyncio.sleep(PAUSE_S)
        self._refusals = {}


def broker_connection(connector: PeerConnector, image: MetadataImage, node_id: int, listener: str) -> PeerConnection:
    """A separate controller may not know the inter-broker listener, and then tries the broker's first one."""
    endpoints = image.brokers[node_id].endpoints
    address = endpoints.get(listener or next(iter(endpoints), ""))
    return connector.connection(lambda: address, client_id="release", node_id=node_id)


async def ask_releases(peers: Iterable[PeerConnection]) -> list[str | None]:
    """For each node: why it is too old, "" if it is not, or None if it does not answer. Closes the connections."""
    return await asyncio.gather(*map(_ask, peers))


async def _ask(peer: PeerConnection) -> str | None:
    with closing(peer), suppress(PeerUnreachable, TimeoutError):
        try:
            async with asyncio.timeout(TIMEOUT_S):
                await peer.connect()
        except PeerTooOld as refusal:
            return str(refusal)
        return ""
    return None
