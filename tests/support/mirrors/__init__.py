"""Helpers for mirrors: create them, wait for them, and compare both sides byte by byte."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.client.consumer import fetch
from millstream.broker.client.mirrors import MirrorStatus, Outcome, PartitionStatus, describe_mirrors, send_command
from millstream.broker.client.offsets import list_offsets
from millstream.broker.wire.mirror_commands import AlterMirror, ChangeTopics, CreateMirror
from millstream.protocol.messages.list_offsets import LATEST
from millstream.protocol.records import LOG_OVERHEAD, read_batch_header
from support.waiting import pause_after, wait_until

NAME = "main"
DEADLINE_S = 60.0
# Tests do not wait for a minute until the mirror looks for new topics.
QUICK = {
    "fetch.wait.max.ms": "100",
    "fetch.backoff.ms": "50",
    "mirror.failed.retry.max.backoff.ms": "500",
    "mirror.metadata.refresh.interval.ms": "300",
}


@contextmanager
def connected(bootstrap: str) -> Iterator[Client]:
    client = Client(Bootstrap(parse_addresses(bootstrap), DEADLINE_S))
    try:
        yield client
    finally:
        client.close()


class Mirrored:
    """The mirror `main` from `source` to `target`, both as HOST:PORT."""

    def __init__(self, source: str, target: str) -> None:
        self.source, self.target = source, target

    def create(self, topics: str = ".*", *, existing: bool = False, **settings: str) -> Outcome:
        """`settings` have underscores for dots."""
        texts = {"bootstrap.servers": self.source, "topics.include": topics, **QUICK}
        texts |= {name.replace("_", "."): value for name, value in settings.items()}
        return self.send(CreateMirror(NAME, texts, existing))

    def copy(self, topic: str, **settings: str) -> list[PartitionStatus]:
        """Create the mirror for one topic, and return when the copy ends where the source ends now."""
        self.create(topic, **settings)
        return self.wait_until_copied(topic)

    def send(self, command: CreateMirror | AlterMirror | ChangeTopics) -> Outcome:
        with connected(self.target) as client:
            return send_command(client, command, Outcome)

    def change(self, action: str, topics: str = ".*") -> Outcome:
        return self.send(ChangeTopics(NAME, action, topics))

    def pause(self, topic: str) -> None:
        """Return when nothing is copied any more."""
        self.change("pause")
        self.wait_for_partitions(topic, "PAUSED")

    def status(self) -> MirrorStatus:
        with connected(self.target) as client:
            [found] = describe_mirrors(client, NAME)
            return found

    def partitions(self, topic: str) -> list[PartitionStatus]:
        return next((each.partitions for each in self.status().topics if each.name == topic), [])

    def wait(self, condition: Callable[[MirrorStatus], bool], what: str) -> MirrorStatus:
        began_s = time.monotonic()
        while not condition(status := self.status()):
            assert time.monotonic() < began_s + DEADLINE_S, f"{what}: {status}"
            pause_after(began_s)
        return status

    def wait_until_copied(self, topic: str, *, prefix: str = "") -> list[PartitionStatus]:
        """Return when the copy ends where the source ends now."""
        partitions = self.wait_for_partitions(prefix + topic)
        ends = end_offsets(self.source, topic)
        topic = prefix + topic
        assert len(ends) == len(partitions)
        self.wait(
            lambda status: [each.end_offset for each in _partitions_of(status, topic)] == ends,
            f"{topic} ends at {ends}",
        )
        return self.partitions(topic)

    def wait_until_readable(self, topic: str) -> None:
        """As `wait_until_copied`, for a target with several replicas: consumers get only what the followers have."""
        self.wait_until_copied(topic)
        ends = end_offsets(self.source, topic)
        wait_until(lambda: end_offsets(self.target, topic) == ends, f"the high watermarks of {topic} are {ends}")

    def wait_for_partitions(self, topic: str, state: str = "MIRRORING") -> list[PartitionStatus]:
        """Return when all partitions of the copy have this state."""
        status = self.wait(
            lambda found: {p.state for p in _partitions_of(found, topic)} == {state}, f"{topic}: {state}"
        )
        return _partitions_of(status, topic)

    def wait_for_events(self, topic: str) -> list[tuple[str, int, int]]:
        """Those of partition 0, when there are some. A copy can report them after it has the records."""
        status = self.wait(lambda found: bool(_partitions_of(found, topic)[0].events), f"{topic}: events")
        return [(event.kind, event.offset, event.end_offset) for event in _partitions_of(status, topic)[0].events]

    def stop(self, action: str, topic: str) -> None:
        """Promote or fail over, and return when the copy is an ordinary topic."""
        began_s = time.monotonic()
        while refusals := self.change(action, topic).refusals:
            assert time.monotonic() < began_s + DEADLINE_S, refusals
            pause_after(began_s)  # the command is refused if a node does not answer in time
        self.wait_for_partitions(topic, "STOPPED")


def _partitions_of(status: MirrorStatus, topic: str) -> list[PartitionStatus]:
    return next((each.partitions for each in status.topics if each.name == topic), [])


def end_offsets(bootstrap: str, topic: str) -> list[int]:
    with connected(bootstrap) as client:
        found = list_offsets(client, [(topic, index) for index in client.partitions(topic)], LATEST)
        return [found[key].offset for key in sorted(found)]


def stored_batches(bootstrap: str, topic: str, partition: int = 0, *, offset: int = 0) -> bytes:
    """All committed batches from `offset` on, exactly as the leader stores them."""
    stored, key = b"", (topic, partition)
    end_offset = end_offsets(bootstrap, topic)[partition]
    with connected(bootstrap) as client:
        while offset < end_offset:
            [(_, data)] = fetch(client.leader(topic, partition), {key: offset})
            assert not data.error_code, data
            complete, offset = _complete(bytes(data.records or b""))
            stored += complete
    return stored


def _complete(data: bytes) -> tuple[bytes, int]:
    """The complete batches, and the offset after them."""
    position, offset = 0, -1
    while position + LOG_OVERHEAD < len(data):
        end = position + LOG_OVERHEAD + int.from_bytes(data[position + 8 : position + LOG_OVERHEAD])
        if end > len(data):
            break
        offset = read_batch_header(data, position).next_offset
        position = end
    return data[:position], offset
