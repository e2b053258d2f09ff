"""The context that each step of a mirror's refresh gets: access to both clusters, and a list for skipped items."""

from __future__ import annotations

from collections.abc import Mapping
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
    # The errors of the steps that have failed as a whole. `skipped` has them, too.
    errors: list[Exception] = field(default_factory=list)

    @property
    def image(self) -> MetadataImage:
        return self.services.metadata.image

    def topics(self, kind: StateKind) -> list[str]:
        """The names of this mirror's copies for which the refresh copies `kind`."""
        copies = copies_of(self.image, self.mirror.name)
        return [name for name, copy in copies.items() if copy.copies(kind, on_command=self.on_command)]

    def source_names(self, kind: StateKind | None = None) -> set[str]:
        """The names that `topics` have at the source. Without `kind`, those of all copies."""
        names = copies_of(self.image, self.mirror.name) if kind is None else self.topics(kind)
        return set(map(self.settings.source_name, names))

    def promoted_names(self) -> set[str]:
        """The topics that this mirror has promoted, including those that were deleted since."""
        copies = copies_of(self.image, self.mirror.name)
        names = {name for name, copy in copies.items() if MirrorState(copy.state).is_promoted}
        return names | self.image.mirrors.get(self.mirror.name, self.mirror).deleted_topics

    def skip(self, kind: str, name: str, why: str) -> None:
        """Record that something was not copied, and why. The status lists these for the last refresh."""
        self.skipped.append(Skipped(kind, name, why))


def copies_of(image: MetadataImage, mirror: str) -> dict[str, MirrorTopic]:
    """The topics of an incoming mirror in all states, by their names in this cluster."""
    return {
        image.topics_by_id[topic_id].name: copy
        for topic_id, copy in image.mirror_topics.items()
        if copy.mirror == mirror and topic_id in image.topics_by_id
    }


def is_another(mirrored: MirrorTopic, found: MetadataResponseTopic) -> bool:
    """Whether the source has another topic with this name than the one that was copied."""
    return any(mirrored.source_topic_id) and any(found.topic_id) and found.topic_id != mirrored.source_topic_id
