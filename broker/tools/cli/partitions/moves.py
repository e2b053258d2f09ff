"""How commands wait for moves, and end their throttle."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress

from millstream.broker.client.client import Client
from millstream.broker.operations.move_throttles import MoveThrottle, end_throttle_of, owners_of, throttles
from millstream.broker.operations.plan import Report
from millstream.broker.tools.cli.kafka_tools.invocation import current_tool
from millstream.broker.tools.cli.output import progress_bar, say, warn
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


@contextmanager
def showing_progress(total_bytes: int) -> Iterator[Report]:
    """For the time in which a command waits for moves."""
    try:
        with progress_bar("Copying", total=total_bytes) as advance:
            yield Report(say, warn, advance)
    except KeyboardInterrupt:
        say("The partitions keep moving. `millstream partitions progress` waits for them, and `cancel` stops them.")
        raise
