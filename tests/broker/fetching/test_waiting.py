"""When a waiting fetch is answered."""

from __future__ import annotations

import pytest
from support.fetching import Client, scene

from millstream.broker.event_loop.loop_iteration import GATHERED_S_MAX
from millstream.broker.fetching import FetchSessions
from millstream.broker.fetching.collector import COPIED_BYTES_MAX
from millstream.protocol.errors import ErrorCode
from millstream.protocol.records import ControlType

KEYS = [("orders", index) for index in range(8)]
KEY = KEYS[3]
LONG_MS = 600_000


@pytest.fixture(params=[False, True], ids=["full", "incremental"])
def client(request):
    with scene("orders", partitions=len(KEYS)) as node:
        yield Client(node, KEYS, version=16, uses_session=request.param, is_committed=True)


def write(client, key, size_bytes, producer_id=-1):
    client.node.append(key, bytes(size_bytes), producer_id)
    client.node.commit(key)


@pytest.mark.parametrize("marker", [ControlType.COMMIT, ControlType.ABORT])
@pytest.mark.parametrize("waits_first", [False, True])
def test_records_of_a_transaction_count_for_min_bytes_when_it_ends(client, marker, waits_first) -> None:
    if waits_first:
        client.send(min_bytes=1000, max_wait_ms=LONG_MS)
    write(client, KEY, 2000, producer_id=1)
    if not waits_first:
        client.send(min_bytes=1000, max_wait_ms=LONG_MS)
    assert not client.answers
    client.node.end_transaction(KEY, 1, marker)
    client.node.commit(KEY)
    assert len(client.receive()[KEY].records) == 2


def test_bytes_of_all_partitions_add_up_to_min_bytes(client) -> None:
    client.fetch()
    client.send(min_bytes=4000, max_wait_ms=LONG_MS)
    for key in (KEYS[0], KEYS[0], KEYS[1], KEYS[0]):
        assert not client.answers
        write(client, key, 1000)
    assert sum(len(part.records) for part in client.receive().values()) == 4


def test_fetch_does_not_wait_when_only_whole_batches_keep_it_below_min_bytes(client) -> None:
    client.partition_max_bytes = 1500
    write(client, KEY, 1000)
    write(client, KEY, 1000)
    assert len(client.fetch(min_bytes=1500, max_wait_ms=LONG_MS)[KEY].records) == 1


@pytest.mark.parametrize("uses_session", [False, True])
def test_response_ends_when_it_holds_too_many_records_in_memory(uses_session) -> None:
    keys = [("orders", index) for index in range(73)]
    with scene("orders", partitions=len(keys)) as node:
        client = Client(node, keys, version=16, uses_session=uses_session, is_committed=True)
        client.max_bytes = 50 << 20
        for key in keys:
            write(client, key, COPIED_BYTES_MAX // 70)
        first, second = client.fetch(min_bytes=client.max_bytes, max_wait_ms=LONG_MS), client.fetch()
        assert [key for key in first if first[key].records] == keys[:70]
        assert [key for key in second if second[key].records] == keys[70:]


def test_responses_get_shorter_when_more_consumers_share_little_memory(client) -> None:
    client.node.services.fetch_sessions = FetchSessions(
        10, choose_id=iter(range(1, 9)).__next__, response_bytes=400_000
    )
    for key in KEYS:
        write(client, key, 50_000)
    other = Client(client.node, KEYS, version=16, uses_session=True, is_committed=True)
    responses = [each.fetch() for each in (other, client, client)]
    assert [[key for key in parts if parts[key].records] for parts in responses] == [KEYS, KEYS[:4], KEYS[4:]]


def test_fetch_gets_no_records_when_its_permission_is_revoked_during_the_wait(client) -> None:
    client.send(max_wait_ms=LONG_MS)
    client.node.deny("orders")
    write(client, KEY, 10)
    denied = [(ErrorCode.TOPIC_AUTHORIZATION_FAILED, ())] * len(KEYS)
    assert [(part.error, part.records) for part in client.receive().values()] == denied


def test_fetch_is_answered_when_the_leader_epoch_changes(client) -> None:
    client.send(min_bytes=1000, max_wait_ms=LONG_MS)
    client.node.lead(KEY)
    assert client.receive()[KEY].error == ErrorCode.FENCED_LEADER_EPOCH


def test_other_partitions_wait_for_the_next_fetch_when_a_long_read_fills_the_response(client) -> None:
    for key, size_bytes in (KEYS[0], 600_000), (KEYS[0], 600_000), (KEY, 1):
        write(client, key, size_bytes)
    assert [key for key, part in client.fetch().items() if part.records] == [KEYS[0]]
    assert {key for key, part in client.fetch().items() if part.records} == {KEYS[0], KEY}


def test_fetch_waits_for_min_bytes_only_when_it_has_caught_up(client) -> None:
    client.partition_max_bytes = 1500
    for _ in range(3):
        write(client, KEY, 1000)
    for offset in range(2):
        assert client.fetch(min_bytes=100_000, max_wait_ms=LONG_MS)[KEY].records[0][0] == offset
    client.send(min_bytes=100_000, max_wait_ms=LONG_MS)
    assert not client.answers


@pytest.fixture
def busy(client):
    """Until the test ends, each iteration of the event loop brings records."""

    def arrive():
        nonlocal next_arrival
        client.node.end_of_iteration.mark_busy()
        next_arrival = client.node.metadata.loop.call_soon(arrive)

    next_arrival = client.node.metadata.loop.call_soon(arrive)
    yield
    next_arrival.cancel()


@pytest.mark.parametrize("count", [1, 30])
def test_fetches_get_several_commits_together_while_the_node_is_busy(client, busy, count) -> None:
    clients = [client, *(Client(client.node, KEYS, version=16) for _ in range(count - 1))]
    for each in clients:
        each.send(max_wait_ms=LONG_MS)

    for _ in range(2):
        write(client, KEY, 10)
        assert not any(each.answers for each in clients)
        client.node.metadata.loop.now_s += 0.51 * GATHERED_S_MAX
    client.node.run_loop()

    assert all(each.answers for each in clients)
    assert [len(each.receive()[KEY].records) for each in clients] == [2] * count


def test_fetch_is_answered_at_its_deadline_while_the_node_is_busy(client, busy) -> None:
    client.send(max_wait_ms=2)
    write(client, KEY, 10)
    assert not client.answers

    client.node.metadata.loop.now_s += 0.002
    client.node.run_loop()

    assert client.answers
    assert len(client.receive()[KEY].records) == 1


def test_leader_changes_do_not_postpone_the_deadline(client) -> None:
    client.send(max_wait_ms=2)
    client.node.partitions.find(*KEY).resign(ErrorCode.NOT_LEADER_OR_FOLLOWER)
    client.node.run_loop()
    assert not client.answers

    client.node.metadata.loop.now_s += 0.002
    client.node.run_loop()

    assert client.answers


def test_other_fetches_are_answered_when_the_first_is_abandoned_while_the_node_is_busy(client, busy) -> None:
    first, node, responses = client, client.node, []
    first.send(max_wait_ms=LONG_MS)
    write(first, KEY, 10)
    other = Client(node, KEYS[:1], version=16)
    other.send(max_wait_ms=LONG_MS)
    write(other, KEYS[0], 10)

    first.pending.deliver_to(responses.append)
    first.pending.abandon()
    node.metadata.loop.now_s += GATHERED_S_MAX
    node.run_loop()

    assert responses == [None]
    assert other.receive()[KEYS[0]].records


@pytest.mark.parametrize("producers", [0, 1, 2, 12, 256])
def test_fetch_waits_for_no_timer_however_many_producers_wait_for_the_disk(client, producers):
    for _ in range(3):
        client.send(max_wait_ms=LONG_MS)
        client.node.append(KEY, b"record")
        for _ in range(producers):
            client.node.partitions.when_durable(lambda: None)
        client.node.commit(KEY)
        assert client.answers
        assert len(client.receive()[KEY].records) == 1
