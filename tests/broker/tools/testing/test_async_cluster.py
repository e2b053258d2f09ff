"""`millstream.AsyncCluster`, and the fixtures for async tests and their applications."""

from __future__ import annotations

import asyncio
from contextlib import closing

import aiokafka
import pytest
from support.processes.application_tests import run_application_tests

import millstream
from millstream.broker.tools.testing import ClusterClient
from millstream.broker.tools.testing.async_cluster import with_coroutines

pytestmark = pytest.mark.slow


def test_event_loop_stays_free_while_nodes_start_and_stop() -> None:
    async def scenario() -> None:
        async with millstream.AsyncCluster(nodes=1) as cluster:
            await cluster.create_topic("orders")
            async with aiokafka.AIOKafkaProducer(bootstrap_servers=cluster.bootstrap) as producer:
                await producer.send_and_wait("orders", b"one")
                restart = asyncio.ensure_future(cluster.kill(1))
                await restart
                await cluster.start(1)
                await producer.send_and_wait("orders", b"two")
            assert [record.value for record in await cluster.records("orders")] == [b"one", b"two"]

    asyncio.run(scenario())


def test_wait_says_that_it_has_blocked_the_event_loop_only_if_it_has(broker) -> None:
    async def blocking() -> None:
        cluster.wait_for_records("invoices", timeout_s=0)

    with closing(ClusterClient(broker.bootstrap)) as cluster:
        with pytest.raises(millstream.ClusterError, match=r"^this call has blocked the event loop.*millstream_async"):
            asyncio.run(blocking())
        with pytest.raises(millstream.ClusterError, match=r"^waited 0 s until invoices has 1 record"):
            asyncio.run(with_coroutines(cluster).wait_for_records("invoices", timeout_s=0))


@pytest.mark.parametrize("name", ["bootstrap", "client_settings", "schema_registry"])
def test_cluster_that_is_not_started_has_no_address(name) -> None:
    for cluster in (millstream.Cluster(), millstream.AsyncCluster()):
        with pytest.raises(millstream.ClusterError, match="has no address, because it was not started"):
            getattr(cluster, name)


APPLICATION = """
import os, aiokafka
ADDRESS = os.environ.get("KAFKA_URL", "real:9092")

async def bill():
    async with aiokafka.AIOKafkaProducer(bootstrap_servers=ADDRESS) as producer:
        await producer.send_and_wait("invoices", b"one")
"""
TESTS = """
import asyncio, application, pytest

@pytest.mark.asyncio
async def test_service_on_the_same_loop(millstream_async):
    assert application.ADDRESS == millstream_async.bootstrap
    service = asyncio.create_task(application.bill())
    assert len(await millstream_async.wait_for_records("invoices")) == 1
    await service

@pytest.mark.asyncio
@pytest.mark.millstream_cluster(nodes=1)
async def test_own_cluster(millstream_cluster_async, millstream_cluster):
    await millstream_cluster_async.create_topic("own")
    assert millstream_cluster.topics() == ["own"]
"""
OWN_PORT = """
import pytest

@pytest.fixture(scope="session")
def millstream_port():
    return None
"""


def run_with_address_variable(folder, conftest, *arguments):
    (folder / "pytest.ini").write_text("[pytest]\nmillstream_address_variables = KAFKA_URL")
    for name, text in (("application", APPLICATION), ("conftest", conftest), ("test_application", TESTS)):
        (folder / f"{name}.py").write_text(text)
    return run_application_tests(folder, *arguments)


@pytest.mark.exhaustive
def test_application_that_reads_its_address_at_import_reaches_the_node_of_its_worker(tmp_path):
    output = run_with_address_variable(tmp_path, "import application", "--numprocesses=1")
    assert "2 passed in" in output, output


@pytest.mark.exhaustive
def test_shared_node_at_another_address_than_the_imported_one_is_refused(tmp_path):
    output = run_with_address_variable(tmp_path, OWN_PORT, "-x")
    assert "choose a port only by the option or setting millstream_port" in output, output


def test_it_has_every_public_name_of_cluster() -> None:
    missing = set(dir(millstream.Cluster())) - set(dir(millstream.AsyncCluster()))
    assert [name for name in missing if not name.startswith("_")] == []
