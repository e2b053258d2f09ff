"""The operator can log in to a recovered node, and use it with the settings of its former cluster."""

import io
import shutil
from contextlib import closing

import pytest
from support.processes.ports import free_ports
from support.thread_node import ThreadNode
from support.waiting import DEADLINE_S

from millstream.broker.client.client import Bootstrap, Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.offsets import committed_offsets
from millstream.broker.controller.placement import possible_replication_factor
from millstream.broker.metadata_log import begin_new_cluster
from millstream.broker.security.client import ClientSecurity, login_with
from millstream.wal import OsFilesystem

MECHANISM = "SCRAM-SHA-256"


@pytest.fixture
def node(tmp_path):
    return ThreadNode(tmp_path / "node")


@pytest.fixture
def set_password(node, message, monkeypatch):
    def set_password(password, code=0):
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(f"{password}\n".encode())))
        return message("users", "set", "admin", "--data", node.data, code=code)

    return set_password


def recover(node, message):
    shutil.rmtree(node.data / "metadata")
    return message("recover", "--data", node.data)


def log_in(port, password):
    security = ClientSecurity(new_login=login_with(MECHANISM, "admin", password), user="admin")
    with closing(Client(Bootstrap([("127.0.0.1", port)], DEADLINE_S, security))) as client:
        return client.brokers()


def test_recovered_cluster_has_only_the_users_that_the_operator_creates(node, message, set_password):
    [port] = free_ports(1)
    node.settings["listeners"] += f",SASL_PLAINTEXT://127.0.0.1:{port}"
    node.settings["sasl.enabled.mechanisms"] = MECHANISM
    set_password("leaked")
    with node:
        node.create("orders", "a")

    recover(node, message)
    with node, pytest.raises(ClientError):
        log_in(port, "leaked")

    for password in ("before the first start", "after it"):
        set_password(password)
        with node:
            assert log_in(port, password)
            set_password("while it runs", code=1)
    recover(node, message)
    with node:
        assert not node.services.metadata.image.scram_credentials


def test_users_of_a_stopped_node_change_only_if_it_is_a_recovered_clusters_only_voter(node, message, set_password):
    with node:
        node.create("orders", "a")
    assert "belongs to a cluster already" in set_password("secret", code=1)

    recover(node, message)
    begin_new_cluster(OsFilesystem(), str(node.data / "metadata"), [1, 2, 3], lambda image: image)
    assert "belongs to a cluster already" in set_password("secret", code=1)


@pytest.mark.exhaustive
def test_single_node_copies_topics_and_serves_groups_despite_a_replication_factor_of_three(node, message, tmp_path):
    with node:
        node.create("orders", "a")
        assert possible_replication_factor(node.services.metadata.image, 3) == 3
    recover(node, message)
    node.settings |= {"default.replication.factor": "3", "offsets.topic.replication.factor": "3"}

    with node, ThreadNode(tmp_path / "temporary") as temporary:
        temporary.create("payments", "b")
        message("mirrors", "create", "rescue", "--from", temporary.bootstrap, "--once", "-b", node.bootstrap)

        assert (node.read("payments"), committed_offsets(node.client, "group")) == ("b", {})
