"""The machine of a broker in Kafka's messages.

It is a tagged field of BrokerRegistration, and of the brokers in DescribeCluster. Kafka numbers its tags from 0, so
those of this project start at 10000. The value is UTF-8.
"""

from __future__ import annotations

from collections.abc import Iterable

from millstream.protocol.messages.cluster import MACHINE_TAG

TaggedField = tuple[int, bytes]


def with_machine(fields: Iterable[TaggedField] | None, machine: str | None) -> list[TaggedField] | None:
    """The tagged fields of a message with `machine` added, if the broker has one."""
    return [*(fields or ()), *([(MACHINE_TAG, machine.encode())] if machine else ())] or None


def machine_in(fields: Iterable[TaggedField] | None) -> str | None:
    """Returns the machine in the tagged fields of a message. None if the broker has a machine of its own."""
    return dict(fields or ()).get(MACHINE_TAG, b"").decode(errors="replace") or None
