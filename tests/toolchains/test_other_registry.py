"""Schemas are copied from a registry of another maker with Confluent's REST interface: Apicurio Registry."""

from __future__ import annotations

import subprocess
import zipfile
from collections.abc import Iterator
from pathlib import Path
from urllib.request import urlopen

import pytest
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from support.processes.broker_process import StartBroker
from support.processes.confluent import create_topic, deliver, producer, read_partition
from support.processes.ports import free_ports
from support.toolchains.installs import QUICK_JAVA, installed, maven, need
from support.toolchains.plain_kafka import PlainKafka
from support.waiting import wait_until

from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.client.mirrors import describe_mirrors
from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.toolchain

# With its storage in memory. It has the interface of Confluent's registry 6 at this path.
VERSION = "2.3.1.Final"
PATH = "/apis/ccompat/v6"
TIMEOUT_S = 120.0
ORDER = '{"type": "record", "name": "Order", "fields": [{"name": "customer", "type": "Customer"}]}'
OFTEN = ["--set", "mirror.metadata.refresh.interval.ms=300"]
CONTEXT = SerializationContext("payments", MessageField.VALUE)


def fetch(directory: Path) -> None:
    artifact = f"io.apicurio:apicurio-registry-app:{VERSION}:zip:all"
    maven("dependency:copy", f"-Dartifact={artifact}", f"-DoutputDirectory={directory}", directory=directory)
    archive = directory / f"apicurio-registry-app-{VERSION}-all.zip"
    with zipfile.ZipFile(archive) as packed:
        packed.extractall(directory)
    archive.unlink()


@pytest.fixture(scope="module")
def registry(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Its address."""
    need("java", "mvn")
    directory = installed("apicurio-registry", [], fetch=fetch)
    [port] = free_ports(1)
    listener = ["-Dquarkus.http.host=127.0.0.1", f"-Dquarkus.http.port={port}"]
    jar = directory / f"apicurio-registry-app-{VERSION}-runner.jar"
    with (tmp_path_factory.mktemp("registry") / "log").open("wb") as log:
        command = ["java", "-Xmx400m", *QUICK_JAVA, *listener, "-jar", str(jar)]
        process = subprocess.Popen(command, stdout=log, stderr=log)
    address = f"http://127.0.0.1:{port}{PATH}"
    try:
        wait_until(lambda: is_ready(address))
        yield address
    finally:
        process.kill()
        process.wait()


def is_ready(address: str) -> bool:
    try:
        with urlopen(f"{address}/subjects", timeout=TIMEOUT_S):
            return True
    except OSError:
        return False


def with_registry() -> dict[str, str]:
    return {"schema.registry.enable": "true", "schema.registry.port": str(free_ports(1)[0])}


def test_registry_that_accepts_no_ids_is_reported(registry: str, start_broker: StartBroker) -> None:
    """It has no schemas yet."""
    here, there = start_broker(with_registry(), name="here"), start_broker(name="there")
    own = SchemaRegistryClient({"url": f"http://127.0.0.1:{here.settings['schema.registry.port']}"})
    own.register_schema("orders-value", Schema('"string"', "AVRO"))
    create_topic(here.bootstrap, "orders")
    create = ["mirrors", "create", "back", "--to", there.bootstrap, "--schema-registry", registry, *OFTEN]
    assert not run([*create, "-b", here.bootstrap])
    client = Client(Bootstrap(parse_addresses(here.bootstrap), TIMEOUT_S))
    wait_until(lambda: any("does not accept ids" in each.why for each in describe_mirrors(client, "back")[0].skipped))
    client.close()


def test_records_are_read_with_the_copied_schemas(registry: str, kafka: PlainKafka, start_broker: StartBroker) -> None:
    target = start_broker(with_registry())
    there = SchemaRegistryClient({"url": registry})
    here = SchemaRegistryClient({"url": f"http://127.0.0.1:{target.settings['schema.registry.port']}"})
    there.register_schema("customer", Schema('{"type": "record", "name": "Customer", "fields": []}', "AVRO"))
    order = Schema(ORDER, "AVRO", [SchemaReference("Customer", "customer", 1)])
    ids = {"orders-value": there.register_schema("orders-value", order)}
    message = Schema('syntax = "proto3"; message M { string a = 1; }', "PROTOBUF")
    ids["messages-value"] = there.register_schema("messages-value", message)
    payment = '{"type": "record", "name": "Payment", "fields": [{"name": "id", "type": "long"}]}'
    deliver(producer(kafka.bootstrap), "payments", [{"value": AvroSerializer(there, payment)({"id": 7}, CONTEXT)}])

    create = ["mirrors", "create", "main", "--from", kafka.bootstrap, "--schema-registry", registry, *OFTEN]
    assert not run([*create, "-b", target.bootstrap])
    wait_until(lambda: sorted(here.get_subjects()) == sorted(there.get_subjects()))
    assert {subject: here.get_latest_version(subject).schema_id for subject in ids} == ids
    assert not run(["mirrors", "promote", "main", "-b", target.bootstrap])
    [record] = read_partition(target.bootstrap, "payments")
    assert AvroDeserializer(here)(record.value(), CONTEXT) == {"id": 7}
    assert here.register_schema("new-value", Schema('"long"', "AVRO")) > max(ids.values())


def test_schemas_are_checked_and_deleted_by_commands(registry: str, tmp_path: Path) -> None:
    def schemas(*words: str) -> int:
        return run(["schemas", *words, "--schema-registry", registry])

    for kind in ("int", "long", "string"):
        (tmp_path / f"{kind}.avsc").write_text(f'"{kind}"')
    assert not schemas("create", "counts", str(tmp_path / "int.avsc"))
    assert not schemas("alter", "counts", "--compatibility", "backward")

    assert [schemas("check", "counts", str(tmp_path / f"{kind}.avsc")) for kind in ("long", "string")] == [0, 1]
    assert not schemas("delete", "counts", "--permanent", "--yes")
