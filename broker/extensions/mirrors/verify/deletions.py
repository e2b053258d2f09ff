"""Predicts which records `create --existing`, `recover` and a restored mirror delete here, by reading both clusters.

The leaders decide later, with the same leader epochs (`mirrored_partition.py`).
"""

from __future__ import annotations

import time
from collections.abc import Sequence

from millstream.broker.client.client import Client
from millstream.broker.client.comparing import Log
from millstream.broker.client.consumer import fetch_batch
from millstream.broker.client.errors import check
from millstream.broker.client.mirrors import NOT_CHECKED
from millstream.broker.client.offsets import end_offsets, epoch_end, first_offsets
from millstream.broker.metadata import name_partitions
from millstream.broker.operations.mirror_settings import MirrorSettings
from millstream.protocol import ErrorCode, KafkaError, TopicPartition
from millstream.protocol.records import BatchHeader, read_batch_header

# The partitions that are left after this time are reported as not checked.
COMPARING_S_MAX = 20.0


def planned_deletions(
    settings: MirrorSettings, partitions: Sequence[TopicPartition], source: Client, own: Client
) -> list[str]:
    """A sentence for each partition that loses records. Raises ClientError or KafkaError."""
    losses = find_losses(settings, partitions, source, own)
    sentences = [f"{loss_text(one, lost)}." for one, lost in losses.items() if lost]
    if unchecked := set(partitions).difference(losses):
        names = name_partitions(["{}-{}".format(*one) for one in sorted(unchecked)])
        sentences.append(f"{NOT_CHECKED}: {names} may lose records that the source lacks.")
    return sentences


def loss_text(partition: TopicPartition, lost: Sequence[range]) -> str:
    offsets = " and ".join(f"{part[0]} to {part[-1]}" for part in lost)
    return f"{partition[0]}-{partition[1]} loses the offsets {offsets}, whose records the source lacks"


def find_losses(
    settings: MirrorSettings, partitions: Sequence[TopicPartition], source: Client, own: Client
) -> dict[TopicPartition, list[range]]:
    """The offsets that each partition loses. Partitions that could not be compared are left out.

    Raises ClientError or KafkaError."""
    until_s = time.monotonic() + COMPARING_S_MAX
    at_source = {one: settings.at_source(one) for one in own.with_leader(partitions)}
    starts, ends = first_offsets(own, at_source), end_offsets(own, at_source)
    led = source.with_leader(at_source.values())
    source_starts, source_ends = first_offsets(source, led), end_offsets(source, led)
    losses = {}
    for one, there in at_source.items():
        if there not in source_starts or time.monotonic() > until_s:
            continue
        here = range(starts[one], ends[one])
        both = range(max(here.start, source_starts[there]), min(here.stop, source_ends[there]))
        try:
            shared = _shared(Log(own, one), Log(source, there), both)
            if shared and shared.stop < here.stop:  # batches are deleted whole
                shared = range(shared.start, min(shared.stop, _batch_at(Log(own, one), shared.stop).base_offset))
        except KafkaError:
            continue
        lost = [range(here.start, shared.start), range(shared.stop, here.stop)] if shared else [here]
        losses[one] = [part for part in lost if part]
    return losses


def _shared(ours: Log, theirs: Log, offsets: range) -> range:
    """The first part of `offsets`, in which both logs have the same history (KIP-101, KIP-279)."""
    end = offsets.stop
    while end > offsets.start:
        epoch = _batch_at(ours, end - 1).partition_leader_epoch
        if epoch < 0:
            break
        their_epoch, their_end = epoch_end(theirs.client, theirs.partition, epoch)
        if their_epoch == epoch:
            return range(offsets.start, min(end, their_end))
        end = min(end - 1, epoch_end(ours.client, ours.partition, epoch - 1)[1])
    return range(offsets.start, end)


def _batch_at(log: Log, offset: int) -> BatchHeader:
    data = fetch_batch(log.client, log.partition, offset)
    check(data.error_code, None, about=str(log))
    if not data.records:
        raise KafkaError(ErrorCode.OFFSET_NOT_AVAILABLE, "the object store has not answered in time")
    return read_batch_header(data.records)
