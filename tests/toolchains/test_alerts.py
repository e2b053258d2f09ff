"""The alert rules of examples/monitoring, evaluated by promtool with their waiting times."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import Any

import pytest
from support.toolchains.prometheus import EXAMPLES, prometheus_program

from millstream.broker.extensions.admin.group_lag import GroupOffsets
from millstream.broker.extensions.admin.group_metrics import GroupLag, group_families
from millstream.broker.extensions.admin.node_metrics import health_families
from millstream.broker.health.node import certificate_findings
from millstream.broker.security.tls import UsedCertificate

pytestmark = pytest.mark.toolchain

HOUR_MS = 3_600_000
PARTITIONS = "kafka_server_replicamanager_partitioncount"
UNCLEAN = "millstream_unclean_start_timestamp_seconds"
SITE_SILENT, SITE_FAILING = 'millstream_site_silent{site="a"}', 'millstream_site_failing_mirrors{site="a"}'
OLD, NEW = ('{job="kafka",node="1",instance="' + name + '"}' for name in ("old", "new"))
DELETED_POD = {f"up{OLD}": "1x10 stale", PARTITIONS + OLD: "5x10 stale"}
# A sample for each minute, and all alerts that fire after an hour.
HISTORIES = {
    "node fails": ({**DELETED_POD, f"up{OLD}": "1x10 0x50"}, ["KafkaNodeDown", "KafkaClusterDown"]),
    "new pod fails": ({**DELETED_POD, f"up{NEW}": "_x11 0x50"}, ["KafkaNodeDown", "KafkaClusterDown"]),
    "new pod is pending": (DELETED_POD, ["KafkaClusterDown"]),
    "new pod starts": ({**DELETED_POD, f"up{NEW}": "_x11 0 1x50", PARTITIONS + NEW: "_x12 5x50"}, []),
    "one of two fails": ({PARTITIONS + OLD: "5x60", f"up{NEW}": "0x60"}, ["KafkaNodeDown"]),
    "chart never starts": ({'up{job="kafka",container="millstream"}': "0x60"}, ["KafkaNodeDown"]),
    "node restarts just now": ({f"up{OLD}": "1x58 0 0", PARTITIONS + OLD: "5x58 stale"}, []),
    "another program fails": ({PARTITIONS + OLD: "5x60", 'up{job="shop"}': "0x60"}, []),
    "crash every minute": ({UNCLEAN + OLD: "0x50 3000+60x10"}, ["KafkaNodeCrashes"]),
    "crashes in two pods": ({UNCLEAN + OLD: "1x9 600x9 stale", UNCLEAN + NEW: "_x21 1200x40"}, ["KafkaNodeCrashes"]),
    "one crash and clean restarts": ({UNCLEAN + OLD: "0x20 stale 1300x9 stale 0x9 stale 0x20"}, []),
    "uploads fail": ({'millstream_problems{kind="remote_uploads_fail"}': "1x60"}, ["KafkaObjectStoreFails"]),
    "remote reads fail": ({'millstream_problems{kind="remote_reads_fail"}': "1x60"}, ["KafkaObjectStoreFails"]),
    "group lags on an older node": ({"kafka_consumergroup_group_max_lag_seconds": "900x60"}, ["KafkaConsumerLag"]),
    "mirror stops": ({f"kafka_mirror_behind_seconds{OLD}": "0+60x60"}, ["KafkaMirrorBehind"]),
    "site reports": ({SITE_SILENT: "0x60", SITE_FAILING: "0x60"}, []),
    "site restarts": ({SITE_SILENT: "0x55 1x5", SITE_FAILING: "0x60"}, []),
    "site is silent": ({SITE_SILENT: "1x60", SITE_FAILING: "1x60"}, ["KafkaSiteSilent"]),
    "site fails": ({SITE_SILENT: "0x60", SITE_FAILING: "1x60"}, ["KafkaSiteFails"]),
    "site falls behind": ({'millstream_site_backlog_age_seconds{site="a"}': "3000+60x60"}, ["KafkaSiteFails"]),
    "mirror loses records": ({'millstream_problems{kind="mirror_lost_records"}': "1x60"}, ["KafkaMirrorRecordsAtRisk"]),
}


def promtool() -> str:
    return prometheus_program("promtool")


def evaluate(directory: Path, series: dict[str, str], **checks: Any) -> None:
    samples = [{"series": name, "values": values} for name, values in series.items()]
    test = {"interval": "1m", "input_series": samples, **checks}
    file = directory / "test.yaml"
    file.write_text(json.dumps({"rule_files": [str(EXAMPLES / "alerts.yaml")], "tests": [test]}))
    outcome = subprocess.run([promtool(), "test", "rules", str(file)], capture_output=True, text=True)
    assert outcome.returncode == 0, outcome.stdout + outcome.stderr


def check_alerts(directory: Path, series: dict[str, str], alert: str, expected: list[dict[str, Any]]) -> None:
    """Evaluate an alert after an hour of these samples."""
    evaluate(directory, series, alert_rule_test=[{"eval_time": "1h", "alertname": alert, "exp_alerts": expected}])


def check_firing(directory: Path, series: dict[str, str], names: list[str], after: str = "1h") -> None:
    expected = [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in names]
    firing = 'count by (alertname) (ALERTS{alertstate="firing"})'
    evaluate(directory, series, promql_expr_test=[{"expr": firing, "eval_time": after, "exp_samples": expected}])


@pytest.mark.parametrize("history", HISTORIES)
def test_exactly_the_right_alerts_fire(tmp_path: Path, history: str) -> None:
    check_firing(tmp_path, *HISTORIES[history])


@pytest.mark.parametrize(
    ("group", "alerts"),
    [
        (GroupOffsets("never commits", 1, {}), []),
        (GroupOffsets("stuck in another partition", 1, {("orders", 1): 5}), ["KafkaConsumerLag"]),
        (GroupOffsets("queue", 1, {}, is_shared=True), ["KafkaConsumerLag"]),
    ],
)
def test_lag_alert_ignores_only_a_group_that_never_commits(tmp_path, group, alerts):
    lines = group_families([GroupLag(group, seconds={("orders", 0): 900}, seconds_max=900)], has_partitions=False)
    samples = [line.rsplit(maxsplit=1) for line in lines if not line.startswith("#")]
    check_firing(tmp_path, {name: f"{value}x60" for name, value in samples}, alerts)


def test_node_is_still_reported_after_a_day(tmp_path: Path) -> None:
    check_firing(tmp_path, {**DELETED_POD, f"up{NEW}": "_x11 0x1500"}, ["KafkaNodeDown"], after="25h")


def test_alert_ends_an_hour_after_the_last_crash(tmp_path: Path) -> None:
    check_firing(tmp_path, {UNCLEAN + OLD: "0+60x10 600x70"}, [], after="75m")


def test_clusters_of_the_same_name_in_two_namespaces_have_one_controller_each(tmp_path: Path) -> None:
    name = "kafka_controller_kafkacontroller_activecontrollercount"
    series = {
        f'{name}{{job="kafka",namespace="{namespace}",instance="{node}"}}': f"{int(node == 1)}x60"
        for namespace in ("test", "production")
        for node in (1, 2, 3)
    }
    check_alerts(tmp_path, series, "KafkaNoActiveController", [])


def test_alert_has_the_words_of_the_finding(tmp_path: Path) -> None:
    certificate = UsedCertificate("CN=kafka", "the key store /kafka.pem", True, 0, 1)
    (finding,) = certificate_findings(1, [certificate], now_ms=HOUR_MS)
    [sample] = [line for line in health_families([finding], []) if line.startswith("millstream_problems{")]
    name, _, _ = sample.rpartition(" ")

    fired = {
        "exp_labels": {
            "severity": "warning",
            "job": "kafka",
            "node": "1",
            "problem": finding.problem,
            "advice": finding.advice,
        },
        "exp_annotations": {"summary": f"kafka: {finding.problem}", "description": finding.advice},
    }
    check_alerts(tmp_path, {name.replace("{", '{job="kafka",', 1): "1x60"}, "KafkaCertificateExpires", [fired])


def test_examples_pass_the_checks_of_prometheus() -> None:
    for command, name in (("rules", "alerts.yaml"), ("config", "prometheus.yaml")):
        outcome = subprocess.run([promtool(), "check", command, str(EXAMPLES / name)], capture_output=True, text=True)
        assert outcome.returncode == 0, outcome.stderr
