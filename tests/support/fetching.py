"""A node whose partitions a test changes, a plain model of them, and consumers that send encoded fetch requests."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import groupby
from types import CoroutineType
from typing import NamedTuple

from millstream.broker.event_loop.slices import finish
from millstream.broker.handlers import fetch
from millstream.broker.log import AppendOrigin
from millstream.broker.metadata import PartitionImage, RemoveTopicRecord
from millstream.broker.network.request import (
    ANONYMOUS,
    Deferred,
    EncodedResponse,
    PartlyEncoded,
    RequestContext,
    Session,
)
from millstream.broker.platform.clock import ExpiryClock
from millstream.broker.security import Operation, Resource
from millstream.broker.security.acls import Acl, AclEffect, PatternType
from millstream.broker.security.audit import AuditLog
from millstream.broker.security.authorizer import Authorizer
from millstream.protocol import ApiKey, ErrorCode, decode, encode, response_encoder
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic, ForgottenTopic
from millstream.protocol.records import ControlType, end_transaction_marker, iterate_batches
from support.clocks import ManualMachine
from support.log.batches import NOW_MS, batch
from support.processes.data_node import DataNode
from support.processes.metadata_node import LISTENER, NODE_ID, MetadataNode
from support.processes.partition_host import SessionOfFollower

OTHER_NODE = 2


class Part(NamedTuple):
    """The result for one partition. `records` has the offset and size of each batch."""

    error: int = 0
    high_watermark: int = -1
    last_stable_offset: int = -1
    start: int = -1
    records: tuple = ()
    aborted: tuple = ()


@dataclass
class Model:
    """A partition. Each batch has one record, and is (size, producer id, type of marker)."""

    batches: list = field(default_factory=list)
    start: int = 0
    high_watermark: int = 0
    epoch: int = 0
    leads: bool = True

    def transactions(self, end):
        """The first offsets of the transactions that are open at `end`, and the aborted ones."""
        begun, aborted = {}, []
        for offset, (_, producer_id, marker) in enumerate(self.batches[:end]):
            if marker is ControlType.ABORT:
                aborted.append((begun.pop(producer_id), offset, producer_id))
            elif marker is ControlType.COMMIT:
                del begun[producer_id]
            elif producer_id >= 0:
                begun.setdefault(producer_id, offset)
        return begun, sorted(aborted)

    @property
    def open(self):
        return self.transactions(None)[0]

    def has_data(self, records):
        return any(self.batches[at][2] is None for at, _ in records)

    def read(self, offset, is_committed, max_bytes, is_first):
        if not self.start <= offset <= len(self.batches):
            return Part(ErrorCode.OFFSET_OUT_OF_RANGE)
        stable = max(self.start, min([self.high_watermark, *self.transactions(self.high_watermark)[0].values()]))
        records = []
        for at in range(offset, stable if is_committed else self.high_watermark):
            max_bytes -= self.batches[at][0]
            if max_bytes < 0 and (not is_first or self.has_data(records)):
                break
            records.append((at, self.batches[at][0]))
        aborted = [
            (producer_id, first)
            for first, last, producer_id in self.transactions(None)[1]
            if is_committed and records and first <= records[-1][0] and last >= offset
        ]
        return Part(0, self.high_watermark, stable, self.start, tuple(records), tuple(aborted))


class Scene(DataNode):
    """Makes each change to a partition and to its model. Records are committed only by `commit`."""

    def __init__(self, metadata, filesystem):
        super().__init__(metadata, filesystem=filesystem, has_journal=False)
        self.models, self.ids, self.after_change = {}, {}, lambda: None
        machine = ManualMachine(NOW_MS, lambda: round(metadata.loop.time() * 1000))
        self.services.clock = ExpiryClock(machine, machine.monotonic_ms)
        self.services.authorizer = Authorizer(AuditLog(self.services.clock), allow_if_no_acl=True)
        self.role_changes = 0
        self.deny(None)

    def _changed(self):
        self.run_loop(2)
        self.after_change()

    def deny(self, topic):
        self.denied = topic
        acl = Acl(Resource.TOPIC, PatternType.LITERAL, topic or "-", ANONYMOUS, "*", Operation.READ, AclEffect.DENY)
        self.services.authorizer.update(frozenset([acl]))

    def recreate(self, topic):
        if topic in self.ids:
            self.role_changes += 1
            topic_id = self.ids.pop(topic)
            self.metadata.propose(RemoveTopicRecord(topic_id))
            self._changed()
        self.ids[topic] = self.create(topic).topic_id
        keys = [(topic, index) for index in self.partitions.of_topic(topic)]
        self.models.update({key: Model() for key in keys})
        for key in keys:
            self.lead(key)

    def lead(self, key):
        model, nodes = self.models[key], (NODE_ID, OTHER_NODE)
        self.role_changes += not model.leads
        model.leads, model.epoch = True, model.epoch + 1
        epochs = {"leader_epoch": model.epoch, "partition_epoch": model.epoch}
        self.partitions.find(*key).lead(PartitionImage(key[1], nodes, nodes, leader=NODE_ID, **epochs))
        self._changed()

    def follow(self, key):
        model = self.models[key]
        self.role_changes += 1
        model.leads, model.epoch = False, model.epoch + 1
        self.partitions.find(*key).follow(OTHER_NODE, model.epoch)
        self._changed()

    def append(self, key, value, producer_id=-1):
        sequence = sum(each[1:] == (producer_id, None) for each in self.models[key].batches)
        fields = {"producer_id": producer_id, "producer_epoch": 0, "base_sequence": sequence, "transactional": True}
        states = self.partitions.find(*key).log.producer_states
        if producer_id >= 0 and states.needs_verification(producer_id, 0):
            states.begin_verification(producer_id, 0, sequence, has_own_epoch=False).is_confirmed = True
        self._append(key, batch(value, **fields) if producer_id >= 0 else batch(value), producer_id, None)

    def end_transaction(self, key, producer_id, marker):
        fields = {"producer_id": producer_id, "producer_epoch": 0, "coordinator_epoch": 1, "timestamp_ms": NOW_MS}
        self._append(key, end_transaction_marker(marker, **fields), producer_id, marker)

    def _append(self, key, data, producer_id, marker):
        self.partitions.find(*key).append(data, now_ms=NOW_MS, origin=AppendOrigin.COORDINATOR)
        self.models[key].batches.append((len(data), producer_id, marker))
        self._changed()

    def commit(self, key, offset=None):
        model, partition = self.models[key], self.partitions.find(*key)
        offset = model.high_watermark = len(model.batches) if offset is None else offset
        if model.leads:
            partition.replica_fetched(
                OTHER_NODE, offset, log_start_offset=0, broker_epoch=1, session=SessionOfFollower()
            )
        else:
            partition.apply_leader_offsets(high_watermark=offset, log_start_offset=0)
        self._changed()

    def delete_before(self, key, offset):
        self.models[key].start = offset
        self.partitions.find(*key).log.advance_log_start(offset)
        self._changed()

    def truncate(self, key, offset):
        model, partition = self.models[key], self.partitions.find(*key)
        del model.batches[offset:]
        model.high_watermark = min(model.high_watermark, offset)
        partition.log.truncate_to(offset)
        partition.log_truncated()
        self._changed()


class StoppedTime(asyncio.SelectorEventLoop):
    """No timer ends a wait, however slow the machine is, until a test changes `now_s`."""

    now_s = 0.0

    def time(self):
        return self.now_s


@contextmanager
def scene(*topics, partitions, filesystem=None):
    with MetadataNode(settings={"num.partitions": str(partitions)}, now_ms=lambda: 0, loop=StoppedTime()) as metadata:
        node = Scene(metadata, filesystem)
        for topic in topics:
            node.recreate(topic)
        yield node


class Client:
    """A consumer with one connection. `offsets` has its partitions, in the order in which they are read."""

    def __init__(self, node, keys, *, version, uses_session=False, is_committed=False):
        self.node, self.version, self.uses_session, self.is_committed = node, version, uses_session, is_committed
        self.offsets = dict.fromkeys(keys, 0)
        self.max_bytes = self.partition_max_bytes = 1 << 20
        self.connection = Session(LISTENER, "127.0.0.1", "client")
        self.pending, self.answers, self.known = None, [], {}
        # The partitions of which the last response had only markers, for lack of space. They are read first.
        self._passed_over = []
        self._session, self._sent, self._ids, self._epochs = (0, 0 if uses_session else -1), {}, {}, {}

    def request(self, **fields):
        if self._ids != self.node.ids and self.uses_session and self.version >= 13:
            self._session, self._sent = (self._session[0], 0), {}
        self._ids, self.role_changes = dict(self.node.ids), self.node.role_changes
        wanted = {
            key: FetchPartition(
                partition=key[1],
                fetch_offset=offset,
                current_leader_epoch=self._epochs.setdefault(key, self.node.models[key].epoch),
                partition_max_bytes=self.partition_max_bytes,
            )
            for key, offset in self.offsets.items()
        }
        named = groupby([key for key in wanted if wanted[key] != self._sent.get(key)], key=lambda key: key[0])
        forgotten, self._sent = self._sent.keys() - wanted.keys(), wanted if self.uses_session else {}
        return FetchRequest(
            max_bytes=self.max_bytes,
            isolation_level=self.is_committed,
            session_id=self._session[0],
            session_epoch=self._session[1],
            topics=[
                FetchTopic(topic=name, topic_id=self._ids[name], partitions=[wanted[key] for key in keys])
                for name, keys in named
            ],
            forgotten_topics_data=[
                ForgottenTopic(topic=name, topic_id=self._ids[name], partitions=[index]) for name, index in forgotten
            ],
            **{"min_bytes": 1, **fields},
        )

    def send(self, request=None, **fields):
        self.node.metadata.run(self.call(encode(request or self.request(**fields), self.version)))

    async def call(self, body):
        request = fetch.split(self.version, memoryview(body), 0) or decode(FetchRequest, self.version, body)
        result = fetch.handle(
            self.node.services, RequestContext(ApiKey.FETCH, self.version, 1, self.connection), request
        )
        self.pending = await result if isinstance(result, CoroutineType) else result
        if isinstance(self.pending, Deferred):
            self.pending.deliver_to(self._arrived)
        else:
            self._arrived(self.pending)

    def _arrived(self, response):
        out, detached, encode_message = bytearray(), [], response_encoder(FetchResponse, self.version)
        if isinstance(response, EncodedResponse):
            out += response.body
        elif isinstance(response, PartlyEncoded):
            finish(response.encode(encode_message, out, detached))
        else:
            encode_message(response, out, detached)
        for position, records in reversed(detached):
            out[position:position] = records.read() if hasattr(records, "read") else records
        self.answers.append(decode(FetchResponse, self.version, out))

    def stop_waiting(self):
        self.pending.node_is_stopping()

    def take_response(self):
        response, self.pending = self.answers.pop(), None
        assert not response.error_code
        if self.uses_session:
            self._session = response.session_id, self._session[1] + 1
        return response

    def receive(self):
        """Returns the parts of the response, and moves on as a consumer does."""
        response, parts = self.take_response(), {}
        order, passed_over = self._order(), set()
        names = {topic_id: name for name, topic_id in self._ids.items()}
        for topic in response.responses:
            for data in topic.partitions:
                key = (topic.topic or names[topic.topic_id], data.partition_index)
                assert key not in parts
                records = tuple((each.base_offset, each.size_bytes) for _, each in iterate_batches(data.records))
                aborted = tuple((each.producer_id, each.first_offset) for each in data.aborted_transactions or ())
                offsets = data.high_watermark, data.last_stable_offset, data.log_start_offset
                parts[key], self.known[key] = Part(data.error_code, *offsets, records, aborted), Part(0, *offsets)
                if data.error_code:
                    del self._epochs[key]
                if records and self.uses_session:
                    del self.offsets[key]
                if records:
                    self.offsets[key] = records[-1][0] + 1
                    is_behind = self.offsets[key] < offsets[self.is_committed]
                    if is_behind and all(each.is_control for _, each in iterate_batches(data.records)):
                        passed_over.add(key)
        self._passed_over = [(key, self._ids[key[0]]) for key in order if key in passed_over]
        return parts

    def _order(self):
        first = [key for key, topic_id in self._passed_over if self.version < 13 or self._ids[key[0]] == topic_id]
        return [key for key in dict.fromkeys([*first, *self.offsets]) if key in self.offsets]

    def fetch(self, request=None, **fields):
        self.send(request, **fields)
        return self.receive()

    def expected(self):
        parts, size = {}, 0
        for key in self._order():
            offset = self.offsets[key]
            max_bytes, error = min(self.max_bytes - size, self.partition_max_bytes), self._expected_error(key)
            part = Part(error) if error else self.node.models[key].read(offset, self.is_committed, max_bytes, not size)
            parts[key] = part if self.version >= 5 else part._replace(start=-1)
            size += sum(batch_size for _, batch_size in part.records)
        return {key: parts[key] for key in self.offsets}

    def _expected_error(self, key):
        node, model, epoch = self.node, self.node.models[key], self._epochs[key]
        is_ahead = self.offsets[key] > len(model.batches)
        errors = {
            ErrorCode.UNKNOWN_TOPIC_ID: self.version >= 13 and self._ids[key[0]] != node.ids.get(key[0]),
            ErrorCode.TOPIC_AUTHORIZATION_FAILED: key[0] == node.denied,
            ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: key[0] not in node.ids,
            ErrorCode.FENCED_LEADER_EPOCH: self.version >= 9 and epoch < model.epoch,
            ErrorCode.UNKNOWN_LEADER_EPOCH: self.version >= 9 and epoch > model.epoch,
            ErrorCode.NOT_LEADER_OR_FOLLOWER: not model.leads and (self.version < 11 or is_ahead),
        }
        return next((code for code, applies in errors.items() if applies), 0)
