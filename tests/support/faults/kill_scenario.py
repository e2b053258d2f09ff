"""Kills a broker again and again under load from three client libraries."""

from __future__ import annotations

import math
import random
import time
import uuid
from collections.abc import Callable
from dataclasses import dataclass

from support.faults.accounted_load import Account, AiokafkaLoad, ConfluentLoad, KafkaPythonLoad, Load
from support.faults.accounting import check
from support.faults.offset_commits import OffsetCommits
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import create_topic
from support.waiting import wait_until

PARTITIONS = 4
# How long each producer may take to get an acknowledgement after a restart. Only a failing test reaches this.
PROGRESS_TIMEOUT_S = 60.0
# The broker is killed after a random number of acknowledgements. This is the upper limit.
ACKNOWLEDGEMENTS_BEFORE_KILL_MAX = 400

# Settings that make segments roll, indexes grow and the journal be trimmed often.
BUSY_DISK = {
    "journal.profile": "low",
    "log.segment.bytes": "1048576",
    "log.index.interval.bytes": "0",
    "log.flush.offset.checkpoint.interval.ms": "300",
}

LOADS: list[tuple[str, type[Load], str, bool]] = [
    ("confluent-idempotent", ConfluentLoad, "all", True),
    ("confluent-one", ConfluentLoad, "1", False),
    ("kafka-python-idempotent", KafkaPythonLoad, "all", True),
    ("kafka-python-one", KafkaPythonLoad, "1", False),
    ("aiokafka-idempotent", AiokafkaLoad, "all", True),
    ("aiokafka-all", AiokafkaLoad, "all", False),
]


@dataclass(slots=True)
class Outcome:
    kills: int
    acknowledged: int
    commits: int


def kill_in_a_loop(
    broker: BrokerProcess,
    *,
    kills: int,
    rng: random.Random,
    padding_bytes: int = 60,
    end: Callable[[BrokerProcess], object] = BrokerProcess.kill,
) -> Outcome:
    """Kill and restart the broker `kills` times under load, then check all records. The broker is left running."""
    topic = f"killed.{uuid.uuid4().hex[:8]}"
    create_topic(broker.bootstrap, topic, PARTITIONS)
    loads = [_load(broker, spec, topic, padding_bytes) for spec in LOADS]
    commits = OffsetCommits(broker.bootstrap, f"group-{topic}", topic)
    clients: list[Load | OffsetCommits] = [*loads, commits]
    for running in clients:
        running.start()
    accounts = [load.account for load in loads]
    try:
        for _ in range(kills):
            _await_all(clients, accounts, commits, rng)
            end(broker)
            broker.start()
        _await_all(clients, accounts, commits, rng)
    finally:
        for running in clients:
            running.finish()
    assert not [failure for account in accounts for failure in account.failures]
    assert not commits.faults
    return Outcome(kills, check(broker.bootstrap, topic, PARTITIONS, accounts), commits.acknowledged)


def _load(broker: BrokerProcess, spec: tuple[str, type[Load], str, bool], topic: str, padding_bytes: int) -> Load:
    name, kind, acks, idempotent = spec
    account = Account(name, idempotent=idempotent)
    load: Load = kind(broker.bootstrap, account, topic, PARTITIONS, b"x" * padding_bytes, acks)  # type: ignore[call-arg, arg-type]
    return load


def _await_all(
    clients: list[Load | OffsetCommits], accounts: list[Account], commits: OffsetCommits, rng: random.Random
) -> None:
    """Wait until each client got an acknowledgement. Then all go on at full speed, until a random producer got a
    random number of further ones."""
    for client in clients:
        client.pace.hurry(1)  # some find a restarted broker much later than others
    attempted, before = commits.attempted, [len(account.acknowledged) for account in accounts]
    wait_until(lambda: commits.acknowledged > attempted, "an offset is committed")
    deadline = time.monotonic() + PROGRESS_TIMEOUT_S
    for account, count in zip(accounts, before, strict=True):
        _await(account, count + 1, deadline)
    for client in clients:
        client.pace.hurry(math.inf)
    chosen = rng.choice(accounts)
    _await(chosen, len(chosen.acknowledged) + rng.randrange(ACKNOWLEDGEMENTS_BEFORE_KILL_MAX), deadline)


def _await(account: Account, count: int, deadline: float) -> None:
    came = account.wait_for(
        lambda: len(account.acknowledged) >= count or bool(account.failures), deadline - time.monotonic()
    )
    assert not account.failures, account.failures[:5]
    assert came, f"{account.name} got nothing acknowledged within {PROGRESS_TIMEOUT_S} s"
