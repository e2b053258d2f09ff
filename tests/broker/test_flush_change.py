"""Restarts of a broker with a different value of `flush`."""

from __future__ import annotations

import shutil

import pytest
from support.log import batch, records_of
from support.processes.broker_process import BrokerProcess, StartBroker
from support.processes.raw_client import RawClient

from millstream.broker.tools.cli.app import run
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.topics import CreatableTopic, CreateTopicsRequest

pytestmark = pytest.mark.slow


def produce(broker: BrokerProcess, value: bytes) -> None:
    with RawClient(broker.bootstrap) as client:
        assert client.produce("orders", batch(value)).error_code == ErrorCode.NONE


def values(broker: BrokerProcess) -> list[bytes | None]:
    with RawClient(broker.bootstrap) as client:
        return [record.value for record in records_of(client.fetch("orders", 0).records or b"")]


def test_records_written_with_flush_os_survive_a_later_replay_of_the_journal(start_broker: StartBroker) -> None:
    """An entry that emptied the partition must not stay in the journal. Its replay would delete the records that were
    acknowledged with flush=os."""
    broker = start_broker()
    with RawClient(broker.bootstrap) as client:
        creatable = CreatableTopic(name="orders", num_partitions=1, replication_factor=1)
        client.call(CreateTopicsRequest(timeout_ms=30_000, topics=[creatable]), version=5)
    produce(broker, b"lost with its directory")
    broker.stop()
    shutil.rmtree(broker.data_directory / "orders-0")
    broker.start()
    assert run(["partitions", "elect-leaders", "orders:0", "--unclean", "--yes", "-b", broker.bootstrap]) == 0
    produce(broker, b"journalled")
    broker.stop()

    broker.settings["flush"] = "os"
    broker.start()
    produce(broker, b"not journalled")
    broker.stop()
    broker.start()
    assert values(broker) == [b"journalled", b"not journalled"]
    broker.stop()
    del broker.settings["flush"]
    broker.start()
    assert values(broker) == [b"journalled", b"not journalled"]
