"""The advertised address of a controller listener, and the security of a second one."""

from __future__ import annotations

import pytest

from millstream.broker.config import BrokerConfig, ConfigError
from millstream.broker.config.listeners import reachable_host

OWN_KEY = {"listener.name.second.ssl.keystore.location": "second.pem"}
OWN_AUTH = {"listener.name.second.ssl.client.auth": "required"}
OWN_TRUST = {"listener.name.second.ssl.truststore.location": "other.pem"}


def config_with(protocol, settings):
    """The first listener requires certificates."""
    return BrokerConfig.from_properties(
        {
            "node.id": "1",
            "listeners": "PLAINTEXT://localhost:9092,SECOND://node:9095,FIRST://node:9093",
            "controller.listener.names": "FIRST,SECOND",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,FIRST:SSL" + (protocol and f",SECOND:{protocol}"),
            "listener.name.first.ssl.keystore.location": "node.pem",
            "listener.name.first.ssl.truststore.location": "authority.pem",
            "listener.name.first.ssl.client.auth": "required",
            **settings,
        }
    )


@pytest.mark.parametrize(
    ("protocol", "settings", "advice"),
    [
        ("", {}, "no authentication and no encryption, unlike FIRST: give it a protocol"),
        ("SSL", {}, "no authentication, unlike FIRST: set listener.name.second.ssl.client.auth"),
        ("SSL", {"ssl.keystore.location": "node.pem", "listener.name.second.max.connections": "9"}, "client.auth"),
    ],
)
def test_listener_is_refused_when_only_missing_settings_make_it_weaker(protocol, settings, advice):
    with pytest.raises(ConfigError, match=advice):
        config_with(protocol, settings)


def test_listener_needs_no_protocol_when_the_first_has_no_security():
    assert not config_with("", {"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT"}).security_of("SECOND").uses_tls


@pytest.mark.parametrize(
    ("protocol", "settings", "lost"),
    [
        ("PLAINTEXT", {"controller.quorum.voters": "1@node:9093,2@node:9095"}, "no authentication and no encryption,"),
        ("SSL", OWN_KEY, "no authentication,"),
    ],
)
def test_weaker_listener_gets_a_warning(protocol, settings, lost):
    config = config_with(protocol, settings)

    second = config.security_of("SECOND")

    assert (second.protocol, second.settings.ssl_client_auth) == (protocol, "none")
    assert lost in config.warnings[0]


def test_listener_with_complete_settings_uses_them_without_a_warning():
    config = config_with("SSL", OWN_KEY | OWN_AUTH | OWN_TRUST)

    assert config.security_of("SECOND").settings.ssl_truststore_location == "other.pem"
    assert not config.warnings


def test_other_nodes_get_the_address_of_the_first_name():
    config = config_with("PLAINTEXT", {})

    assert config.controller_listeners[0].port == config.advertised_controller_listeners[0].port == 9093


@pytest.mark.parametrize(
    ("bound", "voter", "advertised", "host"),
    [
        ("", "kafka-2:9093", "", "kafka-2"),
        ("0.0.0.0", "kafka-2:9093", "", "kafka-2"),
        ("", "kafka-2:9093", ",CONTROLLER://other:9093", "other"),
        ("10.0.0.2", "kafka-2:9093", "", "10.0.0.2"),
        ("", "127.0.0.1:9093", "", None),
        ("", "0.0.0.0:9093", "", None),
        ("", "proxy:19093", "", None),
    ],
)
def test_controller_on_all_interfaces_advertises_its_host_among_the_voters(bound, voter, advertised, host):
    config = BrokerConfig.from_properties(
        {
            "node.id": "2",
            "listeners": f"PLAINTEXT://:9092,CONTROLLER://{bound}:9093",
            "advertised.listeners": f"PLAINTEXT://public:9092{advertised}",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": f"1@kafka-1:9093,2@{voter}",
        }
    )

    assert config.advertised_controller_listeners[0].host == (host or reachable_host(""))
    assert config.controller_listeners[0].host == bound
