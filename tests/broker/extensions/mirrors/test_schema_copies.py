"""Schemas are copied between two registries without a broker, with the rules of a real one."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest
from support.schemas.memory_registry import read_table

from millstream.broker.client.errors import ClientError
from millstream.broker.client.registry import read_answer
from millstream.broker.coordination import NO_TRANSACTION
from millstream.broker.extensions.mirrors.sync.schema_copies import (
    PAGE_SCHEMAS,
    copy_configs,
    copy_schemas,
    end_import,
    missing_schemas,
    topic_subjects,
    why_not_copyable,
)
from millstream.broker.extensions.schemas.records import new_schema, schema_record, settings_record
from millstream.broker.extensions.schemas.registry import error_response
from millstream.broker.extensions.schemas.routes import RegistryRequest, answer
from millstream.broker.extensions.schemas.state import RegistryState
from millstream.broker.operations.mirror_settings import parse_settings
from millstream.broker.schemas.errors import RegistryError

REFERENCE = {"name": "Customer", "subject": "customer", "version": 1}
ORDER = '{"type": "record", "name": "Order", "fields": [{"name": "customer", "type": "Customer"}]}'


class Registry:
    """`can_list`: whether it has the address /schemas, which that of Redpanda lacks."""

    def __init__(self, *, can_list: bool = True) -> None:
        self._state = RegistryState()
        self._can_list = can_list

    def ask(self, method: str, path: str, body: Any = None) -> Any:
        if path.startswith("/schemas?") and not self._can_list:
            return read_answer(404, b'{"code": 404}', "here")
        path, _, query = path.partition("?")
        try:
            outcome = answer(self._state, RegistryRequest(method, path, query, json.dumps(body).encode()))
        except RegistryError as error:
            response = error_response(error)
            return read_answer(response.status, response.content, "here")
        for record in outcome.records:
            self._state.replay(record, 0, NO_TRANSACTION)
        return outcome.response

    def register(self, subject: str, schema: str, **rest: Any) -> int:
        schema_id: int = self.ask("POST", f"/subjects/{subject}/versions", {"schema": schema, **rest})["id"]
        return schema_id

    @property
    def schemas(self) -> set[tuple[str, int, int, bool]]:
        return {(each.subject, each.version, each.id, each.deleted) for each in self._state.all_schemas()}


def copied(source: Registry, target: Registry, *, may_begin: bool = True) -> list[tuple[str, str, str]]:
    """Returns what was skipped."""
    skipped: list[tuple[str, str, str]] = []
    copy_schemas(source, target, lambda *what: skipped.append(what), may_begin=lambda: may_begin)
    return skipped


def filled(source: Registry) -> Registry:
    """The schemas refer to each other, and their ids have gaps."""
    source.register("gone", '"int"')
    source.ask("DELETE", "/subjects/gone")
    source.ask("DELETE", "/subjects/gone?permanent=true")
    source.register("customer", '{"type": "record", "name": "Customer", "fields": []}')
    source.register("orders-value", ORDER, references=[REFERENCE])
    source.register("old-value", '"long"')
    source.ask("DELETE", "/subjects/old-value")
    source.register(":.sales:orders-value", '"string"')
    return source


def test_copy_has_all_ids_versions_and_deletions() -> None:
    source, target = filled(Registry()), Registry()
    assert copied(source, target) == []
    assert target.schemas == source.schemas
    assert len(source.schemas) == 4
    assert copied(source, target) == []


def test_subjects_of_topics_also_have_the_names_of_the_copies() -> None:
    settings = parse_settings({"bootstrap.servers": "h", "topics.include": "orders", "mirror.topic.prefix": "east."})
    source, target = filled(Registry()), Registry()
    source.register("others-value", '"int"')
    skipped: list[tuple[str, str, str]] = []
    for _ in range(2):
        also_as = topic_subjects(settings, {"orders"})
        copy_schemas(source, target, lambda *what: skipped.append(what), may_begin=lambda: True, also_as=also_as)
    assert not skipped
    renamed = {("east.orders-value", *rest) for subject, *rest in source.schemas if subject == "orders-value"}
    assert target.schemas == source.schemas | renamed


@pytest.mark.exhaustive
def test_copies_in_both_directions_do_not_get_more_and_more_names() -> None:
    east, west = Registry(), Registry()
    east.register("orders-value", '"int"')
    for _ in range(3):
        for source, target, prefix in ((east, west, "east."), (west, east, "west.")):
            settings = parse_settings({"bootstrap.servers": "h", "mirror.topic.prefix": prefix})
            also_as = topic_subjects(settings, {"orders"})
            copy_schemas(source, target, lambda *_: None, may_begin=lambda: True, also_as=also_as)
    assert {subject for subject, *_ in west.schemas} == {"orders-value", "east.orders-value", "west.orders-value"}


@pytest.mark.exhaustive
def test_schemas_are_found_by_subject_when_the_registry_cannot_list_them() -> None:
    source, target = filled(Registry(can_list=False)), Registry()
    assert copied(source, target) == []
    assert target.schemas == source.schemas


class Apicurio(Registry):
    """Lists the subjects that were created first. Only version 3 `has_pages`."""

    def __init__(self, *, has_pages: bool) -> None:
        super().__init__(can_list=False)
        self._has_pages = has_pages

    def ask(self, method: str, path: str, body: Any = None) -> Any:
        if path.startswith("/subjects?") and not (self._has_pages and "limit=" in path):
            return list(self._state.subjects)[:PAGE_SCHEMAS]
        return super().ask(method, path, body)


@pytest.mark.parametrize("has_pages", [False, True])
@pytest.mark.parametrize("unlisted", [0, 30])
def test_subjects_are_copied_that_the_list_of_the_source_lacks(unlisted: int, has_pages: bool) -> None:
    source, target = Apicurio(has_pages=has_pages), Registry()
    source.ask("PUT", "/config", {"compatibility": "NONE"})
    count = PAGE_SCHEMAS + unlisted
    for size in range(count):
        # The id of the second version of a listed subject is between those of the unlisted ones.
        source.register("s0" if size == PAGE_SCHEMAS + 9 else f"s{size}", fixed(size))

    assert len(missing_schemas(source, target)) == count
    assert copied(source, target) == []
    assert target.schemas == source.schemas


def fixed(size: int) -> str:
    return json.dumps({"type": "fixed", "name": "F", "size": size + 1})


class Interrupted(Registry):
    """Only the first list is complete: `rest` answers the others."""

    def __init__(self, rest: Callable[[list[Any]], Any]) -> None:
        super().__init__()
        self._rest = rest

    def ask(self, method: str, path: str, body: Any = None) -> Any:
        found = super().ask(method, path, body)
        return self._rest(found) if path.startswith("/schemas?") and "deleted=true" not in path else found


def test_schemas_are_not_deleted_because_a_list_lacks_them() -> None:
    source, target = filled(Interrupted(lambda found: found[1:])), Registry()
    assert copied(source, target) == []
    assert target.schemas == source.schemas


@pytest.mark.exhaustive
def test_nothing_is_copied_while_a_proxy_answers_for_the_registry() -> None:
    source, target = filled(Interrupted(lambda found: read_answer(404, b"404 page not found", "here"))), Registry()
    with pytest.raises(ClientError, match="status 404"):
        copied(source, target)
    assert not target.schemas


@pytest.mark.exhaustive
def test_schema_that_was_deleted_here_by_mistake_is_visible_again() -> None:
    source, target = filled(Registry()), Registry()
    copied(source, target)
    target.ask("DELETE", "/subjects/orders-value")
    assert copied(source, target) == []
    assert target.schemas == source.schemas


@pytest.mark.exhaustive
def test_schemas_that_replace_deleted_ones_are_copied_with_their_ids() -> None:
    source, target = filled(Registry()), Registry()
    copied(source, target)
    for subject in ("orders-value", "customer"):
        source.ask("DELETE", f"/subjects/{subject}")
        source.ask("DELETE", f"/subjects/{subject}?permanent=true")
    fields = '[{"name": "name", "type": "string"}]'
    customer = source.register("customer", f'{{"type": "record", "name": "Customer", "fields": {fields}}}')
    order = source.register("orders-value", ORDER.replace('"name": "customer"', '"name": "by"'), references=[REFERENCE])
    for _ in range(2):
        assert copied(source, target) == []
        assert {("customer", 2, customer, False), ("orders-value", 2, order, False)} <= target.schemas
        assert len(target.schemas) == 6
    [reference] = target.ask("GET", f"/schemas/ids/{order}")["references"]
    assert reference["version"] == 2


@pytest.mark.exhaustive
@pytest.mark.slow
def test_more_schemas_than_fit_into_one_answer_are_copied() -> None:
    source, target = Registry(), Registry()
    for number in range(1100):
        source.register(f"subject-{number}", f'{{"type": "fixed", "name": "F{number}", "size": {number + 1}}}')
    assert copied(source, target) == []
    assert target.schemas == source.schemas


def test_later_changes_of_the_source_arrive() -> None:
    source, target = filled(Registry()), Registry()
    copied(source, target)
    source.ask("PUT", "/config/orders-value", {"compatibility": "NONE"})
    source.register("orders-value", '"string"')
    source.ask("DELETE", "/subjects/orders-value/versions/1")
    assert copied(source, target) == []
    assert target.schemas == source.schemas
    copy_configs(source, target, lambda *_: None)
    assert target.ask("GET", "/config/orders-value") == {"compatibilityLevel": "NONE"}


def test_registry_with_schemas_of_its_own_is_not_changed() -> None:
    source, target = filled(Registry()), Registry()
    target.register("local", '"bytes"')
    [(kind, _, why)] = copied(source, target)
    assert (kind, "version 1 of local" in why) == ("schemas", True)
    assert len(target.schemas) == 1
    assert target.register("other", '"int"') == 2
    source.ask("PUT", "/config/customer", {"compatibility": "NONE"})
    copy_configs(source, target, lambda *_: None)
    assert target.ask("GET", "/config/customer") is None


def test_same_subject_and_id_with_another_schema_is_not_taken_for_a_copy() -> None:
    source, target = Registry(), Registry()
    source.register("orders-value", '"int"')
    target.register("orders-value", '"string"')

    assert "version 1 of orders-value" in why_not_copyable(source, target)
    assert [kind for kind, _, _ in copied(source, target)] == ["schemas"]


def test_own_schemas_are_in_the_way_only_of_schemas_that_the_target_lacks() -> None:
    source, target = filled(Registry()), Registry()
    assert not why_not_copyable(source, target)
    copied(source, target)
    end_import(target)
    source.register("late", '"float"')
    assert not why_not_copyable(source, target)
    assert not why_not_copyable(target, source)

    target.register("local", '"bytes"')

    assert "version 1 of local" in why_not_copyable(source, target)


@pytest.mark.exhaustive
def test_schemas_of_another_context_are_not_in_the_way() -> None:
    source, target = filled(Registry()), Registry()
    target.register(":.local:orders", '"bytes"')
    assert copied(source, target) == []
    assert target.schemas == source.schemas | {(":.local:orders", 1, 1, False)}


def test_copy_assigns_ids_only_when_nothing_is_copied_any_more() -> None:
    source, target = filled(Registry()), Registry()
    copied(source, target)
    assert target.register("orders-value", ORDER, references=[REFERENCE]) == 3
    assert target.ask("GET", "/mode") == {"mode": "IMPORT"}
    end_import(target)
    assert target.register("new", '"bytes"') == 5
    source.register("late", '"float"')
    [(_, name, why)] = copied(source, target, may_begin=False)
    assert (name, "accepts new schemas itself" in why) == ("1 versions", True)


def test_awkward_schemas_keep_their_texts_ids_and_guids() -> None:
    source, target = Registry(), Registry()
    source.ask("PUT", "/mode", {"mode": "IMPORT"})
    source.ask("PUT", "/config", {"normalize": True, "validateFields": True, "validateNewSchemas": False})
    rows = [row for row in read_table("confluent_answers")["schemas"] if isinstance(row["confluent"][0], str)]
    for number, row in enumerate(rows, 1):
        source.register(f"s{number}", row["confluent"][0], schemaType=row["name"].split()[0], id=number)
    source.register("empty-metadata", '"int"', id=1000, metadata={})
    source.register("foreign-guid", '"long"', id=1001, guid="00000000-0000-0000-0000-000000000001")

    assert copied(source, target) == []
    for path in ("/schemas", "/config"):
        assert target.ask("GET", path) == source.ask("GET", path)


def test_level_is_copied_although_another_setting_is_refused() -> None:
    source, target = Registry(), Registry()
    config = settings_record("CONFIG", "", {"compatibilityLevel": "FULL", "validateRules": True})
    source._state.replay(config, 0, NO_TRANSACTION)

    [(_, _, why)] = copied(source, target)

    assert "validateRules" in why
    assert target.ask("GET", "/config") == {"compatibilityLevel": "FULL"}


def test_schema_that_is_nested_too_deeply_to_be_read_is_verified_by_its_text() -> None:
    registry = Registry()
    deep = new_schema(subject="a", version=1, id=1, type="AVRO", text="[" * 100_000 + "]" * 100_000)
    registry._state.replay(schema_record(deep), 0, NO_TRANSACTION)

    assert missing_schemas(registry, registry) == []
    assert missing_schemas(registry, Registry()) == ["version 1 of a"]
