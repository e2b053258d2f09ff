"""Values with a JSON schema: numbers, patterns, references, and the limits of a check."""

import json
import os
import signal
import socket

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.broker.schemas.json_schema.engine import JsonEngine
from millstream.broker.schemas.json_schema.values import JsonValues
from millstream.broker.schemas.values.encoding import Encoder
from millstream.broker.schemas.values.schemas import ValueSchema

DRAFT_4, DRAFT_7 = (f"http://json-schema.org/draft-0{number}/schema#" for number in (4, 7))
DRAFT_2019, DRAFT_2020 = (f"https://json-schema.org/draft/{name}/schema" for name in ("2019-09", "2020-12"))
SHARED = JsonEngine()  # saves the start of a process

pytestmark = pytest.mark.slow


def encoder(schema, listed=None, engine=SHARED):
    references = {"other.json": json.dumps(listed)} if listed else {}
    return Encoder(ValueSchema(1, None, "JSON", json.dumps(schema), references), engine=engine)


def accepts(writer, text):
    try:
        writer.encode_text(text)
    except ValueError as error:
        assert "(at $" in str(error)
        return False
    return True


def test_every_price_is_a_multiple_of_a_cent():
    prices = encoder({"type": "number", "multipleOf": 0.01})

    assert all(accepts(prices, f"19.{cents:02}") for cents in range(100))


@pytest.mark.parametrize(
    ("step", "number", "is_multiple"),
    [
        (0.01, "19.995", False),
        (0.01, "-4.35", True),
        (0.01, "0", True),
        (0.01, "19.990000000000000000001", False),
        (0.01, "123456789012345678901234567890.12", True),
        (0.01, "1e999999999", True),
        (0.01, "1e-999999999", False),
        (0.03, "1e999999999", False),
        (1024, "1e10", True),
        (1024, "1e9", False),
        (2, "9007199254740993", False),
        (3, "1" + "0" * 40 + "2", True),
    ],
)
def test_numbers_are_divided_as_they_are_written(step, number, is_multiple):
    schema = {"$ref": "other.json"}

    assert accepts(encoder(schema, {"$schema": DRAFT_4, "type": "number", "multipleOf": step}), number) == is_multiple


def places(pattern):
    """Schemas that accept {NAME: NAME} only if the pattern matches NAME, each with the schema that it lists."""
    texts, names = {"additionalProperties": {"pattern": pattern}}, {"patternProperties": {pattern: True}}
    closed = {"unevaluatedProperties": False}
    return {
        "pattern": (texts, None),
        "not": ({"not": {"not": texts}}, None),
        "propertyNames": ({"propertyNames": {"pattern": pattern}}, None),
        "patternProperties": ({"not": {"patternProperties": {pattern: False}}}, None),
        "additionalProperties": ({"additionalProperties": False, **names}, None),
        "unevaluated 2019": ({"$schema": DRAFT_2019, **closed, "anyOf": [names]}, None),
        "unevaluated 2020": ({"$schema": DRAFT_2020, **closed, "$ref": "other.json"}, names),
        "listed draft": ({"$ref": "other.json"}, {"$schema": DRAFT_2020, **texts}),
        "inner draft": ({"allOf": [{"$schema": DRAFT_4, **texts}]}, None),
        "root again": ({"$schema": DRAFT_7, "additionalProperties": {"$ref": "#"}, "pattern": pattern}, None),
    }


@pytest.mark.parametrize("place", places(""))
def test_pattern_knows_unicode_letters(place):
    writer = encoder(*places(r"^\p{L}+$")[place])

    assert [accepts(writer, json.dumps({name: name})) for name in ("Zoë", "R2D2")] == [True, False]


@pytest.mark.parametrize("place", places(""))
def test_pattern_that_backtracks_too_often_is_an_error_and_no_verdict(place):
    writer, name = encoder(*places(r"^(a|aa)+\1$")[place]), "a" * 80 + "!"

    with pytest.raises(ValueError, match="limit for backtracking"):
        writer.encode({name: name})


@pytest.mark.parametrize(
    ("pattern", "right", "wrong"),
    [
        (r"^\w+\d$", "Zoe1", "Zoë1"),
        (r"^(?=.*\d)\w+$", "a1", "a１"),
        (r"^[\w-\.]+@([\w-]+\.)+[\w-]{2,4}$", "a-b.c@d-e.org", "a,b@d.org"),
        (r"^/users/{id}/a{2}$", "/users/{id}/aa", "/users/7/aa"),
        (r"\A\<\u{1F600}\>\Z", "<😀>", "😀"),
        (r"^[\p{L} .'-]{1,255}x?$", "Zoë O'Neil", "R2D2"),
        ("^(none|[0-9a-f]{65536})$", "none", "0f"),
        ("^a$", "a", "a\n"),
        (r"^\p{XDigit}{4}\P{Alnum}$", "0aF9é", "0aG9é"),
        (r"^\w[\p{Punct}\p{Blank}x]+[^\p{Digit}]$", "a$+ xé", "a$+ x7"),
        (r"^[\p{L}-_]+$", "Zoë-a_b", "R2D2"),
        (r"^[\p{Alnum}-_{]+\d-\w$", "a-_{7-b", "a^7-b"),
        (r"^\Q1.5 [€]\d\E+$", r"1.5 [€]\dd", r"105 [€]\d"),
        (r"^\[\d[\]\Q^-\E]$", "[7^", "[7_"),
        (r"^[\pL-_]+$", "Zoë-a_b", "R2D2"),
        (r"^a\h[\h-_]\R\R$", "a\t-\r\n\n", "a\n-\r\n\n"),
        (r"^[A-Za-z \-\'\’]+$", "O’Hara", "R2-D2"),
        (r"^\€\ \d\_\é\😀\/\#[\«-\»\&\&]+$", "€ 7_é😀/#°&", "€ 7_é😀/#a"),
        (r"^\\’$", "\\’", "’"),
    ],
    ids=range(19),
)
def test_ordinary_pattern_is_understood(pattern, right, wrong):
    writer = encoder({"pattern": pattern})

    assert [accepts(writer, json.dumps(text)) for text in (right, wrong)] == [True, False]


def test_value_with_the_format_regex_is_not_compiled():
    assert accepts(encoder({"format": "regex"}), '"((a{1000}){1000}){1000}("')


@pytest.mark.parametrize(
    "listed",
    [
        {"$schema": DRAFT_2020, "$defs": {"a": {"$anchor": "count", "type": "integer"}}},
        {"$schema": DRAFT_4, "definitions": {"a": {"id": "#count", "type": "integer"}}},
        {"$schema": DRAFT_2020, "definitions": {"a": {"$id": "#count", "type": "integer"}}},
    ],
)
def test_part_of_a_listed_schema_is_found_by_its_name(listed):
    writer = encoder({"$ref": "other.json#count"}, listed)

    assert [accepts(writer, text) for text in ("7", "[]")] == [True, False]


@pytest.mark.parametrize(
    ("value", "is_valid"),
    [({"a": 1, "b": 1, "d": 1}, True), ({"c": 1}, True), ({"a": 1, "c": 1}, False), ({"d": 1}, False)],
)
def test_only_the_parts_that_apply_evaluate_properties(value, is_valid):
    a, b, c, d = ({"properties": {name: True}} for name in "abcd")
    schema = {"if": {**a, "required": ["a"]}, "then": b, "else": c, "dependentSchemas": {"b": d}}

    writer = encoder({"$schema": DRAFT_2020, **schema, "unevaluatedProperties": False})

    assert accepts(writer, json.dumps(value)) == is_valid


@pytest.mark.parametrize("engine", [SHARED, None], ids=["node", "command"])
def test_refusal_names_the_place_and_the_reason(engine):
    writer = encoder({"properties": {"lines": {"items": {"maximum": 2**64}}}}, engine=engine)

    assert accepts(writer, json.dumps({"lines": [2**64]}))
    with pytest.raises(ValueError, match=rf"{2**64 + 1} is greater than the maximum of {2**64} \(at \$\.lines\[1\]\)"):
        writer.encode({"lines": [1, 2**64 + 1]})


@pytest.mark.parametrize("schema", [{"type": "integer"}, {"maxLength": 9}, {"anyOf": [{"enum": ["b" * 9000]}, False]}])
def test_refusal_quotes_only_the_ends_of_a_large_value(schema):
    with pytest.raises(ValueError, match=r"aaa….*\(at \$\.text\)") as refusal:
        encoder({"properties": {"text": schema}}).encode({"text": "a" * 200_000})

    assert len(str(refusal.value)) < 500


COUNT = {"type": "integer"}


@pytest.mark.parametrize(
    ("schema", "listed"),
    [
        ({**COUNT, "examples": 1, "required": [], "definitions": {"unused": {"$ref": "missing.json"}}}, None),
        ({**COUNT, "$schema": "http://example.invalid/own", "$id": "my schema"}, None),
        ({"$ref": "#/$defs/List<a b>", "definitions": {"List<a b>": COUNT}}, None),
        ({"$ref": "#/components/default", "components": {"default": COUNT}}, None),
        ({"$schema": DRAFT_2020, "$id": "#root", "allOf": [{"$id": "#/allOf/0", **COUNT}]}, None),
        ({"$ref": "http://json-schema.org/draft-04/schema#/definitions/positiveInteger"}, None),
        ({"$ref": "https://json-schema.org/draft/2020-12/meta/validation#/$defs/nonNegativeInteger"}, None),
        (
            {"$id": "http://a.invalid/root", "allOf": [{"$ref": "other.json"}], "definitions": {"a": False}},
            {"$id": "http://a.invalid/root", "allOf": [{"$ref": "#/definitions/a"}], "definitions": {"a": COUNT}},
        ),
    ],
    ids=range(8),
)
def test_schema_that_the_registry_accepts_checks_values(schema, listed):
    assert [accepts(encoder(schema, listed), text) for text in ("7", "[]")] == [True, False]


def test_data_in_a_schema_and_names_of_properties_are_no_keywords():
    data = {"$ref": "a b", "$id": "c", "pattern": "{"}
    writer = encoder({"properties": {"enum": {"$ref": "other.json"}, "$id": COUNT}}, {"const": data})

    values = [{"enum": data}, {"enum": {}}, {"$id": "text"}]
    assert [accepts(writer, json.dumps(each)) for each in values] == [True, False, False]


def test_content_is_only_an_annotation():
    assert accepts(encoder({"contentEncoding": "base64", "contentMediaType": "application/json"}), '"!"')


@pytest.mark.parametrize("engine", [SHARED, None], ids=["node", "command"])
def test_no_connection_and_no_file_is_opened(tmp_path, engine):
    (tmp_path / "any.json").write_text("{}")
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.setblocking(False)
        for address in (f"http://127.0.0.1:{server.getsockname()[1]}/any.json", (tmp_path / "any.json").as_uri()):
            with pytest.raises(ValueError, match=f"the schema refers to '{address}', which it does not list"):
                encoder({"allOf": [{"$ref": address}]}, engine=engine).encode(1)
            # These reach the package as they are.
            hidden = {"allOf": [{"$ref": "#/default"}], "default": {"$ref": address}}
            for schema in (hidden, {"$schema": DRAFT_2020, "$dynamicRef": f"{address}#a"}):
                with pytest.raises(ValueError, match="the schema cannot be used"):
                    encoder(schema, engine=engine).encode(1)
            assert not accepts(encoder({"$schema": address, **COUNT}, engine=engine), "[]")

        with pytest.raises(BlockingIOError):
            server.accept()


def levels(count, level, last):
    """A schema in which `level` makes each part from a reference to the next one."""
    parts = {str(each): level({"$ref": f"#/definitions/{each + 1}"}) for each in range(count)}
    return {"definitions": {**parts, str(count): last}, "$ref": "#/definitions/0"}


def nested(count, wrap, inner):
    return inner if count == 0 else wrap(nested(count - 1, wrap, inner))


DEEP = nested(120, lambda inner: [inner], [])
CLOSED = nested(40, lambda inner: {"anyOf": [inner, False], "unevaluatedProperties": False}, {"properties": {"a": {}}})
CIRCLE = {"oneOf": [{"$ref": f"#/definitions/{each}"} for each in range(30)]}
HOSTILE = {
    "stack": (levels(3000, lambda ref: {"allOf": [ref], "minLength": 1}, {"items": {"$ref": "#"}}), DEEP),
    "reasons": (levels(40, lambda ref: {"anyOf": [ref, ref]}, COUNT), "a"),
    "circles": ({"$ref": "#/definitions/0", "definitions": {str(each): CIRCLE for each in range(30)}}, 1),
    "unevaluated": ({"$schema": DRAFT_2020, **CLOSED}, {"a": 1}),
    "lookahead": ({"pattern": "(?=.*x)a"}, "a" * 200_000),
    "many patterns": ({"patternProperties": {f"^x{{{60_000 + each}}}$": {} for each in range(400)}}, {}),
    "repetitions": ({"pattern": "((a{1000}){1000}){1000}"}, "a"),
    "deep value": ({}, nested(200, lambda inner: [inner], [])),
}


@pytest.mark.parametrize("name", mostly_exhaustive(HOSTILE))
def test_hostile_check_is_refused(name):
    schema, value = HOSTILE[name]

    with pytest.raises(ValueError, match=r"takes too long|too much memory|cannot be used|cannot be checked"):
        encoder(schema, engine=None).encode(value)


def test_check_that_is_only_large_or_deep_is_made():
    order = {"properties": {"code": {"pattern": r"^(?!0)\d+$"}}, "items": {"$ref": "#"}}
    writer = encoder(order, engine=JsonEngine())

    assert [accepts(writer, json.dumps(each)) for each in (DEEP, [{"code": "12"}] * 50_000)] == [True, True]


def test_mapped_file_does_not_count_as_memory(tmp_path, monkeypatch):
    """glibc maps the archive of all locales, and free-threaded Python reserves a gigabyte."""
    with open(tmp_path / "archive", "wb") as file:
        file.truncate(2**30)
    mapping = f"import mmap; f = open({file.name!r}); KEPT = mmap.mmap(f.fileno(), 0, access=mmap.ACCESS_READ)"
    (tmp_path / "sitecustomize.py").write_text(mapping)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    writer = encoder({"items": {"pattern": r"^\p{L}{1,50}$"}}, engine=JsonEngine())

    assert [accepts(writer, json.dumps([text] * 50_000)) for text in ("Zoë", "R2D2")] == [True, False]


def test_request_ends_at_its_limit_but_a_command_goes_on():
    schema, value = HOSTILE["stack"]
    of_request, of_command = encoder(schema, engine=JsonEngine()), encoder(schema, engine=None)
    for writer in (of_request, of_command):
        with pytest.raises(ValueError, match="too much memory"):
            writer.encode(value)

    assert accepts(of_command, "1")
    with pytest.raises(ValueError, match="takes too long"):
        of_request.encode(1)


def test_check_starts_another_process_after_an_idle_one_has_ended():
    engine = JsonEngine()
    writer = encoder(COUNT, engine=engine)
    assert accepts(writer, "1")

    os.kill(engine._process.pid, signal.SIGALRM)

    assert [accepts(writer, text) for text in ("2", "[]")] == [True, False]


def test_command_checks_an_ordinary_value_without_a_process():
    line = {"properties": {"code": {"pattern": r"^\w+$"}, "price": {"$ref": "other.json"}}}
    order = {"items": {"$ref": "#/definitions/line"}, "definitions": {"line": line}}
    values = JsonValues(json.dumps(order), {"other.json": '{"multipleOf": 0.01}'}, None)

    values.check(b'[{"code": "a1", "price": 19.99}]')

    assert values._engine._process is None


def test_no_value_is_checked_once_the_request_is_cancelled():
    cancellations = []
    writer = encoder(COUNT, engine=JsonEngine(lambda: cancellations))
    assert accepts(writer, "1")

    cancellations.append(1)

    with pytest.raises(ValueError, match="takes too long"):
        writer.encode(1)


def test_schema_of_draft_3_is_not_read_as_another_draft():
    with pytest.raises(ValueError, match="draft-03"):
        encoder({"$schema": "http://json-schema.org/draft-03/schema#", "divisibleBy": 2}).encode(1)
