"""Programs with exactly-once delivery that fail or are killed: nothing is lost, and nothing arrives twice.

scripts/soak exactly-once runs the same programs with more records and more kills.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes.broker_process import BrokerProcess
from support.processes.cluster_process import ClusterProcess
from support.toolchains import exactly_once
from support.toolchains.kafka_tools import KafkaTools
from support.toolchains.programs import StartProgram, killed_at_the_end

pytestmark = pytest.mark.toolchain


@pytest.fixture
def start() -> Iterator[StartProgram]:
    with killed_at_the_end() as start_program:
        yield start_program


def test_streams_passes_its_smoke_test_while_a_client_and_a_node_are_killed(
    tmp_path: Path, start: StartProgram
) -> None:
    with ClusterProcess(tmp_path, settings=exactly_once.SMOKE_TEST_SETTINGS) as cluster:
        exactly_once.streams_smoke_test(cluster, tmp_path, start, partitions=1, records=100, kills=1)


def test_streams_counts_every_word_once_with_the_newer_group_protocol(
    tmp_path: Path, topic: str, start: StartProgram, kafka_tools: KafkaTools
) -> None:
    settings = {"group.streams.session.timeout.ms": "6000", "group.streams.initial.rebalance.delay.ms": "0"}
    with BrokerProcess(tmp_path, settings) as broker:
        exactly_once.streams_counts_words(broker.bootstrap, topic, tmp_path, start, kills=1)
        server = ("--bootstrap-server", broker.bootstrap)
        listed = kafka_tools.run("kafka-streams-groups", *server, "--list").lines
        offsets = kafka_tools.run("kafka-streams-groups", *server, "--describe", "--group", topic).rows()

    assert listed == [topic]
    assert {row["TOPIC"] for row in offsets} == {topic, f"{topic}-counts-repartition"}


def test_connect_copies_every_line_once_when_its_worker_is_killed(
    broker: BrokerProcess, topic: str, tmp_path: Path, start: StartProgram
) -> None:
    exactly_once.connect_copies_a_file(broker.bootstrap, topic, tmp_path, start, records=1000, kills=1)


def test_flink_copies_every_record_once_when_it_restarts_from_a_checkpoint(
    broker: BrokerProcess, topic: str, tmp_path: Path, start: StartProgram
) -> None:
    exactly_once.flink_copies_a_topic(broker.bootstrap, topic, tmp_path, start, records=1000, kills=0)


def test_quixstreams_copies_every_record_once_when_it_is_killed(
    broker: BrokerProcess, topic: str, tmp_path: Path, start: StartProgram
) -> None:
    exactly_once.quixstreams_copies_a_topic(broker.bootstrap, topic, tmp_path, start, records=1000, kills=1)


def test_franz_go_passes_its_own_test_of_chained_transactions(broker: BrokerProcess, start: StartProgram) -> None:
    test = "^TestTxnEtl$/^cooperative-sticky$"
    exactly_once.franz_go_passes_its_own_test(broker.bootstrap, test, start, records=1000)
