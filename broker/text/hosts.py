"""Hosts as users write them: parsing, comparing and printing.

A parsed host has no brackets, and otherwise keeps its spelling. A final dot tells the resolver to skip its search
domains, so it is only removed for comparisons.

`millstream health` imports this module, so it must load quickly.
"""

from __future__ import annotations

from functools import lru_cache
from ipaddress import IPv4Address, IPv6Address, ip_address

PORT_MAX = 65535


def parse_host(text: str) -> str:
    """The host without blanks, and without the brackets of an IPv6 address."""
    host = text.strip()
    return host[1:-1] if host.startswith("[") and host.endswith("]") else host


def split_address(text: str, default_port: int | None = None) -> tuple[str, int] | None:
    """Parse `host:port`. Returns None for another form. The caller checks for an empty host, and the port's range.

    An IPv6 address without brackets ends with its port, as in Kafka. With a `default_port`, it has no port."""
    written, separator, port = text.rpartition(":")
    lacks_brackets = ":" in written and not written.endswith("]")
    if default_port is not None and (not separator or lacks_brackets):
        written, port = text, str(default_port)
    elif not separator or (lacks_brackets and ip_address_of(written) is None):
        return None
    host = parse_host(written)
    return (host, int(port)) if port.isdecimal() and not set(host) & set("/[]") else None


def ip_address_of(host: str) -> IPv4Address | IPv6Address | None:
    """None for a name. An IPv4-mapped address counts as its IPv4 address."""
    try:
        address = ip_address(host)
    except ValueError:
        return None
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address


@lru_cache(maxsize=4096)
def canonical_host(host: str) -> str:
    """One text for each IP address, such as `::1` for `0:0:0:0:0:0:0:1`. Any other text is unchanged."""
    return str(ip_address_of(host) or host)


def comparable_host(text: str) -> str:
    """One text for all spellings of a name or an address."""
    return canonical_host(parse_host(text).lower().removesuffix("."))


def is_same_host(one: str, other: str) -> bool:
    return comparable_host(one) == comparable_host(other)


def is_loopback(host: str) -> bool:
    """Whether only this machine can reach a host."""
    address = ip_address_of(host)
    return is_same_host(host, "localhost") if address is None else address.is_loopback


def is_unspecified(host: str) -> bool:
    """Whether it is empty, or a spelling of 0.0.0.0 or `::`."""
    return comparable_host(host) in ("", "0.0.0.0", "::")


def resolver_name(host: str) -> str:
    """The name to look up. `localhost.` is always this machine (RFC 6761), but /etc/hosts has it without the dot."""
    return "localhost" if host.lower() == "localhost." else host


def certificate_name(host: str) -> str:
    """The host as TLS names it: without a final dot (RFC 6066, 3), and without the interface of an IPv6 address."""
    return host.partition("%")[0].removesuffix(".") or host


def host_text(host: str) -> str:
    """A host as part of an address or a URL. IPv6 addresses get brackets."""
    return f"[{host}]" if ":" in host else host


def host_and_port(host: str, port: int) -> str:
    return f"{host_text(host)}:{port}"


def split_login(address: str) -> tuple[str, str]:
    """An HTTP address without its login, and that login as USER:PASSWORD, or "".

    A login ends at the last @, so it can have any character without an escape, such as a slash."""
    import re
    from urllib.parse import unquote

    rest = re.sub(r"^\w+://", "", address)
    login, _, host = rest.rpartition("@")
    return address.removesuffix(rest) + host, unquote(login if ":" in login or not login else f"{login}:")


def basic_authorization(login: str) -> str:
    """The value of an HTTP header for USER:PASSWORD."""
    from base64 import b64encode

    return f"Basic {b64encode(login.encode(errors='surrogateescape')).decode()}"
