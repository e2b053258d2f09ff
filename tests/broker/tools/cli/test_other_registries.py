"""`millstream schemas` with registries that check one version at a time, have no soft deletion, or answer wrongly."""

import io
import json
import re
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from support.schemas.memory_registry import Registry

from millstream.broker.schemas.errors import RegistryError
from millstream.broker.tools.cli.app import run

# The body with which each registry answers an unknown path.
UNKNOWN_PATH = {"karapace": "Not Found", "redpanda": {"code": 404}, "apicurio": {"error_code": 0}}


class Handler(BaseHTTPRequestHandler):
    def answer(self):
        registry, path = self.server.registry, self.path.removeprefix("/apis/ccompat/v6")
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"] or 0)) or "null")
        try:
            if re.match(r"/compatibility/subjects/\w+/versions\?", path):
                status, found = 404, UNKNOWN_PATH[self.server.maker]
            else:
                status, found = 200, registry(self.command, path.replace("verbose=true", ""), body)
            if self.command == "DELETE" and self.server.maker == "apicurio":
                registry("DELETE", f"{path}?permanent=true")
        except RegistryError as error:
            status, found = error.status, {"error_code": error.code}
        for pattern, answer in self.server.answers.items():
            if re.fullmatch(pattern, f"{self.command} {path}"):
                status, found = answer
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(found).encode())

    do_GET = do_POST = do_PUT = do_DELETE = answer

    def log_message(self, *parts):
        pass


def order(**fields):
    return {"type": "record", "name": "Order", "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}


@pytest.fixture
def server():
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.registry, server.maker, server.answers = Registry(), "apicurio", {}
        server.registry.register("orders", order(id="long"))
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def schemas(server, capfd):
    def call(*words):
        path = "/apis/ccompat/v6" if server.maker == "apicurio" else ""
        code = run(["schemas", *map(str, words), "-r", f"http://127.0.0.1:{server.server_port}{path}"])
        return code, "".join(capfd.readouterr())

    return call


@pytest.mark.parametrize("maker", UNKNOWN_PATH)
@pytest.mark.parametrize(("level", "code"), [("BACKWARD", 0), ("BACKWARD_TRANSITIVE", 1)])
def test_schema_is_checked_against_the_versions_of_its_level(server, schemas, tmp_path, maker, level, code):
    server.maker = maker
    server.registry.register("orders", order())
    server.registry("PUT", "/config/orders", {"compatibility": level})
    (tmp_path / "a.avsc").write_text(
        json.dumps(order() | {"fields": [{"name": "id", "type": "string", "default": ""}]})
    )

    found, said = schemas("check", "orders", tmp_path / "a.avsc")

    assert (found, "The field id has the type string" in said) == (code, bool(code))


@pytest.mark.parametrize("options", [[], ["--permanent"], ["--version", 1], ["--version", 1, "--permanent"]])
@pytest.mark.parametrize("maker", ["karapace", "apicurio"])
def test_deletion_is_reported_as_it_happened(server, schemas, maker, options):
    server.maker = maker

    code, said = schemas("delete", "orders", "--yes", *options)

    assert (code, "permanently" in said) == (0, not server.registry.state.subjects)
    assert ("permanently" in said) == (maker == "apicurio" or "--permanent" in options)


@pytest.mark.parametrize(("maker", "code"), [("apicurio", 1), ("karapace", 0)])
def test_deletion_needs_a_confirmation_where_it_can_be_final(server, schemas, monkeypatch, maker, code):
    server.maker = maker
    monkeypatch.setattr("sys.stdin", io.StringIO())

    assert schemas("delete", "orders")[0] == code
    assert server.registry.state.subjects


@pytest.mark.parametrize(
    ("command", "asked", "answer"),
    [
        ("list", "GET /subjects", [1, None]),
        ("list", "GET /subjects", {"status": "ok"}),
        ("list", "GET /subjects", None),
        ("describe orders", "GET /subjects/orders/versions/latest", {"id": 1, "version": 1, "schema": {}}),
        ("check orders a.avsc", "GET /subjects/orders/versions", 1),
        ("check orders a.avsc", "POST /compatibility/subjects/orders/versions", {}),
        ("create orders a.avsc", "POST /subjects/orders/versions", []),
        ("alter orders --compatibility full", "PUT /config/orders", "ok"),
        ("delete orders --yes", "DELETE /subjects/orders", 1),
    ],
)
def test_answer_of_another_form_is_one_clear_error(server, schemas, tmp_path, monkeypatch, command, asked, answer):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "a.avsc").write_text(json.dumps(order(id="long")))
    server.answers = {rf"{asked}(\?.*)?": (200, answer)}

    code, said = schemas(*command.split())

    *plan, error = said.splitlines()
    assert (code, bool(plan)) == (1, command.startswith("delete"))
    assert f"does not answer {asked} like a schema registry" in error


@pytest.mark.parametrize(("has_earlier_version", "code"), [(False, 0), (True, 1)])
def test_check_passes_without_the_level_only_if_it_cannot_matter(server, schemas, tmp_path, has_earlier_version, code):
    if has_earlier_version:
        server.registry.register("orders", order())
    server.answers = {"GET /config.*": (403, {})}
    (tmp_path / "a.avsc").write_text(json.dumps(order()))

    found, said = schemas("check", "orders", tmp_path / "a.avsc")

    assert (found, "earlier versions may refuse it" in said) == (code, bool(code))


def test_deletion_is_reported_to_a_user_who_may_not_read(server, schemas):
    server.answers = {"GET .*": (403, {})}

    code, said = schemas("delete", "orders", "--yes")

    assert (code, "the deletion was accepted" in said) == (1, True)
