"""The context that each step of a mirror's refresh gets: access to both clusters, and a list for skipped items."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from millstream.broker.client.mirrors import Skipped
from millstream.broker.extensions.mirrors.source import Source
from millstream.broker.handler_support import Services
from millstream.broker.metadata import MetadataImage, Mirror, MirrorState, MirrorTopic, StateKind
from millstream.broker.operations.mirror_settings import MirrorSettings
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
    # Whether `sync` or `promote` has asked for this refresh.
    on_command: bool = False

    @property
    def image(self) -> MetadataImage:
        return self.services.metadata.image

    def topics(self, kind: StateKind) -> list[MirrorTopic]:
        """This mirror's topics for which the refresh copies `kind`."""
        return [topic for topic in self.all_topics() if topic.copies(kind, on_command=self.on_command)]

    def all_topics(self) -> list[MirrorTopic]:
        image = self.image
        return [
            topic
            for topic in image.mirror_topics.values()
            if topic.mirror == self.mirror.name and topic.topic_id in image.topics_by_id
        ]

    def promoted_names(self) -> set[str]:
        """The topics that this mirror has promoted, including those that were deleted since."""
        names = {self.name_of(topic) for topic in self.all_topics() if MirrorState(topic.state).is_promoted}
        return names | self.image.mirrors.get(self.mirror.name, self.mirror).deleted_topics

    def source_names(self, topics: Iterable[MirrorTopic]) -> set[str]:
        return {self.settings.source_name(self.name_of(topic)) for topic in topics}

    def name_of(self, topic: MirrorTopic) -> str:
        return self.image.topics_by_id[topic.topic_id].name

    def skip(self, kind: str, name: str, why: str) -> None:
        """Record that something was not copied, and why. The status lists these for the last refresh."""
        self.skipped.append(Skipped(kind, name, why))


def is_another(mirrored: MirrorTopic, found: MetadataResponseTopic) -> bool:
    """Whether the source has another topic with this name than the one that was copied."""
    return any(mirrored.source_topic_id) and any(found.topic_id) and found.topic_id != mirrored.source_topic_id
