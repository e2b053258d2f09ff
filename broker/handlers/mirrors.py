"""Mirrors: topics that are copied from other clusters (KIP-1279). Each function has the name of its API.

| API | key | |
|---|---|---|
| Mirrors | 10005 | a command of `millstream mirrors`, or a question of another node |
| MirrorChange | 10006 | a node asks the controller to change a mirror, or reports what it has done |
"""

from __future__ import annotations

import asyncio

import msgspec

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import is_allowed, require
from millstream.broker.network.request import RequestContext
from millstream.broker.security import ALTER_CLUSTER, CLUSTER_ACTION, DESCRIBE_CLUSTER
from millstream.broker.wire.mirror_commands import ChangeTopics, Command, DescribeMirrors
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.internal import (
    MirrorChangeRequest,
    MirrorChangeResponse,
    MirrorsRequest,
    MirrorsResponse,
)


async def mirrors(services: Services, context: RequestContext, request: MirrorsRequest) -> MirrorsResponse:
    try:
        command: Command = msgspec.json.decode(request.command, type=Command)
    except msgspec.DecodeError as error:
        require(services, context, ALTER_CLUSTER)
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"this node does not know the command: {error}") from None
    is_question = isinstance(command, DescribeMirrors)
    # CLUSTER_ACTION is enough to describe mirrors, because other nodes may have only that permission.
    if not (is_question and is_allowed(services, context, CLUSTER_ACTION)):
        require(services, context, DESCRIBE_CLUSTER if is_question else ALTER_CLUSTER)
    if is_question and not services.metadata.image.mirrors:
        return MirrorsResponse(result=b"[]")
    task = asyncio.current_task()
    if task is not None and isinstance(command, ChangeTopics) and command.action == "promote":
        # A promotion turns mirrored topics into ordinary ones. It can wait for a long time and cannot be undone. Cancel
        # it if the client disconnects: an operator who interrupts the command goes on using the source cluster.
        context.session.interrupt = task.cancel
    try:
        return MirrorsResponse(result=await services.mirrors(bytes(request.command)))
    finally:
        context.session.interrupt = None


async def mirror_change(
    services: Services, context: RequestContext, request: MirrorChangeRequest
) -> MirrorChangeResponse:
    require(services, context, CLUSTER_ACTION)
    if not services.controller.is_active:
        raise KafkaError(ErrorCode.NOT_CONTROLLER)
    # Imported here, because most clusters have no mirrors.
    from millstream.broker.controller import mirrors as rules

    try:
        change = msgspec.msgpack.decode(request.change, type=rules.Change)
    except (msgspec.DecodeError, ValueError) as error:
        raise KafkaError(ErrorCode.INVALID_REQUEST, str(error)) from None
    controller = services.controller
    refusals = await rules.commit_mirror_change(
        controller.proposals, services.config, change, controller.make_uuid, controller.broker_wait
    )
    return MirrorChangeResponse(
        metadata_offset=services.quorum.applied_index, refusals=msgspec.msgpack.encode(refusals)
    )
