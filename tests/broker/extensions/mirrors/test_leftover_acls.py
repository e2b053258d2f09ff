"""A mirror reports the ACLs that it could have copied and that its source lacks. It does not delete them on a guess."""

from __future__ import annotations

import pytest
from support.mirrors import connected
from support.mirrors.commands import Commands, delete_mirrors
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import create_topic
from support.processes.health import warning_kinds
from support.waiting import wait_until

from millstream.broker.client.acls import EVERYTHING, create_acls, delete_acls, describe_acls
from millstream.broker.security import Acl, AclEffect, Operation, PatternType, Resource
from millstream.broker.tools.cli.app import run

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]
WITH_ACLS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    with BrokerProcess(tmp_path_factory.mktemp("source"), WITH_ACLS) as node:
        yield node


@pytest.fixture(scope="module")
def target(tmp_path_factory):
    with BrokerProcess(tmp_path_factory.mktemp("target"), WITH_ACLS) as node:
        yield node


@pytest.fixture(autouse=True)
def without_earlier_acls(source, target):
    yield
    delete_mirrors(target.bootstrap)
    for node in (source, target):
        revoke_all(node)
        with connected(node.bootstrap) as client:  # the ACL for `*` would concern a promoted topic
            names = [topic.name for topic in client.metadata(None).topics if not topic.is_internal]
        for name in names:
            assert not run(["topics", "delete", name, "-b", node.bootstrap])


def acl(user, resource, name, pattern=PatternType.LITERAL, effect=AclEffect.ALLOW):
    return Acl(resource, pattern, name, f"User:{user}", "*", Operation.DESCRIBE, effect)


def grant(node, acls):
    with connected(node.bootstrap) as client:
        create_acls(client, acls)


def revoke_all(node):
    with connected(node.bootstrap) as client:
        delete_acls(client, [EVERYTHING])


def acl_count(node):
    with connected(node.bootstrap) as client:
        return len(describe_acls(client, EVERYTHING))


def reported(mirror):
    wait_until(lambda: mirror.status().refreshed_ms is not None)
    return [each.name for each in mirror.status().skipped if each.kind == "revocation"]


@pytest.mark.parametrize("prefix", ["", "west."])
def test_acls_are_reported_and_kept_when_they_were_revoked_during_a_restart(source, target, capfd, prefix):
    name = f"restart{len(prefix)}"
    create_topic(source.bootstrap, name)
    acls = [
        acl("named", Resource.TOPIC, name),
        acl("uncopied", Resource.TOPIC, "other"),
        acl("wildcard", Resource.TOPIC, "*"),
        acl("denied", Resource.TOPIC, name, effect=AclEffect.DENY),
        acl("grouped", Resource.GROUP, "billing-", PatternType.PREFIXED),
        acl("transactional", Resource.TRANSACTIONAL_ID, "*"),
    ]
    grant(source, acls)
    mirror = Commands(name, target.bootstrap, capfd)
    mirror.create("--from", source.bootstrap, f"--prefix={prefix}", "--set=acls.include=.*;.+")
    wait_until(lambda: acl_count(target) == len(acls))
    assert reported(mirror) == []

    target.stop()
    revoke_all(source)
    target.start()

    remarks = " ".join(reported(mirror))
    assert [each.principal for each in acls if each.principal not in remarks] == []
    assert acl_count(target) == len(acls)


def test_acls_are_not_reported_when_the_mirror_could_not_have_copied_them(source, target, capfd):
    create_topic(source.bootstrap, "foreign")
    own = [
        acl("own", Resource.CLUSTER, "kafka-cluster"),
        acl("own", Resource.GROUP, "excluded"),
        acl("own", Resource.TOPIC, "local"),
        acl("own", Resource.TOPIC, "*"),
        acl("own", Resource.TOPIC, "west.*"),
        acl("own", Resource.TOPIC, "we", PatternType.PREFIXED),
    ]
    grant(target, own)
    mirror = Commands("foreign", target.bootstrap, capfd)
    mirror.create("--from", source.bootstrap, "--prefix=west.", "--set=acls.include=topic||group;billing")

    assert reported(mirror) == []
    assert acl_count(target) == len(own)


def test_own_acls_change_no_exit_code_and_no_health_and_hide_no_acl_of_a_copy(source, target, capfd):
    create_topic(source.bootstrap, "own")
    before = warning_kinds(target.bootstrap)
    own = [acl("own", resource, f"local-{n}") for resource in (Resource.TOPIC, Resource.GROUP) for n in range(50)]
    grant(target, [*own, acl("reader", Resource.TOPIC, "own")])
    mirror = Commands("own", target.bootstrap, capfd)
    mirror.create("--from", source.bootstrap)
    mirror.wait_until_synced()

    names = reported(mirror)
    assert "User:reader" in names[0]
    assert len(names) == 20
    assert names[-1].endswith(" and 81 more ACLs")
    assert warning_kinds(target.bootstrap) == before
    for command in ("status", "sync", "verify", "promote"):
        code, said = mirror.run(command)
        assert code == 0, said
    assert acl_count(target) == len(own) + 1
