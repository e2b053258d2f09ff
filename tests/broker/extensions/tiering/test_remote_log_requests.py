"""Requests for records that are only in object storage."""

from __future__ import annotations

import asyncio

import pytest
from support.log import records_of
from support.tiering.tiered_node import FIRST_TIMESTAMP, RECORDS, TOPIC, TieredNode, tiered_node

from millstream.broker.extensions.admin.group_lag import GroupOffsets
from millstream.broker.extensions.admin.unread_times import UnreadTimes
from millstream.broker.handlers import fetch, list_offsets, offset_for_leader_epoch
from millstream.broker.network.request import RequestContext, Session
from millstream.protocol import ApiKey
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic, PartitionData
from millstream.protocol.messages.list_offsets import (
    EARLIEST,
    LATEST,
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsTopic,
)
from millstream.protocol.messages.offset_for_leader_epoch import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)
from millstream.protocol.records import read_message_set


def fetched(tiered: TieredNode, offset: int, *, topics: tuple[str, ...] = (TOPIC,), version: int = 12) -> PartitionData:
    request = FetchRequest(
        max_wait_ms=0,
        min_bytes=1,
        max_bytes=1 << 20,
        session_epoch=-1,
        topics=[
            FetchTopic(topic=topic, partitions=[FetchPartition(fetch_offset=offset, partition_max_bytes=1 << 20)])
            for topic in topics
        ],
    )
    response = tiered.ask(fetch.handle, request, version=version)
    found: PartitionData = next(each for each in response.responses if each.topic == TOPIC).partitions[0]
    return found


def values(data: PartitionData) -> list[int]:
    return [int(record.value or b"") for record in records_of(data.records or b"")]


def consumed(tiered: TieredNode, version: int) -> list[int]:
    """All values, as a consumer gets them that begins at offset 0."""
    found: list[int] = []
    while len(found) < RECORDS:
        data = fetched(tiered, len(found), version=version)
        assert data.error_code == ErrorCode.NONE
        assert data.log_start_offset == 0
        assert data.high_watermark == RECORDS
        found += values(data)
    return found


@pytest.mark.parametrize("version", [11, 12])
def test_consumer_gets_all_records_from_the_beginning(version: int) -> None:
    with tiered_node() as tiered:
        assert 0 < tiered.local_start < RECORDS
        assert consumed(tiered, version) == list(range(RECORDS))


def test_one_response_has_records_of_the_disk_and_of_object_storage() -> None:
    with tiered_node() as tiered:
        local = tiered.node.create("local")
        assert values(fetched(tiered, 0, topics=("local", TOPIC)))[0] == 0
        assert local.high_watermark == 0


def test_response_is_empty_while_the_store_is_slow_and_the_next_one_has_the_records() -> None:
    with tiered_node() as tiered:
        tiered.store.held_back = asyncio.Event()
        tiered.set(remote_fetch_max_wait_ms=1)
        waited = fetched(tiered, 0)
        assert (waited.error_code, waited.records) == (ErrorCode.NONE, b"")
        tiered.set(remote_fetch_max_wait_ms=60_000)
        tiered.store.held_back.set()
        assert values(fetched(tiered, 0))[0] == 0
        assert len(tiered.store.reads) == len(set(tiered.store.reads)), "nothing is read twice"


def test_store_that_fails_does_not_affect_other_records() -> None:
    with tiered_node() as tiered:
        tiered.store.error = "connection refused"
        assert fetched(tiered, 0).error_code == ErrorCode.KAFKA_STORAGE_ERROR
        assert values(fetched(tiered, tiered.local_start)) == list(range(tiered.local_start, RECORDS))


def listed(tiered: TieredNode, timestamp: int, timeout_ms: int = 60_000) -> tuple[int, int]:
    """Returns the error and the offset."""
    partition = ListOffsetsPartition(partition_index=0, timestamp=timestamp)
    request = ListOffsetsRequest(topics=[ListOffsetsTopic(name=TOPIC, partitions=[partition])], timeout_ms=timeout_ms)
    answer = tiered.ask(list_offsets.handle, request, version=11).topics[0].partitions[0]
    return answer.error_code, answer.offset


def test_offsets_of_a_tiered_partition() -> None:
    with tiered_node() as tiered:
        found = {
            name: listed(tiered, getattr(list_offsets, name))
            for name in (
                "EARLIEST",
                "LATEST",
                "EARLIEST_LOCAL",
                "LATEST_TIERED",
                "EARLIEST_PENDING_UPLOAD",
                "MAX_TIMESTAMP",
            )
        }
        assert found == {
            "EARLIEST": (0, 0),
            "LATEST": (0, RECORDS),
            "EARLIEST_LOCAL": (0, tiered.local_start),
            "LATEST_TIERED": (0, tiered.local_start - 1),
            "EARLIEST_PENDING_UPLOAD": (0, tiered.local_start),
            "MAX_TIMESTAMP": (0, RECORDS - 1),
        }


def test_timestamps_lead_to_records_in_object_storage_and_on_the_disk() -> None:
    with tiered_node() as tiered:
        for offset in (0, 1, tiered.local_start - 1, tiered.local_start, RECORDS - 1):
            assert listed(tiered, FIRST_TIMESTAMP + 1000 * offset - 1) == (ErrorCode.NONE, offset)
        assert listed(tiered, FIRST_TIMESTAMP + 1000 * RECORDS) == (ErrorCode.NONE, -1)


@pytest.mark.parametrize(("requested_ms", "setting_ms"), [(0, 600_000), (-1, 600_000), (600_000, 1)])
def test_search_waits_for_the_timeout_of_the_client_or_else_for_the_setting(requested_ms, setting_ms):
    with tiered_node() as tiered:
        tiered.store.latency_s = 0.01
        tiered.set(remote_list_offsets_request_timeout_ms=setting_ms)
        assert listed(tiered, FIRST_TIMESTAMP, requested_ms) == (ErrorCode.NONE, 0)


@pytest.mark.parametrize(("requested_ms", "setting_ms"), [(0, 1), (1, 600_000)])
def test_search_for_a_timestamp_ends_when_the_store_does_not_answer(requested_ms, setting_ms):
    with tiered_node() as tiered:
        tiered.store.held_back = asyncio.Event()
        tiered.set(remote_list_offsets_request_timeout_ms=setting_ms)
        assert listed(tiered, FIRST_TIMESTAMP, requested_ms) == (ErrorCode.REQUEST_TIMED_OUT, -1)


def test_end_of_a_leader_epoch_is_known_when_its_records_are_only_in_object_storage() -> None:
    with tiered_node() as tiered:
        partition = OffsetForLeaderPartition(partition=0, leader_epoch=0)
        request = OffsetForLeaderEpochRequest(topics=[OffsetForLeaderTopic(topic=TOPIC, partitions=[partition])])
        answer = tiered.ask(offset_for_leader_epoch.handle, request, version=4).topics[0].partitions[0]
        assert (answer.leader_epoch, answer.end_offset) == (0, RECORDS)


def test_lag_in_time_counts_from_records_in_object_storage() -> None:
    with tiered_node() as tiered:
        services = tiered.node.services
        times = UnreadTimes(services, services.connect, services.slices)
        behind = GroupOffsets("billing", 1, {(TOPIC, 0): 0})
        found = tiered.node.metadata.run(times.since([behind], {(TOPIC, 0): RECORDS}))
        [since] = found.values()
        # The metadata has the time of the newest record of each copy.
        assert FIRST_TIMESTAMP <= since < FIRST_TIMESTAMP + 1000 * tiered.local_start


def test_old_client_gets_records_in_its_format() -> None:
    with tiered_node() as tiered:
        messages = read_message_set(fetched(tiered, 0, version=3).records or b"", decompressed_bytes_max=1 << 20)
        assert messages.records[0].value == b"0"


def test_each_earliest_offset_has_its_own_step_because_it_depends_on_all_remote_segments() -> None:
    async def count_steps(timestamp: int) -> int:
        topic = ListOffsetsTopic(name=TOPIC, partitions=[ListOffsetsPartition(timestamp=timestamp)])
        context = RequestContext(ApiKey.LIST_OFFSETS, 7, 1, Session("PLAINTEXT", "127.0.0.1"))
        request = ListOffsetsRequest(replica_id=-1, topics=[topic])
        return len(list(list_offsets.handle(tiered.node.services, context, request)))

    with tiered_node() as tiered:
        assert tiered.node.metadata.run(count_steps(EARLIEST)) == tiered.node.metadata.run(count_steps(LATEST)) + 1
