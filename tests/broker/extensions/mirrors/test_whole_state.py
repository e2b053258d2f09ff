"""What belongs to the records survives a failback and a promotion, or the commands say that it is left out."""

from __future__ import annotations

import uuid
from contextlib import closing, contextmanager

import confluent_kafka
import pytest
from support.mirrors import connected
from support.mirrors.commands import Commands, alter, delete_mirrors, setting, values
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import deliver, producer
from support.processes.ports import free_run_of_ports
from support.waiting import wait_until

import millstream
from millstream.broker.client.acls import EVERYTHING, delete_acls, describe_acls
from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.client.registry import RegistryClient
from millstream.broker.client.share_groups import set_start_offsets
from millstream.broker.extensions.mirrors.sync.schema_copies import OwnRegistry
from millstream.broker.tools.cli.app import run
from millstream.protocol.config_numbers import ResourceType

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]
NO_SCHEMAS = "--schema-registry="
SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "schema.registry.enable": True,
    "delegation.token.secret.key": "of this test",
}


@pytest.fixture(scope="module")
def old():
    with millstream.Cluster(settings=SETTINGS) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def new():
    with millstream.Cluster(settings=SETTINGS) as cluster:
        yield cluster


@pytest.fixture
def name(old, new):
    """Of a topic with three records at the old cluster, and of its mirror and group."""
    topic = uuid.uuid4().hex
    old.produce(topic, ["common"] * 3)
    yield topic
    for cluster in (old, new):
        delete_mirrors(cluster.bootstrap)
        with connected(cluster.bootstrap) as client:
            delete_acls(client, [EVERYTHING])


def diverge(old, new, name, capfd):
    """The old cluster gets 5 records of its own, and the new one 8. Returns the mirror for the failback."""
    Commands(name, new.bootstrap, capfd).create("--from", old.bootstrap, NO_SCHEMAS, "--once")
    deliver(producer(old.bootstrap), name, [{"value": b"lost"}] * 5)
    new.produce(name, ["new"] * 8)
    return Commands(name, old.bootstrap, capfd)


def work(worker, count):
    jobs = []
    wait_until(lambda: jobs.extend(job.value() for job in worker.poll(0.1)) or len(jobs) >= count)
    worker.commit_sync()
    return jobs


@contextmanager
def member_at_the_end(old, name, protocol="consumer"):
    """Of a group that has committed the end of the old cluster's log."""
    with connected(old.bootstrap) as client:
        commit_offsets(client, name, {(name, 0): 8})
    settings = {"bootstrap.servers": old.bootstrap, "group.id": name, "group.protocol": protocol}
    with closing(confluent_kafka.Consumer(settings | {"enable.auto.commit": False})) as member:
        member.subscribe([name])
        wait_until(lambda: member.poll(0.05) or member.assignment())
        yield


def offset_of(cluster, name):
    with connected(cluster.bootstrap) as client:
        return committed_offsets(client, name)[name, 0]


def test_failback_rewinds_a_group_that_has_a_member_and_that_the_source_lacks(old, new, name, capfd):
    back = diverge(old, new, name, capfd)
    with member_at_the_end(old, name, "classic"):
        back.create("--from", new.bootstrap, NO_SCHEMAS, "--existing", "--once")

        assert offset_of(old, name) == 3


def test_failback_delivers_each_new_job_once_when_a_worker_keeps_running(old, new, name, capfd):
    deliver(producer(old.bootstrap), name, [{"value": b"later", "headers": {"deliver-after": "2d"}}, {"value": b"now"}])
    back = diverge(old, new, name, capfd)
    alter(old.bootstrap, "group", name, "share.auto.offset.reset=earliest", "share.delivery.delay.enable=true")
    with closing(confluent_kafka.ShareConsumer({"bootstrap.servers": old.bootstrap, "group.id": name})) as worker:
        worker.subscribe([name])
        assert work(worker, 9).count(b"lost") == 5

        back.create("--from", new.bootstrap, NO_SCHEMAS, "--existing", "--once")

        assert work(worker, 8) == [b"new"] * 8


@pytest.fixture
def node(tmp_path):
    """After a start, process 0 leads its partitions, but does not listen until process 1 has joined."""
    settings = {"processes": "2", "transaction.max.timeout.ms": "1000"}  # too short for the commit of the mirror
    with BrokerProcess(tmp_path, settings, port=free_run_of_ports(2)) as running:
        yield running


def test_truncated_copy_waits_until_its_groups_are_rewound_also_after_a_crash(node, new, name, capfd):
    assert not run(["topics", "create", name, "--replica-assignment", "1", "-b", node.bootstrap])
    deliver(producer(node.bootstrap), name, [{"value": b"common"}] * 3)
    back = diverge(node, new, name, capfd)
    with member_at_the_end(node, name):
        back.create("--from", new.bootstrap, NO_SCHEMAS, "--existing")
        wait_until(lambda: "waits until its groups are rewound" in back.run("status")[1])
        assert values(node.bootstrap, name) == [b"common"] * 3

        node.kill()
        del node.settings["transaction.max.timeout.ms"]
        node.start()

        wait_until(lambda: b"new" in values(node.bootstrap, name))
        assert offset_of(node, name) == 3


def test_truncated_copy_warns_and_continues_when_the_node_may_not_rewind(new, name, capfd):
    settings = {"authorizer.class.name": SETTINGS["authorizer.class.name"], "allow.everyone.if.no.acl.found": True}
    with millstream.Cluster(settings=settings) as strict, connected(strict.bootstrap) as client:
        strict.produce(name, ["common"] * 3)
        back = diverge(strict, new, name, capfd)
        commit_offsets(client, name, {(name, 0): 8})
        grant(strict, name, "another")

        back.create("--from", new.bootstrap, NO_SCHEMAS, "--existing", "--once")

        wait_until(lambda: f"groups may skip new records in {name}-0 from offset 3 on" in strict.log_tail(200))


def grant(cluster, user, topic):
    rights = ["--consumer", "--topic", topic, "--group", user]
    assert not run(["acls", "create", "--allow", f"User:{user}", *rights, "-b", cluster.bootstrap])


def revoke(cluster, user):
    assert not run(["acls", "delete", "--principal", f"User:{user}", "-b", cluster.bootstrap])


def permitted(cluster):
    with connected(cluster.bootstrap) as client:
        return {f"{row['principal']} {row['resource']}" for row in describe_acls(client, EVERYTHING)}


@pytest.mark.parametrize("has_own_mirror", [False, True])
def test_only_acls_of_topics_that_are_still_copied_follow_the_source(old, new, name, capfd, has_own_mirror):
    old.create_topic(f"{name}-other")
    for user, topic in (("shop", name), ("former", name), ("bank", f"{name}-other")):
        grant(old, user, topic)
    mirror = Commands(name, new.bootstrap, capfd)
    mirror.create("--from", old.bootstrap, NO_SCHEMAS, topics=f"{name}-other" if has_own_mirror else "")
    mirror.wait_until_synced()
    if has_own_mirror:
        Commands("own", new.bootstrap, capfd).create("--from", old.bootstrap, NO_SCHEMAS, "--once", topics=name)
    else:
        assert mirror.run("failover", "--topics", name)[0] == 0

    revoke(new, "former")
    revoke(old, "shop")
    revoke(old, "bank")

    wait_until(lambda: not permitted(new) & {"User:bank topic", "User:bank group"})
    assert "no longer follows the source" in mirror.wait_until_synced()
    assert permitted(new) == {"User:shop topic", "User:shop group"}


def test_promoted_topic_keeps_its_schemas_and_the_settings_of_its_group(capfd):
    name, other, key = "orders", "orders-other", "share.record.lock.duration.ms"
    with (
        millstream.Cluster(settings={"schema.registry.enable": True}) as old,
        millstream.Cluster(settings={"schema.registry.enable": True}) as new,
        connected(old.bootstrap) as there,
        connected(new.bootstrap) as here,
    ):
        mirror = Commands(name, new.bootstrap, capfd)
        source = RegistryClient(old.schema_registry, timeout_s=60, tls=None, login="")
        for topic in (name, other):
            old.create_topic(topic)
            set_start_offsets(there, topic, {(topic, 0): 0})
            source.ask("POST", f"/subjects/{topic}-value/versions", {"schema": '"int"'})
        mirror.create("--from", old.bootstrap, "--schema-registry", old.schema_registry)
        assert "schemas" not in mirror.wait_until_synced() + mirror.run("failover", "--topics", name)[1]

        for topic in (name, other):
            alter(old.bootstrap, "group", topic, f"{key}=20000")
            source.ask("DELETE", f"/subjects/{topic}-value")
        mirror.wait_until_synced()

        assert OwnRegistry(here).ask("GET", "/subjects") == [f"{name}-value"]
        durations = [setting(new.bootstrap, group, key, ResourceType.GROUP) for group in (name, other)]
        assert durations == ["30000", "20000"]


@pytest.mark.parametrize("is_outgoing", [False, True])
def test_commands_list_what_is_left_out_and_succeed(old, new, name, capfd, is_outgoing):
    grant(old, "shop", name)
    with connected(old.bootstrap) as client:
        commit_offsets(client, name, {(name, 0): 1})
        set_start_offsets(client, f"{name}-workers", {(name, 0): 1})
    mirror = Commands(name, (old if is_outgoing else new).bootstrap, capfd)
    other = ("--to", new.bootstrap) if is_outgoing else ("--from", old.bootstrap)
    mirror.create(*other, NO_SCHEMAS, "--set=acls.include=none", "--set=groups.exclude=.*")
    mirror.wait_until_synced()

    for command in ["sync", "verify"] + ([] if is_outgoing else ["failover --dry-run", "promote"]):
        code, said = mirror.run(*command.split())
        listed = " ".join(line for line in said.splitlines() if line.startswith(("Left out", "Not copied")))
        kinds = ("schemas", "offsets", "share groups", "ACLs", "delegation tokens")
        assert (code, [kind for kind in kinds if kind not in listed]) == (0, []), said
