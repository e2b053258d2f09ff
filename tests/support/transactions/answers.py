"""Sends every transactional request in every state of a transactional id, and describes the answers in text.

The lines are equal for brokers that behave equally: epochs are relative to that of the transactional id before the
request, and producer ids are only compared with it. `scripts/record_transaction_answers.py` records those of Kafka.
"""

from __future__ import annotations

import itertools
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.committed_offsets import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.messages.topics import CreatableTopic, CreateTopicsRequest
from millstream.protocol.messages.transaction_states import DescribeTransactionsRequest
from millstream.protocol.messages.transactions import (
    AddOffsetsToTxnRequest,
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnTopic,
    AddPartitionsToTxnTransaction,
    EndTxnRequest,
    InitProducerIdRequest,
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
)
from support.log import batch
from support.processes.raw_client import RawClient
from support.waiting import pause

BUSY = (
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_COORDINATOR,
    ErrorCode.CONCURRENT_TRANSACTIONS,
    ErrorCode.NOT_ENOUGH_REPLICAS,
)
TIMEOUT_MS = 600_000
DEADLINE_S = 60.0


@dataclass(frozen=True)
class Pair:
    producer_id: int
    epoch: int

    def shifted(self, by: int) -> Pair:
        return replace(self, epoch=self.epoch + by)


NO_PAIR = Pair(-1, -1)


class TransactionalId:
    """One transactional id, and requests for it. Every request returns its error code, or also the producer."""

    def __init__(self, client: RawClient, topic: str, topic_id: bytes) -> None:
        self.client = client
        self.topic = topic
        self.topic_id = topic_id
        self.name = f"answers-{uuid.uuid4().hex}"

    # --- requests ----------------------------------------------------------------------------------------------------

    def init(self, version: int = 5, expected: Pair = NO_PAIR, timeout_ms: int = TIMEOUT_MS) -> tuple[ErrorCode, Pair]:
        request = InitProducerIdRequest(
            transactional_id=self.name,
            transaction_timeout_ms=timeout_ms,
            producer_id=expected.producer_id,
            producer_epoch=expected.epoch,
        )
        response = self.client.call(request, version=version)
        return ErrorCode(response.error_code), Pair(response.producer_id, response.producer_epoch)

    def add(self, pair: Pair, version: int, *, verify_only: bool = False) -> ErrorCode:
        topics = [AddPartitionsToTxnTopic(name=self.topic, partitions=[0])]
        if version < 4:
            request = AddPartitionsToTxnRequest(
                v3_and_below_transactional_id=self.name,
                v3_and_below_producer_id=pair.producer_id,
                v3_and_below_producer_epoch=pair.epoch,
                v3_and_below_topics=topics,
            )
            [result] = self.client.call(request, version=version).results_by_topic_v3_and_below
        else:
            transaction = AddPartitionsToTxnTransaction(
                transactional_id=self.name,
                producer_id=pair.producer_id,
                producer_epoch=pair.epoch,
                verify_only=verify_only,
                topics=topics,
            )
            response = self.client.call(AddPartitionsToTxnRequest(transactions=[transaction]), version=version)
            [result] = response.results_by_transaction[0].topic_results
        return ErrorCode(result.results_by_partition[0].partition_error_code)

    def add_offsets(self, pair: Pair, version: int) -> ErrorCode:
        request = AddOffsetsToTxnRequest(
            transactional_id=self.name, group_id=self.name, producer_id=pair.producer_id, producer_epoch=pair.epoch
        )
        return ErrorCode(self.client.call(request, version=version).error_code)

    def commit_offsets(self, pair: Pair, version: int) -> ErrorCode:
        offset = TxnOffsetCommitRequestPartition(partition_index=0, committed_offset=1)
        topic = TxnOffsetCommitRequestTopic(name=self.topic, topic_id=self.topic_id, partitions=[offset])
        request = TxnOffsetCommitRequest(
            transactional_id=self.name,
            group_id=self.name,
            producer_id=pair.producer_id,
            producer_epoch=pair.epoch,
            topics=[topic],
        )
        return ErrorCode(self.client.call(request, version=version).topics[0].partitions[0].error_code)

    def produce(self, pair: Pair, version: int, sequence: int = 0) -> ErrorCode:
        records = batch(
            b"x", producer_id=pair.producer_id, producer_epoch=pair.epoch, base_sequence=sequence, transactional=True
        )
        partition = PartitionProduceData(index=0, records=records)
        topic = TopicProduceData(name=self.topic, topic_id=self.topic_id, partition_data=[partition])
        request = ProduceRequest(transactional_id=self.name, acks=-1, timeout_ms=30_000, topic_data=[topic])
        return ErrorCode(self.client.call(request, version=version).responses[0].partition_responses[0].error_code)

    def end(self, pair: Pair, version: int, *, committed: bool) -> tuple[ErrorCode, Pair]:
        request = EndTxnRequest(
            transactional_id=self.name, producer_id=pair.producer_id, producer_epoch=pair.epoch, committed=committed
        )
        response = self.client.call(request, version=version)
        return ErrorCode(response.error_code), Pair(response.producer_id, response.producer_epoch)

    def mark(self, pair: Pair, version: int, *, coordinator_epoch: int = 0, transaction_version: int = 0) -> ErrorCode:
        marker = WritableTxnMarker(
            producer_id=pair.producer_id,
            producer_epoch=pair.epoch,
            coordinator_epoch=coordinator_epoch,
            transaction_version=transaction_version,
            topics=[WritableTxnMarkerTopic(name=self.topic, partition_indexes=[0])],
        )
        [result] = self.client.call(WriteTxnMarkersRequest(markers=[marker]), version=version).markers
        return ErrorCode(result.topics[0].partitions[0].error_code)

    # --- states ------------------------------------------------------------------------------------------------------

    def until_done(self, request: Callable[..., Any], *arguments: Any, **how: Any) -> Pair:
        """Repeat a request while the coordinator is busy. Returns the producer of its answer, if it has one."""
        deadline = time.monotonic() + DEADLINE_S
        while True:
            answer = request(*arguments, **how)
            code: ErrorCode = answer[0] if isinstance(answer, tuple) else answer
            pair: Pair = answer[1] if isinstance(answer, tuple) else NO_PAIR
            if code not in BUSY:
                assert code is ErrorCode.NONE, code.name
                return pair
            assert time.monotonic() < deadline, f"the coordinator still answers {code.name}"
            pause()

    def settled(self, state: str = "") -> tuple[str, Pair]:
        """State and producer, when all markers are written."""
        deadline = time.monotonic() + DEADLINE_S
        while True:
            request = DescribeTransactionsRequest(transactional_ids=[self.name])
            [found] = self.client.call(request, version=0).transaction_states
            if not found.transaction_state.startswith("Prepare") and state in ("", found.transaction_state):
                return found.transaction_state, Pair(found.producer_id, found.producer_epoch)
            assert time.monotonic() < deadline, f"the transaction is still in {found.transaction_state}"
            pause()

    def bring_into(self, state: str, *, is_v2: bool) -> Pair:
        """Returns the present producer. Its epoch is at least 2, so that there are older ones."""
        for _ in range(3):
            pair = self.until_done(self.init)
        if state == "Empty":
            return pair
        self.begin(pair, is_v2=is_v2)
        if state != "Ongoing":
            self.until_done(self.end, pair, 5 if is_v2 else 4, committed=state == "CompleteCommit")
        return self.settled(state)[1]

    def begin(self, pair: Pair, *, is_v2: bool) -> None:
        if is_v2:
            self.until_done(self.produce, pair, 12)
        else:
            self.until_done(self.add, pair, 3)


STATES = ("Empty", "Ongoing", "CompleteCommit", "CompleteAbort")
GENERATIONS = (False, True)
SHIFTS = (0, -1, 1)


def _commit(transactional_id: TransactionalId, pair: Pair, version: int) -> Any:
    return transactional_id.end(pair, version, committed=True)


def _abort(transactional_id: TransactionalId, pair: Pair, version: int) -> Any:
    return transactional_id.end(pair, version, committed=False)


def _verify(transactional_id: TransactionalId, pair: Pair, version: int) -> Any:
    return transactional_id.add(pair, version, verify_only=True)


def _init(transactional_id: TransactionalId, expected: Pair, version: int) -> Any:
    """Asks again after CONCURRENT_TRANSACTIONS, as clients do."""
    code, pair = transactional_id.init(version, expected)
    if code is not ErrorCode.CONCURRENT_TRANSACTIONS:
        return code, pair
    transactional_id.settled()
    return code, *transactional_id.init(version, expected)


Request = Callable[..., Any]
# Name, versions and function of each request that is sent with several epochs.
REQUESTS: tuple[tuple[str, tuple[int, ...], Request], ...] = (
    ("EndTxn commit", (1, 4, 5), _commit),
    ("EndTxn abort", (1, 4, 5), _abort),
    ("AddPartitionsToTxn", (1, 3, 5), TransactionalId.add),
    ("AddPartitionsToTxn verify", (5,), _verify),
    ("AddOffsetsToTxn", (1, 4), TransactionalId.add_offsets),
    ("TxnOffsetCommit", (3, 4, 5, 6), TransactionalId.commit_offsets),
    ("Produce", (10, 11, 12, 13), TransactionalId.produce),
    ("InitProducerId", (3, 5), _init),
)


class Answers:
    """`lines()` yields `question: answer`."""

    def __init__(self, bootstrap: str) -> None:
        self._bootstrap = bootstrap
        self._topic = f"answers-{uuid.uuid4().hex}"

    def lines(self) -> Iterator[str]:
        """Each part has its own connection, so that thousands of requests do not wait for each other."""
        with RawClient(self._bootstrap) as client:
            self._create_topic(client)
        parts: list[Callable[[RawClient], Iterator[str]]] = [
            partial(self._in_state, state, is_v2)
            for state, is_v2 in itertools.product(STATES, GENERATIONS)
            if state != "Empty" or not is_v2  # no client has written anything yet
        ]
        with ThreadPoolExecutor() as threads:
            for lines in threads.map(self._lines_of, [*parts, self._timeouts, self._markers]):
                yield from lines

    def _lines_of(self, part: Callable[[RawClient], Iterator[str]]) -> list[str]:
        with RawClient(self._bootstrap) as client:
            return list(part(client))

    def _create_topic(self, client: RawClient) -> None:
        created = CreateTopicsRequest(topics=[CreatableTopic(name=self._topic, num_partitions=1, replication_factor=1)])
        client.call(created, version=7)
        asked = MetadataRequest(topics=[MetadataRequestTopic(name=self._topic)], allow_auto_topic_creation=False)
        [topic] = client.call(asked, version=12).topics
        while topic.error_code or topic.partitions[0].error_code:
            [topic] = client.call(asked, version=12).topics
        self._topic_id = topic.topic_id
        for key_type in (0, 1):
            request = FindCoordinatorRequest(key=self._topic, key_type=key_type)
            while client.call(request, version=3).error_code:
                pause()

    def _new_id(self, client: RawClient) -> TransactionalId:
        return TransactionalId(client, self._topic, self._topic_id)

    def _in_state(self, state: str, is_v2: bool, client: RawClient) -> Iterator[str]:
        def ask(question: str, send: Request, *arguments: Any, shift: int = 0, other_id: bool = False) -> str:
            """Send a request with the present producer, or with another epoch or id."""
            transactional_id = self._new_id(client)
            pair = transactional_id.bring_into(state, is_v2=is_v2)
            sent = Pair(pair.producer_id + (10**6 if other_id else 0), pair.epoch + shift)
            answer = send(transactional_id, sent, *arguments)
            where = f"{state} V{2 if is_v2 else 1}"
            return f"{where}, {question}: {_described(answer, pair)}; {_after(transactional_id, pair)}"

        for name, versions, send in REQUESTS:
            for version, shift in itertools.product(versions, SHIFTS):
                yield ask(f"{name} v{version} epoch {shift:+d}", send, version, shift=shift)
            yield ask(f"{name} v{versions[-1]} other id", send, versions[-1], other_id=True)
        yield ask("Produce v12 sequence 1", TransactionalId.produce, 12, 1)
        yield ask("InitProducerId v5", lambda it, _: _init(it, NO_PAIR, 5))
        yield ask("InitProducerId v5 without epoch", lambda it, pair: it.init(expected=replace(pair, epoch=-1)))
        yield ask("InitProducerId v5 without id", lambda it, pair: it.init(expected=replace(pair, producer_id=-1)))

    def _timeouts(self, client: RawClient) -> Iterator[str]:
        """Requests after the coordinator has aborted the transaction."""
        questions = list(itertools.product(GENERATIONS, (4, 5), (True, False)))
        open_transactions = []
        for is_v2, _, _ in questions:
            transactional_id = self._new_id(client)
            pair = transactional_id.until_done(transactional_id.init, timeout_ms=1000)
            transactional_id.begin(pair, is_v2=is_v2)
            open_transactions.append((transactional_id, pair))
        for (transactional_id, pair), (is_v2, version, committed) in zip(open_transactions, questions, strict=True):
            transactional_id.settled("CompleteAbort")
            answer = transactional_id.end(pair, version, committed=committed)
            name = f"EndTxn {'commit' if committed else 'abort'} v{version}"
            after = _after(transactional_id, pair)
            yield f"after the timeout V{2 if is_v2 else 1}, {name}: {_described(answer, pair)}; {after}"

    def _markers(self, client: RawClient) -> Iterator[str]:
        for is_open, version, shift in itertools.product((True, False), (1, 2), (-1, 0, 1)):
            it = self._new_id(client)
            pair = it.bring_into("Ongoing", is_v2=True)
            if not is_open:
                it.mark(pair, 1)
            code = it.mark(pair.shifted(shift), version, transaction_version=2 if version == 2 else 0)
            yield f"{'open' if is_open else 'ended'}, WriteTxnMarkers v{version} epoch {shift:+d}: {code.name}"
        it, pair = self._new_id(client), Pair(10**9, 0)
        codes = [it.mark(pair, 1, coordinator_epoch=epoch).name for epoch in (5, 4, 5, 6)]
        yield f"unknown producer, WriteTxnMarkers v1 coordinator epochs 5 4 5 6: {' '.join(codes)}"


def _described(answer: Any, before: Pair) -> str:
    """Codes by name, and producers relative to the one before the request."""
    parts = answer if isinstance(answer, tuple) else (answer,)
    return " ".join(part.name if isinstance(part, ErrorCode) else _relative(part, before) for part in parts)


def _relative(pair: Pair, before: Pair) -> str:
    if pair == NO_PAIR:
        return "-"
    if pair.producer_id == before.producer_id:
        return f"{pair.epoch - before.epoch:+d}"
    return f"new id {pair.epoch}"


def _after(transactional_id: TransactionalId, before: Pair) -> str:
    state, pair = transactional_id.settled()
    return f"{state} {_relative(pair, before)}"
