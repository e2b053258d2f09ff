"""`millstream apply` for topics, groups, quotas, users and ACLs. With PEER_BOOTSTRAP, most tests run against Kafka."""

from __future__ import annotations

import json
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka.admin import AdminClient, ConfigResource
from support.processes.broker_process import BrokerProcess
from support.processes.ports import free_ports

from millstream.broker.client.client import Bootstrap, Client
from millstream.broker.operations.topics import ASSUMED_PARTITIONS, RECORDS_PER_REQUEST
from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.slow

WAIT_S = 60


def partitions(broker, topic):
    """0 if the topic does not exist."""
    with closing(Client(Bootstrap([("127.0.0.1", broker.port)], WAIT_S))) as client:
        return len(client.metadata([topic]).topics[0].partitions)


def setting(broker, kind, name, key):
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    [future] = admin.describe_configs([ConfigResource(kind, name)]).values()
    return future.result(WAIT_S)[key].value


def test_dry_run_shows_the_changes_and_a_second_run_makes_none(apply, broker, topic):
    text = f"""\
topics:
  {topic}:
    partitions: 3
    replicas: 1
    settings:
      retention.ms: 0100000
      cleanup.policy: compact, delete
      min.cleanable.dirty.ratio: 0.50
      preallocate: FALSE
  dlq.{topic}: {{settings: {{errors.deadletterqueue.group.enable: true}}}}
groups:
  {topic}:
    settings: {{errors.deadletterqueue.topic.name: dlq.{topic}, share.delivery.count.limit: 03}}
quotas:
  - {{user: {topic}, client: <default>, producer_byte_rate: 1e6, request_percentage: 12.5}}
  - {{ip: "2001:db8::{int(topic[-4:], 16):x}", connection_creation_rate: 5}}
"""

    planned = apply(broker, text, "--dry-run", code=3)
    assert partitions(broker, topic) == 0
    made = apply(broker, text)

    assert made.out == planned.out
    assert [line.split()[:2] for line in made.out.splitlines()] == [
        *[["create", "topic"]] * 2,
        ["alter", "group"],
        *[["create", "quota"]] * 2,
    ]
    assert partitions(broker, topic) == 3
    assert setting(broker, "topic", topic, "retention.ms") == "100000"
    assert setting(broker, "group", topic, "share.delivery.count.limit") == "3"
    assert apply(broker, text) == apply(broker, text, "--dry-run") == ("", "Nothing to change.\n")


def test_topics_that_need_several_requests_are_all_validated_before_the_first_is_created(apply, broker, topic):
    names = [f"{topic}-{number}" for number in range(RECORDS_PER_REQUEST // ASSUMED_PARTITIONS + 2)]
    text = "topics:\n" + "".join(f"  {name}:\n" for name in names)

    assert f"line {len(names) + 2}: " in apply(broker, text + "    replicas: 5", code=2).err
    assert partitions(broker, names[0]) == 0

    assert apply(broker, text).out.splitlines() == [f"create topic {name}" for name in names]
    assert apply(broker, text).err == "Nothing to change.\n"


def test_existing_topic_is_changed_and_nothing_is_deleted(apply, broker, topic):
    apply(broker, f"topics:\n  {topic}: {{settings: {{retention.ms: 1000, segment.ms: 70000}}}}\n  other-{topic}:")

    output = apply(broker, f"topics:\n  {topic}: {{partitions: 2, settings: {{retention.ms: 2000}}}}", "--json")

    change = {"action": "alter", "kind": "topic", "name": topic}
    assert json.loads(output.out) == {
        "dry_run": False,
        "changes": [{**change, "detail": "retention.ms=2000 (was 1000)"}, {**change, "detail": "2 partitions (was 1)"}],
        "extra": [],
        "conflicts": [],
        "notes": [],
    }
    assert (partitions(broker, topic), partitions(broker, f"other-{topic}")) == (2, 1)
    assert [setting(broker, "topic", topic, key) for key in ("retention.ms", "segment.ms")] == ["2000", "70000"]


def test_what_cannot_be_changed_is_named_and_the_rest_is_made(apply, broker, topic):
    apply(broker, f"topics: {{{topic}: {{partitions: 3}}}}")

    output = apply(broker, f"topics:\n  {topic}:\n    partitions: 2\n    replicas: 3\n  new-{topic}:", code=3)

    assert f"s.yaml, line 3: topic {topic} has 3 partitions, not 2" in output.err
    assert f"s.yaml, line 4: topic {topic} has a replication factor of 1, not 3" in output.err
    assert (partitions(broker, topic), partitions(broker, f"new-{topic}")) == (3, 1)


@pytest.mark.parametrize(
    ("rest", "line", "advice"),
    [
        ("  b:\n    settings:\n      segment.ms: 9000\n      retention.sm: 1", 6, "did you mean retention.ms?"),
        ("  b:\n    settings:\n      retention.ms: 1e3\n      local.retention.ms: -2", 5, "retention.ms"),
        ("  b:\n    settings:\n      retention.ms: 9\n      local.retention.ms: x", 6, "local.retention.ms"),
        ("  b:\n    settings:\n      remote.storage.enable: no", 5, "true or false"),
        ("  b:\n    replicas: 5", 4, "5"),
        ("  b c:", 3, "b c"),
        ("  b.c:\n  b_c:", 4, "collide"),
        ("groups:\n  g:\n    settings:\n      share.auto.ofset.reset: earliest", 6, "mean share.auto.offset.reset?"),
        ("groups:\n  g:\n    settings:\n      share.delivery.count.limit: 999", 6, "share.delivery.count.limit"),
        ("quotas:\n  - {user: a, connection_creation_rate: 1}", 4, "connection_creation_rate"),
    ],
)
def test_mistake_that_the_broker_finds_changes_nothing(apply, broker, topic, rest, line, advice):
    output = apply(broker, f"topics:\n  {topic}:\n{rest}", code=2)

    assert output.err.startswith(f"millstream: s.yaml, line {line}: ")
    assert advice in output.err
    assert partitions(broker, topic) == 0


def test_dead_letter_queue_that_does_not_exist_is_named(apply, broker, topic):
    settings = f"{{errors.deadletterqueue.topic.name: dlq.x{topic}}}"
    text = f"topics:\n  dlq.{topic}:\ngroups:\n  {topic}:\n    settings: {settings}"

    output = apply(broker, text, "--dry-run", code=3)

    assert f"s.yaml, line 5: there is no topic dlq.x{topic} yet; did you mean dlq.{topic}?\n" in output.err


def test_acls_need_an_authorizer(apply, start_broker):
    output = apply(start_broker(), "topics: {a: {}}\nacls:\n- {allow: 'User:a', topics: a, operations: all}", code=2)

    assert output.out == ""
    assert output.err.startswith("millstream: s.yaml, line 3: ")


def test_setting_that_the_broker_ignores_is_no_difference(apply, start_broker):
    broker, text = start_broker(), "topics: {old: {settings: {message.format.version: 3.0}}}"
    apply(broker, text)

    assert apply(broker, text, "--dry-run").out == ""


def test_password_that_cannot_be_compared_is_set(apply, start_broker):
    plain, scram = free_ports(2)
    listeners = f"PLAINTEXT://127.0.0.1:{plain},SASL_PLAINTEXT://127.0.0.1:{scram}"
    broker = start_broker({"listeners": listeners, "sasl.enabled.mechanisms": "SCRAM-SHA-512"})

    def accepts(password):
        return run(["topics", "list", "-b", f"127.0.0.1:{scram}", *login("bob", password)]) == 0

    first = apply(broker, "users: {bob: {password: hunter2}}")
    assert apply(broker, "users: {bob: {password: hunter3}}", "--dry-run").out == ""
    assert accepts("hunter2")
    second = apply(broker, "users: {bob: {password: hunter3}}")

    assert first.out == "create user bob: password for SCRAM-SHA-256, SCRAM-SHA-512\n"
    assert "The password of bob cannot be compared" in second.err
    assert (accepts("hunter2"), accepts("hunter3")) == (False, True)


@pytest.mark.parametrize(
    ("before", "after", "is_filled", "count"),
    [
        ("compact", "segment.ms: 9000000", True, 1),
        ("delete", "cleanup.policy: compact", True, 1),
        ("compact", "segment.ms: 9000000", False, 2),
        ("delete", "segment.ms: 9000000", True, 2),
    ],
)
def test_partitions_are_added_unless_compaction_would_keep_old_values(
    apply, broker, topic, before, after, is_filled, count
):
    Path("r.txt").write_text("key:value\n" * is_filled)
    records = "records: {file: r.txt, key_separator: ':'}"
    apply(broker, f"topics: {{{topic}: {{partitions: 1, settings: {{cleanup.policy: {before}}}, {records}}}}}")

    text = f"topics: {{{topic}: {{partitions: 2, settings: {{{after}}}}}}}"
    said = apply(broker, text, "--accept-loss", code=3 if count == 1 else 0)

    assert partitions(broker, topic) == count
    assert ("would move its keys" in said.err) == (count == 1)
    assert after.replace(": ", "=") in said.out


def test_partitions_are_not_added_while_the_end_of_compaction_is_held_back(apply, broker, topic):
    Path("r.txt").write_text("key:value\n")
    records = "records: {file: r.txt, key_separator: ':'}"
    apply(broker, f"topics: {{{topic}: {{partitions: 1, settings: {{cleanup.policy: compact}}, {records}}}}}")

    text = f"topics: {{{topic}: {{partitions: 2, settings: {{cleanup.policy: delete, retention.ms: 1000}}}}}}"
    said = apply(broker, text, code=3)

    assert partitions(broker, topic) == 1 and "would move its keys" in said.err


def test_partitions_are_not_added_while_the_start_of_compaction_is_held_back(apply, broker, topic):
    Path("r.txt").write_text("key:old\nkey:new\n")
    apply(broker, f"topics: {{{topic}: {{partitions: 1, records: {{file: r.txt, key_separator: ':'}}}}}}")

    said = apply(broker, f"topics: {{{topic}: {{partitions: 2, settings: {{cleanup.policy: compact}}}}}}", code=3)

    assert partitions(broker, topic) == 1
    assert "would move its keys" in said.err and "--accept-loss" in said.err


def test_topic_of_a_registry_is_compacted_by_default(apply, broker):
    assert (
        "create topic _schemas: cleanup.policy=compact"
        in apply(broker, "topics: {_schemas: }", "--dry-run", code=3).out
    )


@pytest.mark.exhaustive
def test_other_commands_do_not_load_yaml():
    code = (
        "import sys; from millstream.broker.tools.cli.app import run; run(['topics', '--help']); "
        "assert 'millstream.broker.setup' not in sys.modules; "
        "from millstream.broker.setup import topics_from_variable; topics_from_variable('a:1:1'); "
        "assert 'yaml' not in sys.modules"
    )
    assert subprocess.run([sys.executable, "-c", code], capture_output=True, timeout=WAIT_S).stderr == b""


# --- a broker with logins and permissions --------------------------------------------------------------------------

MODULES = "org.apache.kafka.common.security"


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    settings = {
        "listeners": "SASL_PLAINTEXT://127.0.0.1:0",
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": f"{MODULES}.plain.PlainLoginModule required "
        'username="admin" password="a" user_admin="a";',
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin",
    }
    with BrokerProcess(tmp_path_factory.mktemp("secured"), settings) as running:
        yield running


def login(user, password):
    mechanism, module = ("PLAIN", "plain.Plain") if user == "admin" else ("SCRAM-SHA-512", "scram.Scram")
    Path(f"{user}.properties").write_text(
        f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\n"
        f'sasl.jaas.config={MODULES}.{module}LoginModule required username="{user}" password="{password}";\n'
    )
    return "--command-config", f"{user}.properties"


def test_password_is_changed_only_if_a_login_with_it_fails(apply, secured, monkeypatch):
    text, admin = "users:\n  bob:\n    password: ${PASSWORD}\n", login("admin", "a")
    monkeypatch.setenv("PASSWORD", "hunter2")
    created, unchanged = apply(secured, text, *admin), apply(secured, text, *admin)
    monkeypatch.setenv("PASSWORD", "hunter3")

    changed = apply(secured, text, *admin, "--json")

    assert unchanged == ("", "Nothing to change.\n")
    assert [change["action"] for change in json.loads(changed.out)["changes"]] == ["alter"]
    other_lines = [line for line in secured.log_text().splitlines() if "millstream.changes" not in line]
    assert "SCRAM-SHA-256" not in str(other_lines)  # the listener does not offer it
    assert "hunter" not in f"{created}{changed}{secured.log_text()}"
    assert run(["topics", "list", "-b", secured.bootstrap, *login("bob", "hunter2")]) == 1
    assert run(["topics", "list", "-b", secured.bootstrap, *login("bob", "hunter3")]) == 0


def test_user_can_do_what_its_acls_allow_and_nothing_else(apply, secured):
    text = """\
topics: {shop.orders: {}, shop.secrets: {}}
users: {alice: {password: s}}
acls:
  - {allow: "User:alice", operations: [producer, consumer], topics: shop., groups: shop., pattern: prefixed}
  - {deny: "User:alice", operations: Write, topics: [shop.secrets], hosts: [127.0.0.1]}
"""
    Path("line.txt").write_text("a\n")
    admin, alice = login("admin", "a"), ("-b", secured.bootstrap, *login("alice", "s"))

    made = apply(secured, text, *admin)

    assert "create acl User:alice: allow read on group with the prefix shop.\n" in made.out
    assert run(["produce", "shop.orders", "-f", "line.txt", *alice]) == 0
    assert run(["produce", "shop.secrets", "-f", "line.txt", *alice]) == 1
    assert apply(secured, text, *admin).out == ""
    refused = apply(secured, "topics: {shop.new: {}, other: {}}", *login("alice", "s"), code=1)
    assert refused.out == ""
    assert "TOPIC_AUTHORIZATION_FAILED" in refused.err


def test_extra_access_of_the_files_users_is_listed_until_it_is_pruned(apply, secured):
    admin = login("admin", "a")
    text = """\
users: {carol: {password: c}}
acls:
  - {allow: ["User:carol", "User:dave"], operations: read, topics: mail}
quotas:
  - {user: carol, producer_byte_rate: 1MB}
"""
    more = """\
topics: {mail: }
acls:
  - {deny: "User:carol", operations: all, topics: mail}
  - {allow: ["User:carol", "User:dave", "User:*"], operations: read, topics: mail, pattern: prefixed}
  - {allow: "User:carol", operations: read, topics: mail, hosts: 10.0.0.1}
quotas:
  - {user: carol, consumer_byte_rate: 5}
  - {user: carol, client: <default>, request_percentage: 6}
  - {user: dave, consumer_byte_rate: 7}
  - {user: <default>, controller_mutation_rate: 8000}
  - {client: carol, consumer_byte_rate: 9}
"""
    extra = """\
extra quota user=carol client-id=<default>: request_percentage=6
extra quota user=carol: consumer_byte_rate=5
extra acl User:carol: allow read on topic mail from 10.0.0.1
extra acl User:carol: allow read on topic with the prefix mail
extra acl User:carol: deny all on topic mail
"""
    apply(secured, text, *admin)
    apply(secured, more, *admin)

    for options in ((), ("--dry-run",)):
        listed = apply(secured, text, *admin, *options, code=3)
        assert listed == (extra, "Add the extra ACLs and quotas to the file, or delete them with --prune.\n")
    assert len(json.loads(apply(secured, text, *admin, "--json", code=3).out)["extra"]) == 5
    planned = apply(secured, text, *admin, "--prune", "--dry-run", code=3)
    pruned = apply(secured, text, *admin, "--prune")

    assert planned.out == pruned.out == extra.replace("extra", "delete")
    assert apply(secured, text, *admin, "--dry-run") == ("", "Nothing to change.\n")
    assert apply(secured, more, *admin, "--dry-run", code=3).err.endswith("would make 5 changes.\n")


def test_user_can_prune_its_own_access_while_a_super_user_remains(apply, secured):
    def file(*operations):
        acl = f"{{allow: 'User:erin', operations: [{', '.join(operations)}], cluster: true}}"
        return f"users: {{erin: {{password: e}}}}\nacls: [{acl}]\n"

    apply(secured, file("all"), *login("admin", "a"))
    erin = (*login("erin", "e"), "--prune")

    assert apply(secured, file("alter"), *erin).out.endswith(
        "delete acl User:erin: allow all on cluster kafka-cluster\n"
    )
    assert "cannot list the quotas" in apply(secured, file("alter") + "quotas:", *erin, code=1).err
    assert "delete acl User:erin: allow alter" in apply(secured, file("describe"), *erin).out
