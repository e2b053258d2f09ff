"""Asks another node of this cluster what it knows about mirrors."""

from __future__ import annotations

import msgspec

from millstream.broker.client.mirrors import MirrorStatus
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.other_nodes import ask_node
from millstream.broker.wire.mirror_commands import DescribeMirrors
from millstream.protocol.messages.internal import MirrorsRequest, MirrorsResponse

ANSWER_TIMEOUT_MS = 5_000
CLIENT_ID = "mirrors"
VERSION = 0


async def ask_status(services: Services, node_id: int, question: DescribeMirrors) -> list[MirrorStatus]:
    """Empty if the node does not answer. Its partitions then have no details."""
    response = await ask_node(
        services,
        node_id,
        MirrorsRequest(command=msgspec.json.encode(question)),
        MirrorsResponse,
        client_id=CLIENT_ID,
        version=VERSION,
        timeout_ms=ANSWER_TIMEOUT_MS,
    )
    if response is None or response.error_code:
        return []
    return msgspec.json.decode(response.result, type=list[MirrorStatus])
