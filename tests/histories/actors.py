"""Applications that workloads are made of. They replace their clients often, because first batches are special."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Iterable
from random import Random
from typing import Any

from histories.clients import ClientError, ClientProgram
from histories.run import Run
from histories.session import Draft, Session, opened, position

CODECS = (None, None, "gzip", "snappy", "lz4", "zstd")
# With a pause longer than the clients' linger time, a producer has several batches in flight.
PAUSES_MS = (0, 15, 50)
SIZES = (0, 0, 0, 100, 100, 3000)
# The clients' defaults are 40 and 60 s. The end of a run waits for abandoned transactions.
TRANSACTION_TIMEOUT_MS = 10_000
ABORTED_SHARE = 0.3
KEYS = 12

Drafts = Callable[[Random], list[Draft]]


async def together(coroutines: Iterable[Coroutine[Any, Any, None]]) -> None:
    async with asyncio.TaskGroup() as group:
        for each in coroutines:
            group.create_task(each)


def fork(random: Random) -> Random:
    """Random numbers for one task, which do not depend on how tasks interleave."""
    return Random(random.getrandbits(64))


def records_for(run: Run, *topics: str) -> Drafts:
    """Records for the partitions that exist now. A third of those for compacted topics are tombstones.

    Keys go out of use, so that later records do not hide what happened to them."""
    partitions = run.partitions(*topics)

    def drafts(random: Random) -> list[Draft]:
        chosen = random.choices(partitions, k=random.randint(1, 2))
        made = []
        for partition in random.choices(chosen, k=random.randint(1, 8)):
            is_tombstone = run.topics[partition[0]].is_compacted and random.random() < 1 / 3
            key = f"key-{int(run.now()) + random.randrange(KEYS)}"
            made.append(Draft(partition, key, None if is_tombstone else random.choice(SIZES)))
        return made

    return drafts


async def write(run: Run, random: Random, client: ClientProgram, topics: list[str], *, idempotent: bool = True) -> None:
    """Producers without transactions. `topics` may grow."""
    while run.is_active:
        drafts = records_for(run, *topics)
        async with opened(run, client, idempotent=idempotent, codec=random.choice(CODECS)) as session:
            for _ in range(random.randint(1, 12)):
                if run.is_active:
                    await session.send(drafts(random), pause_ms=random.choice(PAUSES_MS))
                    await run.pause(random)
        await run.pause(random)


def transactional(run: Run, client: ClientProgram, id: str, **settings: Any):
    timeout_ms = TRANSACTION_TIMEOUT_MS
    return opened(run, client, idempotent=True, transactional_id=id, transaction_timeout_ms=timeout_ms, **settings)


async def transact(run: Run, random: Random, client: ClientProgram, topics: list[str]) -> None:
    """Producers that commit and abort. Some leave their last transaction to a successor, or to its timeout."""
    id = f"{client.name}-{random.getrandbits(32)}"
    while run.is_active:
        drafts = records_for(run, *topics)
        async with transactional(run, client, id, codec=random.choice(CODECS)) as session:
            for _ in range(random.randint(1, 20)):
                if run.is_active:
                    await _fill_transaction(session, random, drafts)
                    await session.end(commit=random.random() > ABORTED_SHARE)
                    await run.pause(random)
            ending = random.choices(["close", "crash", "vanish", "zombie"], [4, 2, 1, 2])[0]
            if ending != "close" and run.is_active:
                await _fill_transaction(session, random, drafts)
            if ending == "vanish":
                id = f"{client.name}-{random.getrandbits(32)}"
            elif ending == "zombie" and run.is_active:
                await _race_successor(run, random, client, session, drafts)
        await run.pause(random)


async def _fill_transaction(session: Session, random: Random, drafts: Drafts) -> None:
    await session.begin()
    for _ in range(random.randint(1, 2)):
        await session.send(drafts(random), pause_ms=random.choice(PAUSES_MS))


async def _race_successor(run: Run, random: Random, client: ClientProgram, zombie: Session, drafts: Drafts) -> None:
    """A replaced producer tries to commit while its successor has a transaction."""
    async with transactional(run, client, zombie.settings["transactional_id"]) as successor:
        await _fill_transaction(successor, random, drafts)
        with contextlib.suppress(ClientError):
            await zombie.end(commit=True)
        await successor.end(commit=random.random() > ABORTED_SHARE)


async def read(run: Run, random: Random, topics: list[str]) -> None:
    """Consumers of any client, which read their partitions from the beginning, and then follow them."""
    while run.is_active:
        assign = [position(partition) for partition in run.partitions(*topics)]
        settings = {"assign": assign, "read_committed": random.random() < 0.75, "fetch_bytes": run.fetch_bytes}
        async with opened(run, random.choice(run.clients), **settings) as session:
            for _ in range(random.randint(10, 60)):
                if run.is_active:
                    await session.poll()
                    await run.pause(random)
