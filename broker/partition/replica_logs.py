"""Opens, creates and deletes the logs of this node's replicas, as the metadata assigns them.

One log that cannot be opened must not affect the others. It is offline:

| cause | what happens |
|---|---|
| the start found damage or missing records | offline until it is copied again, or an operator has repaired it |
| the start could not open it (disk full, no file descriptors) | retried, after a replay of its journal entries |
| it could not be created or read after the start | retried |
| a sync failed | offline until it is copied again, or a restart |
| the start could not open it, with `flush=os` | the same as after a failed sync |

**A replica that comes back** gets a new directory, but the journal may still have entries of the former one. So the
journal first gets the entry that names the new directory, and that is only created when the entry is durable. Otherwise
a start after a crash could not tell it from a damaged directory that an operator has put back.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Container, Iterable, Sequence
from functools import partial

from millstream.broker.durability import Durability
from millstream.broker.event_loop.background import WorkerQueue
from millstream.broker.event_loop.callbacks import ignore
from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.event_loop.slices import Steps
from millstream.broker.log import LogConfig, LogManager, PartitionLog, TopicIdPartition, journal_entries
from millstream.broker.metadata import PartitionImage, RemoteLog, TopicImage
from millstream.broker.partition.replica_files import ReplicaFiles
from millstream.wal import StorageError, SyncFailed

logger = logging.getLogger(__name__)


class ReplicaLogs:
    def __init__(
        self,
        logs: LogManager,
        files: ReplicaFiles,
        *,
        node_id: int,
        durability: Durability,
        end_of_iteration: EndOfIteration,
        checkpoint_writes: WorkerQueue,
        on_named: Callable[[TopicIdPartition], None],
    ) -> None:
        """`on_named` is called for a replica that returns to this node, once the journal entry that names its new
        directory is durable. `open` can then create the log."""
        self._logs = logs
        self._files = files
        self._node_id = node_id
        self._durability = durability
        self._end_of_iteration = end_of_iteration
        # The replicas whose log could not be opened, and whether that is retried.
        self.offline: dict[TopicIdPartition, bool] = {}
        self._checkpoint_writes = checkpoint_writes
        self._on_named = on_named
        # The random ids of the directories that will be created for replicas that were on this node before. An id is in
        # `_announced` until its journal entry is durable, and in `_named` during the call of `on_named`.
        self._announced: dict[TopicIdPartition, int] = {}
        self._named: dict[TopicIdPartition, int] = {}
        # True until the first image is applied. Until then, a replica without a directory has lost it. Afterwards, such
        # a replica is newly assigned.
        self._is_starting = True
        # Logs that were created, but whose further set-up in `open` has not succeeded yet. The next `open` repeats it.
        self._unfinished: set[TopicIdPartition] = set()
        # Replicas whose directory was missing, and whose new directory's id must be written to the checkpoint files.
        self._to_name: list[TopicIdPartition] = []
        self._to_name_after_start: list[TopicIdPartition] = []

    def open(
        self, topic: TopicImage, assigned: PartitionImage, config: LogConfig, remote_log: RemoteLog | None
    ) -> PartitionLog | None:
        """Open the log of a replica, or create it if necessary.

        Returns None if the log is offline, or if it must not be created yet: because another replica may have its lost
        records (`ReplicaFiles.must_wait`), or because the journal entry for its new directory is not durable
        (`on_named` is called when it is).
        `remote_log` lists the partition's segments in object storage."""
        index, key = assigned.partition, (topic.topic_id, assigned.partition)
        is_absent = self._logs.find(*key) is None
        if is_absent and self._is_starting:
            self._files.missing.add(key)
        if self._files.must_wait(topic, assigned):
            return None
        is_new = is_absent or key in self._unfinished
        is_missing = is_new and (key in self._files.missing or key in self._logs.journalled_without_log)
        creation_id = self._named.pop(key, None)
        try:
            if is_absent and creation_id is None and self._comes_back(topic, assigned):
                self._announce(topic.name, key)
                return None
            self._announced.pop(key, None)
            log = self._logs.get_or_create(topic.name, topic.topic_id, index, config=config, creation_id=creation_id)
            if is_new:
                self._unfinished.add(key)
            _ = log.leader_epochs  # a leader needs them; reading them here keeps an error limited to this partition
            if is_new and config.compact and self._node_id not in assigned.isr:
                log.catch_up_source.begin_catch_up(assigned.leader)
            if is_missing and len(assigned.replicas) == 1 and remote_log is not None:
                # Continue after the records in object storage. Otherwise, new records would replace them.
                log.truncate_fully_and_start_at(remote_log.next_offset)
            if creation_id is not None:
                self._name_directory(key)
            elif is_missing or (is_new and self._logs.had_directory(key)):  # a mirror brings back a deleted topic's id
                self._journal_restart(log)
        except StorageError as error:
            self._open_failed(topic.name, key, error)
            return None
        self._unfinished.discard(key)
        if self.offline.pop(key, None) is not None:
            logger.warning("partition %s is online again", log)
        if is_missing:
            self._files.missing.discard(key)
            _log_missing_directory(log, assigned.replicas)
        return log

    def _open_failed(self, topic: str, key: TopicIdPartition, error: StorageError) -> None:
        if (topic, key[1]) in self._logs.offline:  # the start has logged the error
            self.offline[key] = self._logs.will_reopen(topic, key[1])
            return
        is_retriable = not isinstance(error, SyncFailed)
        if key not in self.offline:
            until = "; retrying until it can be opened" if is_retriable else ""
            logger.error("partition %s-%d is offline%s: %s", topic, key[1], until, error)
        self.offline[key] = is_retriable

    def wait_for_files(self, topic: str, index: int) -> Steps[None]:
        """Wait until this log can be created or deleted without a wait for the checkpoint files."""
        if (prepared := self._prepare_files(topic, index)) is not None:
            yield  # the first step of a metadata subscriber cannot wait for a future
            yield prepared

    def _prepare_files(self, topic: str, index: int) -> asyncio.Future[None] | None:
        work = self._logs.blocking_part(topic, index)
        return None if work is None else self._checkpoint_writes.submit(work)

    def note_deleted_topics(self, topic_ids: Container[bytes]) -> None:
        """The replicas of these topics are deleted instead of being set aside."""
        self._logs.deleted_topic_ids = topic_ids

    def set_aside_former(self, topics: Iterable[TopicImage]) -> Steps[None]:
        """Make room for new topics that have the names of those which were deleted while this node was down."""
        for topic in topics:
            for assigned in topic.partitions:
                is_here = self._node_id in assigned.replicas
                if is_here and self._logs.set_aside_former(topic.name, topic.topic_id, assigned.partition):
                    yield

    def _comes_back(self, topic: TopicImage, assigned: PartitionImage) -> bool:
        """Whether this replica is a follower that had a directory on this node before.

        Its new directory is only created once a durable journal entry has that directory's id. After a crash, the node
        can then distinguish it from a damaged directory that an operator has restored. A leader does not wait."""
        follows = assigned.leader != self._node_id and len(assigned.replicas) > 1
        is_offline = (topic.name, assigned.partition) in self._logs.offline
        return follows and not is_offline and self._logs.had_directory((topic.topic_id, assigned.partition))

    def _announce(self, topic: str, key: TopicIdPartition) -> None:
        if key in self._announced:
            return
        creation_id = self._announced[key] = self._logs.new_creation_id()
        payload = journal_entries.encode_restarted(*key, 0, creation_id)
        try:
            self._durability.append_durably(
                journal_entries.RESTARTED, payload, partial(self._is_announced, topic, key, creation_id)
            )
        except StorageError:
            del self._announced[key]
            raise

    def _is_announced(self, topic: str, key: TopicIdPartition, creation_id: int) -> None:
        if (prepared := self._prepare_files(topic, key[1])) is None:
            self._is_named(key, creation_id)
        else:
            prepared.add_done_callback(lambda _: self._is_named(key, creation_id))

    def _is_named(self, key: TopicIdPartition, creation_id: int) -> None:
        if self._announced.get(key) != creation_id:
            return  # the replica was elected meanwhile, and got another directory
        self._named[key] = self._announced.pop(key)
        try:
            self._on_named(key)
        finally:
            self._named.pop(key, None)

    def _journal_restart(self, log: PartitionLog) -> None:
        """Journal a RESTARTED entry for a replica that this node had before, but whose directory was missing.

        A directory is missing after a crash right after its creation, or because it was lost. The journal may still
        have the replica's former records. The RESTARTED entry keeps a replay from writing them over new ones."""
        payload = journal_entries.encode_restarted(log.topic_id, log.partition, log.log_start_offset, log.creation_id)
        key = (log.topic_id, log.partition)
        self._durability.append_durably(journal_entries.RESTARTED, payload, partial(self._name_directory, key))

    def _name_directory(self, key: TopicIdPartition) -> None:
        """Write the creation id of this replica's new directory to the checkpoint files, after this iteration.

        The creation id is a random number that distinguishes the directory from earlier ones of the same replica. The
        journal already has that id, if there is a journal.

        The ids of a new disk replace no others, so they wait for the end of the start, which writes the files once."""
        if self._is_starting and key not in self._logs.files.creation_ids:
            self._to_name_after_start.append(key)
            return
        if not self._to_name:
            self._end_of_iteration.add(self._name_directories)
        self._to_name.append(key)

    def _name_directories(self) -> None:
        keys, self._to_name = self._to_name, []
        self._checkpoint_writes.submit(self._logs.prepare_naming(keys))

    def delete(self, log: PartitionLog, now_ms: int) -> None:
        """Delete the log of a replica.

        The metadata has already confirmed the deletion. If the disk fails here, the directory stays until the next
        start."""
        key = (log.topic_id, log.partition)
        try:
            self._logs.delete(log, now_ms)
            # Journal the removal, so that a replay does not restore the records, even if the replica comes back later.
            self._logs.journalled_without_log.add(key)
            self._durability.append(journal_entries.REMOVED, [journal_entries.encode_removed(*key)], ignore)
        except StorageError as error:
            logger.error("%s is deleted, but its files stay until the next start: %s", log, error)

    def forget_offline(self, topic: TopicImage, assigned: PartitionImage, now_ms: int) -> None:
        """Delete or set aside an offline replica that was deleted or moved.

        The journal kept the replica's entries while it was offline, and may drop them after this."""
        key = (topic.topic_id, assigned.partition)
        if self.offline.pop(key, None) is None:
            return
        self._unfinished.discard(key)
        log = self._logs.find(*key)
        if log is not None:
            self.delete(log, now_ms)
            return
        try:
            self._logs.set_aside_offline(topic.name, topic.topic_id, assigned.partition)
        except StorageError as error:
            name = f"{topic.name}-{assigned.partition}"
            logger.error("%s is gone, but the journal keeps its entries until the next start: %s", name, error)

    def set_aside_failed(self, topic: TopicImage, index: int) -> None:
        """See `LogManager.set_aside_failed`."""
        self.offline.pop((topic.topic_id, index), None)
        self._unfinished.discard((topic.topic_id, index))
        self._logs.set_aside_failed(topic.name, topic.topic_id, index)

    def set_aside_strays(self, assigned: Container[TopicIdPartition]) -> None:
        """Set aside the replicas on disk that the metadata no longer assigns to this node, at the end of the start."""
        self._logs.set_aside_strays(assigned)
        self._files.forget_all_but(assigned)
        self._is_starting = False
        keys, self._to_name_after_start = self._to_name_after_start, []
        if keys:
            self._logs.name_directories(keys)


def _log_missing_directory(log: PartitionLog, replicas: Sequence[int]) -> None:
    """Log that the metadata has this partition, but the disk does not."""
    if len(replicas) > 1:
        logger.info("partition %s has no directory: copying its records from the leader", log)
    else:
        logger.info("partition %s has no directory, and begins at offset %d", log, log.log_start_offset)
