"""`millstream groups redrive` gives each dead letter back once, also if it is interrupted."""

from __future__ import annotations

import itertools
import json
import tracemalloc
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import pytest
from support.exhaustive import mostly_exhaustive
from support.log import records_of
from support.processes.raw_client import RawClient

import millstream
from millstream.broker.client.connection import Connection
from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.client.share_groups import set_start_offsets
from millstream.broker.operations.redrives import DeadLetterQueue
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.options import connected
from millstream.protocol.messages.committed_offsets import OffsetCommitRequest
from millstream.protocol.messages.produce import ProduceRequest
from millstream.protocol.records import Header, Record, build_batch

pytestmark = pytest.mark.slow

GROUP, QUEUE = "workers", "dlq.jobs"
REJECTED, TOO_OFTEN = "Offset rejected by client.", "Offset delivery count exceeded the threshold."
JOBS = 500

Call = Callable[..., int]


@pytest.fixture(scope="module")
def cluster() -> Iterator[millstream.Cluster]:
    with millstream.Cluster(settings={"auto.create.topics.enable": False}) as cluster:
        yield cluster


class Topic:
    def __init__(self, cluster: millstream.Cluster, name: str) -> None:
        self.name = name
        self._bootstrap = cluster.bootstrap
        assert run(["topics", "create", "-b", cluster.bootstrap, name]) == 0

    def write(self, records: Sequence[tuple[bytes | None, bytes | None, list[Header]]]) -> None:
        batch = build_batch([Record(place, 1_700_000_000_000, *record) for place, record in enumerate(records)])
        with RawClient(self._bootstrap) as client:
            assert client.produce(self.name, batch).error_code == 0

    def records(self, offset: int = 0) -> list[Record]:
        found: list[Record] = []
        with RawClient(self._bootstrap) as client:
            while some := records_of(client.fetch(self.name, offset).records or b""):
                found += some
                offset = some[-1].offset + 1
        return found


def dead(topic: str, offset: int, *, group: str = GROUP, reason: str = REJECTED) -> list[Header]:
    values = {"topic": topic, "partition": 0, "offset": offset, "group": group, "delivery.count": 1, "message": reason}
    return [(f"__dlq.errors.{name}", str(value).encode()) for name, value in values.items()]


class Queue:
    """Jobs that have all failed. Their dead letters have no copies. Between them are those of another group."""

    def __init__(self, cluster: millstream.Cluster, name: str, jobs: int) -> None:
        self.jobs, self.letters = Topic(cluster, name), Topic(cluster, f"dlq.{name}")
        self.jobs.write([(b"k%d" % number, b"job %d" % number, [("trace", b"t")]) for number in range(jobs)])
        self.letters.write(
            [
                (None, None, dead(name, number, group=group, reason=TOO_OFTEN if number % 5 else REJECTED))
                for number in range(jobs)
                for group in (GROUP, "others")
            ]
        )
        self._count = jobs
        with connected(cluster.bootstrap) as client:
            set_start_offsets(client, GROUP, {(name, 0): 0})

    def returned(self) -> Counter[bytes]:
        return Counter(record.value or b"" for record in self.jobs.records(self._count))


@pytest.fixture
def redrive(cluster: millstream.Cluster) -> Call:
    return lambda queue, *options: run(
        ["groups", "redrive", "-b", cluster.bootstrap, GROUP, "--queue", queue.letters.name, *options]
    )


def test_records_go_back_with_their_headers(
    cluster: millstream.Cluster, topic: str, redrive: Call, capsys: pytest.CaptureFixture[str]
) -> None:
    queue = Queue(cluster, topic, 3)

    assert redrive(queue, "--json") == 0
    listed = json.loads(capsys.readouterr().out)
    assert [(each["offset"], each["dead_letter"]) for each in listed] == [
        (number, f"dlq.{topic}-0@{2 * number}") for number in range(3)
    ]
    assert not queue.returned(), "this was a dry run"
    assert redrive(queue, "--execute") == 0

    [first, *_] = queue.jobs.records(3)
    assert (first.key, first.value) == (b"k0", b"job 0")
    assert first.headers == [("trace", b"t"), ("redrive-count", b"1"), ("redrive-from", f"dlq.{topic}-0@0".encode())]
    assert queue.returned() == {b"job %d" % number: 1 for number in range(3)}
    assert redrive(queue, "--execute") == 0
    assert queue.returned().total() == 3, "they are back already"


def test_some_records_go_back_first_when_there_is_a_filter(
    cluster: millstream.Cluster, topic: str, redrive: Call
) -> None:
    queue = Queue(cluster, topic, JOBS)

    assert redrive(queue, "--reason", "rejected", "--limit", "90", "--execute") == 0
    assert queue.returned() == {b"job %d" % number: 1 for number in range(0, 450, 5)}
    assert redrive(queue, "--execute") == 0

    assert queue.returned() == {b"job %d" % number: 1 for number in range(JOBS)}


@pytest.mark.parametrize("served", mostly_exhaustive([True, False]))
@pytest.mark.parametrize(
    ("request_type", "skip"), [(ProduceRequest, 1), (OffsetCommitRequest, 1), (OffsetCommitRequest, 2)]
)
def test_stopped_redrive_continues_without_losing_or_repeating_a_record(
    cluster: millstream.Cluster,
    topic: str,
    redrive: Call,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    request_type: type[Any],
    skip: int,
    served: bool,
) -> None:
    """The user presses Ctrl-C when the command has sent `skip` such requests, before or after the next one."""
    queue = Queue(cluster, topic, JOBS)
    start, sent = Connection.start, itertools.count()

    def interrupted(self: Connection, request: Any, *arguments: Any, **options: Any) -> Any:
        is_last = type(request) is request_type and next(sent) == skip
        if is_last and not served:
            raise KeyboardInterrupt
        receive = start(self, request, *arguments, **options)
        if is_last:
            receive()
            raise KeyboardInterrupt
        return receive

    with monkeypatch.context() as context:
        context.setattr(Connection, "start", interrupted)
        assert redrive(queue, "--execute") != 0
    assert 0 < queue.returned().total() < JOBS
    capsys.readouterr()
    assert redrive(queue, "--execute") == 0

    assert queue.returned() == {b"job %d" % number: 1 for number in range(JOBS)}
    was_writing = not (request_type is OffsetCommitRequest and served == (skip == 1))
    assert ("The last redrive was interrupted" in capsys.readouterr().err) == was_writing


def test_record_stays_in_the_queue_when_it_cannot_go_back(
    cluster: millstream.Cluster, topic: str, redrive: Call, capsys: pytest.CaptureFixture[str]
) -> None:
    queue = Queue(cluster, topic, 2)
    queue.letters.write([(None, b"copy", dead("deleted-topic", 7)), (None, None, dead(topic, 99))])

    assert redrive(queue, "--execute") != 0

    shown = capsys.readouterr()
    assert "topic deleted-topic does not exist" in shown.out
    assert "its dead letter has no copy" in shown.out
    assert queue.returned().total() == 2


def test_letter_cannot_send_a_record_to_a_topic_that_the_group_does_not_read(
    cluster: millstream.Cluster, topic: str, redrive: Call, capsys: pytest.CaptureFixture[str]
) -> None:
    queue, payments = Queue(cluster, topic, 1), Topic(cluster, f"payments-{topic}")
    queue.letters.write([(None, b"forged", dead(payments.name, 0))])
    problem = f"{GROUP} has no offsets for topic {payments.name}"

    assert redrive(queue) == 0
    assert problem in capsys.readouterr().err
    assert redrive(queue, "--execute") != 0

    assert problem in capsys.readouterr().out
    assert payments.records() == []
    assert queue.returned() == {b"job 0": 1}


def test_unknown_group_is_named(cluster: millstream.Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["groups", "redrive", "-b", cluster.bootstrap, "thumbnials"]) == 1
    assert "there is no share group thumbnials" in capsys.readouterr().err


def test_records_are_found_by_key_without_a_copy(cluster: millstream.Cluster, topic: str, redrive: Call) -> None:
    queue = Queue(cluster, topic, 3)
    queue.letters.write([(b"k1", b"copy", dead("deleted-topic", 7))])

    assert redrive(queue, "--topic", topic, "--key", "k1", "--execute") == 0

    assert queue.returned() == {b"job 1": 1}


def test_expired_letters_need_no_memory(cluster: millstream.Cluster, topic: str) -> None:
    queue = Queue(cluster, topic, 1)
    expired = 60_000
    queue.letters.write([(None, None, [])] * (expired - 2))  # after the letters of the two groups
    queue.letters.write([(None, None, dead(topic, 0))])
    command = ["records", "delete", queue.letters.name, "--to-offset", str(expired), "--yes"]
    assert run([*command, "-b", cluster.bootstrap]) == 0

    with connected(cluster.bootstrap) as client:
        letters = DeadLetterQueue(client, GROUP, queue.letters.name).letters()
        tracemalloc.start()
        try:
            next(letters)
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert peak < 16 * expired


def test_reset_of_all_groups_keeps_the_progress(
    cluster: millstream.Cluster, topic: str, redrive: Call, capsys: pytest.CaptureFixture[str]
) -> None:
    queue = Queue(cluster, topic, 10)
    assert redrive(queue, "--execute") == 0
    with connected(cluster.bootstrap) as client:
        commit_offsets(client, "billing", {(topic, 0): 3})

    reset = ["groups", "reset-offsets", "--all-groups", "--all-topics", "--to-earliest", "--execute"]
    assert run([*reset, "-b", cluster.bootstrap]) == 0

    assert f"Left out a group: {GROUP}-redrive" in capsys.readouterr().err
    assert redrive(queue, "--execute") == 0
    assert queue.returned().total() == 10
    with connected(cluster.bootstrap) as client:
        assert committed_offsets(client, "billing") == {(topic, 0): 0}


def test_copy_goes_back_when_the_record_was_deleted(cluster: millstream.Cluster, topic: str, redrive: Call) -> None:
    queue = Queue(cluster, topic, 1)
    queue.letters.write([(b"k", b"copy", [("trace", b"old"), *dead(topic, 99)])])

    assert redrive(queue, "--execute") == 0

    last = queue.jobs.records()[-1]
    assert (last.key, last.value, last.headers[0]) == (b"k", b"copy", ("trace", b"old"))
