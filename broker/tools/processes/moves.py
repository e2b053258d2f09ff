"""Moves partitions between the processes of `serve --processes N` when N has changed.

    <data>/processes/spread-over        over how many processes the partitions are spread, as text

1. While all processes serve clients, a program moves the partitions (`broker.tools.cli.process_moves`).
2. The surplus processes stop, so that they cannot get new partitions. They keep running while one of their directories
   still has partition files: the program may not see all topics, and an operator may still need these files.
3. The program removes the stopped nodes from the cluster. If one still has a partition, they restart, back at step 1.
4. Their directories are removed.

A program that fails is started again. So is an unfinished step at the next start of the service.
"""

from __future__ import annotations

import logging
import os
import signal
from collections.abc import Sequence
from contextlib import suppress

from millstream.broker.config.node_settings import PROCESSES_DIRECTORY
from millstream.broker.tools.processes.child import Child
from millstream.broker.tools.processes.member import Member

logger = logging.getLogger(__name__)

MOVES_PROGRAM = "millstream.broker.tools.cli.process_moves"
SPREAD_FILE = "spread-over"
REMOVED_SUFFIX = "-removed"
# Bounds of the pause before MOVES_PROGRAM runs again after a failed attempt.
PAUSE_S_MIN, PAUSE_S_MAX = 5.0, 300.0


class Moves:
    """Moves partitions between processes after their number has changed, and then removes the surplus processes.

    `next_s` is the time of the next attempt, or None if no retry is scheduled."""

    def __init__(self, data_directory: str, count: int, *, has_former: bool, log_level: str) -> None:
        self._directory = os.path.join(data_directory, PROCESSES_DIRECTORY)
        self._path = os.path.join(self._directory, SPREAD_FILE)
        self._count = count
        self._log_level = log_level
        # A new cluster needs no moves: its partitions are spread over all processes when they are created.
        is_new = not os.path.exists(os.path.join(data_directory, "metadata"))
        self._is_needed = has_former or (not is_new and self._recorded() != count)
        self._is_recorded = False
        self._child: Child | None = None
        # Whether the surplus processes were asked to stop. The next step removes them from the cluster.
        self._removes = False
        self._pause_s = PAUSE_S_MIN
        self.next_s: float | None = None

    def _recorded(self) -> int:
        try:
            with open(self._path, encoding="ascii") as file:
                return int(file.read())
        except (OSError, ValueError):
            return 1

    def proceed(self, members: Sequence[Member], now_s: float) -> None:
        """Check whether the running step has ended, and start the next step if possible.

        Call this when all processes have served clients once, and then whenever something changes."""
        leaving = [member for member in members if member.plan.is_leaving]
        if self._child is not None:
            status = self._child.poll()
            if status is None:
                return
            self._child.channel.close()
            self._child = None
            self._ended(status, leaving, now_s)
        if not self._is_needed:
            self._record()
            return
        if self.next_s is not None and now_s < self.next_s:
            return
        self.next_s = None
        if self._removes:
            is_possible = not any(member.child for member in leaving)
        else:
            is_possible = all(member.started for member in members)
        if is_possible and members[0].started is not None:
            try:
                self._child = Child(MOVES_PROGRAM, "moves partitions")
            except OSError as error:
                logger.warning("the partitions cannot be moved now, and this is tried again: %s", error)
                self.next_s = now_s + self._pause_s
                return
            self._child.channel.send(
                settings=dict(members[0].plan.settings),
                address=members[0].started.between_brokers,
                log_level=self._log_level,
                staying=[member.plan.node_id for member in members if not member.plan.is_leaving],
                leaving=[member.plan.node_id for member in leaving],
                removes=self._removes,
            )

    def _ended(self, status: int, leaving: Sequence[Member], now_s: float) -> None:
        if status or (not self._removes and any(has_partitions(member) for member in leaving)):
            self.next_s = now_s + self._pause_s
            self._pause_s = min(2 * self._pause_s, PAUSE_S_MAX)
            if self._removes:
                self._removes = False
                for member in leaving:
                    member.start_at_s = now_s
        elif self._removes:
            for member in leaving:
                _remove_directory(member)
            self._is_needed = False
        elif leaving:
            self._removes = True
            for member in leaving:
                member.stop()
        else:
            self._is_needed = False

    def has_stopped(self, member: Member) -> bool:
        """Whether the process has ended because it is no longer wanted."""
        return self._removes and member.plan.is_leaving

    def stop(self) -> None:
        """Kill the program that moves partitions. The next start of the service continues its work.

        Moves that have begun go on when their nodes run again."""
        if self._child is not None:
            self._child.send(signal.SIGKILL)

    def _record(self) -> None:
        if self._is_recorded:
            return
        self._is_recorded = True
        remove_remains(self._directory)
        if self._count > 1:
            # A failed write is harmless: the next start then checks all partitions again.
            with suppress(OSError), open(self._path, "w", encoding="ascii") as file:
                file.write(f"{self._count}\n")


def remove_remains(directory: str) -> None:
    """Remove the leftover files of processes that have left the cluster, and `directory` itself if it is then empty."""
    with suppress(OSError):
        for name in os.listdir(directory):
            if name.endswith(REMOVED_SUFFIX) and name.removesuffix(REMOVED_SUFFIX).isdecimal():
                _remove_node_files(os.path.join(directory, name))
            elif name == SPREAD_FILE:
                os.remove(os.path.join(directory, name))
        os.rmdir(directory)


def has_partitions(member: Member) -> bool:
    """Whether the member's directory has files of partitions that were not deleted. Logs the first one.

    True if the directory exists, but cannot be read now."""
    # Imported late: a supervisor rarely needs it.
    from millstream.broker.log import METADATA_FILE, is_deleted_partition

    directory = member.plan.directory
    try:
        names = sorted(os.listdir(directory))
    except FileNotFoundError:
        return False
    except OSError as error:
        logger.warning("%s is no longer wanted, but stays, because its directory cannot be read: %s", member, error)
        return True
    for name in names:
        if not is_deleted_partition(name) and os.path.exists(os.path.join(directory, name, METADATA_FILE)):
            logger.warning(
                "%s is no longer wanted, but stays, because %s has records. If the cluster has this partition, the "
                "nodes may not see it: add their user to super.users. Otherwise, move the directory elsewhere",
                member,
                os.path.join(directory, name),
            )
            return True
    return False


def _remove_directory(member: Member) -> None:
    """Remove the data directory of a node that has left the cluster, unless it still has partitions.

    It is renamed first, so that a later start does not take a half-removed directory for a node."""
    if has_partitions(member):
        return
    directory = member.plan.directory
    removed = directory + REMOVED_SUFFIX
    try:
        _remove_node_files(removed)
        os.rename(directory, removed)
        _remove_node_files(removed)
    except OSError as error:
        logger.warning("the empty directory of %s could not be removed: %s", member, error)
        return
    logger.info("%s has left the cluster, and its partitions are on the other processes", member)


def _remove_node_files(directory: str) -> None:
    """Remove what a node without partitions has made in its data directory, and that if it is then empty."""
    # Imported late: a supervisor rarely needs them.
    from millstream.broker.log import (
        is_deleted_partition,
        is_node_file,
        is_partition_file,
        name_foreign,
        parse_directory_name,
    )
    from millstream.broker.metadata_log import is_metadata_log_file
    from millstream.wal import OsFilesystem, is_journal_file, remove_own_files

    if not os.path.isdir(directory):
        return
    filesystem = OsFilesystem()
    for name in os.listdir(directory):
        if is_deleted_partition(name):
            remove_own_files(filesystem, f"{directory}/{name}", is_partition_file)
        elif parse_directory_name(name) is not None:
            with suppress(OSError):
                os.rmdir(f"{directory}/{name}")  # it is empty if its creation was interrupted
    remove_own_files(filesystem, f"{directory}/journal", is_journal_file)
    remove_own_files(filesystem, f"{directory}/metadata", is_metadata_log_file)
    name_foreign(directory, remove_own_files(filesystem, directory, is_node_file))
