"""Turns the hosts of max.connections.per.ip.overrides into the IP addresses from which clients connect."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from functools import partial

from millstream.broker.platform.host_names import LOOKUP_TIMEOUT_S, LookUp
from millstream.broker.text.hosts import canonical_host, ip_address_of

logger = logging.getLogger(__name__)


class ConnectionOverrides:
    """As in Kafka, names are looked up when the setting changes. A name's limit applies to each of its addresses."""

    def __init__(self, look_up: LookUp) -> None:
        # The limit by IP address. Listeners keep this object, so it is changed in place.
        self.limits: dict[str, int] = {}
        self._look_up = look_up
        self._configured: Mapping[str, int] = {}
        self._addresses: dict[str, list[str]] = {}
        self._lookups: dict[str, asyncio.Future[list[str]]] = {}

    def update(self, configured: Mapping[str, int]) -> None:
        """Apply these limits by host. A name keeps its former addresses until a look-up succeeds."""
        if configured == self._configured:
            return
        self._configured = configured
        self._addresses = {host: self._addresses.get(host, []) for host in configured if ip_address_of(host) is None}
        for name in self._addresses:
            if name not in self._lookups:
                self._lookups[name] = asyncio.wrap_future(self._look_up(name))
                self._lookups[name].add_done_callback(partial(self._looked_up, name))
        self._publish()

    async def wait_for_names(self) -> None:
        if self._lookups:
            await asyncio.wait(self._lookups.values(), timeout=LOOKUP_TIMEOUT_S)

    def _looked_up(self, name: str, lookup: asyncio.Future[list[str]]) -> None:
        del self._lookups[name]
        if (error := lookup.exception()) is not None:
            logger.warning("max.connections.per.ip.overrides: cannot look up %s (%s): use its IP address", name, error)
        elif name in self._addresses:
            self._addresses[name] = lookup.result()
            self._publish()

    def _publish(self) -> None:
        self.limits.clear()
        # Addresses come last, so that they override the names that have them.
        for host in sorted(self._configured, key=lambda host: host not in self._addresses):
            for address in self._addresses.get(host, [host]):
                self.limits[canonical_host(address.partition("%")[0])] = self._configured[host]
