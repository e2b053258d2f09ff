"""If clients have to log in, so do those of the schema registry. ACLs of the topic `_schemas` apply to them."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.parse import quote

import pytest
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    ResourcePatternType,
    ResourceType,
)
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf.duration_pb2 import Duration
from support.processes.broker_process import BrokerProcess
from support.processes.ports import free_ports
from support.processes.secure_broker import ALICE, PASSWORD, SecureBroker

from millstream.broker.cluster import write_first_users
from millstream.broker.tools.cli.app import run
from millstream.wal import OsFilesystem

pytestmark = pytest.mark.slow

PASSWORDS = {"admin": "s3cret:ü", "reader": "password"}


@pytest.fixture
def url(tmp_path: Path) -> Iterator[str]:
    """`admin` may do everything, and `reader` may read the topic of the registry."""
    (port,) = free_ports(1)
    settings = {
        "schema.registry.enable": "true",
        "schema.registry.port": str(port),
        "sasl.enabled.mechanisms": "SCRAM-SHA-256",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin;User:ANONYMOUS",
    }
    broker = BrokerProcess(tmp_path, settings)
    write_first_users(OsFilesystem(), str(broker.data_directory), PASSWORDS, ["SCRAM-SHA-256"])
    with broker:
        acl = AclBinding(
            ResourceType.TOPIC,
            "_schemas",
            ResourcePatternType.LITERAL,
            "User:reader",
            "*",
            AclOperation.READ,
            AclPermissionType.ALLOW,
        )
        admin = AdminClient({"bootstrap.servers": broker.bootstrap})
        for created in admin.create_acls([acl]).values():
            created.result()
        yield f"http://127.0.0.1:{port}"


def client(url: str, user: str, password: str | None = None) -> SchemaRegistryClient:
    login = f"{user}:{PASSWORDS.get(user) if password is None else password}"
    return SchemaRegistryClient({"url": url, "basic.auth.user.info": login, "max.retries": 0})


def test_users_may_read_and_change_what_acls_allow(url: str) -> None:
    schema = Schema('"int"', "AVRO")
    schema_id = client(url, "admin").register_schema("a", schema)

    reader = client(url, "reader")
    assert reader.get_schema(schema_id).schema_str == '"int"'
    assert reader.lookup_schema("a", schema).version == 1
    assert reader.test_compatibility("a", schema)
    changes: list[Callable[[], object]] = [
        lambda: client(url, "reader").register_schema("b", schema),
        lambda: reader.delete_subject("a"),
        lambda: reader.set_compatibility("a", "NONE"),
    ]
    for change in changes:
        with pytest.raises(SchemaRegistryError) as denied:
            change()
        assert (denied.value.http_status_code, denied.value.error_code) == (403, 40301)

    for other in (client(url, "reader", "wrong"), SchemaRegistryClient({"url": url, "max.retries": 0})):
        with pytest.raises(SchemaRegistryError) as refused:
            other.get_subjects()
        assert refused.value.http_status_code == 401

    as_reader = ["--schema-registry", url.replace("//", f"//reader:{PASSWORDS['reader']}@")]
    assert run(["schemas", "describe", "a", *as_reader]) == 0
    assert run(["schemas", "delete", "a", *as_reader]) == run(["schemas", "list", "--schema-registry", url]) == 1


def test_default_serializer_needs_only_read_for_a_registered_schema(url: str) -> None:
    def serialize(kind: str, user: str, topic: str) -> bytes:
        registry, context = client(url, user), SerializationContext(topic, MessageField.VALUE)
        if kind == "PROTOBUF":
            return ProtobufSerializer(Duration, registry)(Duration(seconds=7), context)
        if kind == "JSON":
            return JSONSerializer('{"title": "Count", "type": "integer"}', registry)(7, context)
        return AvroSerializer(registry, '{"type": "record", "name": "R", "fields": []}')({}, context)

    for kind in ("AVRO", "JSON", "PROTOBUF"):
        assert serialize(kind, "admin", kind) == serialize(kind, "reader", kind)
        with pytest.raises(SchemaRegistryError, match=r"does not have this schema.*no WRITE permission"):
            serialize(kind, "reader", "payments")
    assert client(url, "reader").get_subjects() == ["AVRO-value", "JSON-value", "PROTOBUF-value"]


def test_command_asks_for_a_login_only_if_it_has_none(url: str, capfd: pytest.CaptureFixture[str]) -> None:
    for login, advice in (("", "Give it a login"), ("reader:wrong@", "Check the user name and the password")):
        assert run(["schemas", "list", "--schema-registry", url.replace("//", f"//{login}")]) == 1
        assert advice in capfd.readouterr().err


@pytest.mark.own_network
def test_clients_on_other_machines_use_tls_with_the_certificate_of_the_listener(tmp_path: Path) -> None:
    broker = SecureBroker(tmp_path)
    (port,) = free_ports(1)
    broker.settings |= {
        "schema.registry.enable": "true",
        "schema.registry.host": "0.0.0.0",
        "schema.registry.port": str(port),
        "schema.registry.ssl.enable": "true",
    }
    settings = {"url": f"https://127.0.0.1:{port}", "basic.auth.user.info": f"{ALICE}:{PASSWORD}", "max.retries": 0}
    with broker:
        registry = SchemaRegistryClient({**settings, "ssl.ca.location": str(broker.authority)})
        schema_id = registry.register_schema("a", Schema('"int"', "AVRO"))
        assert registry.get_schema(schema_id).schema_str == '"int"'

        with pytest.raises(Exception, match="CERTIFICATE_VERIFY_FAILED"):
            SchemaRegistryClient(settings).get_subjects()

        trust = tmp_path / "trust.properties"
        trust.write_text(f"security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location={broker.authority}")
        login = f"{ALICE}:{quote(PASSWORD, safe='')}"
        command = ["schemas", "describe", "a", "--schema-registry", f"https://{login}@127.0.0.1:{port}"]
        assert (run([*command, "--command-config", str(trust)]), run(command)) == (0, 1)
