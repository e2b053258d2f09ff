"""Events, the lines of a file, and headers: what the benchmark sends, and that it recognises them again."""

from __future__ import annotations

import json
import os
from statistics import fmean

import pytest
from support.bench.wire_server import WireServer, keep, options_of, produce
from support.exhaustive import mostly_exhaustive

from millstream.broker.client.consumer import fetch
from millstream.broker.tools.bench.cluster import BenchError, new_client
from millstream.broker.tools.bench.events import EVENT_BYTES
from millstream.broker.tools.bench.options import COMPRESSIONS, BenchOptions
from millstream.broker.tools.bench.payload import EVENTS_MAX, IDENTITY_HEADER, LINES_MAX, Payload, read_lines
from millstream.broker.tools.bench.results import SilentObserver
from millstream.broker.tools.bench.run import run_benchmark
from millstream.protocol.records import iterate_batches, read_records

LINES = [b"x", b'{"city": "Osaka"}', "Grüße".encode(), b"\xff\0", b"long" * 3000, b"six", b"seven"]
EVENTS = {"payload_pattern": "events", "message_size": BenchOptions.message_size}


def run(broker, topic, **options):
    """The result of a short run, and the stored records."""
    short = {"concurrency": 2, "warmup_s": 0.0, "message_count": 60}
    result = run_benchmark(
        BenchOptions(bootstrap_servers=broker.bootstrap, topic=topic, **short, **options), SilentObserver()
    )
    client = new_client(broker.bootstrap)
    [(connection, _)] = client.by_leader([(topic, 0)])
    [(_, partition)] = fetch(connection, {(topic, 0): 0}, partition_bytes=1 << 24)
    client.close()
    stored = [
        record
        for position, header in iterate_batches(partition.records)
        for record in read_records(partition.records, position, header, decompressed_bytes_max=1 << 24)
    ]
    assert result.is_clean and result.verification.read_back == len(stored) == 60
    return result, stored


def test_events_have_a_key_json_of_varying_size_and_headers():
    keys, values, headers = zip(*map(Payload(0, "events").record, range(EVENTS_MAX)), strict=True)

    assert len(set(keys)) == EVENTS_MAX and {len(key) for key in keys} == {36}
    assert all("items" in json.loads(value) for value in values)
    assert len({len(value) for value in values}) > 50
    assert round(fmean(map(len, values))) == EVENT_BYTES
    assert {tuple(dict(each)) for each in headers} == {("traceparent", "content-type")}


@pytest.mark.parametrize("codec", mostly_exhaustive(COMPRESSIONS))
def test_events_are_read_back_with_every_codec(broker, topic, codec):
    result, stored = run(broker, topic, payload_pattern="events", records_per_request=10, compression=codec)

    assert len({record.key for record in stored}) == 60
    assert all("items" in json.loads(record.value) for record in stored)
    assert result.total_bytes == pytest.approx(60 * EVENT_BYTES, rel=0.05)


@pytest.mark.parametrize(
    "options",
    mostly_exhaustive(
        [
            {},
            {"records_per_request": 3, "idempotent": True},
            {"topic_configs": {"compression.type": "gzip"}},
            {"client": "librdkafka"},
        ]
    ),
    ids=str,
)
def test_every_line_of_a_file_is_sent_unchanged_with_the_headers(broker, topic, tmp_path, options):
    file = tmp_path / "values"
    file.write_bytes(b"\r\n\n".join(LINES))

    _, stored = run(broker, topic, payload_file=str(file), headers=("source=shop", "rule=a=b"), **options)

    assert {record.value for record in stored} == set(LINES)
    for record in stored:
        assert record.key
        assert [each for each in record.headers if each[0] != IDENTITY_HEADER] == [
            ("source", b"shop"),
            ("rule", b"a=b"),
        ]


@pytest.mark.exhaustive
def test_round_trip_of_events_has_latencies(broker, topic):
    options = BenchOptions(
        bootstrap_servers=broker.bootstrap, topic=topic, mode="round-trip", concurrency=2, warmup_s=0.0, duration_s=0.5,
        rate_limit=100.0, payload_pattern="events",
    )  # fmt: skip

    result = run_benchmark(options, SilentObserver())

    assert result.is_clean and result.distribution


@pytest.mark.slow
def test_lost_and_duplicated_events_are_counted(monkeypatch):
    monkeypatch.setattr("millstream.broker.tools.bench.verify.MISSING_WAIT_S", 0.0)
    copies = iter([1, 0, 1, 2])

    def store(batch, log):
        for _ in range(next(copies, 1)):
            keep(batch, log)

    with WireServer(store=store) as server:
        found = produce(server, options_of(server, records_per_request=2, **EVENTS)).verification

    assert (found.lost, found.duplicated, found.read_back) == (2, 2, 38)


def test_only_the_first_lines_of_a_long_file_are_used(tmp_path):
    (tmp_path / "many").write_bytes(b"a\n" * (LINES_MAX + 1))
    (tmp_path / "large").write_bytes((b"b" * (7 << 20) + b"\n") * 3)

    assert len(read_lines(str(tmp_path / "many"))) == LINES_MAX
    assert [len(line) for line in read_lines(str(tmp_path / "large"))] == [7 << 20] * 2


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"payload_file": "missing"}, "--payload-file: cannot read missing: No such file"),
        ({"payload_file": "empty"}, "has no line"),
        ({"payload_file": "pipe"}, "must be a regular file"),
        ({"payload_file": "empty", "payload_pattern": "text"}, "--payload-pattern has no effect"),
        ({"payload_pattern": "events", "message_size": 100}, "--message-size has no effect"),
        ({"headers": ("source",)}, "NAME=VALUE"),
        ({"headers": (f"{IDENTITY_HEADER}=1",)}, "any name but"),
        ({"headers": ("a=b",), "mode": "consume"}, "--header has no effect"),
    ],
)
def test_unusable_payload_is_rejected_before_the_run(tmp_path, monkeypatch, options, message):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "empty").write_bytes(b"\n\n")
    os.mkfifo(tmp_path / "pipe")

    with pytest.raises(BenchError, match=message):
        BenchOptions(**options)
