"""The TLS contexts of a node's listeners, and of its connections to the same listeners of other nodes.

A change of the stores or of the settings is tried first (`security/tls_trials.py`), and is all or nothing:

- The contexts for both directions come from one reading of the files, and are replaced together.
- If one listener refuses a change, so do all that share it. A listener with other stores is not held up.

A node that is only a broker has no controller listener to try. It tries an unusual change on the controllers instead.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from itertools import chain

from millstream.broker.cluster import member_addresses
from millstream.broker.config import BrokerConfig, ConfigError, ListenerSecurity, SecuritySettings
from millstream.broker.config.listener_security import LISTENER_PREFIX
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.metadata import MetadataImage, MetadataPublisher
from millstream.broker.metadata_log import NO_ADDRESS
from millstream.broker.network import Address, PeerUnreachable
from millstream.broker.network.peer_dialer import CONNECT_TIMEOUT_S, HANDSHAKE_TIMEOUT_S, PeerClosed, PeerDialer
from millstream.broker.platform.host_names import HostNames
from millstream.broker.security.client import ClientSecurity
from millstream.broker.security.tls import (
    UsedCertificate,
    client_context,
    server_context,
    used_certificates,
    with_stores_read,
)
from millstream.broker.security.tls_trials import Uses, changed_identity, failed_trial, is_like_former_client
from millstream.broker.text.hosts import host_and_port

logger = logging.getLogger(__name__)

# The pause before a change that the controllers have refused is tried on them again.
CONTROLLER_TRIAL_S = 5.0
# OpenSSL reads the clock in whole seconds.
CLOCK_SLACK_MS = 1000
CLIENT_ID = "certificate-trial"
# Stands for the reason of a refusal until the controllers have answered.
_UNDECIDED = "the controllers have not answered yet"


@dataclass(frozen=True, slots=True)
class Contexts:
    """TLS for one listener name. `settings` contain the stores. `client` is None if nodes use another listener.

    `server` is None if the listener `belongs_to_brokers`."""

    settings: SecuritySettings
    server: ssl.SSLContext | None
    client: ssl.SSLContext | None
    certificates: tuple[UsedCertificate, ...]


@dataclass(frozen=True, slots=True)
class _Tried:
    """Changed contexts, and why this node refuses them, or "". That holds while the `circumstances` are the same."""

    contexts: Contexts
    circumstances: object
    reason: str


class NodeCertificates:
    """Decides which key and trust stores a node uses. `on_change` is called when `in_use` has changed."""

    def __init__(
        self,
        config: Callable[[], BrokerConfig],
        publisher: MetadataPublisher,
        machine_ms: Callable[[], int],
        on_change: Callable[[], None],
    ) -> None:
        self._config = config
        self._publisher = publisher
        self._machine_ms = machine_ms
        self._on_change = on_change
        # These three are by listener name.
        self.in_use: dict[str, Contexts] = {}
        self.refusals: Mapping[str, str] = {}
        self._tried: dict[str, _Tried] = {}
        # The change that the controllers must accept first: the contexts in use, and the new ones.
        self._for_controllers: tuple[Contexts, Contexts] | None = None
        # The settings that were last tried on the controllers, and why they failed, or "".
        self._controllers_verdict: tuple[SecuritySettings, str] | None = None
        self._controller_trials: asyncio.Task[None] | None = None

    def load(self) -> None:
        """Load the first stores, without a trial: there are no others to keep. Raises ConfigError."""
        config = self._config()
        for security in _with_tls(config):
            self.in_use[security.name] = _contexts(config, security.name, with_stores_read(security.settings))

    def close(self) -> None:
        if self._controller_trials is not None:
            self._controller_trials.cancel()

    def used(self) -> list[UsedCertificate]:
        return list(dict.fromkeys(chain.from_iterable(each.certificates for each in self.in_use.values())))

    def findings(self) -> Iterator[Finding]:
        node_id = self._config().node_id
        for reason in dict.fromkeys(self.refusals.values()):
            names = ", ".join(sorted(name for name, each in self.refusals.items() if each == reason))
            yield Finding(
                Kind.CERTIFICATE_REFUSED,
                Severity.WARNING,
                f"Node {node_id} keeps its former certificates for {names}: {reason}",
                "Correct the file or setting before you restart the node.",
                node_id,
            )

    def objection_to(self, config: BrokerConfig, keys: Collection[str]) -> str:
        """Why a request should be refused that changes the settings `keys`, with the result `config`. Empty if not."""
        for security in _with_tls(config):
            name = security.name
            if not any(key.removeprefix(f"{LISTENER_PREFIX}{name.lower()}.").startswith("ssl.") for key in keys):
                continue
            try:
                reason = self._try_here(name, with_stores_read(security.settings)).reason
            except (ConfigError, OSError):
                continue  # the file or its password may follow
            if reason:
                return f"node {config.node_id} refuses the change for the listener {name}: {reason}"
        return ""

    def reload(self) -> None:
        """Use the current settings and files, as far as they pass their trials."""
        config = self._config()
        changed: dict[str, Contexts] = {}
        refusals: dict[str, str] = {}
        self._for_controllers = None
        for security in _with_tls(config):
            name = security.name
            try:
                settings = with_stores_read(security.settings)
                if _changes(self.in_use[name].settings, settings):
                    tried = self._try_here(name, settings)
                    changed[name] = tried.contexts
                    if tried.reason:
                        refusals[name] = tried.reason
            except (ConfigError, OSError) as error:
                refusals[name] = str(error)
        changes = {name: _changes(self.in_use[name].settings, new.settings) for name, new in changed.items()}
        refusals = _with_sharing_listeners(refusals, changes)
        for name, new in changed.items():
            if name not in refusals and (reason := self._try_on_controllers(name, new)):
                refusals = _with_sharing_listeners(refusals | {name: reason}, changes)
        self._report(refusals)
        if accepted := {name: new for name, new in changed.items() if name not in refusals}:
            logger.info("new connections of %s use the changed certificates or TLS settings", ", ".join(accepted))
            self.in_use |= accepted
            self._controllers_verdict = None
            self._on_change()

    def _report(self, refusals: Mapping[str, str]) -> None:
        former = self.refusals
        self.refusals = {
            name: former[name] if reason == _UNDECIDED else reason
            for name, reason in refusals.items()
            if reason != _UNDECIDED or name in former
        }
        for name, reason in self.refusals.items():
            if reason != former.get(name):
                logger.error("the listener %s keeps its former certificates: %s", name, reason)

    def _try_here(self, name: str, settings: SecuritySettings) -> _Tried:
        """Raises ConfigError. Trials hold up the event loop, so they are repeated only if their result can differ."""
        config, former, last = self._config(), self.in_use[name].settings, self._tried.get(name)
        new = last.contexts if last and last.contexts.settings == settings else _contexts(config, name, settings)
        uses, now_ms = _uses(config, self._publisher.image, name), self._machine_ms()
        are_valid = [each.not_before_ms + CLOCK_SLACK_MS < now_ms < each.not_after_ms for each in new.certificates]
        circumstances = former, settings, uses, are_valid
        if last is None or last.circumstances != circumstances:
            reason = "" if belongs_to_brokers(config, name) else changed_identity(former, settings)
            if not reason and _listens_on(config, name):
                reason = failed_trial(former, settings, uses)
            last = self._tried[name] = _Tried(new, circumstances, reason)
        return last

    def _try_on_controllers(self, name: str, new: Contexts) -> str:
        """Why the controllers refuse the change, or _UNDECIDED. Their answer causes another `reload`."""
        former = self.in_use[name]
        if _listens_on(self._config(), name) or belongs_to_brokers(self._config(), name):
            return ""
        verdict = self._controllers_verdict
        if verdict is None or verdict[0] != new.settings:
            reason = "" if is_like_former_client(former.settings, new.settings) else _UNDECIDED
        else:
            reason = verdict[1]
        if reason:
            self._for_controllers = former, new
            if self._controller_trials is None or self._controller_trials.done():
                self._controller_trials = start_task(self._run_controller_trials(), TaskKind.VITAL, name=CLIENT_ID)
        return reason

    async def _run_controller_trials(self) -> None:
        while self._for_controllers is not None:
            former, new = self._for_controllers
            addresses = _controller_addresses(self._config(), self._publisher.image)
            self._controllers_verdict = new.settings, await _refusal_of_controllers(addresses, former, new)
            self.reload()
            if self._for_controllers is not None:
                await asyncio.sleep(CONTROLLER_TRIAL_S)  # meanwhile, the controllers may get new stores, too


def securities_of(config: BrokerConfig) -> list[ListenerSecurity]:
    """The security of each listener that this node has or connects to."""
    names = [listener.name for listener in (*config.listeners, *config.controller_listeners)]
    return [config.security_of(name) for name in dict.fromkeys([*names, *_dialed_names(config)])]


def belongs_to_brokers(config: BrokerConfig, name: str) -> bool:
    """Whether it is the inter-broker listener in the file of a separate controller. It needs no key or users there."""
    of_controllers = [each.upper() for each in config.controller_listener_names or ()]
    return not config.is_broker and name not in of_controllers and not _listens_on(config, name)


def _with_tls(config: BrokerConfig) -> list[ListenerSecurity]:
    return [security for security in securities_of(config) if security.uses_tls]


def _dialed_names(config: BrokerConfig) -> list[str]:
    of_controllers = (config.controller_listener_names or ())[:1]
    return [name.upper() for name in (config.inter_broker_listener_name, *of_controllers) if name]


def _listens_on(config: BrokerConfig, name: str) -> bool:
    return any(listener.name == name for listener in (*config.listeners, *config.controller_listeners))


def _contexts(config: BrokerConfig, name: str, settings: SecuritySettings) -> Contexts:
    if belongs_to_brokers(config, name):
        return Contexts(settings, None, client_context(settings), ())
    server = server_context(settings, _advertised_host(config, name))
    client = client_context(settings) if name in _dialed_names(config) else None
    return Contexts(settings, server, client, used_certificates(settings))


def _advertised_host(config: BrokerConfig, name: str) -> str:
    advertised = (*config.advertised_listeners, *config.advertised_controller_listeners)
    return next((listener.host for listener in advertised if listener.name == name), "")


def _changes(former: SecuritySettings, new: SecuritySettings) -> set[tuple[str, object]]:
    """The TLS settings that differ, with their new values."""
    before, after = vars(former), vars(new)
    return {
        (key, after.get(key)) for key in before | after if key.startswith("ssl_") and after.get(key) != before.get(key)
    }


def _with_sharing_listeners(
    refusals: Mapping[str, str], changes: Mapping[str, set[tuple[str, object]]]
) -> dict[str, str]:
    """Extend each refusal to the listeners that have a part of the same change."""
    extended, unvisited = dict(refusals), [name for name in refusals if name in changes]
    while unvisited:
        refused = unvisited.pop(0)
        for name in changes:
            if name not in extended and changes[name] & changes[refused]:
                extended[name] = extended[refused]
                unvisited.append(name)
    return extended


def _uses(config: BrokerConfig, image: MetadataImage, name: str) -> Uses:
    """What the nodes of the cluster, as it is now, need of this listener."""
    if name not in _dialed_names(config):
        return Uses()
    has_other_brokers = bool(image.brokers.keys() - {config.node_id})
    host = _advertised_host(config, name)
    if name == config.inter_broker_listener_name:
        # Mirrors connect to their own node, too.
        return Uses(host, connects=True) if has_other_brokers or image.mirrors else Uses()
    controllers = _controllers(config, image)
    has_other_controllers = bool(controllers.keys() - {config.node_id})
    if config.node_id in controllers:
        host = controllers[config.node_id][0]
    return Uses(host, connects=has_other_controllers) if has_other_brokers or has_other_controllers else Uses()


def _controllers(config: BrokerConfig, image: MetadataImage) -> dict[int, Address]:
    return {node_id: each for node_id, each in image.members.items() if each != NO_ADDRESS} | member_addresses(config)


def _controller_addresses(config: BrokerConfig, image: MetadataImage) -> list[Address]:
    known = [address for node_id, address in _controllers(config, image).items() if node_id != config.node_id]
    servers = [(server.host, server.port) for server in config.controller_quorum_bootstrap_servers]
    return list(dict.fromkeys([*known, *servers]))


async def _refusal_of_controllers(addresses: Collection[Address], former: Contexts, new: Contexts) -> str:
    """Empty if the new contexts reach a controller, and at least as many as the former ones."""
    failures, former_failures = await asyncio.gather(_failures(addresses, new), _failures(addresses, former))
    if not failures or (len(failures) < len(addresses) and len(failures) <= len(former_failures)):
        return ""
    address = min(failures, key=former_failures.__contains__)
    return (
        f"a connection to a controller fails with the changed stores or settings ({failures[address]}). The "
        f"certificate in {new.settings.ssl_keystore_location or 'the settings'} may have expired, lack the extended "
        "key usage clientAuth, or have an authority that the controllers do not trust"
    )


async def _failures(addresses: Collection[Address], contexts: Contexts) -> dict[Address, str]:
    """Connect to each address. Returns why that has failed, for those where it has."""
    dialer = PeerDialer(
        node_id=None,
        cluster_id=str,
        client_id=CLIENT_ID,
        security=lambda: ClientSecurity(contexts.client),
        names=HostNames(),
        loop=asyncio.get_running_loop(),
        connect_timeout_s=CONNECT_TIMEOUT_S,
        handshake_timeout_s=HANDSHAKE_TIMEOUT_S,
    )

    async def failure_at(address: Address) -> str:
        try:
            (await dialer.open(address)).abort("the trial is over")
        except PeerClosed:
            return f"{host_and_port(*address)} closes it"
        except PeerUnreachable as error:
            return str(error)
        return ""

    found = await asyncio.gather(*map(failure_at, addresses))
    return {address: failure for address, failure in zip(addresses, found, strict=True) if failure}
