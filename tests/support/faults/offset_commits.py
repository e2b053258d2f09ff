"""Commits increasing offsets and checks that no acknowledged commit is lost."""

from __future__ import annotations

import threading
import time

from confluent_kafka import Consumer, KafkaException, TopicPartition

from support.faults.pace import Pace

READ_TIMEOUT_S = 60.0


class OffsetCommits:
    """Commits 1, 2, 3, … for one partition in its own thread. After each failure it reads the committed offset."""

    def __init__(self, bootstrap: str, group: str, topic: str, *, socket_timeout_ms: int = 60_000) -> None:
        self.acknowledged = 0
        self.attempted = 0
        self.faults: list[str] = []
        self.pace = Pace()
        self._topic = topic
        self._stopping = threading.Event()
        self._consumer = Consumer(
            {
                "bootstrap.servers": bootstrap,
                "log_level": 0,
                "group.id": group,
                "enable.auto.commit": False,
                # With a short reconnect.backoff.max.ms, librdkafka would always return to a node that is cut off.
                "retry.backoff.ms": 20,
                "socket.timeout.ms": socket_timeout_ms,
            }
        )
        self._thread = threading.Thread(target=self._run, name="offset-commits")

    def start(self) -> None:
        self._thread.start()

    def finish(self) -> None:
        self._stopping.set()
        self._thread.join()
        self._check()
        self._consumer.close()

    def _run(self) -> None:
        while not self._stopping.is_set():
            self.pace.wait()
            self.attempted += 1
            try:
                self._consumer.commit(offsets=[TopicPartition(self._topic, 0, self.attempted)], asynchronous=False)
            except KafkaException:
                self._check()
            else:
                self.acknowledged = self.attempted

    def _check(self) -> None:
        """Retry until a broker responds. The coordinator may be restarting, or its place may be taken by another."""
        deadline = time.monotonic() + READ_TIMEOUT_S
        while time.monotonic() < deadline:
            try:
                found = self._consumer.committed([TopicPartition(self._topic, 0)], timeout=30)[0].offset
            except KafkaException:
                continue
            # Without a stored commit, `found` is negative. That is correct until one is acknowledged.
            if not self.acknowledged <= max(found, 0) <= self.attempted:
                self.faults.append(f"{found} is committed, {self.acknowledged} was acknowledged")
            return
        self.faults.append("the committed offset could not be read")
