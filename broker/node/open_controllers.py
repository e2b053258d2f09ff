"""Controller listeners without authentication, on a node whose clients have to authenticate.

Any client of such a listener could create a user, and so pass the other listeners. Therefore it never serves
admin clients. But nodes and strangers look the same there:

| the listener | may act as a node |
|---|---|
| is on loopback | everybody on this machine |
| is on the network | whom the ACLs allow. Without an authorizer, super users and registered brokers |

A node refuses to start if this rule would keep the nodes of its cluster apart.
"""

from __future__ import annotations

from millstream.broker.cluster import stands_alone
from millstream.broker.config import BrokerConfig, ConfigError, parse_super_users
from millstream.broker.text.hosts import is_loopback

ANONYMOUS = "User:ANONYMOUS"


def has_open_controller_listener(config: BrokerConfig) -> bool:
    return any(_is_open(config, each.name, each.host) for each in config.controller_listeners)


def open_to_the_network(config: BrokerConfig) -> list[str]:
    """The names of the open controller listeners that are not on loopback.

    On a node that is only a broker, this is the listener to which it connects."""
    places = [(each.name, each.host) for each in config.controller_listeners]
    if not config.is_controller and config.controller_listener_names:
        addresses = [each.address for each in config.controller_quorum_voters]
        name = config.controller_listener_names[0].upper()
        places = [(name, each.host) for each in addresses or config.controller_quorum_bootstrap_servers]
    return [name for name, host in places if not is_loopback(host) and _is_open(config, name, host)]


def refuse_open_cluster(config: BrokerConfig) -> None:
    """Raises ConfigError if the cluster only works because everybody on the network may act as a node."""
    names = open_to_the_network(config)
    is_chosen = config.authorizer_class_name or ANONYMOUS in parse_super_users(config.super_users)
    if names and not is_chosen and not stands_alone(config, {}):
        raise ConfigError(
            f"clients have to authenticate, but the controller listener {names[0]} has no authentication: everybody "
            "who can reach it could create users. Secure it as in docs/operations/cluster-security.md. If only nodes "
            f"can reach it, add {ANONYMOUS} to super.users on all nodes",
            key="listener.security.protocol.map",
        )


def _is_open(config: BrokerConfig, name: str, host: str) -> bool:
    """Whether this controller listener admits somebody whom no listener for clients admits."""
    for_everybody = [each for each in config.listeners if not _authenticates(config, each.name)]
    if len(for_everybody) == len(config.listeners) or _authenticates(config, name):
        return False
    return not any(is_loopback(host) or not is_loopback(each.host) for each in for_everybody)


def _authenticates(config: BrokerConfig, name: str) -> bool:
    security = config.security_of(name)
    return security.uses_sasl or (security.uses_tls and security.settings.ssl_client_auth == "required")
