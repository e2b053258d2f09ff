"""What the broker keeps for a client without a fetch session."""

from __future__ import annotations

import random
import sys
import tracemalloc

import pytest
from support.fetching import Client, scene

from millstream.broker.fetching import sessions
from millstream.broker.fetching.session import TARGET_BYTES
from millstream.broker.network.request import CloseConnection
from millstream.protocol import ProtocolError, decode, encode
from millstream.protocol.messages.fetch import FetchRequest

KEYS = [("orders", index) for index in range(130)]


@pytest.fixture(scope="module")
def node():
    with scene("orders", partitions=len(KEYS)) as node:
        node.append(KEYS[2], b"first")
        node.commit(KEYS[2])
        yield node


def calls_in_broker(client) -> int:
    calls = []
    sys.setprofile(lambda frame, event, _: event == "call" and calls.append(frame.f_globals.get("__name__", "")))
    try:
        client.send()
    finally:
        sys.setprofile(None)
    return sum(name.startswith("millstream.broker") for name in calls)


@pytest.mark.parametrize(("version", "uses_session"), [(4, False), (11, False), (12, False), (18, False), (18, True)])
def test_quiet_partitions_cost_no_calls(node, version, uses_session) -> None:
    few, many = (Client(node, keys, version=version, uses_session=uses_session) for keys in (KEYS[:12], KEYS))
    few.fetch()
    many.fetch()
    assert calls_in_broker(many) == calls_in_broker(few)


def test_quiet_topics_cost_no_calls_with_read_committed() -> None:
    keys = [(f"topic-{number}", 0) for number in range(40)]
    with scene(*dict(keys), partitions=1) as node:
        few, many = (Client(node, some, version=16, is_committed=True) for some in (keys[:12], keys))
        few.fetch()
        many.fetch()
        assert calls_in_broker(many) == calls_in_broker(few)


def test_incremental_session_takes_less_memory_than_it_counts(node) -> None:
    client = Client(node, KEYS, version=16, uses_session=True)
    Client(node, KEYS, version=16, uses_session=True).fetch()
    tracemalloc.start()
    try:
        client.fetch()
        assert tracemalloc.get_traced_memory()[0] < len(KEYS) * TARGET_BYTES
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("version", range(19))
def test_response_is_the_same_when_a_partition_is_named_twice_or_has_tags(node, version) -> None:
    client = Client(node, KEYS[:12], version=version)
    usual, twice, tagged = client.request(), client.request(), client.request()
    twice.topics[0].partitions.append(twice.topics[0].partitions[2])
    tagged.topics[0].partitions[4].unknown_tagged_fields = [(99, bytes(31))]
    for request in (usual, usual, twice, usual, tagged, usual):
        client.send(request)
    assert client.answers[0].responses[0].partitions[2].records
    assert client.answers == client.answers[:1] * 6


@pytest.mark.parametrize("version", [4, 12, 16])
def test_changed_request_is_refused_only_if_the_decoder_refuses_it(node, version) -> None:
    rng, client = random.Random(version), Client(node, KEYS[:12], version=version)
    for _ in range(200):
        body = bytearray(encode(client.request(), version))
        body[rng.randrange(25, len(body))] = rng.choice([0, 1, 2, 127, 128, 255])
        try:
            named = {
                each.partition for topic in decode(FetchRequest, version, body).topics for each in topic.partitions
            }
        except ProtocolError as error:
            if "after the end" not in str(error):  # the broker ignores such bytes
                with pytest.raises((ProtocolError, CloseConnection)):
                    node.metadata.run(client.call(body))
            continue
        node.metadata.run(client.call(body))
        assert {each.partition_index for topic in client.answers.pop().responses for each in topic.partitions} == named


@pytest.mark.parametrize("keys", [KEYS, KEYS[:1]], ids=["many", "one"])
def test_memory_is_counted_and_released_with_the_connection(node, keys) -> None:
    kept, client = node.services.fetch_sessions, Client(node, keys, version=4)
    Client(node, KEYS, version=4).fetch()
    before, request = kept.connection_bytes, client.request()
    tracemalloc.start()
    try:
        client.send(request)
        client.answers.clear()
        assert tracemalloc.get_traced_memory()[0] < kept.connection_bytes - before
    finally:
        tracemalloc.stop()
    for callback in client.connection.on_disconnect.values():
        callback()
    assert kept.connection_bytes == before


def test_client_is_served_when_no_memory_is_left_for_its_session(node, monkeypatch) -> None:
    before, client = node.services.fetch_sessions.connection_bytes, Client(node, KEYS, version=16)
    monkeypatch.setattr(sessions, "CONNECTION_BYTES_MAX", before + 1000)
    client.send()
    assert client.expected() == client.receive()
    assert node.services.fetch_sessions.connection_bytes == before
