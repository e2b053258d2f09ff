"""Directories of partitions that an operator puts back."""

from __future__ import annotations

import shutil
from collections.abc import Callable

import pytest
from simulation.faults.stored_files import put, take
from simulation.replication.test_cluster_scenarios import TOPIC, cluster_with_topic, leader_of
from simulation.storage.test_old_copies import produce as produce_for_a_second
from simulation.storage.test_old_copies import send_records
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


@pytest.mark.exhaustive
@pytest.mark.parametrize("end", [BrokerProcess.stop, BrokerProcess.kill], ids=["stopped", "killed"])
def test_directory_that_was_put_back_keeps_its_records(start_broker: StartBroker, end: Callable[..., object]) -> None:
    """The journal still has the entry that began the other directory. Its replay must not empty this one."""
    broker = start_broker()
    with RawClient(broker.bootstrap) as client:
        creatable = CreatableTopic(name="orders", num_partitions=1, replication_factor=1)
        client.call(CreateTopicsRequest(timeout_ms=30_000, topics=[creatable]), version=5)
    produce(broker, b"former")
    end(broker)
    directory, elsewhere = broker.data_directory / "orders-0", broker.data_directory.parent / "elsewhere"
    directory.rename(elsewhere)
    broker.start()
    assert run(["partitions", "elect-leaders", "orders:0", "--unclean", "--yes", "-b", broker.bootstrap]) == 0
    produce(broker, b"meanwhile")
    end(broker)

    shutil.rmtree(directory)
    elsewhere.rename(directory)
    broker.start()
    assert values(broker) == [b"former"]
    produce(broker, b"since")
    end(broker)
    broker.start()
    assert values(broker) == [b"former", b"since"]
    # What was written meanwhile is not lost either. The log names this directory.
    (kept,) = broker.data_directory.glob("orders-0.*-stray")
    assert b"meanwhile" in (kept / "00000000000000000000.log").read_bytes()


@pytest.mark.exhaustive
def test_old_directory_does_not_lead_when_no_checkpoint_named_the_one_between() -> None:
    """With flush=os, there is no journal either. The replica led, and could acknowledge other records at the same
    offsets."""
    cluster = cluster_with_topic({"flush": "os", "log.flush.offset.checkpoint.interval.ms": "600000"})
    world, path = cluster.world, f"data/{TOPIC}-0"
    produce_for_a_second(cluster, "before")
    returned = leader_of(cluster)
    complete, outdated = (broker for broker in cluster.brokers.values() if broker is not returned)
    outdated.kill()
    world.run_until(lambda: len(returned.image.topics_by_name[TOPIC].partitions[0].isr) == 2, within_s=30)
    returned.kill()
    directory = take(returned.machine.disk, path)
    returned.start()
    in_sync = sorted((complete.node_id, returned.node_id))
    world.run_until(lambda: sorted(complete.image.topics_by_name[TOPIC].partitions[0].isr) == in_sync, within_s=30)
    send_records(cluster, "meanwhile")
    written = len(complete.records(TOPIC, 0))
    returned.kill()
    complete.kill()

    put(returned.machine.disk, path, directory)
    returned.start()
    outdated.start()
    world.run_for(10)
    assert not returned.leads(TOPIC, 0)

    complete.start()
    world.poll_until(cluster.is_quiet, within_s=60, what="the replicas agree")
    assert {len(broker.records(TOPIC, 0)) for broker in cluster.brokers.values()} == {written}
    world.close()
