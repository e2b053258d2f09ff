"""How commands wait for moves, and end their throttle."""

from __future__ import annotations

import time
from collections.abc import Collection
from contextlib import suppress

from millstream.broker.client.client import Client
from millstream.broker.client.reassignments import running_moves
from millstream.broker.client.sizes import replica_sizes
from millstream.broker.operations.move_throttles import MoveThrottle, end_throttle_of, owners_of, throttles
from millstream.broker.operations.moves import POLL_S, full_sizes
from millstream.broker.tools.cli.kafka_tools.invocation import current_tool
from millstream.broker.tools.cli.output import progress_bar, say
from millstream.protocol import KafkaError, TopicPartition


def new_throttle() -> MoveThrottle:
    tool = current_tool()
    return MoveThrottle(as_kafkas_tool=tool is not None and tool.name == "kafka-reassign-partitions")


def end_throttle(client: Client, moved: Collection[TopicPartition] = ()) -> None:
    """For a command that has not started the moves, when none is left. `moved` are those that it knows."""
    if (throttle := new_throttle()).as_kafkas_tool:
        throttle.end(client)
        return
    if moved and end_throttle_of(client, moved):
        return  # no note, because brokers may still show the removed settings
    # A user who may not read the settings gets no note.
    with suppress(KafkaError):
        if left := throttles(client):
            say(
                f"The replication throttle of {owners_of(left)} stays, because it is not known to be a move's. "
                "`millstream configs describe` shows its settings, and `configs alter --delete` removes them."
            )


def wait_for_moves(client: Client) -> None:
    """Show the progress until no partition is moving."""
    moving = running_moves(client)
    targets = [(node, *key) for key, adding in moving.items() for node in adding]
    sizes = replica_sizes(client) if moving else {}
    full = full_sizes(sizes)
    total = sum(full.get((topic, partition), 0) for _, topic, partition in targets)
    known_missing: set[int] = set()
    try:
        with progress_bar("Copying", total=total) as advance:
            copied = 0
            while moving:
                missing = {node for adding in moving.values() for node in adding} - set(client.brokers())
                for node in sorted(missing - known_missing):
                    say(f"Node {node} is not available. Its partitions move when it is back.")
                known_missing = missing
                now = sum(sizes.get(target, 0) for target in targets)
                advance(max(0, now - copied))
                copied = max(copied, now)
                time.sleep(POLL_S)
                moving, sizes = running_moves(client), replica_sizes(client)
    except KeyboardInterrupt:
        say("The partitions keep moving. `millstream partitions progress` waits for them, and `cancel` stops them.")
        raise
