"""A schema in another layout is found among many others, however frequent its words are."""

from __future__ import annotations

import json

import pytest
from support.schemas.memory_registry import Registry

from millstream.broker.extensions.schemas.word_index import INDEXED_TEXT_MAX, SCHEMAS_PER_WORD_MAX, WordIndex


def record(name, **more):
    return {"type": "record", "name": name, "fields": [], **more}


def with_imported(texts_by_id):
    registry = Registry()
    registry("PUT", "/mode", {"mode": "IMPORT"})
    for number, text in texts_by_id.items():
        registry("POST", f"/subjects/s{number}/versions", {"schema": text, "id": number})
    registry("DELETE", "/mode")
    return registry


def id_in_new_subject(registry, schema):
    return registry("POST", "/subjects/new/versions", {"schema": json.dumps(schema)})["id"]


@pytest.mark.parametrize(
    "text",
    [
        json.dumps(record("shop.eu.Order", doc='a "b'), indent=1),
        json.dumps(record("Order", namespace="shop.eu", doc='a "b')).replace('\\"', "\\u0022"),
        json.dumps(record("Order", namespace="shop.eu", doc='a "b')) + " " * INDEXED_TEXT_MAX,
    ],
    ids=["full name", "escaped quote", "long text"],
)
def test_other_layout_is_found(text):
    registry = with_imported({7: text, 8: json.dumps(record("Order", namespace="shop.us", doc='a "b'))})

    assert id_in_new_subject(registry, record("Order", namespace="shop.eu", doc='a "b')) == 7


def test_schema_without_a_rare_word_is_found():
    count = SCHEMAS_PER_WORD_MAX + 2
    registry = with_imported({n: json.dumps(record("Order", doc=f"number {n}")) for n in range(1, count + 1)})

    assert id_in_new_subject(registry, record("Order", doc=f"number {count}")) == count


def test_of_two_layouts_the_one_in_the_later_subject_is_taken():
    registry = with_imported({n: json.dumps(record("Order"), indent=n) for n in (3, 9, 5)})

    assert id_in_new_subject(registry, record("Order")) == 5


def test_schema_is_found_while_any_subject_has_it():
    text = json.dumps(record("Order"), indent=1)
    registry = with_imported({7: text})
    registry("POST", "/subjects/second/versions", {"schema": text})
    registry("DELETE", "/subjects/s7")
    registry("DELETE", "/subjects/s7?permanent=true")

    assert id_in_new_subject(registry, record("Order")) == 7


def test_removal_changes_the_index_but_not_its_copy():
    index, texts = WordIndex(), {(".", 1): "a b", (".", 2): "a c", (".", 3): "a" + " " * INDEXED_TEXT_MAX}
    for key, text in texts.items():
        index.add(key, text)
    copy = index.copy()

    for key in ((".", 1), (".", 3)):
        index.remove(key, texts[key])

    assert (index.find(["a"]), index.find(["a", "b"])) == ({(".", 2)}, set())
    assert copy.find(["a", "b"]) == {(".", 1), (".", 3)}
