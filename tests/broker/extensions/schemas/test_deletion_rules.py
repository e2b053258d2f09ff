"""Records cannot be read without their schema, so each way to remove or replace one has its conditions."""

import json

import pytest
from support.schemas.memory_registry import Registry

CUSTOMER = {"type": "record", "name": "Customer", "fields": []}
ORDER = {"type": "record", "name": "Order", "fields": [{"name": "customer", "type": "Customer"}]}
NOT_PERMITTED, IS_REFERENCED = (422, 42205), (422, 42206)


@pytest.fixture
def registry():
    filled = Registry()
    filled.register("customer", CUSTOMER)
    filled.register("order", ORDER, references=[{"name": "Customer", "subject": "customer", "version": 1}])
    return filled


def test_read_only_subject_keeps_its_schemas_and_settings(registry):
    registry("PUT", "/config/order", {"compatibility": "FULL"})
    registry("PUT", "/mode/order", {"mode": "READONLY"})

    for path in ("/subjects/order", "/subjects/order/versions/1", "/config/order"):
        assert registry.refusal("DELETE", path) == NOT_PERMITTED
    assert registry.refusal("PUT", "/config/order", {"compatibility": "NONE"}) == NOT_PERMITTED


def test_schema_stays_while_a_softly_deleted_one_refers_to_it(registry):
    for subject in ("order", "customer"):
        registry("DELETE", f"/subjects/{subject}")

    for path in ("/subjects/customer", "/subjects/customer/versions/1"):
        assert registry.refusal("DELETE", f"{path}?permanent=true") == IS_REFERENCED
    assert registry.refusal("PUT", "/mode/customer", {"mode": "IMPORT"}) == IS_REFERENCED


def test_import_removes_only_the_deleted_schemas_of_its_subject(registry):
    assert registry.refusal("PUT", "/mode/order", {"mode": "IMPORT"}) == NOT_PERMITTED
    registry("DELETE", "/subjects/order")

    registry("PUT", "/mode/order", {"mode": "IMPORT"})

    assert registry("GET", "/subjects?deleted=true") == ["customer"]


def test_subject_keeps_its_level_while_it_has_a_version(registry):
    registry("PUT", "/config/order", {"compatibility": "NONE"})
    registry.register("order", "int")

    for query in ("", "?permanent=true"):
        registry("DELETE", f"/subjects/order/versions/1{query}")

    assert registry("GET", "/config/order")["compatibilityLevel"] == "NONE"


def test_context_with_schemas_is_not_deleted(registry):
    registry.register(":.staging:order", "int")

    assert registry.refusal("DELETE", "/contexts/.staging")[0] == 422


def test_registration_does_not_replace_a_version(registry):
    changed = {"schema": json.dumps(CUSTOMER | {"doc": "changed"}), "version": 1}

    assert registry.refusal("POST", "/subjects/customer/versions", changed) == (422, 42201)


def test_ids_come_either_from_the_registry_or_from_an_import(registry):
    assert registry.refusal("POST", "/subjects/new/versions", {"schema": '"int"', "id": 7}) == NOT_PERMITTED
    registry("PUT", "/mode/new", {"mode": "IMPORT"})
    assert registry.refusal("POST", "/subjects/new/versions", {"schema": '"int"'}) == NOT_PERMITTED
