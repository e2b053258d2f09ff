"""Fixtures for the tests of Kafka's tools and of clients in other languages.

MILLSTREAM_TEST_BOOTSTRAP=127.0.0.1:19092 runs the tests against another broker, to compare its behaviour. That broker
must not create topics automatically. Tests that read the broker's data directory are then skipped.
"""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest
from support.mirrors import Mirrored
from support.processes.broker_process import BrokerProcess
from support.processes.cluster_waits import wait_for_coordinators
from support.toolchains import clients
from support.toolchains.client_process import Client, ClientProcess
from support.toolchains.kafka_tools import KafkaTools, start_kafka_tools
from support.toolchains.old_kafka import release
from support.toolchains.plain_kafka import PlainKafka

import millstream

OTHER_BROKER = os.environ.get("MILLSTREAM_TEST_BOOTSTRAP")


@pytest.fixture(scope="session")
def strict_broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    """The broker for all tests in this folder. It does not create topics automatically."""
    if OTHER_BROKER:
        pytest.skip("needs the data directory of the broker")
    with BrokerProcess(tmp_path_factory.mktemp("broker"), {"auto.create.topics.enable": "false"}) as running:
        wait_for_coordinators(running.bootstrap)
        yield running


@pytest.fixture(scope="session")
def bootstrap(request: pytest.FixtureRequest) -> str:
    if OTHER_BROKER:
        return OTHER_BROKER
    broker: BrokerProcess = request.getfixturevalue("strict_broker")
    return broker.bootstrap


@pytest.fixture(scope="session")
def kafka_tools() -> Iterator[KafkaTools]:
    """Kafka's command-line tools in one Java process."""
    tools = start_kafka_tools()
    yield tools
    tools.close()


@pytest.fixture(scope="session")
def client_processes() -> Iterator[dict[str, ClientProcess]]:
    """The running clients by name."""
    running: dict[str, ClientProcess] = {}
    yield running
    for process in running.values():
        process.close()


@pytest.fixture
def client(request: pytest.FixtureRequest, client_processes: dict[str, ClientProcess], bootstrap: str) -> Client:
    """The client that parametrizes the test."""
    name: str = request.param
    if name not in client_processes or not client_processes[name].is_running:
        client_processes[name] = clients.start(name)
    return Client(name, client_processes[name], bootstrap)


@pytest.fixture(scope="module")
def kafka(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PlainKafka]:
    """Apache Kafka, whose cleaner compacts topics all the time."""
    settings = {"log.cleaner.backoff.ms": "100"}
    with PlainKafka(tmp_path_factory.mktemp("kafka"), settings, release=release("4.4.0", "2.13")) as node:
        yield node


@pytest.fixture
def mirrored(kafka: PlainKafka) -> Iterator[Mirrored]:
    """From `kafka` to a new node. The test creates the mirror."""
    with millstream.Cluster() as cluster:
        yield Mirrored(kafka.bootstrap, cluster.bootstrap)
