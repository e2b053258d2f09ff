"""`--prometheus-port`: serves the metrics of a running benchmark to Prometheus."""

from __future__ import annotations

import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from millstream.broker.extensions.admin.text_format import CONTENT_TYPE, single
from millstream.broker.tools.bench.cluster import BenchError
from millstream.broker.tools.bench.load import Second
from millstream.broker.tools.bench.results import Observer

# Name and help text.
_METRICS = (
    ("records_total", "Records since the end of the warm-up."),
    ("bytes_total", "Bytes in the values of these records."),
    ("failed_requests_total", "Failed requests since the end of the warm-up."),
    ("records_per_second", "Records in the last second."),
    ("latency_p50_seconds", "Median latency in the last second."),
    ("latency_p99_seconds", "99th percentile of the latency in the last second."),
    ("records_read_back", "Acknowledged records that were read back so far."),
)
_PREFIX = "millstream_bench_"


class PrometheusGauges:
    """Serves the metrics at /metrics during a `with` block. Passes all notifications on to `observer`."""

    def __init__(self, port: int, observer: Observer) -> None:
        self._port = port
        self._observer = observer
        self._values = {name: 0.0 for name, _ in _METRICS}

    def __enter__(self) -> PrometheusGauges:
        try:
            self._server = _Server(("", self._port), _Page)
        except OSError as error:
            raise BenchError(f"cannot listen on --prometheus-port {self._port}: {error.strerror}") from None
        self._server.gauges = self
        self._thread = threading.Thread(target=self._server.serve_forever, name="bench-prometheus", daemon=True)
        self._thread.start()
        return self

    def __exit__(self, *exception: object) -> None:
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()

    @property
    def port(self) -> int:
        """The port in use. It differs from the constructor's argument if that was 0."""
        return int(self._server.server_address[1])

    def page(self) -> str:
        """The metrics in Prometheus' text format."""
        return "".join(line for name, text in _METRICS for line in single(_PREFIX + name, text, self._values[name]))

    def on_plan(self, lines: list[str]) -> None:
        self._observer.on_plan(lines)

    def on_start(self) -> None:
        self._observer.on_start()

    def on_second(self, second: Second) -> None:
        values = self._values
        values["records_total"] += second.records
        values["bytes_total"] += second.bytes
        values["failed_requests_total"] += second.failed
        values["records_per_second"] = second.records / second.elapsed_s if second.elapsed_s else 0.0
        values["latency_p50_seconds"] = second.p50_us / 1e6
        values["latency_p99_seconds"] = second.p99_us / 1e6
        self._observer.on_second(second)

    def on_step(self, text: str) -> None:
        self._observer.on_step(text)

    def on_verify(self, records: int) -> None:
        self._values["records_read_back"] = records
        self._observer.on_verify(records)


class _Server(ThreadingHTTPServer):
    daemon_threads = True
    gauges: PrometheusGauges


class _Page(BaseHTTPRequestHandler):
    server: _Server

    def do_GET(self) -> None:
        if self.path != "/metrics":
            self.send_error(404, "metrics are at /metrics")
            return
        body = self.server.gauges.page().encode()
        self.send_response(200)
        self.send_header("Content-Type", CONTENT_TYPE)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *arguments: object) -> None:
        """Do not log requests."""
