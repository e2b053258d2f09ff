"""The security of the controller listeners after the first of `controller.listener.names`.

Up to 0.5.0, they all had the security of the first, whatever their own settings said. A configuration that relies on
this keeps working, and its ports stay protected. Otherwise a listener has its own security, as in Kafka.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from millstream.broker.config.listener_security import (
    LISTENER_PREFIX,
    ListenerSecurity,
    is_security_setting,
    security_of,
)
from millstream.broker.config.listeners import Listener


def secured_as_first(
    names: Sequence[str],
    listeners: Sequence[Listener],
    texts: Mapping[str, str],
    *,
    protocol_map: Mapping[str, str],
    dialed_ports: Collection[int],
) -> tuple[frozenset[str], list[str]]:
    """Returns the names of the controller listeners that take the security of the first, and warnings.

    `dialed_ports`: those at which the settings tell nodes to connect to this controller."""
    further = [each for each in listeners if each.name in names and each.name != names[0]]
    if not further:
        return frozenset(), []
    first = security_of(names[0], protocol_map.get(names[0], "PLAINTEXT"), texts)
    is_first_dialed = any(each.name == first.name and each.port in dialed_ports for each in listeners)
    taking, warnings = set(), []
    for listener in further:
        own = security_of(listener.name, listener.security_protocol, texts)
        if own.name not in protocol_map:
            reason = "listener.security.protocol.map does not name it"
        elif listener.port in dialed_ports and not is_first_dialed:
            reason = "nodes connect to its port with the settings of the first of controller.listener.names"
        else:
            reason = _missing_settings(own, first, texts)
        if reason:
            taking.add(own.name)
        if (own.protocol, own.settings, own.login_modules) == (first.protocol, first.settings, first.login_modules):
            continue
        if reason:
            warnings.append(
                f"the controller listener {own.name} has the security of {first.name} ({first.protocol}), "
                f"because {reason}"
            )
        elif lost := _protections(first) - _protections(own):
            warnings.append(
                f"the controller listener {listener} has no {' and no '.join(sorted(lost))}, unlike {first.name}. "
                f"Up to 0.5.0, it had the security of {first.name}: secure it, or remove it when no node uses it"
            )
    return frozenset(taking), warnings


def _missing_settings(own: ListenerSecurity, first: ListenerSecurity, texts: Mapping[str, str]) -> str:
    prefix, settings = f"{LISTENER_PREFIX}{own.name.lower()}.", own.settings
    if own.protocol == first.protocol and not any(key.startswith(prefix) and is_security_setting(key) for key in texts):
        return f"no security setting begins with {prefix}"
    if own.uses_tls and not (settings.ssl_keystore_location or settings.ssl_keystore_key):
        return f"{prefix}ssl.keystore.location is not set"
    checks_certificates = own.uses_tls and settings.ssl_client_auth.lower() != "none"
    if checks_certificates and not (settings.ssl_truststore_location or settings.ssl_truststore_certificates):
        return f"{prefix}ssl.truststore.location is not set"
    return ""


def _protections(security: ListenerSecurity) -> set[str]:
    protections = {"encryption"} if security.uses_tls else set()
    if security.uses_sasl or (security.uses_tls and security.settings.ssl_client_auth.lower() == "required"):
        protections.add("authentication")
    return protections
