"""The security settings of each listener, and checks that they can work.

A key such as `listener.name.external.sasl.enabled.mechanisms` overrides the setting without the prefix. It contains the
name of the listener in lower case. Settings of one mechanism contain its name, too:
`listener.name.external.scram-sha-256.sasl.jaas.config`.
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from millstream.broker.config.definition import Definition, UpdateMode, definitions_of, unknown_name
from millstream.broker.config.jaas import KERBEROS, OAUTHBEARER, PLAIN, SCRAM, LoginModule, parse_jaas
from millstream.broker.config.kafka_compat_settings import (
    INERT_DEFINITIONS,
    PROTECTIONS,
    TOKEN_VALIDATOR,
    TRUST_MANAGER,
    UNSUPPORTED,
    check_kafka_only,
    is_kafka_only,
    refusal,
)
from millstream.broker.config.listeners import Listener
from millstream.broker.config.principal_rules import KerberosRules, PrincipalRules
from millstream.broker.config.security_settings import TLS_1_3_SUITES, SecuritySettings, suites_by_version
from millstream.broker.text.config_errors import ConfigError
from millstream.broker.text.hosts import is_loopback
from millstream.protocol.config_numbers import ConfigType

LISTENER_PREFIX = "listener.name."
JAAS_CONFIG = "sasl.jaas.config"
CLIENT_AUTH = "ssl.client.auth"
KERBEROS_RULES = "sasl.kerberos.principal.to.local.rules"
REAUTH_MS = "connections.max.reauth.ms"
# The lowest connections.max.reauth.ms. As in Kafka, a connection may log in again only once a second, so shorter
# sessions would keep closing all connections.
REAUTH_MS_MIN = 2000
# The login module of each mechanism.
MECHANISMS = {
    "PLAIN": PLAIN,
    "SCRAM-SHA-256": SCRAM,
    "SCRAM-SHA-512": SCRAM,
    "OAUTHBEARER": OAUTHBEARER,
    "GSSAPI": KERBEROS,
}
# The mechanism that uses the settings with each prefix.
_USED_BY = {"sasl.oauthbearer.": "oauthbearer", "sasl.kerberos.": "gssapi"}

# Java providers that are chosen for speed, or come with a JVM. They protect no better than OpenSSL.
_ORDINARY_PROVIDER = re.compile(r"(?!.*fips).*(conscrypt|openssl|corretto|openjsse|ibmjsse)", re.I)
# A password may contain an unescaped slash. Then the text after the colon is no port.
_LOGIN_IN_URL = re.compile(r"https?://([^/?]*|[^/?:\[]*:(?![0-9]*/).*)@", re.I)
_DEFINITIONS = definitions_of(SecuritySettings)
# The definitions of the connection limits that can be set per listener. They apply in addition to the broker's limits.
_LIMITS = {
    name: Definition(name=name, type=ConfigType.INT, default=None, doc=doc, minimum=low, update=UpdateMode.CLUSTER_WIDE)
    for name, low, doc in (
        ("max.connections", 0, "The maximum number of connections of this listener."),
        ("max.connection.creation.rate", 1, "The maximum number of new connections of this listener per second."),
    )
}


@dataclass(frozen=True, slots=True)
class ListenerSecurity:
    """The security of one listener: how its clients log in, and whether it uses TLS.

    `login_modules` has the JAAS login module of each SASL mechanism. `reauth_ms` has connections.max.reauth.ms of the
    mechanisms that have their own."""

    name: str
    protocol: str
    settings: SecuritySettings
    principal_rules: PrincipalRules
    kerberos_rules: KerberosRules
    login_modules: Mapping[str, LoginModule] = field(default_factory=dict)
    reauth_ms: Mapping[str, int] = field(default_factory=dict)

    @property
    def uses_sasl(self) -> bool:
        return self.protocol.startswith("SASL_")

    @property
    def uses_tls(self) -> bool:
        return self.protocol.endswith("SSL")


def security_of(name: str, protocol: str, texts: Mapping[str, str]) -> ListenerSecurity:
    """The security of the listener `name`. `texts` has all configured settings. Raises ConfigError."""
    prefix = f"{LISTENER_PREFIX}{name.lower()}."
    values: dict[str, Any] = {}
    for key, definition in _DEFINITIONS.items():
        if own := next((prefix + each for each in (*_with_mechanism(key), key) if prefix + each in texts), None):
            values[definition.attribute] = dataclasses.replace(definition, name=own).parse(texts[own])
        else:
            text = texts.get(key, definition.default)
            values[definition.attribute] = None if text is None else definition.parse(text)
    modules = {
        mechanism: parse_jaas(key, texts[key])
        for mechanism in MECHANISMS
        if (key := f"{prefix}{mechanism.lower()}.{JAAS_CONFIG}") in texts
    }
    if protocol == "SASL_SSL" and prefix + CLIENT_AUTH not in texts:
        # Clients log in with SASL here, so they need a certificate only if the listener has its own ssl.client.auth.
        values["ssl_client_auth"] = "none"
    settings = SecuritySettings(**values)
    for key in ("sasl.oauthbearer.jwks.endpoint.url", "sasl.oauthbearer.token.endpoint.url"):
        refuse_login_in(key, values[_DEFINITIONS[key].attribute] or "")
    rules = PrincipalRules("ssl.principal.mapping.rules", settings.ssl_principal_mapping_rules)
    kerberos_rules = KerberosRules(KERBEROS_RULES, settings.sasl_kerberos_principal_to_local_rules)
    reauth_ms: dict[str, Any] = {
        mechanism: dataclasses.replace(_DEFINITIONS[REAUTH_MS], name=key).parse(texts[key])
        for mechanism in MECHANISMS
        if (key := f"{prefix}{mechanism.lower()}.{REAUTH_MS}") in texts
    }
    return ListenerSecurity(name, protocol, settings, rules, kerberos_rules, modules, reauth_ms)


def refuse_login_in(key: str, url: str) -> None:
    """Raises ConfigError if the address has a login. It would never be sent, but DescribeConfigs and logs show it."""
    if _LOGIN_IN_URL.match(url):
        raise ConfigError(f"{key} must not contain USER:PASSWORD@: remove the login", key=key)


def _with_mechanism(setting: str) -> list[str]:
    """The name of a setting with the prefix of the only mechanism that uses it. Empty if it has no such mechanism."""
    return [f"{mechanism}.{setting}" for start, mechanism in _USED_BY.items() if setting.startswith(start)]


def check_listener_keys(texts: Mapping[str, str], names: Collection[str]) -> list[str]:
    """Refuse keys with the prefix of an unknown listener, and unknown settings of a listener. Returns warnings."""
    kafka_only: dict[str, str] = {}
    warnings = []
    for key, text in texts.items():
        if not key.startswith(LISTENER_PREFIX):
            continue
        prefix = next((p for name in names if key.startswith(p := f"{LISTENER_PREFIX}{name.lower()}.")), None)
        if prefix is None:
            raise ConfigError(f"{key}: there is no listener with this name, only {', '.join(sorted(names))}", key=key)
        rest = key.removeprefix(prefix)
        mechanism, _, setting = rest.partition(".")
        if rest in _LIMITS:
            listener_definition(key).parse(text)
            continue
        if rest in _DEFINITIONS or (mechanism.upper() in MECHANISMS and setting == JAAS_CONFIG):
            continue
        if mechanism in map(str.lower, MECHANISMS) and setting in _DEFINITIONS:
            if setting != REAUTH_MS and rest not in _with_mechanism(setting):
                warnings.append(f"{key} has no effect, because this mechanism does not use it: use {prefix}{setting}")
            continue
        if mechanism.upper() in MECHANISMS and is_kafka_only(setting):
            rest = setting
        if not is_kafka_only(rest):
            raise unknown_name(key, [prefix + each for each in (*_DEFINITIONS, *_LIMITS)], "setting of a listener")
        if check_kafka_only({rest: text}):  # a harmless value must not replace that of another listener
            kafka_only[rest] = text
    return warnings + check_kafka_only(kafka_only)


def check_protections(security: ListenerSecurity, texts: Mapping[str, str], *, is_between_nodes: bool) -> None:
    """Raises ConfigError if `texts` promise this listener a protection that it would not have."""
    prefix, settings = f"{LISTENER_PREFIX}{security.name.lower()}.", security.settings
    for name in PROTECTIONS:
        value = next((texts[key] for key in (f"{prefix}oauthbearer.{name}", prefix + name, name) if key in texts), "")
        if name == TOKEN_VALIDATOR:
            is_missed = security.uses_sasl and "OAUTHBEARER" in settings.sasl_enabled_mechanisms
        elif name == TRUST_MANAGER:
            is_missed = security.uses_tls and (is_between_nodes or settings.ssl_client_auth.lower() != "none")
        else:
            is_missed = security.uses_tls and not all(map(_ORDINARY_PROVIDER.match, value.split(",")))
        if is_missed and not UNSUPPORTED[name].is_harmless(value):
            raise refusal(name, value)


def without_listener(name: str) -> str:
    """The name of a setting without the prefix of a listener and its mechanism, if it has one."""
    if not name.startswith(LISTENER_PREFIX):
        return name
    _, _, rest = name.removeprefix(LISTENER_PREFIX).partition(".")
    mechanism, _, setting = rest.partition(".")
    return setting if mechanism.upper() in MECHANISMS else rest


def is_security_setting(name: str) -> bool:
    return without_listener(name) in _DEFINITIONS


def listener_definition(name: str) -> Definition:
    """The definition of a setting with the prefix of a listener. Raises ConfigError."""
    setting = without_listener(name)
    definition = _DEFINITIONS.get(setting) or _LIMITS.get(setting) or INERT_DEFINITIONS.get(setting)
    if definition is None:
        raise unknown_name(setting, [*_DEFINITIONS, *_LIMITS], "setting of a listener")
    return dataclasses.replace(definition, name=name)


def check_logins(security: ListenerSecurity) -> None:
    """Raises ConfigError if clients could not log in on this listener."""
    if not security.uses_sasl:
        return
    for reauth_ms in (security.settings.connections_max_reauth_ms, *security.reauth_ms.values()):
        if 0 < reauth_ms < REAUTH_MS_MIN:
            raise ConfigError(
                f"{REAUTH_MS}={reauth_ms} is too short for the listener {security.name}: a connection may only log in "
                f"again once a second. Set at least {REAUTH_MS_MIN}, or 0 for logins without a limit",
                key=REAUTH_MS,
            )
    prefix = f"{LISTENER_PREFIX}{security.name.lower()}."
    for mechanism in security.settings.sasl_enabled_mechanisms or ("none",):
        if mechanism not in MECHANISMS:
            raise ConfigError(
                f"the listener {security.name} has the mechanism {mechanism}, which is not supported: set "
                f"sasl.enabled.mechanisms to some of {', '.join(MECHANISMS)}",
                key="sasl.enabled.mechanisms",
            )
        module = security.login_modules.get(mechanism)
        if module is not None and module.kind != MECHANISMS[mechanism]:
            raise ConfigError(
                f"{prefix}{mechanism.lower()}.{JAAS_CONFIG} names the login module of {module.kind}", key=None
            )
        if mechanism == "OAUTHBEARER":
            _check_tokens(security)
        if mechanism == "GSSAPI" and security.kerberos_rules.problem:
            raise ConfigError(security.kerberos_rules.problem, key=KERBEROS_RULES)
        if mechanism == "GSSAPI" and (module is None or module.keytab is None):
            raise ConfigError(
                f"the listener {security.name} accepts GSSAPI, but has no Kerberos principal: set "
                f"{prefix}gssapi.{JAAS_CONFIG}=com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true "
                'storeKey=true keyTab="FILE" principal="kafka/HOST@REALM"; or, without Kerberos, set '
                f"sasl.enabled.mechanisms to some of {', '.join(name for name in MECHANISMS if name != mechanism)}",
                key="sasl.enabled.mechanisms",
            )
        if mechanism == "PLAIN" and (module is None or not module.users):
            raise ConfigError(
                f"the listener {security.name} accepts PLAIN, but has no users: set {prefix}plain.{JAAS_CONFIG}="
                'org.apache.kafka.common.security.plain.PlainLoginModule required user_NAME="PASSWORD";',
                key="sasl.enabled.mechanisms",
            )


def _check_tokens(security: ListenerSecurity) -> None:
    """An audience is optional: without one, all tokens that name an audience are refused."""
    settings = security.settings
    if not settings.sasl_oauthbearer_jwks_endpoint_url:
        raise ConfigError(
            f"the listener {security.name} accepts OAUTHBEARER, but has no keys to check tokens with: set "
            "sasl.oauthbearer.jwks.endpoint.url",
            key="sasl.enabled.mechanisms",
        )
    if not settings.sasl_oauthbearer_expected_issuer and not settings.sasl_oauthbearer_allow_unverified_issuer:
        raise ConfigError(
            f"the listener {security.name} would accept the tokens of every issuer that uses the provider's keys, such "
            'as other tenants: set sasl.oauthbearer.expected.issuer to the claim "iss" of your tokens',
            key="sasl.enabled.mechanisms",
        )


def warn_of_ignored_settings(texts: Mapping[str, str], listeners: Sequence[Listener]) -> list[str]:
    """Warnings for settings that have no effect without the prefix of a listener, as in Kafka."""
    warnings = []
    if texts.get(JAAS_CONFIG):
        warnings.append(
            f"{JAAS_CONFIG} has no effect: use listener.name.NAME.MECHANISM.{JAAS_CONFIG}, with the names of a "
            "listener and a mechanism in lower case"
        )
    if texts.get(CLIENT_AUTH, "none") != "none":
        warnings += [
            f"{CLIENT_AUTH} has no effect on {each.name}, because its clients log in with SASL: to ask for "
            f"certificates as well, set listener.name.{each.name.lower()}.{CLIENT_AUTH}"
            for each in listeners
            if each.security_protocol == "SASL_SSL"
            and f"{LISTENER_PREFIX}{each.name.lower()}.{CLIENT_AUTH}" not in texts
        ]
    return warnings


def warn_of_repeated_options(security: ListenerSecurity) -> list[str]:
    """Warnings for JAAS options with several values, such as two passwords for one user."""
    return [
        f"{LISTENER_PREFIX}{security.name.lower()}.{mechanism.lower()}.{JAAS_CONFIG} has several values for "
        f"{', '.join(module.repeated)}: the last one is used"
        for mechanism, module in security.login_modules.items()
        if module.repeated
    ]


def warn_of_unlisted_suites(security: ListenerSecurity) -> list[str]:
    """A warning if ssl.cipher.suites leaves out suites of TLS 1.3. Python's ssl module cannot turn them off."""
    older, newer = suites_by_version(security.settings.ssl_cipher_suites)
    is_limited = (older or newer) and not any(name.startswith("DEFAULT") for name in older)
    unlisted = sorted(TLS_1_3_SUITES - set(newer))
    if not (security.uses_tls and is_limited and unlisted and "TLSv1.3" in security.settings.ssl_enabled_protocols):
        return []
    return [
        f"ssl.cipher.suites cannot limit TLS 1.3, so the listener {security.name} also accepts {', '.join(unlisted)}: "
        + ("add them to the list" if newer else "add them to the list, or set ssl.enabled.protocols=TLSv1.2")
    ]


def warn_of_open_listeners(listeners: Sequence[Listener]) -> list[str]:
    """One warning that names all PLAINTEXT listeners that other machines can reach. Empty if there are none."""
    opened = [str(each) for each in listeners if each.security_protocol == "PLAINTEXT" and not is_loopback(each.host)]
    if not opened:
        return []
    return [
        f"everybody who can reach {', '.join(opened)} may read and write all topics: to ask for a password, use "
        "SASL_SSL in listener.security.protocol.map"
    ]


def clients_need_login(authorizer_class_name: str, listeners: Sequence[Listener]) -> bool:
    """Whether the HTTP servers of this node must ask for a password, because the listeners for clients are secured."""
    return bool(authorizer_class_name) or any(each.security_protocol != "PLAINTEXT" for each in listeners)
