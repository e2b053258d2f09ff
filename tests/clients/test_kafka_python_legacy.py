"""kafka-python 2.0.2, with automatic version detection and pinned to old Kafka versions."""

from __future__ import annotations

from typing import Any

import pytest
from support.codecs.optional import needs_lz4
from support.processes.broker_process import BrokerProcess
from support.processes.legacy_client import run_legacy

VERSIONS: list[Any] = [
    pytest.param(None, id="unpinned"),
    pytest.param([0, 10, 2], id="0.10.2"),
    pytest.param([0, 10, 0], id="0.10.0", marks=pytest.mark.exhaustive),
]
pinned = pytest.mark.parametrize("version", VERSIONS)


@pytest.mark.exhaustive
@pinned
@pytest.mark.parametrize(
    ("codec", "acks"),
    [(None, "all"), ("gzip", 1), ("snappy", "all"), pytest.param("lz4", 1, marks=needs_lz4), (None, 0)],
)
def test_records_can_be_read_with_every_codec_and_acks(
    broker: BrokerProcess, topic: str, version: list[int] | None, codec: str | None, acks: int | str
) -> None:
    """Pinned to 0.10, the client uses message format v1, otherwise v2."""
    answer = run_legacy(
        "round_trip", broker.bootstrap, topic=topic, api_version=version, codec=codec, acks=acks, count=40
    )

    if acks != 0:
        assert answer["sent"] == list(range(40))


@pytest.mark.exhaustive
@pytest.mark.parametrize("version", [[0, 8, 2], [0, 9]], ids=["0.8.2", "0.9"])
@pytest.mark.parametrize("codec", [None, "gzip", "snappy"])
def test_records_in_message_format_v0_can_be_read(
    broker: BrokerProcess, topic: str, version: list[int] | None, codec: str | None
) -> None:
    """These versions have no timestamps, and the broker assigns the offsets inside compressed messages."""
    answer = run_legacy("round_trip", broker.bootstrap, topic=topic, api_version=version, codec=codec, acks=1, count=40)

    assert answer["sent"] == list(range(40))


@pytest.mark.exhaustive
def test_client_detects_the_newest_kafka_version_it_knows(broker: BrokerProcess, topic: str) -> None:
    """It derives the version from the ranges in ApiVersions. Minimum versions above 0 would break this."""
    answer = run_legacy("round_trip", broker.bootstrap, topic=topic, codec=None, acks=1, count=1)

    # Produce v8 means 2.4. DescribeAcls v2 means 2.5, if the broker supports it.
    assert answer["api_version"] in ([2, 4, 0], [2, 5, 0])


@pytest.mark.exhaustive
def test_record_headers_are_preserved(broker: BrokerProcess, topic: str) -> None:
    assert run_legacy("headers", broker.bootstrap, topic=topic) == [["a", "1"], ["a", "2"], ["e", ""]]


@pytest.mark.exhaustive
@pinned
def test_group_resumes_at_its_committed_offset(broker: BrokerProcess, topic: str, version: list[int] | None) -> None:
    answer = run_legacy("commit_and_resume", broker.bootstrap, topic=topic, api_version=version)

    assert answer == {"resumed": list(range(8, 20)), "committed": 8}


@pytest.mark.exhaustive
@pinned
def test_consumer_seeks_by_timestamp_offset_and_to_both_ends(
    broker: BrokerProcess, topic: str, version: list[int] | None
) -> None:
    answer = run_legacy("seek", broker.bootstrap, topic=topic, api_version=version)

    assert answer.pop("by_time", 5) == 5
    assert answer == {"from_seven": [7, 8, 9], "beginning": 0, "end": 10}


@pytest.mark.exhaustive
@pytest.mark.parametrize("version", [VERSIONS[0], pytest.param([1, 0, 0], id="1.0.0")])
def test_admin_client_manages_topics_configs_and_groups(
    broker: BrokerProcess, topic: str, version: list[int] | None
) -> None:
    answer = run_legacy("admin", broker.bootstrap, topic=topic, api_version=version)

    assert answer == {
        "listed": True,
        "again": "TopicAlreadyExistsError",
        "partitions": 4,
        "retention": "7200000",
        "group_listed": True,
        "state": "Stable",
        "members": 1,
        "committed": 1,
        "deleted": True,
    }


@pytest.mark.exhaustive
@pinned
def test_group_of_three_consumers_reads_all_records(
    broker: BrokerProcess, topic: str, version: list[int] | None
) -> None:
    run_legacy("round_trip", broker.bootstrap, topic=topic, codec=None, acks=1, count=40)

    answer = run_legacy(
        "round_robin_group",
        broker.bootstrap,
        topic=topic,
        group=topic,
        api_version=version,
        members=3,
        records=40,
        consumer={},
    )

    assert answer["failures"] == []
    assert answer["distinct"] == 40
