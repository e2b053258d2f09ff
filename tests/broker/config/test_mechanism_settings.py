"""Settings with the prefix of a listener and a SASL mechanism."""

import pytest

from millstream.broker.config import BrokerConfig, ConfigError
from millstream.broker.network.login_settings import LoginRules
from millstream.broker.security import PlainServer

PREFIX = "listener.name.sasl_plaintext."


def config_with(own):
    listener = {"listeners": "SASL_PLAINTEXT://127.0.0.1:0", "sasl.enabled.mechanisms": "SCRAM-SHA-256"}
    return BrokerConfig.from_properties(listener | {PREFIX + key: text for key, text in own.items()})


@pytest.mark.parametrize("key", ["oauthbearer.sasl.oauthbearer.expected.issuer", "gssapi.sasl.kerberos.service.name"])
def test_setting_of_a_mechanism_overrides_that_of_its_listener(key):
    name = key.partition(".")[2]
    config = config_with({key: "own", name: "general"})

    assert getattr(config.security_of("SASL_PLAINTEXT").settings, name.replace(".", "_")) == "own"
    assert not config.warnings


@pytest.mark.parametrize(
    ("mechanism", "own", "expected"), [("plain", 9000, 9000), ("plain", 0, 0), ("gssapi", 0, 5000)]
)
def test_each_mechanism_has_its_own_time_to_reauthenticate(mechanism, own, expected):
    security = config_with({f"{mechanism}.connections.max.reauth.ms": str(own)}).security_of("SASL_PLAINTEXT")
    rules = LoginRules({}, 1, 0, session_ms_max=5000, session_ms_by_mechanism=security.reauth_ms)

    assert rules.session_ms(PlainServer({})) == expected


def test_setting_that_the_mechanism_does_not_use_gets_a_warning():
    [warning] = config_with({"plain.sasl.oauthbearer.expected.issuer": "a"}).warnings

    assert warning.endswith(f"use {PREFIX}sasl.oauthbearer.expected.issuer")


@pytest.mark.parametrize("text", ["soon", "5"])
def test_invalid_time_of_a_mechanism_is_refused(text):
    with pytest.raises(ConfigError, match=f"reauth.ms={text} is"):
        config_with({"plain.connections.max.reauth.ms": text})
