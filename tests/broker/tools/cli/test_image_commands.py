"""The commands that scripts expect in the Docker image. These tests need no Docker engine."""

import subprocess
import sys
from pathlib import Path

import pytest
from style.source_files import ROOT
from support.processes.ports import free_ports

from millstream.broker.tools.cli.image.cub import main as cub

pytestmark = pytest.mark.slow

# Arguments: an empty directory, the checkout, the virtual environment, Python's installation, and a script.
IN_IMAGE = """
set -e
mount -t tmpfs image "$1" && cd "$1" || exit
mkdir -p changes scratch usr etc opt dev
mount -t overlay image -o lowerdir=/usr,upperdir=changes,workdir=scratch usr
touch dev/null
mount --bind /dev/null dev/null
echo mounted
ln -s usr/{bin,sbin,lib,lib64} .
for shared in "${@:2:3}"; do
    [ -e ".$shared" ] || { mkdir -p ".$shared" && mount --bind "$shared" ".$shared"; }
done
ln -s "$3" opt/millstream
cp /etc/ld.so.cache etc
echo millstream:x:0:0::/data:/bin/sh >etc/passwd
echo root:x:0: >etc/group
echo PATH=/usr/local/bin:/usr/bin >etc/profile
cp "$2"/docker/image/* usr/local/bin
chroot . /usr/local/bin/install-links
chroot . bash -lc "$5"
"""


@pytest.mark.exhaustive
@pytest.mark.skipif(sys.platform != "linux", reason="needs a mount namespace")
def test_login_shell_finds_the_commands(broker, tmp_path):
    script = f"""
        set -e
        type millstream /usr/bin/kafka-topics /opt/{{,bitnami/}}kafka/bin/kafka-topics.sh /run.sh
        /entrypoint.sh cub kafka-ready -b {broker.bootstrap} 1 60
        kafka-topics --bootstrap-server {broker.bootstrap} --create --topic from-login-shell \\
            --command-config /opt/bitnami/kafka/config/producer.properties
        ls /{{opt/kafka/config,etc/kafka}}/{{,kraft/}}server.properties
        kafka-storage.sh format -t from-script -c /opt/kafka/config/server.properties
        kafka-server-start.sh /etc/kafka/server.properties --version
    """
    shared = [ROOT, sys.prefix, Path(sys.executable).resolve().parents[1]]

    finished = subprocess.run(
        ["unshare", "--mount", "bash", "-c", IN_IMAGE, "-", tmp_path, *shared, script],
        env={"PATH": "/usr/sbin:/usr/bin"},
        capture_output=True,
        text=True,
    )

    if not finished.stdout.startswith("mounted"):
        pytest.skip(f"needs root and an overlay filesystem: {finished.stderr}")
    assert finished.returncode == 0, finished.stderr
    assert "Created topic from-login-shell" in finished.stdout + finished.stderr


def test_cub_succeeds_only_when_the_cluster_has_enough_brokers(broker, capfd):
    assert cub(["kafka-ready", "1", "60", "-b", broker.bootstrap]) == 0
    assert cub(["kafka-ready", "-b", broker.bootstrap, "2", "0"]) == 1
    assert cub(["kafka-ready", "-b", f"127.0.0.1:{free_ports(1)[0]}", "1", "0"]) == 1
    assert capfd.readouterr().err.count("is not ready after 0 s") == 2


def test_cub_says_what_replaces_zookeeper(capfd):
    assert cub(["kafka-ready", "-z", "127.0.0.1:2181", "1", "60"]) == 2
    assert "-b HOST:PORT" in capfd.readouterr().err
