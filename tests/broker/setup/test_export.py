"""`millstream export`: its file changes nothing in its own cluster, and gives an empty one the same export."""

import json
import re
from contextlib import closing, contextmanager
from pathlib import Path
from random import Random

import pytest
import yaml
from support.exhaustive import mostly_exhaustive
from support.mirrors import connected
from support.mirrors.proxy import Proxied, proxy_listeners
from support.network.canned_http import answer, serving
from support.plan_cases import two_nodes
from support.processes.ports import free_ports
from support.thread_node import ThreadNode
from support.waiting import wait_until

from millstream.broker.client.acls import EVERYTHING, create_acls, describe_entries
from millstream.broker.client.configs import Alterations, alter_configs
from millstream.broker.client.errors import ClientError
from millstream.broker.client.quotas import alter_quotas, describe_quotas
from millstream.broker.client.reassignments import reassign
from millstream.broker.client.registry import RegistryClient, quoted
from millstream.broker.client.users import Credential, alter_user, describe_users
from millstream.broker.security import CLUSTER_NAME, SCRAM_MECHANISMS, Acl, AclEffect, Operation, PatternType, Resource
from millstream.broker.setup import exported_topics, reader, yaml_tree
from millstream.broker.setup.exported_schemas import exported_schemas
from millstream.broker.setup.yaml_text import yaml_text
from millstream.broker.setup.yaml_tree import parse_tree
from millstream.broker.tools.cli.app import run
from millstream.protocol import ApiKey
from millstream.protocol.config_numbers import ResourceType

AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
NAMES = [
    "alice",
    "no",
    "010",
    "null",
    "a-b",
    "a.b",
    "${HOME}",
    "*",
    "jobs-*",
    "x, y",
    "Zoë 東",
    "a: b #c",
    " d",
    "e\nf",
]
TOPIC_SETTINGS = {
    "retention.ms": ["-1", "86400000"],
    "cleanup.policy": ["compact", "compact,delete"],
    "min.cleanable.dirty.ratio": ["0.0005", "0.5"],
    "unclean.leader.election.enable": ["false"],
    "leader.replication.throttled.replicas": ["", "*", "0:1"],
}


@contextmanager
def full_node(directory):
    [port] = free_ports(1)
    settings = {"schema.registry.enable": "true", "schema.registry.port": str(port)}
    with ThreadNode(directory, AUTHORIZER | settings | {"super.users": "User:ANONYMOUS;User:root"}) as node:
        alter_user(node.client, "root", set=[Credential(mechanism, 4096, "secret") for mechanism in SCRAM_MECHANISMS])
        node.registry = f"http://root:secret@127.0.0.1:{port}"
        yield node


@pytest.fixture
def export(capfd):
    def call(node, *options, code=0):
        capfd.readouterr()
        exit_code = run(["export", "-b", node.bootstrap, *options])
        output = capfd.readouterr()
        assert exit_code == code, output
        return output

    return call


def draw_cluster(node, random):
    client = node.client
    for name in random.sample(["orders", "no", "010", "null", "1e3", "-", "a.b"], 4):
        settings = {key: random.choice(TOPIC_SETTINGS[key]) for key in random.sample(sorted(TOPIC_SETTINGS), 2)}
        node.create(name, partitions=random.randint(1, 3), configs=settings)
    for name in random.sample(NAMES, 3):
        change = Alterations(set={"share.delivery.count.limit": str(random.randint(2, 9))})
        alter_configs(client, ResourceType.GROUP, name, change, validate_only=False)
    for name in {"a-b", "a.b", *random.sample(NAMES, 2)}:
        mechanisms = random.sample(sorted(SCRAM_MECHANISMS), random.randint(1, 2))
        alter_user(client, name, set=[Credential(mechanism, 4096, "secret") for mechanism in mechanisms])
    create_acls(client, [draw_acl(random) for _ in range(60)])
    for kinds in (["user"], ["user"], ["client-id"], ["user", "client-id"]):
        entity = frozenset((kind, random.choice([*NAMES, None, "User:bob"])) for kind in kinds)
        alter_quotas(client, entity, {"producer_byte_rate": 1e15, "request_percentage": random.choice([0.5, 1e-5, 20])})
    alter_quotas(client, frozenset({("ip", "127.0.0.2")}), {"connection_creation_rate": 9})
    draw_schemas(RegistryClient(node.registry, timeout_s=60, tls=None), random)


def draw_acl(random):
    resource, pattern = random.choice(list(Resource)), random.choice([PatternType.LITERAL, PatternType.PREFIXED])
    name = random.choice(NAMES)
    if resource is Resource.CLUSTER:
        name, pattern = CLUSTER_NAME, PatternType.LITERAL
    principal = random.choice(["User:", "Group:"]) + random.choice(NAMES)
    host = random.choice(["*", "127.0.0.2", "::1", "0.0.0.0", "host.invalid"])
    return Acl(resource, pattern, name, principal, host, random.choice(list(Operation)), random.choice(list(AclEffect)))


def draw_schemas(registry, random):
    """The versions of `price` are incompatible, one of them is deleted, and `order` refers to any other."""

    def register(subject, schema, **more):
        registry.ask("POST", f"/subjects/{quoted(subject)}/versions", {"schema": schema, **more})

    def record(name, kind, doc=""):
        return json.dumps({"type": "record", "name": name, "doc": doc, "fields": [{"name": "it", "type": kind}]})

    registry.ask("PUT", "/config/price", {"compatibility": "NONE"})
    for kind in ("int", "string", "boolean", "double"):
        register("price", record("Price", kind, random.choice([*NAMES, "\U0001f600"])))
    deleted, referred = random.sample([1, 2, 3, 4], 2)
    registry.ask("DELETE", f"/subjects/price/versions/{deleted}")
    registry.ask(*random.choice([("DELETE", "/config/price"), ("PUT", "/config/price", {"compatibility": "FULL"})]))
    register("order", record("Order", "Price"), references=[{"name": "Price", "subject": "price", "version": referred}])
    register("a/b c", '{\n  "type": "object", \n  "title": "\\ud83d\\ude00"\n}', schemaType="JSON")
    register(":.other:p", 'syntax = "proto3";\nmessage P {\n  string name = 1;\n}\n', schemaType="PROTOBUF")


@pytest.mark.parametrize("seed", mostly_exhaustive(range(6)))
def test_export_changes_nothing_in_its_cluster_and_gives_an_empty_one_the_same(
    tmp_path, export, apply, monkeypatch, seed
):
    with full_node(tmp_path / "first") as first, full_node(tmp_path / "second") as second:
        draw_cluster(first, Random(seed))
        mirror = "{to: '127.0.0.1:%d', schema_registry: '', topics: unsent, settings: {sasl.password: hunter2}}"
        apply(first, f"topics: {{unsent: }}\nmirrors: {{up: {mirror % free_ports(1)[0]}}}")
        exported = export(first, "-r", first.registry)
        variables = re.findall(r"password: \$\{(\w+)\}", exported.out)
        for name in variables:
            monkeypatch.setenv(name, "hunter2" if name.startswith("MIRROR") else "secret")

        unchanged = apply(first, exported.out, "-r", first.registry, "--dry-run")
        apply(second, exported.out, "-r", second.registry)

        assert unchanged.out == ""
        assert export(second, "-r", second.registry) == exported
        assert "secret" not in exported.out and "hunter2" not in exported.out
        assert f"put the passwords into these variables: {variables[0]}" in exported.err
        assert len(set(variables)) == len(describe_users(first.client)) + 1
        assert set(describe_entries(second.client, EVERYTHING)) == set(describe_entries(first.client, EVERYTHING))
        assert describe_quotas(second.client) == describe_quotas(first.client)
        assert describe_users(second.client) == describe_users(first.client)


@pytest.mark.parametrize(
    "text", [*NAMES, "", "a \nb", "\n a\n\n", '"\\ud83d"', "\xa0a\n\xa0b", "\x1b[2J", "~", "\t", "a\r"]
)
def test_every_text_is_read_back_as_it_was_written(text):
    written = yaml_text({"list": [{"key": text}], "a.b": text})

    entries = parse_tree(written, "export").entries()

    assert entries["list"].items()[0].entries()["key"].text() == entries["a.b"].text() == text


def test_file_has_only_own_settings_and_no_topic_that_a_service_creates(tmp_path, export):
    with ThreadNode(tmp_path / "source") as source, ThreadNode(tmp_path / "node") as node:
        assert export(node) == ("topics: {}\n", "")
        source.create("copied")
        node.create("orders", "A", partitions=2, configs={"retention.ms": "-1"})
        node.commit("orders", node.begin("orders", "B"))
        assert run(["mirrors", "create", "east", "--from", source.bootstrap, "-b", node.bootstrap]) == 0

        exported = yaml.safe_load(export(node).out)

    assert exported["topics"] == {"orders": {"partitions": 2, "replicas": 1, "settings": {"retention.ms": -1}}}
    assert (list(exported), exported["mirrors"]["east"]["from"]) == (["topics", "mirrors"], source.bootstrap)


def test_schemas_need_the_address_of_the_registry_once_there_are_some(tmp_path, export):
    with full_node(tmp_path) as node:
        export(node)
        registry = RegistryClient(node.registry, timeout_s=60, tls=None)
        registry.ask("POST", "/subjects/id/versions", {"schema": '"int"', "metadata": {"properties": {"a": "b"}}})

        unnamed, with_metadata = export(node, code=1), export(node, "-r", node.registry, code=1)

        assert (unnamed.out, with_metadata.out) == ("", "")
        assert "--schema-registry URL" in unnamed.err and "--without schemas" in with_metadata.err
        assert "schemas" not in export(node, "--without", "schemas").out


def acl(effect, operation, resource, name, pattern=PatternType.LITERAL):
    return Acl(resource, pattern, name, "User:*", "*", operation, effect)


@pytest.mark.parametrize(
    ("denied", "section"),
    [
        ((Operation.DESCRIBE, Resource.TOPIC, "pay", PatternType.PREFIXED), "topics"),
        ((Operation.DESCRIBE_CONFIGS, Resource.TOPIC, "payments"), "topics"),
        ((Operation.DESCRIBE_CONFIGS, Resource.GROUP, "billing"), "groups"),
    ],
)
def test_what_the_user_may_not_read_is_an_error(tmp_path, export, apply, denied, section):
    with ThreadNode(tmp_path, AUTHORIZER | {"allow.everyone.if.no.acl.found": "true"}) as node:
        apply(node, "topics: {orders: , payments: }\ngroups: {billing: {settings: {share.delivery.count.limit: 3}}}")
        create_acls(node.client, [acl(AclEffect.ALLOW, Operation.ALL, *denied[1:])])
        create_acls(node.client, [acl(AclEffect.DENY, Operation.READ, *denied[1:])])
        assert "payments" in export(node).out
        create_acls(node.client, [acl(AclEffect.DENY, *denied)])

        refused = export(node, code=1)

        assert refused.out == "" and f"--without {section}" in refused.err
        assert "acls:" in export(node, "--without", section).out


def test_each_section_that_needs_a_denied_permission_on_the_cluster_is_an_error(tmp_path, export):
    def deny(*operations):
        create_acls(node.client, [acl(AclEffect.DENY, each, Resource.CLUSTER, CLUSTER_NAME) for each in operations])

    with ThreadNode(tmp_path, AUTHORIZER | {"allow.everyone.if.no.acl.found": "true"}) as node:
        create_acls(node.client, [acl(AclEffect.ALLOW, Operation.ALL, Resource.CLUSTER, CLUSTER_NAME)])
        deny(Operation.DESCRIBE, Operation.CLUSTER_ACTION)
        assert "unknown which topics are their copies" in export(node, code=1).err
        deny(Operation.DESCRIBE_CONFIGS)

        without = []
        for section in ("topics", "groups", "users", "acls", "quotas", "mirrors"):
            refused = export(node, *without, code=1)
            assert refused.out == "" and f"--without {section}" in refused.err
            without += ["--without", section]
        assert export(node, *without).out == "topics: {}\n"


def test_hidden_topics_are_noticed_on_a_broker_that_cannot_list_them(tmp_path, monkeypatch):
    monkeypatch.setattr("millstream.broker.client.configs.LIST_ANY_KIND_MIN_VERSION", 99)
    settings = AUTHORIZER | {"allow.everyone.if.no.acl.found": "true"}
    with ThreadNode(tmp_path, settings) as node, connected(node.bootstrap) as client:
        node.create("payments")
        create_acls(client, [acl(AclEffect.ALLOW, Operation.ALL, Resource.TOPIC, "pay", PatternType.PREFIXED)])
        assert list(exported_topics.exported_topics(client, [])) == ["payments"]
        create_acls(client, [acl(AclEffect.DENY, Operation.DESCRIBE, Resource.TOPIC, "pay", PatternType.PREFIXED)])

        with pytest.raises(ClientError, match="may be hidden"):
            exported_topics.exported_topics(client, [])


@pytest.fixture(scope="module")
def proxied(tmp_path_factory):
    """A node with a topic and two ACLs, behind a proxy that can change its answers."""
    node = ThreadNode(tmp_path_factory.mktemp("proxied"), AUTHORIZER | {"super.users": "User:ANONYMOUS"})
    internal, advertised = free_ports(2)
    node.settings |= proxy_listeners(node.bootstrap.rpartition(":")[2], internal, advertised)
    with node, closing(Proxied(node.bootstrap, advertised, internal)) as proxy:
        node.create("orders", configs={"retention.ms": "-1"})
        create_acls(node.client, [acl(AclEffect.ALLOW, Operation.READ, Resource.GROUP, name) for name in "ab"])
        yield proxy


def test_setting_whose_value_the_broker_hides_is_an_error(proxied, export, monkeypatch):
    def hide_values(request, ask):
        response = ask()
        for config in response.results[0].configs:
            config.value = None
        return response

    monkeypatch.setitem(proxied.changes, ApiKey.DESCRIBE_CONFIGS, hide_values)

    refused = export(proxied, code=1)

    assert refused.out == "" and "hides the value of retention.ms of orders" in refused.err


def test_acl_for_a_resource_type_of_a_newer_broker_is_an_error(proxied, export, monkeypatch):
    def with_unknown_type(request, ask):
        response = ask()
        response.resources[0].resource_type = 99
        return response

    monkeypatch.setitem(proxied.changes, ApiKey.DESCRIBE_ACLS, with_unknown_type)

    refused = export(proxied, code=1)

    assert refused.out == "" and "the resource type 99. To leave them out, add --without acls" in refused.err


def test_section_that_apply_would_refuse_is_an_error(proxied, export, monkeypatch):
    monkeypatch.setattr(reader, "ACLS_MAX", 1)

    refused = export(proxied, code=1)

    assert refused.out == "" and re.search("no set-up file can have this: .* 1 ACLs.*--without acls", refused.err)
    assert "orders" in export(proxied, "--without", "acls").out


def test_file_that_is_too_large_for_apply_must_be_exported_in_parts(proxied, export, monkeypatch):
    part = export(proxied, "--without", "acls")
    monkeypatch.setattr(yaml_tree, "CHARACTERS_MAX", len(part.out))

    refused = export(proxied, code=1)

    assert refused.out == "" and "characters. Export some sections by themselves" in refused.err
    assert export(proxied, "--without", "acls") == part


VERSION = {"id": 1, "version": 1, "schema": '"int"'}


@pytest.mark.parametrize(
    ("status", "version", "reason"),
    [
        ("404 Not Found", {"error_code": 40402}, "a schema was deleted during the export. Run it again"),
        ("200 OK", VERSION | {"ruleSet": {"domainRules": [{"name": "positive"}]}}, "id has metadata or rules"),
        (
            "200 OK",
            VERSION | {"references": [{"name": "Price", "subject": "price", "version": 2}]},
            "id refers to version 2 of price, which is not listed",
        ),
    ],
    ids=["deleted", "rules", "unlisted reference"],
)
def test_version_that_cannot_be_exported_whole_is_an_error(status, version, reason):
    # The subjects, those of other contexts, and the numbers of the versions.
    lists = [answer(b'["id"]'), answer(b"[]"), answer(b"[1]")]

    with serving(*lists, answer(json.dumps(version).encode(), status)) as server:
        registry = RegistryClient(server.url, timeout_s=60, tls=None)
        with pytest.raises(ClientError, match=reason):
            exported_schemas(registry)


def test_version_that_is_added_to_an_existing_subject_must_be_compatible(tmp_path, apply):
    with full_node(tmp_path) as node:
        apply(node, """schemas: {id: {type: avro, schema: '"int"'}}""", "-r", node.registry)
        Path("id.avsc").write_text('"int"')
        text = """schemas: {id: {type: avro, schema: '"%s"', earlier_versions: [id.avsc]}}"""

        refused = apply(node, text % "string", "-r", node.registry, code=2)

        assert "the registry refuses id" in refused.err
        assert apply(node, text % "long", "-r", node.registry).out == "alter schema id: new version\n"


def test_earlier_version_is_not_added_behind_a_later_one(tmp_path, apply, export):
    with full_node(tmp_path) as node:
        apply(node, """schemas: {id: {type: avro, schema: '"long"'}}""", "-r", node.registry)
        Path("old.avsc").write_text('["long"]')
        text = """schemas: {id: {type: avro, schema: '"long"', earlier_versions: [old.avsc]}}"""

        refused = apply(node, text, "-r", node.registry, code=3)

        assert "id, version 1 is not registered: the registry has a later version" in refused.err
        assert "earlier_versions" not in export(node, "-r", node.registry).out


def test_quota_of_a_client_with_the_name_of_the_default_is_not_exported_as_the_default(tmp_path, export):
    with ThreadNode(tmp_path) as node:
        alter_quotas(node.client, frozenset({("client-id", "<default>")}), {"producer_byte_rate": 1000})

        assert "means the default in a set-up file" in export(node, code=1).err


def test_topic_with_different_numbers_of_replicas_gets_a_note_instead_of_a_number(tmp_path, export):
    with two_nodes(tmp_path) as node, node.second:
        wait_until(lambda: node.client.brokers() == [1, 2])
        node.create("uneven", assignment=[[1, 2], [1, 2]])
        reassign(node.client, {("uneven", 1): [1]})
        wait_until(lambda: len(node.services.metadata.image.partition("uneven", 1).replicas) == 1)

        exported = export(node)

        assert "replicas:" not in exported.out and "different numbers" in exported.out + exported.err


def test_nothing_changes_if_a_schema_refers_to_a_version_that_cannot_be_added(tmp_path, apply):
    def price(*names):
        return {
            "type": "record",
            "name": "Price",
            "fields": [{"name": each, "type": "int", "default": 0} for each in names],
        }

    order = {"type": "record", "name": "Order", "fields": [{"name": "price", "type": "Price"}]}
    with full_node(tmp_path) as node:
        for name, schema in {"old": price("a"), "new": price("a", "b"), "order": order}.items():
            Path(f"{name}.avsc").write_text(json.dumps(schema))
        Path("orders.jsonl").write_text('{"price": {"a": 5}}')
        apply(node, "schemas: {price: new.avsc}", "-r", node.registry)
        text = """
            topics: {orders: {records: orders.jsonl}}
            schemas:
              price: {file: new.avsc, earlier_versions: [old.avsc]}
              orders-value: {file: order.avsc, references: {Price: {subject: price, version: 1}}}
        """

        refused = apply(node, text, "-r", node.registry, code=2)

        assert "refers to price, version 1" in refused.err and node.services.metadata.image.topic("orders") is None
