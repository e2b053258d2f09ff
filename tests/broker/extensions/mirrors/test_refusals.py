"""Each partition advances by itself, whatever the other cluster refuses. One that does not is not shown as healthy."""

from __future__ import annotations

import itertools
import json
import os
import socket
import threading
from contextlib import contextmanager

import pytest
from support.mirrors import connected
from support.mirrors.commands import Commands, delete_mirrors, setting, values
from support.mirrors.proxy import proxied_node
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import create_topic, deliver, producer
from support.waiting import wait_until

from millstream.broker.client.comparing import Log
from millstream.broker.client.mirrors import describe_mirror
from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.client.records import delete_records
from millstream.broker.extensions.mirrors.outgoing.rounds import transaction_timeout_ms
from millstream.broker.tools.cli.app import run
from millstream.protocol import ApiKey, ErrorCode
from millstream.protocol.messages.fetch import FetchResponse
from millstream.protocol.messages.find_coordinator import GROUP_KEY, TRANSACTION_KEY
from millstream.protocol.messages.metadata import MetadataResponseBroker
from millstream.protocol.messages.topics import CreatableTopicResult, CreateTopicsResponse
from millstream.protocol.messages.transactions import InitProducerIdResponse
from millstream.protocol.records import build_batch, iterate_batches, read_records

pytestmark = pytest.mark.slow
FEW = {"transaction.state.log.num.partitions": "1"}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with BrokerProcess(tmp_path_factory.mktemp("here"), FEW) as started:
        yield started


@pytest.fixture(scope="module")
def proxy(tmp_path_factory):
    with proxied_node(tmp_path_factory.mktemp("other"), FEW) as started:
        yield started


@pytest.fixture
def other(proxy):
    yield proxy
    proxy.changes.clear()


@pytest.fixture
def here(node):
    return node.bootstrap


@pytest.fixture
def mirror(request, here, capfd):
    """Its name is that of the test's topic. It ends with the test, because the next one changes the proxy."""
    commands = Commands(request.node.name.removeprefix("test_")[:30], here, capfd)
    yield commands
    commands.run("failover")
    assert not commands.run("delete")[0]


@pytest.fixture(autouse=True)
def without_earlier_mirrors(here):
    yield
    delete_mirrors(here)


def numbers(first, end):
    return [b"%d" % number for number in range(first, end)]


def write(bootstrap, topic, found, **settings):
    deliver(producer(bootstrap, **settings), topic, [{"value": value} for value in found])


def compare_again(mirror):
    """A mirror with new settings compares its last batches, as after a restart."""
    assert not mirror.run("alter", "--set", "fetch.backoff.ms=49")[0]


# --- incoming ---


@pytest.mark.exhaustive
def test_source_that_builds_its_batches_for_each_fetch_is_copied(mirror, here, other):
    def rebuild(request, ask):
        """Each batch begins two records before the offset that was asked for."""
        wanted = request.topics[0].partitions[0]
        offset, wanted.fetch_offset, wanted.partition_max_bytes, request.max_bytes = wanted.fetch_offset, 0, 9999, 9999
        response = ask()
        data = response.responses[0].partitions[0]
        stored = bytes(data.records or b"")
        records = [
            record
            for position, header in iterate_batches(stored)
            for record in read_records(stored, position, header, decompressed_bytes_max=9999)
        ][max(0, offset - 2) : offset + 3]
        has_new = records and records[-1].offset >= offset
        data.records = build_batch(records, base_offset=records[0].offset, partition_leader_epoch=0) if has_new else b""
        return response

    other.changes[ApiKey.FETCH] = rebuild
    write(other.direct, mirror.name, numbers(0, 10))
    mirror.create("--from", other.bootstrap)
    wait_until(lambda: values(here, mirror.name) == numbers(0, 10))
    compare_again(mirror)
    write(other.direct, mirror.name, numbers(10, 20))
    wait_until(lambda: values(here, mirror.name) == numbers(0, 20))
    assert mirror.states() == {f"{mirror.name}-0": "MIRRORING"}


@pytest.mark.exhaustive
def test_throttled_answers_without_partitions_are_asked_again(mirror, here, other):
    create_topic(other.direct, mirror.name, 3)
    records = [{"value": b"1", "partition": index} for index in range(3)]
    deliver(producer(other.direct), mirror.name, records)
    mirror.create("--from", other.bootstrap)
    mirror.wait_until_synced()
    is_throttled = itertools.cycle([True, True, False])
    other.changes[ApiKey.FETCH] = lambda _, ask: FetchResponse(throttle_time_ms=10) if next(is_throttled) else ask()
    compare_again(mirror)
    deliver(producer(other.direct), mirror.name, records)
    wait_until(lambda: [values(here, mirror.name, index) for index in range(3)] == [[b"1", b"1"]] * 3)


@pytest.mark.exhaustive
def test_wrong_leader_epochs_of_old_metadata_do_not_stop_the_copy(mirror, here, other):
    def before_version_9(_, ask):
        response = ask()
        for each in response.api_keys:
            each.max_version = 8 if each.api_key == ApiKey.METADATA else each.max_version
        return response

    def other_epochs(_, ask):
        response = ask()
        for partition in [each for topic in response.topics for each in topic.partitions]:
            partition.leader_epoch += 1
        return response

    other.changes |= {ApiKey.API_VERSIONS: before_version_9, ApiKey.METADATA: other_epochs}
    write(other.direct, mirror.name, numbers(0, 3))
    mirror.create("--from", other.bootstrap)
    wait_until(lambda: values(here, mirror.name) == numbers(0, 3))


@pytest.mark.exhaustive
def test_damaged_and_withheld_partitions_are_stalled_while_others_go_on(mirror, here, other):
    def spoil(_, ask):
        response = ask()
        for data in [each for topic in response.responses for each in topic.partitions if each.records]:
            stored = bytes(data.records)
            data.records = (stored[:-1] + b"\xff", b"", stored)[data.partition_index]
        return response

    other.changes[ApiKey.FETCH] = spoil
    create_topic(other.direct, mirror.name, 3)
    deliver(producer(other.direct), mirror.name, [{"value": b"1", "partition": index} for index in range(3)])
    mirror.create("--from", other.bootstrap, "--set", "request.timeout.ms=2000")

    wait_until(lambda: list(mirror.states().values()) == ["STALLED", "STALLED", "MIRRORING"])
    wait_until(lambda: values(here, mirror.name, 2) == [b"1"])
    assert "the source sends a damaged batch at offset 0" in mirror.run("status")[1]
    other.changes.clear()
    wait_until(lambda: set(mirror.states().values()) == {"MIRRORING"} and values(here, mirror.name) == [b"1"])


# --- outgoing ---


@pytest.mark.exhaustive
@pytest.mark.parametrize("shows_limit", [True, False], ids=["known", "hidden"])
def test_small_limit(shows_limit, here, other, capfd):
    """Batches of both kinds are split: those that were joined, and those that were stored too large."""

    def hide(_, ask):
        response = ask()
        for result in response.results:
            result.error_code, result.configs = ErrorCode.TOPIC_AUTHORIZATION_FAILED, []
        return response

    mirror = Commands(f"limit-{shows_limit}", here, capfd)
    if not shows_limit:
        other.changes[ApiKey.DESCRIBE_CONFIGS] = hide
    create_topic(other.direct, mirror.name, configs={"max.message.bytes": "10000"})
    records = [os.urandom(1000) for _ in range(100)]
    write(here, mirror.name, records[:50], batch_num_messages=1)
    write(here, mirror.name, records[50:], linger_ms=200)
    mirror.create("--to", other.bootstrap, "--set", "topic.properties.exclude=max.message.bytes")
    wait_until(lambda: values(other.direct, mirror.name) == records)
    assert not mirror.run("delete")[0]


def test_refused_partitions_neither_stop_others_nor_abort_their_records(mirror, here, other):
    refused = f"{mirror.name}-refused"
    create_topic(here, refused, 4, configs={"message.timestamp.after.max.ms": str(2**62)})
    deliver(producer(here), refused, [{"value": b"x", "partition": n, "timestamp": 2**42} for n in range(4)])
    write(here, mirror.name, numbers(0, 10))
    mirror.create("--to", other.bootstrap)

    wait_until(lambda: values(other.direct, mirror.name) == numbers(0, 10))
    wait_until(lambda: list(mirror.states().values()) == ["MIRRORING", *["FAILED"] * 4])
    with connected(other.direct) as client:
        assert Log(client, (mirror.name, 0)).record_at(0).value == b"0"


@pytest.mark.exhaustive
def test_partitions_whose_errors_end_the_transaction_do_not_stop_others(mirror, here, other):
    """After such an error, the batch may be in the log."""
    broken = f"{mirror.name}-broken"

    def fail(_, ask):
        response = ask()
        for topic in response.responses:
            for each in topic.partition_responses if topic.name == broken else ():
                each.error_code = ErrorCode.UNKNOWN_SERVER_ERROR
        return response

    other.changes[ApiKey.PRODUCE] = fail
    create_topic(here, broken, 4)
    deliver(producer(here), broken, [{"value": b"x", "partition": index} for index in range(4)])
    write(here, mirror.name, numbers(0, 10))
    mirror.create("--to", other.bootstrap)

    wait_until(lambda: values(other.direct, mirror.name) == numbers(0, 10))
    wait_until(lambda: list(mirror.states().values()) == ["MIRRORING", *["FAILED"] * 4])
    other.changes.clear()
    wait_until(lambda: [values(other.direct, broken, index) for index in range(4)] == [[b"x"]] * 4)


@contextmanager
def closed_port():
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        yield closed.getsockname()[1]


def with_leader_at(port, name):
    """A change for Metadata."""

    def move_away(_, ask):
        response = ask()
        response.brokers.append(MetadataResponseBroker(node_id=99, host="127.0.0.1", port=port))
        for each in [each for topic in response.topics if topic.name == name for each in topic.partitions]:
            each.leader_id = 99
        return response

    return {ApiKey.METADATA: move_away}


def with_coordinator_at(port, key_type):
    def move_away(request, ask):
        response = ask()
        for each in response.coordinators if request.key_type == key_type else ():
            each.node_id, each.port = 99, port
        return response

    return {ApiKey.FIND_COORDINATOR: move_away}


@pytest.mark.exhaustive
@pytest.mark.parametrize("has_begun", [False, True], ids=["at once", "later"])
def test_leader_that_cannot_be_reached_does_not_stop_others(has_begun, here, other, capfd):
    mirror = Commands(f"far-{has_begun}", here, capfd)
    far = f"{mirror.name}-far"
    with closed_port() as port:
        for topic in (mirror.name, far):
            create_topic(here, topic)
        if not has_begun:
            other.changes |= with_leader_at(port, far)
        mirror.create("--to", other.bootstrap)
        if has_begun:
            wait_until(lambda: len(mirror.states()) == 2)
            other.changes |= with_leader_at(port, far)
        for topic in (far, mirror.name):
            write(here, topic, numbers(0, 10))

        wait_until(lambda: values(other.direct, mirror.name) == numbers(0, 10))
        wait_until(lambda: f"127.0.0.1:{port}" in mirror.run("status")[1])
        assert mirror.states()[f"{far}-0"] == "STALLED"
        other.changes.clear()
    wait_until(lambda: values(other.direct, far) == numbers(0, 10))
    assert not mirror.run("delete")[0]


def lags(mirror):
    return {topic.name: topic.partitions[0].lag for topic in mirror.status().topics}


@pytest.mark.exhaustive
@pytest.mark.parametrize("has_begun", [False, True], ids=["at once", "later"])
@pytest.mark.parametrize("part", ["coordinator", "table"])
def test_mirror_that_cannot_reach_what_all_records_need_is_stalled(part, has_begun, here, other, capfd):
    mirror = Commands(f"no-{part}-{has_begun}", here, capfd)
    topics = [f"{mirror.name}-{number}" for number in range(2)]
    for topic in topics:
        write(here, topic, numbers(0, 5))
    with closed_port() as port:
        table = f"mirror-offsets.{mirror.name}.internal"
        away = with_leader_at(port, table) if part == "table" else with_coordinator_at(port, TRANSACTION_KEY)
        other.changes |= {} if has_begun else away
        mirror.create("--to", other.bootstrap, "--set=request.timeout.ms=2000", f"--set=groups.include={mirror.name}")
        if has_begun:
            wait_until(lambda: lags(mirror) == dict.fromkeys(topics, 0))
            other.changes |= away
        for topic in topics:
            write(here, topic, numbers(5, 10))
            assert lags(mirror).get(topic) != 0

        wait_until(lambda: list(mirror.states().values()) == ["STALLED"] * 2 and f":{port}" in mirror.status().problem)
        capfd.readouterr()
        assert not run(["mirrors", "list", "--json", "-b", here])
        assert [each["stalled"] for each in json.loads(capfd.readouterr().out) if each["name"] == mirror.name] == [2]
        assert mirror.run("sync")[0] == 1
        if has_begun and part == "coordinator":
            with connected(here) as source, connected(other.direct) as target:
                commit_offsets(source, mirror.name, {(topics[0], 0): 3})
                wait_until(lambda: committed_offsets(target, mirror.name) == {(topics[0], 0): 3})
        other.changes.clear()
    wait_until(lambda: [values(other.direct, topic) for topic in topics] == [numbers(0, 10)] * 2)
    with connected(other.direct) as client:
        assert Log(client, (topics[0], 0)).end() <= 12  # two markers, and no aborted record
    assert not mirror.run("delete")[0]


@pytest.mark.exhaustive
def test_error_is_shown_while_it_is_retried_until_a_long_timeout(mirror, here, other):
    write(here, mirror.name, numbers(0, 5))
    with closed_port() as port:
        other.changes |= with_coordinator_at(port, TRANSACTION_KEY)
        mirror.create("--to", other.bootstrap, "--set=request.timeout.ms=600000")
        wait_until(lambda: list(mirror.states().values()) == ["STALLED"] and f":{port}" in mirror.status().problem)
        other.changes.clear()
    wait_until(lambda: values(other.direct, mirror.name) == numbers(0, 5))


@pytest.mark.exhaustive
def test_records_do_not_wait_for_the_coordinator_of_a_group(mirror, here, other):
    write(here, mirror.name, numbers(0, 5))
    with connected(here) as client:
        commit_offsets(client, mirror.name, {(mirror.name, 0): 3})
    with closed_port() as port:
        [move_away], was_asked = with_coordinator_at(port, GROUP_KEY).values(), threading.Event()

        def note(request, ask):
            if request.key_type == GROUP_KEY:
                was_asked.set()
            return move_away(request, ask)

        other.changes[ApiKey.FIND_COORDINATOR] = note
        mirror.create("--to", other.bootstrap, "--set=request.timeout.ms=600000", f"--set=groups.include={mirror.name}")
        wait_until(was_asked.is_set)
        write(here, mirror.name, numbers(5, 10))
        wait_until(lambda: values(other.direct, mirror.name) == numbers(0, 10))
        other.changes.clear()


@pytest.mark.exhaustive
def test_target_that_allows_only_short_transactions_gets_records(mirror, here, other):
    def limit(request, ask):
        if request.transaction_timeout_ms > 20_000:
            return InitProducerIdResponse(error_code=ErrorCode.INVALID_TRANSACTION_TIMEOUT)
        return ask()

    other.changes[ApiKey.INIT_PRODUCER_ID] = limit
    write(here, mirror.name, numbers(0, 5))
    mirror.create("--to", other.bootstrap)
    wait_until(lambda: values(other.direct, mirror.name) == numbers(0, 5))


@pytest.mark.exhaustive
@pytest.mark.parametrize("timeout_s", [1, pytest.param(8, marks=pytest.mark.exhaustive)])
def test_record_that_needs_longer_than_the_timeout_gets_more_time(timeout_s, here, other, capfd):
    mirror, timeouts_ms = Commands(f"patient-{timeout_s}", here, capfd), []

    def note(request, ask):
        timeouts_ms.append(request.transaction_timeout_ms)
        return ask()

    def slow_line(request, ask):
        if any(topic.name == mirror.name for topic in request.topic_data):
            threading.Event().wait(timeout_s + 0.5)
        return ask()

    other.changes |= {ApiKey.PRODUCE: slow_line, ApiKey.INIT_PRODUCER_ID: note}
    video = os.urandom(500_000)
    write(here, mirror.name, [video])
    mirror.create("--to", other.bootstrap, f"--set=request.timeout.ms={timeout_s}000")

    wait_until(lambda: values(other.direct, mirror.name) == [video])
    assert set(timeouts_ms) == {60_000}, "one timeout may be an outage"
    assert not mirror.run("delete")[0]


@pytest.mark.parametrize(
    ("present_s", "needed_s", "timeout_s"),
    [(60, 0, 60), (60, 30, 60), (60, 70, 200), (200, 90, 200), (200, 0, 60), (200, 999, 900)],
)
def test_transaction_is_long_only_while_a_record_needs_it(present_s, needed_s, timeout_s):
    assert transaction_timeout_ms(present_s * 1000, needed_s) == timeout_s * 1000


def test_commit_whose_connection_is_lost_is_followed_by_a_new_epoch(mirror, here, other):
    """The lost request can still arrive, and would commit a part of the next transaction."""
    epochs = []

    def lose_first(request, ask):
        epochs.append(request.producer_epoch)
        if len(epochs) == 1:
            raise ConnectionResetError
        return ask()

    other.changes[ApiKey.END_TXN] = lose_first
    write(here, mirror.name, numbers(0, 3))
    mirror.create("--to", other.bootstrap)

    wait_until(lambda: values(other.direct, mirror.name) == numbers(0, 3))
    assert epochs[0] < epochs[1]


@pytest.mark.parametrize("policy", ["compact", "delete"])
def test_table_with_hidden_settings_is_used_only_if_it_is_compacted(policy, here, other, capfd):
    def hide_table(_, ask):
        response = ask()
        for result in response.results:
            if result.resource_name == table:
                result.error_code, result.configs = ErrorCode.TOPIC_AUTHORIZATION_FAILED, []
        return response

    mirror = Commands(f"hidden-{policy}", here, capfd)
    table = f"mirror-offsets.{mirror.name}.internal"
    other.changes[ApiKey.DESCRIBE_CONFIGS] = hide_table
    create_topic(other.direct, table, configs={"cleanup.policy": policy})
    write(here, mirror.name, numbers(0, 3))
    mirror.create("--to", other.bootstrap)

    if policy == "compact":
        wait_until(lambda: values(other.direct, mirror.name) == numbers(0, 3))
    else:
        wait_until(lambda: "cleanup.policy=compact" in fault_of(mirror, here))
        assert values(other.direct, table) == []


def test_table_is_not_created_without_its_policy(mirror, here, other):
    def refuse_compaction(request, ask):
        [topic] = request.topics
        if any(each.value == "compact" for each in topic.configs):
            return CreateTopicsResponse(topics=[CreatableTopicResult(name=topic.name, error_code=44)])
        return ask()

    other.changes[ApiKey.CREATE_TOPICS] = refuse_compaction
    write(here, mirror.name, numbers(0, 3))
    mirror.create("--to", other.bootstrap)

    wait_until(lambda: "refuses the compacted topic" in fault_of(mirror, here))
    with connected(other.direct) as client:
        assert not [topic.name for topic in client.topics(None) if mirror.name in topic.name]


def fault_of(mirror, here):
    with connected(here) as client:
        return describe_mirror(client, mirror.name).fault


@pytest.mark.exhaustive
@pytest.mark.parametrize("size_bytes", [500_000, 10], ids=["too large for the line", "small"])
def test_record_without_an_answer_does_not_stop_others(size_bytes, here, other, capfd):
    mirror = Commands(f"unanswered-{size_bytes}", here, capfd)
    large, small, is_fast = f"{mirror.name}-a", f"{mirror.name}-b", threading.Event()

    def delay(request, ask):
        if any(topic.name == large for topic in request.topic_data) and not is_fast.is_set():
            is_fast.wait()
            raise ConnectionResetError
        return ask()

    other.changes[ApiKey.PRODUCE] = delay
    video = os.urandom(size_bytes)
    write(here, large, [video])
    write(here, small, numbers(0, 10))
    mirror.create("--to", other.bootstrap, "--set", "request.timeout.ms=2000")

    wait_until(lambda: values(other.direct, small) == numbers(0, 10))
    assert mirror.states()[f"{large}-0"] == "STALLED"
    is_fast.set()
    wait_until(lambda: values(other.direct, large) == [video])
    assert not mirror.run("delete")[0]


@pytest.mark.exhaustive
def test_large_records_get_their_turn_beside_a_busy_topic(mirror, here, other):
    """The busy topic has an idle partition, which is always first in the line."""
    busy, large, is_done = f"{mirror.name}-a", f"{mirror.name}-b", threading.Event()
    create_topic(here, busy, 2)
    create_topic(here, large, configs={"max.message.bytes": "5000000"})
    clicks = producer(here, linger_ms=0)

    def click_first(_, ask):
        """So the busy topic has a new record in each round."""
        if not is_done.is_set():
            deliver(clicks, busy, [{"value": b"click", "partition": 1}])
        return ask()

    other.changes[ApiKey.END_TXN] = click_first
    deliver(clicks, busy, [{"value": b"click", "partition": 1}])
    videos = [os.urandom(1_500_000) for _ in range(3)]
    write(here, large, videos, message_max_bytes=5_000_000, batch_num_messages=1)
    mirror.create("--to", other.bootstrap)
    wait_until(lambda: values(other.direct, large) == videos)
    is_done.set()


@pytest.mark.exhaustive
def test_setting_that_a_policy_refuses_is_named_and_the_topic_is_copied(mirror, here, other):
    def create(request, ask):
        [topic] = request.topics
        if any(each.name == "segment.bytes" for each in topic.configs):
            return CreateTopicsResponse(topics=[CreatableTopicResult(name=topic.name, error_code=44)])
        return ask()

    def refuse(request, ask):
        request.validate_only = True
        response = ask()
        response.responses[0].error_code, response.responses[0].error_message = 44, "below the minimum"
        return response

    other.changes |= {ApiKey.CREATE_TOPICS: create, ApiKey.INCREMENTAL_ALTER_CONFIGS: refuse}
    create_topic(here, mirror.name, configs={"segment.bytes": "26214400", "retention.ms": "-1"})
    write(here, mirror.name, numbers(0, 3))
    mirror.create("--to", other.bootstrap)

    wait_until(lambda: values(other.direct, mirror.name) == numbers(0, 3))
    assert setting(other.direct, mirror.name, "retention.ms") == "-1"
    assert "below the minimum" in mirror.wait_until_synced()
    mirror.wait_for_remark(f"segment.bytes of {mirror.name}: it is 26214400 at the source")


@pytest.mark.exhaustive
@pytest.mark.parametrize("timestamps", ["CreateTime", "LogAppendTime"])
def test_group_goes_on_at_its_record_when_the_table_has_no_entry_for_it(timestamps, here, other, capfd):
    mirror = Commands(f"no-entry-{timestamps}", here, capfd)
    create_topic(other.direct, mirror.name, configs={"message.timestamp.type": timestamps})
    writer = producer(here, transactional_id=mirror.name, linger_ms=0, retry_backoff_ms=1)
    writer.init_transactions()
    for value in numbers(0, 110):  # more than the entries of one round
        writer.begin_transaction()
        writer.produce(mirror.name, value)
        writer.commit_transaction()
    with connected(here) as client:
        for count in (50, 51, 52):
            commit_offsets(client, f"read-{count}", {(mirror.name, 0): 2 * count - 1})
    mirror.create("--to", other.bootstrap)
    mirror.wait_until_synced()
    with connected(other.direct) as client:
        for count in (50, 51, 52):
            offset, log = committed_offsets(client, f"read-{count}")[mirror.name, 0], Log(client, (mirror.name, 0))
            assert [record.value for record in log.records(offset, log.end())] == numbers(count, 110)
    assert not mirror.run("delete")[0]


@pytest.mark.exhaustive
def test_way_back_is_open_after_a_transaction_that_was_open_at_the_promotion(mirror, here, other, capfd):
    write(other.direct, mirror.name, [b"committed"])
    writer = producer(other.direct, transactional_id=mirror.name)
    writer.init_transactions()
    writer.begin_transaction()
    deliver(writer, mirror.name, [{"value": b"open"}])
    mirror.create("--from", other.bootstrap)
    assert not mirror.run("promote")[0]
    deliver(writer, mirror.name, [{"value": b"open, too"}])
    writer.abort_transaction()
    write(here, mirror.name, [b"new"])

    back = Commands("back", here, capfd)
    back.create("--to", other.bootstrap, topics=mirror.name)
    wait_until(lambda: values(other.direct, mirror.name) == [b"committed", b"new"])
    assert not back.run("delete")[0]


@pytest.mark.exhaustive
def test_late_way_back_is_open_when_the_copied_records_have_expired_here(mirror, here, other, capfd):
    write(other.direct, mirror.name, [b"old"])
    mirror.create("--from", other.bootstrap)
    assert not mirror.run("promote")[0]
    with connected(here) as client:
        delete_records(client, {(mirror.name, 0): 2})
    write(here, mirror.name, [b"new"])

    back = Commands("late-back", here, capfd)
    back.create("--to", other.bootstrap, topics=mirror.name)
    wait_until(lambda: values(other.direct, mirror.name) == [b"old", b"new"])
    assert not back.run("delete")[0]
