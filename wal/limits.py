"""Journal profiles: limits for commit size, segment size and spare segments.

The limits are upper bounds: a commit never waits to fill up. It contains the entries that were queued while the
previous sync ran. Larger profiles need fewer syncs under heavy load, but use more memory and disk space, and their
longest commits take longer.

    profile   commit       entries   segment    spares   minimum disk space between checkpoints
    low         1 MiB          512     16 MiB     1       32 MiB   a laptop, a container with little disk
    medium      8 MiB        4,096     64 MiB     1      128 MiB   the default
    high       32 MiB       16,384    256 MiB     1      512 MiB   many producers of large batches
    ultra     128 MiB       65,536      1 GiB     1        2 GiB   bulk load on a fast disk

On a small disk, segments are smaller than the profile says, down to those of `low`.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

_MIB = 1 << 20
_BUSY_SPARES_MIB = 256
# A segment takes at most this part of its disk.
_SEGMENTS_PER_DISK_MIN = 16


@dataclass(frozen=True, slots=True, kw_only=True)
class JournalLimits:
    """Size limits of one journal.

    A commit ends with the entry that reaches `commit_bytes_max` or `commit_entries_max`, so it may exceed
    `commit_bytes_max` by one entry. A commit larger than `segment_bytes` gets its own segment. A commit that overlaps
    another begins no segment, so it may end beyond `segment_bytes`.
    """

    commit_bytes_max: int
    commit_entries_max: int
    segment_bytes: int
    # The maximum number of spares: files of trimmed segments that are kept for new segments to overwrite. Overwriting
    # is faster than extending a file, because the file system has no metadata to record. posix_fallocate does not help:
    # the first write to a block that it allocated still changes metadata. Before any segment is trimmed,
    # `Journal.prepare` creates a spare by filling a new file with zeros.
    spare_segments_max: int
    # If the disk has room, a trim keeps up to this many spares, because a busy journal fills several segments before
    # the next trim. That one removes those which were not needed.
    busy_spares_max: int = 0

    @staticmethod
    def named(profile: str) -> JournalLimits:
        """Return the limits of profile `low`, `medium`, `high` or `ultra`. Raises ValueError for any other name."""
        if profile not in PROFILES:
            raise ValueError(f"unknown journal profile {profile!r}; choose one of {', '.join(PROFILES)}")
        return PROFILES[profile]

    def for_disk(self, total_bytes: int) -> JournalLimits:
        """These limits, with segments that leave most of a small disk to others."""
        fitting_bytes = max(total_bytes // _SEGMENTS_PER_DISK_MIN // _MIB * _MIB, PROFILES["low"].segment_bytes)
        return replace(self, segment_bytes=min(self.segment_bytes, fitting_bytes))


def _profile(commit_mib: int, entries: int, segment_mib: int) -> JournalLimits:
    return JournalLimits(
        commit_bytes_max=commit_mib * _MIB,
        commit_entries_max=entries,
        segment_bytes=segment_mib * _MIB,
        spare_segments_max=1,
        busy_spares_max=_BUSY_SPARES_MIB // segment_mib,
    )


PROFILES: dict[str, JournalLimits] = {
    "low": _profile(1, 512, 16),
    "medium": _profile(8, 4096, 64),
    "high": _profile(32, 16_384, 256),
    "ultra": _profile(128, 65_536, 1024),
}

DEFAULT_LIMITS = PROFILES["medium"]
