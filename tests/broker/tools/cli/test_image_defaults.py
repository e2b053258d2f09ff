"""The defaults of the Docker image rank below the user's settings, and never abandon data."""

import os
import re
import shutil
from contextlib import contextmanager, nullcontext

import pytest
from style.source_files import ROOT

from millstream.broker.client.errors import ClientError
from millstream.broker.config import ConfigError, load_config
from millstream.broker.platform.data_directory import DirectoryLock
from millstream.broker.tools.cli.announcement import ANNOUNCEMENT_FILE, RUN_DIRECTORY
from millstream.broker.tools.cli.health import PORT_FILE
from millstream.broker.tools.cli.image.defaults import plan_start
from millstream.broker.tools.cli.image.properties import STOCK_FILE
from millstream.broker.tools.cli.image.volumes import USUAL_VOLUMES

MOUNTED_FILE = "mnt/shared/config/server.properties"


class Container:
    """The files of a container, in a directory."""

    def __init__(self, root):
        self.root = root
        self.write("proc/self/mountinfo", "1 0 0:1 / / rw - overlay overlay rw\n")
        self.write("proc/sys/net/core/somaxconn", "")  # as in a network namespace
        self.write(PORT_FILE[1:], "")
        self.mount("data", volume="a" * 64)

    def write(self, name, text):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        with (self.root / name).open("a") as file:
            file.write(text)

    def mount(self, directory, volume="named", options="rw", filesystem="ext4"):
        (self.root / directory).mkdir(parents=True, exist_ok=True)
        target = directory.replace(" ", r"\040")
        source = f"/volumes/{volume}/_data"
        self.write("proc/self/mountinfo", f"2 1 8:1 {source} /{target} {options} - {filesystem} /dev/sda1 rw\n")

    def add_data(self, directory):
        self.write(f"{directory}/meta.properties", "")
        (self.root / directory / "metadata").mkdir()

    @contextmanager
    def running_in(self, directory):
        lock = DirectoryLock(str(self.root / directory))
        lock.claim()
        try:
            yield
        finally:
            lock.release()

    def start_node(self, node_id, log_dirs):
        file = self.root / "node.properties"
        file.write_text(f"node.id={node_id}\n" + (log_dirs and f"log.dirs={self.root}/{log_dirs}"))
        self.start(file=str(file))
        return self.directory

    def start(self, *settings, file=None, **variables):
        environ = {"KAFKA_ADMIN_PORT": "9644", **variables}
        self.config = plan_start(config_file=file, environ=environ, settings=settings, root=self.root).prepare()
        self.directory = self.config.data_directory.removeprefix(f"{self.root}/")
        self.log = "\n".join(self.config.warnings).replace(str(self.root), "")


@pytest.fixture
def container(tmp_path):
    return Container(tmp_path.resolve())


@pytest.mark.parametrize("volume", USUAL_VOLUMES)
def test_data_goes_to_a_volume_on_a_usual_directory(container, volume):
    container.mount(volume)
    container.start(KAFKA_LOG_DIRS="")
    assert container.directory == f"{volume}/millstream"
    assert "data" not in container.log


@pytest.mark.parametrize("file", ["docker/image/install-links", "docs/guides/docker.md"])
def test_image_and_reference_have_every_usual_directory(file):
    assert set(USUAL_VOLUMES) <= set(re.findall(r"/([\w/-]+)", (ROOT / file).read_text()))


@pytest.mark.parametrize(
    ("volume", "wanted"), [("bitnami/kafka/data", "bitnami/kafka/data/millstream"), ("records", "records")]
)
def test_data_outside_of_the_users_volume_stops_the_start_until_it_is_moved(container, volume, wanted):
    container.mount(volume)
    if wanted == volume:
        container.write(MOUNTED_FILE, f"log.dirs={container.root / wanted}")
    container.start()
    assert container.directory == wanted

    container.add_data("data")
    with pytest.raises(ClientError, match=f"copy the contents of .*/data to .*/{wanted}, and set KAFKA_LOG_DIRS"):
        container.start()

    container.add_data(wanted)  # the copy may be incomplete
    with pytest.raises(ClientError, match="has data too"):
        container.start()

    container.start(KAFKA_LOG_DIRS=str(container.root / wanted))
    assert container.directory == wanted


@pytest.mark.parametrize(
    ("volumes", "in_file", "used"),
    [
        (["bitnami", "bitnami/kafka/data"], "", "bitnami/millstream"),
        (["var/lib/kafka/data"], "var/lib/kafka/data", "var/lib/kafka/data/millstream"),
    ],
)
def test_directory_with_data_stays_in_use_when_it_is_on_a_volume(container, volumes, in_file, used):
    for volume in volumes:
        container.mount(volume)
    container.write(MOUNTED_FILE, in_file and f"log.dirs={container.root / in_file}")
    container.add_data(used)
    container.start()
    assert container.directory == used


@pytest.mark.parametrize(
    ("other", "has_data", "directory"),
    [("kafka", False, "data"), ("kafka", True, "kafka/millstream"), ("bitnami", False, "bitnami/millstream")],
)
def test_users_volume_on_data_outranks_an_unused_one_that_may_be_for_other_files(container, other, has_data, directory):
    container.mount("data")
    container.mount(other)
    if has_data:
        container.add_data(f"{other}/millstream")
    container.start()
    assert container.directory == directory


@pytest.mark.parametrize("value", ["{0}/a,{0}/b", '"{0}/a"', "$HOME/a", "{0}/file/a", "{0}/of-kafka"])
def test_unusable_directory_of_the_file_stops_the_start(container, value):
    for name in ("file", "of-kafka/meta.properties", "of-kafka/bootstrap.checkpoint"):
        container.write(name, "")
    container.write(MOUNTED_FILE, f"log.dirs={value.format(container.root)}")
    with pytest.raises(ClientError, match=r"Correct or remove log\.dirs"):
        container.start()


@pytest.mark.parametrize(
    ("in_file", "used"),
    [
        ("", ["data", "kafka/millstream"]),
        ("own", ["own", "data"]),
        ("own", ["data", "kafka"]),
        ("tmp", ["data", "kafka"]),
    ],
)
def test_two_directories_with_data_stop_the_start_until_a_variable_chooses(container, in_file, used):
    for volume in ("data", "kafka", "own"):
        container.mount(volume)
    container.write(MOUNTED_FILE, in_file and f"log.dirs={container.root / in_file}")
    container.add_data(used[0])
    container.start()
    assert container.directory == used[0]

    container.add_data(used[1])
    with pytest.raises(ClientError, match=r"both .* have data: set KAFKA_LOG_DIRS"):
        container.start()

    container.start(KAFKA_LOG_DIRS=str(container.root / used[1]))
    assert container.directory == used[1]


@pytest.mark.parametrize(
    ("volumes", "file", "directory"),
    [
        (["data"], "", "data"),
        (["var/lib/kafka/data"], "", "var/lib/kafka/data/millstream"),
        (["kafka"], "", "kafka/millstream"),
        ([], "", "tmp/logs"),
        (["scripts"], "scripts/start.sh", "tmp/logs"),
        (["data", "tmp"], "", "tmp/logs"),
        (["data", "tmp/logs"], "", "tmp/logs"),
        (["data"], "data/bootstrap.checkpoint", "tmp/logs"),
    ],
)
def test_usable_volume_outranks_only_an_empty_directory_that_is_on_no_volume(container, volumes, file, directory):
    for volume in volumes:
        container.mount(volume)
    if file:
        container.write(file, "")
    container.write(MOUNTED_FILE, f"log.dirs={container.root}/tmp/logs")
    container.start()
    assert container.directory == directory
    assert ("/tmp/logs is on no volume" in container.log) == (directory != "tmp/logs")

    container.add_data(directory)
    container.start()
    assert container.directory == directory


def test_volume_never_replaces_a_directory_with_data(container):
    container.mount("data")
    container.add_data("tmp/logs")
    container.write(MOUNTED_FILE, f"log.dirs={container.root}/tmp/logs")
    with pytest.raises(ClientError, match=r"Do not remove this container: copy the contents of .*/tmp/logs"):
        container.start()


@pytest.mark.parametrize(
    ("volume", "has_data", "directory"),
    [("kafka", False, "tmp/logs"), ("kafka", True, "kafka/millstream"), ("data", False, "data")],
)
def test_brokers_can_share_a_volume_for_their_files_unless_it_was_for_data(container, volume, has_data, directory):
    container.mount(volume)
    container.write(f"{volume}/config/broker-1.properties", f"log.dirs={container.root}/tmp/logs")
    if has_data:
        container.add_data(directory)

    container.start(file=f"{container.root}/{volume}/config/broker-1.properties")

    assert container.directory == directory
    assert ("the volume on /kafka is not used" in container.log) == (directory == "tmp/logs")


@pytest.mark.parametrize("volume", ["data", "var/lib/kafka/data", "kafka"])
@pytest.mark.parametrize("nodes", [["1a", "2b", "3c"], ["1a", "2a"], ["1a", "1b"]], ids="-".join)
def test_nodes_that_share_a_volume_keep_separate_directories_in_any_order(container, volume, nodes):
    def directory_of(node):
        container.write(node, f"node.id={node[0]}\nlog.dirs={container.root}/{node[1]}\n")
        container.start(file=f"{container.root}/{node}")
        assert "is not used" not in container.log
        assert ("belongs to a node with another" in container.log) == (node != nodes[0])
        return container.directory

    container.mount(volume)
    first = {node: directory_of(node) for node in nodes}
    assert len(set(first.values())) == len(nodes)
    assert all(directory.startswith(volume) for directory in first.values())

    for directory in first.values():
        container.add_data(directory)
    assert {node: directory_of(node) for node in reversed(nodes)} == first


@pytest.mark.parametrize(
    ("node_id", "log_dirs"),
    [(1, ""), (1, "data"), (1, "tmp/other"), (1, "data/kafka"), (1, "own"), (2, "tmp/other"), (2, "own")],
)
def test_node_keeps_its_data_when_log_dirs_changes(container, node_id, log_dirs):
    container.mount("data")
    container.mount("own")
    used = {each: container.start_node(each, "tmp/logs") for each in (1, 2)}
    for directory in used.values():
        container.add_data(directory)

    assert container.start_node(node_id, log_dirs) == used[node_id]
    with container.running_in(used[node_id]):
        assert container.start_node(node_id, log_dirs) == used[node_id]
        assert container.start_node(node_id, "tmp/logs") == used[node_id]


@pytest.mark.parametrize("log_dirs", ["tmp/other", "own"])
def test_node_gets_its_own_directory_beside_a_running_node_with_its_id(container, log_dirs):
    container.mount("data")
    container.mount("own")
    container.add_data(container.start_node(1, "tmp/logs"))

    with container.running_in("data"):
        second = container.start_node(1, log_dirs)

    assert second != "data"
    container.add_data(second)
    assert container.start_node(1, log_dirs) == second


@pytest.mark.parametrize("log_dirs", ["tmp/logs", "own"])
def test_node_leaves_the_data_of_a_stopped_node_with_another_id(container, log_dirs):
    container.mount("data")
    container.mount("own")
    container.add_data(container.start_node(11, "tmp/logs"))
    assert container.start_node(1, log_dirs) != "data"


def test_unclaimed_data_stays_in_use_whatever_the_file_says(container):
    container.mount("data")
    container.add_data("data")
    for name in ("first", "second"):
        container.write(MOUNTED_FILE, f"log.dirs={container.root}/{name}\n")
        container.start()
        assert container.directory == "data"


@pytest.mark.parametrize(
    ("pattern", "replacement", "host", "controller_ports"),
    [
        ("no such line", "", "127.0.0.1", []),
        ("^advertised.listeners=.*", "advertised.listeners=PLAINTEXT://kafka:9092", "kafka", []),
        ("^#advertised.listeners=.*", "advertised.listeners=PLAINTEXT://kafka:9092", "kafka", []),
        ("localhost", "kafka", "kafka", [9093]),
        (r"\Z", "advertised.listeners=PLAINTEXT://kafka:9092,CONTROLLER://kafka:9093", "kafka", [9093]),
        ("^listeners=.*", "listeners=PLAINTEXT://:9092,CONTROLLER://:29093", "127.0.0.1", [29093]),
    ],
)
def test_scripts_can_edit_the_stock_file(container, pattern, replacement, host, controller_ports):
    container.write("server.properties", re.sub(pattern, replacement, STOCK_FILE, flags=re.MULTILINE))

    container.start(file=f"{container.root}/server.properties")

    assert [each.host for each in container.config.advertised_listeners] == [host]
    assert [each.port for each in container.config.controller_listeners] == controller_ports
    assert container.directory == "data"


@pytest.mark.parametrize(
    ("text", "ports"),
    [
        (STOCK_FILE, [19092]),
        (STOCK_FILE + "listeners=PLAINTEXT://:9092,CONTROLLER://:9093", [9092]),
        ("listeners=PLAINTEXT://:9092,CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER", [9092]),
    ],
    ids=["unchanged", "appended", "own file"],
)
def test_stock_line_counts_only_when_the_user_wrote_it(container, text, ports):
    container.write("server.properties", text)
    container.start(file=f"{container.root}/server.properties", KAFKA_ADVERTISED_LISTENERS="PLAINTEXT://kafka:19092")
    assert [each.port for each in container.config.listeners] == ports


def test_volume_outranks_tmp_in_memory_unless_a_variable_names_it(container):
    container.mount("data")
    (container.root / "tmp/logs").mkdir(parents=True)
    container.write("proc/self/mountinfo", "3 1 0:9 / /tmp rw shared:1 - tmpfs tmpfs rw\n")
    container.write(MOUNTED_FILE, f"log.dirs={container.root}/tmp/logs")
    container.start()
    assert container.directory == "data"

    container.start(KAFKA_LOG_DIRS=f"{container.root}/tmp/logs")
    assert container.directory == "tmp/logs"


def test_volume_of_another_user_stops_the_start(container, monkeypatch):
    container.mount("records")
    container.write(MOUNTED_FILE, f"log.dirs={container.root}/records")
    # Root may write everywhere, so permissions cannot show this.
    access, user = os.access, os.getuid() + 1
    monkeypatch.setattr(os, "getuid", lambda: user)
    monkeypatch.setattr(
        os, "access", lambda path, mode: access(path, mode) and not (mode & os.W_OK and str(path).endswith("records"))
    )
    with pytest.raises(ClientError, match="Run it as the owner"):
        container.start()

    container.add_data("records")
    with pytest.raises(ClientError, match="Run it as the owner"):
        container.start()


def test_anonymous_volume_of_containerd_outranks_no_volume_of_the_user(container):
    container.write("proc/self/mountinfo", f"2 1 8:1 /containers/c/volumes/{'b' * 64} /data rw - ext4 /dev/sda1 rw\n")
    container.mount("kafka")
    container.start()
    assert container.directory == "kafka/millstream"


def test_other_files_in_the_default_directory_do_not_count_as_data(container):
    container.write(MOUNTED_FILE, f"log.dirs={container.root}/data/kafka-1")
    container.write("data/metadata/users.csv", "")
    container.add_data("data/kafka-1")
    container.start()
    assert container.directory == "data/kafka-1"
    assert "data" not in container.log


@pytest.mark.parametrize("directory", ["kafka", "kafka/millstream"])
def test_volume_with_data_stays_in_use_when_another_is_added(container, directory):
    container.mount("kafka")
    container.add_data(directory)
    container.mount("bitnami")
    container.start()
    assert container.directory == directory
    assert "the volume on /bitnami is not used" in container.log


@pytest.mark.parametrize(
    ("volume", "file"),
    [
        ("var/lib/kafka/data", ""),
        ("data", ".gitkeep"),
        ("var/lib/millstream/data", ""),
        ("srv/my records", "lost+found/.empty"),
        ("srv/old", "meta.properties metadata/log"),
        ("bitnami", "kafka/data/meta.properties"),
    ],
)
def test_start_is_refused_when_the_data_would_miss_its_volume(container, volume, file):
    container.mount(volume)
    for name in file.split():
        container.write(f"{volume}/{name}", "")
    with pytest.raises(ClientError, match=f"not in the volume on .*/{volume}\\. KAFKA_LOG_DIRS="):
        container.start(KAFKA_LOG_DIRS=f"{container.root}/tmp/logs")
    assert not (container.root / "tmp/logs").exists()

    container.mount("tmp/logs")
    container.start(KAFKA_LOG_DIRS=f"{container.root}/tmp/logs")


@pytest.mark.parametrize("volume", ["var/lib/kafka/data/broker-1", "bitnami/records", "data/kafka"])
def test_volume_below_a_path_for_data_is_used_and_stays_in_use(container, volume):
    container.mount(volume)
    container.start()
    assert (container.directory, "volume" in container.log) == (f"{volume}/millstream", False)

    container.add_data(container.directory)
    container.mount("kafka")
    container.start()
    assert container.directory == f"{volume}/millstream"


def test_volume_stays_in_use_after_its_visible_files_were_deleted(container):
    container.mount("kafka/broker-1")
    for name in (".lock", ".backup.lock", f"{RUN_DIRECTORY}/{ANNOUNCEMENT_FILE}"):  # what `rm -r millstream/*` leaves
        container.write(f"kafka/broker-1/millstream/{name}", "")
    container.start()
    assert container.directory == "kafka/broker-1/millstream"


def test_volume_below_a_path_for_data_does_not_outrank_one_on_such_a_path(container):
    container.mount("data")
    container.mount("data/backups")
    container.mount("data/other-node")
    container.add_data("data/other-node")
    container.start()
    assert (container.directory, "volume" in container.log) == ("data", False)


@pytest.mark.parametrize("parent", ["kafka", "srv"])
@pytest.mark.parametrize(
    ("name", "file", "mount"),
    [
        ("scripts", "init/topics.sh", {}),
        ("config", "", {}),
        ("setup", "", {"options": "ro,relatime"}),
        ("cache", "", {"filesystem": "tmpfs"}),
        ("cache", "", {"volume": "b" * 64}),
    ],
)
def test_volume_that_is_not_free_for_data_is_not_used_and_stops_nothing(container, parent, name, file, mount):
    container.mount(f"{parent}/{name}", **mount)
    if file:
        container.write(f"{parent}/{name}/{file}", "")
    container.start()
    assert (container.directory, "volume" in container.log) == ("data", False)


@pytest.mark.parametrize(
    ("volume", "file", "is_reported"),
    [
        ("kafka", "scripts/start.sh", True),
        ("data", "orders.csv", True),
        ("app/test-data", "orders.csv", True),
        ("old-kafka", "meta.properties", True),
        ("backup", "backup.json meta.properties metadata/log", True),
        ("scripts", "create-topics.sh", False),
        ("etc/kafka/secrets", "", False),
    ],
)
def test_unused_volume_is_reported_when_it_may_be_meant_for_data(container, volume, file, is_reported):
    container.mount(volume)
    for name in file.split():
        container.write(f"{volume}/{name}", "")
    container.start(f"log.dirs={container.root}/elsewhere")
    assert container.directory == "elsewhere"
    assert re.findall("the volume on /(.*) is not used", container.log) == [volume] * is_reported


@pytest.mark.parametrize(
    ("line", "variables", "advertised", "bound_port"),
    [
        ("", {}, ("127.0.0.1", 9092), 9092),
        ("advertised.listeners=PLAINTEXT://a:1", {}, ("a", 1), 9092),
        ("advertised.listeners=PLAINTEXT://a:1", {"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://b:2"}, ("b", 2), 2),
        ("listeners=PLAINTEXT://a:1", {}, ("a", 1), 1),
        ("listeners=PLAINTEXT://:9092", {}, ("127.0.0.1", 9092), 9092),
        ("", {"KAFKA_ADVERTISED_HOST_NAME": "c", "KAFKA_ADVERTISED_PORT": "3"}, ("c", 3), 9092),
    ],
)
def test_default_address_counts_only_without_one_of_the_user(container, line, variables, advertised, bound_port):
    container.write(MOUNTED_FILE, line)
    container.start(**variables)
    assert container.config.advertised_endpoints({}) == {"PLAINTEXT": advertised}
    assert [listener.port for listener in container.config.listeners] == [bound_port]


@pytest.mark.parametrize(
    ("line", "variables"),
    [
        ("advertised.listeners=SSL://0.0.0.0:9092", {}),
        ("advertised.listeners=PLAINTEXT://0.0.0.0:9092", {}),
        ("", {"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://0.0.0.0:9092"}),
    ],
)
def test_invalid_address_stops_the_start(container, line, variables):
    container.write(MOUNTED_FILE, line)
    with pytest.raises(ConfigError, match="clients cannot connect"):
        container.start(**variables)


def test_several_advertised_listeners_of_a_file_bind_their_own_ports(container):
    container.write(MOUNTED_FILE, "advertised.listeners=PLAINTEXT://a:29092,HOST://localhost:9092\n")
    container.write(MOUNTED_FILE, "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,HOST:PLAINTEXT\n")
    container.start()
    assert [listener.port for listener in container.config.listeners] == [29092, 9092]


def test_admin_port_of_the_file_is_used_and_recorded_for_the_health_check(container):
    container.write(MOUNTED_FILE, "admin.port=9700")
    container.start()
    assert container.config.admin_port == int((container.root / PORT_FILE[1:]).read_text()) == 9700


def test_file_in_the_shared_directory_outranks_one_in_a_volume_of_bitnami(container):
    container.write("bitnami/kafka/config/server.properties", "num.partitions=3")
    container.start()
    assert container.config.num_partitions == 3

    container.write(MOUNTED_FILE, "num.partitions=7")
    container.start()
    assert container.config.num_partitions == 7


def test_init_scripts_stop_only_the_first_start(container):
    container.write("docker-entrypoint-initdb.d/README", "")
    container.start()

    container.write("docker-entrypoint-initdb.d/topics.sh", "")
    with pytest.raises(ConfigError, match="does not run the scripts"):
        container.start()

    container.add_data("data")
    container.start()


def test_file_in_another_directory_is_reported_when_it_has_settings(container):
    container.write("opt/kafka/config/server.properties", STOCK_FILE)
    container.start()
    assert "is not read" not in container.log

    container.write("opt/kafka/config/server.properties", "num.partitions=7\nlog.retention.check.interval.ms=300000")
    container.start()
    assert f"is not read. To use it, mount it on /{MOUNTED_FILE}" in container.log


@pytest.mark.parametrize(
    "line", ["log.retention.hours=-1", "log.retention.minutes=20000", "super.users=User:admin", "min.insync.replicas=2"]
)
def test_unread_file_stops_the_start_when_the_node_would_lack_a_protection(container, line):
    container.write("opt/bitnami/kafka/config/server.properties", line)
    with pytest.raises(ConfigError, match=f"is not read.* it sets {line.partition('=')[0]}"):
        container.start()

    container.start(line)
    container.start(file=f"{container.root}/opt/bitnami/kafka/config/server.properties")
    assert "is not read" not in container.log


@pytest.mark.parametrize(
    ("line", "is_refused"),
    [
        ("listeners=SASL_SSL://:9092", True),
        ("listener.security.protocol.map=SSL:SSL,PLAINTEXT:SASL_PLAINTEXT", True),
        ("controller.quorum.voters=1@a:9093,2@b:9093,3@c:9093", True),
        ("listeners=PLAINTEXT://0.0.0.0:9092", False),
        ("listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL", False),
        ("controller.quorum.voters=1@kafka:9093", False),
        ("log.dirs=/tmp/kafka-logs", False),
        ("log.retention.hours=24", False),
        ("log.flush.interval.ms=1000", False),
    ],
)
def test_unread_file_is_only_reported_when_the_node_is_as_safe_without_it(container, line, is_refused):
    container.write("opt/kafka/config/server.properties", line)
    with pytest.raises(ConfigError, match="is not read") if is_refused else nullcontext():
        container.start()

    container.write("opt/kafka/config/broker-1.properties", "num.partitions=3")
    container.start(file=f"{container.root}/opt/kafka/config/broker-1.properties")
    assert "is not read" in container.log


@pytest.mark.parametrize(
    ("variables", "hosts"),
    [
        ({}, ["127.0.0.1"]),
        ({"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://[::1]:1"}, ["::1"]),
        ({"KAFKA_ADVERTISED_LISTENERS": "OUT_PLAINTEXT://kafka:1,PLAINTEXT://127.0.0.1:2"}, ["0.0.0.0", "127.0.0.1"]),
        (
            {"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:1", "KAFKA_LISTENERS": "PLAINTEXT://0.0.0.0:1"},
            ["0.0.0.0"],
        ),
    ],
)
def test_only_chosen_ports_are_open_to_the_network_of_the_host(container, variables, hosts):
    variables |= {"KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:PLAINTEXT,OUT_PLAINTEXT:PLAINTEXT"}
    container.start(**variables)
    assert {container.config.admin_host, *(each.host for each in container.config.listeners)} == {"0.0.0.0"}

    assert "loopback" not in container.log

    container.write("proc/sys/net/core/netdev_max_backlog", "")
    container.write("proc/cmdline", "BOOT_IMAGE=/vmlinuz root=/dev/mapper/root my_agent.log=1 ro quiet\n")
    container.start(**variables)
    assert (container.config.admin_host, [each.host for each in container.config.listeners]) == ("127.0.0.1", hosts)
    assert ("set KAFKA_LISTENERS=" in container.log) == (hosts != ["0.0.0.0"])


def test_ports_stay_on_loopback_when_the_kernel_shows_nothing_about_the_network(container):
    shutil.rmtree(container.root / "proc/sys")
    container.start()
    assert {container.config.admin_host, *(each.host for each in container.config.listeners)} == {"127.0.0.1"}


@pytest.mark.parametrize(
    ("variables", "host"), [({}, "0.0.0.0"), ({"KAFKA_LISTENERS": "PLAINTEXT://127.0.0.1:9092"}, "127.0.0.1")]
)
@pytest.mark.parametrize("word", ["init=/sbin/vminitd", "systemd.unit=kata-containers.target", "agent.log=debug"])
def test_ports_are_open_in_a_virtual_machine_unless_the_listener_is_on_loopback(container, variables, host, word):
    container.write("proc/cmdline", f"console=hvc0 {word} ro\n")
    container.write("proc/sys/net/core/netdev_max_backlog", "")  # it has no network namespace
    container.start(**variables)
    assert {container.config.admin_host, *(each.host for each in container.config.listeners)} == {host}


@pytest.mark.parametrize(
    "variable", ["KAFKA_ADVERTISED_HOSTNAME", "KAFKA_CFG_NUM_PARTITION", "KAFKA_OFFSET_TOPIC_REPLICATION_FACTOR"]
)
def test_misspelled_variable_is_a_warning_only_in_the_image(container, variable):
    container.start(**{variable: "1"})
    assert re.search(f"{variable} .* did you mean .* ignored", container.log)
    with pytest.raises(ConfigError, match=variable):
        load_config(environ={variable: "1"})


@pytest.mark.parametrize(
    ("variable", "value"),
    [
        ("KAFKA_SSL_CLIENT_AUT", "required"),
        ("KAFKA_AUTORIZER_CLASS_NAME", "kafka.security.authorizer.AclAuthorizer"),
        ("KAFKA_ADVERTISED_LISTENER", "SASL_SSL://kafka:9092"),
        ("KAFKA_MIN_INSYNC_REPLICA", "2"),
        ("KAFKA_CFG_LOG_RETENTION_HOUR", "-1"),
        ("KAFKA_LOGS_DIRS", "/records"),
    ],
)
def test_misspelled_variable_stops_the_start_when_it_concerns_security_or_durability(container, variable, value):
    with pytest.raises(ConfigError, match=variable):
        container.start(**{variable: value})
