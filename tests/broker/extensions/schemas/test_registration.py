"""The rules of the registry without a broker: ids, versions, deletes and settings. A replay restores the state."""

from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.schemas.memory_registry import Registry

from millstream.broker.extensions.schemas import records
from millstream.broker.extensions.schemas.routes import RegistryRequest, answer
from millstream.broker.extensions.schemas.stored_schemas import parsed_schemas
from millstream.broker.schemas.errors import RegistryError


def record(*names: str) -> dict[str, Any]:
    fields = [{"name": name, "type": "int", "default": 0} for name in names]
    return {"type": "record", "name": "Order", "fields": fields}


def test_equal_schemas_have_one_id_and_a_subject_has_each_once() -> None:
    registry = Registry()

    assert registry.register("a", record("x")) == registry.register("b", record("x")) == 1
    assert registry.register("a", record("x", "y")) == 2
    assert registry.register("a", record("x")) == 1
    assert registry("GET", "/subjects/a/versions") == [1, 2]
    assert registry("GET", "/schemas/ids/1/versions") == [
        {"subject": "a", "version": 1},
        {"subject": "b", "version": 1},
    ]


def test_deletes_have_two_steps_and_confluents_codes() -> None:
    registry = Registry()
    registry.register("a", record("x"))
    registry.register("a", record("x", "y"))

    assert registry.refusal("DELETE", "/subjects/a?permanent=true") == (404, 40405)
    assert registry.refusal("DELETE", "/subjects/a/versions/1?permanent=true") == (404, 40407)
    assert registry("DELETE", "/subjects/a/versions/latest") == 2
    assert registry.refusal("GET", "/subjects/a/versions/2") == (404, 40402)
    assert registry("GET", "/subjects/a/versions/2?deleted=true")["id"] == 2
    assert registry("DELETE", "/subjects/a") == [1]
    assert registry.refusal("DELETE", "/subjects/a") == (404, 40404)
    assert registry("GET", "/schemas/ids/1")["schema"], "consumers still need it"
    assert registry.register("a", record("x", "y")) == 2, "the same schema keeps its id"
    assert registry("GET", "/subjects/a/versions") == [3]
    assert registry("DELETE", "/subjects/a") == [3]
    assert registry("DELETE", "/subjects/a?permanent=true") == [1, 3]
    assert registry.refusal("GET", "/schemas/ids/1") == (404, 40403)


def test_id_of_a_deleted_schema_is_not_given_again_after_compaction() -> None:
    registry = Registry()
    registry.register("a", record("x"))
    registry.register("b", record("y"))
    registry("DELETE", "/subjects/b")
    registry("DELETE", "/subjects/b?permanent=true")

    assert registry.reloaded(compacted=True).register("c", record("z")) == 3


def test_referenced_schemas_cannot_be_deleted() -> None:
    registry = Registry()
    registry.register("item", record("x"))
    order = {"type": "record", "name": "Cart", "fields": [{"name": "first", "type": "Order"}]}
    reference = {"name": "Order", "subject": "item", "version": -1}
    registry.register("cart", order, references=[reference])

    assert registry("GET", "/subjects/item/versions/1/referencedby") == [2]
    assert registry.refusal("DELETE", "/subjects/item") == (422, 42206)
    assert registry.refusal("POST", "/subjects/new/versions", {"schema": json.dumps(order)}) == (422, 42201)
    registry("DELETE", "/subjects/cart")
    assert registry("DELETE", "/subjects/item") == [1]


# For each level: may a schema without a default value follow (it reads no old data), and one without a field that had
# none (old readers need it)? The last version is compatible with both, the one before it is not.
@pytest.mark.parametrize(
    ("level", "may_add_required", "may_remove_required"),
    [
        ("NONE", True, True),
        ("BACKWARD", False, True),
        ("FORWARD", True, False),
        ("FULL", False, False),
    ],
)
def test_levels_check_readers_and_writers(level: str, may_add_required: bool, may_remove_required: bool) -> None:
    required = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "int"}]}
    for old, new, expected in ((record(), required, may_add_required), (required, record(), may_remove_required)):
        registry = Registry()
        registry("PUT", "/config", {"compatibility": level})
        registry.register("a", old)
        body = {"schema": json.dumps(new)}
        assert registry("POST", "/compatibility/subjects/a/versions/latest", body) == {"is_compatible": expected}
        if expected:
            assert registry.register("a", new) == 2
        else:
            assert registry.refusal("POST", "/subjects/a/versions", body) == (409, 40901)


@pytest.mark.parametrize("level", ["BACKWARD", "FORWARD", "FULL"])
def test_transitive_levels_check_all_versions(level: str) -> None:
    def order(kind: Any) -> Any:
        return {"type": "record", "name": "Order", "fields": [{"name": "id", "type": kind, "default": 0}]}

    registry = Registry()
    registry("PUT", "/config/a", {"compatibility": "none"})
    registry.register("a", order("int"))
    registry.register("a", record())
    text = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "string", "default": ""}]}
    for suffix, expected in (("", True), ("_TRANSITIVE", False)):
        assert registry("PUT", "/config/a", {"compatibility": level + suffix}) == {"compatibility": level + suffix}
        found = registry("POST", "/compatibility/subjects/a/versions?verbose=true", {"schema": json.dumps(text)})
        assert found["is_compatible"] is expected
        assert bool(found["messages"]) is not expected


def test_force_registers_an_incompatible_schema() -> None:
    registry = Registry()
    registry.register("a", record("x"))

    assert registry.refusal("POST", "/subjects/a/versions", {"schema": '"string"'}) == (409, 40901)
    assert registry("POST", "/subjects/a/versions?force=true", {"schema": '"string"'})["version"] == 2
    assert registry.refusal("POST", "/subjects/a/versions?force=true", {"schema": "wrong"}) == (422, 42201)


def test_verbose_comparison_explains_an_invalid_schema() -> None:
    address, invalid = "/compatibility/subjects/a/versions", {"schema": '{"type": "record"}'}
    registry = Registry()
    registry.register("a", record("x"))

    assert registry.refusal("POST", address, invalid) == (422, 42201)
    found = registry("POST", f"{address}?verbose=true", invalid)
    assert not found["is_compatible"]
    assert "Invalid schema" in found["messages"][0]


def test_lists_can_be_filtered() -> None:
    registry = Registry()
    rules = {"domainRules": [{"name": "n", "kind": "CONDITION", "type": "CEL", "mode": "WRITE", "expr": "true"}]}
    for number, rest in enumerate(({}, {}, {"ruleSet": rules}), 1):
        registry.register("a", record(*"xyz"[:number]), **rest)
    registry.register(":.test:b", "string")
    registry("DELETE", "/subjects/a/versions/2")

    assert registry("GET", "/subjects/a/versions") == [1, 3]
    assert registry("GET", "/subjects/a/versions?deletedAsNegative=true") == [1, -2, 3]
    assert [each["version"] for each in registry("GET", "/schemas?ruleType=CEL")] == [3]
    assert registry("GET", "/schemas?ruleType=ENCRYPT") == []
    assert registry("GET", "/contexts?contextPrefix=.t") == [".test"]


def test_references_can_be_shown_with_their_context() -> None:
    registry = Registry()
    registry.register(":.test:a", record("x"))
    references = [{"name": "Order", "subject": "a", "version": 1}]
    registry.register(":.test:b", {"type": "array", "items": "Order"}, references=references)

    for address in ("/subjects/:.test:b/versions/1", "/schemas/ids/2?subject=:.test:b"):
        separator = "&" if "?" in address else "?"
        assert registry("GET", address)["references"] == references
        qualified = registry("GET", f"{address}{separator}referenceFormat=qualified")["references"]
        assert qualified == [{**references[0], "subject": ":.test:a"}]


def test_modes_of_all_subjects_in_a_context_can_be_removed() -> None:
    registry = Registry()
    for subject in ("a", "b", ":.test:c"):
        registry("PUT", f"/mode/{subject}", {"mode": "READONLY"})

    assert registry("DELETE", "/mode?recursive=true") == {"mode": "READWRITE"}
    assert registry.refusal("GET", "/mode/a") == (404, 40409)
    assert registry("DELETE", "/mode/:.test:?recursive=true") == {"mode": None}
    assert registry.refusal("GET", "/mode/:.test:c") == (404, 40409)


def test_settings_of_a_subject_replace_the_global_ones() -> None:
    registry = Registry()

    assert registry("GET", "/config") == {"compatibilityLevel": "BACKWARD"}
    assert registry.refusal("GET", "/config/a") == (404, 40408)
    assert registry.refusal("PUT", "/config", {"compatibility": "SIDEWARD"}) == (422, 42203)
    registry("PUT", "/config", {"compatibility": "FULL"})
    assert registry("GET", "/config/a?defaultToGlobal=true") == {"compatibilityLevel": "FULL"}
    registry("PUT", "/config/a", {"compatibility": "NONE", "normalize": True})
    assert registry("GET", "/config/a") == {"compatibilityLevel": "NONE", "normalize": True}
    assert registry("DELETE", "/config/a") == {"compatibilityLevel": "NONE", "normalize": True}
    assert registry.refusal("DELETE", "/config/a") == (404, 40401)


def test_subject_with_own_settings_does_not_inherit_the_level() -> None:
    """As in Confluent's registry. A registry that moves here must not accept more than before."""
    registry = Registry()
    registry("PUT", "/config", {"compatibility": "NONE", "normalize": True})
    registry("PUT", "/config/a", {"compatibilityGroup": "major"})

    effective = {"compatibilityLevel": "BACKWARD", "normalize": True, "compatibilityGroup": "major"}
    assert registry("GET", "/config/a?defaultToGlobal=true") == effective
    assert registry("GET", "/config/b?defaultToGlobal=true") == {"compatibilityLevel": "NONE", "normalize": True}


def test_alias_stands_for_another_subject_with_schemas_but_has_its_own_settings() -> None:
    registry = Registry()
    registry.register("a", record("x"))
    registry("PUT", "/config/old", {"alias": "a"})

    assert registry.register("old", record("x", "y")) == 2
    assert registry("GET", "/subjects") == ["a"]
    assert registry("GET", "/subjects/old/versions") == [1, 2]
    assert registry("GET", "/schemas/ids/1?subject=old")["subject"] == "a"
    assert registry("POST", "/subjects/old", {"schema": json.dumps(record("x"))})["subject"] == "a"
    assert registry("GET", "/config/old") == {"compatibilityLevel": "BACKWARD", "alias": "a"}
    assert registry("PUT", "/config/old", {"alias": None}) == {}
    assert registry.refusal("GET", "/subjects/old/versions") == (404, 40401)


RULE = {"name": "encrypt", "kind": "TRANSFORM", "mode": "WRITEREAD", "type": "ENCRYPT", "tags": ["PII"]}


def test_response_to_a_registration_has_the_rules_that_the_schema_inherits() -> None:
    """Java's serializers apply the rules in this response. Without them, they would not encrypt."""
    registry = Registry()
    registry.register("a", record("x"), ruleSet={"domainRules": [RULE]}, metadata={"properties": {"owner": "me"}})

    text = json.dumps(record("x", "y"))
    for _ in range(2):
        response = registry("POST", "/subjects/a/versions", {"schema": text})
        assert (response["id"], response["version"], response["schema"]) == (2, 2, text)
        assert response["ruleSet"] == {"domainRules": [RULE]}
        assert response["metadata"] == {"properties": {"owner": "me"}}


def test_config_adds_metadata_and_rules_to_new_schemas() -> None:
    registry = Registry()
    check = {"name": "check", "type": "CEL", "kind": "CONDITION", "mode": "WRITE", "expr": "true"}
    registry(
        "PUT",
        "/config/a",
        {
            "defaultMetadata": {"properties": {"owner": "nobody", "team": "x"}},
            "overrideMetadata": {"properties": {"region": "eu"}},
            "defaultRuleSet": {"domainRules": [check]},
            "overrideRuleSet": {"domainRules": [RULE]},
        },
    )
    own = {"domainRules": [{**check, "expr": "false"}, {**RULE, "tags": []}]}
    registry.register("a", record("x"), metadata={"properties": {"owner": "me", "region": "us"}}, ruleSet=own)

    stored = registry("GET", "/subjects/a/versions/1")
    assert stored["metadata"] == {"properties": {"owner": "me", "team": "x", "region": "eu"}}
    assert stored["ruleSet"] == {"domainRules": [{**check, "expr": "false"}, RULE]}
    for _ in range(2):
        registry.register("a", record("x"), metadata=stored["metadata"], ruleSet=stored["ruleSet"])
    assert registry("GET", "/subjects/a/versions") == [1]


def test_latest_version_with_metadata_is_found() -> None:
    registry = Registry()
    for version, major in enumerate(("1", "1", "2")):
        fields = "xyz"[: version + 1]
        registry.register("a", record(*fields), metadata={"properties": {"major": major, "owner": "me"}})

    assert registry("GET", "/subjects/a/metadata?key=major&value=1&key=owner&value=me")["version"] == 2
    assert registry("GET", "/subjects/a/metadata?key=owner&value=me")["version"] == 3
    assert registry.refusal("GET", "/subjects/a/metadata?key=major&value=3") == (404, 40403)
    assert registry.refusal("GET", "/subjects/b/metadata?key=major&value=3") == (404, 40401)


def test_version_in_the_metadata_is_that_of_the_subject() -> None:
    registry = Registry()
    versioned = {"properties": {"confluent:version": "1"}}
    assert registry.register("a", record("x"), metadata=versioned) == 1
    assert registry.register("a", record("x")) == 1
    assert registry.register("a", record("x", "y")) == 2
    assert registry("GET", "/subjects/a/versions/2")["metadata"] == {"properties": {"confluent:version": "2"}}


def test_modes_protect_subjects_and_let_clients_choose_ids() -> None:
    registry = Registry()
    registry.register("a", record("x"))

    registry("PUT", "/mode/a", {"mode": "READONLY"})
    assert registry.register("a", record("x")) == 1, "it exists"
    assert registry.refusal("POST", "/subjects/a/versions", {"schema": '"int"'}) == (422, 42205)
    assert registry.refusal("DELETE", "/subjects/a") == (422, 42205)
    assert registry.refusal("PUT", "/mode/a", {"mode": "ASLEEP"}) == (422, 42204)
    assert registry.refusal("PUT", "/mode", {"mode": "IMPORT"}) == (422, 42205)
    assert registry.refusal("POST", "/subjects/b/versions", {"schema": '"int"', "id": 70}) == (422, 42205)
    registry("PUT", "/mode/b", {"mode": "IMPORT"})
    assert registry.register("b", "int", id=70, version=5) == 70
    assert registry.refusal("POST", "/subjects/b/versions", {"schema": '"long"', "id": 70}) == (422, 42205)
    registry("DELETE", "/mode/b")
    assert registry.register("b", "long") == 71
    assert registry("GET", "/subjects/b/versions") == [5, 6]


def test_contexts_have_their_own_subjects_and_ids() -> None:
    registry = Registry()
    registry.register("a", record("x"))

    assert registry.register(":.eu:a", record("y")) == 1
    assert registry("GET", "/subjects") == [":.eu:a", "a"]
    assert registry("GET", "/contexts/eu/subjects") == [":.eu:a"]
    assert registry("GET", "/contexts/:.eu:/schemas/ids/1")["schema"] != registry("GET", "/schemas/ids/1")["schema"]
    assert registry("GET", "/schemas/ids/1?subject=:.eu:a")["version"] == 1
    assert registry("GET", "/contexts") == [".", ".eu"]
    assert registry.refusal("DELETE", "/contexts/:.eu:") == (422, 42211)


@pytest.mark.parametrize(
    ("method", "target", "body", "expected"),
    [
        ("GET", "/subjects/a/versions/0", None, (422, 42202)),
        ("GET", "/subjects/a/versions/x", None, (422, 42202)),
        ("GET", "/subjects/a/versions/1", None, (404, 40401)),
        ("GET", "/schemas/ids/x", None, (404, 404)),
        ("GET", f"/schemas/ids/{'9' * 5000}", None, (404, 404)),
        ("GET", f"/subjects/a/versions/{'9' * 5000}", None, (422, 42202)),
        ("PUT", "/config/a", {"compatibilityGroup": "\ud800"}, (400, 400)),
        ("POST", "/subjects/a/versions", {"schema": '"int"', "metadata": {"sensitive": ["\ud800"]}}, (400, 400)),
        ("GET", "/other", None, (404, 404)),
        ("PATCH", "/subjects", None, (405, 405)),
        ("POST", "/subjects/a/versions", [], (400, 400)),
        ("POST", "/subjects/a/versions", {"schema": 3}, (400, 400)),
        ("POST", "/subjects/a/versions", {"schema": '"int"', "references": [{"name": "x"}]}, (400, 400)),
        ("POST", "/subjects/a/versions", {"schema": '"int"', "metadata": {"properties": {"a": []}}}, (400, 400)),
        ("POST", "/subjects/a/versions", {"schema": '"int"', "ruleSet": {"domainRules": [1]}}, (400, 400)),
        ("POST", "/subjects/a/versions", {"schema": '"int"', "id": 2**31}, (400, 400)),
        (
            "POST",
            "/subjects/a/versions",
            {"schema": '"int"', "ruleSet": {"domainRules": [{"name": "a"}]}},
            (422, 42210),
        ),
        ("POST", "/subjects/a/versions", {"schema": '"int"', "propagateSchemaTags": True}, (422, 422)),
        ("PUT", "/config/a", {"alias": 1}, (400, 400)),
        ("PUT", "/config/a", {"validateRules": True}, (422, 422)),
        ("PUT", "/config/a", {"compatability": "FULL"}, (422, 422)),
        ("POST", "/associations", {}, (404, 404)),
        ("POST", "/subjects/a/versions", None, (422, 422)),
        ("PUT", "/subjects/a", {}, (405, 405)),
        ("PATCH", "/config", {}, (405, 405)),
        ("PUT", "/mode/a", {"mode": "FORWARD"}, (422, 42204)),
        ("POST", "/subjects/a/versions", {"schema": ""}, (422, 42201)),
        ("POST", "/subjects/a/versions", {"schema": '{"type": "int", "unit": "\\ud800"}'}, (422, 42201)),
        ("POST", "/subjects/a/versions", {"schema": "[" * 100_000}, (422, 42201)),
        ("POST", "/subjects/a/versions", {"schema": '"int"', "schemaType": "XML"}, (422, 42201)),
        ("POST", "/subjects/a%01/versions", {"schema": '"int"'}, (422, 42208)),
        ("POST", "/subjects/a", {"schema": '"int"'}, (404, 40401)),
    ],
)
def test_refusals_have_confluents_codes(method: str, target: str, body: Any, expected: tuple[int, int]) -> None:
    assert Registry().refusal(method, target, body) == expected


def test_records_of_confluents_registry_are_read() -> None:
    """Records as its releases 5 to 8 write them."""
    registry = Registry()
    registry.log = [
        (b'{"keytype":"NOOP","magic":0}', None),
        (b'{"subject":null,"magic":0,"keytype":"CONFIG"}', b'{"compatibilityLevel":"FULL"}'),
        (
            b'{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}',
            b'{"subject":"a","version":1,"id":7,"schema":"\\"int\\"","deleted":false}',
        ),
        (
            b'{"keytype":"SCHEMA","subject":"b","version":1,"magic":1}',
            b'{"subject":"b","version":1,"id":8,"md5":"CV1xzxJVa51eMwrVdbPfXQ==","schemaType":"AVRO",'
            b'"schema":"\\"string\\"","deleted":false}',
        ),
        (b'{"keytype":"DELETE_SUBJECT","subject":"b","magic":0}', b'{"subject":"b","version":1}'),
        (b'{"keytype":"ASSOC","tenant":"default"}', b"{}"),
        (b'{"keytype":"SCHEMA","subject":"c","version":1,"magic":1}', b'{"subject":"c"}'),
    ]
    taken_over = registry.reloaded()

    assert taken_over("GET", "/config") == {"compatibilityLevel": "FULL"}
    assert taken_over("GET", "/subjects") == ["a"]
    assert taken_over.register("a", "int") == 7
    assert taken_over.register("new", "string") == 8
    assert taken_over("GET", "/schemas/ids/8")["guid"] == "095d71cf-1255-6b9d-5e33-0ad575b3df5d"
    assert taken_over.register("other", "long") == 9


def test_old_schema_that_cannot_be_read_only_blocks_comparisons() -> None:
    registry = Registry()
    invalid = records.new_schema(subject="a", version=1, id=1, type="AVRO", text='{"type": "record"}')
    registry.log = [records.encode(records.schema_record(invalid))]
    taken_over = registry.reloaded()

    assert taken_over.refusal("POST", "/subjects/a/versions", {"schema": '"int"'}) == (409, 40901)
    taken_over("PUT", "/config/a", {"compatibility": "NONE"})
    assert taken_over.register("a", "int") == 2


SUBJECTS = st.sampled_from(["a", "b", ":.eu:a"])
REQUESTS = st.one_of(
    st.tuples(st.just("POST"), SUBJECTS.map("/subjects/{}/versions".format), st.sets(st.sampled_from("xyz"))),
    st.tuples(st.just("DELETE"), SUBJECTS.map("/subjects/{}".format), st.none()),
    st.tuples(st.just("DELETE"), SUBJECTS.map("/subjects/{}?permanent=true".format), st.none()),
    st.tuples(st.just("DELETE"), SUBJECTS.map("/subjects/{}/versions/latest".format), st.none()),
    st.tuples(st.just("DELETE"), SUBJECTS.map("/subjects/{}/versions/1?permanent=true".format), st.none()),
)


@settings(max_examples=60)
@given(st.lists(REQUESTS, max_size=25))
def test_no_id_ever_has_two_schemas_and_a_reload_restores_everything(requests: list[tuple[str, str, Any]]) -> None:
    registry = Registry()
    texts: dict[tuple[str, int], str] = {}
    for method, target, names in requests:
        body = None if names is None else {"schema": json.dumps(record(*sorted(names)))}
        try:
            response = registry(method, target, body)
        except RegistryError:
            continue
        if body is not None:
            context = ".eu" if ":.eu:" in target else "."
            assert texts.setdefault((context, response["id"]), body["schema"]) == body["schema"]
    for compacted in (False, True):
        reloaded = registry.reloaded(compacted=compacted).state
        assert reloaded.subjects == registry.state.subjects
        assert reloaded.highest_ids == registry.state.highest_ids


def test_small_schema_with_very_many_differences_is_refused() -> None:
    def nested(leaf: str) -> Any:
        """Each level uses the next one twice, so the leaf is in 2 ** 40 places."""
        schema: Any = {"type": "record", "name": "R40", "fields": [{"name": "x", "type": leaf, "default": 0}]}
        for level in reversed(range(40)):
            fields = [
                {"name": "x", "type": schema, "default": {}},
                {"name": "y", "type": f"R{level + 1}", "default": {}},
            ]
            schema = {"type": "record", "name": f"R{level}", "fields": fields}
        return schema

    registry = Registry()
    registry.register("a", nested("long"))

    assert registry.refusal("POST", "/subjects/a/versions", {"schema": json.dumps(nested("int"))}) == (409, 40901)


@pytest.mark.parametrize(
    "flaw",
    [
        {"schemaType": ["AVRO"]},
        {"references": [{"name": "n", "subject": "a", "version": 2**40}]},
        {"references": [{"name": "n", "subject": "a", "version": float("inf")}]},
        {"schema": '{"type": "int", "a": 1e9999999999999999999999}'},
        {"schema": '{"a": 1e9999999999999999999999}', "schemaType": "JSON"},
    ],
)
def test_request_with_an_impossible_value_is_refused(flaw: dict[str, Any]) -> None:
    registry = Registry()
    registry.register("a", "int")

    for address in ("/subjects/a", "/subjects/a/versions", "/compatibility/subjects/a/versions"):
        assert registry.refusal("POST", address, {"schema": '"int"', **flaw})[0] in (400, 422)


def test_body_with_the_bytes_of_a_surrogate_is_refused() -> None:
    request = RegistryRequest("PUT", "/config/a", body=b'{"alias": "\xed\xa0\x80"}')

    with pytest.raises(RegistryError, match="no valid JSON"):
        answer(Registry().state, request)


def test_rule_whose_mode_is_null_has_the_default_mode() -> None:
    rules = {"domainRules": [{"name": "r", "type": "CEL", "mode": None}]}

    config = Registry()("PUT", "/config", {"defaultRuleSet": rules})

    assert config["defaultRuleSet"]["domainRules"][0]["mode"] == "WRITEREAD"


@pytest.mark.parametrize("address", ["/schemas/ids/{}", "/subjects/s{}/versions/1"])
def test_search_for_tags_is_refused_only_if_the_schema_has_them(address: str) -> None:
    registry = Registry()
    registry.register("s1", record("x"))
    registry.register("s2", {**record("x"), "confluent:tags": ["PII"]})
    tagged = 'syntax = "proto3"; message M { string a = 1 [(confluent.field_meta) = { tags: "PII" }]; }'
    registry("POST", "/subjects/s3/versions", {"schemaType": "PROTOBUF", "schema": tagged})

    for number, tag in ((1, "*"), (2, "OTHER"), (3, "OTHER")):
        assert registry("GET", f"{address.format(number)}?findTags={tag}") == registry("GET", address.format(number))
    for number, tag in ((2, "*"), (2, "PII"), (3, "PII")):
        assert registry.refusal("GET", f"{address.format(number)}?findTags={tag}") == (422, 422)


def test_misspelled_request_does_not_remove_a_mode() -> None:
    registry = Registry()
    registry("PUT", "/mode/a", {"mode": "READONLY"})

    assert registry.refusal("PUT", "/mode/a", {"Mode": "IMPORT"}) == (422, 42204)
    assert registry("GET", "/mode/a") == {"mode": "READONLY"}


def test_version_that_is_missing_can_be_imported_although_another_refers_to_it() -> None:
    registry = Registry()
    registry.register("item", record("x"))
    references = [{"name": "Order", "subject": "item", "version": 1}]
    registry.register("list", {"type": "array", "items": "Order"}, references=references)
    # A stored registry may lack a version that another one refers to.
    registry.log.append(records.encode(records.removal_record(registry.state.versions("item")[0])))
    registry = registry.reloaded()

    registry("PUT", "/mode/item", {"mode": "IMPORT"})

    assert registry.register("item", record("x"), id=1) == 1


def test_json_schema_is_found_with_its_numbers_as_java_writes_them() -> None:
    registry = Registry()
    registry.register(
        "a", {"title": "-0.0", "minimum": -0.0, "maximum": -0.01, "default": float("nan")}, schemaType="JSON"
    )
    sent = {"title": "-0.0", "minimum": 0.0, "maximum": -0.01, "default": "NaN"}

    assert registry("POST", "/subjects/a", {"schemaType": "JSON", "schema": json.dumps(sent)})["id"] == 1
    for change in ({"title": "0.0"}, {"maximum": 0.01}):
        other = {"schemaType": "JSON", "schema": json.dumps(sent | change)}
        assert registry.refusal("POST", "/subjects/a", other) == (404, 40403)


@pytest.mark.parametrize("kind", ["AVRO", "JSON", "PROTOBUF"])
def test_new_version_does_not_parse_the_older_ones(kind: str) -> None:
    registry = Registry()

    def register(number: int) -> int:
        """Some versions differ in a name, and others only in a number."""
        field = {"name": f"f{number // 10}x", "type": "long", "default": number}
        text = {
            "AVRO": json.dumps({"type": "record", "name": "R", "fields": [field]}),
            "JSON": json.dumps({"properties": {field["name"]: {"default": number}}}),
            "PROTOBUF": f'syntax = "proto3"; message R {{ int64 f{number} = 1; }}',
        }[kind]
        return registry("POST", "/subjects/a/versions", {"schemaType": kind, "schema": text})["id"]

    registry("PUT", "/config", {"compatibility": "NONE"})
    ids = [register(number) for number in range(39)]
    parsed_schemas._entries.clear()

    assert register(39) == 40
    assert len(parsed_schemas._entries) <= 3
    assert [register(number) for number in range(39)] == ids


def test_find_answers_like_a_registration_but_never_writes() -> None:
    registry, body = Registry(), {"schema": '"int"'}
    registry("PUT", "/config", {"compatibility": "NONE"})
    registered = registry("POST", "/subjects/a/versions", body)
    for subject, schema in (("a", "long"), (":.other:b", "int"), ("deleted", "int")):
        registry.register(subject, schema)
    registry("DELETE", "/subjects/deleted")
    count = len(registry.log)

    assert registry("FIND", "/subjects/a/versions", body) == registered
    for subject, more in (("a", {"version": -1}), ("a", {"schema": '"null"'}), ("b", {}), ("deleted", {})):
        assert registry.refusal("FIND", f"/subjects/{subject}/versions", body | more) == (404, 40403)
    assert len(registry.log) == count
