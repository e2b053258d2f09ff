"""Schemas in the console of a node with a registry."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote
from uuid import uuid4

import pytest
from support.processes.console_client import ConsoleClient, console_url

import millstream
from millstream.broker.extensions.console.schemas.subject_page import common_lines, equal_parts
from millstream.broker.schemas.values.decoding import SchemaCache
from millstream.broker.schemas.values.framing import SchemaUse

FIELDS = [{"name": "id", "type": "long"}, {"name": "name", "type": "string"}]
USER = json.dumps({"type": "record", "name": "User", "fields": FIELDS})
OPTIONAL = {"name": "email", "type": ["null", "string"], "default": None}
USER_WITH_EMAIL = json.dumps({"type": "record", "name": "User", "fields": [*FIELDS, OPTIONAL]})
USER_WITH_AGE = json.dumps({"type": "record", "name": "User", "fields": [*FIELDS, {"name": "age", "type": "int"}]})


def test_silent_registry_costs_a_page_only_a_limited_time() -> None:
    async def ask(path: str, query: str) -> None:
        await asyncio.Event().wait()

    assert asyncio.run(SchemaCache(ask, timeout_s=0.01).load("t", [SchemaUse("key", 1), SchemaUse("value", 2)])) == {}


@pytest.fixture(scope="module")
def registry() -> Iterator[ConsoleClient]:
    settings = {"admin.port": 0, "schema.registry.enable": "true", "schema.registry.port": 0}
    with millstream.Cluster(nodes=1, settings=settings) as cluster:
        yield ConsoleClient(console_url(Path(cluster.directory) / "node-1" / "node.log"))


@pytest.mark.slow
def test_schema_is_registered_after_a_compatibility_check(registry: ConsoleClient) -> None:
    assert registry.change("/schemas", subject="people/value", type="AVRO", schema=USER) == "/schemas/people%2Fvalue"
    registry.change("/schemas", subject="people/value", type="AVRO", schema=USER_WITH_EMAIL)

    status, reason = registry.refusal("/schemas", {"subject": "people/value", "type": "AVRO", "schema": USER_WITH_AGE})
    assert (status, "age" in reason) == (409, True)
    assert "schema is missing" in registry.refusal("/schemas", {"subject": "people/value", "type": "AVRO"})[1]
    found = registry.view("/schemas/people%2Fvalue?left=1&right=2")
    assert found["versions"] == [1, 2]
    schemas = [json.loads(found[side]["schema"]) for side in ("left", "right")]
    assert schemas == [json.loads(USER), json.loads(USER_WITH_EMAIL)]
    page = registry.page("/schemas/people%2Fvalue")
    assert "<ins>      &quot;name&quot;: &quot;email&quot;,</ins>" in page
    assert registry.refusal("/schemas/missing")[0] == 404
    assert registry.refusal("/schemas/people%2Fvalue?left=7")[0] == 404


@pytest.mark.slow
def test_compatibility_is_changed_and_a_subject_deleted(registry: ConsoleClient) -> None:
    registry.change("/schemas", subject="loose", type="AVRO", schema=USER)
    assert registry.view("/schemas/loose")["compatibility"] == "BACKWARD"
    registry.change("/schemas/loose/compatibility", level="NONE")
    registry.change("/schemas", subject="loose", type="AVRO", schema=USER_WITH_AGE)

    assert registry.view("/schemas/loose")["versions"] == [1, 2]
    assert registry.refusal("/schemas/loose/compatibility", {"level": "SOME"})[0] == 422
    assert "type its name" in registry.refusal("/schemas/loose/delete", {"confirm": "x"})[1]
    assert registry.change("/schemas/loose/delete", confirm="loose") == "/schemas"
    assert registry.refusal("/schemas/loose")[0] == 404


@pytest.mark.slow
def test_schema_in_a_wrapper_is_registered(registry: ConsoleClient) -> None:
    wrapper = {"schemaType": "JSON", "schema": '{"type":"integer"}'}

    registry.change("/schemas", subject="wrapped", type="JSON", schema=json.dumps(wrapper))

    assert registry.view("/schemas/wrapped")["right"]["schema"] == wrapper["schema"]


def test_lines_that_both_versions_have_are_found() -> None:
    assert common_lines("abcdef", "axcdyef") == ({0, 2, 3, 4, 5}, {0, 2, 3, 5, 6})
    assert common_lines("aa", "aaa") == ({0, 1}, {0, 1})
    assert common_lines("", "a") == (set(), set())
    # Too many differences to compare.
    assert common_lines("a" + "bc" * 999 + "d", "a" + "cb" * 999 + "d")[0] == {0, 1999}


def test_long_equal_parts_are_folded_up_to_the_lines_next_to_a_difference() -> None:
    lines = [str(number) for number in range(100)]
    changed = [*lines[:60], "new", *lines[60:]]

    assert equal_parts(*common_lines(lines, changed)) == [(3, 3, 54), (63, 64, 34)]
    assert equal_parts(*common_lines(lines[:20], changed[:20])) == []
    assert equal_parts(set(), set()) == []


@pytest.mark.slow
def test_protobuf_fields_with_default_values_are_shown_and_found(registry: ConsoleClient) -> None:
    schema = 'syntax = "proto3"; message Job { int64 id = 1; bool ok = 2; string to = 3; optional int32 tries = 4; }'
    registry.change("/schemas", subject="jobs-value", type="PROTOBUF", schema=schema)
    registry.change("/topics", name="jobs", partitions=1)
    for value in ("{}", '{"id": 10, "ok": true}'):
        registry.change("/topics/jobs/messages", value=value, value_format="schema:jobs-value")

    def found(condition: str) -> list[object]:
        messages = registry.view(f"/topics/jobs?find_in=field&find={quote(condition)}")["messages"]
        return [json.loads(each["value"]["text"]) for each in messages]

    assert found("ok=false") == found("id=0") == [{"id": "0", "ok": False, "to": ""}]
    assert found("id>9") == [{"id": "10", "ok": True, "to": ""}]


def avro(name: str = "R", /, **fields: object) -> dict[str, object]:
    return {"type": "record", "name": name, "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}


def enum(*symbols: str) -> dict[str, object]:
    return {"type": "enum", "name": "E", "symbols": symbols}


def proto(fields: str) -> str:
    return f'syntax = "proto3"; message O {{ {fields} }}'


def closed(**properties: object) -> dict[str, object]:
    return {"type": "object", "properties": properties, "additionalProperties": False}


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("kind", "level", "old", "new", "reason"),
    [
        ("AVRO", "BACKWARD", avro(), avro(age="int"), "The field age is new and has no default. Add a default to it"),
        ("AVRO", "FULL", avro(age="int"), avro(), "The field age has no default and was removed. Keep it"),
        (
            "AVRO",
            "BACKWARD",
            avro(home=["null", avro("Home")]),
            avro(home=["null", avro("Home", zip="int")]),
            "The field home.zip is new and has no default. Add a default to it",
        ),
        (
            "AVRO",
            "BACKWARD_TRANSITIVE",
            avro(id="long", state=enum("A", "B")),
            avro(id=["null", "string"], state=enum("A")),
            "The field id has the type null or string, which cannot read the earlier long. Keep its type. "
            "The field state has lost the symbols B. Keep them, or add a default to the enum",
        ),
        (
            "PROTOBUF",
            "FULL",
            proto("int32 id = 1;"),
            proto("string id = 1;"),
            "The field O.id (number 1) has another type. Keep its type, or add a field with a new number",
        ),
        (
            "PROTOBUF",
            "BACKWARD",
            proto("oneof to { int32 a = 1; int32 b = 2; } message Inner {}"),
            proto("oneof to { int32 a = 1; }"),
            "The field O.b (number 2) was removed from its oneof. Keep it. The message O.Inner was removed. Keep it",
        ),
        (
            "JSON",
            "BACKWARD",
            closed(home=closed(zip={"type": "string"}), id={"type": "string"}),
            closed(home=closed(zip={"type": "string", "maxLength": 5})),
            "The field home.zip (maxLength) allows fewer values than before. "
            "The field id was removed, and is not allowed any more. Keep it",
        ),
    ],
)
def test_incompatible_schema_is_refused_in_sentences_that_name_the_fields(
    registry: ConsoleClient, kind: str, level: str, old: object, new: object, reason: str
) -> None:
    subject = f"refused-{uuid4()}"
    old, new = [each if isinstance(each, str) else json.dumps(each) for each in (old, new)]
    registry.change("/schemas", subject=subject, type=kind, schema=old)
    registry.change(f"/schemas/{subject}/compatibility", level=level)

    refused = registry.refusal("/schemas", {"subject": subject, "type": kind, "schema": new})

    beginning = f"the schema was not registered: it is not compatible with version 1 (level {level})"
    assert refused == (409, f"{beginning}. {reason}")


@pytest.mark.slow
def test_schema_of_another_type_is_refused_with_both_types(registry: ConsoleClient) -> None:
    registry.change("/schemas", subject="retyped", type="AVRO", schema=USER)

    reason = registry.refusal("/schemas", {"subject": "retyped", "type": "JSON", "schema": "{}"})[1]

    assert reason.endswith("That version is in Avro, and this one in JSON Schema. Choose the same type")


@pytest.mark.exhaustive
def test_patterns_have_one_time_limit_for_all_lines_of_an_import(registry: ConsoleClient) -> None:
    registry.change("/topics", name="slow")
    registry.change("/schemas", subject="slow", type="JSON", schema='{"type": "string", "pattern": "^(a|aa)+(?=b)|!"}')
    line, form = "a" * 22 + "!\n", {"value_format": "schema:slow"}

    status, reason = registry.refusal("/topics/slow/lines", {"lines": line * 5000, **form})

    assert (status, "nothing was sent" in reason, "takes too long" in reason) == (400, True, True)
    assert registry.change("/topics/slow/lines", lines=line, **form).startswith("/topics/slow")
