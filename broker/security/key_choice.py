"""Chooses among the keys of a key store, as Java's key manager PKIX does.

A type that the cipher suites can use counts most, then the extended key usage, then the dates, then the host. Of
equally good keys, the first is used, or its renewal by the same authority.
"""

from __future__ import annotations

import re
import time
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum

from millstream.broker.security.der import (
    MALFORMED,
    hosts_of,
    issuer_of,
    key_type_of,
    subject_of,
    usages_of,
    validity_of,
)
from millstream.broker.security.key_stores import KeyStore, certificates_in
from millstream.broker.text.hosts import comparable_host

# The types of keys by object id, as OpenSSL names them in cipher suites. All other types are elliptic curves.
RSA, DSA, CURVE = "auth-rsa", "auth-dss", "auth-ecdsa"
_TYPES = {"1.2.840.113549.1.1.1": RSA, "1.2.840.113549.1.1.10": RSA, "1.2.840.10040.4.1": DSA}


class Usage(Enum):
    """Extended key usages, with their object ids."""

    SERVER = "1.3.6.1.5.5.7.3.1"
    CLIENT = "1.3.6.1.5.5.7.3.2"


class KeyChoice:
    """The keys of one store. There must be at least one. `server_types` are those of the cipher suites, in order."""

    def __init__(self, keys: Sequence[KeyStore], server_types: Sequence[str] = (CURVE, RSA)) -> None:
        self._candidates = [_candidate(each) for each in keys]
        self._types = {Usage.SERVER: server_types, Usage.CLIENT: (RSA, CURVE)}

    def best(self, usage: Usage, *hosts: str) -> KeyStore:
        """The key to present now. Earlier `hosts` count more than later ones."""
        return _preferred(self._equally_good(usage, hosts)).key

    def offered(self, *hosts: str) -> tuple[KeyStore, ...]:
        """A server's best key, and an equally good one of another type. OpenSSL takes one that the client supports.

        A key that OpenSSL may prefer needs the best key's issuer and hosts: clients may accept no other."""
        equals = self._equally_good(Usage.SERVER, hosts)
        best = _preferred(equals)
        last = RSA if CURVE in self._types[Usage.SERVER][:1] else None  # TLS 1.3 always prefers a curve
        others = [each for each in equals if each.type != best.type and (each.type == last or each.passes_for(best))]
        return (best.key, _preferred(others).key) if others else (best.key,)

    def in_use(self) -> list[KeyStore]:
        """The keys that are the best for some peer. An expired server key with a successor does not count."""
        hosts = sorted({host for each in self._candidates for host in each.hosts})
        of_server = [key for host in ("", *hosts) for key in self.offered(host)]
        key = self.best(Usage.CLIENT)
        of_client = next(each for each in self._candidates if each.key == key)
        is_left_over = of_client.allows(Usage.SERVER) and of_client.not_after_ms < time.time() * 1000
        return list(dict.fromkeys(of_server if is_left_over else [*of_server, key]))

    def _equally_good(self, usage: Usage, hosts: Sequence[str]) -> list[_Candidate]:
        now_ms = time.time() * 1000  # peers judge the dates by the real time

        def rank(each: _Candidate) -> tuple[bool, ...]:
            is_valid = each.not_before_ms <= now_ms <= each.not_after_ms
            return each.type in self._types[usage], each.allows(usage), is_valid, *map(each.names, hosts)

        highest = max(map(rank, self._candidates))
        return [each for each in self._candidates if rank(each) == highest]


@dataclass(frozen=True, slots=True)
class _Candidate:
    key: KeyStore
    subject: str = ""
    issuer: str = ""
    usages: frozenset[str] = frozenset()
    hosts: frozenset[str] = frozenset()
    not_before_ms: int = 0
    not_after_ms: int = 0
    type: str = ""

    def allows(self, usage: Usage) -> bool:
        return not self.usages or usage.value in self.usages

    def names(self, host: str) -> bool:
        host = comparable_host(host)
        return host in self.hosts or f"*.{host.partition('.')[2]}" in self.hosts

    def passes_for(self, other: _Candidate) -> bool:
        # Peers trust a self-signed certificate itself, so they may not know its successor.
        return self.subject != self.issuer == other.issuer and self.hosts >= other.hosts

    def can_replace(self, other: _Candidate) -> bool:
        is_alike = (self.subject, self.type) == (other.subject, other.type)
        return is_alike and self.passes_for(other)


def _preferred(equals: Sequence[_Candidate]) -> _Candidate:
    renewals = [each for each in equals if each.can_replace(equals[0])]
    return max([equals[0], *renewals], key=lambda each: each.not_after_ms)


def _candidate(key: KeyStore) -> _Candidate:
    try:
        own = certificates_in(key.chain)[0]
        subject = subject_of(own)
        hosts = frozenset(map(comparable_host, hosts_of(own) or re.findall(r"\bCN=([^,+]+)", subject)))
        key_type = _TYPES.get(key_type_of(own), CURVE)
        return _Candidate(key, subject, issuer_of(own), usages_of(own), hosts, *validity_of(own), key_type)
    except MALFORMED:
        return _Candidate(key)  # OpenSSL decides whether it can be used
