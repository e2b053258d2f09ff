"""A small OpenTelemetry collector: receives metrics over HTTP and keeps them."""

from __future__ import annotations

import gzip
import queue
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

TIMEOUT_S = 60.0


class OtlpReceiver:
    """`url` is the endpoint to configure. `failures` are the status and Retry-After of the next responses."""

    def __init__(self) -> None:
        self.failures: list[tuple[int, str | None]] = []
        self._received: queue.Queue[bytes] = queue.Queue()
        receiver = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["Content-Length"]))
                if self.headers.get("Content-Encoding") == "gzip":
                    body = gzip.decompress(body)
                assert self.path == "/v1/metrics"
                receiver._received.put(body)
                status, retry_after = receiver.failures.pop(0) if receiver.failures else (200, None)
                self.send_response(status)
                if retry_after is not None:
                    self.send_header("Retry-After", retry_after)
                self.send_header("Content-Length", "0")
                self.end_headers()

            def log_message(self, *_: object) -> None:
                """Nothing."""

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server.server_port}"

    @property
    def has_received(self) -> bool:
        return not self._received.empty()

    def next_body(self) -> bytes:
        return self._received.get(timeout=TIMEOUT_S)

    def next_resources(self) -> list[tuple[dict[str, str], set[str]]]:
        """The next request: the attributes of each resource, and the names of its metrics."""
        from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceRequest

        request: Any = ExportMetricsServiceRequest.FromString(self.next_body())
        return [
            (
                {each.key: each.value.string_value for each in found.resource.attributes},
                {metric.name for scope in found.scope_metrics for metric in scope.metrics},
            )
            for found in request.resource_metrics
        ]


@contextmanager
def otlp_receiver() -> Iterator[OtlpReceiver]:
    receiver = OtlpReceiver()
    thread = threading.Thread(target=receiver.server.serve_forever, kwargs={"poll_interval": 0.01})
    thread.start()
    try:
        yield receiver
    finally:
        receiver.server.shutdown()
        thread.join()
        receiver.server.server_close()
