"""Waiting for transaction markers. A coordinator answers EndTxn before it has written them."""

from __future__ import annotations

from support.mirrors import connected
from support.waiting import wait_until

from millstream.broker.client.offsets import end_offsets


def wait_for_markers(bootstrap: str, topic: str) -> None:
    """Wait until no transaction is open in the topic."""
    with connected(bootstrap) as client:
        partitions = [(topic, index) for index in client.partitions(topic)]
        wait_until(
            lambda: end_offsets(client, partitions, read_committed=True) == end_offsets(client, partitions),
            f"the markers in {topic}",
        )
