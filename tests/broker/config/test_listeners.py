"""Tests of listeners and advertised listeners."""

from __future__ import annotations

import socket

import pytest

from millstream.broker.config import BrokerConfig, ConfigError, Listener, local_host
from millstream.broker.config.listeners import reachable_host
from millstream.broker.text.hosts import host_and_port


def config(listeners: str, advertised: str | None = None, **more: str) -> BrokerConfig:
    settings = {"listeners": listeners} | {key.replace("_", "."): value for key, value in more.items()}
    if advertised is not None:
        settings["advertised.listeners"] = advertised
    return BrokerConfig.from_properties(settings)


def test_listener_is_parsed_into_name_host_port_and_protocol() -> None:
    assert config("PLAINTEXT://127.0.0.1:9092").listeners == (Listener("PLAINTEXT", "127.0.0.1", 9092, "PLAINTEXT"),)
    assert config("PLAINTEXT://[::1]:9092").listeners == (Listener("PLAINTEXT", "::1", 9092, "PLAINTEXT"),)


def test_ipv6_address_is_written_with_brackets() -> None:
    assert [host_and_port(host, 9092) for host in ("::1", "127.0.0.1")] == ["[::1]:9092", "127.0.0.1:9092"]


def test_listener_names_are_mapped_to_security_protocols() -> None:
    several = config(
        "INTERNAL://10.0.0.1:9092,external://10.0.0.1:9093",
        "INTERNAL://broker.internal:9092,EXTERNAL://kafka.example.org:443",
        listener_security_protocol_map="INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT",
    )

    assert [listener.name for listener in several.listeners] == ["INTERNAL", "EXTERNAL"]
    assert several.advertised_endpoints({}) == {
        "INTERNAL": ("broker.internal", 9092),
        "EXTERNAL": ("kafka.example.org", 443),
    }


def test_bound_address_is_advertised_when_no_other_is_set() -> None:
    assert config("PLAINTEXT://127.0.0.1:9092").advertised_endpoints({}) == {"PLAINTEXT": ("127.0.0.1", 9092)}


@pytest.mark.parametrize("host", ["", "0.0.0.0", "[::]"])
def test_host_name_is_advertised_with_a_warning_when_listening_on_all_interfaces(host: str) -> None:
    everywhere = config(f"PLAINTEXT://{host}:9092")

    host_name, port = everywhere.advertised_endpoints({})["PLAINTEXT"]
    assert host_name in (socket.gethostname(), "localhost")
    assert port == 9092
    assert host_name in everywhere.warnings[0]
    assert "advertised.listeners" in everywhere.warnings[0]


def test_host_name_is_advertised_when_the_advertised_address_has_no_host() -> None:
    # The compose file in Bitnami's documentation does this.
    assert config("PLAINTEXT://:9092", "PLAINTEXT://:9094").advertised_endpoints({}) == {
        "PLAINTEXT": (reachable_host(""), 9094)
    }


def test_bound_port_is_advertised_when_the_configured_port_is_0() -> None:
    free = config("PLAINTEXT://127.0.0.1:0")
    assert free.advertised_endpoints({"PLAINTEXT": 40123}) == {"PLAINTEXT": ("127.0.0.1", 40123)}

    behind_a_name = config("PLAINTEXT://127.0.0.1:0", "PLAINTEXT://broker:0")
    assert behind_a_name.advertised_endpoints({"PLAINTEXT": 40123}) == {"PLAINTEXT": ("broker", 40123)}


@pytest.mark.parametrize(
    ("listeners", "advertised", "sentence"),
    [
        ("127.0.0.1:9092", None, "must be NAME://host:port"),
        ("PLAINTEXT://127.0.0.1:65536", None, "from 0 to 65535"),
        ("", None, "has no listener for clients"),
        ("PLAINTEXT://one..example:9092", None, "one..example is not a host name"),
        ("PLAINTEXT://127.0.0.1:9092", "PLAINTEXT://${HOST}:9092", "must be NAME://host:port"),
        ("MINE://127.0.0.1:9092", None, "MINE has no security protocol"),
        ("PLAINTEXT://127.0.0.1:9092,PLAINTEXT://127.0.0.1:9093", None, "contains two listeners named PLAINTEXT"),
        ("PLAINTEXT://127.0.0.1:9092", "PLAINTEXT://0.0.0.0:9092", "clients cannot connect to"),
        ("PLAINTEXT://127.0.0.1:9092", "SSL://host:9092", "SSL is not in listeners"),
    ],
)
def test_listeners_are_refused_when_invalid(listeners: str, advertised: str | None, sentence: str) -> None:
    with pytest.raises(ConfigError) as refusal:
        config(listeners, advertised)
    assert sentence in str(refusal.value)
    assert refusal.value.key == ("listeners" if advertised is None else "advertised.listeners")


def test_listeners_are_refused_when_they_share_a_port() -> None:
    both = "PLAINTEXT:PLAINTEXT,OTHER:PLAINTEXT"
    with pytest.raises(ConfigError, match="use the same port"):
        config("PLAINTEXT://127.0.0.1:9092,OTHER://0.0.0.0:9092", listener_security_protocol_map=both)
    config("PLAINTEXT://127.0.0.1:0,OTHER://127.0.0.1:0", listener_security_protocol_map=both)
    config("PLAINTEXT://127.0.0.1:9092,OTHER://127.0.0.2:9092", listener_security_protocol_map=both)


def test_inter_broker_listener_is_refused_when_it_does_not_exist() -> None:
    with pytest.raises(ConfigError, match=r"inter\.broker\.listener\.name=INTERNAL is not one of listeners"):
        config("PLAINTEXT://127.0.0.1:9092", inter_broker_listener_name="INTERNAL")


def test_local_host_can_be_opened_in_a_browser():
    assert [local_host(host) for host in ("0.0.0.0", "::", "127.0.0.1")] == ["localhost", "localhost", "127.0.0.1"]
