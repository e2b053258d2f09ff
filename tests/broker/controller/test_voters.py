"""Members of the metadata quorum, as the active controller manages them."""

from __future__ import annotations

import asyncio

from support.processes.metadata_node import NODE_ID, MetadataNode

from millstream.broker.controller import VoterManager
from millstream.broker.metadata_log import MemberAddresses


async def no_answer(node_id: int) -> bytes:
    return b""


def test_others_get_their_answer_when_a_node_disconnects_while_it_joins() -> None:
    """Its request is cancelled. The metadata change goes on, and other requests may wait for it."""
    with MetadataNode() as node:
        proposals = node.controller.proposals
        voters = VoterManager(
            proposals=proposals,
            quorum=node.quorum,
            addresses=MemberAddresses(NODE_ID, {}, {}, node.publisher),
            node_id=NODE_ID,
            directory_id=bytes(16),
            incarnation_id=bytes(16),
            features_of=lambda node_id: None,
            probe=no_answer,
        )

        async def disconnect() -> None:
            joining = asyncio.ensure_future(voters.join(7, bytes(16), ("host-7", 9093)))
            await asyncio.sleep(0)
            committed = proposals.submit([])
            joining.cancel()
            await committed

        node.run(disconnect())
        assert node.image.members[7] == ("host-7", 9093)
