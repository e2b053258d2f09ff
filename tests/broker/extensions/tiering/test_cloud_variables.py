"""Settings outrank environment variables, and what was uploaded through a variable stays readable."""

import asyncio
import os

import pytest
from support.network.canned_http import answer, serving
from support.processes.health import warning_kinds, warnings_of
from support.thread_node import ThreadNode
from support.tiering.memory_store import MemoryStore
from support.tiering.providers import provider, provider_settings

from millstream.broker.extensions.tiering.cloud_store import open_object_store
from millstream.broker.extensions.tiering.cloud_variables import Conflict, find_conflicts
from millstream.broker.extensions.tiering.fallback_store import FallbackStore
from millstream.broker.extensions.tiering.object_store import (
    ObjectsRefused,
    ObjectStoreError,
    get_object,
    one_part,
)

HEADERS = "Connection: close\r\nETag: a\r\nLast-Modified: Wed, 01 Jan 2020 00:00:00 GMT"
STORED = answer(b"", header=HEADERS)
FOUND = answer(b"x", "206 Partial Content", f"{HEADERS}\r\nContent-Range: bytes 0-0/1")
MISSING = answer(b"<Error><Code>NoSuchKey</Code></Error>", "404 Not Found", HEADERS)
REFUSED = answer(b"", "403 Forbidden", HEADERS)
ENDPOINT = "AWS_ENDPOINT_URL_S3"


def put(store):
    asyncio.run(store.put("t/new", one_part(b"x")))


def read(store):
    return asyncio.run(store.get_range("t/old", 0, 1))


@pytest.mark.parametrize(
    ("name", "variable", "value"),
    [
        ("s3", "AWS_SESSION_TOKEN", "foreign"),
        ("s3", "AWS_TOKEN", "foreign"),
        ("s3", "AWS_SKIP_SIGNATURE", "true"),
        ("s3", ENDPOINT, ""),
        ("azure", "AZURE_STORAGE_TOKEN", "foreign"),
        ("gcs", "GOOGLE_BEARER_TOKEN", "foreign"),
        ("gcs", "SERVICE_ACCOUNT", "foreign"),
    ],
)
def test_upload_has_only_the_credentials_of_the_settings(name, variable, value, monkeypatch):
    with serving(STORED, STORED) as server:
        put(open_object_store(*provider(name, server.url)))
        monkeypatch.setenv(variable, value)
        put(open_object_store(*provider(name, server.url)))

    usual, sent = (each.headers for each in server.requests)
    assert sorted(sent) == sorted(usual) and "foreign" not in str(sent)
    assert os.environ[variable] == value


@pytest.mark.parametrize(
    ("url", "options", "variables", "conflicts"),
    [
        ("s3://b", {"aws_endpoint_url": "http://a"}, {ENDPOINT: "http://b"}, True),
        ("s3://b", {"endpoint": "http://a"}, {ENDPOINT: "http://a/"}, False),
        ("https://a.r2.cloudflarestorage.com/b", {}, {ENDPOINT: "http://b"}, True),
        ("s3://b", {"region": "r"}, {ENDPOINT: "http://b", "AWS_SESSION_TOKEN": "t"}, False),
        ("s3://b", {"access_key_id": "a"}, {"AWS_SECRET_ACCESS_KEY": "s", "AWS_SKIP_SIGNATURE": "false"}, False),
        ("s3://b", {"access_key_id": "a"}, {"AWS_ACCESS_KEY_ID": "a", "AWS_SESSION_TOKEN": "t"}, False),
        ("s3://b", {"access_key_id": "ASIA1"}, {"AWS_SESSION_TOKEN": "t"}, False),
        ("s3://b", {"access_key_id": "ASIA1"}, {"AWS_ACCESS_KEY_ID": "ASIA2", "AWS_SESSION_TOKEN": "t"}, True),
        ("s3://b", {"web_identity_token_file": "f"}, {"AWS_ACCESS_KEY_ID": "a"}, True),
        ("az://b", {"endpoint": "http://a"}, {"AZURE_STORAGE_USE_EMULATOR": "true"}, True),
        ("az://b", {"endpoint": "http://a"}, {ENDPOINT: "http://b"}, False),
        ("az://b", {"azure_storage_sas_key": "s"}, {"AZURE_STORAGE_ACCOUNT_KEY": "k"}, True),
        ("az://b", {"use_azure_cli": "false"}, {"AZURE_STORAGE_ACCOUNT_KEY": "k"}, False),
        ("gs://b", {"application_credentials": "f"}, {"GOOGLE_SERVICE_ACCOUNT": "g"}, True),
    ],
)
def test_variable_conflicts_only_if_it_would_overrule_a_setting(url, options, variables, conflicts, monkeypatch):
    monkeypatch.setattr(os, "environ", variables)
    assert bool(find_conflicts(url, options)) == conflicts


def test_variable_alone_may_name_a_server_with_plain_http(monkeypatch):
    with serving(STORED) as server:
        url, options = provider("s3", server.url)
        monkeypatch.setenv(ENDPOINT, options.pop("endpoint"))
        put(open_object_store(url, options | {"proxy_url": server.url}))
    assert len(server.requests) == 1


def test_uploads_go_to_the_setting_and_old_objects_come_from_the_variable(monkeypatch):
    with serving(STORED, MISSING) as chosen, serving(FOUND) as other:
        monkeypatch.setenv(ENDPOINT, other.url)
        store = open_object_store(*provider("s3", chosen.url))
        put(store)
        assert read(store) == b"x"
    assert [each.command for each in other.requests] == ["GET"]


def test_refusal_of_the_other_server_holds_up_deletions_only_after_it_has_shown_objects(monkeypatch):
    with serving(STORED, MISSING, STORED) as chosen, serving(REFUSED, FOUND, REFUSED) as other:
        monkeypatch.setenv(ENDPOINT, other.url)
        store = open_object_store(*provider("s3", chosen.url))
        asyncio.run(store.delete(["t/new"]))
        read(store)
        with pytest.raises(ObjectsRefused, match=ENDPOINT):
            asyncio.run(store.delete(["t/old"]))


def test_object_is_not_missing_when_the_other_server_refuses_to_read_it(monkeypatch):
    with serving(MISSING) as chosen, serving(REFUSED) as other:
        monkeypatch.setenv(ENDPOINT, other.url)
        with pytest.raises(ObjectsRefused, match=ENDPOINT):
            read(open_object_store(*provider("s3", chosen.url)))


def test_upload_does_not_go_to_the_other_server_when_that_of_the_setting_refuses_it(monkeypatch):
    with serving(REFUSED) as chosen, serving(STORED) as other:
        monkeypatch.setenv(ENDPOINT, other.url)
        with pytest.raises(ObjectsRefused):
            put(open_object_store(*provider("s3", chosen.url)))
    assert not other.requests


def two_servers():
    servers = {"t/new": MemoryStore(), "t/old": MemoryStore()}
    for key, server in servers.items():
        server.objects[key] = b"x"
    return FallbackStore(*servers.values(), [Conflict(ENDPOINT, "rsm.config.endpoint", True)]), servers


def test_objects_of_both_servers_are_listed_and_deleted():
    store, servers = two_servers()
    assert asyncio.run(store.list("t")) == list(servers)
    asyncio.run(store.delete(list(servers)))
    assert [asyncio.run(store.head(key)) for key in servers] == [None, None]


@pytest.mark.parametrize(("down", "up"), [("t/new", "t/old"), ("t/old", "t/new")])
def test_object_counts_neither_as_missing_nor_as_deleted_while_its_server_is_down(down, up):
    store, servers = two_servers()
    servers[down].error = "down"

    assert asyncio.run(get_object(store, up)) == b"x"
    for call in (store.head(down), store.list("t"), store.delete([down])):
        with pytest.raises(ObjectStoreError, match="down"):
            asyncio.run(call)


@pytest.mark.parametrize("variable", [ENDPOINT, "AWS_SESSION_TOKEN"])
def test_health_names_the_conflict_until_the_variable_is_removed(variable, tmp_path, monkeypatch):
    with serving() as chosen, serving() as other:
        monkeypatch.setenv(variable, other.url)
        with ThreadNode(tmp_path, provider_settings("s3", chosen.url)) as node:
            problems = {each.kind: each.problem for each in warnings_of(node.bootstrap)}
        assert f"{variable} of node 1 conflicts with rsm.config." in problems["store_variable_conflicts"]

        monkeypatch.delenv(variable)
        with node:
            assert "store_variable_conflicts" not in warning_kinds(node.bootstrap)
