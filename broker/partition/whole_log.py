"""A partition's remote and local records as one log (KIP-405).

Ask this view, not the local log, whether a partition is empty, where it ends, or where two histories part. Without
tiered storage, it gives the answers of the local log.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass

from millstream.broker.log import LeaderEpochs, PartitionLog
from millstream.broker.metadata import RemoteLog


@dataclass(slots=True)
class WholeLog:
    local: PartitionLog
    remote: RemoteLog

    @property
    def start_offset(self) -> int:
        """The first offset from which consumers can read up to the end."""
        local, remote = self.local.log_start_offset, self.remote.start_offset
        return remote if remote is not None and remote < local <= self.remote.end_offset else local

    @property
    def end_offset(self) -> int:
        """The lowest offset that a new record may get."""
        return max(self.local.log_end_offset, self.remote.next_offset)

    @property
    def is_empty(self) -> bool:
        return self.remote.start_offset is None and not self.has_local_records

    @property
    def has_local_records(self) -> bool:
        return self.local.log_end_offset > max(self.local.log_start_offset, self.remote.log_start_offset)

    @property
    def leader_epochs(self) -> LeaderEpochs:
        local_start, local_epochs = self.local.log_start_offset, self.local.leader_epochs
        earlier = [entry for segment in self.remote.readable for entry in segment.epochs if entry[1] < local_start]
        return LeaderEpochs(earlier + local_epochs.entries) if earlier else local_epochs

    @property
    def shared_end_offset(self) -> int:
        """Where the local history parts from the remote one. Usually this is the end of the remote records."""
        log = self.local
        return shared_end_offset(
            self.remote, log.leader_epochs, log_start_offset=log.log_start_offset, log_end_offset=log.log_end_offset
        )

    def is_outdated(self, unclean_leader_epoch: int) -> bool:
        """Whether the local log lacks committed records that were uploaded or deleted, and has no newer ones."""
        log, remote = self.local, self.remote
        is_short = log.log_end_offset < remote.next_offset
        if log.log_start_offset == log.log_end_offset:
            return is_short
        last_epoch = log.leader_epochs.epoch_of(log.log_end_offset - 1)
        if not remote.segments:
            # A stored log may have new records of an unclean leader at the offsets of expired ones.
            return is_short and not 0 < unclean_leader_epoch <= last_epoch
        if last_epoch > remote.segments[-1].leader_epoch:
            return False
        return is_short or (last_epoch < unclean_leader_epoch and self.shared_end_offset < remote.end_offset)


def shared_end_offset(
    remote_log: RemoteLog, leader_epochs: LeaderEpochs, *, log_start_offset: int, log_end_offset: int
) -> int:
    """Returns the exclusive offset up to which the remote segments have the same records as a log.

    `leader_epochs` are those of the log. They show where two histories part, as between replicas (KIP-101). Records
    before the start of the log count as shared."""
    end_offset = remote_log.end_offset
    if end_offset <= log_start_offset:
        return end_offset
    if not remote_log.segments:
        return log_start_offset if log_end_offset < end_offset else end_offset
    entries = leader_epochs.entries
    end_offset = min(end_offset, log_end_offset)
    while end_offset > max(log_start_offset, remote_log.segments[0].start_offset):
        epoch, first_offset = _epoch_at(entries, end_offset - 1)
        remote_epoch, first_remote_offset = _epoch_at(_remote_epochs(remote_log, end_offset - 1), end_offset - 1)
        if epoch == remote_epoch:
            break
        # The local log and the remote segments have different epochs here. So their records differ at least from the
        # later of the two epochs' first offsets. Continue the comparison before that offset.
        end_offset = max(first_offset, first_remote_offset)
    return end_offset


def _remote_epochs(remote_log: RemoteLog, offset: int) -> Sequence[tuple[int, int]]:
    index = bisect_right(remote_log.segments, offset, key=lambda segment: segment.start_offset) - 1
    return remote_log.segments[index].epochs


def _epoch_at(epochs: Sequence[tuple[int, int]], offset: int) -> tuple[int, int]:
    """Returns the epoch in which `offset` was written, and its first offset."""
    index = bisect_right(epochs, offset, key=lambda entry: entry[1]) - 1
    return epochs[index] if index >= 0 else (-1, 0)
