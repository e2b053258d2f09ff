"""The groups of an outgoing mirror: copies their settings, and their offsets after translating them."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import islice, zip_longest

from millstream.broker.client.client import Client, TopicPartition
from millstream.broker.client.comparing import Log, ProducedCopies
from millstream.broker.mirrors.group_offsets import GroupCopier
from millstream.broker.mirrors.group_settings import copy_group_settings
from millstream.broker.mirrors.outgoing_offsets import PartitionOffsets
from millstream.broker.mirrors.remarks import Skip
from millstream.broker.mirrors.settings import MirrorSettings
from millstream.protocol import ErrorCode, KafkaError

# How many records between two entries of the table are compared to translate one offset.
COMPARED_MAX = 200_000


class Translator:
    """Finds the offset at the target from which a group goes on. It is never too high, so no record is missed."""

    def __init__(
        self,
        settings: MirrorSettings,
        table: Mapping[TopicPartition, PartitionOffsets],
        skip: Skip,
        own: Client,
        target: Client,
    ) -> None:
        self._settings, self._table, self._skip = settings, table, skip
        self._own, self._target = own, target

    def __call__(self, partition: TopicPartition, offset: int) -> int | None:
        """None if nothing was copied yet. Raises ClientError or KafkaError."""
        offsets = self._table.get(partition)
        if offsets is None or (around := offsets.around(offset)) is None:
            return None if offsets is None else offsets.translate(offset)
        before, after = around
        translated, is_exact = before.target + before.records, False
        here, there = (
            Log(self._own, partition),
            Log(self._target, (self._settings.copy_name(partition[0]), partition[1])),
        )
        try:
            translated, is_exact = _follow(
                here, before.source + before.records, offset, there, translated, after.target
            )
        except KafkaError as error:
            if error.code is not ErrorCode.OFFSET_OUT_OF_RANGE:
                raise
        if not is_exact:
            why = f"the two sides have other records before it by now. A group gets some again, from {translated} on"
            self._skip("offset", f"{offset} in {here}", why)
        return translated


def _follow(here: Log, start: int, offset: int, there: Log, translated: int, end: int) -> tuple[int, bool]:
    """Read both sides in step, from `start` and `translated` on. Returns how far they are equal at the target, and
    whether that is up to `offset` here."""
    copies, produced = islice(there.records(translated, end), COMPARED_MAX), ProducedCopies(there)
    for record, copy in zip_longest(here.records(start, offset), copies):
        if record is None:
            break
        if copy is None or not produced.match(record, copy):
            return translated, False
        translated = copy.offset + 1
    return translated, True


def copy_groups(
    settings: MirrorSettings, table: Mapping[TopicPartition, PartitionOffsets], skip: Skip, own: Client, target: Client
) -> None:
    """Raises ClientError or KafkaError."""
    topics = {topic for topic, _ in table}
    try:
        copy_group_settings(settings, topics, skip, own, target)
    except KafkaError as error:
        skip("group settings", "all", str(error))
    copier = GroupCopier(settings, skip, topics, Translator(settings, table, skip, own, target))
    copier.copy_groups(own, target)
    copier.copy_share_groups(own, target)
