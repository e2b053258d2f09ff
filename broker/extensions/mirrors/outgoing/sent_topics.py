"""Which topics an outgoing mirror sends. The mirror, its status and the retention of every node use these rules.

A topic is merged into one centre by one mirror, because each mirror has its own table of what it has sent.

The rules read the settings as text, so they also work for a mirror whose other settings this node cannot use. All
functions raise KafkaError if a pattern takes too long to match.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from millstream.broker.client.client import parse_addresses
from millstream.broker.metadata import MetadataImage, Mirror, TopicImage, is_internal
from millstream.broker.operations.mirror_settings import PREFIX, RENAMED_FROM, TARGET_ID, topic_matcher
from millstream.broker.operations.site_schemas import is_merging
from millstream.protocol import ErrorCode, KafkaError

_PATTERNS = ("topics.include", "topics.exclude")


def sent_topics(settings: Mapping[str, str], image: MetadataImage) -> list[TopicImage]:
    sends = sending_rule(settings, image)
    return [topic for topic in image.topics_by_name.values() if sends(topic.name, topic.topic_id)]


def sending_rule(settings: Mapping[str, str], image: MetadataImage) -> Callable[[str, bytes], bool]:
    """Tests a topic by its name and id. Copies of other mirrors are not sent until they are promoted."""
    matches = topic_matcher(settings)

    def sends(name: str, topic_id: bytes) -> bool:
        mirrored = image.mirror_topics.get(topic_id)
        return not is_internal(name) and (mirrored is None or mirrored.is_writable) and matches(name)

    return sends


def rivals(image: MetadataImage, mirror: Mirror) -> list[Mirror]:
    """The other mirrors that merge a topic of `mirror` into the same topic of the same centre, or will do so."""
    topics = sent_topics(mirror.settings, image)

    def overlaps(other: Mirror) -> bool:
        sends = sending_rule(other.settings, image)
        has_same_patterns = all(other.settings.get(key) == mirror.settings.get(key) for key in _PATTERNS)
        return has_same_patterns or any(sends(topic.name, topic.topic_id) for topic in topics)

    return list(filter(overlaps, _of_same_centre(image, mirror)))


def require_no_rival(image: MetadataImage, mirror: Mirror, *, besides: str = "") -> None:
    """Raises KafkaError if a new or changed mirror would send records that another one sends, too."""
    for other in rivals(image, mirror):
        if other.name != besides:
            raise _sent_twice(mirror, other, "some of these topics")


def require_only_sender(image: MetadataImage, mirror: Mirror, topic: TopicImage) -> None:
    """Raises KafkaError if another mirror that has reached the same centre also merges this topic.

    That happens if a new topic matches the patterns of both. Neither sends it, and its records wait."""
    for other in _of_same_centre(image, mirror):
        if other.source_cluster_id and sending_rule(other.settings, image)(topic.name, topic.topic_id):
            raise _sent_twice(mirror, other, "it")


def _of_same_centre(image: MetadataImage, mirror: Mirror) -> list[Mirror]:
    """The other merging mirrors that give their copies the same names in the same cluster."""
    if not is_merging(mirror.settings):
        return []
    return [
        other
        for other in image.mirrors.values()
        if other.name != mirror.name and is_merging(other.settings)
        if other.settings.get(PREFIX, "") == mirror.settings.get(PREFIX, "") and _have_same_target(mirror, other)
    ]


def _have_same_target(one: Mirror, other: Mirror) -> bool:
    ids = [mirror.settings.get(TARGET_ID) or mirror.source_cluster_id for mirror in (one, other)]
    if all(ids):
        return ids[0] == ids[1]
    first, second = (set(parse_addresses(mirror.settings["bootstrap.servers"])) for mirror in (one, other))
    return not first.isdisjoint(second)


def _sent_twice(mirror: Mirror, other: Mirror, what: str) -> KafkaError:
    return KafkaError(
        ErrorCode.POLICY_VIOLATION,
        f"the mirror {other.name} merges {what} into the same centre, which would get each record twice. Give the two "
        f"mirrors different topics. Or rename {other.name}: give {mirror.name} the setting {RENAMED_FROM}={other.name}",
    )
