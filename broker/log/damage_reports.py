"""Logs and records damage that a read or a check has found in a segment.

The checks are in `segment_check.py`, and the repairs in `replication/`.
"""

from __future__ import annotations

import errno
import logging
from collections.abc import Sequence
from typing import Protocol

from millstream.broker.log.log_segments import LogSegments
from millstream.broker.log.segment import Damage, KnownDamage, Segment, offsets_text
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.wal import CorruptionError, StorageError

logger = logging.getLogger(__name__)


class DamagedLog(Protocol):
    """What a report needs from its log. `PartitionLog` implements it."""

    segments: LogSegments

    def suspect(self, offset: int) -> None: ...


def report_failed_read(log: DamagedLog, offset: int, error: StorageError) -> KafkaError:
    """Log a failed read, and have the segment checked if it may be damaged. Returns the error for the client."""
    is_damaged = isinstance(error, CorruptionError)
    if not isinstance(error, KnownDamage):
        logger.error("cannot read %s at offset %d: %s", log, offset, error)
        if is_damaged or is_unreadable(error):
            log.suspect(offset)
    code = ErrorCode.CORRUPT_MESSAGE if is_damaged else ErrorCode.KAFKA_STORAGE_ERROR
    return KafkaError(code, f"{log} cannot be read at offset {offset}: {error}")


def report_damage(log: DamagedLog, segment: Segment, damage: Sequence[Damage]) -> None:
    """Log and record the result of a check of `segment`. `damage` is empty if it is intact."""
    if tuple(damage) == segment.damage:
        return
    if damage:
        logger.error(
            "%s: found damaged bytes in %s, from byte %d on. The offsets %s are not sent until they are repaired",
            log,
            segment.log_path,
            damage[0].position,
            offsets_text(damage),
        )
    else:
        logger.warning("%s: %s is intact again", log, segment.log_path)
    try:
        log.segments.set_damage(segment, damage)
    except StorageError as error:
        logger.error("%s; after a restart, only the next check finds out whether %s is damaged", error, log)
    if damage:
        log.suspect(damage[0].start_offset)


def is_unreadable(error: StorageError) -> bool:
    """Whether `error` is an I/O error of the disk (EIO). Bytes that cannot be read count as damaged."""
    return isinstance(error.__cause__, OSError) and error.__cause__.errno == errno.EIO
