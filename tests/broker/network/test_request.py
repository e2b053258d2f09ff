"""Deferred responses."""

from __future__ import annotations

import gc
import weakref

from millstream.broker.network.request import Deferred


class Receiver:
    """Refers to the Deferred that it waits for, as the pending response of a connection does."""

    def __init__(self, deferred: Deferred) -> None:
        self.deferred = deferred
        self.received: list[object] = []
        deferred.deliver_to(self.receive)

    def receive(self, response: object) -> None:
        self.received.append(response)


def test_resolved_deferred_leaves_no_reference_cycle() -> None:
    """The garbage collector would block the event loop to free thousands of them."""
    gc.disable()
    try:
        receiver = Receiver(Deferred())
        receiver.deferred.resolve("a response")
        assert receiver.received == ["a response"]
        reference = weakref.ref(receiver)
        del receiver
        assert reference() is None
    finally:
        gc.enable()
