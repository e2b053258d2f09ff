"""The wait for further brokers, so that a topic that is created while a cluster starts gets all its replicas.

| the voters | the cluster expects |
|---|---|
| may be brokers | each voter that has not said that it is only a controller |
| are all separate controllers | for its first topic, as many brokers as voters |

Nobody knows how many brokers will come. So the wait ends when no new broker has appeared for WAIT_S. Each node measures
that time for itself, at most from its own start.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection
from contextlib import suppress

from millstream.broker.config import BrokerConfig
from millstream.broker.controller.placement import REPLICAS_MAX_BY_DEFAULT, default_replication_factor
from millstream.broker.metadata import MetadataDelta, MetadataImage, MetadataPublisher, settings_of
from millstream.broker.text.state_topics import STATE_OF

logger = logging.getLogger(__name__)

# Below the 30 s for which most admin clients wait for a new topic.
WAIT_S = 20.0
# The active controller may have begun its wait a moment after this node.
MARGIN_S = 0.5


class BrokerWait:
    """Says how many replicas a new topic must wait for. `voters` returns those of the metadata quorum."""

    def __init__(
        self, config: Callable[[], BrokerConfig], publisher: MetadataPublisher, voters: Callable[[], Collection[int]]
    ) -> None:
        self._config = config
        self._publisher = publisher
        self._voters = voters
        self._loop = asyncio.get_running_loop()
        self._ends_s = self._loop.time() + WAIT_S
        self._changed = asyncio.Event()
        self._logged = ""
        publisher.subscribe(self._on_metadata_update)

    @property
    def is_running(self) -> bool:
        return self._loop.time() < self._ends_s

    def of_voters(self, image: MetadataImage) -> int:
        """The replication factor with the voters that may still register as brokers. 0 if there is no such wait."""
        return self._expected(image, is_first_topic=False) if self.is_running else 0

    def of_topics(self, image: MetadataImage) -> int:
        """As `of_voters`, for a client's topic without a replication factor. Logs the wait, and its end."""
        if self._config().default_replication_factor is not None:
            return 0
        expected = self._expected(image, is_first_topic=all(name in STATE_OF for name in image.topics_by_name))
        if not expected:
            return 0
        count = len(image.brokers)
        if not self.is_running:
            self._log(f"no further broker has registered for {WAIT_S:g} s: new topics use the {count} that run")
            return 0
        self._log(f"topics without a replication factor wait up to {WAIT_S:g} s for brokers: {count} of {expected} run")
        return expected

    async def hold(self, timeout_s: float) -> None:
        """Return when a topic without a replication factor can be created, or after `timeout_s`."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while self.of_topics(self._publisher.image):
                    self._changed.clear()
                    with suppress(TimeoutError):
                        async with asyncio.timeout_at(self._ends_s + MARGIN_S):
                            await self._changed.wait()

    def _expected(self, image: MetadataImage, *, is_first_topic: bool) -> int:
        """The replication factor when the expected brokers have registered. 0 if they would not raise it."""
        config, voters = self._config(), set(self._voters())
        if config.is_broker and config.is_controller:
            voters.update(voter.node_id for voter in config.controller_quorum_voters)
        brokers = {each for each in voters if each in image.brokers or may_be_broker(image, each)}
        expected = len(image.machines_of({*image.brokers, *brokers}))
        if not brokers and is_first_topic and len(image.brokers) < len(voters):
            expected = len(voters)  # several voters are only worth having if the topics survive a failure, too
        expected = min(expected, REPLICAS_MAX_BY_DEFAULT)
        return expected if expected > default_replication_factor(image) else 0

    def _log(self, line: str) -> None:
        if line != self._logged:
            self._logged = line
            logger.info("%s", line)

    def _on_metadata_update(self, delta: MetadataDelta, image: MetadataImage) -> None:
        if any(each not in delta.base.brokers for each in delta.changed_broker_ids):
            self._ends_s = self._loop.time() + WAIT_S
        self._changed.set()


def may_be_broker(image: MetadataImage, node_id: int) -> bool:
    """False if the node has published that it is only a controller."""
    settings = settings_of(image, node_id)
    return settings is None or settings.is_broker
