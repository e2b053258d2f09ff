"""The registry answers as Confluent's does, and as release 0.6.0 did for the schemas that it has stored."""

from __future__ import annotations

import hashlib
import json
from typing import Any
from uuid import UUID

import pytest
from support.schemas.memory_registry import Registry, read_table

from millstream.broker.schemas.errors import RegistryError

TABLE = read_table("confluent_answers")
SCHEMAS = {row["name"]: row for row in TABLE["schemas"]}
TYPES = ("AVRO", "JSON", "PROTOBUF")


def rows_of(section: str, kind: str) -> list[Any]:
    return [row for row in TABLE[section] if row["name"].startswith(kind)]


def stored(kind: str, text: str, *, normalize: bool = False) -> str | int:
    """The stored text, or the error code."""
    registry = Registry()
    try:
        registry("POST", f"/subjects/a/versions?normalize={normalize}", {"schemaType": kind, "schema": text})
    except RegistryError as error:
        return error.code
    return registry("GET", "/subjects/a/versions/1")["schema"]


@pytest.mark.parametrize("kind", TYPES)
def test_schemas_are_accepted_and_stored_as_in_the_table(kind: str) -> None:
    for row in rows_of("schemas", kind):
        answers = [stored(kind, row["schema"], normalize=normalize) for normalize in (False, True)]
        assert list(dict.fromkeys(answers)) == row.get("here", row["confluent"]), row["name"]


@pytest.mark.parametrize("kind", TYPES)
def test_texts_of_confluents_registry_are_accepted_as_they_are(kind: str) -> None:
    """Java's serializers send these texts."""
    for row in rows_of("schemas", kind):
        for text, normalize in zip(row["confluent"], (False, True), strict=False):
            if isinstance(text, str) and "empty enum and oneof" not in row["name"]:
                assert stored(kind, text, normalize=normalize) == text, row["name"]


@pytest.mark.parametrize("kind", TYPES)
def test_imported_schemas_keep_their_texts_and_guids(kind: str) -> None:
    registry = Registry()
    registry("PUT", "/mode", {"mode": "IMPORT"})
    registry("PUT", "/config", {"normalize": True})
    rows = [row for row in rows_of("schemas", kind) if isinstance(row["confluent"][0], str)]
    sent = [row["schema"] for row in rows if "descriptor" not in row["name"]]
    texts = dict.fromkeys([*sent, *[text for row in rows for text in row["confluent"] if isinstance(text, str)]])

    for number, text in enumerate(texts, 1):
        registry("POST", f"/subjects/s{number}/versions", {"schemaType": kind, "schema": text, "id": number})

    reloaded = registry.reloaded()
    for number, text in enumerate(texts, 1):
        guid = UUID(bytes=hashlib.md5(text.encode()).digest())
        assert reloaded("GET", f"/schemas/guids/{guid}")["schema"] == text
        assert reloaded("GET", f"/schemas/ids/{number}")["guid"] == str(guid)


@pytest.mark.parametrize("kind", TYPES)
def test_schemas_are_the_same_as_in_the_table(kind: str) -> None:
    for row in rows_of("pairs", kind):
        first = row.get("registered") or SCHEMAS[row["name"].replace("descriptor: ", "")]["schema"]
        second = row.get("looked up") or SCHEMAS[row["name"]]["schema"]
        answers = []
        for normalize in (False, True):
            registry = Registry()
            registry("PUT", "/config", {"compatibility": "NONE"})
            address = f"/subjects/a/versions?normalize={normalize}"
            ids = {registry("POST", address, {"schemaType": kind, "schema": text})["id"] for text in (first, second)}
            answers.append(len(ids) == 1)
        assert answers == row.get("here", row["confluent"]), row["name"]


def test_text_of_javas_serializer_finds_its_source_with_normalize() -> None:
    # Java's text has no groups and no custom options if it only knows their bytes.
    names = [
        name
        for name in SCHEMAS
        if "descriptor: " in name and not name.endswith(("group", "custom options", "optional"))
    ]
    for name in names:
        registry, source = Registry(), SCHEMAS[name.replace("descriptor: ", "")]["schema"]
        registry("POST", "/subjects/a/versions", {"schemaType": "PROTOBUF", "schema": source})
        sent = {"schemaType": "PROTOBUF", "schema": SCHEMAS[name]["confluent"][0]}
        assert registry("POST", "/subjects/a?normalize=true", sent)["id"] == 1, name
    assert len(names) > 10


def test_requests_are_answered_as_in_the_table() -> None:
    def short(answer: Any, left_out: set[str]) -> Any:
        if isinstance(answer, list):
            return [short(each, left_out) for each in answer]
        return {key: answer[key] for key in answer.keys() - left_out} if isinstance(answer, dict) else answer

    registry = Registry()
    for row in TABLE["requests"]:
        method, target = row["request"].split(" ")
        try:
            answer = registry(method, target, row.get("body"))
        except RegistryError as error:
            answer = {"error": error.code}
        left_out = {"guid", "schemaType"} if "format=" in target else {"guid", "schemaType", "schema"}
        assert short(answer, left_out) == row.get("here", row["confluent"]), row


def test_look_ups_in_a_registry_of_an_earlier_release_have_the_same_answers() -> None:
    released = read_table("released_registry")
    registry = Registry()
    registry.log = [(key.encode(), value.encode()) for key, value in released["records"]]
    registry = registry.reloaded()

    for row in released["look-ups"]:
        body = {"schemaType": row["schemaType"], "schema": row["schema"]}
        for query, expected in row["answers"].items():
            for address in (f"/subjects/{row['subject']}", f"/subjects/{row['subject']}/versions"):
                found = registry("POST", f"{address}?{query}", body)
                assert [found["version"], found["id"], found["guid"]] == expected, (row, query)
    assert len(registry.log) == len(released["records"])


def test_schema_in_another_layout_keeps_its_id_and_guid_in_a_new_subject() -> None:
    registry = Registry()
    registry("PUT", "/mode", {"mode": "IMPORT"})
    rows = [SCHEMAS[name] for name in ("AVRO decimal", "JSON key order", "PROTOBUF field after a oneof")]
    bodies = [{"schemaType": kind, "schema": row["schema"]} for kind, row in zip(TYPES, rows, strict=True)]
    imported = [registry("POST", f"/subjects/{n}/versions", {**body, "id": n}) for n, body in enumerate(bodies, 7)]
    canonical = [{**body, "schema": row["confluent"][0]} for body, row in zip(bodies, rows, strict=True)]

    again = [registry("POST", f"/subjects/b{n}/versions", {**body, "id": n}) for n, body in enumerate(canonical, 7)]
    registry("DELETE", "/mode")
    new = [registry("POST", f"/subjects/c{n}/versions", body) for n, body in enumerate(canonical)]

    for answers in (again, new):
        assert [(each["id"], each["guid"]) for each in answers] == [(each["id"], each["guid"]) for each in imported]


def test_imported_schema_keeps_the_guid_of_its_request_unless_another_has_it() -> None:
    registry, guid = Registry(), str(UUID(int=1))
    registry("PUT", "/mode", {"mode": "IMPORT"})

    registry.register("a", "int", id=1, guid=guid)
    registry.register("b", "long", id=2, guid=guid)
    registry("DELETE", "/subjects/a/versions/1")

    assert registry.reloaded(compacted=True)("GET", f"/schemas/guids/{guid}/ids") == [{"context": ".", "id": 1}]


def test_schema_that_is_not_understood_is_served_and_only_blocks_what_needs_its_meaning() -> None:
    registry = Registry()
    deep = '{"type":"array","items":[' * 400 + '"int"' + "]}" * 400
    undefined = {"schemaType": "PROTOBUF", "schema": 'syntax = "proto3"; message M { Missing a = 1; }'}
    registry("POST", "/subjects/deep/versions", {"schema": deep})
    registry("PUT", "/mode/a", {"mode": "IMPORT"})
    registry("POST", "/subjects/a/versions", {**undefined, "id": 2})

    assert [registry("GET", f"/schemas/ids/{number}")["schema"] for number in (1, 2)] == [deep, undefined["schema"]]
    assert registry("POST", "/subjects/deep", {"schema": deep})["id"] == 1
    with pytest.raises(RegistryError, match="cannot be compared: it is nested too deeply"):
        registry.register("deep", "int")
    with pytest.raises(RegistryError, match="format serialized: the type Missing is not defined"):
        registry("GET", "/schemas/ids/2?format=serialized")


@pytest.mark.parametrize(
    "draft", ["http://json-schema.org/draft-04/schema#", "https://json-schema.org/draft/2020-12/schema"]
)
def test_imported_json_schema_with_any_wrong_value_is_stored_and_compared_without_a_crash(draft: str) -> None:
    keywords = (
        "type enum properties required dependencies items allOf not multipleOf definitions $defs $id id $ref $anchor"
    )
    for keyword in keywords.split():
        for value in (None, 2, "x", [{}], {"a": "x"}):
            registry = Registry()
            registry("PUT", "/mode", {"mode": "IMPORT"})
            flawed = {"$schema": draft, keyword: value}
            registry.register("a", flawed, schemaType="JSON", id=1)
            body = {"schemaType": "JSON", "schema": json.dumps({**flawed, "title": "b"})}
            assert "is_compatible" in registry("POST", "/compatibility/subjects/a/versions?verbose=true", body)
            assert registry("GET", "/schemas/ids/1")["schema"] == json.dumps(flawed)


def test_avro_that_only_other_registries_accept_is_imported() -> None:
    registry, schema = Registry(), {"type": "enum", "name": "Size", "symbols": ["X-LARGE"]}
    assert registry.refusal("POST", "/subjects/a/versions", {"schema": json.dumps(schema)}) == (422, 42201)
    registry("PUT", "/mode", {"mode": "IMPORT"})

    assert registry.register("a", schema, id=5) == 5
    assert registry("POST", "/subjects/a", {"schema": json.dumps(schema)})["id"] == 5


def test_mode_import_does_not_free_the_ids_of_deleted_schemas() -> None:
    registry = Registry()
    registry.register("a", "int")
    registry("DELETE", "/subjects/a")
    registry("PUT", "/mode", {"mode": "IMPORT"})
    registry("DELETE", "/mode")

    assert registry.reloaded(compacted=True).register("b", "long") == 2
