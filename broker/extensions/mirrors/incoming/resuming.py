"""Resumes copies without a command: restored ones that lose no record, and failed ones whose source has recovered.

A copy fails when it differs from its source, or when the source does not have the topic. The cause can be temporary:
the source ran without its disk, or its address led to another cluster. So each refresh compares the last batch of a
failed copy with the source. The copy resumes in these cases:

- The source has the same batch. Then all earlier records are the same, too.
- Compaction has changed the batch, but the records match (`compacted_history.py`).
- The copy failed only because the topic was missing, and the source has since deleted the batch. Copying then resumes
  at the source's log start offset.
"""

from __future__ import annotations

import logging
import random
import time
from collections.abc import Collection, Sequence
from functools import partial

from millstream.broker.client.client import Client
from millstream.broker.client.comparing import end_alike
from millstream.broker.client.offsets import end_offsets
from millstream.broker.controller.mirrors import ResumeFailed, SetTopicState
from millstream.broker.extensions.mirrors.incoming.compacted_history import Side, have_same_history
from millstream.broker.extensions.mirrors.incoming.partition_states import DELETED, Report
from millstream.broker.extensions.mirrors.sync.context import MirrorRun, copies_of, is_another
from millstream.broker.extensions.mirrors.sync.remarks import name_first
from millstream.broker.extensions.mirrors.sync.steps import on_both
from millstream.broker.extensions.mirrors.verify.deletions import find_losses, loss_text
from millstream.broker.metadata import NO_LEADER, MirrorState
from millstream.broker.operations.mirror_settings import MirrorSettings
from millstream.protocol import TopicPartition

logger = logging.getLogger(__name__)

# How many partitions one refresh compares. Each takes two requests.
COMPARED_MAX = 500
# The time that one refresh may spend on comparing records of compacted partitions. The rest wait for the next refresh.
RECORDS_S_MAX = 5.0
UNPROVEN = (
    "after a compaction, nothing shows that the source still has the history of this copy. To copy it again, delete "
    "the topic here. To go on with this copy: `millstream mirrors recover {}`. Keys that were deleted at the source "
    "may then live on here"
)
RESTORED_TOPIC = "restored topic"
RESTORED_ADVICE = (
    "To keep them for good: `millstream mirrors failover {0}`. To give them up: `millstream mirrors resume {0} "
    "--accept-loss`"
)


async def resume_restored(run: MirrorRun, report: Report) -> bool:
    """Resume the copies that wait after a restore, unless they would lose records that the source has deleted since.

    Returns False if some could not be compared yet. Raises ClientError or KafkaError."""
    name = run.mirror.name
    waiting = {
        topic: [(topic, index) for index in range(len(run.image.topics_by_name[topic].partitions))]
        for topic, copy in copies_of(run.image, name).items()
        if copy.waits_after_restore
    }
    if not waiting:
        return True
    # The comparison has a time limit, so begin with other topics each time.
    compared = [topic for topic in random.sample(list(waiting), len(waiting)) if topic in run.source_topics]
    losses = await on_both(
        run, partial(find_losses, run.settings, [one for topic in compared for one in waiting[topic]])
    )
    copies, topic_ids, is_complete = copies_of(run.image, name), [], True
    for topic, partitions in sorted(waiting.items()):
        if losing := [one for one in partitions if losses.get(one)]:
            why = f"if it continues, {loss_text(losing[0], losses[losing[0]])}"
            run.skip(RESTORED_TOPIC, topic, f"{why}. {RESTORED_ADVICE.format(name)}")
        elif topic not in run.source_topics:
            why = "the source does not show it, or the mirror does not select it any more, so its records stay"
            run.skip(RESTORED_TOPIC, topic, f"{why}. {RESTORED_ADVICE.format(name)}")
        elif not all(one in losses for one in partitions):
            run.skip(RESTORED_TOPIC, topic, "it could not be compared with the source yet")
            is_complete = False
        elif topic in copies and copies[topic].waits_after_restore:  # a command may have come first
            topic_ids.append(copies[topic].topic_id)
    if topic_ids:
        await report(SetTopicState(name, topic_ids, MirrorState.MIRRORING))
        logger.info("mirror %s continues with %d restored topics, which lose no record by that", name, len(topic_ids))
    return is_complete


async def resume_failed(run: MirrorRun, report: Report) -> None:
    """Resume failed copies whose source has the same history again. Raises ClientError or KafkaError."""
    failed = failed_partitions(run)
    failed = random.sample(failed, min(len(failed), COMPARED_MAX))
    if not failed:
        return
    compacted = {name for name, _ in failed if "compact" in run.image.topic_configs(name).get("cleanup.policy", "")}
    comparison = _Comparison(run.settings, _absent_before(run), compacted)
    equal: dict[str, list[int]] = {}
    for topic, partition in await on_both(run, partial(comparison.equal_ones, failed)):
        equal.setdefault(topic, []).append(partition)
    if unproven := ["{}-{}".format(*one) for one in comparison.unproven]:
        run.skip("partition", name_first(unproven, "partitions"), UNPROVEN.format(run.mirror.name))
    for topic, partitions in equal.items():
        if topic in run.image.topics_by_name:
            logger.info("mirror %s goes on with %s: the source has its records again", run.mirror.name, topic)
            await report(ResumeFailed(run.mirror.name, run.image.topics_by_name[topic].topic_id, partitions))


def failed_partitions(run: MirrorRun) -> list[TopicPartition]:
    """The failed partitions that can be compared now: the source has their topic, and both sides a leader.

    Other partitions are left out, because ListOffsets would wait for them until a timeout and then fail for all."""
    image, found = run.image, []
    for name, mirrored in copies_of(image, run.mirror.name).items():
        topic, source = image.topics_by_name[name], run.source_topics.get(name)
        if source is not None and not is_another(mirrored, source):
            led_there = {each.partition_index for each in source.partitions if each.leader_id >= 0}
            led_here = [each.partition for each in topic.partitions if each.leader != NO_LEADER]
            found += [
                (topic.name, index)
                for index in led_here
                if index in led_there and mirrored.state_of(index) is MirrorState.FAILED
            ]
    return found


def _absent_before(run: MirrorRun) -> frozenset[str]:
    """The topics whose copies failed because the source did not list them, and that are back with the same topic id."""
    return frozenset(
        name
        for name, mirrored in copies_of(run.image, run.mirror.name).items()
        if (found := run.source_topics.get(name)) is not None and any(found.topic_id)
        if mirrored.reason == DELETED and mirrored.source_topic_id == found.topic_id
    )


class _Comparison:
    """Compares failed copies with their source.

    `absent_before`: topics that have only failed because the source did not show them.

    `unproven` collects compacted partitions whose source is at least as long as the copy, but whose common history
    could not be proven."""

    def __init__(self, settings: MirrorSettings, absent_before: Collection[str], compacted: Collection[str]) -> None:
        self._settings = settings
        self._absent_before = absent_before
        self._compacted = compacted
        self.unproven: list[TopicPartition] = []

    def equal_ones(self, partitions: Sequence[TopicPartition], source: Client, own: Client) -> list[TopicPartition]:
        """The partitions that have the same history on both sides, or no records."""
        records_until_s = time.monotonic() + RECORDS_S_MAX
        equal = []
        for one, end in end_offsets(own, partitions).items():
            original, copy = Side(source, self._settings.at_source(one)), Side(own, one)
            if not end or end_alike(copy, original, end):
                equal.append(one)
            elif one[0] in self._absent_before and original.start() >= end:
                equal.append(one)  # the source has deleted everything that was copied
            elif one[0] in self._compacted and time.monotonic() < records_until_s:
                if have_same_history(original, copy, end):
                    equal.append(one)
                elif original.end() >= end:
                    self.unproven.append(one)
        return equal
