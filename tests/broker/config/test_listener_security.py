"""Security settings of single listeners, and configurations with which nobody could log in."""

from __future__ import annotations

import pytest

from millstream.broker.config import BrokerConfig, ConfigError

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"
LISTENERS = {
    "listeners": "INSIDE://127.0.0.1:9092,OUTSIDE://127.0.0.1:9093",
    "listener.security.protocol.map": "INSIDE:SASL_PLAINTEXT,OUTSIDE:SASL_SSL",
    "sasl.enabled.mechanisms": "SCRAM-SHA-512",
}


def config(**settings: str) -> BrokerConfig:
    return BrokerConfig.from_properties(LISTENERS | settings)


def test_setting_with_the_prefix_of_a_listener_wins() -> None:
    both = config(
        **{
            "listener.name.outside.sasl.enabled.mechanisms": "PLAIN",
            "listener.name.outside.plain.sasl.jaas.config": f"{PLAIN} user_a=b;",
            "ssl.keystore.location": "all.pem",
            "listener.name.outside.ssl.keystore.location": "outside.pem",
        }
    )
    inside, outside = both.security_of("INSIDE"), both.security_of("OUTSIDE")
    assert inside.settings.sasl_enabled_mechanisms == ("SCRAM-SHA-512",)
    assert outside.settings.sasl_enabled_mechanisms == ("PLAIN",)
    assert outside.login_modules["PLAIN"].users == {"a": "b"}
    assert [each.settings.ssl_keystore_location for each in (inside, outside)] == ["all.pem", "outside.pem"]


def test_listener_with_logins_only_asks_for_certificates_by_its_own_setting() -> None:
    """As in Kafka, the setting without a prefix does not apply to SASL_SSL."""
    assert config(**{"ssl.client.auth": "required"}).security_of("OUTSIDE").settings.ssl_client_auth == "none"
    own = config(**{"listener.name.outside.ssl.client.auth": "required"}).security_of("OUTSIDE")
    assert own.settings.ssl_client_auth == "required"


@pytest.mark.parametrize(
    ("key", "value", "sentence"),
    [
        ("sasl.enabled.mechanisms", "GSSAPI", "set sasl.enabled.mechanisms to some of PLAIN"),
        ("sasl.enabled.mechanisms", "", "set sasl.enabled.mechanisms to some of PLAIN"),
        ("sasl.enabled.mechanisms", "PLAIN", "has no users: set listener.name.inside.plain.sasl.jaas.config"),
        # CVE-2026-33557: without keys, every token would be accepted.
        ("sasl.enabled.mechanisms", "OAUTHBEARER", "has no keys to check tokens with"),
        ("connections.max.reauth.ms", "1999", "Set at least 2000, or 0 for logins without a limit"),
        ("listener.name.outside.connections.max.reauth.ms", "1", "too short for the listener OUTSIDE"),
        ("listener.name.inside.scram-sha-512.sasl.jaas.config", f"{PLAIN} user_a=b;", "login module of PLAIN"),
        ("listener.name.other.ssl.client.auth", "none", "there is no listener with this name"),
        ("listener.name.inside.ssl.client.aut", "none", "did you mean listener.name.inside.ssl.client.auth?"),
        ("listener.name.inside.ssl.client.auth", "maybe", "listener.name.inside.ssl.client.auth=maybe is not valid"),
        ("ssl.principal.mapping.rules", "RULE:(/x/", "ssl.principal.mapping.rules"),
    ],
)
def test_configuration_is_refused_when_it_cannot_work(key: str, value: str, sentence: str) -> None:
    with pytest.raises(ConfigError) as refusal:
        config(**{key: value})
    assert sentence in str(refusal.value)


@pytest.mark.parametrize(
    ("setting", "instead"),
    [("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-512"), ("sasl.mechanism.controller.protocol", "PLAIN")],
)
def test_nodes_of_a_cluster_cannot_use_tokens_for_each_other(setting: str, instead: str) -> None:
    cluster = {
        "listeners": "INSIDE://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093",
        "listener.security.protocol.map": "INSIDE:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
        "controller.listener.names": "CONTROLLER",
        "sasl.enabled.mechanisms": "OAUTHBEARER",
        "sasl.oauthbearer.jwks.endpoint.url": "https://id/keys",
        "sasl.oauthbearer.expected.issuer": "https://id",
        "sasl.oauthbearer.token.endpoint.url": "https://id/token",
        setting: "OAUTHBEARER",
    }
    BrokerConfig.from_properties({**cluster, "controller.quorum.voters": "1@127.0.0.1:9093"})
    with pytest.raises(ConfigError, match=f"Set {setting}={instead}"):
        BrokerConfig.from_properties(
            {**cluster, "controller.quorum.voters": "1@127.0.0.1:9093,2@127.0.0.1:9094,3@127.0.0.1:9095"}
        )


def test_settings_that_need_a_prefix_cause_a_warning() -> None:
    warnings = config(**{"sasl.jaas.config": f"{PLAIN} user_a=b;", "ssl.client.auth": "required"}).warnings
    assert any("sasl.jaas.config has no effect" in warning for warning in warnings)
    assert any("set listener.name.outside.ssl.client.auth" in warning for warning in warnings)


def test_tokens_need_an_issuer_or_the_choice_to_accept_all() -> None:
    settings = {"sasl.enabled.mechanisms": "OAUTHBEARER", "sasl.oauthbearer.jwks.endpoint.url": "https://id/keys"}
    issuer = "sasl.oauthbearer.expected.issuer"

    for incomplete in ({}, {issuer: ""}, {f"listener.name.inside.{issuer}": "https://id"}):
        with pytest.raises(ConfigError, match=f"every issuer.*: set {issuer}"):
            config(**settings, **incomplete)
    assert not config(**settings, **{issuer: "https://id"}).warnings
    assert not config(**settings, **{"sasl.oauthbearer.allow.unverified.issuer": "true"}).warnings


@pytest.mark.parametrize("key", ["sasl.oauthbearer.jwks.endpoint.url", "sasl.oauthbearer.token.endpoint.url"])
def test_address_of_the_identity_provider_is_refused_when_it_has_a_login(key) -> None:
    for login in ("alice:secret", "secret", "alice:se/cret"):
        with pytest.raises(ConfigError, match="remove the login") as refusal:
            config(**{key: f"https://{login}@id/keys"})
        assert "cret" not in str(refusal.value)
    for url in ("https://id:8443/keys/app@project", "https://[::1]/a@b", "https://id?user=a@b", "file:///keys/a@b"):
        config(**{key: url})


def test_open_listeners_are_named_in_one_warning() -> None:
    opened = BrokerConfig.from_properties({"listeners": "PLAINTEXT://10.0.0.1:9092"})
    assert [warning for warning in opened.warnings if "listener.security.protocol.map" in warning] == list(
        opened.warnings
    )
    assert not BrokerConfig.from_properties({"listeners": "PLAINTEXT://127.0.0.1:9092"}).warnings


def test_listener_settings_are_read_from_the_environment() -> None:
    from millstream.broker.config import load_config

    environ = {
        "KAFKA_LISTENERS": "SASL_PLAINTEXT://127.0.0.1:9092",
        "KAFKA_SASL_ENABLED_MECHANISMS": "SCRAM-SHA-256",
        "KAFKA_LISTENER_NAME_SASL__PLAINTEXT_SCRAM___SHA___256_SASL_JAAS_CONFIG": f"{SCRAM} username=a password=b;",
    }
    security = load_config(environ=environ).security_of("SASL_PLAINTEXT")
    assert security.login_modules["SCRAM-SHA-256"].login == ("a", "b")


def test_passwords_are_not_in_the_representation() -> None:
    secure = config(**{"ssl.key.password": "tr0ub4dor", "ssl.keystore.key": "tr0ub4dor"})
    assert "tr0ub4dor" not in repr(secure.security_of("OUTSIDE"))
