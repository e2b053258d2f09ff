"""A real API server accepts the Helm chart and the manifests, and its controllers create the pods."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator

import pytest
from support.toolchains.installs import ROOT
from support.toolchains.kubernetes import KubernetesControlPlane

pytestmark = pytest.mark.toolchain

DIRECTORY = ROOT / "examples" / "deployment"
CHART = str(DIRECTORY / "helm")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KubernetesControlPlane]:
    with KubernetesControlPlane(tmp_path_factory.mktemp("kubernetes")) as cluster:
        yield cluster


def test_manifests_create_three_pods_in_a_namespace_with_restricted_pods(cluster: KubernetesControlPlane) -> None:
    cluster.kubectl("create", "namespace", "strict")
    cluster.kubectl("label", "namespace", "strict", "pod-security.kubernetes.io/enforce=restricted")
    applied = cluster.kubectl("apply", "--namespace=strict", f"--filename={DIRECTORY}/kubernetes.yaml")
    assert applied.returncode == 0, applied.stderr
    for node in range(3):
        cluster.wait_for("get", "pod", f"millstream-{node}", "--namespace=strict")


def test_upgrade_adds_nodes_but_no_controllers(cluster: KubernetesControlPlane) -> None:
    """New controllers would form a cluster of their own."""

    def upgrade(*values: str) -> str:
        return cluster.helm("upgrade", "--install", "one", CHART, *(f"--set={value}" for value in values)).stderr

    assert not upgrade("replicaCount=1")
    cluster.wait_for("get", "persistentvolumeclaim", "data-one-0")

    assert "set controllers=1" in upgrade("replicaCount=3")
    assert not upgrade("replicaCount=3", "controllers=1")
    cluster.wait_for("get", "pod", "one-2")

    assert cluster.helm("uninstall", "one", "--wait").returncode == 0
    assert "set controllers=1" in upgrade("replicaCount=3")


def create(cluster: KubernetesControlPlane, kind: str, name: str, version: str = "v1", **fields: object) -> None:
    resource = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}
    created = cluster.shell(f"echo '{json.dumps(resource)}' | kubectl create --filename=-")
    assert created.returncode == 0, created.stderr


def test_claim_without_annotation_allows_upgrades_but_no_more_controllers(cluster: KubernetesControlPlane) -> None:
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Gi"}}}
    create(cluster, "PersistentVolumeClaim", "data-restored-0", spec=claim)

    assert not cluster.helm("install", "restored", CHART, "--set=replicaCount=1").stderr
    assert "set controllers=1" in cluster.helm("upgrade", "restored", CHART, "--set=replicaCount=3").stderr
    assert not cluster.helm("upgrade", "restored", CHART, "--set=replicaCount=3,controllers=1").stderr


def test_commands_of_the_manual_enlarge_the_claims_and_keep_the_pods(cluster: KubernetesControlPlane) -> None:
    manual = (ROOT / "docs" / "operations" / "kubernetes.md").read_text()
    [commands] = re.findall(r"## Larger volumes.*?```(.*?)```", manual, re.DOTALL)
    create(cluster, "StorageClass", "grows", "storage.k8s.io/v1", provisioner="test", allowVolumeExpansion=True)
    volume = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "10Gi"}, "storageClassName": "grows"}
    for name in "abc":
        create(cluster, "PersistentVolume", name, spec=volume | {"csi": {"driver": "test", "volumeHandle": name}})
    assert not cluster.helm("install", "millstream", CHART, "--set=persistence.storageClass=grows").stderr
    for node in range(3):
        cluster.wait_for("wait", f"pvc/data-millstream-{node}", "--for=jsonpath={.status.phase}=Bound")
        cluster.wait_for("get", "pod", f"millstream-{node}")
    own = "--selector=app.kubernetes.io/instance=millstream"
    pods = [each["metadata"]["uid"] for each in cluster.resources("pods", own)]

    enlarged = cluster.shell(f"cd '{ROOT}'{commands}")

    assert enlarged.returncode == 0, enlarged.stderr
    cluster.wait_for("wait", "statefulset/millstream", "--for=jsonpath={.status.updatedReplicas}=3")
    assert [each["spec"]["resources"]["requests"]["storage"] for each in cluster.resources("pvc", own)] == ["50Gi"] * 3
    assert [each["metadata"]["uid"] for each in cluster.resources("pods", own)] == pods
