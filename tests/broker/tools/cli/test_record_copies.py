"""`millstream produce --format json` reads what `millstream consume --json` prints."""

from __future__ import annotations

import uuid
from collections import defaultdict
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.processes.broker_process import BrokerProcess
from support.record_lines import InputRecord, line_parser, printed

from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.errors import ClientError
from millstream.broker.client.offsets import list_offsets
from millstream.broker.client.producer import Producer
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.options import connected
from millstream.broker.tools.cli.records.record_formats import Format, formatter
from millstream.protocol.messages.list_offsets import LATEST
from millstream.protocol.records import Record

PARTITIONS = 3
TIMEOUT_S = 60.0

contents = st.one_of(st.none(), st.binary(max_size=20), st.text(max_size=20).map(lambda text: text.encode()))
names = st.binary(max_size=8).map(lambda name: name.decode("utf-8", "surrogateescape"))
records = st.builds(
    InputRecord,
    key=contents,
    value=contents,
    headers=st.lists(st.tuples(names, contents), max_size=3),
    partition=st.integers(0, PARTITIONS - 1),
    timestamp=st.one_of(st.just(-1), st.integers(0, 2**40)),  # a broker refuses those in the future
)
parse_json = line_parser("json")


@settings(max_examples=50)
@given(records)
def test_every_record_is_read_as_it_was_printed(record: InputRecord) -> None:
    assert record.partition is not None
    assert record.timestamp is not None
    stored = Record(7, record.timestamp, record.key, record.value, list(record.headers))
    line = printed(formatter(Format.JSON, ""), stored, partition=record.partition).removesuffix(b"\n")
    assert b"\n" not in line
    assert parse_json(line) == record


def test_whole_number_may_have_a_point() -> None:
    assert parse_json(b'{"value": "x", "partition": 3.0}') == parse_json(b'{"value": "x", "partition": 3}')


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        (b"hello", "it is not valid JSON: Expecting value at column 1"),
        (b'{"vlaue": "x"}', 'needs the field "value"'),
        (b'[{"value": "x"}]', 'needs the field "value"'),
        (b"[", "not valid JSON"),
        (b'{"value": "x", "value": "y"}', '"value" twice'),
        (b'{"value": "x", "timestamp": 1700000000}', "in seconds"),
        (b'{"value": "x", "timestamp": 99999999999999999999999}', "too large"),
        (b'{"value": "x", "headers": [{"key": null}]}', '"headers" must be a list'),
        (b'{"value": "x", "headers": [{"key": "a", "val": "b"}]}', '"headers" must be a list'),
        (b'{"value": "x", "headers": [{"key": "\\ud800", "value": "b"}]}', "not UTF-8"),
        (b'{"value": "x", "Key": "k"}', '"Key" must be written "key"'),
        (b'{"value": "x", "value_base64": "eQ=="}', "both given"),
        (b'{"value": "x", "more": ' + b"[" * 100_000, "nested too deeply"),
        (b'{"value": {"a": 1}}', "write other JSON as text"),
        (b'{"value": "x", "partition": "0"}', '"partition" must be an integer'),
        (b'{"value_base64": "?"}', "base64"),
        (b'{"value": "x", "headers": ["a"]}', '"headers" must be a list'),
    ],
)
def test_other_lines_are_refused_with_a_reason(line: bytes, reason: str) -> None:
    with pytest.raises(ClientError) as refused:
        parse_json(line)
    assert reason in str(refused.value)


@pytest.mark.exhaustive
@settings(max_examples=15)
@given(st.lists(records, min_size=1, max_size=20))
def test_copied_topic_is_equal(
    broker: BrokerProcess, tmp_path_factory: pytest.TempPathFactory, written: list[InputRecord]
) -> None:
    source, copy = f"source-{uuid.uuid4()}", f"copy-{uuid.uuid4()}"
    for topic in (source, copy):
        command = ["topics", "create", topic, "-p", str(PARTITIONS), "-c", "retention.ms=-1", "-b", broker.bootstrap]
        assert run(command) == 0
    with connected(broker.bootstrap, TIMEOUT_S) as client:
        producer = Producer(client, source)
        for record in written:
            producer.add(
                record.key, record.value, record.headers, partition=record.partition, timestamp=record.timestamp
            )
        producer.flush()
        found = contents_of(broker, source)
        assert sum(map(len, found.values())) == len(written)

    lines = tmp_path_factory.mktemp("lines") / "records"
    write_lines(lines, source, found)
    assert run(["produce", copy, "--format", "json", "-f", str(lines), "-b", broker.bootstrap]) == 0

    assert contents_of(broker, copy) == found


def write_lines(path: Path, topic: str, found: dict[int, list[Record]]) -> None:
    """What `millstream consume --json` prints. Its own output goes to the stdout of this process."""
    printer = formatter(Format.JSON, "")
    lines = [
        printed(printer, record, topic, partition, PARTITIONS) for partition, kept in found.items() for record in kept
    ]
    path.write_bytes(b"".join(lines))


def contents_of(broker: BrokerProcess, topic: str) -> dict[int, list[Record]]:
    found: dict[int, list[Record]] = defaultdict(list)
    with connected(broker.bootstrap, TIMEOUT_S) as client:
        partitions = [(topic, index) for index in range(PARTITIONS)]
        ends = {key: one.offset for key, one in list_offsets(client, partitions, LATEST).items()}
        for (_, partition), kept in consume(client, Progress(dict.fromkeys(partitions, 0), ends)):
            found[partition] += kept
    return dict(found)
