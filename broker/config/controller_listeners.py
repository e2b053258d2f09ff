"""Compares the security of further controller listeners with that of the first of `controller.listener.names`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from millstream.broker.config.listener_security import (
    LISTENER_PREFIX,
    ListenerSecurity,
    is_security_setting,
    security_of,
)
from millstream.broker.config.listeners import Listener
from millstream.broker.config.node_settings import OF_CONTROLLER
from millstream.broker.text.config_errors import ConfigError


def check_further_listeners(
    names: Sequence[str], listeners: Sequence[Listener], texts: Mapping[str, str], protocol_map: Mapping[str, str]
) -> list[str]:
    """A warning for each controller listener that is weaker than the first.

    Raises ConfigError if it is weaker only because its settings are missing."""
    warnings = []
    names = [name for name in names if name != OF_CONTROLLER]  # the user has not configured that one
    for listener in [each for each in listeners if each.name in names[1:]]:
        first = security_of(names[0], protocol_map.get(names[0], "PLAINTEXT"), texts)
        own = security_of(listener.name, listener.security_protocol, texts)
        if lost := sorted(_protections(first) - _protections(own)):
            problem = f"the controller listener {listener} has no {' and no '.join(lost)}, unlike {first.name}"
            key = "listener.security.protocol.map"
            if own.name not in protocol_map:
                raise ConfigError(f"{problem}: give it a protocol in {key}", key=key)
            prefix = f"{LISTENER_PREFIX}{own.name.lower()}."
            has_settings = any(name.startswith(prefix) and is_security_setting(name) for name in texts)
            if own.protocol == first.protocol and not has_settings:
                raise ConfigError(f"{problem}: set {prefix}ssl.client.auth", key=f"{prefix}ssl.client.auth")
            warnings.append(f"{problem}: secure it, or remove it when no node uses it")
    return warnings


def _protections(security: ListenerSecurity) -> set[str]:
    protections = {"encryption"} if security.uses_tls else set()
    if security.uses_sasl or (security.uses_tls and security.settings.ssl_client_auth.lower() == "required"):
        protections.add("authentication")
    return protections
