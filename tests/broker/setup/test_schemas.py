"""Schemas of a set-up file, and first records that are written with them."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext

import millstream
from millstream.broker.client.registry import RegistryClient

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def cluster():
    with millstream.Cluster(settings={"schema.registry.enable": "true"}) as running:
        yield running


@pytest.fixture
def registry(cluster, monkeypatch):
    monkeypatch.setenv("MILLSTREAM_SCHEMA_REGISTRY", cluster.schema_registry)
    return SchemaRegistryClient({"url": cluster.schema_registry})


def write_record_schema(name, **fields):
    schema = {"type": "record", "name": name, "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}
    Path(f"{name}.avsc").write_text(json.dumps(schema, indent=2), encoding="utf-8-sig")


def test_first_records_are_written_with_the_schema_of_the_file(apply, cluster, registry, topic):
    write_record_schema("Price", cents="long")
    write_record_schema("Order", id="long", price="Price")
    Path("r.txt").write_text('{"id": 7, "price": {"cents": 250}}\n')
    text = f"""\
topics: {{{topic}: {{records: r.txt}}}}
schemas:
  {topic}-value: {{file: Order.avsc, compatibility: full-transitive, references: {{Price: shop/price}}}}
  shop/price: Price.avsc
"""

    planned, made = apply(cluster, text, "--dry-run", code=3), apply(cluster, text)

    [record] = cluster.records(topic)
    value = AvroDeserializer(registry)(record.value, SerializationContext(topic, MessageField.VALUE))
    assert value == {"id": 7, "price": {"cents": 250}}
    assert registry.get_compatibility(f"{topic}-value") == "FULL_TRANSITIVE"
    assert planned.out == made.out
    assert apply(cluster, text).out == ""


@pytest.mark.exhaustive
def test_schemas_of_all_types_are_registered_once(apply, cluster, registry):
    Path("a.proto").write_text('syntax = "proto3";\r\nmessage A { int64 id = 1; }\r\n')
    Path("b.proto").write_text('syntax = "proto3";\nimport "a.proto";\nmessage B { A a = 1; }\n')
    Path("c.json").write_text('{"type": "object"}')
    apply(cluster, "schemas: {a: a.proto}")
    text = "schemas: {b: {file: b.proto, references: {a.proto: a}}, c: {file: c.json, type: JSON}}"

    assert apply(cluster, text).out == "create schema b: protobuf\ncreate schema c: json\n"
    assert apply(cluster, text).out == ""


def test_changed_schema_becomes_a_version_only_if_it_is_compatible(apply, cluster, registry, topic):
    text = f"schemas:\n  {topic}: Order.avsc\n"
    write_record_schema("Order", id="int")
    apply(cluster, text)
    write_record_schema("Order", id="long")
    assert apply(cluster, text).out == f"alter schema {topic}: new version\n"
    write_record_schema("Order", id="boolean")

    refused = apply(cluster, f"{text}topics: {{{topic}: {{}}}}", code=2)

    assert refused.err.startswith(f"millstream: s.yaml, line 2: the registry refuses {topic}")
    assert topic not in cluster.topics()
    apply(cluster, f"schemas: {{{topic}: {{file: Order.avsc, compatibility: none}}}}")
    assert registry.get_versions(topic) == [1, 2, 3]


def test_subject_of_another_context_counts_only_if_an_alias_names_it(apply, cluster, registry, topic):
    write_record_schema("Order", id="int")
    apply(cluster, f"schemas: {{':.west:{topic}': Order.avsc}}")
    client = RegistryClient(cluster.schema_registry, timeout_s=30, tls=None)
    client.ask("PUT", f"/config/{topic}-alias", {"alias": f":.west:{topic}"})
    text = f"schemas: {{{topic}: Order.avsc, {topic}-alias: Order.avsc}}"

    assert len(apply(cluster, text).out.splitlines()) == 1
    assert topic in registry.get_subjects()
    assert apply(cluster, text).out == ""


def test_mistakes_in_schemas_and_their_records_change_nothing(apply, cluster, registry, topic):
    text = f"topics: {{{topic}: {{records: r.txt}}}}\nschemas:\n  {topic}-value: Order.avsc\n"
    Path("r.txt").write_text('{"id": 1}\n{"id": "two"}\n')
    write_record_schema("Order", id="lung")
    assert "s.yaml, line 3: " in apply(cluster, text, code=2).err
    write_record_schema("Order", id="long")
    assert "r.txt, line 2: " in apply(cluster, text, code=2).err
    assert "--schema-registry" in apply(cluster, text, "--schema-registry", "", code=2).err

    assert topic not in cluster.topics()
    assert f"{topic}-value" not in registry.get_subjects()


@pytest.mark.exhaustive
def test_patterns_have_one_time_limit_for_a_file_of_first_records(apply, cluster, registry, topic):
    Path("slow.json").write_text('{"type": "string", "pattern": "^(a|aa)+(?=b)|!"}')
    Path("r.txt").write_text(("a" * 22 + "!\n") * 5000)
    text = f"topics: {{{topic}: {{records: r.txt}}}}\nschemas: {{{topic}-value: {{file: slow.json, type: JSON}}}}"

    assert "takes too long" in apply(cluster, text, code=2).err


def test_refusal_says_how_to_replace_a_version_that_is_a_wrapper(apply, cluster, registry, topic):
    wrapper = json.dumps({"schemaType": "JSON", "schema": '{"type":"integer"}'})
    Path("request.json").write_text(wrapper)
    registry.register_schema(f"{topic}-value", Schema(wrapper, "JSON"))
    text = f"schemas: {{{topic}-value: {{file: request.json, type: json}}}}\n"

    said = apply(cluster, text, code=2).err
    assert f"`millstream schemas delete {topic}-value --version 1`" in said and "without setup.file" in said

    registry.delete_version(f"{topic}-value", 1)
    apply(cluster, text)


def test_schema_in_a_wrapper_is_registered_and_checks_the_first_records(apply, cluster, registry, topic):
    wrapper = {"schemaType": "JSON", "schema": '{"type":"integer"}'}
    Path("request.json").write_text(json.dumps(wrapper))
    Path("r.txt").write_text('"seven"\n')
    text = f"schemas: {{{topic}-value: {{file: request.json, type: json}}}}\n"

    assert "does not match the schema" in apply(cluster, f"{text}topics: {{{topic}: {{records: r.txt}}}}", code=2).err
    apply(cluster, text)
    assert registry.get_latest_version(f"{topic}-value").schema.schema_str == wrapper["schema"]

    Path("request.json").write_text(json.dumps(wrapper | {"metadata": {"properties": {"owner": "shop"}}}))
    assert "has more than a schema" in apply(cluster, text, code=2).err
