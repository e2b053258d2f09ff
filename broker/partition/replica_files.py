"""Compares the files of this node with what the metadata expects of its replicas.

The metadata says which replicas have all acknowledged records. A directory may have been deleted since, or a file may
have lost its end. So the broker reports such replicas before it leads anything, and no empty log takes the place of a
missing one until another replica leads: see `controller/lost_replicas.py`.
A partition without another replica waits, too, but only if its directory is missing: no copy could restore a lost end.

A detected loss must outlast a restart. So the checkpoint file keeps the old high watermark of a replica that lost
records until the replica has all of them again. Otherwise the next start would find nothing missing.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Container, Iterable, Mapping

from millstream.broker.log import REWIND_GROUPS, LogManager, TopicIdPartition
from millstream.broker.metadata import (
    NO_LEADER,
    RECOVERED_EPOCH_MAX,
    MetadataImage,
    PartitionImage,
    ReplicaReport,
    ReplicaState,
    TopicImage,
    must_report_loss,
    power_failure_offset,
)
from millstream.broker.partition.high_watermark_file import incomplete_partitions
from millstream.broker.platform.stored_marks import FILES_LOST

logger = logging.getLogger(__name__)


class ReplicaFiles:
    """Tracks which replicas of this node have lost records, and reports them for the controller.

    `high_watermarks` are those that this node checkpointed before its restart. A log that ends earlier lost records."""

    def __init__(self, logs: LogManager, node_id: int, high_watermarks: Mapping[TopicIdPartition, int]) -> None:
        self._logs = logs
        self._node_id = node_id
        # An operator may have restored a partition's old directory after the node had created a new one in its place.
        # The restored log has lost records if it ends before the log in that new directory did, whose end may be beyond
        # the checkpointed high watermark.
        ends = {key: max(end, high_watermarks.get(key, 0)) for key, end in logs.replaced_ends.items()}
        expected = {**high_watermarks, **ends}
        # The replicas that have lost committed records, each with the offset that its log had reached before the loss.
        self.lost = {key: expected[key] for key in incomplete_partitions(logs.logs, expected)}
        # Those that have lost only their oldest records. An offset beyond the end makes the next start notice it, too.
        self._lost_starts = (logs.lost_starts & logs.logs.keys()) - self.lost.keys()
        self.lost |= {key: logs.logs[key].log_end_offset + 1 for key in sorted(self._lost_starts)}
        # Whether the checkpoint file still shows a loss that an election has accepted.
        self.needs_checkpoint = False
        # Replicas that had no directory at the start.
        self.missing: set[TopicIdPartition] = set()
        # The same until they are in sync. They get an empty log earlier, even if their leader has failed unnoticed.
        self._not_copied: set[TopicIdPartition] = set()
        # Partitions without a leader that have a replica here, with the leader epoch that this node has applied.
        self._leaderless: dict[TopicIdPartition, int] = {}
        # Partitions of which this follower has committed records that the leader lacks, each with that leader's epoch.
        self._ahead: dict[TopicIdPartition, int] = {}
        # Partitions whose leader epoch is below one in stored data, see `controller/used_epochs.py`.
        self._low_epochs: dict[TopicIdPartition, ReplicaReport] = {}
        # Whether the controller knows which replicas lost records, and has unfenced this broker.
        self._has_joined = False
        # `restore` and `recover` have listed the partitions that will be empty.
        self._is_restored = logs.disk.exists(f"{logs.data_directory}/{REWIND_GROUPS}")

    # --- changes ---------------------------------------------------------------------------------------------------

    def assigned(self, topic: TopicImage, assigned: PartitionImage) -> None:
        """Apply the changed metadata of a partition that has a replica on this node."""
        key = (topic.topic_id, assigned.partition)
        if not self._has_joined and self._logs.find(*key) is None:
            self._not_copied.add(key)
        if assigned.leader == NO_LEADER or (assigned.leader == self._node_id and self.must_wait(topic, assigned)):
            self._leaderless[key] = assigned.leader_epoch
            return
        self._leaderless.pop(key, None)
        if self._node_id not in assigned.isr:
            return
        self._not_copied.discard(key)
        if (reached_offset := self.lost.pop(key, None)) is not None:
            if assigned.leader == self._node_id and self._has_joined:
                self._accept_loss(key, reached_offset)
            self._lost_starts.discard(key)

    def _accept_loss(self, key: TopicIdPartition, reached_offset: int) -> None:
        self.needs_checkpoint = True
        log = self._logs.find(*key)
        if log is not None and log.log_end_offset < reached_offset and key not in self._logs.put_back:
            logger.error(
                "%s continues without the committed records %d to %d, and any later ones. Groups that have read them "
                "would skip new records: check their offsets",
                log,
                log.log_end_offset,
                reached_offset - 1,
            )

    def forget(self, key: TopicIdPartition) -> None:
        """Forget a replica that was deleted, or moved to another broker."""
        self.missing.discard(key)
        self._not_copied.discard(key)
        self._leaderless.pop(key, None)
        self.lost.pop(key, None)
        self._lost_starts.discard(key)
        self._ahead.pop(key, None)
        self._low_epochs.pop(key, None)

    def forget_topics(self, topic_ids: Iterable[bytes]) -> None:
        deleted = set(topic_ids)
        if deleted:
            self._forget_where(lambda key: key[0] in deleted)
            self._logs.forget_topics(deleted)

    def forget_all_but(self, assigned: Container[TopicIdPartition]) -> None:
        """Forget replicas that were deleted or moved while this node was down. Called once, after the start."""
        self._has_joined = True
        self._forget_where(lambda key: key not in assigned)

    def _forget_where(self, is_gone: Callable[[TopicIdPartition], bool]) -> None:
        for key in {*self.missing, *self._not_copied, *self._leaderless, *self.lost, *self._ahead, *self._low_epochs}:
            if is_gone(key):
                self.forget(key)

    def follower_is_ahead(self, key: TopicIdPartition, leader_epoch: int) -> None:
        """Record that this replica has committed records that its leader lacks."""
        self._ahead[key] = leader_epoch

    def follower_is_level(self, key: TopicIdPartition) -> None:
        """Withdraw `follower_is_ahead`, because the replica gives up those records."""
        self._ahead.pop(key, None)

    def report_used_epoch(self, key: TopicIdPartition, leader_epoch: int, used_epoch: int) -> bool:
        """Ask the controller to raise `leader_epoch` if it is below `used_epoch`. Returns whether this node asks."""
        is_too_low = leader_epoch < used_epoch <= RECOVERED_EPOCH_MAX
        if is_too_low:
            report = ReplicaReport(ReplicaState.EPOCH_TOO_LOW, leader_epoch, used_epoch)
            # A late call for an earlier leader epoch must not replace the report for the current one.
            self._low_epochs[key] = max(report, self._low_epochs.get(key, report))
        return is_too_low

    # --- queries ---------------------------------------------------------------------------------------------------

    def must_wait(self, topic: TopicImage, assigned: PartitionImage) -> bool:
        """Whether the missing log of this replica must not be created, because its records may exist elsewhere."""
        key = (topic.topic_id, assigned.partition)
        is_offline = (topic.name, assigned.partition) in self._logs.offline
        if is_offline or self._logs.find(*key) is not None or self._may_begin_empty(assigned):
            return False
        if assigned.leader == NO_LEADER:
            return True
        # Only an unclean election accepts a loss, and an only replica has no other election. Until this broker has
        # joined, the last unclean election may be older than the loss, so it does not count.
        is_unclean = assigned.unclean_leader_epoch == assigned.leader_epoch or len(assigned.replicas) == 1
        is_accepted = self._has_joined and is_unclean
        return assigned.leader == self._node_id and key in self.lost and not is_accepted

    def high_watermarks(self, current: dict[TopicIdPartition, int]) -> dict[TopicIdPartition, int]:
        """Returns the high watermarks to checkpoint: `current`, except for replicas that have lost records.

        Those keep their value from before the loss, so that the next start detects the loss again."""
        self.needs_checkpoint = False
        return current | self.lost

    def reports_at_start(self, image: MetadataImage) -> dict[TopicIdPartition, ReplicaReport]:
        """The reports for heartbeats before this broker is unfenced: replicas whose files are incomplete.

        A replica is reported only if `image` expects it to have all acknowledged records."""
        own = image.brokers.get(self._node_id)
        if own is not None and not own.fenced:
            # This broker is unfenced, so the controller already knows its losses. A replica without files was assigned
            # or elected since then and is still being created, so it must not be reported as lost.
            return self.reports(image)
        return {
            (topic.topic_id, assigned.partition): ReplicaReport(state, assigned.leader_epoch)
            for topic in image.topics_by_id.values()
            for assigned in topic.partitions
            if must_report_loss(image, assigned, self._node_id)
            if (state := self._state(topic, assigned)) not in (None, ReplicaState.WHOLE)
        }

    def reports(self, image: MetadataImage) -> dict[TopicIdPartition, ReplicaReport]:
        """The replica reports for a heartbeat: leaderless partitions, followers that are ahead, and low epochs."""
        self._low_epochs = {key: each for key, each in self._low_epochs.items() if _is_current(image, key, each)}
        found = dict(self._low_epochs)
        for key in (*self._leaderless, *self._ahead):
            topic = image.topics_by_id.get(key[0])
            if topic is None or key[1] >= len(topic.partitions):
                continue
            assigned = topic.partitions[key[1]]
            state = self._state(topic, assigned)
            if self._ahead.get(key) == assigned.leader_epoch and self._node_id in assigned.isr:
                state = ReplicaState.AHEAD_OF_LEADER
            elif key not in self._leaderless:
                continue
            elif assigned.leader == self._node_id and assigned.leader_epoch != self._leaderless[key]:
                continue  # this replica was just elected, and this node has not created its log yet
            elif self._is_offline(topic, assigned) and not must_report_loss(image, assigned, self._node_id):
                state = ReplicaState.OFFLINE
            elif state is not None:
                state = self._for_election(key, assigned, state)
            if state is not None:
                found[key] = self._report(key, state, assigned.leader_epoch)
        return found

    def _state(self, topic: TopicImage, assigned: PartitionImage) -> ReplicaState | None:
        """Returns the state of a replica's files. None if it is not known yet, or if no election depends on it."""
        key, name = (topic.topic_id, assigned.partition), (topic.name, assigned.partition)
        if self._logs.will_reopen(*name):
            return None
        log, is_offline = self._logs.find(*key), name in self._logs.offline
        had_records = key in self.lost or (log is None and key in self._logs.journalled_without_log)
        if len(assigned.replicas) == 1 and power_failure_offset(assigned) is None:
            if assigned.last_directory != FILES_LOST:
                is_missing = log is None and not is_offline and not self._may_begin_empty(assigned)
                return ReplicaState.LOST_RECORDS if had_records and is_missing else None
            had_records |= log is None  # the journal may have dropped the entries that showed it
        if had_records or is_offline:
            return ReplicaState.LOST_RECORDS
        may_be_new = assigned.last_directory == FILES_LOST and self._node_id not in assigned.eligible_replicas
        if log is None or (may_be_new and not log.log_end_offset):
            return ReplicaState.NEVER_WRITTEN
        return ReplicaState.WHOLE

    def _may_begin_empty(self, assigned: PartitionImage) -> bool:
        return self._is_restored and len(assigned.replicas) == 1 and not assigned.last_directory

    def _for_election(self, key: TopicIdPartition, assigned: PartitionImage, state: ReplicaState) -> ReplicaState:
        """Tell the losses apart where an election depends on it."""
        log = self._logs.find(*key)
        lacks_directory = log is None or (key in self._not_copied and not log.log_end_offset)
        if lacks_directory and power_failure_offset(assigned) is not None:
            return ReplicaState.NO_DIRECTORY if state is ReplicaState.LOST_RECORDS else ReplicaState.NEVER_WRITTEN
        if key in self._lost_starts and assigned.last_directory == FILES_LOST and self._node_id in assigned.isr:
            return ReplicaState.LOST_START
        return state

    def _is_offline(self, topic: TopicImage, assigned: PartitionImage) -> bool:
        """Whether only an operator can make this replica readable again."""
        name = (topic.name, assigned.partition)
        return name in self._logs.offline and not self._logs.will_reopen(*name)

    def _report(self, key: TopicIdPartition, state: ReplicaState, leader_epoch: int) -> ReplicaReport:
        log = self._logs.find(*key)
        if log is None:
            return ReplicaReport(state, leader_epoch)
        return ReplicaReport(state, leader_epoch, log.leader_epochs.latest, log.log_end_offset)


def _is_current(image: MetadataImage, key: TopicIdPartition, report: ReplicaReport) -> bool:
    topic = image.topics_by_id.get(key[0])
    return topic is not None and topic.partitions[key[1]].leader_epoch == report.leader_epoch
