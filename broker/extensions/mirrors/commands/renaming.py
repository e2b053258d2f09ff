"""Gives a merging mirror another name. It keeps its progress, so the centre gets no record under both names.

`outgoing/former_names.py` describes how the mirror continues.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from millstream.broker.controller.mirrors import RenameMirror, SentChange
from millstream.broker.extensions.mirrors.commands.status import describe_one
from millstream.broker.extensions.mirrors.mirrors import Mirrors
from millstream.broker.extensions.mirrors.outgoing.sent_topics import rivals, sent_topics
from millstream.broker.metadata import MetadataImage, Mirror, SentProgress
from millstream.broker.operations.mirror_settings import RENAMED_FROM
from millstream.broker.operations.site_schemas import is_merging
from millstream.protocol.errors import ErrorCode, KafkaError

# Stands for the end of a partition whose leader does not answer.
UNKNOWN_END_OFFSET = 2**63 - 1


def renamed_mirror(image: MetadataImage, new: Mirror, declared: Collection[str] | None) -> Mirror | None:
    """The mirror that gets the name of `new`, if there is one.

    That is the one in `mirror.renamed.from`. For an entry of a set-up file, whose mirrors are `declared`, it is also
    the one that has left the file, and whose topics the entry merges into the same centre."""
    if not is_merging(new.settings):
        return None
    named = [image.mirrors[name] for name in former_names(new.settings) if name in image.mirrors and name != new.name]
    if named:
        return named[-1]
    if declared is None:
        return None
    others = rivals(image, new)
    if len(others) == 1 and others[0].name not in declared:
        return others[0]
    return None


def former_names(settings: Mapping[str, str]) -> list[str]:
    return [name.strip() for name in settings.get(RENAMED_FROM, "").split(",") if name.strip()]


def renamed_settings(former: Mirror, new: Mirror) -> dict[str, str]:
    """As with any change of a mirror, the settings that `new` lacks stay."""
    names = dict.fromkeys([*former_names(former.settings), *former_names(new.settings), former.name])
    return {**former.settings, **new.settings, RENAMED_FROM: ",".join(name for name in names if name != new.name)}


async def rename(mirrors: Mirrors, former: Mirror, name: str, settings: dict[str, str]) -> None:
    """Raises KafkaError."""
    status, image = await describe_one(mirrors, former.name), mirrors.services.metadata.image
    measured = {(topic.name, each.partition): each for topic in status.topics for each in topic.partitions}
    stored, ends = image.sent_offsets.get(former.name, {}), []
    for topic in sent_topics(former.settings, image):
        for index in range(len(topic.partitions)):
            partition = measured.get((topic.name, index))
            if partition is None or partition.lag is None:
                next_offset, end_offset = 0, UNKNOWN_END_OFFSET
            else:
                next_offset, end_offset = partition.source_end_offset - partition.lag, partition.source_end_offset
            progress = None if (topic.topic_id, index) in stored else SentProgress(next_offset)
            ends.append(SentChange(topic.topic_id, index, progress, renamed_end_offset=end_offset))
    await mirrors.change(RenameMirror(former.name, name, settings, ends))


def require_all_topics(image: MetadataImage, former: Mirror, new: Mirror) -> None:
    """Raises KafkaError if nobody would send some topic after the renaming."""
    before, after = ({topic.name for topic in sent_topics(mirror.settings, image)} for mirror in (former, new))
    if left_out := before - after:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST,
            f"{former.name} also sends {min(left_out)}, so it cannot be renamed. Give both the same topics",
        )
