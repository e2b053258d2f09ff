"""The files in examples/deployment: schemas of Kubernetes, and settings that the broker accepts."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path
from typing import Any

import pytest
from support.toolchains.installs import ROOT, conda_program, python_with, run

from millstream.broker.config import BrokerConfig, load_config

pytestmark = pytest.mark.toolchain

DIRECTORY = ROOT / "examples" / "deployment"
CHART = DIRECTORY / "helm"
ALL_OPTIONS = "metrics.serviceMonitor.enabled=true,settingsSecret=passwords,persistence.storageClass=fast"


def helm(*arguments: str) -> str:
    outcome = subprocess.run([conda_program("helm", "kubernetes-helm"), *arguments], capture_output=True, text=True)
    assert outcome.returncode == 0, outcome.stderr
    return outcome.stdout


def resources(manifests: str) -> list[dict[str, Any]]:
    yaml: Any = pytest.importorskip("yaml")
    return [each for each in yaml.safe_load_all(manifests) if each is not None]


def check_schemas(manifests: str, file: Path) -> None:
    python = python_with("kubernetes-schemas", [Path(__file__)], "kubernetes-validate==1.37.0")
    # The Prometheus operator defines its own resources.
    known = [each for each in resources(manifests) if not each["apiVersion"].startswith("monitoring.coreos.com")]
    assert {"StatefulSet", "Service", "PodDisruptionBudget", "ConfigMap"} <= {each["kind"] for each in known}
    file.write_text("\n---\n".join(json.dumps(each) for each in known))
    run(python, "-m", "kubernetes_validate", "--strict", "-k", "1.32", str(file), directory=file.parent)


def config_of_first_node(manifests: str) -> BrokerConfig:
    """The configuration that the first pod would get. Raises an error if the broker would refuse it."""
    by_kind = {resource["kind"]: resource for resource in resources(manifests)}
    [container] = by_kind["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    environment = {"KAFKA_NODE_ID": "0"}
    environment |= {each["name"]: each["value"] for each in container["env"] if "value" in each}
    # Kubernetes replaces $(POD) and $(NAMESPACE), which come from the pod.
    of_pod = {each["name"]: "example" for each in container["env"] if "value" not in each}
    environment = {
        name: re.sub(r"\$\((\w+)\)", lambda match: of_pod[match[1]], value) for name, value in environment.items()
    }
    lines = by_kind["ConfigMap"]["data"]["server.properties"].splitlines()
    return load_config(config_file=None, environ=environment, settings=lines)


def test_manifests_are_those_of_the_chart() -> None:
    _, _, manifests = (DIRECTORY / "kubernetes.yaml").read_text().partition("\n")
    assert helm("template", "millstream", str(CHART)) == manifests, "write kubernetes.yaml again, see its first line"


def test_manifests_match_the_schemas_of_kubernetes_with_few_and_with_all_options(tmp_path: Path) -> None:
    check_schemas((DIRECTORY / "kubernetes.yaml").read_text(), tmp_path / "default.yaml")
    helm("lint", "--strict", str(CHART))
    tls = str(CHART / "values-tls.yaml")
    check_schemas(
        helm("template", "millstream", str(CHART), "--values", tls, "--set", ALL_OPTIONS), tmp_path / "all.yaml"
    )


def test_broker_accepts_the_configuration_of_the_manifests() -> None:
    config = config_of_first_node((DIRECTORY / "kubernetes.yaml").read_text())
    assert (config.node_id, config.admin_port, config.min_insync_replicas) == (0, 9644, 2)

    secure = helm("template", "millstream", str(CHART), "--values", str(CHART / "values-tls.yaml"))
    assert set(config_of_first_node(secure).security_protocols.values()) == {"SSL"}


def test_platform_can_choose_the_user_of_the_pods() -> None:
    without_ids = "podSecurityContext.runAsUser=null,podSecurityContext.fsGroup=null"

    manifests = helm("template", "millstream", str(CHART), "--set", without_ids)

    [pod] = [each["spec"]["template"]["spec"] for each in resources(manifests) if each["kind"] == "StatefulSet"]
    assert pod["securityContext"].keys() == {"runAsNonRoot", "fsGroupChangePolicy", "seccompProfile"}


def test_pods_get_the_setup_file_and_its_records_unchanged(tmp_path: Path) -> None:
    files = {"setup.yaml": "topics:\n  prices: {records: prices.txt}\n", "prices.txt": "  Zoë {{ 2 }}\r\n\n"}
    for name, text in files.items():
        (tmp_path / name).write_bytes(text.encode())
    given = (f"--set-file=setup={tmp_path}/setup.yaml", f"--set-file=setupFiles.prices\\.txt={tmp_path}/prices.txt")

    manifests = helm("template", "millstream", str(CHART), *given)

    [mounted] = [each["data"] for each in resources(manifests) if each["kind"] == "ConfigMap"]
    assert {name: mounted[name] for name in files} == files
    config = config_of_first_node(manifests)
    assert (config.setup_file, config.default_replication_factor) == ("/etc/millstream/setup.yaml", 3)
