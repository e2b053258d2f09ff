"""What is wrong with mirrored topics, from the metadata alone. Imported only if there are such topics."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.metadata import MetadataImage, MirrorState


def mirror_findings(image: MetadataImage, may_name: Callable[[str], bool]) -> Iterator[Finding]:
    """One finding for each mirror with mirrored partitions that have failed."""
    failed: dict[str, list[tuple[str, int]]] = {}
    for mirrored in image.mirror_topics.values():
        topic = image.topics_by_id.get(mirrored.topic_id)
        for partition in topic.partitions if topic is not None else ():
            if topic is not None and mirrored.state_of(partition.partition) is MirrorState.FAILED:
                failed.setdefault(mirrored.mirror, []).append((topic.name, partition.partition))
    for mirror, partitions in sorted(failed.items()):
        yield Finding(
            Kind.MIRROR_FAILED,
            Severity.WARNING,
            f"Mirror {mirror} has stopped copying, because the copies would no longer equal their source",
            "This says why, and what to do:",
            partitions=tuple(f"{topic}-{index}" for topic, index in sorted(partitions) if may_name(topic)),
            count=len(partitions),
            command=f"millstream mirrors status {mirror}",
        )
