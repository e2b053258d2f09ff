"""Sends many damaged logins to a node, in memory or over sockets, and checks that it is unharmed.

Both functions raise AssertionError if the node logs an error, keeps memory for closed connections, or refuses a valid
login afterwards.
"""

from __future__ import annotations

import asyncio
import logging
import random
import ssl
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from confluent_kafka.admin import AdminClient

from millstream.broker.config import BrokerConfig
from millstream.broker.node.node import Node
from support.network.damaged_logins import conversation, damaged
from support.network.login_in_memory import InMemoryLogins
from support.processes.secure_broker import ALICE, SecureBroker, password_for

# Conversations that run at the same time.
IN_MEMORY_AT_ONCE, SOCKETS_AT_ONCE = 100, 8
# Of the connections to the encrypted listener, the share whose handshake is damaged.
DAMAGED_HANDSHAKES_SHARE = 0.2
LOGIN_TIMEOUT_S = 60
CLOSING_TIMEOUT_S = 60


@dataclass(slots=True)
class Soaked:
    """`grown_bytes`: memory of the node, compared with the most that it had in the first tenth of the run."""

    conversations: int = 0
    frames: int = 0
    grown_bytes: int = 0
    # In memory only: the CPU time of the slowest frame, and its beginning.
    slowest_ms: float = 0.0
    slowest_frame: bytes = b""


OnProgress = Callable[[Soaked], None]


def soak_in_memory(directory: Path, frames: int, seed: int, on_progress: OnProgress = lambda soaked: None) -> Soaked:
    """Send at least `frames` frames to a node in this process."""
    return asyncio.run(_soak_in_memory(directory, frames, random.Random(seed), on_progress))


async def _soak_in_memory(directory: Path, frames: int, rng: random.Random, on_progress: OnProgress) -> Soaked:
    errors = _ErrorLog()
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.messages.append(str(context)))
    broker = SecureBroker(directory)
    broker.add_users()
    node = Node(BrokerConfig.from_properties({**broker.settings, "log.dirs": str(broker.data_directory)}))
    await node.start()
    listener = next(each for each in node._listeners.for_clients if each.name == "SASL_PLAINTEXT")
    logins, soaked, first_bytes = InMemoryLogins(listener), Soaked(), 0
    await logins.converse([conversation(rng) for _ in range(IN_MEMORY_AT_ONCE)])
    logins.slowest_s = 0.0  # the first request of each version compiles its codec
    while logins.frames < frames:
        await logins.converse([conversation(rng) for _ in range(IN_MEMORY_AT_ONCE)])
        soaked.conversations += IN_MEMORY_AT_ONCE
        soaked.frames = logins.frames
        soaked.slowest_ms, soaked.slowest_frame = logins.slowest_s * 1000, logins.slowest_frame[:100]
        now_bytes = resident_bytes("self")
        first_bytes = first_bytes if logins.frames * 10 > frames else max(first_bytes, now_bytes)
        soaked.grown_bytes = now_bytes - first_bytes
        on_progress(soaked)
    async with asyncio.timeout(CLOSING_TIMEOUT_S):
        while listener.connections:  # noqa: ASYNC110 - until the last failures are answered
            await asyncio.sleep(0.01)
    assert listener._logins is not None
    assert not listener._logins.unfinished_bytes, "memory is still counted for closed connections"
    assert not node._dispatcher.budget.held_bytes, "memory is still counted for closed connections"
    await asyncio.to_thread(check_logins, broker)
    await node.stop()
    errors.check()
    return soaked


class _ErrorLog(logging.Handler):
    def __init__(self) -> None:
        super().__init__(logging.ERROR)
        self.messages: list[str] = []
        logging.getLogger().addHandler(self)

    def emit(self, record: logging.LogRecord) -> None:
        self.messages.append(logging.Formatter().format(record))

    def check(self) -> None:
        logging.getLogger().removeHandler(self)
        assert not self.messages, "\n".join(self.messages[:5])


def soak_sockets(directory: Path, connections: int, seed: int, on_progress: OnProgress = lambda soaked: None) -> Soaked:
    """Send damaged logins to a node in its own process, half of them encrypted. `frames` counts what was sent."""
    broker = SecureBroker(directory)
    with broker:
        soaked = asyncio.run(_soak_sockets(broker, connections, random.Random(seed), on_progress))
        check_logins(broker)
        assert broker.is_running, broker.log_text()[-4000:]
        assert broker.stop() == 0
    problems = [line for line in broker.log_text().splitlines() if "ERROR" in line or "Traceback" in line]
    assert not problems, problems[:5]
    return soaked


async def _soak_sockets(broker: SecureBroker, connections: int, rng: random.Random, on_progress: OnProgress) -> Soaked:
    assert broker.process is not None
    context = ssl.create_default_context(cafile=broker.authority)
    hello = _client_hello(context)
    soaked, first_bytes = Soaked(), 0

    async def converse() -> None:
        is_encrypted = rng.random() < 0.5
        host, port = broker.addresses["SASL_SSL" if is_encrypted else "SASL_PLAINTEXT"].split(":")
        frames = list(conversation(rng))
        if is_encrypted and rng.random() < DAMAGED_HANDSHAKES_SHARE:
            is_encrypted, frames = False, [damaged(hello, rng)]
        with suppress(OSError):  # the node may close the connection before it has received everything
            reader, writer = await asyncio.open_connection(host, int(port), ssl=context if is_encrypted else None)
            soaked.frames += len(frames)
            writer.write(b"".join(frames))
            if not is_encrypted:
                writer.write_eof()
                await reader.read()
            writer.close()
            await writer.wait_closed()

    while soaked.conversations < connections:
        await asyncio.gather(*(converse() for _ in range(SOCKETS_AT_ONCE)))
        soaked.conversations += SOCKETS_AT_ONCE
        now_bytes = resident_bytes(broker.process.pid)
        first_bytes = first_bytes if soaked.conversations * 10 > connections else max(first_bytes, now_bytes)
        soaked.grown_bytes = now_bytes - first_bytes
        on_progress(soaked)
    return soaked


def _client_hello(context: ssl.SSLContext) -> bytes:
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        context.wrap_bio(incoming, outgoing, server_hostname="127.0.0.1").do_handshake()
    return outgoing.read()


def check_logins(broker: SecureBroker) -> None:
    """Valid clients can log in with and without encryption."""
    for protocol, mechanism in (("SASL_PLAINTEXT", "SCRAM-SHA-256"), ("SASL_SSL", "PLAIN")):
        settings = {
            "bootstrap.servers": broker.addresses[protocol],
            "security.protocol": protocol,
            "ssl.ca.location": str(broker.authority),
            "sasl.mechanism": mechanism,
            "sasl.username": ALICE,
            "sasl.password": password_for(mechanism),
        }
        assert AdminClient(settings).list_topics(timeout=LOGIN_TIMEOUT_S).brokers


def resident_bytes(process: int | str) -> int:
    """0 if the system does not tell."""
    try:
        return int(Path(f"/proc/{process}/statm").read_text().split()[1]) * 4096
    except OSError:
        return 0
