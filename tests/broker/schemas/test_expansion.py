"""Small schemas from which far longer texts would be built are refused on a small node. Ordinary ones are not."""

from __future__ import annotations

import base64
import json

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from support.schemas.memory_registry import Registry

from millstream.broker.platform.memory import MemoryShares
from millstream.broker.schemas.errors import RegistryError
from millstream.broker.schemas.expansion import limits
from millstream.broker.schemas.model_cache import ModelCache
from millstream.broker.schemas.protobuf.schema import parse_protobuf

pytestmark = pytest.mark.usefixtures("little_memory")

LONG = "a" * 100_000
PROTO3 = 'syntax = "proto3";'
DEEP = PROTO3 + "message M {} option (x) = " + "{a:" * 90 + "[" + "1," * 25_000 + "1]" + "}" * 90 + ";"
NAMES = [f"n{number}" for number in range(200)]


def record(types, name="R", **rest):
    fields = [{"name": f"f{number}", "type": each} for number, each in enumerate(types)]
    return json.dumps({"type": "record", "name": name, "fields": fields, **rest})


def fields(type_name, count=200):
    return "".join([f"{type_name} field_{number} = {20_000 + number};" for number in range(count)])


def doubling_groups():
    file = FileDescriptorProto()
    message = file.message_type.add(name="G")
    for _ in range(40):
        for number in (1, 2):
            message.field.add(name="g", number=number, type="TYPE_GROUP", type_name="G")
        message = message.nested_type.add(name="G")
    return base64.b64encode(file.SerializeToString()).decode()


EXPANDING = {
    "indentation": ("PROTOBUF", DEEP),
    "package": ("PROTOBUF", f"{PROTO3} package {LONG}; message M {{ {fields('map<int32, int32>')} }}"),
    "shared options": ("PROTOBUF", f"message M {{ extensions {str(list(range(1, 99)))[1:-1]} [(x) = '{LONG}']; }}"),
    "groups": ("PROTOBUF", doubling_groups()),
    "namespace": ("AVRO", record([{"type": "fixed", "name": name, "size": 1} for name in NAMES], namespace=LONG)),
    "aliases": ("AVRO", record([], namespace=LONG, aliases=NAMES)),
    "ids": ("JSON", json.dumps({"$id": f"http://a.invalid/{LONG}/", "allOf": [{"$id": name} for name in NAMES]})),
}


def register(registry, kind, text, query="", subject="s", **rest):
    return registry("POST", f"/subjects/{subject}/versions{query}", {"schemaType": kind, "schema": text, **rest})


@pytest.mark.parametrize("name", EXPANDING)
def test_schema_that_expands_is_refused_with_the_reason(name):
    with pytest.raises(RegistryError, match=r"characters when written in full|the same group") as refused:
        register(Registry(), *EXPANDING[name], "" if name == "indentation" else "?normalize=true")
    assert refused.value.code == 42201


@pytest.mark.slow
@pytest.mark.parametrize(("name", "limit_bytes"), [("namespace", None), ("aliases", 2**29), ("ids", 2**29)])
def test_schema_that_expands_is_accepted_with_more_memory(name, limit_bytes):
    limits.memory = MemoryShares(limit_bytes)
    assert register(Registry(), *EXPANDING[name])["id"] == 1


@pytest.mark.slow
def test_long_canonical_text_is_accepted_with_more_memory():
    limits.memory = MemoryShares(2**30)
    assert len(parse_protobuf(EXPANDING["shared options"][1], {}, normalize=True).text) > 9_000_000


def test_schema_with_very_many_references_to_a_large_one_needs_more_memory():
    registry = Registry()
    register(registry, "JSON", json.dumps({"title": LONG}), subject="large")
    references = [{"name": name, "subject": "large", "version": 1} for name in NAMES]
    with pytest.raises(RegistryError, match="references are too long"):
        register(registry, "JSON", "{}", references=references)
    assert register(registry, "JSON", "{}", references=references[:20])["id"] == 2
    limits.memory = MemoryShares(2**30)
    assert register(registry, "JSON", "{}", subject="other", references=references)["id"] == 3


def test_subject_that_was_stored_with_longer_references_stays_usable():
    registry = Registry()
    register(registry, "AVRO", record([], "Large", doc=LONG), subject="large")
    references = [{"name": name, "subject": "large", "version": 1} for name in NAMES[:90]]
    registry("PUT", "/mode/s", {"mode": "IMPORT"})
    register(registry, "AVRO", record(["Large"]), id=7, version=1, references=references)
    registry("PUT", "/mode/s", {"mode": "READWRITE"})

    assert LONG in registry("GET", "/schemas/ids/7?format=resolved")["schema"]
    assert register(registry, "AVRO", " " + record(["Large"]), references=references)["id"] == 7
    assert register(registry, "AVRO", record(["Large"], doc="next"), references=references)["id"] == 8


def test_names_may_grow_with_the_length_of_distinct_references():
    def file(name):
        return f"{PROTO3} package {LONG[:20_000]}; /* {LONG * 9} */ message {name} {{ {fields('int32', 300)} }}"

    assert parse_protobuf(PROTO3, {name: file(name) for name in "ABC"}).serialized()
    with pytest.raises(ValueError, match="names are too long"):
        parse_protobuf(PROTO3, {name: file("A") for name in "ABC"}).serialized()


def test_union_of_many_different_records_can_get_a_further_one():
    def event(number):
        symbols = [f"REASON_{each}_OF_THE_EVENT_{number}" for each in range(100)]
        return record([{"type": "enum", "name": f"Reason{number}", "symbols": symbols}], f"Event{number}")

    registry = Registry()
    register(registry, "AVRO", f"[{','.join(map(event, range(90)))}]")
    assert register(registry, "AVRO", f"[{','.join(map(event, range(91)))}]")["id"] == 2


def test_descriptor_that_repeats_a_long_key_is_refused():
    with pytest.raises(ValueError, match="characters when written in full"):
        parse_protobuf(f"option features = {{ {LONG}: {[1] * 200} }};", {}).serialized()


def test_comparison_that_repeats_a_long_name_is_refused():
    registry = Registry()
    register(registry, "AVRO", record([{"type": "enum", "name": "E", "symbols": [LONG]}, *["E"] * 200]))
    with pytest.raises(RegistryError, match="too many differences"):
        register(registry, "AVRO", record([{"type": "enum", "name": "E", "symbols": ["A"]}, *["E"] * 200]))


@pytest.mark.exhaustive
def test_stored_schema_that_expands_stays_readable():
    registry = Registry()
    registry("PUT", "/mode", {"mode": "IMPORT"})
    register(registry, "PROTOBUF", DEEP, id=7, version=1)
    registry = registry.reloaded()

    assert registry("GET", "/schemas/ids/7")["schema"] == DEEP
    assert registry("POST", "/subjects/s", {"schemaType": "PROTOBUF", "schema": DEEP})["id"] == 7
    serialized = base64.b64decode(registry("GET", "/schemas/ids/7?format=serialized")["schema"])
    assert FileDescriptorProto.FromString(serialized).message_type[0].name == "M"


@pytest.mark.exhaustive
@pytest.mark.parametrize("kind", ["AVRO", "PROTOBUF", "JSON"])
def test_ordinary_schema_of_nearly_a_megabyte_is_accepted(kind):
    package = "com.example.department.team.product.events.version1"
    parts = {f"field_{number}": {"$id": f"part-{number}", "description": package * 3} for number in range(4500)}
    text = {
        "AVRO": record([["null", "Customer"]] * 19_000, "Customer", namespace=package),
        "PROTOBUF": f"{PROTO3} package {package}; message Customer {{ {fields('repeated Customer', 24_000)} }}",
        "JSON": json.dumps({"$id": f"http://a.invalid/{package}/", "properties": parts}),
    }[kind]
    assert len(text) > 850_000
    assert register(Registry(), kind, text)["id"] == 1


def test_cache_drops_the_least_recently_used_models_by_the_length_of_their_texts():
    cache = ModelCache(bytes_max=6_000_000)
    for key in "abc":
        cache.get("a")
        cache.put(key, key, ["schema", LONG])
    assert [cache.get(key) for key in "abc"] == ["a", None, "c"]
