"""Rehearses the procedures of the operations pages on a cluster that has everything.

Only what a page gives up may be missing afterwards, and a second cluster with the same store is unchanged.
"""

from __future__ import annotations

import copy
import json
import shutil

import pytest
from support.manual import Page, addresses, settings_of
from support.mirrors import connected
from support.processes.ports import free_ports
from support.rehearsal.model import BATCH_RECORDS, SOON_MS, local_start, read
from support.rehearsal.site import LASTING, SHARED, TOPICS, Site, group_offsets, millstream
from support.waiting import wait_until

from millstream.broker.client.mirrors import describe_mirror
from millstream.broker.client.offsets import end_offsets, first_offsets

pytestmark = [pytest.mark.exhaustive, pytest.mark.timeout(900)]

DATA = "/var/lib/millstream"
ORDERS = ("orders", 0)


@pytest.fixture
def site(tmp_path):
    with Site(tmp_path) as site:
        site.fill()
        yield site


def page_of(site, name, places):
    paths = {DATA: site.nodes[1].data_directory, "/backups": site.directory}
    remarks = {
        f"3 nodes, {count} partitions.": "3 nodes, …" for count in (2, 3)
    }  # health names the neighbour's objects
    return Page(name, site.directory, site.bootstrap, places | paths | remarks)


def segments(node, partition=ORDERS):
    return sorted((node.data_directory / "{}-{}".format(*partition)).glob("*.log"))


def corrupt(site, node, offset):
    """Change a byte of a record of orders-0. Returns its file and value."""
    value = site.model.records[ORDERS][offset][1]
    [path] = wait_until(lambda: [each for each in segments(node) if value in each.read_bytes()])
    with path.open("r+b") as segment:
        segment.seek(segment.read().index(value))
        segment.write(b"?")
    return path, value


def elect_unclean(site, *partitions):
    for one in partitions:
        command = f"partitions elect-leaders {one} --unclean --yes"
        wait_until(lambda command=command: "New leaders" in site.run(command, codes=(0, 1)), command)


# --- backups ----------------------------------------------------------------------------------------------------------


def test_backups_restore_the_cluster_and_deleted_topics(site):
    monday, others = site.other_cluster("copy"), f"{site.directory}/node-2.backup {site.directory}/node-3.backup"
    places = {"--data /tmp/monday": f"{others} --data {monday.data_directory}", "/tmp/monday": monday.data_directory}
    with page_of(site, "backup.md", places | {"9192": monday.port}) as page:
        page.run_through("--check")
        for node_id in (2, 3):
            millstream(f"backup {site.directory}/node-{node_id}.backup --data {site.nodes[node_id].data_directory}")
        saved = copy.deepcopy(site.model)
        site.go_on()
        restore_cluster(site, page, saved)
        assert "did not make" not in page.run_through("--as-new-cluster")
        restore_topics(site, page, saved, monday.start())
    site.check_with_neighbour()


def restore_cluster(site, page, saved):
    site.kill()
    site.lose_disks(2, 3)
    page.run_through("restore")
    for node_id in (2, 3):
        millstream(f"restore {site.directory}/node-{node_id}.backup --data {site.nodes[node_id].data_directory}")
    site.start()
    site.model = copy.deepcopy(saved)
    site.abort_transaction()
    site.check()


def restore_topics(site, page, saved, monday):
    """The copy has the settings of the original, and is used carelessly beside it."""
    deleted = ("orders", "users", "partly")
    site.run(f"topics delete {' '.join(deleted)}")
    site.cluster.wait_until_applied()
    with connected(monday.bootstrap) as client:
        used = copy.deepcopy(saved)
        used.write(client, "remote")
        used.wait_until_remote(client, "remote")
        first_local = local_start(client, ("partly", 0))
    millstream("topics delete single", monday.bootstrap)
    millstream("topics empty remote --yes", monday.bootstrap)
    millstream(f"records delete partly:0 --to-offset {first_local} --yes", monday.bootstrap)
    page.places["--topics orders"] = f"--topics '{'|'.join(deleted)}'"
    page.run_through("--once")
    site.model.records |= {one: saved.records[one] for one in saved.partitions(*deleted)}
    site.model.lose(("partly", 0), end=first_local)


# --- disks ------------------------------------------------------------------------------------------------------------


def test_runbook_frees_space_replaces_a_disk_and_repairs_replicas(site):
    node, [admin_port] = site.nodes[3], free_ports(1)
    node.settings["admin.port"] = str(admin_port)
    node.restart()
    places = {"--safe-to-stop": f"--safe-to-stop --port {admin_port}", "logs": "single", "topic orders": "topic remote"}
    with page_of(site, "disk-failure.md", places | {"clicks": "expired"}) as page:
        site.wait_until_healthy()
        free_space(site, page)
        site.go_on()
        page.run_through("--safe-to-stop")
        node.stop()
        site.lose_disks(3)
        site.start()
        elect_unclean(site, "single:0")
        page.repeat("cluster health")

        path, value = corrupt(site, node, 1)
        page.run_through("partitions check")
        assert value in path.read_bytes()
    site.commit_transaction()
    site.nodes[2].stop()
    for name in ("payments-0", "remote-0", "partly-0"):  # "A replica is offline"
        shutil.rmtree(site.nodes[2].data_directory / name)
    site.start()
    site.check_with_neighbour()


def free_space(site, page):
    page.run_through("configs alter")
    site.model.forget("expired")
    site.model.lose(("single", 0))
    site.model.settings["remote"]["retention.ms"] = "86400000"
    with site.client() as client:
        for one in site.model.partitions("remote"):
            start = wait_until(lambda one=one: first_offsets(client, [one])[one], "the old records expire")
            assert start <= sorted(site.model.records[one])[-BATCH_RECORDS]
            site.model.lose(one, end=start)


# --- disaster recovery ------------------------------------------------------------------------------------------------


def test_each_step_of_disaster_recovery_keeps_what_is_left(site):
    with page_of(site, "disaster-recovery.md", {}) as page:
        accept_the_loss(site, page)
        site.commit_transaction()
        site.check()
        keep_what_is_left(site, page)
        fetch_lost_metadata(site)
        site.check()
        continue_from_the_survivor(site, page)
        site.check()
        recover_without_metadata(site, page)
        site.check()
        restore_old_metadata(site)
    site.check_with_neighbour()


def accept_the_loss(site, page):
    """Nodes 3 and 4 lose their disks while node 2 is behind."""
    [port] = free_ports(1)
    controllers = ",".join(f"127.0.0.1:{each}" for each in site.cluster.controller_ports.values())
    broker = {"process.roles": "broker", "listeners": f"PLAINTEXT://127.0.0.1:{port}"}
    site.add_node(4, broker | {"controller.quorum.bootstrap.servers": controllers}, port)
    site.start()
    site.run("partitions move remote:0 --to 3,4 --execute")
    site.run("partitions move orders:0 --to 3,2 --replicas 2 --execute")
    site.nodes[2].stop()
    with site.client() as client:
        kept_end = end_offsets(client, [ORDERS])[ORDERS]
        site.model.write(client, "orders")
        for _ in range(3):
            site.model.expire(client, "expired")
    site.lose_disks(3, 4)
    site.start()
    page.repeat("--unclean")
    elect_unclean(site, "remote:0", "single:0", "expired:0")
    site.model.lose(ORDERS, kept_end)


def keep_what_is_left(site, page):
    node = site.nodes[1]
    site.run("partitions move orders:0 --to 1 --replicas 1 --execute")
    site.run("configs alter topic orders --set segment.ms=1")
    site.write("orders")
    node.restart()
    site.wait_until_healthy()
    last = max(site.model.records[ORDERS])
    site.write("orders")
    corrupt(site, node, last)
    assert f"gives up the offsets {last - BATCH_RECORDS + 1} to {last} " in page.run_through("--give-up")
    site.model.lose(ORDERS, last - BATCH_RECORDS + 1, last + 1)

    node.stop()
    first, second, *_ = segments(node)
    first.unlink()
    page.run_through("sed")
    site.start()
    site.model.lose(ORDERS, end=int(second.stem))


def fetch_lost_metadata(site):
    site.wait_until_healthy()
    site.kill(3)
    shutil.rmtree(site.nodes[3].data_directory / "metadata")
    (site.nodes[3].data_directory / "meta.properties").unlink()
    site.start()
    elect_unclean(site, "single:0")


def continue_from_the_survivor(site, page):
    """The partitions without a replica on node 1 are wholly in the store, so no record may be lost."""
    site.kill()
    for node_id in (2, 3, 4):
        del site.nodes[node_id]
    page.places |= {"--as-new-cluster": "--as-new-cluster --accept-loss", "node.id=1.\n": "node.id=1.…"}
    assert "did not make" not in page.run_through("--as-new-cluster")
    site.nodes[1].settings["controller.quorum.voters"] = f"1@127.0.0.1:{site.cluster.controller_ports[1]}"
    site.start()
    page.run_through("inherited")


def restore_old_metadata(site):
    """The metadata is then older than the store."""
    data, backup = site.nodes[1].data_directory, site.directory / "older"
    millstream(f"backup {backup} --data {data}")
    site.go_on()
    site.kill()
    shutil.rmtree(data / "metadata")
    shutil.copytree(backup / "metadata", data / "metadata")
    site.start()


def recover_without_metadata(site, page):
    site.nodes[1].stop()
    shutil.rmtree(site.nodes[1].data_directory / "metadata")
    page.run_through("--check")
    assert "remote-1" in page.run_through("recover")
    site.start()
    with site.client() as client:
        for one in site.model.partitions(*SHARED):
            site.model.lose(one, end=local_start(client, one))
    for topic, settings in site.model.settings.items():
        site.run(f"configs alter topic {topic} " + " ".join(f"--set {name}={text}" for name, text in settings.items()))
    site.create_user_and_acls()


# --- mirrors ----------------------------------------------------------------------------------------------------------


def test_mirrors_fail_over_fail_back_and_copy(site):
    standby = site.other_cluster("standby").start()
    places = {"kafka:9092": site.bootstrap, "standby:9092": standby.bootstrap, "orders.*": "|".join(TOPICS)}
    with Page("mirrors.md", site.directory, standby.bootstrap, places) as page, connected(standby.bootstrap) as there:
        page.run_through("create main")
        wait_until_copied(there, "main")
        page.run_through("status")
        millstream("mirrors sync main", standby.bootstrap)
        assert group_offsets(there) == site.model.facts["offsets"]
        at_standby = fail_over(site, page, there)
        fail_back(site, page, at_standby)
        site.check_with_neighbour()
        at_standby.compare(there)
        copy_in_other_ways(site, page, standby, there)


def wait_until_copied(client, name):
    def states():
        return {(each.state, each.lag) for topic in describe_mirror(client, name).topics for each in topic.partitions}

    wait_until(lambda: states() == {("MIRRORING", 0)}, f"{name} has copied everything")


def fail_over(site, page, there):
    """Both sides then get records of their own, and the old cluster uploads its. Returns the standby's model."""
    site.kill()
    page.run_through("failover")
    at_standby = copy.deepcopy(site.model)
    for _ in range(3):
        at_standby.write(there)
    at_standby.wait_for_housekeeping(there)
    site.start()
    site.commit_transaction()
    site.run(f"configs alter topic partly --set local.retention.ms={SOON_MS}")
    with site.client() as client:
        site.model.write(client, *LASTING)
        site.model.expire(client, "expired")
        site.model.wait_until_remote(client, "remote", "single", "partly")

    page.shell("millstream mirrors copy-late main --topics orders").check_returncode()
    for one in at_standby.partitions("orders"):
        late = list(site.model.records[one].values())[-BATCH_RECORDS:]
        at_standby.records[one] |= dict(enumerate(late, max(at_standby.records[one]) + 1))
    page.shell("millstream records delete single --to-offset 4 --yes").check_returncode()
    at_standby.lose(("single", 0), end=4)
    return at_standby


def fail_back(site, page, at_standby):
    """Node 2 is down meanwhile, and must afterwards be able to lead."""
    site.wait_until_healthy()
    site.nodes[2].stop()
    last = max(site.model.records["single", 0])
    said = page.run_through("--existing")
    assert f"single-0 loses the offsets 0 to 3 and {last - BATCH_RECORDS + 1} to {last}," in said
    with site.client() as client:
        wait_until_copied(client, "failback")
    site.start()
    site.wait_until_healthy()
    site.model = copy.deepcopy(at_standby)
    site.run("partitions move remote:0 partly expired --to 2 --replicas 1 --execute")
    page.run_through("delete failback")


def copy_in_other_ways(site, page, standby, there):
    millstream("topics delete payments", standby.bootstrap)
    page.run_through("--once")
    assert read(there, ("payments", 0)) == site.model.records["payments", 0]

    site.run(f"mirrors create out --to {standby.bootstrap} --topics partly --prefix sent.")
    millstream(f"mirrors create in --from {site.bootstrap} --topics partly --prefix east.", standby.bootstrap)
    wait_until_copied(there, "in")
    with site.client() as client:
        wait_until_copied(client, "out")
    expected = site.model.records["partly", 0]
    # A running mirror follows the source's log start offset with its next fetch.
    wait_until(lambda: read(there, ("east.partly", 0)) == expected)
    assert list(read(there, ("sent.partly", 0)).values()) == [expected[offset] for offset in sorted(expected)]
    report = json.loads(millstream("mirrors verify in --json", standby.bootstrap, codes=(3,)).splitlines()[0])
    assert "records" not in {each["kind"] for each in report["differences"] + report["unchecked"]}


# --- scaling ----------------------------------------------------------------------------------------------------------


def test_everything_survives_reassignments_and_the_exchange_of_a_node(site):
    site.run("partitions move orders --replicas 1 --execute")
    with page_of(site, "reassignment.md", {}) as page:
        for words in ("--replicas 3", "--to 2,3", "partitions apply"):
            site.cluster.wait_until_applied()
            page.run_through(words)
        page.repeat("partitions status")

    port, controller_port = free_ports(2)
    fourth = {"kafka-4:9092": f"127.0.0.1:{port}", "kafka-4:9093": f"127.0.0.1:{controller_port}"}
    with page_of(site, "scaling.md", addresses(site.cluster) | fourth) as page:
        own = settings_of(page.localized(*page.blocks("properties")))
        site.add_node(4, own | {"listeners": own["advertised.listeners"]}, port)
        site.start()
        page.run_through("balance")
        move_to_another_address(site, 2)
        page.repeat("quorum add")
        page.repeat("quorum remove")
        site.wait_until_healthy()
        page.run_through("drain")
        site.nodes.pop(3).stop()
        site.cluster.wait_until_applied()
        page.repeat("unregister")
        page.repeat("cluster health")
    site.commit_transaction()
    site.check_with_neighbour()


def move_to_another_address(site, node_id):
    node, (port, controller_port) = site.nodes[node_id], free_ports(2)
    node.stop()
    former = f"127.0.0.1:{site.cluster.controller_ports[node_id]}"
    voters = node.settings["controller.quorum.voters"].replace(former, f"127.0.0.1:{controller_port}")
    listeners = f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}"
    node.settings |= {"listeners": listeners, "controller.quorum.voters": voters}
    site.cluster.client_ports[node_id] = port
    site.start()
    site.wait_until_healthy()
