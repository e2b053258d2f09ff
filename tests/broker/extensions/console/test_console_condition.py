"""What a search in the console finds."""

from __future__ import annotations

import json
import threading
import time

import pytest

from millstream.broker.extensions.console.messages.condition import Condition, Place
from millstream.broker.schemas.values.decoding import Decoder
from millstream.broker.schemas.values.field_search import Tally
from millstream.broker.schemas.values.framing import SchemaUse
from millstream.broker.schemas.values.schemas import ValueSchema
from millstream.protocol.errors import KafkaError
from millstream.protocol.records import Record

ORDER = (
    b'{"customer": {"id": 42, "name": "Ada"}, "items": [{"name": "pen"}, {"name": "ink"}], "paid": true, '
    b'"at": "2026-02-01"}'
)


def finds(text: str, place: Place, *, value: bytes | None = ORDER) -> bool:
    record = Record(0, 0, b"order-7", value, [("Trace", b"\xff\x00abc")])
    return bool(Condition(text, place).selector({}, Tally())([record]))


@pytest.mark.parametrize(
    ("text", "place"),
    [
        ("ada", Place.ANYWHERE),
        ("ORDER-7", Place.ANYWHERE),
        ("trace", Place.ANYWHERE),
        ("order", Place.KEY),
        ('"name": "pen"', Place.VALUE),
        ("abc", Place.HEADERS),
        ("customer.id=42", Place.FIELD),
        ("$.customer.name = Ada", Place.FIELD),
        ('customer.name="Ada"', Place.FIELD),
        ("items[1].name=ink", Place.FIELD),
        ("items[].name=ink", Place.FIELD),
        ("paid=true", Place.FIELD),
        ("customer", Place.FIELD),
        ("customer.id>41.5 && customer.id <= 42 && paid", Place.FIELD),
        ("customer.name!=Bob", Place.FIELD),
        ("at>=2026-01-31&&at<2026-03", Place.FIELD),
        ("customer.name~^a.a$|^A && customer.id~^4", Place.FIELD),
        ("^order-[0-9]$", Place.REGEX),
        (r'"name": "(pen|ink)"', Place.REGEX),
        ("(?i)^trace$", Place.REGEX),
    ],
)
def test_search_finds_text_and_fields(text: str, place: Place) -> None:
    assert finds(text, place)


@pytest.mark.parametrize(
    ("text", "place"),
    [
        ("ada", Place.KEY),
        ("order-7", Place.VALUE),
        ("order-7", Place.HEADERS),
        ("customer.id=4", Place.FIELD),
        ("paid=1", Place.FIELD),
        ("items[0].name=ink", Place.FIELD),
        ("items[9].name", Place.FIELD),
        ("customer.items", Place.FIELD),
        ("customer.id=", Place.FIELD),
        ("customer.id>42", Place.FIELD),
        ("customer.id>x", Place.FIELD),
        ("paid>0", Place.FIELD),
        ("paid=true && customer.id=4", Place.FIELD),
        ("missing!=1", Place.FIELD),
        ("customer.name~^d", Place.FIELD),
        ("items~^pen", Place.FIELD),
        ("^ORDER", Place.REGEX),
    ],
)
def test_search_leaves_out_what_does_not_match(text: str, place: Place) -> None:
    assert not finds(text, place)


@pytest.mark.parametrize("value", [None, b"", b"customer.id=42", b'{"customer"', b"[" * 100_000 + b"customer"])
def test_values_that_are_not_json_have_no_fields(value: bytes | None) -> None:
    assert not finds("customer", Place.FIELD, value=value)


@pytest.mark.parametrize("place", [Place.ANYWHERE, Place.VALUE, Place.REGEX])
@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("Zoë", json.dumps({"name": "Zoë"})),
        ('"name": "Zoë"', json.dumps({"name": "Zoë"})),
        ("Zoë", r'{"name": "Zo\u00EB"}'),
        ("ok 😀", json.dumps("ok 😀")),
        ("😀", r'"\uD83D\uDE00"'),
        ("ë" + "😀" * 100, json.dumps("ë" + "😀" * 100)),
        ("https://shop/7", r'{"link": "https:\/\/shop\/7"}'),
        ("<b>&", r'{"html": "\u003cb\u003e\u0026"}'),
        ('say "hi"', json.dumps(['say "hi"'])),
        ("a\tb\r\n\b\f", json.dumps("a\tb\r\n\b\f")),
        ("Zoë", json.dumps({"body": json.dumps({"name": "Zoë"})})),
        ("Zoë", "INFO sent " + json.dumps("\ud83d Zoë") + " \\"),
    ],
)
def test_text_is_found_behind_the_escapes_of_json(text: str, value: str, place: Place) -> None:
    assert finds(text, place, value=value.encode())


def test_escapes_are_also_read_in_keys_and_headers() -> None:
    escaped = json.dumps("Zoë").encode()
    records = [Record(0, 0, escaped, None, []), Record(1, 0, None, None, [("who", escaped)])]

    assert Condition("Zoë", Place.KEY).selector({}, Tally())(records) == records[:1]
    assert Condition("Zoë", Place.HEADERS).selector({}, Tally())(records) == records[1:]


def test_escaped_backslash_begins_no_escape() -> None:
    value = json.dumps(r"C:\new\u00eb").encode()

    assert finds(r"C:\new", Place.VALUE, value=value)
    assert finds(r"C:\\new", Place.VALUE, value=value)
    assert not finds("ë", Place.VALUE, value=value)


@pytest.mark.parametrize(
    "text", ["größe=7", "name=Zoë", r'name="Zo\u00eb"', "name~ë$", r'note=" say \"hi\""', 'note!=" say"']
)
def test_fields_are_found_in_what_python_writes(text: str) -> None:
    value = json.dumps({"größe": 7, "name": "Zoë", "note": ' say "hi"', "ratio": float("nan"), "cut": "\ud83d"})

    assert finds(text, Place.FIELD, value=value.encode())


def test_fields_are_found_in_values_that_a_schema_decodes() -> None:
    text = '{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "int"}]}'
    schemas = {SchemaUse("value", 7): Decoder(ValueSchema(7, None, "AVRO", text, {}))}
    values = [b"\0\0\0\0\7" + bytes([2 * number]) for number in range(9)]
    unknown, malformed = b"\0\0\0\0\1\3", b"\0\0\0\0\7"
    records = [Record(0, 0, None, value, []) for value in [*values, unknown, malformed, None]]

    found = Condition("id=3", Place.FIELD).selector(schemas, Tally())(records)

    assert [record.value for record in found] == [values[3]]


@pytest.mark.parametrize("value", ['"12.50"', "12.5", "1.25e1"])
@pytest.mark.parametrize(
    ("text", "is_found"),
    [("n>9", True), ("n=12.5", True), ("n=12.500", True), ("n<9", False), ("n!=12.5", False), ("n>=12.51", False)],
)
def test_decimals_are_compared_as_numbers(value, text, is_found):
    assert finds(text, Place.FIELD, value=f'{{"n": {value}}}'.encode()) == is_found


@pytest.mark.parametrize(
    ("value", "true", "false"),
    [
        ('"-0.50"', "n<-0.25", "n<-1"),
        ('"1E-8"', "n<0.0000001", "n>1"),
        ("0.1", "n>=0.1", "n>0.1"),
        ("9007199254740993", "n>9007199254740992", "n=9007199254740992"),
        ("1.000000000000000001", "n>1", "n=1"),
        ('"01234"', "n=1234", 'n="1234"'),
        ('"1.10"', 'n="1.10"', 'n="1.1"'),
        ('"2026-02-01"', 'n>"2026"', "n>2026"),
    ],
)
def test_numbers_are_exact_and_quotes_make_a_text(value, true, false):
    assert [finds(text, Place.FIELD, value=f'{{"n": {value}}}'.encode()) for text in (true, false)] == [True, False]


@pytest.mark.parametrize(
    "text",
    [
        *[f"a=1{joint}b=2" for joint in (" & ", "|", "&", ", ", ",", "; ", " ")],
        *["a='x'", "a=“x”", 'a="x', 'a="x" or "y"', "a=x OR y", "a=x || y", "a~'x'", "(a=1", "(a=1))", "()"],
        *["a=x or y", "a=1 and b", "a>x and b", "at>20260131T120000Z"],
        *["at>2026-02-30", "at>31.01.2026", "at>-5m", "not (a=1)", "@headers=1", "a..b", "(" * 999, "a." * 999 + "a"],
        *["a===1", "a<>1", "a=>1", "a>", "1<a<5", "a>9,5", "a=1 &&", "a[x]=1", "!a", "a in (1, 2)", "a is null"],
    ],
)
def test_condition_that_cannot_be_parsed_is_refused(text):
    with pytest.raises(KafkaError, match="not understood at: "):
        Condition(text, Place.FIELD).check()


@pytest.mark.parametrize("text", ["a=1 & b=2", "a='x'", "(a=1 || b=2"])
def test_wrong_condition_without_a_place_is_searched_as_text_and_says_so(text):
    assert "only searched as a text" in Condition(text).check()[0]
    assert finds(text, Place.ANYWHERE, value=f"log: {text}".encode())


@pytest.mark.parametrize(
    ("name", "wanted", "value"),
    [
        ("title", "War and Peace", "War and Peace"),
        ("first name", "O'Neil", "O'Neil"),
        ("url", "https://shop/?a=1&b=2", "https://shop/?a=1&b=2"),
        ("token", "YQ==", "YQ=="),
        ("code", '"a && b || c=1"', "a && b || c=1"),
        ("size", '5"', '5"'),
        ("empty", "", ""),
        ("price (EUR)", ":)", ":)"),
        ("state", "OR", "OR"),
        ("title", '"Trick or Treat"', "Trick or Treat"),
        ("file", "2026-01-31-a", "2026-01-31-a"),
        ("list", "[1.5, 2]", [1.5, 2]),
        ("none", "null", None),
    ],
)
def test_unusual_value_is_no_mistake(name, wanted, value):
    text = f"{name}={wanted} && id=1"

    assert Condition(text, Place.FIELD).check() == []
    assert finds(text, Place.FIELD, value=json.dumps({name: value, "id": 1}).encode())


@pytest.mark.parametrize(
    ("shown", "value", "other"),
    [
        ('"a": 1, "b"', b'{"a":1,"b":2}', b'{"a":2,"b":1}'),
        ("ff 00", b"\x01\xff\x00", b"\x00\xff"),
        ("41", b"\0A", b"A"),
    ],
)
def test_text_is_found_as_the_list_shows_it(shown, value, other):
    assert [finds(shown, Place.VALUE, value=each) for each in (value, other)] == [True, False]


@pytest.mark.parametrize(("text", "reason"), [("(", "invalid regular expression"), ("a{9999}", "the limit is")])
@pytest.mark.parametrize("place", [Place.REGEX, Place.FIELD])
def test_wrong_expression_is_refused_with_the_reason(text: str, reason: str, place: Place) -> None:
    with pytest.raises(KafkaError, match=reason):
        finds(f"name~{text}" if place is Place.FIELD else text, place)


@pytest.mark.exhaustive
def test_expression_that_needs_hours_ends_soon_while_other_threads_run() -> None:
    slow = Condition("^(a|a)*$", Place.REGEX)
    select = slow.selector({}, Tally())
    records = [Record(0, 0, None, b"a" * 99 + b"!", [])]
    result: list[str] = []

    def search() -> None:
        with pytest.raises(KafkaError, match="takes too long") as refused:
            select(records)
        result.append(refused.value.message)

    searching = threading.Thread(target=search)
    searching.start()
    turns = 0
    while searching.is_alive():
        time.sleep(0)
        turns += 1
    assert result
    # With the interpreter's lock held for the whole search, there would be hardly any.
    assert turns > 100


@pytest.mark.parametrize("text", ["customer.id=42", "items[].name=pen", "paid && customer.id > 41", "customer.name~^A"])
def test_comparison_of_fields_needs_no_choice_of_a_place(text: str) -> None:
    assert finds(text, Place.ANYWHERE)
    assert not finds(text, Place.ANYWHERE, value=b'{"customer": {"id": 7, "name": "Bob"}}')


@pytest.mark.parametrize("text", ["user=ada", "home~(", "a<b && c"])
def test_text_that_looks_like_a_comparison_is_still_found_as_text(text: str) -> None:
    assert finds(text, Place.ANYWHERE, value=f"log: {text}.".encode())
