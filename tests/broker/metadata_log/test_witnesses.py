"""When the process of another node counts as ended."""

from __future__ import annotations

import pytest

from millstream.broker.metadata_log import LeadershipWatch
from millstream.broker.metadata_log.witnesses import ABANDONED_S, Witnesses
from millstream.broker.network.request import Session

NODE, OTHER = 2, 3


class Seen:
    def __init__(self):
        self.now_s, self.watch = 0.0, LeadershipWatch()
        self.witnesses = Witnesses(self.watch, lambda: self.now_s)

    def connect(self, port=4000, *, source_port=None):
        """The node connects. Returns a function that ends the connection."""
        session = Session("CONTROLLER", "host", client_port=port)
        self.witnesses.heard_from(NODE, session, port if source_port is None else source_port)
        return lambda: [callback() for callback in session.on_disconnect.values()]

    def refuse(self):
        self.witnesses.refused(NODE)


@pytest.fixture
def seen():
    return Seen()


@pytest.mark.parametrize("source_port", [4000, 0], ids=["direct", "unknown port"])
@pytest.mark.parametrize("order", [1, -1])
def test_node_is_lost_only_when_it_refuses_and_its_connections_have_ended(seen, order, source_port):
    first, second = [seen.connect(source_port=source_port), seen.refuse][::order]

    first()
    assert not seen.watch.lost
    second()
    assert seen.watch.lost == {NODE}


def test_node_is_not_lost_while_one_of_its_connections_is_open(seen):
    seen.connect(4000)
    seen.connect(4001)()
    seen.refuse()

    assert not seen.watch.lost


def test_connection_of_a_host_without_power_ends_by_its_silence(seen):
    seen.connect()
    seen.now_s += ABANDONED_S
    seen.refuse()

    assert seen.watch.lost == {NODE}


def test_refusal_counts_no_more_when_the_node_has_connected_or_answered_since(seen):
    seen.refuse()
    seen.connect()()
    assert not seen.watch.lost

    end = seen.connect()
    seen.refuse()
    seen.witnesses.forget_refusal(NODE)
    end()
    assert not seen.watch.lost


@pytest.mark.parametrize(("source_port", "seen_port"), [(1234, 5000), (4000, 1234)], ids=["from it", "to it"])
def test_node_is_not_lost_behind_a_proxy(seen, source_port, seen_port):
    seen.witnesses.answered(NODE, 5000, seen_port)
    seen.connect(source_port=source_port)()
    seen.refuse()

    assert not seen.watch.lost


def test_node_that_was_never_reached_is_lost_unless_another_is_behind_a_proxy(seen):
    seen.refuse()
    assert seen.watch.lost == {NODE}

    seen.witnesses.answered(OTHER, 5000, 1234)
    assert not seen.watch.lost
