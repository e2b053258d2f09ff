"""Client settings in a file, as Kafka's tools read them (`client.properties`).

Kafka's keys are understood, and those of librdkafka, which kcat's -X and -F have. Settings that do not concern the
connection are ignored, because such files are often shared with other clients.
"""

from __future__ import annotations

import logging
import os
import re
import ssl
import stat
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

from millstream.broker.config import ConfigError, SecuritySettings
from millstream.broker.config.image_environment import jaas_file_of
from millstream.broker.config.jaas import KERBEROS, OAUTHBEARER, LoginModule, parse_jaas
from millstream.broker.config.listener_security import MECHANISMS, security_of
from millstream.broker.config.listeners import SECURITY_PROTOCOLS
from millstream.broker.security.client import (
    CLIENT_MECHANISMS,
    PASSWORD_MECHANISMS,
    ClientSecurity,
    login_with,
    login_with_kerberos,
)
from millstream.broker.security.config_providers import fill_placeholders
from millstream.broker.security.login import ClientExchange
from millstream.broker.security.tls import client_context, read_client_key, read_trust_store
from millstream.broker.text.properties import read_properties_file

__all__ = [
    "ConfigError",
    "check_kcat_settings",
    "client_security",
    "client_settings",
    "lacks_protocol",
    "librdkafka_settings",
    "names_file",
    "password_login",
    "portable_settings",
    "read_client_config",
    "with_kafka_keys",
    "with_librdkafka_settings",
]

logger = logging.getLogger(__name__)

_OF_CONNECTION = ("security.protocol", "sasl.", "ssl.")
_KEY, _CHAIN = "ssl.keystore.key", "ssl.keystore.certificate.chain"
_AUTHORITIES = "ssl.ca.location"
# As the value of that setting, this word stands for the authorities of the system.
_PROBE = "probe"
# In a directory of authorities, OpenSSL trusts only the files that `openssl rehash` has named.
_HASHED_NAME = re.compile(r"[0-9a-f]{8}\.\d+")
_LIBRDKAFKA_KEYS = {
    "sasl.mechanisms": "sasl.mechanism",
    _AUTHORITIES: "ssl.truststore.location",
    "ssl.ca.pem": "ssl.truststore.certificates",
    "ssl.key.pem": _KEY,
    "ssl.certificate.pem": _CHAIN,
}
# librdkafka's keys for files, and Kafka's keys for the content of these files.
_LIBRDKAFKA_FILES = {"ssl.key.location": _KEY, "ssl.certificate.location": _CHAIN}
_VERIFICATION = "enable.ssl.certificate.verification"
_SAME_IN_LIBRDKAFKA = (
    "security.protocol", "sasl.mechanism", "sasl.mechanisms", "sasl.username", "sasl.password",
    "sasl.kerberos.service.name", "ssl.key.password", "ssl.keystore.location", "ssl.keystore.password",
    "ssl.endpoint.identification.algorithm", _VERIFICATION,
)  # fmt: skip
# Without these settings of librdkafka, a client would be another user, or trust other servers.
_UNSUPPORTED_WITH_TLS = ("ssl.crl.location", "ssl.engine.location")
_UNSUPPORTED_WITH_KERBEROS = ("sasl.kerberos.keytab", "sasl.kerberos.principal")
_LOGINS_AND_STORES = (
    "sasl.jaas.config", "sasl.username", "ssl.keystore.location", _KEY, _CHAIN, *_LIBRDKAFKA_FILES,
    "ssl.truststore.location", "ssl.truststore.certificates",
)  # fmt: skip
_SYSTEM_PROPERTY = re.compile(r"\$\{.*\}")


def read_client_config(path: str) -> ClientSecurity:
    """The TLS and login settings in a `client.properties` file. Raises ConfigError."""
    return client_security(client_settings(path), path)


def with_librdkafka_settings(path: str | None, given: Mapping[str, str]) -> ClientSecurity:
    """Like `read_client_config`, with further settings. Raises ConfigError."""
    return client_security(client_settings(path, given), path or "the settings")


def check_kcat_settings(given: Mapping[str, str]) -> None:
    """Raises ConfigError for a setting of -X that would have no effect."""
    if unknown := given.keys() - {*_LIBRDKAFKA_KEYS, *_LIBRDKAFKA_FILES, *_SAME_IN_LIBRDKAFKA}:
        raise ConfigError(f"-X {min(unknown)} is not supported: use --command-config with Kafka's settings", key=None)


def client_security(given: Mapping[str, str], origin: str) -> ClientSecurity:
    """Build the TLS context and the login from client settings.

    `origin` names the source of the settings in errors. Raises ConfigError."""
    settings = dict(given)
    protocol = settings.get("security.protocol", "PLAINTEXT")
    context = client_context(_tls_settings(settings)) if protocol.endswith("SSL") else None
    if context is not None and not _verifies(settings):
        logger.warning("with %s=false, any server can pose as the broker", _VERIFICATION)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if not protocol.startswith("SASL_"):
        return ClientSecurity(context)
    mechanism = settings.get("sasl.mechanism", "GSSAPI")
    if mechanism == OAUTHBEARER:
        return ClientSecurity(context, _login_with_token(settings))
    if mechanism not in CLIENT_MECHANISMS:
        known = ", ".join((*CLIENT_MECHANISMS, OAUTHBEARER))
        raise ConfigError(f"{origin}: sasl.mechanism must be one of {known}", key=None)
    if mechanism == "GSSAPI":
        _refuse(settings, _UNSUPPORTED_WITH_KERBEROS, origin, "remove it, and use kinit or sasl.jaas.config")
        module = _login_module(settings)
        if module is not None and module.kind != KERBEROS:
            raise ConfigError(f"{origin}: set sasl.mechanism, which is GSSAPI (Kerberos) otherwise", key=None)
        keytab = None if module is None else module.keytab
        return ClientSecurity(context, login_with_kerberos(settings.get("sasl.kerberos.service.name", "kafka"), keytab))
    user, password = _user_and_password(origin, settings)
    return ClientSecurity(context, login_with(mechanism, user, password), user)


def _verifies(settings: Mapping[str, str]) -> bool:
    return settings.get(_VERIFICATION, "").lower() not in ("false", "f", "0")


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
    settings = {key: value for key, value in client_settings(path).items() if key.startswith(_OF_CONNECTION)}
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
        wanted |= _librdkafka_tls(_tls_settings(settings)) | ({} if _verifies(settings) else {_VERIFICATION: "false"})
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


def client_settings(
    path: str | None, overrides: Mapping[str, str] | None = None, *, like_kafka: bool = False
) -> dict[str, str]:
    """All settings in the file and `overrides`, with librdkafka's keys translated to Kafka's. Raises ConfigError.

    A login or key store without security.protocol is refused, unless the command must ignore it `like_kafka`."""
    warnings: list[str] = []
    found = {} if path is None else read_properties_file(path, warnings)
    for warning in warnings:
        logger.warning("%s", warning)
    origin = path or "the command line"
    given = {**found, **(overrides or {})}
    # Like Kafka, ignore the blanks around a value.
    settings = {key: _filled(given, key, origin).strip() for key in given}
    if lacks_protocol(settings):
        sentence = f"{origin} has no security.protocol, so connections have no login and no TLS"
        if not like_kafka:
            raise ConfigError(f"{sentence}: set it to one of {', '.join(SECURITY_PROTOCOLS)}", key=None)
        logger.warning("%s", sentence)
    protocol = settings["security.protocol"] = settings.get("security.protocol", "PLAINTEXT").upper()
    if protocol not in SECURITY_PROTOCOLS:
        raise ConfigError(f"{origin}: security.protocol must be one of {', '.join(SECURITY_PROTOCOLS)}", key=None)
    settings = with_kafka_keys(settings, origin)
    if protocol.startswith("SASL_") and not settings.keys() & {"sasl.jaas.config", "sasl.username", "sasl.password"}:
        settings |= _login_in_jaas_file(settings.get("sasl.mechanism", "GSSAPI"))
    return settings


def lacks_protocol(given: Mapping[str, str]) -> bool:
    """Whether a login or a store has no effect, because security.protocol is missing."""
    settings = _renamed(given)
    return "security.protocol" not in settings and any(map(settings.get, _LOGINS_AND_STORES))


def with_kafka_keys(given: Mapping[str, str], origin: str) -> dict[str, str]:
    """Translate librdkafka's settings to Kafka's. This reads the files that they name. Raises ConfigError."""
    settings = _renamed(given)
    if settings.get("security.protocol", "").endswith("SSL"):
        _refuse(settings, _UNSUPPORTED_WITH_TLS, origin, "remove it")
        _read_own_certificate(settings, origin)
        if _AUTHORITIES in given and not settings.get("ssl.truststore.certificates"):
            _read_authorities(settings)
    return settings


def _renamed(given: Mapping[str, str]) -> dict[str, str]:
    settings = {_LIBRDKAFKA_KEYS.get(key, key): value for key, value in given.items()}
    if _AUTHORITIES in given and settings["ssl.truststore.location"] == _PROBE:
        del settings["ssl.truststore.location"]
    return settings


def names_file(key: str, value: str) -> bool:
    """Whether the value of this client setting is a path."""
    return key.startswith("ssl.") and key.endswith(".location") and value not in ("", _PROBE)


def password_login(given: Mapping[str, str]) -> tuple[str, str] | None:
    """The user and the password with which these settings log in. None if they have none, or an invalid one."""
    settings = _renamed(given)
    if settings.get("sasl.mechanism") not in PASSWORD_MECHANISMS:
        return None
    try:
        return _user_and_password("the settings", settings)
    except ConfigError:
        return None


def _filled(settings: Mapping[str, str], key: str, origin: str) -> str:
    try:
        return fill_placeholders(settings, settings[key])
    except ConfigError as error:
        if key.startswith(_OF_CONNECTION):
            raise ConfigError(f"{origin}: {key}: {error}", key=None) from None
        return settings[key]  # as in Kafka: the file may be shared with an application that has other providers


def _login_in_jaas_file(mechanism: str) -> dict[str, str]:
    """The login that Kafka's tools find in the section KafkaClient of the JAAS file in KAFKA_OPTS, if any."""
    path, sections = jaas_file_of(os.environ)
    modules = sections.get("KafkaClient", ())
    if not modules:
        return {}
    text = next((each for each in modules if parse_jaas(path, each).kind == MECHANISMS.get(mechanism)), modules[0])
    for name, value in parse_jaas(path, text).options.items():
        if _SYSTEM_PROPERTY.search(value):
            advice = "write the value itself, or use sasl.jaas.config with config.providers"
            raise ConfigError(f"{path}: {name} has ${{...}}, which only Java can fill: {advice}", key=None)
    return {"sasl.jaas.config": text}


def _refuse(settings: Mapping[str, str], keys: tuple[str, ...], origin: str, advice: str) -> None:
    for key in filter(settings.get, keys):
        raise ConfigError(f"{origin}: {key} is not supported: {advice}", key=None)


def _read_own_certificate(settings: dict[str, str], origin: str) -> None:
    """Replace the paths of librdkafka's key and certificate with their content."""
    for key, kafkas_key in _LIBRDKAFKA_FILES.items():
        if path := settings.pop(key, ""):
            try:
                settings[kafkas_key] = Path(path).read_text("latin-1")
            except OSError as error:
                raise ConfigError(f"{key}: {path} cannot be read: {error.strerror}", key=None) from None
    if bool(settings.get(_KEY)) != bool(settings.get(_CHAIN)) and not settings.get("ssl.keystore.location"):
        key = "ssl.certificate.location" if settings.get(_KEY) else "ssl.key.location"
        raise ConfigError(f"{origin}: a certificate needs its key: set {key} or {_LIBRDKAFKA_FILES[key]}", key=None)


def _read_authorities(settings: dict[str, str]) -> None:
    """Replace a directory in librdkafka's setting with its certificates. Errors name that setting, and not Kafka's."""
    if not (location := settings.get("ssl.truststore.location")):
        return
    try:
        if not stat.S_ISDIR(os.stat(location).st_mode):
            return
        # A link stays behind when its certificate is removed.
        files = [each for each in Path(location).iterdir() if _HASHED_NAME.fullmatch(each.name) and each.is_file()]
        certificates = "\n".join(each.read_text("latin-1") for each in sorted(files))
    except OSError as error:
        raise ConfigError(f"{_AUTHORITIES}: {error.filename} cannot be read: {error.strerror}", key=None) from None
    if not certificates:
        raise ConfigError(f"{_AUTHORITIES}: {location} has no certificates: run `openssl rehash {location}`", key=None)
    del settings["ssl.truststore.location"]
    settings["ssl.truststore.certificates"] = certificates


def _login_module(settings: dict[str, str]) -> LoginModule | None:
    return parse_jaas("sasl.jaas.config", settings["sasl.jaas.config"]) if "sasl.jaas.config" in settings else None


def _user_and_password(path: str, settings: dict[str, str]) -> tuple[str, str]:
    login = settings.get("sasl.username"), settings.get("sasl.password")
    module = _login_module(settings)
    if module is not None:
        login = module.login or login
    user, password = login
    if user is None or password is None:
        advice = "username and password in sasl.jaas.config, or sasl.username and sasl.password"
        if module is None and (user, password) != (None, None):
            advice = "both sasl.username and sasl.password"
        raise ConfigError(f"{path}: set {advice}", key=None)
    return user, password
