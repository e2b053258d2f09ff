"""Load for cluster tests: three idempotent producers with acks=all, and a group that commits offsets.

After the test, all acknowledged records are checked.
"""

from __future__ import annotations

import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, ClassVar

from confluent_kafka.admin import AdminClient, NewTopic

from support.faults.accounted_load import Account, AiokafkaLoad, ConfluentLoad, KafkaPythonLoad, Load
from support.faults.accounting import check
from support.faults.offset_commits import OffsetCommits
from support.processes.confluent import DEADLINE_S

PARTITIONS = 6
REPLICAS = 3
# How long each client may take to get an acknowledgement. Only a failing test reaches this.
PROGRESS_TIMEOUT_S = 60.0
# The request timeout of clients. After it, they try other nodes instead of a paused or isolated one.
REQUEST_TIMEOUT_MS = 3000
# What the clients send at full speed after `progress`, so that a fault which follows it meets many requests.
HURRIED_RECORDS, HURRIED_COMMITS = 300, 30


class ShortTimeoutConfluentLoad(ConfluentLoad):
    settings: ClassVar[dict[str, Any]] = {
        "socket.timeout.ms": REQUEST_TIMEOUT_MS,
        "request.timeout.ms": REQUEST_TIMEOUT_MS - 500,
    }


class ShortTimeoutKafkaPythonLoad(KafkaPythonLoad):
    settings: ClassVar[dict[str, Any]] = {"request_timeout_ms": REQUEST_TIMEOUT_MS}


# aiokafka has no separate request timeout: it waits until the node responds again.
WITHOUT_REQUEST_TIMEOUT = "aiokafka"
LOADS: list[tuple[str, type[Load]]] = [
    ("confluent", ShortTimeoutConfluentLoad),
    ("kafka-python", ShortTimeoutKafkaPythonLoad),
    (WITHOUT_REQUEST_TIMEOUT, AiokafkaLoad),
]


@dataclass(slots=True)
class ClusterLoad:
    """The running clients. `progress` waits until each of them gets new acknowledgements."""

    bootstrap: str
    topic: str
    loads: list[Load]
    commits: OffsetCommits
    is_paced: bool

    @property
    def accounts(self) -> list[Account]:
        return [load.account for load in self.loads]

    def progress(self, records: int = 50, *, while_a_node_is_unresponsive: bool = False) -> None:
        accounts = [
            account
            for account in self.accounts
            if not (while_a_node_is_unresponsive and account.name == WITHOUT_REQUEST_TIMEOUT)
        ]
        before = [len(account.acknowledged) for account in accounts]
        commits_before = self.commits.acknowledged
        deadline = time.monotonic() + PROGRESS_TIMEOUT_S
        self._hurry(records, commits=1)
        for account, count in zip(accounts, before, strict=True):
            self._await(account, count + records, deadline)
        while self.commits.acknowledged <= commits_before:
            assert time.monotonic() < deadline, f"no offset was committed within {PROGRESS_TIMEOUT_S} s"
            self._await(self.accounts[0], len(self.accounts[0].acknowledged) + 1, deadline + PROGRESS_TIMEOUT_S)
        self._hurry(HURRIED_RECORDS, HURRIED_COMMITS)
        self._await(accounts[0], len(accounts[0].acknowledged) + 1, deadline)

    def _hurry(self, records: int, commits: int) -> None:
        if self.is_paced:
            for load in self.loads:
                load.pace.hurry(records)
            self.commits.pace.hurry(commits)

    @staticmethod
    def _await(account: Account, count: int, deadline: float) -> None:
        came = account.wait_for(
            lambda: len(account.acknowledged) >= count or bool(account.failures), deadline - time.monotonic()
        )
        assert not account.failures, account.failures[:5]
        assert came, f"{account.name} got nothing acknowledged within {PROGRESS_TIMEOUT_S} s"


@contextmanager
def loaded(bootstrap: str, *, min_insync_replicas: int | None = 2, is_paced: bool = True) -> Iterator[ClusterLoad]:
    """Run the load during the block. Afterwards, check that all acknowledged records are stored correctly.

    A paced load has its full speed only around `progress`, so call that directly before each fault."""
    topic = f"disturbed.{uuid.uuid4().hex[:8]}"
    create_topic(bootstrap, topic, min_insync_replicas)
    loads = [_load(bootstrap, name, kind, topic) for name, kind in LOADS]
    commits = OffsetCommits(bootstrap, f"group-{topic}", topic, socket_timeout_ms=REQUEST_TIMEOUT_MS)
    clients: list[Load | OffsetCommits] = [*loads, commits]
    for running in clients:
        running.start()
    load = ClusterLoad(bootstrap, topic, loads, commits, is_paced)
    try:
        load.progress()
        yield load
        load.progress()
    finally:
        for running in clients:
            running.finish()
    assert not [failure for account in load.accounts for failure in account.failures]
    assert not commits.faults, commits.faults
    assert check(bootstrap, topic, PARTITIONS, load.accounts) > 0


def create_topic(bootstrap: str, topic: str, min_insync_replicas: int | None, partitions: int = PARTITIONS) -> None:
    client = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})
    configs = {"min.insync.replicas": str(min_insync_replicas)} if min_insync_replicas else {}
    new = NewTopic(topic, num_partitions=partitions, replication_factor=REPLICAS, config=configs)
    client.create_topics([new])[topic].result(DEADLINE_S)


def _load(bootstrap: str, name: str, kind: type[Load], topic: str) -> Load:
    account = Account(name, idempotent=True)
    load: Load = kind(bootstrap, account, topic, PARTITIONS, b"x" * 60, "all")  # type: ignore[call-arg, arg-type]
    return load
