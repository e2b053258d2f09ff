"""Mirrors that are declared in a set-up file, or created while the other cluster does not answer."""

import socket
import threading
from contextlib import contextmanager, suppress

import pytest
from support.thread_node import ThreadNode
from support.waiting import wait_until

from millstream.broker.client.mirrors import describe_mirror, describe_mirrors
from millstream.broker.client.sites import SITE_TOPIC
from millstream.broker.config import BrokerConfig
from millstream.broker.extensions.mirrors.commands import commands
from millstream.broker.extensions.setup.node_checks import checked_setup
from millstream.broker.metadata import encode_records
from millstream.broker.setup import SetupError, read_setup
from millstream.broker.tools.cli.app import run

QUICK = "fetch.backoff.ms: 20, mirror.failed.retry.max.backoff.ms: 100, mirror.metadata.refresh.interval.ms: 100"
LOGIN = "security.protocol: SASL_PLAINTEXT, sasl.mechanism: PLAIN, sasl.username: site, sasl.password: '${SECRET}'"


def declared(keys, settings=QUICK):
    return f"mirrors:\n  up:\n    settings: {{{settings}}}\n" + "".join(f"    {each}\n" for each in keys)


@pytest.fixture
def centre(tmp_path):
    """It is not started."""
    node = ThreadNode(tmp_path / "centre")
    yield node
    node.stop()


@pytest.fixture
def site(tmp_path):
    with ThreadNode(tmp_path / "site") as node:
        yield node


@contextmanager
def started_with(tmp_path, text):
    (tmp_path / "setup.yaml").write_text(text)
    with ThreadNode(tmp_path / "site", {"setup.file": str(tmp_path / "setup.yaml")}) as node:
        node.set_up()
        yield node


def wait_for_records(node, letters):
    wait_until(lambda: "readings" in node.services.metadata.image.topics_by_name)
    wait_until(lambda: node.read("readings") == letters)


def settings_of(node):
    return node.services.metadata.image.mirrors["up"].settings


def test_node_starts_while_the_link_is_down_and_sends_later(tmp_path, centre):
    keys = [f"to: {centre.bootstrap}", "merge: true", "topics: readings"]
    with started_with(tmp_path, declared(keys, f"{QUICK}, compression.type: zstd, linger.ms: 10")) as site:
        site.create("readings", "abc")

        centre.start()

        wait_for_records(centre, "abc")
        assert SITE_TOPIC.format("up") in centre.services.metadata.image.topics_by_name
        assert describe_mirror(site.client, "up").source_cluster_id == centre.services.cluster_id


def test_node_starts_while_the_link_is_down_and_copies_later(tmp_path, centre):
    with centre:
        centre.create("readings", "abc")
    with started_with(tmp_path, declared([f"from: {centre.bootstrap}"])) as site:
        centre.start()

        wait_for_records(site, "abc")
        assert describe_mirror(site.client, "up").source_cluster_id == centre.services.cluster_id


def test_restart_applies_only_changed_settings_and_stores_no_password(tmp_path, centre, monkeypatch):
    text = declared([f"to: {centre.bootstrap}", "topics: a"], LOGIN)
    monkeypatch.setenv("SECRET", "first-secret")
    with started_with(tmp_path, text) as site:
        assert run(["mirrors", "alter", "up", "--set", "topics.include=b", "-b", site.bootstrap]) == 0

    monkeypatch.setenv("SECRET", "second-secret")
    with started_with(tmp_path, text) as site:
        assert (settings_of(site)["topics.include"], settings_of(site)["sasl.password"]) == ("b", "second-secret")
        noted = encode_records(site.services.metadata.image.applied_setups.records())
    assert b"-secret" not in noted + (site.directory / "node.log").read_bytes()


@pytest.mark.parametrize("key", ["to", "from"])
def test_mirror_copies_nothing_when_the_address_turns_out_to_be_its_own(tmp_path, key):
    site = ThreadNode(tmp_path / "site", {"setup.file": str(tmp_path / "setup.yaml")})
    mirror = declared([f"{key}: {site.bootstrap}", "prefix: copy."])
    (tmp_path / "setup.yaml").write_text("topics: {readings: }\n" + mirror)
    with site:
        site.set_up()

        wait_until(lambda: "is this cluster itself" in describe_mirror(site.client, "up").problem)
        assert set(site.services.metadata.image.topics_by_name) == {"readings"}


def test_apply_creates_and_alters_a_mirror_once(apply, site, centre, monkeypatch):
    monkeypatch.setenv("SECRET", "first-secret")
    text = declared([f"to: {centre.bootstrap}", "topics: [a, b]"], LOGIN)
    planned = apply(site, text, "--dry-run", code=3).out
    assert planned.startswith(f"create mirror up: to {centre.bootstrap}, topics.include=a,b, security.protocol, ")
    assert describe_mirrors(site.client) == []

    made = apply(site, text)
    assert made.out == planned and "The mirror keeps trying" in made.err and "secret" not in made.out + made.err
    assert apply(site, text, "--dry-run").out == ""

    monkeypatch.setenv("SECRET", "second-secret")
    assert apply(site, text).out == "alter mirror up: sasl.password\n"
    assert "direction of a mirror cannot change" in apply(site, declared([f"from: {centre.bootstrap}"]), code=3).err
    assert settings_of(site)["mirror.direction"] == "out"


def test_refused_login_is_a_refusal_of_the_file_and_of_the_command(apply, site, centre, monkeypatch, capfd):
    monkeypatch.setenv("SECRET", "wrong")
    centre.start()  # it has no SASL

    refused = apply(site, "topics: {a: }\n" + declared([f"to: {centre.bootstrap}"], LOGIN), code=2)
    login = ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN", "sasl.username=a", "sasl.password=b"]
    options = [f"--set={each}" for each in login]
    assert run(["mirrors", "create", "up", "--to", centre.bootstrap, *options, "-b", site.bootstrap]) == 1

    assert "s.yaml, line 3: the target at" in refused.err and "login" in refused.err
    message = capfd.readouterr().err
    assert "Check --to," in message and "--from" not in message and "source" not in message
    assert describe_mirrors(site.client) == [] and not site.services.metadata.image.topics_by_name


@contextmanager
def broken_link(how):
    with socket.create_server(("127.0.0.1", 0)) as server:

        def close_each():
            with suppress(OSError):
                while True:
                    with server.accept()[0] as connection:
                        if how == "answers":
                            connection.recv(65536)
                            connection.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")

        if how in ("closes", "answers"):
            threading.Thread(target=close_each, daemon=True).start()
        address = f"127.0.0.1:{server.getsockname()[1]}"
        if how == "refuses":
            server.close()
        yield address
        with suppress(OSError):
            server.shutdown(socket.SHUT_RDWR)


@pytest.mark.parametrize(
    ("how", "protocol"), [("refuses", "PLAINTEXT"), ("closes", "PLAINTEXT"), ("closes", "SSL"), ("hangs", "SSL")]
)
def test_command_creates_an_outgoing_mirror_without_an_answer(site, capfd, monkeypatch, how, protocol):
    if how == "hangs":
        monkeypatch.setattr(commands, "OPTIONAL_ANSWER_S", 0.1)
    with broken_link(how) as address:
        options = [address, "--set", f"security.protocol={protocol}", "-b", site.bootstrap]

        assert run(["mirrors", "create", "up", "--to", *options]) == 0

        assert "The mirror keeps trying. Check --to," in capfd.readouterr().err
        assert settings_of(site)["bootstrap.servers"] == address


@pytest.mark.parametrize("protocol", ["PLAINTEXT", "SSL"])
def test_command_refuses_a_target_that_answers_as_another_server(site, protocol):
    with broken_link("answers") as address:
        options = ["--set", f"security.protocol={protocol}", "-b", site.bootstrap]
        assert run(["mirrors", "create", "up", "--to", address, *options]) == 1
    assert describe_mirrors(site.client) == []


def test_command_needs_an_answer_of_a_source(site, centre, capfd):
    assert run(["mirrors", "create", "up", "--from", centre.bootstrap, "-b", site.bootstrap]) == 1
    assert "Check --from," in capfd.readouterr().err


def test_keys_and_the_client_file_become_settings(tmp_path):
    (tmp_path / "client.properties").write_text("security.protocol=SASL_PLAINTEXT\nsasl.username=a\nsasl.password=b\n")
    keys = [
        "to: [a:1, b:2]",
        "merge: true",
        "prefix: a.",
        "schema_registry: ''",
        "command_config: client.properties",
    ]
    (tmp_path / "s.yaml").write_text(declared(keys, "fetch.backoff.ms: 2s, sasl.password: '${SECRET}'"))

    setup = read_setup(tmp_path / "s.yaml", {"SECRET": "hunter2"})

    assert setup.mirrors["up"].texts == {
        "bootstrap.servers": "a:1,b:2",
        "mirror.direction": "out",
        "mirror.merge": "true",
        "mirror.topic.prefix": "a.",
        "schema.registry.url": "",
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.username": "a",
        "sasl.password": "hunter2",
        "fetch.backoff.ms": "2000",
    }
    assert "hunter2" not in repr(setup)


@pytest.mark.parametrize(("scheme", "login"), [("https", "site:hunter2"), ("http", None)])
def test_entry_of_a_site_becomes_two_mirrors_whose_password_reaches_only_an_encrypted_registry(tmp_path, scheme, login):
    (tmp_path / "ca.pem").touch()
    keys = ["to: a:1", "merge: true", "topics: b", "receive: [c, d]", f"schema_registry: {scheme}://a"]
    (tmp_path / "s.yaml").write_text(declared(keys, f"{LOGIN}, linger.ms: 1, ssl.ca.location: ca.pem"))

    mirrors = read_setup(tmp_path / "s.yaml", {"SECRET": "hunter2"}).mirrors

    up, down = mirrors["up"].texts, mirrors["from-centre"].texts
    shared = {key for key in up if up[key] == down.get(key)}
    assert up.keys() - shared == {"mirror.direction", "mirror.merge", "topics.include", "linger.ms"}
    assert (down["topics.include"], down.get("schema.registry.basic.auth.user.info")) == ("c,d", login)
    assert down["ssl.ca.location"] == str(tmp_path / "ca.pem")


def test_site_does_not_start_with_schemas_of_its_own(tmp_path):
    (tmp_path / "a.avsc").write_text('"string"')
    config = BrokerConfig.from_properties({"setup.file": str(tmp_path / "s.yaml"), "schema.registry.enable": "true"})
    mirror = declared(["to: a", "merge: true", "topics: readings", "schema_registry: ''"])

    (tmp_path / "s.yaml").write_text("schemas: {local-value: a.avsc}\n" + mirror)
    checked_setup(config, metadata=None, brokers_max=1)

    (tmp_path / "s.yaml").write_text("schemas: {readings-value: a.avsc}\n" + mirror)
    with pytest.raises(SetupError, match="line 1: the mirror up sends records to a centre"):
        checked_setup(config, metadata=None, brokers_max=1)


def test_login_without_a_protocol_is_refused(apply, site, centre):
    text = declared([f"to: {centre.bootstrap}"], "sasl.username: a, sasl.password: b")
    assert "set security.protocol" in apply(site, text, code=2).err


@pytest.mark.parametrize(
    ("keys", "settings", "message"),
    [
        ([], "", "line 2: a mirror needs either `to` or `from`"),
        (["to: a", "from: b"], "", "line 2: a mirror needs either"),
        (["from: a", "merge: true"], "", "line 5: merge needs `to`"),
        (["to: a", "merge: perhaps"], "", "line 5: perhaps is not valid"),
        (["to: a", "receive: b"], "", "line 5: receive needs `to` and `merge: true`"),
        (["to: a"], "security.protocol: SSL, ssl.ca.location: none.pem", "ssl.ca.location: none.pem cannot be read"),
        (["target: a"], "", "did you mean to?"),
        (["to: a", "fetch.max.bytes: 1"], "", "put it below `settings:`"),
        (["to: a", "command_config: none"], "", "line 5: .*none does not exist"),
        (["to: a"], "sasl.password: a,hunter2", "line 3: a mirror has no such setting$"),
        (["to: a"], "bootstrap.servers: b", "line 3: bootstrap.servers follows from the keys"),
        (["to: a"], "sasl.password: '${UNSET_SECRET}'", "line 3: the environment variable UNSET_SECRET is not set"),
        (["to: a"], "fetch.max.bytes: many", "line 3: .*fetch.max.bytes"),
        (["to: a:port"], "", "invalid address"),
    ],
)
def test_mistake_is_refused_before_the_start(tmp_path, keys, settings, message):
    (tmp_path / "s.yaml").write_text(declared(keys, settings))
    config = BrokerConfig.from_properties({"setup.file": str(tmp_path / "s.yaml")})

    with pytest.raises(SetupError, match=message):
        checked_setup(config, metadata=None, brokers_max=1)
