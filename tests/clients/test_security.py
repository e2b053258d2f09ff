"""Logins and encryption: one broker with all kinds of listeners, and the clients that people use."""

from __future__ import annotations

import asyncio
import dataclasses
import os
import random
import ssl
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from aiokafka import AIOKafkaProducer
from aiokafka.errors import KafkaConnectionError
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from kafka import KafkaProducer
from support.exhaustive import mostly_exhaustive
from support.processes.secure_broker import ALICE, PASSWORD, SCRAM_PASSWORD, SecureBroker, password_for
from support.tokens import signed_token

from millstream.broker.tools.bench.load import Second
from millstream.broker.tools.bench.options import BenchOptions
from millstream.broker.tools.bench.results import SilentObserver
from millstream.broker.tools.bench.run import run_benchmark


@pytest.fixture(scope="module")
def secure(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecureBroker]:
    broker = SecureBroker(tmp_path_factory.mktemp("secure"))
    with broker:
        yield broker


TIMEOUT_S = 60.0

PROTOCOLS = pytest.mark.parametrize("protocol", ["SASL_PLAINTEXT", "SASL_SSL"])
MECHANISMS = pytest.mark.parametrize("mechanism", ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"])


def librdkafka_settings(broker: SecureBroker, protocol: str, mechanism: str, password: str = "") -> dict[str, Any]:
    return {
        "bootstrap.servers": broker.addresses[protocol],
        "security.protocol": protocol,
        "ssl.ca.location": str(broker.authority),
        "sasl.mechanism": mechanism,
        "sasl.username": ALICE,
        "sasl.password": password or password_for(mechanism),
    }


def produce(topic: str, settings: dict[str, Any]) -> None:
    producer = Producer(settings)
    errors = []
    producer.produce(topic, b"x", on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(TIMEOUT_S) == 0
    assert errors == [None]


@PROTOCOLS
@MECHANISMS
def test_librdkafka_logs_in_and_produces(secure: SecureBroker, protocol: str, mechanism: str, topic: str) -> None:
    produce(topic, librdkafka_settings(secure, protocol, mechanism))


def test_client_without_login_uses_tls(secure: SecureBroker, topic: str) -> None:
    settings = {
        "bootstrap.servers": secure.addresses["SSL"],
        "security.protocol": "SSL",
        "ssl.ca.location": str(secure.authority),
    }
    produce(topic, settings)


def test_large_records_pass_through_tls(secure: SecureBroker, topic: str) -> None:
    """The broker receives large requests into a buffer of their own, and sends large responses without sendfile."""
    settings = librdkafka_settings(secure, "SASL_SSL", "PLAIN")
    values = [random.Random(number).randbytes(900_000) for number in range(20)]
    producer = Producer(settings)
    for value in values:
        producer.produce(topic, value, partition=0)
    assert producer.flush(TIMEOUT_S) == 0
    consumer = Consumer({**settings, "group.id": topic, "fetch.message.max.bytes": 20_000_000})
    consumer.assign([TopicPartition(topic, 0, 0)])
    try:
        records = consumer.consume(len(values), TIMEOUT_S)
        assert [record.value() for record in records] == values
    finally:
        consumer.close()


@pytest.mark.exhaustive
def test_certificate_is_needed_where_the_listener_asks_for_it(secure: SecureBroker, topic: str) -> None:
    settings = {
        "bootstrap.servers": secure.addresses["MUTUAL"],
        "security.protocol": "SSL",
        "ssl.ca.location": str(secure.authority),
    }
    refused = AdminClient(settings)
    with pytest.raises(KafkaException):
        refused.list_topics(timeout=1)
    deadline = time.monotonic() + TIMEOUT_S
    while "the client has no certificate" not in secure.log_text():
        assert time.monotonic() < deadline, secure.log_text()
        refused.poll(0.1)
    certificate = {"ssl.certificate.location": secure.client_certificate, "ssl.key.location": secure.client_certificate}
    produce(topic, settings | {key: str(path) for key, path in certificate.items()})


@MECHANISMS
def test_librdkafka_is_refused_with_a_wrong_password(secure: SecureBroker, mechanism: str) -> None:
    problems: list[str] = []
    settings = librdkafka_settings(secure, "SASL_PLAINTEXT", mechanism, "wrong")
    admin = AdminClient({**settings, "error_cb": lambda error: problems.append(str(error))})
    with pytest.raises(KafkaException):
        admin.list_topics(timeout=1)
    deadline = time.monotonic() + TIMEOUT_S
    while not any("invalid credentials" in problem for problem in problems):
        assert time.monotonic() < deadline, problems
        admin.poll(0.1)


@pytest.mark.exhaustive
def test_librdkafka_logs_in_with_a_token(secure: SecureBroker, topic: str) -> None:
    def token(_: str) -> tuple[str, float]:
        now = time.time()
        claims = {"sub": "dave", "iat": now, "exp": now + 600}
        return signed_token(claims, secure.token_key), now + 600

    settings = librdkafka_settings(secure, "SASL_SSL", "OAUTHBEARER") | {"oauth_cb": token}
    del settings["sasl.username"], settings["sasl.password"]
    produce(topic, settings)


def python_settings(broker: SecureBroker, protocol: str, mechanism: str, password: str = "") -> dict[str, Any]:
    """For kafka-python and aiokafka."""
    return {
        "bootstrap_servers": broker.addresses[protocol],
        "security_protocol": protocol,
        "ssl_context": ssl.create_default_context(cafile=broker.authority),
        "sasl_mechanism": mechanism,
        "sasl_plain_username": ALICE,
        "sasl_plain_password": password or password_for(mechanism),
    }


@MECHANISMS
def test_kafka_python_logs_in_and_produces(secure: SecureBroker, mechanism: str, topic: str) -> None:
    producer = KafkaProducer(**python_settings(secure, "SASL_PLAINTEXT", mechanism))
    assert producer.send(topic, b"x").get(TIMEOUT_S).offset == 0
    producer.close()


@MECHANISMS
def test_aiokafka_logs_in_and_produces(secure: SecureBroker, mechanism: str, topic: str) -> None:
    async def produce(password: str) -> int:
        producer = AIOKafkaProducer(**python_settings(secure, "SASL_PLAINTEXT", mechanism, password))
        try:
            await producer.start()
            record = await producer.send_and_wait(topic, b"x")
            return int(record.offset)
        finally:
            await producer.stop()

    assert asyncio.run(produce("")) == 0
    with pytest.raises(KafkaConnectionError):
        asyncio.run(produce("wrong"))


def millstream(*arguments: str, stdin: str = "", **environment: str) -> str:
    """The output of a command."""
    command = [sys.executable, "-m", "millstream", *arguments]
    settings = os.environ | environment
    return subprocess.run(command, input=stdin, check=True, capture_output=True, text=True, env=settings).stdout


@pytest.mark.exhaustive
def test_command_line_uses_kafkas_client_settings(secure: SecureBroker, tmp_path: Path, topic: str) -> None:
    config = tmp_path / "client.properties"
    scram = "org.apache.kafka.common.security.scram.ScramLoginModule"
    config.write_text(
        f"""
security.protocol=SASL_SSL
ssl.truststore.location={secure.authority}
sasl.mechanism=SCRAM-SHA-256
sasl.jaas.config={scram} required username="carol" password="hunter2";
"""
    )
    server = ["--bootstrap-server", secure.addresses["SASL_SSL"], "--command-config", str(config)]
    with pytest.raises(subprocess.CalledProcessError) as refused:
        millstream("topics", "list", *server)
    assert "invalid credentials with SASL mechanism SCRAM-SHA-256" in refused.value.stderr
    plain = ["--bootstrap-server", secure.addresses["PLAINTEXT"]]
    millstream("users", "set", "carol", *plain, stdin="hunter2\n")
    millstream("produce", topic, *server, stdin="x\n")
    assert millstream("consume", topic, *server[:2], MILLSTREAM_COMMAND_CONFIG=str(config)) == "x\n"
    assert "carol  SCRAM-SHA-512  4096" in millstream("users", "list", *plain)
    millstream("users", "delete", "carol", *plain)
    assert "carol" not in millstream("users", "--describe", *plain)


def test_passwords_are_not_logged(secure: SecureBroker, topic: str) -> None:
    for mechanism in ("PLAIN", "SCRAM-SHA-256"):
        produce(topic, librdkafka_settings(secure, "SASL_PLAINTEXT", mechanism))
    refused = AdminClient(librdkafka_settings(secure, "SASL_PLAINTEXT", "SCRAM-SHA-256", "not-the-password"))
    deadline = time.monotonic() + TIMEOUT_S
    while "the login with SCRAM-SHA-256 failed" not in secure.log_text():
        assert time.monotonic() < deadline, secure.log_text()
        refused.poll(0.1)

    log = secure.log_text()
    for password in (PASSWORD, SCRAM_PASSWORD, "not-the-password"):
        assert password not in log


class CountRecords(SilentObserver):
    records = 0

    def on_second(self, second: Second) -> None:
        self.records += second.records


@pytest.mark.exhaustive
@pytest.mark.parametrize("client", mostly_exhaustive(["raw", "librdkafka"]))
@pytest.mark.parametrize(
    ("mode", "protocol"), mostly_exhaustive([("produce", "SSL"), ("round-trip", "SASL_SSL"), ("consume", "SSL")])
)
def test_benchmark_measures_over_tls(
    secure: SecureBroker, tmp_path: Path, topic: str, client: str, mode: str, protocol: str
) -> None:
    settings = tmp_path / "client.properties"
    settings.write_text(
        f"security.protocol={protocol}\nssl.truststore.location={secure.authority}\nsasl.mechanism=SCRAM-SHA-256\n"
        f"sasl.username={ALICE}\nsasl.password={SCRAM_PASSWORD}\n"
    )
    options = BenchOptions(
        bootstrap_servers=secure.addresses[protocol],
        command_config=str(settings),
        topic="measured-over-tls" if mode == "consume" else topic,
        mode=mode,
        client=client,
        message_count=0 if mode == "round-trip" else 500,
        message_size=20_000,
        warmup_s=0.0,
    )
    if mode == "consume":
        run_benchmark(dataclasses.replace(options, mode="produce"), SilentObserver())
    observer = CountRecords()
    assert run_benchmark(options, observer, should_stop=lambda: observer.records > 0).is_clean
