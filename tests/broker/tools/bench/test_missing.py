"""The verification tells lost records from those that the broker has removed, or that cannot be read."""

from __future__ import annotations

from contextlib import closing

import pytest
from support.bench.wire_server import WireServer

from millstream.broker.tools.bench.accounts import Account
from millstream.broker.tools.bench.batch_series import BatchSeries
from millstream.broker.tools.bench.cluster import new_client
from millstream.broker.tools.bench.payload import IDENTITY, Payload
from millstream.broker.tools.bench.verify import verify
from millstream.protocol import ErrorCode
from millstream.protocol.messages.fetch import FetchableTopicResponse, FetchResponse, PartitionData
from millstream.protocol.messages.list_offsets import LATEST
from millstream.protocol.records import Record, build_batch

SENT = 4
FIGURES = ("read_back", "removed_by_retention", "removed_by_compaction", "unread", "lost")


class DrawnLogs(WireServer):
    """Each partition is a string with a character for each offset.

    A digit is the record of that request. "-" is below the log start, "." has no record, and "!" cannot be read."""

    def __init__(self, logs, series):
        super().__init__()
        self.topics["bench"] = [[] for _ in logs]
        self.logs, self.series = logs, series

    def _offsets(self, request):
        response = super()._offsets(request)
        for wanted, found in zip(request.topics[0].partitions, response.topics[0].partitions, strict=True):
            log = self.logs[wanted.partition_index]
            found.offset = len(log) if wanted.timestamp == LATEST else log.rfind("-") + 1
        return response

    def _fetch(self, request):
        partitions = [self._next(each.partition, each.fetch_offset) for each in request.topics[0].partitions]
        return FetchResponse(responses=[FetchableTopicResponse(topic="bench", partitions=partitions)])

    def _next(self, index, offset):
        rest = self.logs[index][offset:].lstrip(".")
        if error := {"-": ErrorCode.OFFSET_OUT_OF_RANGE, "!": ErrorCode.KAFKA_STORAGE_ERROR}.get(rest[0]):
            return PartitionData(partition_index=index, error_code=error)
        offset, sequence = len(self.logs[index]) - len(rest), int(rest[0])
        record = Record(offset, 1, self.series.key(sequence, 0), IDENTITY.pack(0, sequence, 0))
        return PartitionData(partition_index=index, records=build_batch([record], base_offset=offset))


@pytest.fixture(autouse=True)
def no_waits(monkeypatch):
    monkeypatch.setattr("millstream.broker.tools.bench.verify.MISSING_WAIT_S", 0.0)
    monkeypatch.setattr("millstream.broker.tools.bench.read_back.STALL_LIMIT_S", 0.0)


def figures(logs, partitions, keys="random", **arguments):
    """With the keys "two", the records are so large that only two are prepared."""
    payload = Payload(8 << 20, key_pattern="random" if keys == "two" else keys)
    series = BatchSeries(payload, connection_id=0, senders=1, record_count=1, is_compressed=keys == "two")
    accounts = [Account(0, series, partitions, SENT, {}, ())]
    with DrawnLogs(logs, series) as server, closing(new_client(server.bootstrap)) as client:
        found = verify(client, "bench", accounts, dict.fromkeys(range(len(logs)), 0), **arguments)
    assert found.is_clean == (not found.lost and not found.unread)
    return tuple(getattr(found, name) for name in FIGURES)


@pytest.mark.parametrize(
    ("log", "expected"),
    [
        ("--23", (2, 2, 0, 0, 0)),
        ("----", (0, 4, 0, 0, 0)),
        ("0--3", (2, 2, 0, 0, 0)),  # retention overtakes the check
        ("-23", (2, 1, 0, 0, 1)),
        ("--13", (2, 1, 0, 0, 1)),
        ("...3", (1, 0, 0, 0, 3)),  # the topic is not compacted
        ("02!", (2, 0, 0, 1, 1)),
    ],
)
def test_missing_records_are_lost_unless_retention_or_an_error_explains_them(log, expected):
    assert figures([log], [0], "fixed") == expected


@pytest.mark.parametrize("partitions", [[0], []], ids=["raw", "librdkafka"])
@pytest.mark.parametrize(
    ("keys", "log", "expected"),
    [
        ("fixed", "...3", (1, 0, 3, 0, 0)),
        ("fixed", "-..3", (1, 1, 2, 0, 0)),
        ("fixed", "..3", (1, 0, 2, 0, 1)),  # an offset was given out twice
        ("fixed", "...2", (1, 0, 2, 0, 1)),  # the newest record of the key is missing
        ("two", "..23", (2, 0, 2, 0, 0)),
        ("two", "...3", (1, 0, 1, 0, 2)),
        ("two", "..2!", (1, 0, 0, 3, 0)),
        ("random", "0.23", (3, 0, 0, 0, 1)),
    ],
)
def test_compaction_explains_only_records_that_a_later_one_replaces(keys, log, expected, partitions):
    assert figures([log], partitions, keys, is_compacted=True) == expected


def test_other_partitions_are_verified_when_one_cannot_be_read():
    assert figures(["!!!!", "012"], [0, 1]) == (3, 0, 0, 4, 1)


def test_rest_is_unread_when_the_check_is_interrupted():
    def interrupt(records):
        raise KeyboardInterrupt

    assert figures(["0123"], [0], on_progress=interrupt) == (1, 0, 0, 3, 0)
