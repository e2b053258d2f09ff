"""Listeners: the addresses to bind to, and the addresses to advertise to clients.

A listener is `NAME://host:port`. `listener.security.protocol.map` maps the name to a security protocol. The name also
links the listener to its entry in `advertised.listeners`. An address that clients cannot connect to is never
advertised: 0.0.0.0, :: or port 0.
"""

from __future__ import annotations

import re
import socket
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from millstream.broker.text.config_errors import ConfigError
from millstream.broker.text.hosts import PORT_MAX, host_and_port, is_same_host, is_unspecified, split_address

SECURITY_PROTOCOLS = ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL")

# These get one socket for IPv4 and IPv6. Other spellings of `::` only listen for IPv6, and may share their port.
_WILDCARD_HOSTS = frozenset({"", "0.0.0.0", "::", "0:0:0:0:0:0:0:0"})
_LISTENER = re.compile(r"(?P<name>[^:/\s]+)://(?P<address>[\w.%:\[\]-]+)")


@dataclass(frozen=True, slots=True)
class Listener:
    """One listener or advertised address.

    `host` is "" for all interfaces. `port` 0 is any free port (to bind) or the bound port (to advertise).
    """

    name: str
    host: str
    port: int
    security_protocol: str

    def __str__(self) -> str:
        return f"{self.name}://{host_and_port(self.host, self.port)}"

    @property
    def is_wildcard(self) -> bool:
        return self.host in _WILDCARD_HOSTS


def parse_protocol_map(entries: Sequence[str]) -> dict[str, str]:
    """Parse `INTERNAL:PLAINTEXT,EXTERNAL:SSL` into a mapping. As in Kafka, names are case-insensitive."""
    result: dict[str, str] = {}
    for entry in entries:
        name, separator, protocol = entry.partition(":")
        if not separator or protocol.strip().upper() not in SECURITY_PROTOCOLS:
            raise ConfigError(
                f"listener.security.protocol.map: {entry} is not valid: it must be NAME:PROTOCOL, where "
                f"PROTOCOL is one of {', '.join(SECURITY_PROTOCOLS)}",
                key="listener.security.protocol.map",
            )
        if name.strip().upper() in result:
            raise ConfigError(
                f"listener.security.protocol.map contains {name.strip()} twice", key="listener.security.protocol.map"
            )
        result[name.strip().upper()] = protocol.strip().upper()
    return result


def parse_listeners(key: str, entries: Sequence[str], protocols: Mapping[str, str]) -> tuple[Listener, ...]:
    """Parse and validate the listeners of the setting `key`, in order."""
    result: list[Listener] = []
    for entry in entries:
        match = _LISTENER.fullmatch(entry)
        address = split_address(match["address"]) if match else None
        if match is None or address is None or address[1] > PORT_MAX:
            raise ConfigError(
                f"{key}: {entry} is not valid: it must be NAME://host:port with a port from 0 to 65535", key=key
            )
        check_host(key, address[0])
        name = match["name"].upper()
        if name not in protocols:
            raise ConfigError(
                f"{key}: {name} has no security protocol: add {name}:PLAINTEXT to listener.security.protocol.map",
                key=key,
            )
        if any(other.name == name for other in result):
            raise ConfigError(f"{key} contains two listeners named {name}", key=key)
        result.append(Listener(name, *address, protocols[name]))
    return tuple(result)


def name_of(entry: str) -> str:
    """The listener name, in upper case, of an entry such as `NAME://host:port`."""
    return entry.partition("://")[0].strip().upper()


def first_of_each_name(entries: Sequence[str]) -> tuple[str, ...]:
    """The first entry of each listener name.

    If the setting `processes` starts several broker processes, a name can occur once for each of them. The first entry
    belongs to the first process."""
    first: dict[str, str] = {}
    for entry in entries:
        first.setdefault(name_of(entry), entry)
    return tuple(first.values())


def check_host(key: str, host: str) -> None:
    """Raises ConfigError if no host can have this name."""
    try:
        host.encode("idna")
    except UnicodeError:
        sentence = f"{key}: {host} is not a host name: the parts between dots must have 1 to 63 characters"
        raise ConfigError(sentence, key=key) from None


def on_every_interface(entries: str) -> str:
    """Derive `listeners` from `advertised.listeners`: the same names and ports, on all interfaces.

    The images apache/kafka and confluentinc/cp-kafka do the same.
    """
    return re.sub(r"://[^,/]*:", "://0.0.0.0:", entries)


def with_port(entries: str, port: int) -> str:
    """The only listener in `entries` with another port. Raises ConfigError if there are several."""
    if "," in entries:
        raise ConfigError(
            f"--port cannot be used with several listeners ({entries}): set their ports in listeners", key=None
        )
    return f"{entries.strip().rpartition(':')[0]}:{port}"


def require_distinct_ports(listeners: Sequence[Listener]) -> None:
    for index, listener in enumerate(listeners):
        for other in listeners[:index]:
            same_host = is_same_host(listener.host, other.host) or listener.is_wildcard or other.is_wildcard
            if listener.port and listener.port == other.port and same_host:
                raise ConfigError(f"listeners: {other} and {listener} use the same port", key="listeners")


def advertise(listeners: Sequence[Listener], advertised: Sequence[Listener]) -> tuple[tuple[Listener, ...], list[str]]:
    """The advertised address of each listener, and a warning for each host name that had to be guessed.

    As in Kafka, an advertised address without a host gets the host name of this machine.
    """
    by_name = {listener.name: listener for listener in advertised}
    names = [listener.name for listener in listeners]
    for listener in advertised:
        if listener.name not in names:
            raise ConfigError(
                f"advertised.listeners: {listener.name} is not in listeners, which has {', '.join(names)}",
                key="advertised.listeners",
            )
        if listener.host and listener.is_wildcard:
            raise ConfigError(
                f"advertised.listeners: clients cannot connect to {listener}: set a host name or IP address",
                key="advertised.listeners",
            )
    result, warnings = [], []
    for listener in listeners:
        address = by_name.get(listener.name, replace(listener, host=""))
        if not address.host:
            address = replace(address, host=reachable_host(listener.host))
            if listener.is_wildcard:
                warnings.append(
                    f"{listener} listens on all interfaces and has no host in advertised.listeners: clients will "
                    f"connect to {address.host}"
                )
        if is_unspecified(address.host):
            warnings.append(f"other machines cannot connect to {address}: set a host in advertised.listeners")
        result.append(address)
    return tuple(result), warnings


def local_host(host: str) -> str:
    """The host with which people on this machine reach a bound host. Browsers cannot open 0.0.0.0."""
    return "localhost" if is_unspecified(host) else host


def reachable_host(host: str) -> str:
    """The host to advertise for a bound host: the same host, or this machine's name for all interfaces.

    127.0.0.1 is not replaced by localhost, which clients resolve to ::1 first.
    """
    if host not in _WILDCARD_HOSTS:
        return host
    name = socket.gethostname()
    try:
        socket.getaddrinfo(name, None)
    except OSError:
        # This machine cannot resolve its own host name, so clients probably cannot either.
        return "localhost"
    return name
