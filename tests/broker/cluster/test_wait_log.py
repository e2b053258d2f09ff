"""Log lines of a node that waits for a controller: present, but not too many."""

from __future__ import annotations

import asyncio
import logging

import pytest
from simulation import SimulatedFilesystem
from support.processes.ports import free_ports

from millstream.broker.cluster import MissingVote, QuorumJoiner
from millstream.broker.cluster.wait_log import LONGEST_PAUSE_S, WaitLog
from millstream.broker.metadata_log import OwnNode
from millstream.broker.network import PeerConnector
from millstream.raft import Configuration

LOGGER = logging.getLogger(__name__)
HOUR_S = 3600
DIRECTORY_ID = bytes(range(16))
ROUNDS = 5


@pytest.fixture(autouse=True)
def _lines_of_every_level(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)


def test_wait_is_logged_at_its_start_and_then_with_growing_pauses(caplog: pytest.LogCaptureFixture) -> None:
    wait = WaitLog(LOGGER, "a controller")

    logged_at_s = []
    for half_second in range(2 * 200):
        before = len(caplog.messages)
        wait.still_waiting(half_second / 2, "nobody answers")
        if len(caplog.messages) > before:
            logged_at_s.append(half_second / 2)

    assert logged_at_s == [0, 1, 3, 7, 15, 31, 63, 123, 183]
    assert caplog.messages[:2] == [
        "waiting for a controller: nobody answers",
        "waiting for a controller, for 1 s now: nobody answers",
    ]


def test_wait_is_still_logged_when_it_takes_an_hour(caplog: pytest.LogCaptureFixture) -> None:
    wait = WaitLog(LOGGER, "a controller")
    for second in range(HOUR_S):
        wait.still_waiting(second, "nobody answers")
    assert len(caplog.messages) >= HOUR_S / LONGEST_PAUSE_S


def test_end_of_a_wait_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    wait = WaitLog(LOGGER, "a controller")
    wait.finished(0)
    assert not caplog.messages

    wait.still_waiting(10, "nobody answers")
    wait.finished(17)
    wait.finished(18)
    wait.still_waiting(19, "it is gone")

    assert caplog.messages[1:] == ["a controller is available, after 7.0 s", "waiting for a controller: it is gone"]


class NoLeaderYet:
    """The quorum as a joining node sees it: without a leader until it has asked all controllers ROUNDS times."""

    leader_id: int | None = None
    configuration = Configuration({}, {})
    began_empty = True

    def __init__(self) -> None:
        self.rounds = 0
        self.has_settled = asyncio.Event()

    def awaited_voters(self):
        return []

    async def members_changed(self) -> None:
        self.has_settled.set()
        await asyncio.Event().wait()

    async def leader_changed(self) -> None:
        self.rounds += 1
        if self.rounds == ROUNDS:
            self.leader_id = 1


def test_all_unreachable_controllers_are_named_in_one_log_line(caplog: pytest.LogCaptureFixture) -> None:
    """One line for each attempt would fill the log during a long outage."""
    nobody = [("127.0.0.1", port) for port in free_ports(2)]

    def unexpected(*arguments):
        pytest.fail("no controller has answered")

    async def look_for_one() -> None:
        quorum = NoLeaderYet()
        own = OwnNode(
            node_id=5,
            incarnation_id=bytes(16),
            loop=asyncio.get_running_loop(),
            fetches=True,
            cluster_id=lambda: "",
            address=lambda: ("127.0.0.1", 9092),
            wall_ms=unexpected,
            on_clock=unexpected,
        )
        joiner = QuorumJoiner(
            own,
            directory_id=DIRECTORY_ID,
            addresses=lambda: nobody,
            address_of=lambda node_id: None,
            is_configured_voter=False,
            missing_vote=MissingVote(SimulatedFilesystem(), "data"),
            quorum=quorum,
            connector=PeerConnector(asyncio.get_running_loop()),
            on_no_messages=unexpected,
            fetch_from=unexpected,
        )
        joiner.start()
        await quorum.has_settled.wait()
        await joiner.stop()

    asyncio.run(look_for_one())

    first, *others = caplog.messages
    assert first.startswith("waiting for a controller: ")
    assert all(f"{host}:{port}: " in first for host, port in nobody)
    assert len(others) <= ROUNDS, "more than one line for each round"
    assert others[-1].startswith("a controller is available, after ")
