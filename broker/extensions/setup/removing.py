"""Removes what a test has added to its cluster. `client` is a node's `OwnClient`, and `image` its metadata."""

from __future__ import annotations

from collections.abc import Sequence

from millstream.broker.client.acls import only
from millstream.broker.client.client import Client
from millstream.broker.client.configs import Alterations
from millstream.broker.client.quotas import comparable, describe_quotas
from millstream.broker.client.users import describe_users
from millstream.broker.metadata import MetadataImage
from millstream.broker.operations.access import AccessChange
from millstream.broker.operations.mirrors import MirrorChange
from millstream.broker.operations.settings import SettingsChange
from millstream.broker.operations.topics import TopicDeletion
from millstream.broker.setup.description import Setup
from millstream.broker.wire.mirror_commands import DeleteMirror
from millstream.protocol.config_numbers import ResourceType


def remove_access(client: Client, image: MetadataImage, setup: Setup) -> None:
    """Remove the ACLs, users and quotas that `setup` does not have."""
    mechanisms = {
        name: sorted(others)
        for name, present in describe_users(client).items()
        if (others := present.keys() - (setup.users[name].mechanisms if name in setup.users else ()))
    }
    wanted = {comparable(entity): quota.values for entity, quota in setup.quotas.items()}
    quotas = {
        entity: dict.fromkeys(keys)
        for entity, values in describe_quotas(client).items()
        if (keys := values.keys() - wanted.get(comparable(entity), ()))
    }
    acls = [only(acl) for acl in image.acls - setup.acls.keys()]
    AccessChange(deleted_mechanisms=mechanisms, deleted_acls=acls, quotas=quotas).apply(client)


def remove_settings(client: Client, image: MetadataImage, setup: Setup) -> None:
    """Remove the dynamic settings of brokers, groups and client metrics that `setup` does not have."""
    named = (ResourceType.GROUP, ResourceType.CLIENT_METRICS)
    resources = [(ResourceType(kind), name) for kind, name in image.configs if kind in named]
    resources += [(ResourceType.BROKER, name) for name in (*map(str, image.brokers), "")]
    for kind, name in resources:
        wanted = setup.groups[name].settings if kind is ResourceType.GROUP and name in setup.groups else {}
        others = [key for key in image.resource_configs(kind, name) if key not in wanted]
        if others:
            SettingsChange(kind=kind, resource=name, alterations=Alterations(delete=others)).apply(client)


def remove_topics(client: Client, image: MetadataImage, topics: Sequence[str]) -> None:
    """Delete these topics, and then all mirrors, which would create theirs again."""
    if topics:
        TopicDeletion(topics=topics).apply(client).require_complete()
    for name in image.mirrors:
        MirrorChange(command=DeleteMirror(name)).apply(client)
