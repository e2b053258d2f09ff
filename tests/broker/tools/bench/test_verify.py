"""Verification of records that each have an identity, as with --client librdkafka."""

from __future__ import annotations

import pytest
from support.bench.wire_server import WireServer

from millstream.broker.tools.bench.accounts import Account
from millstream.broker.tools.bench.batch_series import BatchSeries
from millstream.broker.tools.bench.cluster import new_client
from millstream.broker.tools.bench.payload import IDENTITY, Payload
from millstream.broker.tools.bench.verify import Verification, verify
from millstream.protocol.records import Compression, Record, build_batch

CLIENT = 7


@pytest.fixture(autouse=True)
def no_wait_for_missing_records(monkeypatch: pytest.MonkeyPatch) -> None:
    """Records that are missing from the test broker will never arrive."""
    monkeypatch.setattr("millstream.broker.tools.bench.verify.MISSING_WAIT_S", 0.0)


def batch(*sequences: int, client: int = CLIENT, compression: Compression = Compression.LZ4) -> bytes:
    values = [IDENTITY.pack(client, sequence, 0) + b"payload" for sequence in sequences]
    records = [Record(offset=index, timestamp=1, key=None, value=value) for index, value in enumerate(values)]
    return build_batch(records, compression=compression)


def read_back(*partitions: list[bytes], sent: int, unknown: tuple[int, ...] = ()) -> Verification:
    """Verify one client that sent `sent` records, when the partitions contain these batches."""
    series = BatchSeries(Payload(32), connection_id=CLIENT, senders=1, record_count=1, is_compressed=False)
    account = Account(stream_id=CLIENT, series=series, partitions=[], sent=sent, failed={}, unknown=set(unknown))
    with WireServer() as server:
        server.topics["bench"] = list(partitions)
        client = new_client(server.bootstrap)
        try:
            return verify(client, "bench", [account], dict.fromkeys(range(len(partitions)), 0))
        finally:
            client.close()


def test_records_are_found_in_any_batch_and_partition() -> None:
    found = read_back([batch(0, 2), batch(3)], [batch(1)], sent=4)

    assert (found.acknowledged, found.read_back, found.faults) == (4, 4, 0)


def test_record_missing_within_a_batch_is_lost() -> None:
    found = read_back([batch(0, 2)], sent=3)

    assert (found.lost, found.faults) == (1, 1)
    assert "request 1 of connection 7 was acknowledged, but is lost" in found.examples[0]


def test_missing_last_record_is_lost() -> None:
    assert read_back([batch(0)], [], sent=2).lost == 1


def test_record_in_two_partitions_is_duplicated() -> None:
    found = read_back([batch(0, 1)], [batch(1)], sent=2)

    assert (found.duplicated, found.faults) == (1, 1)


def test_record_after_a_later_one_is_out_of_order() -> None:
    found = read_back([batch(1), batch(0)], sent=2)

    assert (found.out_of_order, found.faults) == (1, 1)


def test_record_without_a_response_is_no_fault_whether_stored_or_not() -> None:
    stored, not_stored = (read_back([batch(*sequences)], sent=2, unknown=(1,)) for sequences in ((0, 1), (0,)))

    assert (stored.unacknowledged, stored.unacknowledged_found, stored.faults) == (1, 1, 0)
    assert (not_stored.unacknowledged, not_stored.unacknowledged_found, not_stored.faults) == (1, 0, 0)


def test_record_of_another_producer_is_foreign() -> None:
    found = read_back([batch(0), batch(1), batch(0, client=8)], sent=1)

    assert (found.foreign, found.faults) == (2, 0)


def test_flipped_bit_is_corruption_and_a_lost_record() -> None:
    damaged = bytearray(batch(0, compression=Compression.NONE))
    damaged[-2] ^= 1

    found = read_back([bytes(damaged)], sent=1)

    assert (found.corrupted, found.lost) == (1, 1)
