#!/usr/bin/env python3
"""Runs the Helm chart in a real Kubernetes cluster on this machine, with the workload of tests/support/deployments.
Then, while a client writes, a pod is deleted, and all nodes restart with a second process.

    .venv/bin/python scripts/try_kubernetes.py [--tls]

Needs root, containerd, nftables, micromamba, and a Docker engine to build the image. MILLSTREAM_TEST_IMAGE names one
that is ready. The cluster has its own network and control group, changes no setting of the kernel, and ends with this
program. The exit status is 0 if the workload passes and no acknowledged record is lost.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack
from pathlib import Path

PROJECT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(PROJECT), str(PROJECT / "tests")]

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition  # noqa: E402
from confluent_kafka.admin import AdminClient, NewTopic  # noqa: E402
from support.deployments.chart import PODS, ChartRelease  # noqa: E402
from support.deployments.control_groups import hierarchies, own_control_group  # noqa: E402
from support.deployments.volumes import mounted_volume  # noqa: E402
from support.deployments.workload import Client, Workload, write_certificates  # noqa: E402
from support.toolchains.docker_image import BASE_IMAGE, millstream_image  # noqa: E402
from support.toolchains.installs import run  # noqa: E402
from support.toolchains.kubernetes import KubernetesControlPlane, packages  # noqa: E402

CHART = str(PROJECT / "examples" / "deployment" / "helm")
ADDRESS = "10.244.0.1"
PAUSE = "localhost/pause:1"
# The kubelet would set these for the whole machine. It sees files with these values instead.
KERNEL_SETTINGS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/keys/root_maxbytes": 25_000_000,
}
RESOLVER = f"nameserver {ADDRESS}\nsearch default.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n"
CONTAINERD = """
version = 2
root = "{directory}/containerd"
state = "{directory}/state"
[plugins."io.containerd.internal.v1.opt"]
path = "{directory}/opt"
[grpc]
address = "{directory}/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause}"
restrict_oom_score_adj = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "{packages}/lib/cni"
conf_dir = "{directory}/network"
"""
COREDNS = """
. {{
  bind {address}
  kubernetes cluster.local {{
    kubeconfig {config} test
  }}
}}
"""


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--tls", action="store_true", help="install the chart with values-tls.yaml")
    parser.add_argument("--inside", nargs=3, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.inside:
        name, image, group = options.inside
        return in_namespace(Path(name), image, group, uses_tls=options.tls)
    packages()  # the cluster's network reaches no registry
    with tempfile.TemporaryDirectory(prefix="millstream-kubernetes-") as name:
        directory = Path(name)
        image = millstream_image("millstream:kubernetes")
        dockerfile = f'FROM {BASE_IMAGE}\nCMD ["sleep", "infinity"]\n'
        subprocess.run(["docker", "build", "--quiet", "--tag", PAUSE, "-"], input=dockerfile, text=True, check=True)
        run("docker", "save", "--output", "images.tar", image, PAUSE, directory=directory)
        # Everything in the cluster ends with the first process of the new namespace.
        separate = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
        with own_control_group(hierarchies()) as group:
            return subprocess.run([*separate, sys.executable, *sys.argv, "--inside", name, image, group]).returncode


def in_namespace(directory: Path, image: str, group: str, *, uses_tls: bool) -> int:
    prepare_network(directory)
    hide_kernel_settings(directory)
    with ExitStack() as stack:
        volumes = [stack.enter_context(mounted_volume(directory / f"volume-{number}")) for number in range(3)]
        cluster = stack.enter_context(KubernetesControlPlane(directory))
        start_machine(cluster, directory, group)
        for volume in volumes:
            create_volume(cluster, directory, volume.path)
        repository, _, tag = image.rpartition(":")
        values = [f"--set=image.repository={repository},image.tag={tag},resources.requests.cpu=100m"]
        tls: Client = {}
        if uses_tls:
            tls = write_certificates(directory, "millstream", "*.millstream-nodes.default.svc")
            files = [f"--from-file={directory}/{name}.pem" for name in ("node", "authority")]
            kubectl(cluster, "create", "secret", "generic", "millstream-tls", *files)
            values.append(f"--values={CHART}/values-tls.yaml")
        release = ChartRelease(cluster, directory / "containerd.sock", volumes, tls)
        installed = cluster.helm("install", "millstream", CHART, *values, "--wait", "--timeout=5m")
        assert installed.returncode == 0, installed.stderr + cluster.kubectl("events").stdout + release.log()
        Workload(release, megabytes=100).run()
        return restart_while_writing(cluster, release.clients[0])


def restart_while_writing(cluster: KubernetesControlPlane, client: Client) -> int:
    admin = AdminClient(client)
    admin.create_topics([NewTopic("numbers", 1, 3)])["numbers"].result()
    writer = Writer(client)
    writer.start()
    kubectl(cluster, "delete", "pod", "millstream-1")
    kubectl(cluster, "wait", "pod", PODS, "--for=condition=Ready", "--timeout=120s")
    # Restarts the nodes one after the other, and some partitions move to the new processes.
    upgraded = cluster.helm("upgrade", "millstream", CHART, "--reuse-values", "--set=processes=2")
    assert upgraded.returncode == 0, upgraded.stderr
    kubectl(cluster, "rollout", "status", "statefulset/millstream", "--timeout=10m")
    lost = writer.stop_and_count_lost()
    print(f"{len(writer.acknowledged)} records acknowledged, {len(writer.errors)} failed, {lost} lost")
    return 0 if writer.acknowledged and not lost else 1


def kubectl(cluster: KubernetesControlPlane, *arguments: str) -> None:
    outcome = cluster.kubectl(*arguments)
    print(f"kubectl {' '.join(arguments)}\n{outcome.stdout}{outcome.stderr}", flush=True)
    assert outcome.returncode == 0


def prepare_network(directory: Path) -> None:
    """The machine and its pods share a bridge. The cluster's own DNS server answers on it."""
    (directory / "resolv.conf").write_text(RESOLVER)
    for command in (
        "ip link set lo up",
        "ip link add cni0 address 02:00:00:00:00:01 type bridge",  # or its address would change with the pods
        f"ip address add {ADDRESS}/16 dev cni0",
        "ip link set cni0 up",
        f"ip route add default via {ADDRESS}",
        "sysctl -qw net.ipv4.ip_forward=1",
        f"mount --bind {directory}/resolv.conf /etc/resolv.conf",
        # Programs write to these directories, whatever their settings are.
        "mount --types tmpfs tmpfs /run",
        "mount --types tmpfs tmpfs /var/log",
        "mount --types tmpfs tmpfs /var/lib",
        "mount --types tmpfs tmpfs /usr/libexec",
        "mkdir kubelet",
        f"mount --bind --mkdir {directory}/kubelet /var/lib/kubelet",
        "mount --make-rshared /var/lib/kubelet",
    ):
        run(*command.split(), directory=directory)


def hide_kernel_settings(directory: Path) -> None:
    for name, value in KERNEL_SETTINGS.items():
        file = directory / name.replace("/", ".")
        file.write_text(f"{value}\n")
        run("mount", "--bind", str(file), f"/proc/sys/{name}", directory=directory)


def start_machine(cluster: KubernetesControlPlane, directory: Path, group: str) -> None:
    """Start everything that runs pods. They run below the control group `group`."""
    addresses = {"type": "host-local", "dataDir": f"{directory}/addresses", "subnet": "10.244.0.0/16"}
    addresses |= {"rangeStart": "10.244.0.10", "routes": [{"dst": "0.0.0.0/0"}]}
    bridge = {"type": "bridge", "bridge": "cni0", "isGateway": True, "hairpinMode": True, "ipam": addresses}
    (directory / "network").mkdir()
    network = {"cniVersion": "0.4.0", "name": "pods", "plugins": [bridge]}
    (directory / "network" / "pods.conflist").write_text(json.dumps(network))
    settings = CONTAINERD.format(directory=directory, packages=cluster.packages, pause=PAUSE)
    (directory / "containerd.toml").write_text(settings)
    (directory / "Corefile").write_text(COREDNS.format(address=ADDRESS, config=cluster.config))
    socket = directory / "containerd.sock"
    kubelet = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "address": ADDRESS,
        "containerRuntimeEndpoint": f"unix://{socket}",
        "cgroupDriver": "cgroupfs",
        "cgroupRoot": f"/{group}",
        "protectKernelDefaults": True,
        "imageGCHighThresholdPercent": 100,
        "failCgroupV1": False,
        "failSwapOn": False,
        "clusterDNS": [ADDRESS],
        "clusterDomain": "cluster.local",
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
        "authorization": {"mode": "AlwaysAllow"},
        "evictionHard": {"memory.available": "0%", "nodefs.available": "0%"},
    }
    (directory / "kubelet.json").write_text(json.dumps(kubelet))

    cluster.start("containerd", f"--config={directory}/containerd.toml")
    while not socket.exists():
        time.sleep(0.1)
    run("ctr", f"--address={socket}", "--namespace=k8s.io", "images", "import", "images.tar", directory=directory)
    client = f"--kubeconfig={cluster.config}"
    cluster.start("kube-scheduler", client, "--bind-address=127.0.0.1", "--leader-elect=false")
    cluster.start("coredns", f"-conf={directory}/Corefile")
    cluster.start(
        "kube-proxy", client, "--proxy-mode=nftables", "--hostname-override=machine", "--conntrack-max-per-core=0"
    )
    cluster.start(
        "kubelet", client, f"--config={directory}/kubelet.json", "--hostname-override=machine", f"--node-ip={ADDRESS}"
    )
    cluster.wait_for("wait", "node/machine", "--for=condition=Ready", "--timeout=5s")


def create_volume(cluster: KubernetesControlPlane, directory: Path, path: Path) -> None:
    on_machine = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["machine"]}
    volume = {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": path.parent.name},
        "spec": {
            "capacity": {"storage": "10Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(path)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_machine]}]}},
        },
    }
    file = directory / f"{path.parent.name}.json"
    file.write_text(json.dumps(volume))
    kubectl(cluster, "apply", f"--filename={file}")


class Writer(threading.Thread):
    """Writes numbers with acks=all until it is stopped."""

    def __init__(self, client: Client) -> None:
        super().__init__(daemon=True)
        self._client = client
        self._ended = threading.Event()
        self.acknowledged: set[int] = set()
        self.errors: list[KafkaError] = []

    def run(self) -> None:
        producer = Producer({**self._client, "enable.idempotence": True})
        number = 0
        while not self._ended.is_set():
            producer.produce("numbers", str(number), partition=0, on_delivery=self._delivered)
            number += 1
            producer.poll(0.001)
        producer.flush()

    def _delivered(self, error: KafkaError | None, message: Message) -> None:
        if error is not None:
            self.errors.append(error)
        else:
            self.acknowledged.add(int(message.value() or b""))

    def stop_and_count_lost(self) -> int:
        self._ended.set()
        self.join()
        settings = {**self._client, "group.id": "check", "enable.partition.eof": True}
        consumer = Consumer(settings)
        consumer.assign([TopicPartition("numbers", 0, 0)])
        found: set[int] = set()
        while (message := consumer.poll(60)) is not None and message.error() is None:
            found.add(int(message.value() or b""))
        consumer.close()
        return len(self.acknowledged - found)


if __name__ == "__main__":
    sys.exit(main())
