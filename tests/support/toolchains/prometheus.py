"""A Prometheus server that evaluates the alert rules of examples/monitoring, without their waiting times."""

from __future__ import annotations

import json
import re
import subprocess
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

from support.processes.ports import free_ports
from support.toolchains.installs import ROOT, debian_program

EXAMPLES = ROOT / "examples" / "monitoring"
DEADLINE_S = 60.0
POLL_S = 0.2


def prometheus_program(name: str) -> str:
    return debian_program(name, "prometheus", "promtool")  # the package of promtool depends on Debian's release


class Prometheus:
    """`targets`: the addresses of the nodes by the name of their cluster."""

    def __init__(self, directory: Path, targets: Mapping[str, Collection[str]]) -> None:
        rules = (EXAMPLES / "alerts.yaml").read_text()
        (directory / "alerts.yaml").write_text(re.sub(r"for: \d+m", "for: 0s", rules))
        jobs = [{"job_name": name, "static_configs": [{"targets": list(each)}]} for name, each in targets.items()]
        settings = {
            "global": {"scrape_interval": "500ms", "scrape_timeout": "500ms", "evaluation_interval": "500ms"},
            "rule_files": ["alerts.yaml"],
            "scrape_configs": jobs,
        }
        (directory / "prometheus.yaml").write_text(json.dumps(settings))
        [port] = free_ports(1)
        self._url = f"http://127.0.0.1:{port}/api/v1"
        with (directory / "prometheus.log").open("wb") as log:
            self._process = subprocess.Popen(
                [
                    prometheus_program("prometheus"),
                    f"--config.file={directory}/prometheus.yaml",
                    f"--storage.tsdb.path={directory}/data",
                    f"--web.listen-address=127.0.0.1:{port}",
                ],
                stdout=log,
                stderr=log,
            )

    def stop(self) -> None:
        self._process.terminate()
        self._process.wait()

    def wait_for_alerts(self, job: str, *names: str) -> None:
        """Wait until all these alerts fire for a cluster. Others may fire, too."""
        deadline = time.monotonic() + DEADLINE_S
        while missing := set(names) - self.firing(job):
            assert time.monotonic() < deadline, f"{missing} do not fire"
            time.sleep(POLL_S)

    def wait_until_quiet(self, job: str) -> None:
        """Wait until no alert fires. On a busy computer, a scrape may time out, and then the node seems to be down."""
        deadline = time.monotonic() + DEADLINE_S
        while firing := self.firing(job):
            assert time.monotonic() < deadline, f"{firing} fire"
            time.sleep(POLL_S)

    def firing(self, job: str) -> set[str]:
        alerts = self._get("alerts").get("alerts", [])
        return {
            alert["labels"]["alertname"]
            for alert in alerts
            if alert["labels"]["job"] == job and alert["state"] == "firing"
        }

    def wait_for_data(self, expressions: Collection[str]) -> None:
        """Wait until each expression has a result."""
        deadline = time.monotonic() + DEADLINE_S
        while empty := [each for each in expressions if not self.query(each)]:
            assert time.monotonic() < deadline, "no data: " + "\n".join(empty)
            time.sleep(POLL_S)

    def query(self, expression: str) -> list[Any]:
        found: list[Any] = self._get("query?" + urllib.parse.urlencode({"query": expression})).get("result", [])
        return found

    def _get(self, path: str) -> dict[str, Any]:
        """The data of a response. Empty while Prometheus starts. Raises HTTPError for an invalid expression."""
        try:
            with urllib.request.urlopen(f"{self._url}/{path}", timeout=DEADLINE_S) as response:
                data: dict[str, Any] = json.load(response)["data"]
                return data
        except urllib.error.HTTPError as error:
            if error.code != 503:
                raise AssertionError(error.read().decode()) from error
        except urllib.error.URLError:
            assert self._process.poll() is None, "Prometheus has ended"
        return {}
