"""Where a key goes, given the keys that a topic or an export has."""

import confluent_kafka
import pytest
from support.thread_node import ThreadNode
from support.waiting import wait_until

from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.new_records import NewRecord, NewRecords
from millstream.broker.client.offsets import end_offsets
from millstream.broker.client.topics import add_partitions, create_topic
from millstream.broker.operations import merged_keys
from millstream.broker.operations.imports import Import, Origin, Placement, Wish
from millstream.broker.operations.key_samples import SAMPLE_RECORDS
from millstream.broker.operations.partitioners import Partitioner, UnknownPartition

JAVA, LIBRDKAFKA = Partitioner
KEYS = [b"c%d" % number for number in range(8 * SAMPLE_RECORDS)]
COMPACTED = {"cleanup.policy": "compact"}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ThreadNode(tmp_path_factory.mktemp("node"), {"log.cleaner.backoff.ms": "100"}) as running:
        yield running


def block(keys, value=b"v", partition_of=lambda key: None):
    return NewRecords.of(NewRecord(at, key, value, (), partition_of(key)) for at, key in enumerate(keys))


def write(node, topic, keys, partitioner=None, partition=None):
    Import(node.client, topic, Wish(partitioner), partition=partition).write(block(keys))


def partitions_of(records, count):
    return [JAVA.partition_of(each.key, count) if each.partition is None else each.partition for each in records.rows()]


def chosen(node, topic, keys, value=b"v", **wish):
    count = len(node.client.partitions(topic))
    return partitions_of(Placement(count, Wish(**wish), node.client, topic).place(block(keys, value)), count)


def homes(partitioner, keys, count):
    return [partitioner.partition_of(key, count) for key in keys]


@pytest.mark.parametrize(("ours", "settings"), [(LIBRDKAFKA, {}), (JAVA, {"partitioner": "murmur2_random"})])
def test_partitioner_agrees_with_a_real_producer(node, topic, ours, settings):
    create_topic(node.client, topic, partitions=7)
    producer = confluent_kafka.Producer({"bootstrap.servers": node.bootstrap, **settings})
    for key in KEYS:
        producer.produce(topic, b"v", key)
    assert not producer.flush(60)

    ends = end_offsets(node.client, [(topic, index) for index in range(7)])
    batches = consume(node.client, Progress(dict.fromkeys(ends, 0), ends))

    assert {each.key: one[1] for one, records in batches for each in records} == {
        key: ours.partition_of(key, 7) for key in KEYS
    }


@pytest.mark.parametrize("partitioner", Partitioner)
@pytest.mark.parametrize("policy", ["delete", "compact"])
@pytest.mark.parametrize(("count", "keys"), [(3, 8), (2, 400), (40, 400)])
def test_keys_follow_the_partitioner_that_all_keys_fit(node, topic, partitioner, policy, count, keys):
    create_topic(node.client, topic, partitions=count, configs={"cleanup.policy": policy})
    write(node, topic, KEYS[:keys], partitioner)

    assert chosen(node, topic, KEYS) == chosen(node, topic, KEYS, None) == homes(partitioner, KEYS, count)


@pytest.mark.parametrize(("fits_java", "partitioner"), [(True, JAVA), (False, LIBRDKAFKA)])
def test_one_key_of_librdkafka_decides_unless_it_also_fits_java(node, topic, fits_java, partitioner):
    create_topic(node.client, topic, partitions=3, configs=COMPACTED)
    key = next(key for key in KEYS if (JAVA.partition_of(key, 3) == LIBRDKAFKA.partition_of(key, 3)) == fits_java)
    write(node, topic, [key], LIBRDKAFKA)

    assert chosen(node, topic, KEYS) == homes(partitioner, KEYS, 3)


@pytest.mark.parametrize(("keys", "policy"), [([], "compact"), ([b""], "compact"), ([None, b""], "delete")])
def test_topic_without_keys_gets_javas_partitions(node, topic, keys, policy):
    create_topic(node.client, topic, partitions=3, configs={"cleanup.policy": policy})
    write(node, topic, keys, partition=1)

    assert chosen(node, topic, KEYS) == chosen(node, topic, KEYS, None) == homes(JAVA, KEYS, 3)


def add_one_key_of_java(node, topic, count):
    """Into the last partition, where librdkafka would not place it."""
    key = next(key for key in KEYS if JAVA.partition_of(key, count) == count - 1 != LIBRDKAFKA.partition_of(key, count))
    write(node, topic, [key], JAVA)


MIXTURES = {
    "two partitioners": add_one_key_of_java,
    "added partitions": lambda node, topic, count: add_partitions(node.client, topic, count + 1),
    "chosen partition": lambda node, topic, count: write(node, topic, KEYS[:9], partition=1),
}


@pytest.mark.parametrize("mixture", MIXTURES)
def test_ordinary_topic_whose_keys_fit_neither_gets_javas_partitions(node, topic, mixture):
    create_topic(node.client, topic, partitions=20)
    write(node, topic, KEYS, LIBRDKAFKA)
    MIXTURES[mixture](node, topic, 20)
    count = len(node.client.partitions(topic))

    assert chosen(node, topic, KEYS) == chosen(node, topic, KEYS, None) == homes(JAVA, KEYS, count)


@pytest.mark.parametrize("mixture", MIXTURES)
def test_compacted_topic_whose_keys_fit_neither_gets_keys_only_after_a_choice(node, topic, mixture):
    create_topic(node.client, topic, partitions=20, configs=COMPACTED)
    write(node, topic, KEYS, LIBRDKAFKA)
    MIXTURES[mixture](node, topic, 20)
    count = len(node.client.partitions(topic))

    for value in (b"v", None):
        with pytest.raises(UnknownPartition, match=r"fit neither.*records erase"):
            chosen(node, topic, [b"new"], value)
    assert chosen(node, topic, KEYS, partitioner=LIBRDKAFKA) == homes(LIBRDKAFKA, KEYS, count)
    named = block(KEYS, partition_of=lambda key: 1)
    assert Placement(count, Wish(), node.client, topic).place(named) == named


def test_oldest_keys_do_not_count_in_an_ordinary_topic(node, topic):
    create_topic(node.client, topic, partitions=3)
    write(node, topic, KEYS, JAVA)
    write(node, topic, KEYS, LIBRDKAFKA)

    assert chosen(node, topic, KEYS) == homes(LIBRDKAFKA, KEYS, 3)


def test_oldest_keys_count_in_a_compacted_topic_also_behind_a_gap(node, topic):
    create_topic(node.client, topic, partitions=2, configs=COMPACTED | {"max.compaction.lag.ms": "1"})
    fitting = [key for key in KEYS if JAVA.partition_of(key, 2) == 0]
    stray = next(key for key in KEYS if JAVA.partition_of(key, 2) == 1)
    write(node, topic, [*fitting, stray, *fitting], partition=0)
    one = (topic, 0)
    wait_until(lambda: next(consume(node.client, Progress({one: 0})))[1].keys[0] == stray)

    with pytest.raises(UnknownPartition, match="fit neither"):
        chosen(node, topic, KEYS)


def test_only_tombstones_are_refused_if_the_keys_cannot_be_read(node, topic):
    create_topic(node.client, topic, partitions=3, configs=COMPACTED)

    with pytest.raises(UnknownPartition, match=r"cannot be read.*records erase"):
        chosen(node, topic, KEYS, None, unreadable=[topic])
    assert chosen(node, topic, KEYS, unreadable=[topic]) == homes(JAVA, KEYS, 3)
    assert chosen(node, topic, KEYS, None, unreadable=[topic], partitioner=JAVA) == homes(JAVA, KEYS, 3)


@pytest.mark.parametrize(("policy", "count"), [("compact", 1), ("delete", 3)])
def test_null_value_that_cannot_miss_a_key_needs_no_sample(node, topic, policy, count):
    create_topic(node.client, topic, partitions=count, configs={"cleanup.policy": policy})

    assert chosen(node, topic, KEYS, None, unreadable=[topic]) == homes(JAVA, KEYS, count)


def imported(records, count, source_count=None, block_size=1000):
    """The partitions of the keys, and the number of notes. The blocks are in the order in which `consume` prints."""
    notes, found = [], {}
    placement = Placement(count, Wish(note=notes.append))
    placement.origin = Origin("source", source_count)
    records = NewRecords.of(sorted(records.rows(), key=lambda each: each.partition))
    for start in range(0, len(records.keys), block_size):
        part = placement.place(records.part(start, start + block_size))
        found |= zip(part.keys, partitions_of(part, count), strict=True)
    return found, len(notes)


@pytest.mark.parametrize("partitioner", Partitioner)
@pytest.mark.parametrize("block_size", [200, 10_000])
@pytest.mark.parametrize(("before", "after"), [(2, 3), (2, 6), (6, 2), (6, 6), (23, 4), (50, 100), (500, 500)])
def test_exported_keys_go_where_their_producer_writes_them_next(partitioner, block_size, before, after):
    keys = [b"customer-%d" % number for number in range(5000)]
    export = block(keys, partition_of=lambda key: partitioner.partition_of(key, before))

    found, notes = imported(export, after, block_size=block_size)

    assert (found, notes) == (dict(zip(keys, homes(partitioner, keys, after), strict=True)), before != after)


@pytest.mark.parametrize(
    ("count", "source_count", "moves"),
    [(3, None, False), (6, None, False), (3, 3, False), (6, 3, True), (2, None, True), (2, 2, True)],
)
def test_export_with_chosen_partitions_moves_only_if_the_count_is_known_to_differ(count, source_count, moves):
    found, notes = imported(block(KEYS, partition_of=lambda key: KEYS.index(key) % 3), count, source_count)

    assert [found[key] for key in KEYS] == (homes(JAVA, KEYS, count) if moves else [at % 3 for at in range(len(KEYS))])
    assert notes == moves


@pytest.mark.parametrize("size", [1, 2, 4, 50, len(KEYS)])
@pytest.mark.parametrize("count", [2, 3, 50])
def test_export_that_begins_with_a_chosen_partition_keeps_it(size, count):
    export = block(KEYS, partition_of=lambda key: int(KEYS.index(key) >= size))

    assert imported(export, count, block_size=size) == (dict(zip(KEYS, export.partitions, strict=True)), 0)


@pytest.mark.parametrize("is_source", [True, False])
def test_local_topic_shows_the_count_of_an_export_only_if_it_has_its_keys(node, topic, is_source):
    create_topic(node.client, topic, partitions=1)
    create_topic(node.client, copy := f"{topic}-copy", partitions=3)
    write(node, topic, KEYS[:9] if is_source else KEYS[9:20])
    placement = Placement(3, Wish(), node.client, copy)
    placement.origin = Origin(topic, None)

    found = partitions_of(placement.place(block(KEYS[:9], partition_of=lambda key: 0)), 3)

    assert found == (homes(JAVA, KEYS[:9], 3) if is_source else [0] * 9)


def test_trial_of_a_file_leaves_out_no_record_that_is_in_order():
    export = NewRecords.of([NewRecord(1, b"k", b"old", (), 0, 5), NewRecord(2, b"k", b"new", (), 1, 6)])
    placement = Placement(3, Wish(is_compacted=True))
    placement.origin = Origin("source", 2)

    assert placement.place(export).values == placement.place(export).values == [b"old", b"new"]


@pytest.mark.parametrize("second_ms", [4, 6])
def test_import_keeps_all_records_and_names_the_risk_if_the_policy_cannot_be_read(node, second_ms):
    export = NewRecords.of([NewRecord(1, b"k", b"a", (), 0, 5), NewRecord(2, b"k", b"b", (), 1, second_ms)])
    notes = []
    placement = Placement(3, Wish(JAVA, note=notes.append), node.client, "not-described")
    placement.origin = Origin("source", 2)

    assert placement.place(export).values == [b"a", b"b"]
    assert notes == ([merged_keys.MAY_SUPERSEDE] if second_ms < 5 else [])


@pytest.mark.parametrize("keys_in_memory", [0, 2, 10])
def test_newest_value_of_a_merged_key_stays_however_many_keys_there_are(monkeypatch, keys_in_memory):
    monkeypatch.setattr(merged_keys, "MEMORY_BYTES_MAX", keys_in_memory * (1 + merged_keys.ENTRY_BYTES))
    keys, steps = [b"a", b"b", b"c", b"d"], [(0, 9), (0, 5), (1, 4), (1, 6), (0, 5)]
    rows = [(key, None, (), partition, time_ms) for partition, time_ms in steps for key in keys]
    export = NewRecords.of(NewRecord(number, *row) for number, row in enumerate(rows, 1))
    merged = merged_keys.MergedKeys(lambda sentence: None)

    for _ in ("trial", "import"):
        assert merged.without_superseded(export).timestamps == [time_ms for time_ms in (9, 5, 6) for _ in keys]
