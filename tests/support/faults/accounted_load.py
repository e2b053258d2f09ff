"""Producers of three client libraries that record what they sent and what was acknowledged or failed.

Each value contains the producer's name, the partition and a number that counts the producer's records in the
partition: `name/partition/number/padding`. `accounting.py` compares the stored records with the acknowledgements.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections import Counter
from collections.abc import Callable
from typing import Any, ClassVar

from aiokafka import AIOKafkaProducer
from aiokafka.errors import KafkaError as AiokafkaError
from confluent_kafka import KafkaException, Producer
from kafka import KafkaProducer
from kafka.errors import KafkaError as KafkaPythonError

from support.faults.pace import Pace

# The maximum number of unacknowledged records of a producer.
OUTSTANDING_MAX = 64
DELIVERY_TIMEOUT_S = 100


class Account:
    """The records of one producer. In each partition they are numbered 0, 1, 2, … in the order of sending."""

    def __init__(self, name: str, *, idempotent: bool) -> None:
        self.name = name
        self.idempotent = idempotent
        self.sent: Counter[int] = Counter()
        # (partition, number, offset in the delivery report). `accounting.py` explains when a report has no offset.
        self.acknowledged: list[tuple[int, int, int | None]] = []
        self.failures: list[str] = []
        self.changed = threading.Condition()
        self._outstanding = 0

    def next_number(self, partition: int) -> int:
        with self.changed:
            number = self.sent[partition]
            self.sent[partition] += 1
            self._outstanding += 1
            return number

    def was_acknowledged(self, partition: int, number: int, offset: int | None) -> None:
        with self.changed:
            self.acknowledged.append((partition, number, offset))
            self._outstanding -= 1
            self.changed.notify_all()

    def has_failed(self, partition: int, number: int, error: object) -> None:
        with self.changed:
            self.failures.append(f"{self.name}/{partition}/{number}: {error!r}")
            self._outstanding -= 1
            self.changed.notify_all()

    @property
    def may_send(self) -> bool:
        return self._outstanding < OUTSTANDING_MAX

    def wait_for(self, condition: Callable[[], bool], timeout_s: float) -> bool:
        with self.changed:
            return self.changed.wait_for(condition, timeout_s)


class Load:
    """A producer in its own thread. It sends to all `partitions` in turn until `finish` is called."""

    # Additional settings of the client library. They override those of the load.
    settings: ClassVar[dict[str, Any]] = {}

    def __init__(self, account: Account, topic: str, partitions: int, padding: bytes) -> None:
        self.account = account
        self.topic = topic
        self.pace = Pace()
        self._partitions = partitions
        self._padding = padding
        self._next_index = 0
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._guarded, name=account.name)

    def start(self) -> None:
        self._thread.start()

    def finish(self) -> None:
        """Stop sending, and wait until every record is acknowledged or has failed."""
        self._stopping.set()
        self._thread.join()

    def _guarded(self) -> None:
        try:
            self.run()
        except (KafkaException, KafkaPythonError, AiokafkaError, BufferError) as error:
            self.account.failures.append(f"{self.account.name} gave up: {error!r}")

    def next_record(self) -> tuple[int, int, bytes]:
        partition = self._next_index % self._partitions
        self._next_index += 1
        number = self.account.next_number(partition)
        return partition, number, b"%s/%d/%d/%s" % (self.account.name.encode(), partition, number, self._padding)

    @property
    def is_stopping(self) -> bool:
        return self._stopping.is_set()

    def run(self) -> None:
        raise NotImplementedError


class ConfluentLoad(Load):
    def __init__(self, bootstrap: str, account: Account, topic: str, partitions: int, padding: bytes, acks: str):
        super().__init__(account, topic, partitions, padding)
        self._producer = Producer(
            {
                "bootstrap.servers": bootstrap,
                "log_level": 0,
                "acks": acks,
                "enable.idempotence": account.idempotent,
                # Without idempotence, a retry could be stored after a newer request.
                "max.in.flight.requests.per.connection": 5 if account.idempotent else 1,
                "batch.num.messages": 7,
                "reconnect.backoff.max.ms": 200,
                "retry.backoff.ms": 20,
                "message.timeout.ms": DELIVERY_TIMEOUT_S * 1000,
                **self.settings,
            }
        )

    def run(self) -> None:
        while not self.is_stopping:
            if self.account.may_send:
                self.pace.wait()
                partition, number, value = self.next_record()
                self._producer.produce(
                    self.topic, value, partition=partition, on_delivery=self._delivered(partition, number)
                )
                self._producer.poll(0)
            else:
                self._producer.poll(0.1)
        self._producer.flush(DELIVERY_TIMEOUT_S)

    def _delivered(self, partition: int, number: int) -> Callable[[Any, Any], None]:
        def delivered(error: Any, message: Any) -> None:
            if error is None:
                self.account.was_acknowledged(partition, number, message.offset())
            else:
                self.account.has_failed(partition, number, error)

        return delivered


class KafkaPythonLoad(Load):
    def __init__(self, bootstrap: str, account: Account, topic: str, partitions: int, padding: bytes, acks: str):
        super().__init__(account, topic, partitions, padding)
        self._producer = KafkaProducer(
            bootstrap_servers=bootstrap,
            acks="all" if acks == "all" else int(acks),
            enable_idempotence=account.idempotent,
            max_in_flight_requests_per_connection=5 if account.idempotent else 1,
            batch_size=1500,
            reconnect_backoff_max_ms=200,
            retry_backoff_ms=20,
            delivery_timeout_ms=DELIVERY_TIMEOUT_S * 1000,
            max_block_ms=DELIVERY_TIMEOUT_S * 1000,
            retries=1_000_000,
            **self.settings,
        )

    def run(self) -> None:
        account = self.account
        while not self.is_stopping:
            if not account.wait_for(lambda: account.may_send or self.is_stopping, 0.1):
                continue
            self.pace.wait()
            partition, number, value = self.next_record()
            sent = self._producer.send(self.topic, value, partition=partition)
            sent.add_callback(lambda metadata, p=partition, n=number: account.was_acknowledged(p, n, metadata.offset))
            sent.add_errback(lambda error, p=partition, n=number: account.has_failed(p, n, error))
        self._producer.flush(DELIVERY_TIMEOUT_S)
        self._producer.close()


class AiokafkaLoad(Load):
    def __init__(self, bootstrap: str, account: Account, topic: str, partitions: int, padding: bytes, acks: str):
        super().__init__(account, topic, partitions, padding)
        self._settings = {
            "bootstrap_servers": bootstrap,
            "acks": "all" if acks == "all" else int(acks),
            "enable_idempotence": account.idempotent,
            "max_batch_size": 1500 + len(padding),
            "retry_backoff_ms": 20,
            "request_timeout_ms": DELIVERY_TIMEOUT_S * 1000,
        }

    def run(self) -> None:
        asyncio.run(self._run())

    async def _run(self) -> None:
        producer = AIOKafkaProducer(**self._settings)
        await producer.start()
        pending: set[asyncio.Task[None]] = set()
        try:
            while not self.is_stopping:
                while self.account.may_send and not self.is_stopping:
                    await self._wait_for_pace()
                    partition, number, value = self.next_record()
                    delivery = await producer.send(self.topic, value, partition=partition)
                    pending.add(asyncio.create_task(self._account_for(delivery, partition, number)))
                if pending:
                    _, pending = await asyncio.wait(pending, timeout=0.1, return_when=asyncio.FIRST_COMPLETED)
            await asyncio.gather(*pending)
        finally:
            with contextlib.suppress(AiokafkaError):
                await producer.stop()

    async def _wait_for_pace(self) -> None:
        if self.pace.is_hurried:
            self.pace.wait()
        else:
            await asyncio.to_thread(self.pace.wait)  # the producer sends meanwhile

    async def _account_for(self, delivery: asyncio.Future[Any], partition: int, number: int) -> None:
        try:
            metadata = await delivery
        except AiokafkaError as error:
            self.account.has_failed(partition, number, error)
        else:
            self.account.was_acknowledged(partition, number, metadata.offset)
