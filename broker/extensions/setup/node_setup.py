"""Applies the set-up of a node at its start: the file of setup.file, and the topics of create.topics.

The node reports that it is ready only after that. It applies the entries of the file that are new to it and to the
cluster (applied_setup.py), so an operator's changes stay. Every node of a cluster does so itself, and none waits for
another one to be ready. A thread does the work, with the clients of own_client.py.

| what happens | the node |
|---|---|
| a broker or a leader is missing | tries again. Its log and its health check say why |
| the cluster refuses something | stops |
| an entry would delete records, or move the keys of a compacted topic | holds it back, and its health fails |
| something cannot be changed, such as too many partitions, or an operator has changed it | warns |
| the first records of a topic that the node had before cannot be checked | warns: their broker may be down for long |

The listeners stay closed meanwhile, so that no client auto-creates a topic with default settings first. There are two
exceptions. The listener that other brokers need is open. And after `CLOSED_S_MAX` all listeners open, because the node
may lead partitions.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.registry import RegistryRefused
from millstream.broker.config import ConfigError
from millstream.broker.config.node_settings import BETWEEN_PROCESSES
from millstream.broker.controller import REPLICAS_MAX_BY_DEFAULT, may_be_broker
from millstream.broker.event_loop.background import growing_pause_s
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.extensions.setup.applied_setup import AppliedSetup
from millstream.broker.extensions.setup.held_back import HeldBackEntries
from millstream.broker.extensions.setup.node_checks import StartSetup
from millstream.broker.extensions.setup.own_client import OwnConnections, OwnRegistry
from millstream.broker.handler_support import Services
from millstream.broker.health.findings import Finding
from millstream.broker.metadata import MetadataImage, name_some
from millstream.broker.network import Address, Dispatcher
from millstream.broker.security import SCRAM_MECHANISMS, credential_of, salt_password
from millstream.broker.setup import Change, Setup, SetupError
from millstream.broker.setup.applying import Target, make_changes, plan_setup
from millstream.broker.setup.plan import HeldEntry
from millstream.protocol import ErrorCode, KafkaError, ProtocolError

if TYPE_CHECKING:
    from millstream.broker.extensions.schemas.registry import SchemaRegistry

logger = logging.getLogger(__name__)

T = TypeVar("T")

CLOSED_S_MAX = 20.0
# How long new topics wait for the other nodes of a starting cluster, so that these get their share of the replicas.
OTHER_BROKERS_S_MAX = 5.0
PAUSE_S_MIN, PAUSE_S_MAX = 0.05, 2.0
APPLYING = "the node applies its set-up"

_FAILURES = (ClientError, KafkaError, ProtocolError, SetupError)


class NodeSetup:
    """Applies the set-up of a node. `former` is the metadata that the data directory had before this start."""

    def __init__(
        self,
        setup: StartSetup,
        services: Services,
        dispatcher: Dispatcher,
        registry: SchemaRegistry | None,
        *,
        endpoints: Mapping[str, Address],
        former: MetadataImage,
    ) -> None:
        self._setup = setup
        self._services = services
        self._former = former
        self._connections = OwnConnections(services, dispatcher, "setup")
        self._address = endpoints[self._connections.name]
        self._registry = None if registry is None else OwnRegistry(self._connections, registry)
        # The thread of each attempt adds to it, while the event loop waits.
        self._held_back: set[HeldEntry] = set()
        self._waiting: HeldBackEntries | None = None

    def findings(self) -> Iterator[Finding]:
        if self._waiting is not None:
            yield from self._waiting.findings(self._services.metadata.image)

    async def run(
        self,
        *,
        serve_brokers: Callable[[], Awaitable[None]],
        serve_clients: Callable[[], Awaitable[None]],
        stop_requested: asyncio.Event,
    ) -> None:
        """Returns when the set-up is applied, or a stop is requested. Raises ConfigError if the cluster refuses it."""
        self._services.state.waits_for_setup = APPLYING
        applying = start_task(self._apply(), TaskKind.AWAITED)
        stopping = start_task(stop_requested.wait(), TaskKind.AWAITED)
        either: list[asyncio.Future[Any]] = [applying, stopping]
        has_others = start_task(self._wait_until(lambda image: len(image.brokers) > 1), TaskKind.AWAITED)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(CLOSED_S_MAX):
                    await asyncio.wait([*either, has_others], return_when=asyncio.FIRST_COMPLETED)
                    if has_others.done():
                        await serve_brokers()
                    await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
            if applying.done():
                applying.result()
            if not stopping.done():
                await serve_clients()
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
            if applying.done():
                applying.result()
                self._services.state.waits_for_setup = ""
        finally:
            for task in (*either, has_others):
                task.cancel()
            self._connections.close()

    async def _wait_until(self, is_reached: Callable[[MetadataImage], bool]) -> None:
        changed = asyncio.Event()
        self._services.metadata.subscribe(lambda delta, image: changed.set())
        while not is_reached(self._services.metadata.image):
            await changed.wait()
            changed.clear()

    async def _apply(self) -> None:
        services, of_file = self._services, self._setup.of_file
        if not services.config.setup_file:
            await self._apply_changes(lambda image: of_file)
        else:
            filesystem, former, image = services.logs.disk.filesystem, self._former, services.metadata.image
            applied = await self._with_client(
                lambda client: AppliedSetup(of_file, client, filesystem, services.config, former=former, image=image)
            )
            unchecked = await self._apply_changes(applied.changes)
            held_back = sorted(self._held_back, key=lambda entry: entry.key)
            await self._with_client(partial(applied.store, without_records=unchecked, held_back=held_back))
            self._waiting = HeldBackEntries(services.config.setup_file, held_back, image)
            if applied.changes(image) != of_file:
                await self._with_client(self._warn_of_differences)
        logger.info("the set-up is applied")

    async def _apply_changes(self, changes_for: Callable[[MetadataImage], Setup]) -> Collection[str]:
        """Returns the topics whose first records could not be checked."""
        metadata = self._services.metadata
        changes = changes_for(metadata.image)
        # Apply users and ACLs first, because this node may need them to reach the other nodes.
        await self._repeat(lambda: Setup(users=changes.users, acls=changes.acls))
        if self._main_part(changes).topics.keys() - metadata.image.topics_by_name.keys():
            with suppress(TimeoutError):
                async with asyncio.timeout(OTHER_BROKERS_S_MAX):
                    await self._wait_until(partial(_has_expected_brokers, self._services))
        former = [name for name in changes.topics if self._is_former(name)]
        await self._repeat(lambda: self._main_part(changes_for(metadata.image), without_records=former))
        return await self._complete_records(changes, former)

    def _is_former(self, topic: str) -> bool:
        """A topic without a leader is no new one either, although a node with a new disk has not had it."""
        if (found := self._services.metadata.image.topics_by_name.get(topic)) is None:
            return False
        return topic in self._former.topics_by_name or any(each.leader < 0 for each in found.partitions)

    def _main_part(self, changes: Setup, without_records: Collection[str] = ()) -> Setup:
        """The set-up without users and ACLs. Unlike the file, create.topics does not change a topic that exists."""
        others = {*self._services.metadata.image.topics_by_name, *self._setup.of_file.topics}
        topics = {name: topic for name, topic in self._setup.of_variable.topics.items() if name not in others}
        topics |= changes.topics
        topics |= {name: replace(topics[name], records=None) for name in without_records}
        return replace(changes, topics=topics, users={}, acls={})

    async def _complete_records(self, changes: Setup, names: Collection[str]) -> Collection[str]:
        """Write the missing first records of these topics. Returns those that could not be checked.

        An earlier start may have stopped before it had written all records. Or records may have been added to the
        topic's entry in the set-up file since then."""
        existing = self._services.metadata.image.topics_by_name
        topics, unchecked = {}, []
        for name in names:
            if changes.topics[name].records is None:
                continue
            if name in existing and all(partition.leader >= 0 for partition in existing[name].partitions):
                topics[name] = replace(changes.topics[name], partitions=None, replicas=None)
            else:
                _warn_of_records([name], "a partition has no leader")
                unchecked.append(name)
        try:
            await self._attempt(Setup(topics=topics, schemas=changes.schemas if topics else {}))
        except (ClientError, KafkaError, ProtocolError) as error:
            _warn_of_records(topics, _reason(error))
            unchecked += topics
        return unchecked

    async def _repeat(self, part: Callable[[], Setup]) -> None:
        """Apply a part of the set-up, and retry after temporary errors.

        There is no limit on retries. Giving up would stop this node, and the other nodes may need it."""
        failures = 0
        while True:
            try:
                return await self._attempt(part())
            except _FAILURES as error:
                if not self._may_pass(error):
                    if isinstance(error, SetupError):
                        raise
                    raise ConfigError(f"the set-up was refused: {_reason(error)}", key=None) from None
                reason = f"the set-up is not applied yet, and is tried again: {_reason(error)}"
            if reason != self._services.state.waits_for_setup:
                self._services.state.waits_for_setup = reason
                logger.warning("%s", reason)
            failures += 1
            await asyncio.sleep(growing_pause_s(failures, PAUSE_S_MIN, PAUSE_S_MAX))

    def _may_pass(self, error: Exception) -> bool:
        if isinstance(error, RegistryRefused):
            return error.is_failure
        if isinstance(error, SetupError | KafkaError) and error.code is ErrorCode.INVALID_REPLICATION_FACTOR:
            # Retry, because more brokers may join, unless the cluster is only the processes of one machine.
            return self._connections.name != BETWEEN_PROCESSES
        if isinstance(error, KafkaError):
            # Another broker may not have the newest ACLs yet.
            return error.code.retriable or error.code is ErrorCode.TOPIC_AUTHORIZATION_FAILED
        return not isinstance(error, SetupError)

    async def _attempt(self, setup: Setup) -> None:
        if setup != Setup():
            await self._with_client(partial(self._apply_blocking, setup))

    async def _with_client(self, work: Callable[[Client], T]) -> T:
        return await self._connections.with_client(self._address, work)

    def _apply_blocking(self, setup: Setup, client: Client) -> None:
        outcome = make_changes(setup, own_target(client, self._registry, self._services), self._log)
        self._held_back.update(outcome.held_back)
        for conflict in outcome.conflicts:
            logger.warning("the set-up differs from the cluster: %s", conflict)
        for warning in (*outcome.losses, *outcome.warnings):
            logger.warning("set-up: %s", warning)
        for note in outcome.notes:
            logger.info("set-up: %s", note)

    def _warn_of_differences(self, client: Client) -> None:
        """Compare the entries that this start has left alone. Schemas and records would need leaders."""
        topics = {name: replace(topic, records=None) for name, topic in self._setup.of_file.topics.items()}
        setup = replace(self._setup.of_file, topics=topics, schemas={})
        try:
            outcome = plan_setup(setup, own_target(client, None, self._services))
        except _FAILURES as error:
            logger.warning("the cluster cannot be compared with the set-up file: %s", _reason(error))
            return
        if differences := [f"[{each}]" for each in (*outcome.changes, *outcome.conflicts)]:
            logger.warning(
                "the cluster differs from the set-up file, and this start leaves that to `millstream apply`: %s",
                name_some(differences),
            )

    def _log(self, change: Change) -> None:
        """Log a change that the set-up has made.

        Altering something is a warning if this node has run before, because it may undo an operator's change."""
        is_replaced = change.action == "alter" and self._former.cluster_id
        logger.log(logging.WARNING if is_replaced else logging.INFO, "set-up: %s", change)


def own_target(client: Client, registry: OwnRegistry | None, services: Services) -> Target:
    return Target(client, registry, partial(_is_stored_password, services))


def _is_stored_password(services: Services, mechanism: str, user: str, password: str) -> bool:
    """Whether this is the user's password.

    A node has the credentials, so it needs no login to compare a password."""
    known = services.metadata.image.scram_credentials.get((SCRAM_MECHANISMS[mechanism], user))
    if known is None:
        return False
    salted = salt_password(mechanism, password, known.salt, known.iterations)
    return credential_of(mechanism, salted, known.salt, known.iterations) == known


def _has_expected_brokers(services: Services, image: MetadataImage) -> bool:
    """Whether the expected brokers are active.

    A node that is also a controller expects the voters that may be brokers. Any other node cannot know the cluster's
    size, and expects enough machines for the default replication factor."""
    active = {node_id for node_id, broker in image.brokers.items() if broker.is_active}
    if services.config.is_controller:
        configured = {voter.node_id for voter in services.config.controller_quorum_voters}
        voters = configured or services.members.first.keys() & services.quorum.configuration.voters
        return all(each in active or not may_be_broker(image, each) for each in voters)
    return len(image.machines_of(active)) >= REPLICAS_MAX_BY_DEFAULT


def _warn_of_records(topics: Collection[str], reason: str) -> None:
    logger.warning("the first records of %s are checked at the next start: %s", ", ".join(topics), reason)


def _reason(error: Exception) -> str:
    return (error.message or error.code.name) if isinstance(error, KafkaError) else str(error)
