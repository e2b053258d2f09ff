"""Which senders a broker takes for its controllers."""

from __future__ import annotations

import pytest

from millstream.broker.cluster import ControllerSenders
from millstream.broker.request import ANONYMOUS, Session


@pytest.mark.parametrize(
    ("host", "principal", "is_controller"),
    [
        ("192.0.2.1", ANONYMOUS, True),
        ("192.0.2.1", "User:alice", False),
        ("192.0.2.2", ANONYMOUS, False),
        ("127.0.0.1", ANONYMOUS, False),
        ("", ANONYMOUS, False),
    ],
)
def test_controller_has_a_reached_address_and_the_principal_of_this_node(
    host: str, principal: str, is_controller: bool
) -> None:
    senders = ControllerSenders(
        controllers=lambda: [("controller", 9093), ("never-reached", 9093)],
        reached={"controller": "192.0.2.1", "other-broker": "192.0.2.2"},
        own_principals=lambda: {ANONYMOUS},
    )
    assert senders.include(Session("METADATA", host, principal=principal)) is is_controller
