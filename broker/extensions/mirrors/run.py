"""The context that each step of a mirror's refresh gets: access to both clusters, and a list for skipped items."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from millstream.broker.client.mirrors import Skipped
from millstream.broker.extensions.mirrors.settings import MirrorSettings
from millstream.broker.extensions.mirrors.source import Source
from millstream.broker.handler_support import Services
from millstream.broker.metadata import MetadataImage, Mirror, MirrorState, MirrorTopic
from millstream.protocol.messages.metadata import MetadataResponseTopic


@dataclass(slots=True)
class MirrorRun:
    """One refresh of a mirror. `source_topics` are those that it copies, as the source described them just now."""

    mirror: Mirror
    settings: MirrorSettings
    services: Services
    source: Source
    source_topics: Mapping[str, MetadataResponseTopic]
    skipped: list[Skipped] = field(default_factory=list)
    # Only copies in these states are refreshed. Commands such as `sync` add PAUSED.
    states: tuple[MirrorState, ...] = (MirrorState.MIRRORING,)

    @property
    def image(self) -> MetadataImage:
        return self.services.metadata.image

    def topics(self) -> list[MirrorTopic]:
        """This mirror's topics that the refresh covers: those whose state is in `states`."""
        image = self.image
        return [
            topic
            for topic in image.mirror_topics.values()
            if topic.mirror == self.mirror.name and topic.state in self.states and topic.topic_id in image.topics_by_id
        ]

    def name_of(self, topic: MirrorTopic) -> str:
        return self.image.topics_by_id[topic.topic_id].name

    def skip(self, kind: str, name: str, why: str) -> None:
        """Record that something was not copied, and why. The status lists these for the last refresh."""
        self.skipped.append(Skipped(kind, name, why))


def is_another(mirrored: MirrorTopic, found: MetadataResponseTopic) -> bool:
    """Whether the source has another topic with this name than the one that was copied."""
    return any(mirrored.source_topic_id) and any(found.topic_id) and found.topic_id != mirrored.source_topic_id
