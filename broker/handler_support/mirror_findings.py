"""What is wrong with mirrored topics, from the metadata alone. Imported only if there are such topics."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.metadata import MetadataImage, MirrorState

# For the states in which a mirrored partition needs an operator: what to say about its mirror.
_PROBLEMS = {
    MirrorState.FAILED: "has stopped copying, because the copies would no longer equal their source",
    MirrorState.PAUSED: "waits after a restore, because copying could delete restored records",
}


def mirror_findings(image: MetadataImage, may_name: Callable[[str], bool]) -> Iterator[Finding]:
    """For each mirror, one finding about its failed partitions, and one about those that wait after a restore."""
    stopped: dict[tuple[str, MirrorState], list[tuple[str, int]]] = {}
    for mirrored in image.mirror_topics.values():
        topic = image.topics_by_id.get(mirrored.topic_id)
        if topic is None:
            continue
        for index in range(len(topic.partitions)):
            state = mirrored.state_of(index)
            if state is MirrorState.FAILED or (state is MirrorState.PAUSED and mirrored.waits_after_restore):
                stopped.setdefault((mirrored.mirror, state), []).append((topic.name, index))
    for (mirror, state), partitions in sorted(stopped.items()):
        yield Finding(
            Kind.MIRROR_FAILED,
            Severity.WARNING,
            f"Mirror {mirror} {_PROBLEMS[state]}",
            "This says why, and what to do:",
            partitions=tuple(f"{topic}-{index}" for topic, index in sorted(partitions) if may_name(topic)),
            count=len(partitions),
            command=f"millstream mirrors status {mirror}",
        )
