"""AlterReplicaLogDirs, with the error codes of Apache Kafka 4.4."""

from __future__ import annotations

import pytest
from support.processes.broker_process import BrokerProcess
from support.processes.raw_client import RawClient

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.replicas import (
    AlterReplicaLogDir,
    AlterReplicaLogDirsRequest,
    AlterReplicaLogDirTopic,
    DescribeLogDirsRequest,
)
from millstream.protocol.messages.topics import CreatableTopic, CreateTopicsRequest

pytestmark = pytest.mark.slow


def place(client: RawClient, version: int, *wanted: tuple[str, str, int]) -> list[tuple[str, int, int]]:
    """The error code of each topic and partition for a directory."""
    dirs = [
        AlterReplicaLogDir(path=path, topics=[AlterReplicaLogDirTopic(name=topic, partitions=[partition])])
        for path, topic, partition in wanted
    ]
    response = client.call(AlterReplicaLogDirsRequest(dirs=dirs), version=version)
    return [
        (topic.topic_name, each.partition_index, each.error_code)
        for topic in response.results
        for each in topic.partitions
    ]


@pytest.mark.exhaustive
@pytest.mark.parametrize("version", [0, 1, 2])
def test_replica_may_stay_in_its_directory_but_not_move_to_another(
    broker: BrokerProcess, topic: str, version: int
) -> None:
    with RawClient(broker.bootstrap) as client:
        created = CreateTopicsRequest(topics=[CreatableTopic(name=topic, num_partitions=1, replication_factor=1)])
        client.call(created, version=5)
        [present] = client.call(DescribeLogDirsRequest(topics=None), version=1).results
        path = present.log_dir

        assert place(client, version, (path, topic, 0)) == [(topic, 0, ErrorCode.NONE)]
        for other in ("/other", f"{path}/", "any", ""):
            assert place(client, version, (other, topic, 0)) == [(topic, 0, ErrorCode.LOG_DIR_NOT_FOUND)]
        assert place(client, version, (path, topic, 1), (path, "missing", 0)) == [
            (topic, 1, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
            ("missing", 0, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        ]
        assert place(client, version, (path, topic, 0), ("/other", topic, 0)) == [
            (topic, 0, ErrorCode.LOG_DIR_NOT_FOUND)
        ]
