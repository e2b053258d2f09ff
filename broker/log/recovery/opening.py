"""Opens the logs at the start and applies the journal to them. Logs that cannot be opened are offline, with a reason.

If the cause may be temporary (disk full, no free descriptor), the log can be opened later while the others are served.
`reopen` and another pass over the journal then do the same as the start. Files and journal entries are unchanged by
then: an offline log accepts no records, and the journal keeps its entries.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

from millstream.broker.log.checkpoint.checkpoint_files import CheckpointFiles
from millstream.broker.log.files.disk import Disk
from millstream.broker.log.files.journal_entries import APPEND, KINDS, REMOVED, RESTARTED, SYNCED, decode
from millstream.broker.log.files.own_files import METADATA_FILE, remove_partition
from millstream.broker.log.files.partition_directory import (
    UNKNOWN_CREATION,
    LogIdentity,
    decode_creation_id,
    decode_metadata,
    directory_name,
    encode_metadata,
)
from millstream.broker.log.files.recovery_point import record_starts
from millstream.broker.log.log_config import LogConfig
from millstream.broker.log.recovery.recovery import has_records, open_log
from millstream.broker.log.recovery.replaced_directories import ReplacedDirectories
from millstream.broker.log.recovery.replay import LogReplay
from millstream.broker.log.recovery.replayed_truncations import TRUNCATING, prepare_truncations
from millstream.broker.log.recovery.unsynced_tail import GIVE_UP, GIVE_UP_OR_KEEP, LaterSegments, MissingRecords
from millstream.broker.log.replica.partition_log import PartitionLog
from millstream.broker.log.segments.leader_epochs import FILE_NAME as LEADER_EPOCHS_FILE
from millstream.broker.log.segments.leader_epochs import StoredEpochs
from millstream.broker.log.segments.synced_entries import SyncedLog, SyncedLogs
from millstream.broker.platform.free_space import FreeSpace
from millstream.protocol import TopicIdPartition, TopicPartition
from millstream.wal import CorruptionError, Entry, StorageError, SyncFailed

logger = logging.getLogger(__name__)

# Disk space that a replay must leave free. Without space for the journal or the metadata log, the node would stop. The
# indexes, about 1% of the log, also use this space.
FREE_BYTES_MIN = 8 * 1024 * 1024
# The free space is read again after this many bytes.
FREE_SPACE_CHECK_BYTES = 1024 * 1024


class LogOpening:
    """Loads logs and replays the journal onto them.

    Call `load` for each partition, `apply` for the journal entries in order, then `finish`, which returns the complete
    logs."""

    def __init__(
        self,
        disk: Disk,
        files: CheckpointFiles,
        *,
        config_of: Callable[[str], LogConfig],
        opens_later: bool,
        new_creation_id: Callable[[], int],
    ) -> None:
        self._new_creation_id = new_creation_id
        self.offline: dict[TopicPartition, str] = {}
        # Offline partitions that may be opened later, with the known size of their journal entries in bytes.
        self.reopenable: dict[TopicPartition, int] = {}
        # Partitions whose directory was missing in an earlier run, and that an operator has put back since. The
        # checkpoint files still describe the substitute directory that the node used meanwhile.
        self.put_back: set[TopicIdPartition] = set()
        # Those among them whose oldest records an operator has given up, by removing the creation id.
        self.lost_starts: set[TopicIdPartition] = set()
        # What recovery does with valid records that follow a gap in a log.
        self.later_segments = LaterSegments.REMOVE
        # The SYNCED entries of the journal. Set before the logs are loaded, if the journal has any.
        self.synced = SyncedLogs()
        # Partitions with missing records, until `decide_later_segments` loads them or takes them offline.
        self._undecided: dict[TopicPartition, tuple[LogIdentity, MissingRecords]] = {}
        # Partitions for which this node created a new directory after the last checkpoint. The checkpoint files still
        # have the creation id of their former directory.
        self._begun_again: set[TopicIdPartition] = set()
        # Whether the replay removed records that are not in the journal, but may have been acknowledged. See
        # `_check_end`.
        self.has_cut_unjournalled = False
        # Logs whose directory an operator has put back. Each needs a journal entry that names its directory, because
        # the journal also has entries of the directory that had replaced it.
        self._returned_logs: list[PartitionLog] = []
        self._replaced = ReplacedDirectories(disk, files.directory, self._reserve_space)
        self.replaced_ends = self._replaced.ends
        # Partitions that have records in the journal, but no log.
        self.journalled_without_log: set[TopicIdPartition] = set()
        # Partitions that may have journal entries of any kind, but no log.
        self.mentioned_without_log: set[TopicIdPartition] = set()
        # Those of them that were deleted, as their last entry says.
        self.removed: set[TopicIdPartition] = set()
        self._disk = disk
        self._files = files
        self._config_of = config_of
        self._opens_later = opens_later
        self._replays: dict[TopicIdPartition, LogReplay] = {}
        self._directories: dict[TopicIdPartition, str] = {}
        # The directories that the checkpoint files name, by topic id and creation id.
        self._checkpointed: dict[tuple[bytes, int], str] = {}
        self._reserved_bytes = 0

    # --- opening -----------------------------------------------------------------------------------------------

    def in_order(self, partitions: Iterable[TopicPartition]) -> list[TopicPartition]:
        """Returns the partitions in the order in which to load them.

        If an operator has copied a directory to another name, the one that is loaded first is served. So partitions in
        the checkpoint files come first. Short names follow, because a copy usually has a longer name."""
        known = self._files.recovery_points
        return sorted(partitions, key=lambda key: (key not in known, 0 if key in known else len(key[0])))

    def load(self, topic: str, partition: int, clean: bool) -> None:
        key = (topic, partition)
        directory = f"{self._files.directory}/{directory_name(topic, partition)}"
        try:
            identity = self._identify(directory, topic, partition)
            if identity is None:
                self.opened(key)
                return
            id_partition = (identity.topic_id, partition)
            if (original := self._original_of(identity)) != directory:
                logger.warning(
                    "%s is a copy of %s, so it is not used: move it out of this directory", directory, original
                )
                return
            self._files.replace_outdated(self._disk, identity)
            described_creation = self._files.creation_ids.get(id_partition, UNKNOWN_CREATION)
            is_returned = described_creation not in (UNKNOWN_CREATION, identity.creation_id)
            described_start_offset = self._files.log_starts.get(key, 0)
            if is_returned:
                self.put_back.add(id_partition)
                # The journal may have dropped the substitute's entries up to its recovery point.
                if id_partition not in self._begun_again and (reached_offset := self._files.recovery_points.get(key)):
                    self.replaced_ends[id_partition] = reached_offset
                self._files.forget(key)
            recovery_point = self._files.recovery_points.get(key)
            synced = self.synced.find(identity) or SyncedLog()
            start_offset = max(self._files.log_starts.get(key, 0), synced.start_offset)
            is_put_back = is_returned and id_partition not in self._begun_again
            later_segments = _later_segments_of_returned(identity) if is_put_back else self.later_segments
            is_forgotten = recovery_point is None and not is_returned and self._was_checkpointed(directory)
            log, verified = open_log(
                self._disk,
                identity,
                self._config_of(topic),
                log_start_offset=start_offset,
                may_start_later=is_returned or is_forgotten,
                recovery_point=recovery_point or 0,
                empty_producers_until=self._files.empty_until.get(key, -1),
                epochs=StoredEpochs(
                    self._files.log_starts.get(key, 0), recovery_point or 0, self._files.epoch_checksums.get(key)
                ),
                clean=clean and recovery_point is not None,
                closed_bytes=self._files.closed_sizes.get(key),
                later_segments=LaterSegments.SET_ASIDE if is_forgotten else later_segments,
                synced=synced,
            )
            if recovery_point is None:
                # The log has had no checkpoint, so partition.metadata and the file names may only be in the page cache.
                path = f"{directory}/{METADATA_FILE}"
                self._disk.rewrite(path, self._disk.read_all(path), 0)
                log.mark_dirty()
        except MissingRecords as error:
            assert identity is not None, "without it, no record was looked for"
            self._undecided[key] = identity, error
            return
        except StorageError as error:
            self.refuse(key, error)
            return
        if is_returned and identity.creation_id == UNKNOWN_CREATION and log.log_start_offset > described_start_offset:
            self.lost_starts.add(id_partition)
        log.store_offsets_in(self._files)
        self._replays[id_partition] = LogReplay(
            log,
            verified,
            self._reserve_space,
            log.recovery_point,
            # The checkpoint files have no start offset for a directory that an operator has put back.
            log.log_start_offset if is_returned else start_offset,
            log.log_end_offset,
            described=described_creation if is_returned else UNKNOWN_CREATION,
            first_sequence=synced.sequence,
        )

    def _was_checkpointed(self, directory: str) -> bool:
        """Whether recovery relies on the journal, although a checkpoint may have removed this log's entries from it.

        The directory shows that even if the checkpoint files are lost: only a checkpoint writes its leader epochs."""
        return self.later_segments is LaterSegments.REMOVE and self._disk.exists(f"{directory}/{LEADER_EPOCHS_FILE}")

    def _original_of(self, identity: LogIdentity) -> str:
        """Returns the directory of which this one is a copy under another name, or else this directory."""
        creation = (identity.topic_id, identity.creation_id)
        if (identity.topic, identity.partition) in self._files.recovery_points:
            self._checkpointed[creation] = identity.directory
        elif identity.creation_id != UNKNOWN_CREATION and creation in self._checkpointed:
            return self._checkpointed[creation]
        return self._directories.setdefault((identity.topic_id, identity.partition), identity.directory)

    @property
    def lacks_records(self) -> bool:
        """Whether some log has missing records, and is neither loaded nor offline yet. See `decide_later_segments`."""
        return bool(self._undecided)

    def load_begun_again(self, entries: Iterable[Entry]) -> None:
        """Load the logs with missing records whose replica moved away and came back since the last checkpoint.

        Their directory only looks like one that an operator has put back: this node has created it. A power failure may
        have taken records from it that the journal did not need to have yet."""
        directories: dict[TopicIdPartition, int | None] = {}  # None: the replica moved away
        for entry in entries:
            if entry.kind in (REMOVED, RESTARTED):
                decoded = decode(entry.kind, entry.payload)
                creation_id = None if entry.kind == REMOVED else decoded.creation_id
                directories[decoded.topic_id, decoded.partition] = creation_id
        for key, (identity, _) in list(self._undecided.items()):
            id_partition = (identity.topic_id, identity.partition)
            if directories.get(id_partition, UNKNOWN_CREATION) in (None, identity.creation_id):
                self._begun_again.add(id_partition)
                del self._undecided[key]
                self.load(*key, False)

    def decide_later_segments(self, *, has_lost_power: bool) -> None:
        """Decide on the logs with missing records: load them if a power failure explains the gap, or take them offline.

        Call it after `load`, when it is known whether the power failed since records were written."""
        undecided, self._undecided = self._undecided, {}
        if has_lost_power and self.later_segments is LaterSegments.REFUSE:
            self.later_segments = LaterSegments.SET_ASIDE
            for key in undecided:
                self.load(*key, False)
            undecided, self._undecided = self._undecided, {}
        for key, (identity, error) in undecided.items():
            self._name_refused(identity)
            self.refuse(key, error)

    def _name_refused(self, identity: LogIdentity) -> None:
        """Write the creation id of a directory that could not be loaded to the checkpoint files, if they have none.

        An operator may remove the creation id to continue with the records that are left. That is only noticed if the
        checkpoint files have the id, and there may have been no checkpoint yet."""
        key = (identity.topic_id, identity.partition)
        if key in self._files.creation_ids or identity.creation_id == UNKNOWN_CREATION:
            return
        self._files.set_creation(key, identity.creation_id)
        try:
            self._files.name_directories(self._disk, [key])
        except StorageError as error:
            logger.warning("%s; the next checkpoint tries again", error)

    def _identify(self, directory: str, topic: str, partition: int) -> LogIdentity | None:
        """Read the identity of a log from its `partition.metadata`.

        Returns None if a crash interrupted the creation of the directory before any record was acknowledged. The
        directory is then removed."""
        path = f"{directory}/{METADATA_FILE}"
        try:
            data = self._disk.read_if_exists(path) or b""
            return LogIdentity(directory, topic, decode_metadata(data, path), partition, decode_creation_id(data))
        except CorruptionError as error:
            if has_records(self._disk, directory):
                raise CorruptionError(f"{error}; {GIVE_UP}") from error
            remove_partition(self._disk, directory)
            return None

    def topic_id_of_offline(self, topic: str, partition: int) -> bytes | None:
        """Returns the topic id of an offline partition's directory. None if it cannot be read, or during a replay."""
        path = f"{self._files.directory}/{directory_name(topic, partition)}/{METADATA_FILE}"
        if self.is_under_way:
            return None
        try:
            return decode_metadata(self._disk.read_if_exists(path) or b"", path)
        except StorageError:
            return None

    def loaded(self) -> None:
        """Remove the checkpoint entries of partitions that the start has not found. Call it after all logs are loaded.

        Durable after the next sync of the data directory."""
        loaded = {(replay.log.topic, replay.log.partition) for replay in self._replays.values()}
        self._files.forget_all_but({*loaded, *self.offline, *self._undecided})
        self._files.keep_closed_sizes(self._disk, self.offline)

    # --- the journal -------------------------------------------------------------------------------------------

    @property
    def has_returned(self) -> bool:
        """Whether a loaded directory is not the one in the checkpoint files, as after an operator has put it back."""
        return any(not replay.is_described for replay in self._replays.values())

    def find_entries_of_returned(self, entries: Iterable[Entry]) -> None:
        """For each directory that an operator has put back, find out whether the journal's first entries belong to it.

        While that directory was missing, the node used a substitute. If the journal has the RESTARTED entry that
        created the substitute, the entries before it belong to the original. Call this with the whole journal, before
        `apply`.

        A directory without a creation id may be that substitute itself, in which an operator keeps what is left. So
        the earlier entries do not apply to it if one of them removes records."""
        spared: set[PartitionLog] = set()
        for entry in entries:
            if entry.kind in TRUNCATING:
                decoded = decode(entry.kind, entry.payload)
                replay = self._replays.get((decoded.topic_id, decoded.partition))
                if replay is None or replay.is_described or replay.begins_later:
                    continue
                if entry.kind != RESTARTED:
                    if replay.log.creation_id == UNKNOWN_CREATION:
                        spared.add(replay.log)
                elif decoded.creation_id == replay.log.creation_id:
                    replay.begins_later = True
                elif decoded.creation_id == replay.described and replay.log not in spared:
                    replay.described = UNKNOWN_CREATION

    @property
    def is_under_way(self) -> bool:
        return bool(self._replays)

    def prepare_truncations(self, entries: Iterable[Entry]) -> None:
        """Call it with the whole journal, before `apply` gets the first truncation. See replayed_truncations.py."""
        refuses_gaps = self.later_segments is not LaterSegments.REMOVE
        prepare_truncations(self._disk, self._replays, entries, refuses_gaps=refuses_gaps)

    def apply(self, entry: Entry) -> bool:
        """Apply one journal entry. Returns whether it belonged to a loaded log. Entries of deleted logs are skipped."""
        if entry.kind not in KINDS:
            return False
        decoded = decode(entry.kind, entry.payload)
        key = (decoded.topic_id, decoded.partition)
        replay = self._replays.get(key)
        if replay is None:
            self.mentioned_without_log.add(key)
            (self.removed.add if entry.kind == REMOVED else self.removed.discard)(key)
            if entry.kind in (APPEND, REMOVED, SYNCED):
                self.journalled_without_log.add(key)
            return False
        if entry.sequence < replay.first_sequence:
            replay.note_directory(decoded)
            return True
        if replay.apply(decoded):
            return True
        if not replay.begins_later:
            self._replaced.apply(replay, decoded)
        return False

    def _name_directory(self, replay: LogReplay) -> None:
        """Let the next checkpoint record the creation id of this log's directory.

        The checkpoint files may still have the id of the partition's previous directory, if the node was killed soon
        after it created this one."""
        log = replay.log
        if replay.is_described:
            self._files.set_creation((log.topic_id, log.partition), log.creation_id)
        else:
            self._returned(replay)

    def _expect_more(self, log: PartitionLog) -> None:
        """With flush=os and flush=interval, assume that a directory that an operator has put back lacks records.

        The directory that replaced it may have had newer records, and in these modes the journal does not say how
        many."""
        key = (log.topic_id, log.partition)
        if key in self.put_back and self.later_segments is not LaterSegments.REMOVE:
            self.replaced_ends[key] = max(self.replaced_ends.get(key, 0), log.log_end_offset + 1)

    def _returned(self, replay: LogReplay) -> None:
        """Record a directory that an operator has put back, and give it a creation id if it has none.

        From now on, journal entries must be able to refer to it. A directory may have no creation id."""
        log = replay.log
        self.put_back.add((log.topic_id, log.partition))
        try:
            if log.creation_id == UNKNOWN_CREATION:
                log.creation_id = self._new_creation_id()
                metadata = encode_metadata(log.topic_id, log.creation_id)
                self._disk.write_atomically(f"{log.directory}/{METADATA_FILE}", metadata)
            self._files.set_creation((log.topic_id, log.partition), log.creation_id)
            self._returned_logs.append(log)
        except StorageError as error:
            replay.refused = error

    def take_returned(self) -> list[PartitionLog]:
        """Returns the logs whose directory an operator has put back and that need a journal entry. Clears that list."""
        returned, self._returned_logs = self._returned_logs, []
        return returned

    def journal_failed(self, error: StorageError) -> None:
        """Fail all replays: the journal could not be read to its end, so no replayed log is complete."""
        for replay in self._replays.values():
            replay.refused = replay.refused or error

    def finish(self) -> list[LogReplay]:
        """End the replays after the last journal entry. Returns the complete logs.

        A log goes offline if it could not apply an entry, or if records are missing at its end."""
        for log, error in self._replaced.finish().items():
            self._replays[log.topic_id, log.partition].refused = error
        replays, self._replays = self._replays, {}
        whole: list[LogReplay] = []
        for replay in replays.values():
            replay.finish()
            if replay.refused is None:
                self._name_directory(replay)
                self._expect_more(replay.log)
            if replay.refused is not None:
                self.refuse_log(replay.log, replay.refused, unapplied_bytes=replay.unapplied_bytes)
            elif replay.hole:
                hole = f"records are missing between the segments and the journal: {replay.hole}; {GIVE_UP_OR_KEEP}"
                self.refuse_log(replay.log, CorruptionError(hole))
            else:
                self._check_end(replay)
                whole.append(replay)
        self._record_new_starts(whole)
        return self._without_closed_sizes(whole)

    def _record_new_starts(self, whole: list[LogReplay]) -> None:
        """Without a journal, only its empty segment shows that a log had just dropped all records before a crash."""
        if self.later_segments is LaterSegments.REMOVE:
            return
        emptied = [each.log for each in whole if each.log.segments[0].base_offset == each.log.log_end_offset]
        try:
            record_starts(self._disk, [log.recovery for log in emptied])
        except StorageError as error:
            logger.warning("%s; the next checkpoint tries again", error)
            for log in emptied:
                log.mark_dirty()

    def _check_end(self, replay: LogReplay) -> None:
        """Warn if the replay has removed records that may have been acknowledged.

        With `flush=interval`, records are acknowledged before they are in the journal. If the journal has an earlier
        truncation of the log, the replay removes them and cannot restore them."""
        log = replay.log
        if self.later_segments is LaterSegments.REFUSE and log.log_end_offset < replay.found_end:
            self.has_cut_unjournalled = True
            logger.warning(
                "%s: the offsets %d to %d were removed, because the journal has an earlier truncation, but not these "
                "records",
                log,
                log.log_end_offset,
                replay.found_end - 1,
            )

    def _without_closed_sizes(self, whole: list[LogReplay]) -> list[LogReplay]:
        """Durably remove the log sizes that the last clean shutdown recorded, before these logs change.

        Otherwise the next start would compare a log with its outdated size, and report it as truncated."""
        keys = {(replay.log.topic, replay.log.partition) for replay in whole}
        if all(self._files.closed_sizes.get(key) is None for key in keys):
            return whole
        try:
            self._files.keep_closed_sizes(self._disk, self.offline.keys() - keys)
            self._disk.sync_directory(self._files.directory)
        except StorageError as error:
            for replay in whole:
                self.refuse_log(replay.log, error)
            return []
        return whole

    # --- offline logs ------------------------------------------------------------------------------------------

    def refuse_log(self, log: PartitionLog, error: StorageError, *, unapplied_bytes: int = 0) -> None:
        log.close(str(error))
        self.mentioned_without_log.add((log.topic_id, log.partition))
        self.refuse((log.topic, log.partition), error, unapplied_bytes=unapplied_bytes)

    def refuse(self, key: TopicPartition, error: StorageError, *, unapplied_bytes: int = 0) -> None:
        """Take a partition offline. Logged once, and again if it becomes clear that only a restart can help."""
        is_final = not self._opens_later or isinstance(error, (CorruptionError, SyncFailed))
        if key not in self.offline or (is_final and key in self.reopenable):
            until = " and will be opened when the disk allows it" if not is_final else ""
            if is_final and not isinstance(error, CorruptionError):
                until = " until this node is restarted, which applies the journal again"
            logger.error("partition %s-%d is offline%s: %s", *key, until, error)
        self.offline[key] = str(error)
        if is_final:
            self.reopenable.pop(key, None)
        else:
            self.reopenable[key] = unapplied_bytes

    def _reserve_space(self, size_bytes: int) -> None:
        if size_bytes > self._reserved_bytes:
            free_bytes = self._disk.free_bytes(self._files.directory) - FREE_BYTES_MIN
            self._reserved_bytes = min(free_bytes, max(size_bytes, FREE_SPACE_CHECK_BYTES))
            if size_bytes > self._reserved_bytes:
                raise StorageError(
                    f"the disk of {self._files.directory} is too full for the records in the journal and the "
                    f"{FREE_BYTES_MIN} bytes that must stay free; free disk space or shorten retention"
                )
        self._reserved_bytes -= size_bytes

    def partitions_that_fit(self) -> list[TopicPartition]:
        """Returns the partitions that may be opened now. They must fit into the free space, as far as their size is
        known."""
        if not self.reopenable:
            return []
        return self._fitting(self._disk.free_bytes(self._files.directory) - FREE_BYTES_MIN)

    @contextmanager
    def using_reserve(self, space: FreeSpace) -> Iterator[list[TopicPartition]]:
        """Yield the partitions whose replay has lacked space, but fits if the node's reserve replaces `FREE_BYTES_MIN`.

        Within the block, their replays have that space. Only for the start, when nothing else writes."""
        has_sizes = space.reserve.half_bytes and any(self.reopenable.values())
        keys = [key for key in self._fitting(space.room_for_replay()) if self.reopenable[key]] if has_sizes else []
        if keys:
            self._reserved_bytes = sum(self.reopenable[key] for key in keys)
            space.reserve.release(self._reserved_bytes)
        yield keys
        self._reserved_bytes = 0

    def _fitting(self, free_bytes: int) -> list[TopicPartition]:
        chosen: list[TopicPartition] = []
        for key, unapplied_bytes in self.reopenable.items():
            if unapplied_bytes <= free_bytes:
                free_bytes -= unapplied_bytes
                chosen.append(key)
        return chosen

    def ignore(self, key: TopicPartition) -> None:
        """Forget an offline directory that has no topic id, and whose name no replica of this node has."""
        if not self.is_under_way:
            logger.warning("%s is not a partition of this node, and is left alone", directory_name(*key))
            self.opened(key)

    def opened(self, key: TopicPartition) -> None:
        self.offline.pop(key, None)
        self.reopenable.pop(key, None)


def _later_segments_of_returned(identity: LogIdentity) -> LaterSegments:
    """Returns what recovery does with records after a gap, in a directory that an operator has put back.

    The journal cannot fill the gap, so the directory is refused. To accept the loss and continue with the records that
    are left, the operator removes its creation id."""
    return LaterSegments.SET_ASIDE if identity.creation_id == UNKNOWN_CREATION else LaterSegments.REFUSE
