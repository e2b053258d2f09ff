"""What a mirror checks about the other cluster before it copies.

A mirror can be created while that cluster does not answer. It then has no `source_cluster_id`, and the node that runs
it makes the checks at the first answer. It copies nothing until they pass. An outgoing mirror repeats them when an
operator has accepted another cluster as its target, such as a centre that was built again.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable

from millstream.broker.controller.mirrors import Change, SetMirror
from millstream.broker.extensions.mirrors.outgoing.sent_topics import require_no_rival
from millstream.broker.extensions.mirrors.sync.registries import (
    check_site_registry,
    require_free_ids,
    require_registry,
    require_registry_choice,
)
from millstream.broker.handler_support import Services
from millstream.broker.metadata import Mirror
from millstream.broker.operations.mirror_settings import NO_REGISTRY, RENAMED_FROM, MirrorSettings
from millstream.protocol import ErrorCode, KafkaError

logger = logging.getLogger(__name__)


def require_other_cluster(services: Services, settings: MirrorSettings, cluster_id: str) -> None:
    if cluster_id and cluster_id == services.cluster_id:
        servers = ",".join(settings.bootstrap_servers)
        raise KafkaError(
            ErrorCode.INVALID_REQUEST,
            f"{servers} is this cluster itself. Give that of the {settings.other_side}",
        )


async def check_own_registry(services: Services, name: str, settings: MirrorSettings) -> None:
    """The part of `check_other_cluster` that needs no answer. Raises KafkaError."""
    if services.config.schema_registry_enable:
        await require_registry_choice(services, name, settings, "Add")
    elif settings.schema_registry_url:
        raise KafkaError(ErrorCode.INVALID_REQUEST, NO_REGISTRY)


async def check_other_cluster(services: Services, name: str, settings: MirrorSettings, cluster_id: str) -> None:
    """Raises KafkaError or ClientError if a new mirror must not copy from or to the cluster that has answered."""
    require_other_cluster(services, settings, cluster_id)
    require_no_rival(services.metadata.image, Mirror(name, cluster_id, settings.texts))
    await require_registry(services, settings)
    await require_registry_choice(services, name, settings, "Add")
    await require_free_ids(services, settings)
    await check_site_registry(services, Mirror(name, cluster_id, settings.texts))


async def adopt_cluster(
    services: Services,
    mirror: Mirror,
    settings: MirrorSettings,
    cluster_id: str,
    change: Callable[[Change], Awaitable[object]],
) -> None:
    """Check a cluster that is new to the mirror, and store its id. That restarts the mirror on all nodes.

    Raises KafkaError or ClientError."""
    await check_other_cluster(services, mirror.name, settings, cluster_id)
    current = services.metadata.image.mirrors.get(mirror.name)
    if current is None or (current.settings, current.source_cluster_id) != (mirror.settings, mirror.source_cluster_id):
        return
    texts = dict(mirror.settings)
    if former_id := mirror.source_cluster_id:
        # Only another copy of this disk can have sent to the new target under a former name.
        # If the mirror resumed from that copy's table, it could skip records that this disk has never sent.
        texts.pop(RENAMED_FROM, None)
        logger.warning(
            "the target of the mirror %s is now cluster %s, instead of %s", mirror.name, cluster_id, former_id
        )
    await change(SetMirror(mirror.name, cluster_id, texts, is_new=False))
