"""Registration and heartbeats of a broker, with a controller whose responses arrive late."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection

import pytest
from support.groups.loop import VirtualTimeLoop

from millstream.broker.cluster import (
    BrokerLifecycle,
    ControllerChannel,
    NodeStatus,
    Observation,
    Status,
)
from millstream.broker.config import BrokerConfig
from millstream.broker.event_loop.slices import Steps, finish
from millstream.broker.metadata import (
    BrokerChangeRecord,
    BrokerEndpoint,
    BrokerRegistrationRecord,
    MetadataImage,
    MetadataPublisher,
    machine_in,
)
from millstream.broker.network import PeerConnector
from millstream.protocol import Request, Response
from millstream.protocol.messages.controller import (
    BrokerHeartbeatRequest,
    BrokerHeartbeatResponse,
    BrokerRegistrationRequest,
    BrokerRegistrationResponse,
)

NODE_ID = 1
INCARNATION = bytes(range(16))
OTHER = BrokerRegistrationRecord(2, 1, bytes(16), [BrokerEndpoint("PLAINTEXT", "h", 9092)])


class LeaderOnThisNode:
    """`Leadership` of a node that always is the controller."""

    leader_id = NODE_ID

    async def leader_changed(self) -> None:
        await asyncio.Event().wait()


class ControllerOnThisNode:
    """Registers the broker and unfences it at its first heartbeat. Responds to heartbeats when `may_answer` is set."""

    def __init__(self, publisher: MetadataPublisher) -> None:
        self._publisher = publisher
        self.may_answer = asyncio.Event()
        # The machine in the latest heartbeat.
        self.machine: str | None = None

    async def serve(self, request: Request, version: int) -> Response:
        if isinstance(request, BrokerRegistrationRequest):
            broker = BrokerRegistrationRecord(NODE_ID, 2, INCARNATION, [], fenced=True)
            finish(self._publisher.apply([[OTHER, broker]], 2))
            return BrokerRegistrationResponse(broker_epoch=2)
        assert isinstance(request, BrokerHeartbeatRequest)
        self.machine = machine_in(request.unknown_tagged_fields)
        if self._publisher.image.brokers[NODE_ID].fenced:
            finish(self._publisher.apply([[BrokerChangeRecord(NODE_ID, 2, fenced=False)]], 3))
        await self.may_answer.wait()
        return BrokerHeartbeatResponse(is_caught_up=True, is_fenced=False, should_shut_down=request.want_shut_down)


def no_steps(image: MetadataImage) -> Steps[None]:
    yield


async def never() -> None:
    await asyncio.Event().wait()


def lifecycle_of(
    controller: ControllerOnThisNode,
    publisher: MetadataPublisher,
    status: NodeStatus,
    *,
    barrier: Callable[[], Awaitable[None]] = never,
    lost: Callable[[], Collection[int]] = frozenset,
) -> BrokerLifecycle:
    channel = ControllerChannel(
        node_id=NODE_ID,
        leadership=LeaderOnThisNode(),
        address_of=lambda node_id: None,
        serve_here=controller.serve,
        loop=asyncio.get_running_loop(),
        connector=PeerConnector(asyncio.get_running_loop()),
    )
    config = BrokerConfig.from_properties({"node.id": str(NODE_ID), "broker.machine": "server-7"})

    return BrokerLifecycle(
        node_id=NODE_ID,
        channel=channel,
        publisher=publisher,
        config=lambda: config,
        incarnation_id=INCARNATION,
        directory_id=bytes(16),
        on_joined=no_steps,
        status=status,
        barrier=barrier,
        lost=lost,
    )


def test_broker_is_not_isolated_when_its_image_shows_it_unfenced_before_the_heartbeat_response() -> None:
    """Otherwise a broker with many partitions gave up its leadership for a moment after joining."""

    async def life() -> Status:
        publisher = MetadataPublisher()
        controller = ControllerOnThisNode(publisher)
        status = NodeStatus()
        lifecycle = lifecycle_of(controller, publisher, status)
        await lifecycle.start({})
        status.tick(Observation(asyncio.get_running_loop().time()))
        controller.may_answer.set()
        await lifecycle.stop()
        return status.state

    assert VirtualTimeLoop().run(life()) is Status.SERVING


def test_heartbeats_have_the_machine_while_the_metadata_do_not() -> None:
    async def life() -> str | None:
        publisher = MetadataPublisher()
        controller = ControllerOnThisNode(publisher)
        lifecycle = lifecycle_of(controller, publisher, NodeStatus())
        await lifecycle.start({})
        controller.may_answer.set()
        await lifecycle.stop()
        return controller.machine

    assert asyncio.run(life()) == "server-7"


def test_broker_stops_when_a_new_controller_is_elected_at_the_same_time() -> None:
    """The event that ends the pause between heartbeats must not swallow the cancellation."""

    async def life() -> None:
        publisher = MetadataPublisher()
        controller = ControllerOnThisNode(publisher)
        controller.may_answer.set()
        lifecycle = lifecycle_of(controller, publisher, NodeStatus())
        await lifecycle.start({})
        for _ in range(20):
            await asyncio.sleep(0)  # until the heartbeat response has arrived and the broker pauses
        lifecycle.controller_changed()
        async with asyncio.timeout(60):
            await lifecycle.stop()

    asyncio.run(life())


@pytest.mark.parametrize(("successor_ends", "duration_ms"), [(False, 1000), (True, 0)])
def test_shut_down_lasts_until_the_image_shows_the_new_leaders(successor_ends: bool, duration_ms: int) -> None:
    """Otherwise producers get an error from a slow node. Without a successor, nobody can lead."""
    lost: set[int] = set()

    async def life() -> None:
        async def barrier() -> None:
            if successor_ends:
                lost.add(OTHER.node_id)
                lifecycle.node_lost(OTHER.node_id)
                await never()
            await asyncio.sleep(1)  # virtual time

        publisher = MetadataPublisher()
        controller = ControllerOnThisNode(publisher)
        controller.may_answer.set()
        lifecycle = lifecycle_of(controller, publisher, NodeStatus(), barrier=barrier, lost=lambda: lost)
        await lifecycle.start({})
        await lifecycle.shut_down()
        await lifecycle.stop()

    loop = VirtualTimeLoop()
    loop.run(life())
    assert loop.now_ms == duration_ms
