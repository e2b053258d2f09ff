"""An import is refused if retention would delete its records at once. One that is accepted keeps them all."""

import json
import math
import random
import sys
from contextlib import nullcontext
from pathlib import Path
from urllib.error import HTTPError

import pytest
from support.processes.console_client import ConsoleClient
from support.processes.ports import free_ports
from support.thread_node import NOW_MS, ThreadNode

from millstream.broker.client.new_records import NewRecord, NewRecords
from millstream.broker.client.offsets import offset_ranges
from millstream.broker.client.producer import Producer
from millstream.broker.extensions.mirrors.verify.late_records import LateRecords
from millstream.broker.operations.mirror_settings import parse_settings
from millstream.broker.operations.old_records import HELD_BYTES_MAX, RetentionCheck, TooOld
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.settings_for_tests import settings_for_tests

DAY_MS = 86_400_000
WEEK = {"retention.ms": str(7 * DAY_MS), "segment.ms": str(7 * DAY_MS)}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    settings = {"admin.port": str(free_ports(1)[0]), "log.retention.check.interval.ms": str(DAY_MS)}
    with ThreadNode(tmp_path_factory.mktemp("node"), settings) as node:
        yield node


@pytest.fixture
def imported(node, topic, tmp_path, monkeypatch, capfd):
    """Imports records, given as age in days and partition. Returns how many are left after retention, or None."""

    def call(front_end, records, value="v", stored=0):
        lines = [{"value": value, "timestamp": NOW_MS - int(days * DAY_MS), "partition": at} for days, at in records]
        (file := tmp_path / "export.json").write_text("".join(f"{json.dumps(each)}\n" for each in lines))
        (setup := tmp_path / "setup.yaml").write_text(
            f"topics: {{{topic}: {{records: {{file: {file}, format: json}}}}}}"
        )
        produce = ["produce", topic, "--format", "json"]
        if front_end == "console":
            console = ConsoleClient(f"http://127.0.0.1:{node.settings['admin.port']}")
            try:
                is_accepted, said = (
                    True,
                    console.change(f"/topics/{topic}/lines", lines=file.read_text(), format="json"),
                )
            except HTTPError as error:
                with error:
                    is_accepted, said = False, error.read().decode()
        else:
            words = {"input": produce, "file": [*produce, "--file", str(file)], "seed": ["apply", str(setup)]}
            with file.open() as source:
                monkeypatch.setattr(sys, "stdin", source)
                is_accepted, said = not run([*words[front_end], "-b", node.bootstrap]), capfd.readouterr().err
        node.apply_retention()
        ranges = offset_ranges(node.client, [(topic, index) for index in node.client.partitions(topic)]).values()
        assert is_accepted or ("would be deleted" in said and sum(each.stop for each in ranges) == stored), said
        return sum(map(len, ranges)) if is_accepted else None

    return call


def evenly(days, count, partitions=1):
    return [(days * (1 - index / count), index % partitions) for index in range(count)]


@pytest.mark.parametrize("front_end", ["input", "file", "console", "seed"])
@pytest.mark.parametrize(
    ("records", "is_kept"),
    [
        (evenly(10, 240, 2), True),
        ([(0, 0), (30, 0), (1, 1)], True),
        ([(9, 0), (8, 0)], False),
        ([(0, 0), (8, 1)], False),
    ],
    ids=["ten days", "behind a new record", "all expired", "one partition expired"],
)
def test_import_is_refused_only_if_a_partition_loses_records(node, topic, imported, front_end, records, is_kept):
    node.create(topic, partitions=2)

    assert imported(front_end, records) == (len(records) if is_kept else None)


@pytest.mark.parametrize(
    ("front_end", "count"),
    [*[(each, size) for each in ("input", "file", "seed") for size in (700, 2500)], ("console", 700)],
)
def test_copy_in_several_batches_keeps_its_oldest_segment(node, topic, imported, front_end, count):
    node.create(topic)

    assert imported(front_end, evenly(13.5, count), "v" * 1000) == count


def behind_a_gap(count):
    """Only the one record in the middle can keep the old ones. A batch with later ones would begin the next segment."""
    return [13.5] * count + [6.9] + [0] * 50


@pytest.mark.parametrize("front_end", ["input", "file", "seed"])
def test_batch_ends_at_the_record_that_keeps_the_old_ones(node, topic, imported, front_end):
    node.create(topic, partitions=2)
    records = [(days, at) for days in behind_a_gap(1000) for at in (0, 1)]

    assert imported(front_end, records, "v" * 1000) == len(records)


@pytest.mark.parametrize(
    ("ages", "is_kept"),
    [(behind_a_gap(60), True), (behind_a_gap(500), True), ([13.5] * 60 + [0], False), ([13.5, 0], True)],
    ids=["two batches", "two fetches", "too far apart", "one batch"],
)
def test_late_records_of_a_mirror_are_all_kept_or_refused(node, topic, ages, is_kept):
    node.create(topic, configs={"retention.ms": "-1"})
    node.create(copy := f"copy.{topic}")
    producer = Producer(node.client, topic)
    for days in ages:
        producer.add(None, bytes(10_000), [], timestamp=NOW_MS - int(days * DAY_MS))
    producer.flush()
    settings = parse_settings({"bootstrap.servers": node.bootstrap, "mirror.topic.prefix": "copy."})

    outcome = LateRecords(settings, {(copy, 0): 0}, node.client, node.client).append(topic, math.inf, accept_loss=False)
    node.wait_for_marker(copy)
    node.apply_retention()

    assert (outcome.appended, len(outcome.refusals)) == ((len(ages), 0) if is_kept else (0, 1))
    assert node.start_offset(copy) == 0


def test_old_records_are_accepted_behind_a_newer_one_of_the_topic(node, topic, imported):
    node.create(topic, "a")

    assert imported("input", [(30, 0)]) == 2


@pytest.mark.parametrize(
    ("stored_days", "ages", "is_kept"),
    [(13, [9] * 1200 + [3] * 50, False), (13, [9] * 1200 + [6.5], True), (30, [9] * 1200 + [3] * 50, True)],
    ids=["ends too soon", "gets the newer record", "has ended"],
)
def test_old_records_can_join_an_expired_segment_of_the_topic(node, topic, imported, stored_days, ages, is_kept):
    node.create(topic)
    producer = Producer(node.client, topic)
    producer.add(None, b"expired", [], timestamp=NOW_MS - stored_days * DAY_MS)
    producer.flush()

    left = imported("file", [(days, 0) for days in ages], "v" * 1000, stored=1)

    assert left in (len(ages), len(ages) + 1) if is_kept else left is None


@pytest.mark.parametrize("seed", range(12))
def test_accepted_import_loses_nothing(node, topic, imported, seed):
    rng = random.Random(seed)
    node.create(topic, partitions=2, configs={"segment.ms": str(rng.choice([2, 7, 7]) * DAY_MS)})
    oldest, skew = rng.uniform(7, 18), rng.choice([0.3, 1, 3])
    ages = sorted((oldest * rng.random() ** skew for _ in range(rng.randrange(2, 300))), reverse=True)
    records = [(days, rng.randrange(2)) for days in ages if abs(days - 7) > 0.1]

    assert imported(rng.choice(["input", "file"]), records, "v" * 4000) in (None, len(records))


def block(days, value=b""):
    return days, NewRecords.of([NewRecord(1, None, value, timestamp=NOW_MS - days * DAY_MS)])


@pytest.mark.parametrize(
    "settings",
    [{"retention.ms": "-1"}, {"cleanup.policy": "compact"}, {"message.timestamp.type": "LogAppendTime"}],
    ids=str,
)
def test_no_record_is_too_old_where_timestamps_do_not_expire(settings):
    assert len(list(RetentionCheck(WEEK | settings, 1).passed([block(300)]))) == 1


def test_stream_is_refused_at_once_if_no_later_record_can_keep_its_segment():
    blocks = iter([block(15), block(0)])

    with pytest.raises(TooOld):
        next(RetentionCheck(WEEK, 1).passed(blocks))

    assert next(blocks)


@pytest.mark.parametrize(
    ("limit", "old_mib", "is_kept"),
    [
        ({"retention.bytes": str(8 << 20)}, 1, True),
        ({"retention.bytes": str(8 << 20)}, 3, False),
        ({"remote.storage.enable": "true", "local.retention.bytes": "1"}, 3, True),
        ({"remote.storage.enable": "true", "local.retention.bytes": "1"}, 65, False),
    ],
)
def test_old_records_must_fit_into_a_segment_as_the_broker_ends_it(limit, old_mib, is_kept):
    passed = RetentionCheck(WEEK | limit, 1).passed([block(9, bytes(old_mib << 20)), block(5)])
    with nullcontext() if is_kept else pytest.raises(TooOld):
        assert len(list(passed)) == 2


def test_stream_is_held_back_only_up_to_a_limit():
    passed = RetentionCheck(WEEK, 1).passed([block(9), block(9, bytes(HELD_BYTES_MAX)), block(8)])

    assert [next(passed)[0], next(passed)[0]] == [9, 9]
    with pytest.raises(TooOld):
        next(passed)


def expired_seed_data(folder, topic):
    """A set-up file whose records are an hour apart, and older than the retention that it sets."""
    times = [NOW_MS - 8 * DAY_MS + hour * 3_600_000 for hour in range(3)]
    (folder / "clicks.json").write_text("".join(f'{{"value": "click", "timestamp": {time}}}\n' for time in times))
    entry = f"settings: {{retention.ms: {DAY_MS}}}, records: {{file: clicks.json, format: json}}"
    (folder / "setup.yaml").write_text(f"topics: {{{topic}: {{{entry}}}}}")
    return str(folder / "setup.yaml"), times


def test_expired_seed_data_is_refused_only_while_the_topic_lacks_it(node, topic, tmp_path, capfd):
    setup, _ = expired_seed_data(tmp_path, topic)
    apply = ["apply", setup, "-b", node.bootstrap]

    assert run(apply) == 2
    assert "`retention.ms: -1`" in capfd.readouterr().err
    assert topic not in {each.name for each in node.client.metadata(None).topics}

    Path(setup).write_text(Path(setup).read_text().replace(str(DAY_MS), "-1"))
    assert run(apply) == 0
    expired_seed_data(tmp_path, topic)
    assert run([*apply, "--accept-loss"]) == 0


def test_cluster_for_tests_keeps_expired_seed_data_with_its_times(tmp_path, capfd):
    setup, times = expired_seed_data(tmp_path, "clicks")

    with ThreadNode(tmp_path / "node", {**settings_for_tests(tmp_path), "setup.file": setup}) as node:
        node.set_up()
        node.apply_retention()
        assert run(["consume", "clicks", "--format", "%T\\n", "-b", node.bootstrap]) == 0
        assert list(map(int, capfd.readouterr().out.split())) == times
        assert run(["apply", setup, "-b", node.bootstrap]) == 0
        assert "Nothing to change" in "".join(capfd.readouterr())
