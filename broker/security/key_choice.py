"""Chooses among the keys of a key store, as Java's key manager PKIX does.

The extended key usage counts most, then the dates, then the host. Of equally good keys, the first is used, or its
renewal by the same authority.
"""

from __future__ import annotations

import re
import time
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum

from millstream.broker.hosts import comparable_host
from millstream.broker.security.der import MALFORMED, hosts_of, issuer_of, subject_of, usages_of, validity_of
from millstream.broker.security.key_stores import KeyStore, certificates_in


class Usage(Enum):
    """Extended key usages, with their object ids."""

    SERVER = "1.3.6.1.5.5.7.3.1"
    CLIENT = "1.3.6.1.5.5.7.3.2"


class KeyChoice:
    """The keys of one store. There must be at least one."""

    def __init__(self, keys: Sequence[KeyStore]) -> None:
        self._candidates = [_candidate(each) for each in keys]

    def best(self, usage: Usage, *hosts: str) -> KeyStore:
        """The key to present now. Earlier `hosts` count more than later ones."""
        now_ms = time.time() * 1000  # peers judge the dates by the real time

        def rank(each: _Candidate) -> tuple[bool, ...]:
            is_valid = each.not_before_ms <= now_ms <= each.not_after_ms
            return each.allows(usage), is_valid, *map(each.names, hosts)

        first = max(self._candidates, key=rank)
        renewals = [each for each in self._candidates if rank(each) == rank(first) and each.can_replace(first)]
        return max([first, *renewals], key=lambda each: each.not_after_ms).key

    def in_use(self) -> list[KeyStore]:
        """The keys that are the best for some peer. An expired server key with a successor does not count."""
        hosts = sorted({host for each in self._candidates for host in each.hosts})
        of_server = [self.best(Usage.SERVER, host) for host in ("", *hosts)]
        key = self.best(Usage.CLIENT)
        of_client = next(each for each in self._candidates if each.key == key)
        is_left_over = of_client.allows(Usage.SERVER) and of_client.not_after_ms < time.time() * 1000
        return list(dict.fromkeys(of_server if is_left_over else [*of_server, key]))


@dataclass(frozen=True, slots=True)
class _Candidate:
    key: KeyStore
    subject: str = ""
    issuer: str = ""
    usages: frozenset[str] = frozenset()
    hosts: frozenset[str] = frozenset()
    not_before_ms: int = 0
    not_after_ms: int = 0

    def allows(self, usage: Usage) -> bool:
        return not self.usages or usage.value in self.usages

    def names(self, host: str) -> bool:
        host = comparable_host(host)
        return host in self.hosts or f"*.{host.partition('.')[2]}" in self.hosts

    def can_replace(self, other: _Candidate) -> bool:
        # Peers trust a self-signed certificate itself, so they may not know its successor.
        return other.subject == self.subject != self.issuer == other.issuer and self.hosts >= other.hosts


def _candidate(key: KeyStore) -> _Candidate:
    try:
        own = certificates_in(key.chain)[0]
        subject = subject_of(own)
        hosts = frozenset(map(comparable_host, hosts_of(own) or re.findall(r"\bCN=([^,+]+)", subject)))
        return _Candidate(key, subject, issuer_of(own), usages_of(own), hosts, *validity_of(own))
    except MALFORMED:
        return _Candidate(key)  # OpenSSL decides whether it can be used
