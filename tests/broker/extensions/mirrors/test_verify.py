"""`mirrors verify` finds what is planted, and `sync`, `promote` and `status` do not say that all is well then."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
import time

import pytest
from support.mirrors import connected
from support.mirrors.commands import Commands, alter, delete_mirrors, values
from support.mirrors.proxy import proxied_node
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import consumer, create_topic, deliver, producer, take
from support.waiting import wait_until

from millstream.broker.client.comparing import Log
from millstream.broker.client.offsets import commit_offsets
from millstream.broker.client.records import delete_records
from millstream.broker.client.topics import delete_topic
from millstream.broker.extensions.mirrors.verify.compacted import SEARCHED_OFFSETS_MAX
from millstream.broker.extensions.mirrors.verify.comparison import Verifier
from millstream.broker.extensions.mirrors.verify.records import Cleanup, Comparison, Side, Stretch
from millstream.broker.operations.mirror_settings import parse_settings
from millstream.broker.tools.cli.app import run
from millstream.protocol import ApiKey, ErrorCode
from millstream.protocol.messages.committed_offsets import (
    OffsetCommitResponse,
    OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
)
from millstream.protocol.messages.list_offsets import LATEST
from millstream.protocol.records import build_batch, iterate_batches, read_records

pytestmark = pytest.mark.slow
SETTINGS = {
    "transaction.state.log.num.partitions": "1",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}
DIFFERS = 3
RECORDS = [{"key": b"%d" % n, "value": b"value %d" % n, "headers": [("number", b"%d" % n)]} for n in range(300)]


@pytest.fixture(scope="module")
def here(tmp_path_factory):
    with BrokerProcess(tmp_path_factory.mktemp("here"), SETTINGS) as node:
        yield node.bootstrap


@pytest.fixture(scope="module")
def proxy(tmp_path_factory):
    with proxied_node(tmp_path_factory.mktemp("other"), SETTINGS) as started:
        yield started


@pytest.fixture
def other(proxy):
    yield proxy
    proxy.changes.clear()


@pytest.fixture(autouse=True)
def without_earlier_mirrors(here):
    yield
    delete_mirrors(here)


@pytest.fixture
def mirror(request, here, capfd):
    """Its name is that of the test's topic and group. It refreshes only once, so that it mends nothing."""
    name = "".join(filter(str.isalnum, request.node.name.removeprefix("test_")))
    commands = Commands(name[:15] + name[-15:], here, capfd)
    rarely = ["--set", "mirror.metadata.refresh.interval.ms=3600000", "--set", f"groups.include={commands.name}"]
    commands.begin = lambda *options: commands.create(*options, *rarely, "--set", f"acls.include=topic;{commands.name}")
    yield commands
    commands.run("failover")
    assert not commands.run("delete")[0]


def with_changed_records(change):
    """A change for Fetch. `change` gets the records of a batch, and returns others."""

    def answer(_, ask):
        response = ask()
        for data in [each for topic in response.responses for each in topic.partitions]:
            stored, data.records = bytes(data.records or b""), b""
            for position, header in iterate_batches(stored):
                records = read_records(stored, position, header, decompressed_bytes_max=1 << 20)
                if header.is_control or not (records[0].value or b"").startswith(b"value"):
                    data.records += stored[position : position + header.size_bytes]
                else:
                    data.records += build_batch(
                        change(records),
                        base_offset=header.base_offset,
                        last_offset=header.last_offset,
                        partition_leader_epoch=header.partition_leader_epoch,
                    )
        return response

    return answer


def spoil(records):
    for record in records:
        record.headers = [] if record.key == b"150" else record.headers
    return [record for record in records if record.key != b"160"]


@pytest.mark.exhaustive
@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_copy_with_a_changed_and_a_missing_record(policy, mirror, other):
    create_topic(other.direct, mirror.name, configs={"cleanup.policy": policy})
    deliver(producer(other.direct, linger_ms=100), mirror.name, RECORDS)
    other.changes[ApiKey.FETCH] = with_changed_records(spoil)
    mirror.begin("--from", other.bootstrap)
    mirror.wait_until_synced()
    assert mirror.run("verify") == (
        0,
        "Compared 299 records in 1 partition, and the offsets of 0 groups. Both sides are equal.\n",
    )
    other.changes.clear()

    code, said = mirror.run("verify")

    assert code == DIFFERS
    assert "1 records differ, the first at offset 150" in said
    missing = (
        "the copy lacks 1 records, the first at offset 160"
        if policy == "delete"
        else "2 keys have another newest value"
    )
    assert missing in said
    assert mirror.run("verify", "--sample", "200")[0] == DIFFERS


@pytest.mark.exhaustive
def test_target_with_a_changed_and_deleted_records(mirror, here, other):
    deliver(producer(here, linger_ms=100), mirror.name, RECORDS)
    mirror.begin("--to", other.bootstrap)
    mirror.wait_until_synced()
    assert mirror.run("verify")[0] == 0

    other.changes[ApiKey.FETCH] = with_changed_records(spoil)
    with connected(other.direct) as client:
        delete_records(client, {(mirror.name, 0): 5})
    code, said = mirror.run("verify", "--json")

    assert code == DIFFERS
    assert [each["why"] for each in json.JSONDecoder().raw_decode(said)[0]["differences"]] == [
        "the copy lacks 6 records, the first at offset 0 of the source",
        "1 records differ, the first at offset 150 of the source",
    ]
    assert mirror.run("sync")[0] == DIFFERS


@pytest.mark.exhaustive
def test_target_may_delete_expired_records_before_the_source(mirror, here, other):
    deliver(producer(here), mirror.name, [{"value": b"expired", "timestamp": 1000}, {"value": b"new"}])
    mirror.begin("--to", other.bootstrap)
    mirror.wait_until_synced()
    with connected(other.direct) as client:
        delete_records(client, {(mirror.name, 0): 1})
    assert mirror.run("sync")[0] == 0
    code, said = mirror.run("verify")
    assert (code, "retention has deleted 1 records at the copy" in said) == (0, True)
    assert "Apart from that, both sides are equal" in said


@pytest.mark.exhaustive
@pytest.mark.parametrize("sample", [[], ["--sample", "2"]], ids=["all", "sample"])
def test_target_may_lack_records_for_its_size_only_when_it_is_full(sample, mirror, here, other):
    create_topic(here, mirror.name, configs={"retention.bytes": "50000"})
    deliver(producer(here), mirror.name, [{"value": bytes(30_000)}] * 4)
    mirror.begin("--to", other.bootstrap)
    mirror.wait_until_synced()

    for first, expected in ((1, (0, "retention has deleted 1 records")), (4, (DIFFERS, "the copy lacks 4 records"))):
        with connected(other.direct) as client:
            delete_records(client, {(mirror.name, 0): first})
        code, said = mirror.run("verify", *sample)
        assert code == expected[0] and expected[1] in said, said


@pytest.mark.exhaustive
@pytest.mark.parametrize("policy", ["delete", "compact,delete"])
def test_source_that_begins_between_two_entries_of_the_table(policy, mirror, here, other):
    create_topic(here, mirror.name, configs={"cleanup.policy": policy})
    writer = producer(here, transactional_id=mirror.name, linger_ms=0, retry_backoff_ms=1)
    writer.init_transactions()
    for record in RECORDS[148:] + RECORDS[:60]:  # a round has entries for only each third one
        writer.begin_transaction()
        writer.produce(mirror.name, **record)
        writer.commit_transaction()
    mirror.begin("--to", other.bootstrap)
    mirror.wait_until_synced()
    with connected(here) as client:
        delete_records(client, {(mirror.name, 0): 4})
    code, said = mirror.run("verify")
    assert (code, "Compared 210 records" in said) == (0, True)

    def change(records):
        for record in records:
            record.value = b"other" if record.key == b"150" else record.value
        return records

    other.changes[ApiKey.FETCH] = with_changed_records(change)
    code, said = mirror.run("verify")

    assert (code, "at offset 4" in said) == (DIFFERS, True)


@pytest.mark.exhaustive
def test_target_that_replaces_timestamps_is_named_and_is_no_failure(mirror, here, other):
    create_topic(other.direct, mirror.name, configs={"message.timestamp.type": "LogAppendTime"})
    deliver(producer(here), mirror.name, RECORDS[:3])
    mirror.begin("--to", other.bootstrap)
    mirror.wait_until_synced()

    code, said = mirror.run("verify")

    assert (code, "the target replaces their timestamps" in said) == (0, True)


def begin_transaction(bootstrap, topic):
    writer = producer(bootstrap, transactional_id=topic)
    writer.init_transactions()
    writer.begin_transaction()
    deliver(writer, topic, [{"value": b"open"}])
    return writer


@pytest.mark.exhaustive
def test_records_behind_an_open_transaction_are_not_sent_yet(mirror, here, other):
    deliver(producer(here), mirror.name, RECORDS[:1])
    writer = begin_transaction(here, mirror.name)
    deliver(producer(here), mirror.name, RECORDS[1:4])
    mirror.begin("--to", other.bootstrap)
    wait_until(lambda: [each.end_offset for topic in mirror.status().topics for each in topic.partitions] == [1])

    assert mirror.status().topics[0].partitions[0].lag == 4
    for command in ("sync", "verify"):
        code, said = mirror.run(command)
        assert (code, "a transaction is open" in said) == (1, True)
    writer.abort_transaction()
    mirror.wait_until_synced()
    assert values(other.direct, mirror.name) == [each["value"] for each in RECORDS[:4]]


@pytest.mark.exhaustive
def test_copy_that_lacks_records_behind_an_open_transaction_is_not_equal(mirror, other):
    deliver(producer(other.direct), mirror.name, RECORDS[:1])
    writer = begin_transaction(other.direct, mirror.name)
    mirror.begin("--from", other.bootstrap)
    mirror.wait_until_synced()
    assert not mirror.run("pause")[0]
    deliver(producer(other.direct), mirror.name, RECORDS[1:4])

    code, said = mirror.run("verify")

    assert (code, "nobody can read the offsets from 1 on" in said) == (1, True)
    writer.abort_transaction()


@pytest.mark.exhaustive
def test_promoted_copy_that_has_lost_its_last_records_differs(here, other):
    deliver(producer(other.direct), "lost", RECORDS[:3])
    create_topic(here, "lost")
    with connected(other.direct) as source, connected(here) as copy:
        settings = parse_settings({"bootstrap.servers": other.direct})
        verifier = Verifier("main", settings, ["lost"], {("lost", 0): 3}, source, copy)
        verifier.check_records(None, lambda _: None)

    assert [each.why for each in verifier.report.differences] == ["the copy ends at offset 0, and was promoted at 3"]


@pytest.mark.exhaustive
def test_source_that_hides_a_promoted_topic_is_not_said_to_be_copied(mirror, other):
    def hide(_, ask):
        response = ask()
        for topic in response.topics:
            topic.error_code, topic.partitions = ErrorCode.TOPIC_AUTHORIZATION_FAILED, []
        return response

    deliver(producer(other.direct), mirror.name, RECORDS[:1])
    mirror.begin("--from", other.bootstrap)
    assert not mirror.run("promote")[0]
    other.changes[ApiKey.METADATA] = hide

    assert "the login may not see it any more" in mirror.run("status")[1]
    assert "the login may not see it any more" in json.loads(mirror.run("status", "--json")[1])["unchecked"][0]
    code, said = mirror.run("copy-late")
    assert (code, "may have more late records" in said) == (1, True)


@pytest.mark.exhaustive
def test_copy_with_fewer_replicas_is_named(mirror, other):
    def add_replicas(_, ask):
        response = ask()
        for each in [each for topic in response.topics for each in topic.partitions]:
            each.replica_nodes = [*each.replica_nodes, 98, 99]
        return response

    create_topic(other.direct, mirror.name)
    other.changes[ApiKey.METADATA] = add_replicas
    mirror.begin("--from", other.bootstrap)

    for command in ("sync", "verify"):
        code, said = mirror.run(command)
        assert (code, f"factor of {mirror.name}: it is 3 at the source, and 1 at the copy" in said) == (0, True)


@pytest.mark.exhaustive
@pytest.mark.parametrize("direction", ["--from", "--to"])
def test_other_default_pace_of_a_group_is_named(direction, mirror, here, other):
    def slower(_, ask):
        response = ask()
        for each in [each for result in response.results for each in result.configs]:
            each.value = "7777" if each.name == "consumer.heartbeat.interval.ms" else each.value
        return response

    source = other.direct if direction == "--from" else here
    deliver(producer(source), mirror.name, RECORDS[:1])
    reader = consumer(source, group_id=mirror.name, group_protocol="consumer")
    reader.subscribe([mirror.name])
    take(reader, 1)
    reader.close()
    other.changes[ApiKey.DESCRIBE_CONFIGS] = slower
    mirror.begin(direction, other.bootstrap)

    remark = "default of groups consumer.heartbeat.interval.ms: it is"
    assert remark in mirror.wait_until_synced()
    code, said = mirror.run("verify")
    assert (code, f"Differs on purpose: {remark}" in said, "7777" in said) == (0, True, True)


def copy_without_fourth(records, mirror, other, **configs):
    """A compacted topic. Its copy lacks the record at offset 3."""
    create_topic(other.direct, mirror.name, configs={"cleanup.policy": "compact", **configs})
    deliver(producer(other.direct, linger_ms=100), mirror.name, records)
    other.changes[ApiKey.FETCH] = with_changed_records(lambda some: [each for each in some if each.offset != 3])
    mirror.begin("--from", other.bootstrap)
    wait_until(lambda: [each.lag for topic in mirror.status().topics for each in topic.partitions] == [0])
    other.changes.clear()


@pytest.mark.exhaustive
def test_record_that_compaction_may_have_removed_is_not_missed(mirror, other):
    copy_without_fourth([*RECORDS, RECORDS[3]], mirror, other)
    assert mirror.run("sync") == (0, "Everything is copied.\n")
    assert mirror.run("verify")[0] == mirror.run("verify", "--sample", "2")[0] == 0


@pytest.mark.exhaustive
def test_record_that_is_too_young_for_compaction_is_missed(mirror, other):
    copy_without_fourth([*RECORDS, RECORDS[3]], mirror, other, **{"min.compaction.lag.ms": "3600000"})
    for command in ("sync", "verify"):
        code, said = mirror.run(command)
        assert (code, "the copy lacks 1 records, the first at offset 3" in said) == (DIFFERS, True)


@pytest.mark.exhaustive
def test_sample_names_what_it_cannot_tell_from_compaction(mirror, other):
    copy_without_fourth(RECORDS + RECORDS[-1:] * SEARCHED_OFFSETS_MAX, mirror, other)

    code, said = mirror.run("sync")

    assert (code, "only one side has 1 of the sample" in said, "is copied." in said) == (0, True, False)
    assert mirror.run("verify", "--sample", "2")[0] == 1
    assert mirror.run("verify")[0] == DIFFERS


@pytest.mark.exhaustive
@pytest.mark.parametrize("keys_max", [20, 1000])
def test_compacted_partition_with_more_keys_than_fit_in_memory(keys_max, here):
    """The copy lacks the older value of each key, and five keys have another newest value or none."""
    source, copy = (f"{side}-{keys_max}" for side in ("all-values", "newest-values"))
    changed = [{**each, "value": None if number % 2 else b"other"} for number, each in enumerate(RECORDS[7::60])]
    deliver(producer(here), source, [{**each, "value": b"older"} for each in RECORDS] + RECORDS)
    deliver(producer(here), copy, RECORDS + changed)
    with connected(here) as client:
        sides = [Side(Log(client, (topic, 0)), 0, end, False) for topic, end in ((source, 600), (copy, 305))]
        comparison = Comparison(*sides, Cleanup(is_compacted=True))

        found = comparison.of_all([Stretch(range(600), range(305), is_aligned=False)], keys_max)

    assert found == ["5 keys have another newest value, or none. One of them is at offset 307"]
    assert comparison.compared == 600


@pytest.mark.exhaustive
@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_promotion_is_refused_when_the_copy_lacks_its_first_records(policy, mirror, other):
    create_topic(other.direct, mirror.name, configs={"cleanup.policy": policy})
    deliver(producer(other.direct, linger_ms=100), mirror.name, RECORDS)
    other.changes[ApiKey.FETCH] = with_changed_records(lambda records: [each for each in records if each.key != b"3"])
    mirror.begin("--from", other.bootstrap)
    mirror.wait_until_synced()
    other.changes.clear()

    assert mirror.run("sync")[0] == DIFFERS
    code, said = mirror.run("promote")

    assert (code, "the copy lacks 1 records, the first at offset 3" in said) == (1, True)
    assert set(mirror.states().values()) == {"MIRRORING"}


@pytest.mark.exhaustive
@pytest.mark.parametrize("direction", ["--from", "--to"])
def test_settings_offsets_and_permissions(direction, mirror, here, other):
    name, (source, target) = mirror.name, (other.direct, here) if direction == "--from" else (here, other.direct)
    deliver(producer(source), name, RECORDS[:10])
    with connected(source) as client:
        commit_offsets(client, name, {(name, 0): 4})
    mirror.begin(direction, other.bootstrap)
    wait_until(lambda: "Everything is copied" in mirror.run("sync")[1])
    assert mirror.run("verify")[0] == 0

    alter(target, "topic", name, "retention.ms=99999999", "message.timestamp.type=LogAppendTime")
    alter(source, "group", name, "consumer.session.timeout.ms=50000")
    assert not run(["acls", "create", "--allow", "User:bob", "--operation", "read", "--topic", name, "-b", source])
    with connected(target) as client:
        commit_offsets(client, name, {(name, 0): 6})
    code, said = mirror.run("verify")

    assert code == DIFFERS
    assert [line.partition(" at the")[0] for line in said.splitlines()[:5]] == [
        f"Differs: setting retention.ms of {name}: it is 604800000",
        f"Differs: group setting consumer.session.timeout.ms of {name}: it is 50000",
        f"Differs: offset {name} in {name}-0: it must be 4",
        f"Differs: acl User:bob on topic {name}: the cluster of the copy lacks it. To add it: millstream acls create.",
        f"Differs on purpose: setting message.timestamp.type of {name}: it is CreateTime",
    ]


@pytest.mark.exhaustive
def test_late_records_are_named_and_appended_once(mirror, here, other):
    name = mirror.name
    create_topic(other.direct, name, 2)
    committing, aborting = (producer(other.direct, transactional_id=f"{name}{number}") for number in range(2))
    for writer, value in ((committing, b"commits late"), (aborting, b"aborts late")):
        writer.init_transactions()
        writer.begin_transaction()
        deliver(writer, name, [{"value": value, "partition": 1}])
    deliver(producer(other.direct), name, [{"value": b"in time", "partition": index} for index in range(2)])
    mirror.begin("--from", other.bootstrap)
    code, said = mirror.run("promote")
    assert (code, "a transaction is open at the source" in said) == (0, True)

    aborting.abort_transaction()
    committing.commit_transaction()
    deliver(producer(other.direct), name, [{"value": b"late", "partition": 0}] * 74)
    wait_until(lambda: len(values(other.direct, name, 1)) == 2)

    for command, expected in (("sync", DIFFERS), ("status", 0), ("verify", DIFFERS), ("promote", DIFFERS)):
        code, said = mirror.run(command)
        assert code == expected
        assert f"{name}-0: only the source has 74 records, from offset 1 on" in said
        assert f"{name}-1: only the source has 1 records, from offset 0 on" in said
        assert "is copied." not in said and "mirrors delete" not in said
    assert mirror.run("copy-late") == (0, "Appended 75 records.\n")
    assert mirror.run("copy-late") == (0, "Appended 0 records.\n")
    assert values(here, name, 0) == [b"in time", *[b"late"] * 74]
    assert values(here, name, 1) == [b"in time", b"commits late"]
    assert mirror.run("verify")[0] == mirror.run("sync")[0] == 0


@pytest.mark.exhaustive
def test_records_of_the_way_back_are_not_late(mirror, here, other, capfd):
    deliver(producer(other.direct), mirror.name, RECORDS[:3])
    mirror.begin("--from", other.bootstrap)
    assert not mirror.run("promote")[0]
    deliver(producer(here), mirror.name, RECORDS[3:6])
    with connected(here) as client:
        commit_offsets(client, mirror.name, {(mirror.name, 0): 7})
    back = Commands("back", here, capfd)
    back.create(
        "--to", other.bootstrap, "--set=acls.include=none", f"--set=groups.include={mirror.name}", topics=mirror.name
    )
    back.wait_until_synced()

    assert back.run("verify")[0] == mirror.run("verify")[0] == 0
    deliver(producer(other.direct), mirror.name, [{"value": b"sent back"}])
    assert "will then have the late ones twice" in mirror.run("copy-late")[1]
    back.wait_until_synced()
    assert not back.run("delete")[0]
    deliver(producer(other.direct), mirror.name, [{"value": b"late"}])
    assert mirror.run("copy-late") == (0, "Appended 1 record.\n")


def test_promotion_changes_nothing_while_a_producer_runs(mirror, other):
    """It writes when the records were complete, while the offsets of groups are copied."""
    writer = producer(other.direct, linger_ms=0)
    deliver(writer, mirror.name, RECORDS[:1])
    mirror.begin("--from", other.bootstrap)
    mirror.wait_until_synced()
    other.changes[ApiKey.LIST_GROUPS] = lambda _, ask: deliver(writer, mirror.name, RECORDS[:1]) and ask()

    code, said = mirror.run("promote", "--wait", "0")

    assert (code, f"{mirror.name}-0 still gets records at the source" in said) == (1, True)
    assert set(mirror.states().values()) == {"MIRRORING"}


@pytest.mark.exhaustive
def test_interrupted_promotion_changes_nothing(mirror, here, other):
    interrupted, later = mirror.name, f"{mirror.name}-later"
    for topic in (interrupted, later):
        deliver(producer(other.direct), topic, RECORDS[:1])
    mirror.begin("--from", other.bootstrap)
    mirror.wait_until_synced()
    command = [sys.executable, "-m", "millstream", "mirrors", "promote", mirror.name, "--topics", interrupted]

    def interrupt(_, ask):
        process.send_signal(signal.SIGTERM)
        process.wait()
        return ask()

    other.changes[ApiKey.LIST_GROUPS] = interrupt
    with subprocess.Popen([*command, "-b", here]) as process:
        assert process.wait() == -signal.SIGTERM

    # This one takes as long, so the node would have finished the first one by then.
    assert mirror.run("promote", "--topics", later)[0] == 0
    assert mirror.states() == {f"{interrupted}-0": "MIRRORING", f"{later}-0": "STOPPED"}


def write_in_the_past(bootstrap, topic, ages_s):
    """Bursts, each in another partition."""
    create_topic(bootstrap, topic, 3)
    writer, now_s = producer(bootstrap), time.time()
    for number, age_s in enumerate(ages_s):
        record = {"value": b"x", "partition": number % 3, "timestamp": int((now_s - age_s) * 1000)}
        deliver(writer, topic, [record] * 50)
    return writer


@pytest.mark.exhaustive
def test_promotion_waits_for_the_next_record_of_a_slow_producer(mirror, other):
    """The record comes when `promote` has asked three times for the ends, which it does each second while it waits."""
    writer = write_in_the_past(other.direct, mirror.name, [72, 54, 36, 18, 0])
    mirror.begin("--from", other.bootstrap)
    mirror.wait_until_synced()
    asked = []

    def write_late(request, ask):
        timestamp = request.topics[0].partitions[0].timestamp
        if timestamp > 0 or asked:
            asked.append(timestamp)
        if timestamp == LATEST and asked.count(LATEST) == 3:
            deliver(writer, mirror.name, [{"value": b"slow", "partition": 0}])
        return ask()

    other.changes[ApiKey.LIST_OFFSETS] = write_late
    code, said = mirror.run("promote", "--wait", "0")

    assert (code, f"{mirror.name}-0 still gets records at the source" in said) == (1, True)
    assert set(mirror.states().values()) == {"MIRRORING"}


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("ages_s", "is_named"),
    [([2500, 1900, 1300, 700, 100], True), ([7400, 6800, 6200, 5600, 5000], False), ([100], False)],
    ids=["due", "overdue", "once"],
)
def test_promotion_names_a_producer_that_is_too_slow_to_wait_for(ages_s, is_named, mirror, other):
    write_in_the_past(other.direct, mirror.name, ages_s)
    mirror.begin("--from", other.bootstrap)

    code, said = mirror.run("promote")

    assert (code, "got records about every" in said, "every 600 s" in said) == (0, is_named, is_named)


def copy_once(name, here, other, capfd, *settings, wait_ms=50):
    """The exit status and the output. The mirror copies the topics that begin with its name."""
    options = ["--from", other.bootstrap, "--topics", f"{name}.*", f"--set=fetch.wait.max.ms={wait_ms}"]
    return Commands(name, here, capfd).run("create", *options, *settings, "--once", "--json")


@pytest.mark.parametrize("batch_offset", [0, 1])
def test_one_time_copy_lacks_the_records_that_the_source_has_deleted_inside_a_batch(batch_offset, here, other, capfd):
    """That is no loss, because the source deleted them before the mirror existed."""
    topic = f"shortened{batch_offset}"
    create_topic(other.direct, topic)
    writer = producer(other.direct, linger_ms=1000)
    deliver(writer, topic, RECORDS[:batch_offset])
    deliver(writer, topic, RECORDS[batch_offset:5])
    with connected(other.direct) as client:
        delete_records(client, {(topic, 0): 3})

    code, said = copy_once(topic, here, other, capfd, wait_ms=5000)

    assert (code, values(here, topic)) == (0, [record["value"] for record in RECORDS[3:5]]), said


def test_one_time_copy_is_complete_when_the_first_batches_do_not_fit_into_one_response(here, other, capfd):
    """Each log starts inside a batch. Most partitions get responses without records before they get that batch."""
    topic, partitions = "crowded", range(8)
    create_topic(other.direct, topic, len(partitions))
    writer = producer(other.direct, linger_ms=1000)
    written = [b"%100d" % offset for offset in range(60)]
    for first in range(0, len(written), 5):
        batch = written[first : first + 5]
        deliver(writer, topic, [{"value": value, "partition": each} for each in partitions for value in batch])
    with connected(other.direct) as client:
        delete_records(client, {(topic, each): 8 for each in partitions})

    code, said = copy_once(topic, here, other, capfd, "--set=fetch.response.max.bytes=1024")

    assert code == 0, said
    assert [values(here, topic, each) for each in partitions] == [written[8:]] * len(partitions)


def test_one_time_copy_is_incomplete_when_a_topic_is_refused(here, other, capfd):
    for bootstrap, topic in ((other.direct, "once-new"), (other.direct, "once-taken"), (here, "once-taken")):
        create_topic(bootstrap, topic)

    code, said = copy_once("once", here, other, capfd)

    assert (code, "Not copied: once-taken" in said) == (DIFFERS, True)
    assert json.loads(said.splitlines()[0])["topics"] == ["once-new"]


@pytest.mark.exhaustive
def test_one_time_copy_is_incomplete_when_the_source_deletes_records_meanwhile(here, other, capfd):
    def delete_after_the_first_batch(request, ask):
        for each in request.topics[0].partitions if request.topics else ():
            each.partition_max_bytes = 1
            if each.fetch_offset == 1:
                with connected(other.direct) as client:
                    delete_records(client, {("expiring", 0): 2})
        return ask()

    writer = producer(other.direct, linger_ms=0)
    for record in RECORDS[:3]:
        deliver(writer, "expiring", [record])
    other.changes[ApiKey.FETCH] = delete_after_the_first_batch

    code, said = copy_once("expiring", here, other, capfd)

    assert (code, "expiring-0 lacks 1 records" in said) == (DIFFERS, True)


@pytest.mark.exhaustive
def test_sync_fails_when_no_group_can_be_copied(mirror, other):
    def refuse(_, ask):
        response = ask()
        response.error_code = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        return response

    create_topic(other.direct, mirror.name)
    other.changes[ApiKey.LIST_GROUPS] = refuse
    mirror.begin("--from", other.bootstrap)

    code, said = mirror.run("sync")

    assert (code, "consumers cannot move yet" in said) == (1, True)


@pytest.mark.exhaustive
def test_sync_of_an_outgoing_mirror_fails_while_the_target_refuses_one_group(mirror, here, other):
    def refuse(request, ask):
        partitions = [OffsetCommitResponsePartition(error_code=ErrorCode.GROUP_AUTHORIZATION_FAILED)]
        return OffsetCommitResponse(topics=[OffsetCommitResponseTopic(name=mirror.name, partitions=partitions)])

    deliver(producer(here), mirror.name, RECORDS[:1])
    mirror.begin("--to", other.bootstrap)
    mirror.wait_until_synced()
    other.changes[ApiKey.OFFSET_COMMIT] = refuse
    with connected(here) as client:
        commit_offsets(client, mirror.name, {(mirror.name, 0): 1})

    code, said = mirror.run("sync")

    assert (code, "consumers cannot move yet" in said) == (1, True), said
    other.changes.clear()
    mirror.wait_until_synced()


@pytest.mark.exhaustive
def test_sync_and_resume_fail_when_a_copy_has_failed(here, other, capfd):
    mirror = Commands("recreated", here, capfd)
    create_topic(other.direct, mirror.name)
    mirror.create("--from", other.bootstrap)
    with connected(other.direct) as client:
        delete_topic(client, mirror.name)
    create_topic(other.direct, mirror.name)
    wait_until(lambda: mirror.states() == {"recreated-0": "FAILED"})

    for command, expected, text in (("sync", DIFFERS, "recreated-0 has failed"), ("resume", 1, "do not resume")):
        code, said = mirror.run(command)
        assert (code, text in said) == (expected, True), said


@pytest.mark.exhaustive
def test_pause_fails_while_a_copy_is_compared_with_its_source(mirror, other):
    def refuse(_, ask):
        response = ask()
        for each in [each for topic in response.responses for each in topic.partitions]:
            each.error_code, each.records = ErrorCode.LEADER_NOT_AVAILABLE, b""
        return response

    deliver(producer(other.direct), mirror.name, RECORDS[:1])
    mirror.begin("--from", other.bootstrap)
    mirror.wait_until_synced()
    assert mirror.run("failover")[0] == mirror.run("delete")[0] == 0
    other.changes[ApiKey.FETCH] = refuse
    mirror.begin("--from", other.bootstrap, "--existing")

    code, said = mirror.run("pause")

    assert (code, "will go on copying" in said) == (1, True), said
    other.changes.clear()
