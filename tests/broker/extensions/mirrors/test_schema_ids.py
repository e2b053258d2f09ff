"""The schema ids in copied records keep their meaning, unless the user declines the schemas."""

import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from support.mirrors import NAME
from support.mirrors.commands import setting
from support.mirrors.on_threads import TopicMirror
from support.processes.ports import free_ports
from support.thread_node import ThreadNode
from support.waiting import DEADLINE_S, wait_until

from millstream.broker.client.errors import ClientError
from millstream.broker.client.mirrors import describe_mirrors
from millstream.broker.client.registry import RegistryClient
from millstream.broker.extensions.mirrors.sync.schema_copies import OwnRegistry
from millstream.broker.wire.mirror_commands import AlterMirror

URL = "schema.registry.url"


def with_registry():
    return {"schema.registry.enable": "true", "schema.registry.port": str(free_ports(1)[0])}


def url_of(node):
    return f"http://127.0.0.1:{node.settings['schema.registry.port']}"


def register(node, subject, schema):
    return RegistryClient(url_of(node), timeout_s=60, tls=None).ask(
        "POST", f"/subjects/{subject}/versions", {"schema": schema}
    )


@pytest.mark.parametrize("direction", ["in", "out"])
@pytest.mark.parametrize("has_own", [True, False])
def test_mirror_needs_a_choice_if_either_cluster_has_a_registry(tmp_path, has_own, direction):
    with (
        ThreadNode(tmp_path / "there", {} if has_own else with_registry()) as there,
        ThreadNode(tmp_path / "here", with_registry() if has_own else {}) as here,
        TopicMirror(there, here, "orders") as mirror,
    ):
        (there if direction == "in" else here).create("orders", "a")

        with pytest.raises(ClientError, match="Add --schema-registry URL"):
            mirror.create("orders", mirror_direction=direction)
        assert not describe_mirrors(here.client)

        assert mirror.create("orders", mirror_direction=direction, schema_registry_url="").topics == ["orders"]


def test_mirror_goes_on_when_a_registry_is_turned_on_and_its_promotion_needs_a_choice(tmp_path):
    with (
        ThreadNode(tmp_path / "there") as there,
        ThreadNode(tmp_path / "here") as here,
        TopicMirror(there, here, "orders") as mirror,
    ):
        there.create("orders", "a")
        mirror.follow()
        here.stop()
        here.settings |= with_registry()
        here.start()
        there.write("orders", "b")
        mirror.wait_until_readable("orders")
        assert not mirror.sync().is_partial

        with pytest.raises(ClientError, match=f"mirrors alter {NAME}` with --schema-registry URL"):
            mirror.change("promote")

        mirror.send(AlterMirror(NAME, {URL: ""}))
        mirror.stop("promote", "orders")


def test_schemas_of_this_cluster_stop_a_new_mirror_and_a_promotion(tmp_path):
    with (
        ThreadNode(tmp_path / "there", with_registry()) as there,
        ThreadNode(tmp_path / "here", with_registry()) as here,
        TopicMirror(there, here, "orders") as mirror,
    ):
        there.create("orders", "a")
        register(there, "orders-value", '"long"')
        register(here, "local", '"string"')

        with pytest.raises(ClientError, match="version 1 of local"):
            mirror.create("orders", schema_registry_url=url_of(there))

        mirror.follow(schema_registry_url="")
        mirror.send(AlterMirror(NAME, {URL: url_of(there)}))
        assert "--schema-registry ''" in str(mirror.change("promote").refusals)

        # The id stays in use, so only this one schema cannot be copied.
        OwnRegistry(here.client).ask("DELETE", "/subjects/local")
        assert "Not copied: schema version 1 of orders-value" in str(mirror.change("promote").refusals)
        assert mirror.sync().is_partial


def test_settings_are_copied_while_the_registry_of_the_source_is_still_being_read(tmp_path):
    may_answer = threading.Event()

    class Slow(BaseHTTPRequestHandler):
        def do_GET(self):
            if self.path.startswith("/schemas"):
                may_answer.wait(DEADLINE_S)
            self.send_response(404 if self.path.startswith("/config") else 200)
            self.end_headers()
            self.wfile.write(b'{"error_code": 40408}' if self.path.startswith("/config") else b"[]")

    with (
        ThreadingHTTPServer(("127.0.0.1", 0), Slow) as registry,
        ThreadNode(tmp_path / "there") as there,
        ThreadNode(tmp_path / "here", with_registry()) as here,
        TopicMirror(there, here, "orders") as mirror,
    ):
        threading.Thread(target=registry.serve_forever, args=[0.01], daemon=True).start()
        there.create("orders", configs={"retention.ms": "1234567"})
        mirror.create("orders", schema_registry_url=f"http://127.0.0.1:{registry.server_port}")

        wait_until(lambda: setting(here.bootstrap, "orders", "retention.ms") == "1234567")
        assert mirror.status().refreshed_ms is None
        may_answer.set()
        mirror.wait(lambda status: status.refreshed_ms, "the first refresh")
        registry.shutdown()
