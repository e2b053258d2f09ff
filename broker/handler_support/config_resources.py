"""The kinds of resources that have settings: topics, brokers, groups, loggers and client metrics.

DescribeConfigs, AlterConfigs, IncrementalAlterConfigs and ListConfigResources share the table `KINDS`. Which settings a
resource has, and which values are valid, is in `config/`: topic_configs.py, dynamic_broker_config.py, group_configs.py,
logger_levels.py and client_metrics.py.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol, TypeVar

from millstream.broker.config import (
    BrokerConfig,
    Definition,
    DescribedConfig,
    describe_broker,
    describe_cluster_default,
    describe_topic,
)
from millstream.broker.config.alterations import Changes
from millstream.broker.config.client_metrics import (
    check_subscription_changes,
    describe_subscription,
    subscription_definition,
)
from millstream.broker.config.dynamic_broker_config import broker_definition, check_broker_changes
from millstream.broker.config.group_configs import check_group_changes, describe_group, group_definition
from millstream.broker.config.logger_levels import describe_loggers
from millstream.broker.config.topic_configs import check_topic_changes, topic_definition
from millstream.broker.controller.configs import decide_config_changes
from millstream.broker.event_loop.background import shared
from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.metadata import MetadataImage
from millstream.broker.network.request import RequestContext
from millstream.broker.security import CLUSTER_NAME, Operation, Permission
from millstream.broker.security import Resource as AclResource
from millstream.broker.text.state_topics import OWN_DEFAULTS
from millstream.broker.text.topic_names import topic_name_problem
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.errors import ErrorCode, KafkaError

# The most settings of one resource that a request may change. No resource has more, including loggers.
SETTINGS_PER_RESOURCE_MAX = 5000


@dataclass(frozen=True, slots=True, kw_only=True)
class Kind:
    """One kind of resource that has settings, and the functions that describe and check them.

    The functions get the settings in force on this broker, and those that are set for the resource. `definition_of`
    raises ConfigError for an unknown setting. `check` returns the changes to store, or raises KafkaError. Both are None
    if the cluster does not store the settings."""

    # How error messages refer to the name of such a resource, for example "group id". Empty if a request may omit the
    # name to mean all resources of this kind.
    identifier: str
    # The type of ACL resource on which a client needs permission to describe or alter these settings.
    owner: AclResource
    names: Callable[[MetadataImage], Iterable[str]]
    describe: Callable[[BrokerConfig, Mapping[str, str]], Sequence[DescribedConfig]]
    definition_of: Callable[[str], Definition] | None = None
    check: Callable[[BrokerConfig, Mapping[str, str], Changes], Changes] | None = None


def _nodes(image: MetadataImage) -> list[str]:
    return [str(node_id) for node_id in sorted(image.brokers)]


def _with_settings(kind: ResourceType) -> Callable[[MetadataImage], list[str]]:
    """A function that lists the resources of `kind` that have stored settings."""
    return lambda image: sorted(name for each, name in image.configs if each == kind)


# The kinds by resource type, in the order of ListConfigResources.
KINDS: Mapping[int, Kind] = {
    ResourceType.TOPIC: Kind(
        identifier="topic name",
        owner=AclResource.TOPIC,
        names=lambda image: sorted(image.topics_by_name),
        describe=describe_topic,
        definition_of=topic_definition,
        check=check_topic_changes,
    ),
    ResourceType.CLIENT_METRICS: Kind(
        identifier="name of the subscription",
        owner=AclResource.CLUSTER,
        names=_with_settings(ResourceType.CLIENT_METRICS),
        describe=lambda broker, own: describe_subscription(own),
        definition_of=subscription_definition,
        check=lambda broker, own, changes: check_subscription_changes(changes),
    ),
    ResourceType.GROUP: Kind(
        identifier="group id",
        owner=AclResource.GROUP,
        names=_with_settings(ResourceType.GROUP),
        describe=describe_group,
        definition_of=group_definition,
        check=check_group_changes,
    ),
    ResourceType.BROKER: Kind(
        identifier="",
        owner=AclResource.CLUSTER,
        names=_nodes,
        describe=lambda broker, own: describe_broker(broker),
        definition_of=broker_definition,
        check=check_broker_changes,
    ),
    ResourceType.BROKER_LOGGER: Kind(
        identifier="id of the broker",
        owner=AclResource.CLUSTER,
        names=_nodes,
        describe=lambda broker, own: describe_loggers(),
    ),
}


def describe_resource(
    config: BrokerConfig, image: MetadataImage, resource_type: int, name: str
) -> Sequence[DescribedConfig]:
    if resource_type == ResourceType.BROKER and not name:
        return describe_cluster_default(config)
    return KINDS[resource_type].describe(config, image.resource_configs(resource_type, name))


def settings_permission(resource_type: int, operation: Operation) -> Permission:
    """What a client needs to describe or alter the settings of a resource of this type."""
    kind = KINDS.get(resource_type)
    return Permission(AclResource.CLUSTER if kind is None else kind.owner, operation)


def find_kind(services: Services, context: RequestContext, operation: Operation, resource_type: int, name: str) -> Kind:
    """The kind of the resource that a request names.

    Raises KafkaError if the sender has no permission for `operation`, if the resource does not exist,
    or if the request must be sent to another node."""
    kind = KINDS.get(resource_type)
    permission = settings_permission(resource_type, operation)
    require(services, context, permission, CLUSTER_NAME if permission.resource is AclResource.CLUSTER else name)
    if kind is None:
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"settings of resource type {resource_type} are not supported")
    is_described_topic = resource_type == ResourceType.TOPIC and operation is Operation.DESCRIBE_CONFIGS
    if is_described_topic and (problem := topic_name_problem(name)):
        raise KafkaError(ErrorCode.INVALID_TOPIC_EXCEPTION, problem)
    if kind.identifier and not name:
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"the {kind.identifier} is missing")
    if resource_type == ResourceType.TOPIC and services.metadata.image.topic(name) is None:
        raise KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"topic {name} does not exist")
    if kind.names is _nodes and name not in ("", str(services.node_id)):
        # The request names another broker. The controller may alter that broker's settings. But only that broker can
        # describe them, or describe and alter its loggers.
        if resource_type == ResourceType.BROKER_LOGGER or operation is not Operation.ALTER_CONFIGS:
            problem = f"this is broker {services.node_id}; send requests for broker {name!r} to that broker"
            raise KafkaError(ErrorCode.INVALID_REQUEST, problem)
        controllers = map(str, services.quorum.configuration.members())
        if name not in (*_nodes(services.metadata.image), *controllers):
            raise KafkaError(ErrorCode.INVALID_REQUEST, f"broker {name!r} does not exist")
    return kind


class AlteredResource(Protocol):
    resource_type: int
    resource_name: str

    @property
    def configs(self) -> Sequence[object]: ...


class ResourceAnswer(Protocol):
    error_code: int
    error_message: str | None


Resource = TypeVar("Resource", bound=AlteredResource)
Answer = TypeVar("Answer", bound=ResourceAnswer)


async def alter_each(
    services: Services,
    context: RequestContext,
    resources: Sequence[Resource],
    answer_of: Callable[..., Answer],
    changes_of: Callable[[Kind, Mapping[str, str], Resource], Changes],
    *,
    validate_only: bool,
) -> list[Answer]:
    """Change the settings of each resource. Returns the results in the same order.

    `changes_of` gets the settings that are set for the resource, and returns what the request changes. It may raise
    KafkaError. All changes share a few commits. A resource that is named twice is refused."""
    proposed: list[tuple[Answer, asyncio.Future[None]]] = []

    def alter(resource: Resource) -> asyncio.Future[None] | None:
        """Change the settings of one resource. Returns a future if there is something to commit."""
        resource_type, name = resource.resource_type, resource.resource_name
        if len(resource.configs) > SETTINGS_PER_RESOURCE_MAX:
            problem = f"a request may change at most {SETTINGS_PER_RESOURCE_MAX} settings of a resource"
            raise KafkaError(ErrorCode.INVALID_REQUEST, problem)
        kind = find_kind(services, context, Operation.ALTER_CONFIGS, resource_type, name)
        existing = services.controller.image.resource_configs(resource_type, name)
        changes = changes_of(kind, existing, resource)
        if resource_type == ResourceType.TOPIC and (defaults := OWN_DEFAULTS.get(name)):
            changes = {key: defaults.get(key) if value is None else value for key, value in changes.items()}
        if kind.check is not None:
            changes = kind.check(services.config, existing, changes)
        if not changes:
            return None
        if validate_only:
            decide_config_changes(services.controller.image, [(resource_type, name, changes)])
            return None
        return services.controller.alter_configs([(resource_type, name, changes)])

    def steps() -> Steps[list[Answer]]:
        named: Counter[tuple[int, str]] = Counter()
        for resource in resources:
            named[resource.resource_type, resource.resource_name] += 1
            yield
        answers = []
        for resource in resources:
            kind, name = resource.resource_type, resource.resource_name
            answer = answer_of(error_message=None, resource_type=kind, resource_name=name)
            try:
                if named[kind, name] > 1:
                    raise KafkaError(ErrorCode.INVALID_REQUEST, "a request may name each resource only once")
                future = alter(resource)
                if future is not None:
                    proposed.append((answer, future))
            except KafkaError as error:
                answer.error_code, answer.error_message = error.code, error.message
            answers.append(answer)
            yield
        return answers

    answers = await services.slices.run(steps())
    for answer, future in proposed:
        try:
            await shared(future)
        except KafkaError as error:
            answer.error_code, answer.error_message = error.code, error.message
    return answers
