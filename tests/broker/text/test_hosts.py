"""Every spelling of a host, on every setting and option that takes one."""

import asyncio
import socket
from concurrent.futures import Future
from contextlib import nullcontext

import pytest
from support.network.canned_http import answer, serving
from support.network.certificates import Identity

from millstream.broker.client.client import parse_addresses
from millstream.broker.client.connection import ClientError, open_socket
from millstream.broker.client.registry import _Node
from millstream.broker.cluster.formatting import parse_first_controllers
from millstream.broker.cluster.quorum_config import stands_alone
from millstream.broker.config import BrokerConfig
from millstream.broker.config.listener_security import security_of
from millstream.broker.config.listeners import on_every_interface
from millstream.broker.controller.client_quotas import read_entity
from millstream.broker.extensions.console.connect.connect_worker import Worker
from millstream.broker.network.http import is_expected_host
from millstream.broker.network.http_client import exchange
from millstream.broker.node.connection_overrides import ConnectionOverrides
from millstream.broker.operations.acl_mistakes import host_mistake
from millstream.broker.platform.blocking_http import HttpClient
from millstream.broker.security.acls import is_at
from millstream.broker.security.client import ClientSecurity
from millstream.broker.security.oauth_client import TokenSource
from millstream.broker.security.tls import client_context, server_context
from millstream.broker.text.hosts import (
    comparable_host,
    host_and_port,
    host_text,
    ip_address_of,
    is_loopback,
    parse_host,
    split_address,
)
from millstream.broker.tools.cli import health
from millstream.broker.tools.cli.admin.config import example
from millstream.broker.tools.processes.plan import plan_processes

SPELLINGS = {
    "kafka-1.test": ["kafka-1.test", "Kafka-1.TEST", "kafka-1.test."],
    "my_kafka": ["my_kafka"],
    "localhost": ["localhost", "LOCALHOST."],
    "127.0.0.1": ["127.0.0.1", "[::ffff:127.0.0.1]", "::ffff:7f00:1"],
    "::1": ["::1", "[::1]", "0:0:0:0:0:0:0:1", "[0:0:0:0:0:0:0:1]"],
    "fd00::a": ["[FD00::000A]"],
    "fe80::1%eth0": ["[fe80::1%eth0]", "fe80::1%eth0"],
}
every_spelling = pytest.mark.parametrize(
    ("text", "host"), [(text, host) for host, texts in SPELLINGS.items() for text in texts]
)


def config_at(text, others):
    listeners = f"PLAINTEXT://{text}:9092,CONTROLLER://{text}:9093"
    return BrokerConfig.from_properties(
        {
            "node.id": "1",
            "controller.listener.names": "CONTROLLER",
            "listeners": listeners,
            "advertised.listeners": listeners,
            **others,
        }
    )


@every_spelling
def test_settings_read_the_host(text, host):
    config = config_at(
        text,
        {
            "controller.quorum.voters": f"1@{text}:9093",
            "controller.quorum.bootstrap.servers": f"{text}:9093",
            "admin.host": text,
            "schema.registry.host": text,
            "max.connections.per.ip.overrides": f"{text}:5",
        },
    )

    addresses = [
        *config.listeners,
        *config.advertised_listeners,
        *config.advertised_controller_listeners,
        config.controller_quorum_voters[0].address,
        *config.controller_quorum_bootstrap_servers,
    ]
    assert {each.host for each in addresses} == set(config.connections_per_ip_overrides()) == {text.strip("[]")}
    assert (
        config.admin_host == config.schema_registry_host == ("localhost" if host == "localhost" else text.strip("[]"))
    )
    assert on_every_interface(f"A://{text}:1,B://{text}:2") == "A://0.0.0.0:1,B://0.0.0.0:2"


@every_spelling
def test_options_read_and_print_the_host(text, host, capsys):
    bare = text.strip("[]")
    printed = f"[{bare}]" if ":" in bare else bare

    assert parse_addresses(f"{text},SSL://{host_and_port(bare, 1)}") == [(bare, 9092), (bare, 1)]
    assert parse_first_controllers("", f"1@{text}:9093:JEXY6aqzQY-32P5TStzaFg")[1].address == (bare, 9093)
    example(hosts=text)
    assert {f"advertised.listeners=PLAINTEXT://{printed}:9092", f"controller.quorum.voters=1@{printed}:9093"} <= set(
        capsys.readouterr().out.splitlines()
    )


@every_spelling
def test_further_processes_find_the_controller_at_its_host(text, host):
    listeners = f"PLAINTEXT://{text}:9092,CONTROLLER://{text}:9099"
    config = config_at(text, {"processes": "2", "listeners": listeners, "advertised.listeners": listeners})

    servers = plan_processes(config, 2, controller_port=1)[1].settings["controller.quorum.bootstrap.servers"]

    assert parse_addresses(servers) == [(text.strip("[]"), 9099)]


@every_spelling
def test_spellings_of_a_host_are_equal(text, host):
    assert comparable_host(text) == host
    assert is_loopback(parse_host(text)) == (host in ("localhost", "127.0.0.1", "::1"))
    assert stands_alone(config_at(host, {"controller.quorum.bootstrap.servers": f"{text}:9093"}))
    assert is_expected_host(host_text(parse_host(text)), host)
    if ip_address_of(host):
        assert read_entity([("ip", text)]).ip == host


@pytest.mark.parametrize("text", ["host", "host:", "[::1:1", "::1]:1", "::1", "[::1]", "a:b:1", "a/b:1", "a:-1"])
def test_malformed_address_is_refused(text):
    assert split_address(text) is None


def test_unusual_spelling_of_all_interfaces_is_advertised_with_a_warning():
    assert "other machines cannot connect to PLAINTEXT://[::0]:9092" in config_at("[::0]", {}).warnings[0]


@every_spelling
def test_connection_override_applies_to_the_addresses_of_its_host(text, host):
    async def limits():
        found = Future()
        overrides = ConnectionOverrides(lambda name: found)
        overrides.update({"127.0.0.8": 1, parse_host(text): 5})
        found.set_result(["127.0.0.7", "127.0.0.8"])
        await overrides.wait_for_names()
        return overrides.limits

    assert asyncio.run(limits()) == {"127.0.0.8": 1, host.partition("%")[0] if ip_address_of(host) else "127.0.0.7": 5}


def test_unknown_name_in_the_overrides_only_gets_a_warning(caplog):
    async def limits():
        failed = Future()
        failed.set_exception(OSError("unknown"))
        overrides = ConnectionOverrides(lambda name: failed)
        overrides.update({"db": 5, "::1": 1})
        await overrides.wait_for_names()
        return overrides.limits

    assert asyncio.run(limits()) == {"::1": 1}
    assert "cannot look up db" in caplog.text


@every_spelling
def test_acl_matches_its_address_or_is_named_as_a_mistake(text, host):
    if not ip_address_of(host):
        assert "give an address" in host_mistake(text)
    elif text.startswith("["):
        assert not is_at(text, host)  # as in Kafka
        assert is_at(host_mistake(text).partition("write it as ")[2], host)
    else:
        assert is_at(text, host)
        assert host_mistake(text) is None


@every_spelling
def test_settings_take_a_url_with_the_host(text, host):
    url = f"http://{host_and_port(parse_host(text), 1)}/a"
    oauth = ("sasl.oauthbearer.jwks.endpoint.url", "sasl.oauthbearer.token.endpoint.url")
    keys = ("connect.url", "telemetry.otlp.endpoint", *oauth)

    config = BrokerConfig.from_properties(dict.fromkeys(keys, url))

    assert all(url in getattr(config, key.replace(".", "_")) for key in keys)


@pytest.mark.slow
@pytest.mark.parametrize("text", [*SPELLINGS["localhost"], *SPELLINGS["127.0.0.1"], *SPELLINGS["::1"]])
def test_health_and_urls_reach_the_host(text, monkeypatch):
    monkeypatch.setenv("no_proxy", "*")
    if ":" in text:
        try:
            socket.create_server(("::1", 0), family=socket.AF_INET6).close()
        except OSError:
            pytest.skip("this machine has no IPv6")
    bound = "::1" if text in SPELLINGS["::1"] else "127.0.0.1"

    with serving(*[answer(b'{"access_token": "a", "expires_in": 60}')] * 4, host=bound) as server:
        url = f"http://{host_and_port(parse_host(text), server.server_port)}"
        assert health.check(text, server.server_port) == health.HEALTHY
        assert _Node(url, 30, None, "").ask("GET", "/", None)
        assert asyncio.run(Worker(url).read("/", dict, 30))
        assert TokenSource(url, {"clientId": "a", "clientSecret": "b"}).token() == "a"

    assert all(is_expected_host(each.headers["Host"], bound) for each in server.requests)


def connect_as_command(port, tls):
    open_socket(("localhost.", port), 30, ClientSecurity(tls), client_id="test").close()


def get_blocking(port, tls):
    with HttpClient(timeout_s=30, tls=tls).request("GET", f"https://localhost.:{port}/") as response:
        assert response.status == 200


def get_on_the_loop(port, tls):
    request = exchange(("localhost.", port), "GET", "/", headers={"Host": "localhost"}, response_bytes_max=999, tls=tls)
    assert asyncio.run(request) == (200, b"{}")


@pytest.mark.slow
@pytest.mark.parametrize("connect", [connect_as_command, get_blocking, get_on_the_loop])
@pytest.mark.parametrize("certified", ["localhost", "localhost.", "other.test"])
def test_certificate_must_name_the_host_without_its_final_dot(connect, certified):
    own = Identity(host=certified)
    texts = {
        "ssl.keystore.key": own.key_pem,
        "ssl.keystore.certificate.chain": own.pem,
        "ssl.truststore.certificates": own.pem,
    }
    settings = security_of("SSL", "SSL", texts).settings
    outcome = pytest.raises((OSError, ClientError), match="mismatch") if certified != "localhost" else nullcontext()

    with serving(answer(), tls=server_context(settings)) as server, outcome:
        connect(server.server_port, client_context(settings))
