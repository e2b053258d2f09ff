"""A server with the REST interface of a Kafka Connect worker, as far as the console uses it."""

from __future__ import annotations

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import unquote, urlsplit

LOGIN = "Basic YWxpY2U6czNjcmV0OkA="  # alice with the password s3cret:@
REASON = "org.apache.kafka.connect.errors.ConnectException: jdbc:mysql://root:hunter2@db/x is down"
INVALID = (
    "Connector configuration is invalid and contains the following 1 error(s):\n"
    'Missing required configuration "file" which has no default value.\n'
    "You can also find the above list of errors at the endpoint `/connector-plugins/{connectorType}/config/validate`"
)
STATES = {"pause": "PAUSED", "resume": "RUNNING", "stop": "STOPPED"}
TRACE = f"{REASON}\n\tat Sink.put(Sink.java:7)"


class ConnectWorker:
    """`requests` are those that changed something. While `is_silent`, requests get no response. `refusals` has the
    status and the message for the next requests, as during a rebalance."""

    def __init__(self) -> None:
        self.connectors: dict[str, Any] = {}
        self.requests: list[str] = []
        self.is_silent = False
        self.plugin_status = 200
        self.refusals: list[tuple[int, str]] = []
        self._ends = threading.Event()
        worker = self

        class Handler(BaseHTTPRequestHandler):
            def handle_request(self) -> None:
                if worker.is_silent:
                    worker._ends.wait()
                    return
                sent = json.loads(self.rfile.read(int(self.headers.get("Content-Length") or 0)) or "null")
                status, content = worker._answer(self.command, self.path, self.headers.get("Authorization"), sent)
                body = b"" if content is None else json.dumps(content).encode()
                self.send_response(status)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            do_GET = do_POST = do_PUT = do_DELETE = handle_request

            def log_message(self, format: str, *arguments: object) -> None:
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self._server.daemon_threads = True
        self.address = f"127.0.0.1:{self._server.server_port}"
        self.url = f"http://alice:s3cret%3A%40@{self.address}"
        self._thread = threading.Thread(target=self._server.serve_forever, kwargs={"poll_interval": 0.01})
        self._thread.start()

    def close(self) -> None:
        self._ends.set()
        self._server.shutdown()
        self._thread.join()
        self._server.server_close()

    def add(self, name: str, *states: str, **settings: str) -> None:
        """`states` are those of the connector and of its tasks."""
        parts = [{"state": state, "worker_id": "w:8083"} for state in states]
        for part in parts:
            if part["state"] == "FAILED":
                part["trace"] = TRACE
        connector, *tasks = parts
        numbered = [{"id": number, **task} for number, task in enumerate(tasks)]
        status = {"name": name, "connector": connector, "tasks": numbered, "type": "sink"}
        config = {"connector.class": "org.example.FileSink", **settings, "name": name}
        info = {"name": name, "config": config, "type": "sink"}
        self.connectors[name] = {"status": status, "info": info}

    def _answer(self, method: str, target: str, login: str | None, sent: Any) -> tuple[int, Any]:
        path = [unquote(part) for part in urlsplit(target).path.strip("/").split("/")]
        if login != LOGIN:
            return 401, {"message": "User cannot access the resource."}
        if self.refusals:
            status, message = self.refusals.pop(0)
            return status, {"message": message}
        if path == ["connector-plugins"]:
            return 200, [{"class": "org.example.FileSink", "type": "sink", "version": "1"}]
        if path[0] == "connector-plugins":
            file = {"name": "file", "required": True, "importance": "HIGH", "documentation": "Where to write."}
            return self.plugin_status, [file, {"name": "pin", "type": "PASSWORD"}]
        if path == ["connectors"] and method == "POST":
            if "file" not in sent["config"]:
                return 400, {"message": INVALID}
            settings = {key: value for key, value in sent["config"].items() if key != "name"}
            self.add(sent["name"], "RUNNING", "RUNNING", **settings)
            return 201, None
        if path == ["connectors"]:
            return 200, self.connectors if "expand" in target else list(self.connectors)
        found = self.connectors.get(path[1])
        if found is None:
            return 404, {"error_code": 404, "message": f"Connector {path[1]} not found"}
        if method == "GET":
            return 200, found["status" if path[2:] == ["status"] else "info"]
        self.requests.append(f"{method} {target}")
        if path[2:] == ["config"]:
            if sent.get("file") == "":
                return 400, {"message": f"Invalid settings: {sent}"}
            found["info"]["config"] = sent
        elif not path[2:]:
            del self.connectors[path[1]]
        elif path[2] in STATES:
            found["status"]["connector"]["state"] = STATES[path[2]]
        return 202 if method == "PUT" else 204, None
