"""Finds topics of the source that came from this cluster. They are not copied back.

With prefixes, two mirrors in opposite directions would otherwise create `west.east.orders`, `east.west.east.orders` and
so on. Without prefixes, nobody could write to either side.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.mirrors import mirrored_topics
from millstream.broker.config import ConfigError
from millstream.broker.metadata import MetadataImage, is_internal
from millstream.broker.operations.mirror_settings import parse_settings
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages.metadata import MetadataResponseTopic

SourceNames = dict[str, str] | None
Ask = Callable[[Callable[[Client], SourceNames]], Awaitable[SourceNames]]
FROM_HERE = "it is a copy of a topic of this cluster"


async def find_own(
    image: MetadataImage, source_cluster_id: str, topics: Mapping[str, MetadataResponseTopic], ask: Ask
) -> frozenset[str]:
    """The source's topics in `topics` that are themselves copies of topics of this cluster.

    The keys of `topics` and the result are local names, with the mirror's prefix. `ask` runs a request against the
    source."""
    if not topics:
        return frozenset()
    source_names, sent = None, sent_to(image, source_cluster_id)
    # If the source cannot list its mirrored topics, topic ids alone decide. A topic can then be wrongly taken for a
    # copy from here, and is not mirrored.
    with suppress(ClientError, KafkaError):
        source_names = await ask(mirrored_topics)
    found = set()
    for target, topic in topics.items():
        name = topic.name or ""
        # A mirrored topic keeps the topic id of its original. So a source topic with the id of a local topic came from
        # here, even if it went through other clusters.
        known = image.topics_by_id.get(topic.topic_id)
        came_back = known is not None and known.name != target and (source_names is None or name in source_names)
        if came_back or name in sent or (source_names is not None and source_names.get(name) == image.cluster_id):
            found.add(target)
    return frozenset(found)


def sent_to(image: MetadataImage, cluster_id: str) -> set[str]:
    """The names of the topics that this cluster's outgoing mirrors write in the cluster `cluster_id`."""
    found: set[str] = set()
    for mirror in image.mirrors.values():
        if not mirror.is_outgoing or mirror.source_cluster_id != cluster_id:
            continue
        # A mirror with invalid settings writes no topics.
        with suppress(ConfigError):
            settings = parse_settings(mirror.settings)
            topics = [topic for topic in image.topics_by_name if not is_internal(topic)]
            found.add(settings.table_topic(mirror.name))
            found |= {settings.target_name(topic) for topic in topics if settings.includes_topic(topic)}
    return found
