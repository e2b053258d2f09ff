"""The object store on obstore, in memory, and the one in a folder."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from pathlib import Path

import certifi
import obstore
import pytest
from support.network.canned_http import answer, serving
from support.tiering.providers import PROVIDERS, provider

from millstream.broker.config import ConfigError
from millstream.broker.extensions.tiering.cloud_options import (
    CLIENT_OPTIONS,
    READ_RETRIES,
    UPLOAD_PART_BYTES,
    open_stores,
)
from millstream.broker.extensions.tiering.cloud_store import CloudStore, open_object_store
from millstream.broker.extensions.tiering.object_store import (
    BucketMissing,
    ObjectMissing,
    ObjectsRefused,
    ObjectStore,
    ObjectStoreError,
    get_object,
    segment_of_key,
)


async def parts_of(*parts: bytes) -> AsyncIterator[bytes]:
    for part in parts:
        yield part


@pytest.mark.parametrize("kind", ["memory", "folder"])
def test_objects_are_written_listed_read_and_deleted(kind: str, tmp_path: Path) -> None:
    async def use(store: ObjectStore) -> None:
        large = bytes(UPLOAD_PART_BYTES)
        await store.put("t/0/large.log", parts_of(b"begins", large, b"ends"))
        await store.put("t/1/empty.log", parts_of())
        assert sorted(await store.list("t")) == ["t/0/large.log", "t/1/empty.log"]
        assert (await store.list("t/0"), await store.list("other")) == (["t/0/large.log"], [])
        size = len(large) + 10
        assert (await store.head("t/0/large.log"), await store.head("t/0/missing")) == (size, None)
        assert await store.get_range("t/0/large.log", size - 5, size) == b"\0ends"
        assert await get_object(store, "t/1/empty.log") == b""
        await store.delete(["t/0/large.log", "t/0/missing"])
        with pytest.raises(ObjectMissing):
            await store.get_range("t/0/large.log", 0, 1)

    asyncio.run(use(open_object_store("memory:///" if kind == "memory" else f"file://{tmp_path}/new", {})))


def test_error_while_an_object_is_written_leaves_no_object() -> None:
    async def fail() -> AsyncIterator[bytes]:
        yield b"begins"
        raise OSError("the disk failed")

    async def use(store: CloudStore) -> None:
        with pytest.raises(ObjectStoreError, match="the disk failed"):
            await store.put("t/0/a.log", fail())
        assert await store.list("t") == []

    asyncio.run(use(CloudStore("memory:///", {})))


S3 = {"region": "r"}


@pytest.mark.parametrize(
    ("url", "options", "reason"),
    [
        ("ftp://a:secret@host/folder", {}, "Unable to recognise URL"),
        ("s3://bucket", {"acces_key": "a"}, r"rsm\.config\.acces_key: .*'acces_key' is not valid"),
        ("s3://bucket", S3 | {"timeout": "30"}, r"rsm\.config\.timeout: .*\"30\" as Duration"),
        ("s3://bucket", S3 | {"http1_only": "maybe"}, r"rsm\.config\.http1_only: .*\"maybe\" as boolean"),
        ("s3://bucket", S3 | {"default_headers": "a: b"}, r"rsm\.config\.default_headers"),
        ("s3://bucket", S3 | {"aws_timeout": "3s"}, r"rsm\.config\.aws_timeout"),
        ("s3://bucket", {"endpoint": "a:secret@minio:9000"}, r"rsm\.config\.endpoint must begin with http"),
        ("http://minio:9000/bucket", {}, r"must name a bucket, such as s3://BUCKET/FOLDER"),
        ("https://minio/bucket?sig=secret", S3, r"must name a bucket, such as s3://BUCKET/FOLDER"),
        ("az://container/folder", {}, "Account must be specified"),
        ("gs://bucket", {"service_account": "/missing.json"}, r"rsm\.config\.service_account: .*/missing.json"),
    ],
)
def test_wrong_settings_are_refused_with_their_name(url: str, options: dict[str, str], reason: str) -> None:
    with pytest.raises(ConfigError, match=reason) as refusal:
        CloudStore(url, options)
    assert "secret" not in str(refusal.value)


def test_every_option_of_the_http_client_is_accepted_for_every_provider() -> None:
    """The library ends the process if it gets one of them as an option of the provider."""
    values = {"timeout": "3s", "interval": "3s", "host": "4", "certificate": certifi.contents()}
    for url, options in [("s3://bucket", S3), ("gs://bucket", {}), ("az://container", {"account_name": "a"})]:
        CloudStore(url, options | {name: values.get(name.rpartition("_")[2], "true") for name in CLIENT_OPTIONS})


def test_upload_that_got_no_answer_in_time_is_repeated() -> None:
    """A server that takes no answer for the first request, and answers the next ones."""

    async def use() -> None:
        connections: list[asyncio.StreamWriter] = []

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            connections.append(writer)
            if len(connections) == 1:
                return
            await reader.readuntil(b"\r\n\r\n")
            await reader.readexactly(len(CONTENT))
            writer.write(b"HTTP/1.1 200 OK\r\netag: a\r\ncontent-length: 0\r\n\r\n")

        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]
        keys = {"access_key_id": "a", "secret_access_key": "a"}
        store = CloudStore("s3://bucket", S3 | keys | {"endpoint": f"http://127.0.0.1:{port}", "timeout": "200ms"})
        await store.put("t/0/a.log", parts_of(CONTENT))
        assert len(connections) == 2
        for writer in connections:
            writer.close()
        server.close()

    asyncio.run(use())


CONTENT = b"records"
MODIFIED = "<LastModified>2020-01-01T00:00:00Z</LastModified>"


CALLS = {
    "put": lambda store: store.put("a", parts_of(b"x")),
    "get": lambda store: store.get_range("a", 0, 1),
    "head": lambda store: store.head("a"),
    "list": lambda store: store.list("a"),
    "delete": lambda store: store.delete(["a"]),
}


def call_s3(call, status, code):
    """Make a call to a server that answers with this error, in the form that S3 documents."""
    document = f'<?xml version="1.0"?>\n<Error><Code>{code}</Code><Token-0>session</Token-0></Error>'
    return call_server(call, status, document)


def call_server(call, status, document):
    with serving(*[answer(document.encode(), status, "Connection: close")] * 2) as server:
        options = S3 | {"endpoint": server.url, "access_key_id": "a", "secret_access_key": "b"}
        return asyncio.run(CALLS[call](CloudStore("s3://records", options)))


@pytest.mark.parametrize("call", CALLS)
def test_missing_bucket_is_not_taken_for_a_missing_object(call):
    with pytest.raises(ObjectStoreError, match=r"the bucket of rsm\.config\.url does not exist") as raised:
        call_s3(call, "404 Not Found", "NoSuchBucket")
    assert raised.type is not ObjectMissing


def test_missing_object_is_no_failure_of_the_store():
    assert call_s3("head", "404 Not Found", "NoSuchKey") is None


@pytest.mark.parametrize(("status", "code"), [("403 Forbidden", "ExpiredToken"), ("404 Not Found", "NoSuchUpload")])
def test_error_has_the_reason_of_the_provider_and_no_other_details(status, code):
    with pytest.raises(ObjectStoreError, match=f"{status}: {code}$"):
        call_s3("put", status, code)


@pytest.mark.parametrize(
    ("status", "document", "expected"),
    [
        ("403 Forbidden", "<Error><Code>AccessDenied</Code></Error>", ObjectsRefused),
        ("405 Method Not Allowed", "<Error><Code>MethodNotAllowed</Code></Error>", ObjectsRefused),
        ("501 Not Implemented", "<Error><Code>NotImplemented</Code></Error>", ObjectsRefused),
        ("200 OK", f"<R><Contents><Key>a//b</Key><Size>0</Size>{MODIFIED}</Contents></R>", ObjectsRefused),
        ("400 Bad Request", "<Error><Code>RequestTimeout</Code></Error>", ObjectStoreError),
        ("400 Bad Request", "<Error><Code>InvalidArgument</Code></Error>", ObjectsRefused),
        ("404 Not Found", "<Error><Code>NoSuchKey</Code></Error>", ObjectsRefused),
        ("404 Not Found", "<Error><Code>NoSuchBucket</Code></Error>", BucketMissing),
        ("429 Too Many Requests", "", ObjectStoreError),
        ("503 Service Unavailable", "<Error><Code>SlowDown</Code></Error>", ObjectStoreError),
    ],
)
def test_refused_listing_differs_from_a_failed_one(status, document, expected, monkeypatch):
    monkeypatch.setitem(READ_RETRIES, "max_retries", 0)
    with pytest.raises(ObjectStoreError) as raised:
        call_server("list", status, document)
    assert raised.type is expected


def test_forbidden_head_request_counts_as_refused():
    with pytest.raises(ObjectsRefused):
        call_server("head", "403 Forbidden", "")


def test_only_objects_of_brokers_count_as_segments(tmp_path):
    folder = f"{'ab' * 16}/0"
    log = f"{folder}/{0:010d}-{0:020d}-{'cd' * 16}.log"
    (tmp_path / folder).mkdir(parents=True)
    for key in (log, f"{log}.tmp", f"{log}.bak", f"{folder}/.DS_Store", f"{folder}_$folder$"):
        (tmp_path / key).touch()

    keys = asyncio.run(open_object_store(tmp_path.as_uri(), {}).list("ab" * 16))
    assert sorted(filter(segment_of_key, keys)) == [log, f"{log}.tmp"]


KEYS = S3 | {"access_key_id": "a", "secret_access_key": "b"}


@pytest.mark.parametrize(
    ("options", "variables", "method"),
    [
        ({}, {}, "DELETE"),
        ({"aws_disable_bulk_delete": "false"}, {}, "POST"),
        ({}, {"AWS_DISABLE_BULK_DELETE": "false"}, "POST"),
    ],
)
def test_objects_are_deleted_singly_unless_the_user_wants_bulk_requests(options, variables, method, monkeypatch):
    for name, text in variables.items():
        monkeypatch.setenv(name, text)
    with serving(answer(b"", "403 Forbidden")) as server, pytest.raises(ObjectsRefused) as raised:
        asyncio.run(CloudStore("s3://records", KEYS | options | {"endpoint": server.url}).delete(["a"]))
    assert (server.requests[0].command, raised.value.cause) == (method, "403 Forbidden")


def test_settings_outrank_variables_and_valid_variables_outrank_defaults(monkeypatch):
    for name, text in {
        "TIMEOUT": "7s",
        "READ_TIMEOUT": "never",
        "USER_AGENT": "variable",
        "ALLOW_HTTP": "false",
    }.items():
        monkeypatch.setenv(f"AWS_{name}", text)
    with serving() as server:
        reads, _ = open_stores(obstore, "s3://records", KEYS | {"endpoint": server.url, "user_agent": "setting"})
    expected = {"timeout": "7s", "read_timeout": "30s", "user_agent": "setting", "allow_http": "false"}
    assert expected.items() <= reads.client_options.items()


def test_error_without_a_response_has_its_cause_and_no_secret(monkeypatch):
    monkeypatch.setitem(READ_RETRIES, "max_retries", 0)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        store = CloudStore("s3://records", KEYS | {"endpoint": f"http://me:secret@127.0.0.1:{closed.getsockname()[1]}"})
        with pytest.raises(ObjectStoreError, match="Connection refused") as raised:
            asyncio.run(store.list("a"))
    assert "Connection refused" in raised.value.cause and "secret" not in str(raised.value)


def closing_answer(text, status="200 OK"):
    return answer(text.encode(), status, "Connection: close")


PROXY_404 = closing_answer("404 page not found", "404 Not Found")


@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize("name", PROVIDERS)
def test_404_of_a_proxy_is_an_outage(name, call):
    with serving(*[PROXY_404] * 3) as server, pytest.raises(ObjectStoreError) as raised:
        asyncio.run(CALLS[call](CloudStore(*provider(name, server.url))))
    assert not isinstance(raised.value, ObjectMissing | ObjectsRefused)
    assert "404" in raised.value.cause


@pytest.mark.parametrize(("name", "code"), [("s3", "NoSuchKey"), ("gcs", "NoSuchKey"), ("azure", "BlobNotFound")])
def test_code_of_the_provider_shows_that_an_object_is_missing(name, code):
    missing = closing_answer(f"<Error><Code>{code}</Code></Error>", "404 Not Found")
    with serving(missing, missing) as server:
        assert asyncio.run(CloudStore(*provider(name, server.url)).head("a")) is None


@pytest.mark.parametrize(("listed", "is_missing"), [("a", False), ("other", True)])
def test_listing_decides_when_a_404_has_no_code(listed, is_missing):
    listing = closing_answer(f"<R><Contents><Key>{listed}</Key><Size>1</Size>{MODIFIED}</Contents></R>")
    with serving(PROXY_404, listing) as server, pytest.raises(ObjectStoreError) as raised:
        asyncio.run(CloudStore(*provider("s3", server.url)).get_range("a", 0, 1))
    assert (raised.type is ObjectMissing) == is_missing


def test_object_is_found_when_only_the_first_response_is_the_404_of_a_proxy():
    headers = "Connection: close\r\nETag: a\r\nLast-Modified: Wed, 01 Jan 2020 00:00:00 GMT"
    first_byte = answer(b"r", "206 Partial Content", f"{headers}\r\nContent-Range: bytes 0-0/{len(CONTENT)}")
    with serving(PROXY_404, first_byte, answer(CONTENT, header=headers)) as server:
        assert asyncio.run(CloudStore(*provider("s3", server.url)).head("a")) == len(CONTENT)


@pytest.mark.parametrize("call", CALLS)
def test_key_with_a_line_break_is_named_and_not_shown(call, capfd):
    with serving() as server:
        store = CloudStore("s3://records", KEYS | {"endpoint": server.url, "access_key_id": "hidden\n"})
        with pytest.raises(ObjectStoreError) as raised:
            asyncio.run(CALLS[call](store))
    assert "invalid character in rsm.config.access_key_id" in raised.value.cause
    assert "hidden" not in str(raised.value) + capfd.readouterr().err
