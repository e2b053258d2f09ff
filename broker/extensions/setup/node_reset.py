"""A node's part of a reset, which returns the cluster of a test to its set-up.

Nodes do the work, because no ACL or quota of the last test applies to their own clients. The test calls these steps in
order. From `hold` to `release`, faults/holding.py keeps its clients waiting:

| step | on | what it does |
|---|---|---|
| `dismiss` | each node | checks that a reset is possible, reads the set-up, and dismisses members (faults/members.py) |
| `members` | each node, if there are any | names the members that may still ask to join again |
| `hold` | each node | gives up on the members that have not asked |
| `settings` | one node | restores users, ACLs, quotas and dynamic settings, which could block the later steps |
| `coordinators` | each node | resets its transactions, groups, schemas and queue time, and notes the leader epochs |
| `records` | each node | if topics are kept: closes its share partitions, and empties the partitions that it leads |
| `topics` | the same one node | deletes all topics or refills the kept ones, and applies the set-up |
| `release` | each node | notes the first offsets, for late members |
| `readers` | each node, if there are members | starts share groups, removes idle members, and names the unready |

A reset that keeps the topics also keeps the schemas. It deletes only the read-only copies of mirrors, in `settings`.

Each step begins when its node has the metadata that the previous step ended with. All steps can be repeated.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError, Unreachable, check
from millstream.broker.client.groups import find_group, list_groups
from millstream.broker.client.node_control import call_node
from millstream.broker.client.offsets import first_offsets
from millstream.broker.client.registry import RegistryRefused
from millstream.broker.extensions.faults.members import OpenMembers, has_absent_members, not_reading, remove_from_groups
from millstream.broker.extensions.faults.rules import ResetOptions
from millstream.broker.extensions.schemas.resetting import decide_reset
from millstream.broker.extensions.setup import emptying, removing
from millstream.broker.extensions.setup.node_checks import StartSetup
from millstream.broker.extensions.setup.node_setup import own_target
from millstream.broker.extensions.setup.own_client import OwnConnections, OwnRegistry
from millstream.broker.handler_support import Services
from millstream.broker.metadata import SCHEMAS, MetadataImage, is_internal
from millstream.broker.network import Dispatcher
from millstream.broker.operations.transactions import abort_all_of_node
from millstream.broker.setup import Setup, SetupError, read_setup
from millstream.broker.setup.applying import make_changes, write_records_again
from millstream.broker.setup.description import Place, User
from millstream.broker.setup.subjects import Subjects
from millstream.broker.text.state_topics import STATE_OF
from millstream.protocol import ErrorCode, KafkaError, TopicIdPartition, TopicPartition
from millstream.protocol.messages.groups import SHARE_PROTOCOL, ListedGroup, ListGroupsRequest

if TYPE_CHECKING:
    from millstream.broker.extensions.schemas.registry import SchemaRegistry

logger = logging.getLogger(__name__)

T = TypeVar("T")

# How long a step waits for a state of the metadata.
WAIT_S_MAX = 20.0


class _Disturbed(Exception):
    """The cluster has changed during the reset, or is not whole yet. The reset must begin again."""


class NodeReset:
    """Runs the steps. Create it on the event loop's thread."""

    def __init__(
        self, setup: StartSetup | None, services: Services, dispatcher: Dispatcher, registry: SchemaRegistry | None
    ) -> None:
        self._start_setup = Setup() if setup is None else setup.of_variable | setup.of_file
        self._setup = self._start_setup
        self._services = services
        self._registry = registry
        self._connections = OwnConnections(services, dispatcher, "reset")
        self._registry_client = None if registry is None else OwnRegistry(self._connections, registry)
        self._changed = asyncio.Event()
        services.metadata.subscribe(lambda delta, image: self._changed.set())
        # The result of `_coordinator_epochs` after the step `settings`.
        self._epochs: Mapping[str, list[int]] = {}

    async def run(
        self, step: str, metadata_offset: int, options: ResetOptions, members: OpenMembers
    ) -> dict[str, object]:
        """Returns the `metadata_offset` for the next step, or a `problem` and whether it `may_pass`.

        The steps about members add what `_await_members` returns."""
        try:
            await self._wait_until(lambda image: image.metadata_offset >= metadata_offset, "its metadata is behind")
            if step in ("dismiss", "members", "readers"):
                return {"metadata_offset": metadata_offset, **await self._await_members(step, options, members)}
            await self._run(step, options, members)
        except (_Disturbed, ClientError, KafkaError, SetupError) as error:
            return {"problem": f"node {self._services.node_id}: {error}", "may_pass": _may_pass(error)}
        return {"metadata_offset": self._image.metadata_offset}

    def close(self) -> None:
        self._connections.close()

    async def _await_members(self, step: str, options: ResetOptions, members: OpenMembers) -> dict[str, object]:
        """Returns the reason for each `awaited` member, and whether the node `has_absent` members in its groups."""
        if step == "readers":
            return {"awaited": await self._not_reading(options, members)}
        if step == "dismiss":
            if not (options.keep_topics or self._services.config.delete_topic_enable):
                raise ClientError("a reset deletes all topics, so remove the setting delete.topic.enable=false")
            replicas_max = self._services.config.test_replicas_max
            self._setup = _with_options(self._start_setup, options).with_replicas_max(replicas_max)
            members.dismiss()
            await self._wait_until(_has_coordinators, "a coordinator has no leader")
        used = [each.group_id for each in await self._groups() if each.group_state != "Empty"]
        known = members.known
        has_absent = bool(used) and await self._with_client(lambda client: has_absent_members(client, used, known))
        awaited = members.awaited if step == "dismiss" else members.expected_to_join
        return {"awaited": dict.fromkeys(map(str, awaited), "has not joined again"), "has_absent": has_absent}

    async def _not_reading(self, options: ResetOptions, members: OpenMembers) -> dict[str, str]:
        # The broker chooses where a share group begins, so that need not wait until a member polls.
        for group, assigned in (await self._with_client(_assignments_of_share_groups)).items():
            await self._services.share_partitions().begin_group(group, [*map(self._with_topic_id, assigned)])
        awaited, reports = members.awaited, partial(_consumer_reports, options.addresses)
        reasons = await self._with_client(lambda client: not_reading(client, awaited, reports))
        if idle := [each for each in members.idle if str(each) in reasons]:
            members.give_up(idle)
            await self._with_client(lambda client: remove_from_groups(client, idle))
        return reasons

    async def _run(self, step: str, options: ResetOptions, members: OpenMembers) -> None:
        match step:
            case "hold":
                members.give_up([each for each in members.awaited if not each.is_joining])
            case "settings":
                await self._wait_until(_has_all_brokers, "a broker has not joined the cluster again")
                await self._with_client(self._reset_settings)
                if options.keep_topics and self._image.mirrors:
                    await self._with_client(self._remove_mirrors)
                self._epochs = _coordinator_epochs(self._image)
            case "coordinators":
                await self._with_client(abort_all_of_node)
                await self._delete_groups()
                if not options.keep_topics:
                    await self._reset_schemas()
                    self._prepare_for_new_topics()
                if (share_partitions := self._services.share_partitions_in_use()) is not None:
                    share_partitions.forget_passed_time()
            case "records":
                await self._wait_until(_is_in_sync, "a replica is not in sync")
                if (share_partitions := self._services.share_partitions_in_use()) is not None:
                    share_partitions.forget_groups()
                await emptying.empty_led_partitions(self._services, _topics_of_users(self._image))
            case "topics":
                await self._with_client(self._refill_topics if options.keep_topics else self._reset_topics)
                await self._wait_until(_is_in_sync, "a replica is not in sync")
                epochs = _coordinator_epochs(self._image)
                if any(epochs.get(name) != former for name, former in self._epochs.items()):
                    raise _Disturbed("a coordinator has moved")
            case "release":
                has_old_offsets = options.keep_topics and bool(members.known)
                members.first_offsets = await self._with_client(self._first_offsets) if has_old_offsets else {}
                logger.info("a test has reset the cluster")
            case _:
                raise ClientError(f"a reset has no step {step!r}")

    def _first_offsets(self, client: Client) -> dict[TopicIdPartition, int]:
        topics = [self._image.topics_by_name[name] for name in _topics_of_users(self._image)]
        found = first_offsets(client, [(each.name, index) for each in topics for index in range(len(each.partitions))])
        return {self._with_topic_id(key): offset for key, offset in found.items()}

    def _with_topic_id(self, partition: TopicPartition) -> TopicIdPartition:
        if (topic := self._image.topics_by_name.get(partition[0])) is None:
            raise _Disturbed(f"topic {partition[0]} is not known yet")
        return topic.topic_id, partition[1]

    def _reset_settings(self, client: Client) -> None:
        self._apply(client, Setup(users=self._setup.users, acls=self._setup.acls))
        removing.remove_access(client, self._image, self._setup)
        removing.remove_settings(client, self._image, self._setup)

    async def _groups(self) -> list[ListedGroup]:
        listed = await self._services.groups.administration.list_groups(ListGroupsRequest())
        check(listed.error_code, None, about="cannot list the groups")
        return listed.groups

    async def _delete_groups(self) -> None:
        groups = self._services.groups.administration
        names = [each.group_id for each in await self._groups()]
        for name in names:
            await groups.remove_all_members(name)
        for result in await groups.delete_groups(names):
            if result.error_code != ErrorCode.GROUP_ID_NOT_FOUND:
                check(result.error_code, result.error_message, about=f"group {result.group_id}")

    async def _reset_schemas(self) -> None:
        partition, schemas = self._image.partition(SCHEMAS, 0), self._setup.schemas
        if self._registry is None or partition is None or partition.leader != self._services.node_id:
            return
        kept = await self._with_client(lambda _: Subjects(schemas, self._registry_client).first_versions())
        levels = {name: each.compatibility for name, each in schemas.items() if each.compatibility}
        await self._registry.change_as_leader(partial(decide_reset, kept=kept, levels=levels))

    def _prepare_for_new_topics(self) -> None:
        # librdkafka ignores a leader with a lower epoch than it has seen for that name, even if the topic is new.
        topics = [self._image.topics_by_name[name] for name in _topics_of_users(self._image)]
        highest = max((each.leader_epoch for topic in topics for each in topic.partitions), default=0)
        self._services.controller.raise_first_leader_epoch(highest)

    def _reset_topics(self, client: Client) -> None:
        removing.remove_topics(client, self._image, _topics_of_users(self._image))
        if created := _topics_of_users(self._image):
            raise _Disturbed(f"topic {created[0]} was created again")
        self._apply(client, self._setup)

    def _remove_mirrors(self, client: Client) -> None:
        image = self._image
        copies = [image.topics_by_id[key].name for key, each in image.mirror_topics.items() if not each.is_writable]
        removing.remove_topics(client, image, copies)

    def _refill_topics(self, client: Client) -> None:
        """Kept topics keep their partitions and settings, also if these differ from the set-up."""
        kept, wanted = _topics_of_users(self._image), self._setup.topics
        emptying.require_empty(client, self._image, kept)
        self._apply(client, replace(self._setup, topics={name: wanted[name] for name in wanted if name not in kept}))
        write_records_again(self._setup, kept, client, self._registry_client)

    def _apply(self, client: Client, setup: Setup) -> None:
        outcome = make_changes(setup, own_target(client, self._registry_client, self._services))
        if outcome.conflicts:
            raise _Disturbed(outcome.conflicts[0])

    @property
    def _image(self) -> MetadataImage:
        return self._services.metadata.image

    async def _with_client(self, work: Callable[[Client], T]) -> T:
        address = self._image.brokers[self._services.node_id].endpoints[self._connections.name]
        return await self._connections.with_client(address, work)

    async def _wait_until(self, is_reached: Callable[[MetadataImage], bool], otherwise: str) -> None:
        try:
            async with asyncio.timeout(WAIT_S_MAX):
                while not is_reached(self._image):
                    self._changed.clear()
                    await self._changed.wait()
        except TimeoutError:
            raise _Disturbed(otherwise) from None


def _with_options(setup: Setup, options: ResetOptions) -> Setup:
    """The set-up that a reset returns to. Raises SetupError."""
    place = Place("the secure cluster")
    users = {name: User(place, name, password, [options.mechanism]) for name, password in options.passwords.items()}
    return (
        Setup(users=users)
        | setup
        | (read_setup(options.setup_file, with_mirrors=False) if options.setup_file else Setup())
    )


def _assignments_of_share_groups(client: Client) -> dict[str, set[TopicPartition]]:
    names = [each.group_id for each in list_groups(client) if each.protocol_type == SHARE_PROTOCOL]
    groups = filter(None, (find_group(client, name) for name in names))
    return {group.group: {key for member in group.members for key in member.assignment} for group in groups}


def _consumer_reports(addresses: list[str]) -> list[Any]:
    return [call_node(address, "GET", "/consumers") for address in addresses]


def _may_pass(error: Exception) -> bool:
    if isinstance(error, RegistryRefused):
        return error.is_failure
    if isinstance(error, KafkaError | SetupError) and error.code is not None:
        # A member may have joined just before the hold, and a broker may have been fenced for the last test's pause.
        return error.code.retriable or error.code in (ErrorCode.NON_EMPTY_GROUP, ErrorCode.INVALID_REPLICATION_FACTOR)
    return isinstance(error, _Disturbed | Unreachable)


def _has_all_brokers(image: MetadataImage) -> bool:
    return all(broker.is_active for broker in image.brokers.values())


def _is_in_sync(image: MetadataImage) -> bool:
    partitions = (each for topic in image.topics_by_name.values() for each in topic.partitions)
    return _has_all_brokers(image) and all(each.leader >= 0 and {*each.isr} == {*each.replicas} for each in partitions)


def _has_coordinators(image: MetadataImage) -> bool:
    internal = (topic for topic in image.topics_by_name.values() if is_internal(topic.name))
    return all(each.leader >= 0 for topic in internal for each in topic.partitions)


def _topics_of_users(image: MetadataImage) -> list[str]:
    return [name for name in image.topics_by_name if name not in STATE_OF]


def _coordinator_epochs(image: MetadataImage) -> dict[str, list[int]]:
    """The leader epochs of the coordinators. One that moves during a reset may be missed by both of its nodes."""
    topics = [topic for topic in image.topics_by_name.values() if topic.name in STATE_OF]
    return {topic.name: [each.leader_epoch for each in topic.partitions] for topic in topics}
