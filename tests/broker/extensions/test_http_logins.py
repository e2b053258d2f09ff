"""Logins over HTTP: each check of a password takes long, so it runs on a thread."""

from __future__ import annotations

import asyncio
import base64
import threading
from concurrent.futures import ThreadPoolExecutor

from support.processes.data_node import DataNode
from support.processes.metadata_node import MetadataNode

from millstream.broker.extensions.http_logins import HttpLogins
from millstream.broker.metadata import scram_record
from millstream.broker.network.http import HttpRequest
from millstream.broker.security import ITERATIONS_MIN, SALT_BYTES, SCRAM_MECHANISMS, credential_of, salt_password

MECHANISM = "SCRAM-SHA-256"


def request_of(user: str, password: str) -> HttpRequest:
    login = base64.b64encode(f"{user}:{password}".encode()).decode()
    return HttpRequest("GET", "/", {}, b"", {"authorization": f"Basic {login}"})


def test_wrong_passwords_do_not_delay_those_who_have_logged_in() -> None:
    salt = bytes(SALT_BYTES)
    credential = credential_of(MECHANISM, salt_password(MECHANISM, "right", salt, ITERATIONS_MIN), salt, ITERATIONS_MIN)

    with MetadataNode() as node, ThreadPoolExecutor(1) as workers:
        node.propose(scram_record("admin", SCRAM_MECHANISMS[MECHANISM], credential))
        node.loop.set_default_executor(workers)
        logins = HttpLogins(DataNode(node).services, "console", is_needed=True)

        async def scenario() -> None:
            await logins.session(request_of("admin", "right"))
            may_check = threading.Event()
            workers.submit(may_check.wait)
            try:
                guesses = [asyncio.ensure_future(logins.session(request_of("admin", "wrong"))) for _ in range(10)]
                await asyncio.sleep(0)  # each of them waits for its check
                session = await logins.session(request_of("admin", "right"))
                assert session.principal == "User:admin"
                assert not any(guess.done() for guess in guesses)
                for guess in guesses:
                    guess.cancel()
                await asyncio.wait(guesses)
            finally:
                may_check.set()

        node.run(scenario())
