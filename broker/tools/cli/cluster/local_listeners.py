"""The address of a local cluster whose settings have `listeners`, and so replace the listener that it would choose."""

from __future__ import annotations

from millstream.broker.config import BrokerConfig, ConfigError
from millstream.broker.config.listeners import Listener, name_of, with_port
from millstream.broker.text.hosts import host_and_port, is_loopback


def bootstrap_listener(config: BrokerConfig, *, node_count: int, protocol: str, port: int) -> Listener:
    """The listener that suits clients on this machine best, if they use `protocol`.

    `port` is 0, or the port that the user has chosen in addition. Raises ConfigError."""
    if node_count > 1 and any(each.port for each in config.listeners):
        sentence = "listeners would give all nodes the same port: remove that setting, and choose the first node's port"
        raise ConfigError(sentence, key="listeners")
    fitting = [each for each in config.listeners if not port or each.port in (0, port)]
    if not fitting:
        raise ConfigError(f"listeners has no listener for clients with the chosen port {port}", key="listeners")
    local = {each.name for each in config.advertised_listeners if is_loopback(each.host)}
    return min(fitting, key=lambda each: (each.security_protocol != protocol, each.name not in local))


def address_of(listener: Listener, reserved_port: int) -> str:
    return host_and_port("127.0.0.1" if listener.is_wildcard else listener.host, listener.port or reserved_port)


def with_reserved_port(listeners: str, listener: Listener, reserved_port: int) -> str:
    """The setting `listeners`, in which `listener` has the reserved port in place of 0."""
    port = listener.port or reserved_port
    return ",".join(with_port(each, port) if name_of(each) == listener.name else each for each in listeners.split(","))
