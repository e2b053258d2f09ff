"""Client settings in a file, as Kafka's tools read them (`client.properties`).

Kafka's keys are understood, and those of librdkafka: sasl.username, sasl.password and ssl.ca.location. Settings that do
not concern the connection are ignored, because such files are often shared with other clients.
"""

from __future__ import annotations

import logging
import ssl
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

from millstream.broker.config import ConfigError, SecuritySettings
from millstream.broker.config.jaas import KERBEROS, OAUTHBEARER, LoginModule, parse_jaas
from millstream.broker.config.listener_security import security_of
from millstream.broker.config.listeners import SECURITY_PROTOCOLS
from millstream.broker.config.properties import read_properties_file
from millstream.broker.security.client import (
    CLIENT_MECHANISMS,
    PASSWORD_MECHANISMS,
    ClientSecurity,
    login_with,
    login_with_kerberos,
)
from millstream.broker.security.login import ClientExchange
from millstream.broker.security.tls import client_context, read_client_key, read_trust_store

__all__ = [
    "ConfigError",
    "client_security",
    "client_settings",
    "librdkafka_settings",
    "portable_settings",
    "read_client_config",
    "with_librdkafka_settings",
]

logger = logging.getLogger(__name__)

_LIBRDKAFKA_KEYS = {"sasl.mechanisms": "sasl.mechanism", "ssl.ca.location": "ssl.truststore.location"}
# librdkafka takes these as NAME.pem with the text, or as NAME.location with a file.
_LIBRDKAFKA_PEM = {
    "ssl.ca": "ssl.truststore.certificates",
    "ssl.key": "ssl.keystore.key",
    "ssl.certificate": "ssl.keystore.certificate.chain",
}
_VERIFICATION = "enable.ssl.certificate.verification"
_SAME_IN_LIBRDKAFKA = (
    "security.protocol", "sasl.mechanism", "sasl.mechanisms", "sasl.username", "sasl.password",
    "sasl.kerberos.service.name", "ssl.key.password", "ssl.keystore.location", "ssl.keystore.password",
    "ssl.endpoint.identification.algorithm",
)  # fmt: skip


def read_client_config(path: str) -> ClientSecurity:
    """The TLS and login settings in a `client.properties` file. Raises ConfigError."""
    return client_security(client_settings(path), path)


def with_librdkafka_settings(base: Mapping[str, str] | None, given: Mapping[str, str]) -> ClientSecurity:
    """Like `client_security`, with the settings of kcat's -X on top of `base`. Raises ConfigError or OSError."""
    settings = dict(base or {})
    for key, value in given.items():
        name, _, form = key.rpartition(".")
        if name in _LIBRDKAFKA_PEM and form in ("pem", "location"):
            settings[_LIBRDKAFKA_PEM[name]] = value if form == "pem" else Path(value).read_text("latin-1")
        elif key in _SAME_IN_LIBRDKAFKA:
            settings[key] = value
        elif key != _VERIFICATION:
            raise ConfigError(f"-X {key} is not supported: use --command-config with Kafka's settings", key=None)
    security = client_security(_with_kafka_keys(settings, "-X"), "-X")
    if security.context is not None and given.get(_VERIFICATION, "").lower() in ("false", "f", "0"):
        logger.warning("with %s=false, any server can pose as the broker", _VERIFICATION)
        security.context.check_hostname, security.context.verify_mode = False, ssl.CERT_NONE
    return security


def client_security(given: Mapping[str, str], origin: str) -> ClientSecurity:
    """Build the TLS context and the login from client settings.

    `origin` names the source of the settings in errors. Raises ConfigError."""
    settings = dict(given)
    protocol = settings.get("security.protocol", "PLAINTEXT")
    context = client_context(_tls_settings(settings)) if protocol.endswith("SSL") else None
    if not protocol.startswith("SASL_"):
        return ClientSecurity(context)
    mechanism = settings.get("sasl.mechanism", "GSSAPI")
    if mechanism == OAUTHBEARER:
        return ClientSecurity(context, _login_with_token(settings))
    if mechanism not in CLIENT_MECHANISMS:
        known = ", ".join((*CLIENT_MECHANISMS, OAUTHBEARER))
        raise ConfigError(f"{origin}: sasl.mechanism must be one of {known}", key=None)
    if mechanism == "GSSAPI":
        module = _login_module(settings)
        if module is not None and module.kind != KERBEROS:
            raise ConfigError(f"{origin}: set sasl.mechanism, which is GSSAPI (Kerberos) otherwise", key=None)
        keytab = None if module is None else module.keytab
        return ClientSecurity(context, login_with_kerberos(settings.get("sasl.kerberos.service.name", "kafka"), keytab))
    user, password = _user_and_password(origin, settings)
    return ClientSecurity(context, login_with(mechanism, user, password), user)


def tls_context(settings: Mapping[str, str]) -> ssl.SSLContext | None:
    """A TLS context for servers other than brokers, which trusts the same certificate authorities as `settings`.

    Returns None if the settings have no trust store. Raises ConfigError."""
    has_trust_store = any(key.startswith("ssl.truststore.") for key in settings)
    return client_context(_tls_settings(settings)) if has_trust_store else None


def _tls_settings(settings: Mapping[str, str]) -> SecuritySettings:
    ours = {key: value for key, value in settings.items() if key.startswith("ssl.")}
    if ours.get("ssl.endpoint.identification.algorithm") == "none":
        ours["ssl.endpoint.identification.algorithm"] = ""
    return security_of("CLIENT", "SSL", ours).settings


def _login_with_token(settings: dict[str, str]) -> Callable[[str], ClientExchange]:
    from millstream.broker.security.oauth_client import URL, OAuthClient, TokenSource, login_options

    module = _login_module(settings)
    if URL not in settings:
        raise ConfigError(f"{OAUTHBEARER} needs {URL}", key=URL)
    options = login_options(settings, {} if module is None else module.options)
    return partial(OAuthClient, TokenSource(settings[URL], options))


def portable_settings(path: str) -> dict[str, str]:
    """The settings of the connection, with the content of key and trust stores in place of their paths.

    A broker can use them without the files. Raises ConfigError."""
    settings = {
        key: value
        for key, value in client_settings(path).items()
        if key.startswith(("security.protocol", "sasl.", "ssl."))
    }
    stores = _tls_settings(settings)
    own, trusted = read_client_key(stores), read_trust_store(stores)
    settings = {
        key: value for key, value in settings.items() if not key.startswith(("ssl.keystore.", "ssl.truststore."))
    }
    if trusted:
        settings["ssl.truststore.certificates"] = trusted
    if own is not None:
        settings |= {"ssl.keystore.key": own.key, "ssl.keystore.certificate.chain": own.chain}
    return settings


def librdkafka_settings(path: str) -> dict[str, str]:
    """The connection settings of a `client.properties` file, with librdkafka's keys. Raises ConfigError."""
    settings = client_settings(path)
    wanted = {"security.protocol": settings["security.protocol"]}
    if settings["security.protocol"].endswith("SSL"):
        wanted |= _librdkafka_tls(_tls_settings(settings))
    if settings["security.protocol"].startswith("SASL_"):
        mechanism = settings.get("sasl.mechanism", "GSSAPI")
        if mechanism not in PASSWORD_MECHANISMS:
            raise ConfigError(
                f"{path}: librdkafka can only be used with sasl.mechanism {', '.join(PASSWORD_MECHANISMS)}", key=None
            )
        user, password = _user_and_password(path, settings)
        wanted |= {"sasl.mechanism": mechanism, "sasl.username": user, "sasl.password": password}
    return wanted


def _librdkafka_tls(settings: SecuritySettings) -> dict[str, str]:
    """The stores are passed as PEM text, because librdkafka cannot read those of Java."""
    own = read_client_key(settings)
    wanted = {
        "ssl.endpoint.identification.algorithm": "https" if settings.ssl_endpoint_identification_algorithm else "none",
        "ssl.ca.pem": read_trust_store(settings),
    }
    if own is not None:
        wanted |= {"ssl.key.pem": own.key, "ssl.certificate.pem": own.chain, "ssl.key.password": own.password or ""}
    return {key: value for key, value in wanted.items() if value}


def client_settings(path: str | None, overrides: Mapping[str, str] | None = None) -> dict[str, str]:
    """All settings in the file and `overrides`, with librdkafka's keys translated to Kafka's. Raises ConfigError."""
    warnings: list[str] = []
    found = {} if path is None else read_properties_file(path, warnings)
    for warning in warnings:
        logger.warning("%s", warning)
    return _with_kafka_keys({**found, **(overrides or {})}, path or "the command line")


def _with_kafka_keys(found: Mapping[str, str], path: str) -> dict[str, str]:
    # Like Kafka, ignore the blanks around a value.
    settings = {_LIBRDKAFKA_KEYS.get(key, key): value.strip() for key, value in found.items()}
    if "security.protocol" not in settings and any(key.startswith(("sasl.", "ssl.")) for key in settings):
        logger.warning("%s has no security.protocol, so connections have no login and no TLS", path)
    settings["security.protocol"] = settings.get("security.protocol", "PLAINTEXT").upper()
    if settings["security.protocol"] not in SECURITY_PROTOCOLS:
        raise ConfigError(f"{path}: security.protocol must be one of {', '.join(SECURITY_PROTOCOLS)}", key=None)
    return settings


def _login_module(settings: dict[str, str]) -> LoginModule | None:
    return parse_jaas("sasl.jaas.config", settings["sasl.jaas.config"]) if "sasl.jaas.config" in settings else None


def _user_and_password(path: str, settings: dict[str, str]) -> tuple[str, str]:
    login = settings.get("sasl.username"), settings.get("sasl.password")
    module = _login_module(settings)
    if module is not None:
        login = module.login or login
    user, password = login
    if user is None or password is None:
        raise ConfigError(f"{path}: set username and password in sasl.jaas.config", key=None)
    return user, password
