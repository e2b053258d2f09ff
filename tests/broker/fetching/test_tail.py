"""Fetches at the end of the log take the fast path, and get the same bytes as on the general path."""

from __future__ import annotations

import asyncio
import random
import threading
from dataclasses import replace

import pytest
from support.fetch_changes import KEYS, TOPICS, change_request, change_something, check
from support.fetching import Client, scene
from support.log.cold_files import WatchedFiles, evict
from support.network.served import LIMITS
from support.processes.metadata_node import LISTENER

from millstream.broker.extensions.admin.meter import NodeMeter
from millstream.broker.fetching import NEWEST_PARTITIONS_MAX, FetchSessions
from millstream.broker.handlers import APIS
from millstream.broker.network import Connection, Dispatcher, Listener
from millstream.broker.security import QuotaEntity, QuotaKey
from millstream.protocol import ApiKey, ErrorCode, decode, encode
from millstream.protocol.framing import frame
from millstream.protocol.headers import RequestHeader, encode_request_header
from millstream.protocol.messages.fetch import FetchResponse

KEY = KEYS[0]
LONG_MS = 600_000
STEPS = 120
KINDS = [(4, False), (10, False), (11, False), (11, True), (12, False), (12, True), (16, False), (18, True)]


class Connected(Client, asyncio.Transport):
    """A consumer, and the transport of its connection. `repeats` counts the requests that were not decoded.

    `is_general` keeps it on the general path: a partition that it does not read counts as passed over."""

    def __init__(self, node, keys, *, is_general=False, **options):
        Client.__init__(self, node, keys, **options)
        asyncio.Transport.__init__(self)
        self.is_general, self.repeats, self.is_closed = is_general, 0, False
        self.meter, self._received, loop = NodeMeter(), b"", node.metadata.loop
        dispatcher = Dispatcher(
            self.meter.apis({ApiKey.FETCH: replace(APIS[ApiKey.FETCH], begin_fast=self._begin)}),
            node.services,
            clock=node.services.clock,
            loop=loop,
            end_of_iteration=node.end_of_iteration,
            slices=node.services.slices,
        )
        listener = Listener(LISTENER, "127.0.0.1", 0, dispatcher=dispatcher, limits=LIMITS, loop=loop)
        self.served = Connection(listener, dispatcher)
        self.served.connection_made(self)

    def _begin(self, *arguments):
        pending = APIS[ApiKey.FETCH].begin_fast(*arguments)
        self.repeats += pending is not None
        return pending

    def request(self, **fields):
        return super().request(**{"max_wait_ms": LONG_MS, **fields})

    async def call(self, body):
        self.pending = True
        if self.is_general:
            self.served.session.passed_over = [*self.served.session.passed_over, ("unread", 0)]
        self.served.data_received(frame(encode_request_header(RequestHeader(ApiKey.FETCH, self.version, 7, "c")), body))

    def write(self, data):
        self._received += data
        if len(self._received) == 4 + int.from_bytes(self._received[:4]):
            body, self._received = self._received[8 + (self.version >= 12) :], b""
            self.answers.append(decode(FetchResponse, self.version, body))
            assert encode(self.answers[-1], self.version) == body

    def set_write_buffer_limits(self, high=None, low=None):
        pass

    def get_protocol(self):
        return self.served

    def is_closing(self):
        return self.is_closed

    def close(self):
        self.is_closed = True

    abort = close


def write(node, key=KEY, size_bytes=200):
    node.append(key, bytes(size_bytes))
    node.commit(key)


def advance_time(node, seconds):
    node.metadata.loop.now_s += seconds
    node.run_loop(3)


def follow(*clients, rounds=3, **fields):
    """The clients get one new record after the other."""
    for _ in range(rounds):
        write(clients[0].node)
        for client in clients:
            assert client.fetch(**fields)[KEY].records


def twins(node, keys, **options):
    return Connected(node, keys, **options), Connected(node, keys, is_general=True, **options)


def outcome(client):
    return client.is_closed, [(each.error_code, each.throttle_time_ms, each.responses) for each in client.answers]


def compare_paths(seed):
    rng, (version, uses_session) = random.Random(seed), KINDS[seed % len(KINDS)]
    with scene(*TOPICS, partitions=3) as node:
        keys = KEYS if uses_session else KEYS[: rng.choice([1, 3])]
        fast, general = twins(node, keys, version=version, uses_session=uses_session, is_committed=rng.random() < 0.5)

        def compare():
            node.run_loop(1)
            assert outcome(fast) == outcome(general)
            for client in (fast, general) if fast.pending else ():
                check(client)

        follow(fast, general)
        node.after_change = compare
        for _ in range(STEPS):
            for key in rng.choices(keys, k=rng.randrange(3)):
                write(node, key, rng.choice([1, 100, 9000])) if node.models[key].leads else node.lead(key)
            if rng.random() < 0.4:
                change_something(node, rng)
            if fast.pending:
                advance_time(node, rng.choice([0, LONG_MS / 1000]))
            else:
                draw = rng.random()
                for client in (fast, general):
                    if draw < 0.15:
                        change_request(client, random.Random(draw))
                    client.send()
            compare()
        assert fast.repeats and not general.repeats
        assert fast.meter.fetched_bytes == general.meter.fetched_bytes
        assert fast.meter.counts[0].of_version == general.meter.counts[0].of_version


@pytest.mark.parametrize("seed", range(len(KINDS)))
def test_both_paths_give_the_responses_of_the_model_and_the_same_metrics(seed):
    compare_paths(seed)


@pytest.mark.exhaustive
def test_both_paths_agree_with_more_seeds():
    for seed in range(len(KINDS), 50):
        compare_paths(seed)


@pytest.mark.exhaustive
@pytest.mark.parametrize(("version", "uses_session"), KINDS)
def test_both_paths_agree_when_any_byte_behind_the_session_id_is_changed(version, uses_session):
    rng, options = random.Random(version), {"version": version, "uses_session": uses_session}
    with scene(KEY[0], partitions=3) as node:
        first = 17 if version < 7 or version >= 15 else 21
        for position in range(first, len(encode(Client(node, KEYS[:2], **options).request(), version))):
            node.services.fetch_sessions = FetchSessions(2, choose_id=iter(range(1, 9)).__next__)
            clients, value = twins(node, KEYS[:2], **options), rng.choice([0, 1, 2, 128, 255])
            follow(*clients, max_wait_ms=0)
            write(node)
            for client in clients:
                body = bytearray(encode(client.request(max_wait_ms=0), version))
                body[position : position + 1] = [value]
                node.metadata.run(client.call(bytes(body)))
            assert outcome(clients[0]) == outcome(clients[1]) != (False, []), (position, value)


@pytest.fixture(params=[False, True], ids=["full", "incremental"])
def client(request):
    with scene(KEY[0], partitions=3) as node:
        client = Connected(node, KEYS[:3], version=16, uses_session=request.param, is_committed=True)
        follow(client)
        client.repeats = 0
        yield client


def test_requests_are_not_decoded_when_partitions_rotate_and_a_transaction_is_open(client):
    client.node.append(KEYS[1], b"open", producer_id=1)
    client.node.commit(KEYS[1])
    for key in KEYS[:3]:
        client.offsets[key] = client.offsets.pop(key)
        follow(client, rounds=1)
    assert client.repeats == 3


def test_requests_are_not_decoded_while_a_consumer_catches_up_and_then_waits(client):
    client.partition_max_bytes = 50_000
    for _ in range(3):
        write(client.node, size_bytes=40_000)

    assert [offset for _ in range(3) for offset, _ in client.fetch()[KEY].records] == [3, 4, 5]
    client.send()
    assert not client.answers
    write(client.node)

    assert [offset for offset, _ in client.receive()[KEY].records] == [6]
    assert client.repeats == 4


def test_consumer_of_many_partitions_is_left_to_the_handler_only_while_it_is_behind():
    with scene(KEY[0], partitions=NEWEST_PARTITIONS_MAX + 1) as node:
        client = Connected(node, list(node.models), version=16, uses_session=True)
        client.send(max_wait_ms=0)
        node.run_loop()
        client.receive()
        follow(client)
        assert client.repeats == 1
        write(node, size_bytes=40_000)

        assert client.fetch()[KEY].records
        assert client.repeats == 1


def test_records_are_sent_again_when_the_offset_has_not_moved(client):
    client.offsets[KEY] -= 1
    assert [offset for offset, _ in client.fetch()[KEY].records] == [2]


def test_divergence_is_reported_when_the_last_fetched_epoch_has_ended(client):
    request = client.request()
    request.topics[0].partitions[0].last_fetched_epoch = 0
    client.send(request)
    assert client.take_response().responses[0].partitions[0].diverging_epoch.end_offset == 0


def test_repeated_fetch_gets_no_records_when_its_permission_is_revoked_during_the_wait(client):
    client.send()
    client.node.deny(KEY[0])
    write(client.node)
    assert client.repeats == 1
    assert {(part.error, part.records) for part in client.receive().values()} == {
        (ErrorCode.TOPIC_AUTHORIZATION_FAILED, ())
    }


@pytest.mark.parametrize("max_wait_ms", [1000, LONG_MS])
def test_fetch_waits_for_its_own_time_when_an_earlier_one_was_answered_early(client, max_wait_ms):
    client.send()
    advance_time(client.node, 100)
    write(client.node)
    client.receive()

    client.send(max_wait_ms=max_wait_ms)

    advance_time(client.node, max_wait_ms / 1000 - 0.5)
    assert not client.answers
    advance_time(client.node, 0.5)
    assert client.answers


def test_nothing_waits_when_the_client_has_disconnected(client):
    async def disconnect():
        client.served.connection_lost(None)

    client.send()
    client.node.metadata.run(disconnect())
    client.node.run_loop()
    assert client.node.partitions.find(*KEY).readers.waiting_count == 0
    assert client.node.services.fetch_sessions.connection_bytes == 0


@pytest.mark.parametrize("still_reads", [True, False])
def test_repeated_fetch_is_served_when_the_client_closes_while_the_disk_is_read(tmp_path, monkeypatch, still_reads):
    async def fetch_and_close():
        await client.call(encode(client.request(), client.version))
        client.served.eof_received() if still_reads else client.served.connection_lost(None)

    monkeypatch.chdir(tmp_path)
    with scene(KEY[0], partitions=1, filesystem=WatchedFiles()) as node:
        client, partition = Connected(node, [KEY], version=16), node.partitions.find(*KEY)
        client.partition_max_bytes = 1
        for _ in range(20):
            write(node, size_bytes=50_000)
        partition.log.roll()
        client.offsets[KEY] = 20
        follow(client, rounds=1)
        client.offsets[KEY] = 9
        evict(partition.log.directory)

        node.metadata.run(fetch_and_close())
        while client.served.unanswered_requests:
            node.run_loop()
        client.served.connection_lost(None)

        assert client.repeats == 1 and node.disk.misses - {threading.current_thread()}
        assert partition.readers.waiting_count == node.services.fetch_sessions.connection_bytes == 0
        assert [offset for offset, _ in client.receive()[KEY].records] == [9] if still_reads else not client.answers


def test_consumer_is_throttled_when_it_gets_a_quota_at_the_end_of_the_log(client):
    client.node.services.quotas.update({QuotaEntity(client_id="c"): {QuotaKey.CONSUMER_BYTE_RATE: 1.0}})
    follow(client, rounds=1)
    write(client.node)
    client.send()
    assert client.take_response().throttle_time_ms > 0


def test_epoch_of_a_session_is_checked_when_the_same_request_arrives_twice():
    with scene(KEY[0], partitions=1) as node:
        client = Connected(node, [KEY], version=18, uses_session=True)
        follow(client, max_wait_ms=0)
        request = client.request(max_wait_ms=0)
        client.send(request)
        client.send(request)
        assert [each.error_code for each in client.answers] == [0, ErrorCode.INVALID_FETCH_SESSION_EPOCH]
