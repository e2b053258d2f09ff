"""Commands, the console and set-up files follow the same rules for users, ACLs and quotas."""

import io
import re
import shlex
from pathlib import Path

import pytest
from support.network.certificates import Identity, write_key_store, write_trust_store
from support.processes.console_client import ConsoleClient
from support.processes.ports import free_ports
from support.thread_node import ThreadNode

from millstream.broker.cluster import write_first_users
from millstream.broker.metadata.applied_setups import key_digest
from millstream.broker.tools.cli.app import run
from millstream.wal import OsFilesystem

MODULES = "org.apache.kafka.common.security"
AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
ALTER = {"permission": "allow", "operation": "alter", "resource": "cluster", "pattern": "literal"}
NOBODY = "nobody could manage users and permissions afterwards"
ALICE = "users: {alice: {password: secret}}\n"


class Site:
    """A node at which root and alice log in with SCRAM. Only root is a super user."""

    def __init__(self, node, capfd):
        self.node, self._capfd = node, capfd

    def command(self, words, user="root", code=0):
        Path("login").write_text(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n"
            f'sasl.jaas.config={MODULES}.scram.ScramLoginModule required username="{user}" password="secret";\n'
        )
        self._capfd.readouterr()
        exit_code = run([*shlex.split(words), "-b", self.node.bootstrap, "--command-config", "login"])
        output = self._capfd.readouterr().err
        assert exit_code == code, output
        return " ".join(output.split())

    def apply(self, text, options="", **others):
        Path("setup.yaml").write_text(text)
        return self.command(f"apply setup.yaml {options}", **others)

    def console(self, user="root"):
        return ConsoleClient(f"http://127.0.0.1:{self.node.settings['admin.port']}", (user, "secret"))

    @property
    def image(self):
        return self.node.services.metadata.image

    @property
    def access(self):
        return self.image.acls, self.image.scram_credentials, self.image.client_quotas


@pytest.fixture
def start(tmp_path, monkeypatch, capfd, request):
    monkeypatch.chdir(tmp_path)

    def call(settings=AUTHORIZER | {"super.users": "User:root"}, listener=""):
        node = ThreadNode(tmp_path, {"admin.port": str(free_ports(1)[0]), "sasl.enabled.mechanisms": "SCRAM-SHA-256"})
        node.settings |= {"listeners": f"SASL_PLAINTEXT://{node.bootstrap}{listener}", **settings}
        write_first_users(OsFilesystem(), str(node.data), {"root": "secret", "alice": "secret"}, ["SCRAM-SHA-256"])
        request.addfinalizer(node.start().stop)
        return Site(node, capfd)

    return call


def test_last_administrator_is_kept_by_every_front_end(start):
    site = start()
    site.command("acls create --allow User:alice --cluster --operation alter")
    assert NOBODY not in site.command("users delete root")
    alice, before = site.console("alice"), site.access

    refusals = [
        site.command("users delete alice", "alice", code=1),
        site.command("acls delete --principal User:alice", "alice", code=1),
        site.command("acls create --deny User:* --cluster", "alice", code=1),
        site.apply(ALICE + "acls: []", "--prune", user="alice", code=2),
        site.apply("acls: [{deny: 'User:alice', operations: all, cluster: true}]", user="alice", code=2),
        alice.refusal("/access/users/delete", {"name": "alice"})[1],
        alice.refusal("/access/acls/delete", {**ALTER, "principal": "User:alice", "name": "kafka-cluster"})[1],
        alice.refusal("/access/permissions", {"sentence": "everybody may not change the cluster"})[1],
    ]

    assert [each for each in refusals if NOBODY not in each] == []
    assert site.access == before
    site.apply(ALICE + "acls: [{allow: 'User:alice', operations: all, cluster: true}]", "--prune", user="alice")
    site.command("acls create --deny User:alice --deny-host 10.0.0.7 --cluster", "alice")
    assert NOBODY.capitalize() in site.command("users delete alice --yes", "alice")


def test_first_acl_of_an_open_cluster_must_leave_an_administrator(start):
    site = start(AUTHORIZER | {"allow.everyone.if.no.acl.found": "true"})

    assert NOBODY in site.command("acls create --allow User:alice --cluster --operation describe", code=1)
    assert NOBODY not in site.command("acls create --allow User:alice --cluster")


def test_last_user_of_a_cluster_without_acls_is_kept(start):
    site = start({})
    site.command("users delete alice")

    assert NOBODY in site.command("users delete root", code=1)


PLAIN = {
    "sasl.enabled.mechanisms": "SCRAM-SHA-256,PLAIN",
    "listener.name.sasl_plaintext.plain.sasl.jaas.config": f'{MODULES}.plain.PlainLoginModule required user_ops="o";',
}


@pytest.mark.parametrize(("user", "settings", "has_open_listener"), [("ops", PLAIN, False), ("ANONYMOUS", {}, True)])
def test_super_user_without_scram_is_another_administrator(start, user, settings, has_open_listener):
    listener = f",PLAINTEXT://127.0.0.1:{free_ports(1)[0]}" if has_open_listener else ""
    site = start(AUTHORIZER | {"super.users": f"User:root;User:{user}"} | settings, listener)

    assert NOBODY not in site.command("users delete root").lower()


def test_administrator_who_may_have_a_certificate_turns_the_refusal_into_a_question(start, tmp_path):
    authority = Identity("authority", is_authority=True)
    certificates = {
        "ssl.keystore.location": write_key_store(tmp_path / "node.pem", Identity("node", authority)),
        "ssl.truststore.location": write_trust_store(tmp_path / "trusted.pem", authority),
    }
    settings = AUTHORIZER | {"super.users": "User:root;User:CN=ops", "ssl.client.auth": "required"}
    site = start(settings | certificates, f",SSL://127.0.0.1:{free_ports(1)[0]}")

    assert "Unless a super user, a certificate" in site.console().submit("/access/users/delete", name="root").text
    assert "Unless a super user, a certificate" in site.command("users delete root")
    assert [user for _, user in site.image.scram_credentials] == ["alice"]


def test_names_that_match_nobody_are_refused_unless_they_are_meant(start, monkeypatch):
    site = start()
    quota = {"quota": "producer_byte_rate", "value": 5000}
    rows = [
        ("quotas set producer_byte_rate=5000 --user Alice", "quotas", {**quota, "user": "Alice"}, "mean alice?"),
        ("quotas set producer_byte_rate=5000 --user 'alice '", "quotas", {**quota, "user": "alice "}, "mean alice?"),
        ("quotas set producer_byte_rate=5000 --user User:alice", "quotas", {**quota, "user": "User:alice"}, "prefix"),
        ("acls create --allow User:Alice --topic a", "permissions", {"sentence": "Alice may read a"}, "mean alice?"),
        ("users set 'bob '", "users", {"name": "bob ", "password": "secret"}, "with a space"),
    ]

    def command(words, code=0):
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"secret\n")))
        return site.command(words, code=code)

    for words, path, form, reason in rows:
        before = site.access
        assert reason in command(words, code=2)
        assert reason in site.console().refusal(f"/access/{path}", form)[1]
        assert site.access == before
        command(f"{words} --as-written")
        site.console().change(f"/access/{path}", **form, as_written="true")

    for words in ("users set 'bob '", "quotas delete producer_byte_rate --user Alice"):
        command(words)
    command("quotas set producer_byte_rate=5000 --user future")
    assert "Write everybody" in site.console().refusal("/access/permissions", {"sentence": "everyone may read a"})[1]


def test_file_claims_only_the_sections_that_it_has(start):
    site = start()
    site.command("acls create --allow User:alice --topic orders")
    site.command("quotas set producer_byte_rate=5000 --user alice")
    site.apply(ALICE)
    before = site.access

    site.apply(ALICE, "--prune")
    assert site.access[::2] == before[::2]
    site.apply(ALICE + "quotas:", code=3)
    site.apply(ALICE + "acls: []", "--prune")
    assert site.access[::2] == (frozenset(), before[2])


def test_apply_notes_only_what_its_user_may_change(start):
    site = start()
    site.command("acls create --allow User:alice --topic mine")
    site.command("acls create --allow User:alice --topic theirs --operation describe --operation describe-configs")
    site.command("topics create theirs")

    assert "Warning" not in site.apply("topics: {mine: , theirs: }", user="alice")

    assert list(site.image.applied_setups.latest) == [key_digest(["topic", "mine"])]


def test_plans_need_no_permission_beyond_that_of_their_change(start):
    site = start()
    for topic, operation, words in [
        ("a", "alter-configs", "configs alter topic a --set retention.ms=1d --delete flush.ms"),
        ("b", "alter", "topics alter b --partitions 3"),
        ("c", "delete", "topics delete c"),
    ]:
        site.command(f"topics create {topic} -c flush.ms=5")
        site.command(f"acls create --allow User:alice --topic {topic} --operation {operation}")
        site.command(words, "alice")
    site.command("acls create --allow User:alice --cluster --operation alter-configs")

    site.command("configs alter broker 1 --set log.retention.ms=1d", "alice")
    site.command("quotas set producer_byte_rate=5000 --user root", "alice")


@pytest.mark.parametrize(
    "words",
    [
        "kafka-acls --add --deny-principal User:* --cluster --force",
        "kafka-configs --alter --entity-type users --entity-name alice --delete-config SCRAM-SHA-256",
    ],
)
def test_kafkas_tools_accept_the_option_that_the_refusal_names(start, words):
    site = start()
    site.command("acls create --allow User:alice --cluster --operation alter")
    site.command("users delete root")

    assert "add --yes" in site.command(words, "alice", code=1)
    assert NOBODY.capitalize() in site.command(f"{words} --yes", "alice")


def test_every_front_end_says_who_loses_a_permission(start):
    site = start()
    said = site.command("acls create --allow User:alice --producer --consumer --topic orders --group billing")
    assert f"Created {len(site.image.acls)} ACLs" in said and "no longer" not in said
    loss, before = "alice can no longer write to orders.", site.access
    acl = {"principal": "User:alice", "host": "*", "permission": "allow", "operation": "write"}

    shown = site.console().submit("/access/acls/delete", **acl, resource="topic", pattern="literal", name="orders")

    assert loss in shown.text
    assert loss in site.command("acls delete --allow User:alice --topic orders --operation write --dry-run")
    assert loss in site.apply("acls: [{deny: 'User:alice', operations: write, topics: orders}]", "--dry-run", code=3)
    assert site.access == before


def test_deleted_user_names_the_commands_that_remove_what_stays(start):
    site = start()
    site.command("acls create --allow User:alice --operation read --topic orders")
    site.command("quotas set producer_byte_rate=1MB --user alice")
    site.command("quotas set request_percentage=5 --user alice --client-defaults")
    page = site.console().submit("/access/users/delete", name="alice").text

    said = site.command("users delete alice")

    for text in (page, said):
        assert "inherit its 1 ACL: alice may read orders." in text and "producer_byte_rate=1000000" in text
    for words in re.findall("`millstream ([^`]*)`", said):
        site.command(words)
    assert not site.image.acls and not site.image.client_quotas


def test_consumer_describes_its_topic_without_the_settings(start):
    site = start()
    site.command("topics create orders")
    site.command("acls create --allow User:alice --consumer --topic orders")

    assert "settings of orders are not shown" in site.command("topics describe orders", "alice")
    site.command("topics describe orders --under-min-isr-partitions", "alice", code=1)
