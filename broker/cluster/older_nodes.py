"""One min.insync.replicas beside nodes of an earlier release, which neither publish nor read static settings.

Those nodes obey a dynamic default. So this node asks them for their static values with DescribeConfigs. If the values
differ, it sets the highest as the default, marked as automatic. It removes that default when it is no longer needed.

Several nodes may do this at once. They raise the default only if they know all unfenced brokers, so that none gets less
than it asks for. They lower or remove it if they know all nodes, or all running ones after an operator has changed the
value on a node. They leave a default of an operator alone.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection
from typing import NamedTuple

from millstream.broker.cluster.controller_channel import Forwarder
from millstream.broker.config import MIN_ISR, BrokerConfig
from millstream.broker.metadata import (
    RESOURCE_BROKER,
    MetadataImage,
    MetadataPublisher,
    asked_min_isr,
    automatic_min_isr,
    operators_defaults,
    settings_by_node,
    settings_of,
)
from millstream.broker.metadata_log import RaftQuorum
from millstream.broker.network import PeerConnection, PeerUnreachable
from millstream.broker.request import RequestContext, internal_session
from millstream.broker.stored_marks import AUTOMATIC
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.config_numbers import AlterOperation, ConfigSource
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.configs import (
    AlterableConfig,
    AlterConfigsResource,
    DescribeConfigsRequest,
    DescribeConfigsResource,
    DescribeConfigsResponse,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
)

logger = logging.getLogger(__name__)

TIMEOUT_MS = 2000
# The pause before a node that has not answered is asked again. It doubles up to the maximum.
RETRY_S = 0.2
RETRY_MAX_S = 60.0


class _Run(NamedTuple):
    """For how long an answer counts: a broker's epoch, or else the controller's term and the present default."""

    node_id: int
    epoch: int
    default: int = 0


class OlderNodes:
    """`is_connected` says whether a voter runs, and `connect` opens a connection to any node.

    `controller_publishes` says whether the active controller is of a release that publishes settings."""

    def __init__(
        self,
        static: BrokerConfig,
        publisher: MetadataPublisher,
        quorum: RaftQuorum,
        forwarder: Forwarder,
        *,
        connect: Callable[[int], PeerConnection],
        is_connected: Callable[[int], bool],
        controller_publishes: Callable[[], bool],
    ) -> None:
        self._static = static
        self._publisher = publisher
        self._quorum = quorum
        self._forwarder = forwarder
        self._connect = connect
        self._is_connected = is_connected
        self._controller_publishes = controller_publishes
        self._answers: dict[_Run, int] = {}
        # For nodes that have not answered: when to ask again, and the last pause.
        self._retries: dict[_Run, tuple[float, float]] = {}
        # The last answer of each older node, in any of its runs, and the last value to which one of them has changed.
        self._last_values: dict[int, int] = {}
        self._changed_to = 0

    def take_change(self) -> int:
        """The new value of an older node that has come back with another one since the last call, or 0."""
        if not self._answers and not self._last_values:
            return 0
        image, former = self._publisher.image, self._last_values
        older = {run.node_id for run in self._older(image)}
        values = former | {run.node_id: value for run, value in self._answers.items()}
        values |= {node_id: each.min_isr for node_id, each in settings_by_node(image).items() if node_id not in older}
        self._last_values = {node_id: value for node_id, value in values.items() if node_id in older}
        changed_to = max((values[node_id] for node_id in former if values[node_id] != former[node_id]), default=0)
        self._changed_to = changed_to or self._changed_to
        return changed_to

    def minimums(self) -> dict[tuple[int, int], int]:
        """The static values of the nodes that have answered, by node id and broker epoch."""
        return {(run.node_id, run.epoch): value for run, value in self._answers.items()}

    @property
    def has_work(self) -> bool:
        image = self._publisher.image
        if not (self._static.is_broker or self._quorum.is_leader) or MIN_ISR in operators_defaults(image):
            return False
        return bool(automatic_min_isr(image)) or any(self._runs(image, each.node_id) for each in self._older(image))

    async def align(self) -> None:
        """Ask the nodes that are due, and change the default if it is wrong. Raises KafkaError."""
        image, now_s = self._publisher.image, asyncio.get_running_loop().time()
        older = self._older(image)
        self._answers = {run: value for run, value in self._answers.items() if run in older}
        self._retries = {run: retry for run, retry in self._retries.items() if run in older}
        unknown = [run for run in older if run not in self._answers and self._runs(image, run.node_id)]
        await asyncio.gather(*(self._ask(run) for run in unknown if self._retries.get(run, (now_s,))[0] <= now_s))
        if self._wanted() != automatic_min_isr(self._publisher.image):
            await self._quorum.barrier()  # an operator may just have set a default
            if (wanted := self._wanted()) != automatic_min_isr(self._publisher.image):
                await self._set_default(wanted)

    def _nodes(self, image: MetadataImage) -> Collection[int]:
        return sorted({*image.brokers, *self._quorum.configuration.voters})

    def _older(self, image: MetadataImage) -> list[_Run]:
        """The other nodes without current settings in the metadata. Under an older controller, that is all of them."""
        return [
            _Run(node_id, image.brokers[node_id].broker_epoch)
            if node_id in image.brokers
            else _Run(node_id, self._quorum.term, automatic_min_isr(image))
            for node_id in self._nodes(image)
            if node_id != self._static.node_id
            if settings_of(image, node_id) is None or not self._controller_publishes()
        ]

    def _runs(self, image: MetadataImage, node_id: int) -> bool:
        if node_id in image.brokers:
            return not image.brokers[node_id].fenced
        return not self._controller_publishes() or (self._quorum.is_leader and self._is_connected(node_id))

    def _is_absent(self, image: MetadataImage, run: _Run) -> bool:
        """False if this node cannot know it."""
        if run.node_id in image.brokers:
            return image.brokers[run.node_id].fenced
        if self._controller_publishes():
            return self._quorum.is_leader and not self._is_connected(run.node_id)
        return run in self._retries and run not in self._answers and run.node_id != self._quorum.leader_id

    def _was_changed_below(self, image: MetadataImage, minimum: int) -> bool:
        changes = [each.changes[MIN_ISR] for each in settings_by_node(image).values() if MIN_ISR in each.changes]
        return 0 < self._changed_to < minimum or any(int(value or 1) < minimum for value in changes)

    def _wanted(self) -> int:
        """The automatic default that the cluster should have. 0 for none."""
        image = self._publisher.image
        present, older = automatic_min_isr(image), self._older(image)
        absent = {run.node_id for run in older if self._is_absent(image, run)}
        unknown = absent | {run.node_id for run in older if run not in self._answers}
        unfenced = {node_id for node_id, each in image.brokers.items() if not each.fenced}
        if MIN_ISR in operators_defaults(image) or not unfenced or unknown & unfenced:
            return present
        static = {node_id: each.min_isr for node_id in self._nodes(image) if (each := settings_of(image, node_id))}
        static |= {run.node_id: self._answers[run] for run in older if run.node_id not in unknown}
        static[self._static.node_id] = self._static.min_insync_replicas or 1
        asked = {asked_min_isr(image, node_id, value) for node_id, value in static.items()}
        has_answers = len(unknown) < len(older)
        wanted = max(asked) if has_answers and len(asked) > 1 else 0
        if unknown == absent and max(asked) < present and self._was_changed_below(image, present):
            return wanted
        return max(present, *asked) if unknown and present else wanted

    async def _ask(self, run: _Run) -> None:
        try:
            self._answers[run] = await self._static_value_of(run.node_id)
        except (PeerUnreachable, KafkaError, TimeoutError) as error:
            former_s = self._retries.get(run, (0, 0))[1]
            pause_s = min(max(RETRY_S, 2 * former_s), RETRY_MAX_S)
            self._retries[run] = asyncio.get_running_loop().time() + pause_s, pause_s
            if former_s < pause_s == RETRY_MAX_S:
                logger.warning(
                    "cannot ask node %d for its min.insync.replicas (%s): until all nodes are upgraded, check that "
                    "they have the same value",
                    run.node_id,
                    str(error) or "no response",
                )

    async def _static_value_of(self, node_id: int) -> int:
        resource = DescribeConfigsResource(
            resource_type=RESOURCE_BROKER, resource_name=str(node_id), configuration_keys=[MIN_ISR]
        )
        request = DescribeConfigsRequest(resources=[resource], include_synonyms=True)
        peer = self._connect(node_id)
        try:
            async with asyncio.timeout(TIMEOUT_MS / 1000):
                response = await peer.send(request, DescribeConfigsResponse, version=1, timeout_ms=TIMEOUT_MS)
        finally:
            peer.close()
        (result,) = response.results
        if result.error_code:
            raise KafkaError(ErrorCode(result.error_code), result.error_message or "")
        by_source = {each.source: each.value for config in result.configs for each in config.synonyms}
        return int(by_source.get(ConfigSource.STATIC_BROKER) or 1)

    async def _set_default(self, minimum: int) -> None:
        operation = AlterOperation.SET if minimum else AlterOperation.DELETE
        config = AlterableConfig(name=MIN_ISR, config_operation=operation, value=f"{AUTOMATIC}{minimum}")
        request = IncrementalAlterConfigsRequest(
            resources=[AlterConfigsResource(resource_type=RESOURCE_BROKER, resource_name="", configs=[config])]
        )
        context = RequestContext(ApiKey.INCREMENTAL_ALTER_CONFIGS, 0, 0, internal_session(self._static.node_id))
        answer = await self._forwarder.forward(context, request, IncrementalAlterConfigsResponse, timeout_ms=TIMEOUT_MS)
        if code := answer.responses[0].error_code:
            raise KafkaError(ErrorCode(code))
        if minimum:
            logger.warning(
                "the nodes differ in min.insync.replicas: %d is the dynamic default while some run an earlier release",
                minimum,
            )
