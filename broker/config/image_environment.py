"""Settings that the images of Apache, Confluent and Bitnami derive from environment variables of their own.

Most variables name a setting of Kafka (startup_sources.py). The start scripts of these images read some more:

| variable | meaning |
|---|---|
| CLUSTER_ID, KAFKA_CLUSTER_ID, KAFKA_KRAFT_CLUSTER_ID | the id of a new cluster |
| KAFKA_SSL_KEYSTORE_FILENAME, KAFKA_SSL_TRUSTSTORE_FILENAME | files in /etc/kafka/secrets |
| KAFKA_SSL_KEYSTORE_CREDENTIALS, KAFKA_SSL_KEY_CREDENTIALS | files there with passwords |
| KAFKA_SSL_TRUSTSTORE_CREDENTIALS | the same |
| KAFKA_OPTS=-Djava.security.auth.login.config=FILE | a JAAS file with the users of SASL listeners |
| KAFKA_CLIENT_USERS, KAFKA_CLIENT_PASSWORDS | Bitnami: users that may log in, separated by commas |
| KAFKA_INTER_BROKER_USER, KAFKA_CONTROLLER_USER, ..._PASSWORD | Bitnami: the logins that nodes use with each other |
| KAFKA_TLS_TYPE, KAFKA_CERTIFICATE_PASSWORD, KAFKA_TLS_TRUSTSTORE_FILE | Bitnami: the certificates in config/certs |
| KAFKA_TLS_CLIENT_AUTH, KAFKA_TLS_<LISTENER>_CLIENT_AUTH | Bitnami: whether clients need a certificate |
| any of Bitnami's with _FILE at its end | the value is in this file |

Bitnami's well-known default passwords are not used: a listener without users stops the start with a message.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from millstream.broker.config.jaas import PLAIN, SCRAM, parse_jaas, parse_jaas_file
from millstream.broker.config.listener_security import JAAS_CONFIG, LISTENER_PREFIX, MECHANISMS
from millstream.broker.config.listeners import parse_protocol_map
from millstream.broker.text.config_errors import ConfigError
from millstream.broker.text.files import TextFileError, read_text_file

SECRETS_DIRECTORY = "/etc/kafka/secrets"
BITNAMI_CERTIFICATES = ("/opt/bitnami/kafka/config/certs", "/bitnami/kafka/config/certs")
# Java also accepts a second equals sign, and a URL.
_JAAS_OPTION = re.compile(r"-Djava\.security\.auth\.login\.config==?(?:file:(?://(?=/))?)?(.*)")
# Bitnami's image writes this file from its variables. Here these become settings, so the file may be missing.
_BITNAMI_JAAS_FILE = "/opt/bitnami/kafka/config/kafka_jaas.conf"
_MODULE_CLASSES = {
    PLAIN: "org.apache.kafka.common.security.plain.PlainLoginModule",
    SCRAM: "org.apache.kafka.common.security.scram.ScramLoginModule",
}
_FILES = {
    "KAFKA_SSL_KEYSTORE_FILENAME": "ssl.keystore.location",
    "KAFKA_SSL_TRUSTSTORE_FILENAME": "ssl.truststore.location",
}
_PASSWORD_FILES = {
    "KAFKA_SSL_KEYSTORE_CREDENTIALS": "ssl.keystore.password",
    "KAFKA_SSL_TRUSTSTORE_CREDENTIALS": "ssl.truststore.password",
    "KAFKA_SSL_KEY_CREDENTIALS": "ssl.key.password",
}
_CLUSTER_IDS = ("KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID", "CLUSTER_ID")
_BITNAMI_VARIABLES = (
    "KAFKA_CLIENT_USERS",
    "KAFKA_CLIENT_PASSWORDS",
    "KAFKA_INTER_BROKER_USER",
    "KAFKA_INTER_BROKER_PASSWORD",
    "KAFKA_CONTROLLER_USER",
    "KAFKA_CONTROLLER_PASSWORD",
    "KAFKA_CERTIFICATE_PASSWORD",
    "KAFKA_TLS_TYPE",
    "KAFKA_TLS_CLIENT_AUTH",
    "KAFKA_TLS_TRUSTSTORE_FILE",
)


def without_own_variables(environ: Mapping[str, str]) -> dict[str, str]:
    """The environment without the variables that this module interprets, because they are not names of settings."""
    own = {
        *_CLUSTER_IDS,
        "KAFKA_OPTS",
        *_FILES,
        *_PASSWORD_FILES,
        *_BITNAMI_VARIABLES,
        *(f"{name}_FILE" for name in _BITNAMI_VARIABLES),
    }
    return {
        name: value
        for name, value in environ.items()
        if name not in own and not (name.startswith("KAFKA_TLS_") and name.endswith("_CLIENT_AUTH"))
    }


def cluster_id_of(environ: Mapping[str, str]) -> str:
    """The id for a new cluster. Empty if nobody chose one."""
    return next((environ[name].strip() for name in _CLUSTER_IDS if environ.get(name, "").strip()), "")


@dataclass(frozen=True, slots=True)
class ImageSettings:
    """The configuration derived from the special environment variables of other Kafka container images.

    `settings` is keyed by Kafka's setting names. `scram_users` maps each user that a new cluster should have to the
    password."""

    settings: dict[str, str] = field(default_factory=dict, repr=False)
    scram_users: dict[str, str] = field(default_factory=dict, repr=False)


def settings_of_image(environ: Mapping[str, str], configured: Mapping[str, str]) -> ImageSettings:
    """Derive settings from the special environment variables of other Kafka container images.

    `configured` has the settings that the configuration file and the environment set directly. These take precedence,
    so the result leaves them out. Raises ConfigError, which names the variable and never contains a password."""
    derived = ImageSettings()
    listeners = _protocols_by_listener(configured)
    _add_files(environ, derived.settings)
    _add_jaas_file(environ, listeners, derived.settings)
    bitnami = _bitnami_variables(environ)
    if any(protocol.endswith("SSL") for protocol in listeners.values()):
        _add_bitnami_certificates(environ, bitnami, listeners, derived.settings)
    if any(protocol.startswith("SASL_") for protocol in listeners.values()):
        _add_bitnami_users(bitnami, configured, listeners, derived)
    for key in configured:
        derived.settings.pop(key, None)
    return derived


def _protocols_by_listener(configured: Mapping[str, str]) -> dict[str, str]:
    """The security protocol of each listener, by its name in lower case."""
    entries = [each.strip() for each in configured.get("listener.security.protocol.map", "").split(",")]
    protocols = parse_protocol_map([each for each in entries if each])
    addresses = configured.get("listeners") or configured.get("advertised.listeners", "")
    names = [address.partition("://")[0].strip().upper() for address in addresses.split(",") if "://" in address]
    return {name.lower(): protocols.get(name, name) for name in names}


# --- apache/kafka and confluentinc/cp-kafka ----------------------------------------------------------------------


def _add_files(environ: Mapping[str, str], settings: dict[str, str]) -> None:
    for variable, key in _FILES.items():
        if environ.get(variable):
            settings[key] = os.path.join(SECRETS_DIRECTORY, environ[variable])
    for variable, key in _PASSWORD_FILES.items():
        if environ.get(variable):
            settings[key] = _read(variable, os.path.join(SECRETS_DIRECTORY, environ[variable]))


def jaas_file_of(environ: Mapping[str, str]) -> tuple[str, Mapping[str, Sequence[str]]]:
    """The path and the sections of the JAAS file in KAFKA_OPTS. Both are empty without one. Raises ConfigError."""
    try:
        options = shlex.split(environ.get("KAFKA_OPTS", ""))
    except ValueError:
        raise ConfigError("KAFKA_OPTS: a quotation mark does not end", key=None) from None
    paths = [found[1] for each in options if (found := _JAAS_OPTION.fullmatch(each))]
    if not paths or (paths[-1] == _BITNAMI_JAAS_FILE and not os.path.lexists(paths[-1])):
        return "", {}
    return paths[-1], parse_jaas_file(_read("KAFKA_OPTS", paths[-1]), origin=paths[-1])


def _add_jaas_file(environ: Mapping[str, str], listeners: Mapping[str, str], settings: dict[str, str]) -> None:
    path, sections = jaas_file_of(environ)
    for name, protocol in listeners.items():
        modules = sections.get(f"{name}.KafkaServer", sections.get("KafkaServer", ()))
        if protocol.startswith("SASL_"):
            for text in modules:
                kind = parse_jaas(path, text).kind
                settings.update(
                    {_jaas_key(name, mechanism): text for mechanism, needed in MECHANISMS.items() if needed == kind}
                )


def _jaas_key(listener: str, mechanism: str) -> str:
    return f"{LISTENER_PREFIX}{listener}.{mechanism.lower()}.{JAAS_CONFIG}"


def _read(variable: str, path: str) -> str:
    """The text of a file without trailing line breaks, as other Kafka images read it with `$(cat FILE)`."""
    try:
        return read_text_file(path).rstrip("\r\n")
    except OSError as error:
        raise ConfigError(f"{variable} names {path}, which cannot be read: {error.strerror}", key=None) from None
    except TextFileError as error:
        raise ConfigError(f"{variable} names {path}, which {error}", key=None) from None


# --- bitnami/kafka -------------------------------------------------------------------------------------------------


def _bitnami_variables(environ: Mapping[str, str]) -> dict[str, str]:
    """The values of Bitnami's variables that are set. If `NAME_FILE` is set, `NAME` is read from that file."""
    found = {}
    for name in _BITNAMI_VARIABLES:
        if environ.get(f"{name}_FILE"):
            found[name] = _read(f"{name}_FILE", environ[f"{name}_FILE"])
        elif environ.get(name):
            found[name] = environ[name]
    return found


def _add_bitnami_certificates(
    environ: Mapping[str, str], bitnami: Mapping[str, str], listeners: Mapping[str, str], settings: dict[str, str]
) -> None:
    extension = "pem" if bitnami.get("KAFKA_TLS_TYPE", "JKS").upper() == "PEM" else "jks"
    folder = next((each for each in BITNAMI_CERTIFICATES if os.path.exists(f"{each}/kafka.keystore.{extension}")), None)
    if folder is None:
        return
    password = bitnami.get("KAFKA_CERTIFICATE_PASSWORD")
    authorities = bitnami.get("KAFKA_TLS_TRUSTSTORE_FILE", f"{folder}/kafka.truststore.{extension}")
    if extension == "pem":
        settings["ssl.keystore.certificate.chain"] = _read("KAFKA_TLS_TYPE=PEM", f"{folder}/kafka.keystore.pem")
        settings["ssl.keystore.key"] = _read("KAFKA_TLS_TYPE=PEM", f"{folder}/kafka.keystore.key")
    else:
        settings["ssl.keystore.location"] = f"{folder}/kafka.keystore.jks"
        if password:
            settings["ssl.keystore.password"] = settings["ssl.truststore.password"] = password
    if password:
        settings["ssl.key.password"] = password
    if os.path.exists(authorities):
        settings["ssl.truststore.location"] = authorities
    settings["ssl.client.auth"] = bitnami.get("KAFKA_TLS_CLIENT_AUTH", "required")
    for name in listeners:
        if own := environ.get(f"KAFKA_TLS_{name.upper()}_CLIENT_AUTH"):
            settings[f"{LISTENER_PREFIX}{name}.ssl.client.auth"] = own


def _add_bitnami_users(
    bitnami: Mapping[str, str], configured: Mapping[str, str], listeners: Mapping[str, str], derived: ImageSettings
) -> None:
    users = _client_users(bitnami)
    if not users:
        return
    first = next(iter(users.items()))
    between_brokers = _login(bitnami, "KAFKA_INTER_BROKER", first)
    of_controllers = _login(bitnami, "KAFKA_CONTROLLER", between_brokers)
    derived.scram_users.update({**users, **dict([between_brokers, of_controllers])})
    enabled = configured.get("sasl.enabled.mechanisms") or "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512"
    derived.settings["sasl.enabled.mechanisms"] = enabled
    controllers = configured.get("controller.listener.names", "").lower().replace(" ", "").split(",")
    for name, protocol in listeners.items():
        if not protocol.startswith("SASL_"):
            continue
        login, mechanisms = between_brokers, [each.strip().upper() for each in enabled.split(",")]
        accepted = {**users, **dict([login])}
        if name in controllers:
            login, mechanisms = of_controllers, [configured.get("sasl.mechanism.controller.protocol", "PLAIN").upper()]
            accepted = dict([login])
            derived.settings[f"{LISTENER_PREFIX}{name}.sasl.enabled.mechanisms"] = mechanisms[0]
        for mechanism in mechanisms:
            if MECHANISMS.get(mechanism) in _MODULE_CLASSES:
                derived.settings[_jaas_key(name, mechanism)] = _jaas_text(MECHANISMS[mechanism], login, accepted)


def _client_users(bitnami: Mapping[str, str]) -> dict[str, str]:
    """The passwords by user. Without KAFKA_CLIENT_USERS, the only user is Bitnami's default, `user`."""
    passwords = _listed(bitnami.get("KAFKA_CLIENT_PASSWORDS", ""))
    users = _listed(bitnami.get("KAFKA_CLIENT_USERS", "user" if passwords else ""))
    if len(users) != len(passwords):
        raise ConfigError(
            f"KAFKA_CLIENT_USERS has {len(users)} names, but KAFKA_CLIENT_PASSWORDS {len(passwords)} passwords: each "
            "user needs one. Commas, semicolons and spaces separate them",
            key=None,
        )
    if len(set(users)) < len(users):
        raise ConfigError("KAFKA_CLIENT_USERS names a user twice", key=None)
    return dict(zip(users, passwords, strict=True))


def _listed(text: str) -> Sequence[str]:
    return text.replace(",", " ").replace(";", " ").split()


def _login(bitnami: Mapping[str, str], prefix: str, default: tuple[str, str]) -> tuple[str, str]:
    user, password = bitnami.get(f"{prefix}_USER"), bitnami.get(f"{prefix}_PASSWORD")
    if bool(user) != bool(password):
        raise ConfigError(f"{prefix}_USER and {prefix}_PASSWORD belong together: set both or none", key=None)
    return (user, password) if user and password else default


def _jaas_text(kind: str, login: tuple[str, str], accepted: Mapping[str, str]) -> str:
    options = {"username": login[0], "password": login[1]}
    if kind == PLAIN:
        options |= {f"user_{name}": password for name, password in accepted.items()}
    quoted = [f'{name}="{_escaped(value)}"' for name, value in options.items()]
    return f"{_MODULE_CLASSES[kind]} required {' '.join(quoted)};"


def _escaped(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"')
