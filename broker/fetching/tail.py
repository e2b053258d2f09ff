"""Fast path of `Collector.read`, for a consumer at the end of its logs.

It applies if each partition with news is either quiet, or has only a few new records, all of which are in memory. No
limit cuts such a response short, and it has nothing to report but offsets and records. So it needs no pauses and no
message objects. Everything else, including every error, is left to the collector, which may begin at any point.
The collector also serves aborted transactions, quotas, a `min_bytes` above 1, and large responses.
"""

from __future__ import annotations

from millstream.broker.fetching.collector import Consumer, require_readable
from millstream.broker.fetching.session import FetchSession, Newest
from millstream.broker.fetching.sessions import COPIED_BYTES_MIN
from millstream.broker.partition.truncation import diverging_epoch
from millstream.protocol.errors import KafkaError
from millstream.wal import StorageError

# So many partitions are read and encoded without a pause.
NEWEST_PARTITIONS_MAX = 100
# The records of a response. They must stay below each limit on memory that the collector could have.
NEWEST_BYTES_MAX = COPIED_BYTES_MIN - 1


def read_tail(
    session: FetchSession, consumer: Consumer, version: int, is_committed: bool, max_bytes: int
) -> Newest | None:
    """Returns the partitions with new records, or None if a `Collector` must read. Hot path."""
    view = version, is_committed, None, consumer.permissions()
    if view != session.view or len(session.news) + len(session.unsent) > NEWEST_PARTITIONS_MAX:
        return None
    newest: Newest = {}
    free_bytes = max_bytes if max_bytes < NEWEST_BYTES_MAX else NEWEST_BYTES_MAX
    try:
        for target in [*session.news]:
            if not target.was_found:
                return None  # it may be denied, and the audit log must not get that twice
            request, end = target.request, target.end
            if end and end[0] == (request.fetch_offset, request.current_leader_epoch, request.last_fetched_epoch):
                session.became_quiet(target, end[1])
                continue
            partition = consumer.find(target)
            require_readable(partition, version, request)
            log, offset, high_watermark = partition.log, request.fetch_offset, partition.high_watermark
            if (
                not log.log_start_offset <= offset <= high_watermark
                or log.producer_snapshots.states is None
                or diverging_epoch(partition, request.last_fetched_epoch, offset).epoch != -1
            ):
                return None
            target.watch(partition)
            last_stable_offset = log.last_stable_offset(high_watermark)
            offsets = high_watermark, last_stable_offset, partition.log_start_offset
            end_offset = last_stable_offset if is_committed else high_watermark
            if offset >= end_offset:
                session.became_quiet(target, offsets)
                continue
            limit_bytes = request.partition_max_bytes
            records = log.read_newest(offset, end_offset, limit_bytes if limit_bytes < free_bytes else free_bytes)
            if records is None or (is_committed and log.aborted_transactions(offset, end_offset)):
                return None
            newest[target] = offsets, records
            target.end = (end_offset, request.current_leader_epoch, -1), offsets
            free_bytes -= len(records)
    except (KafkaError, StorageError):
        return None
    return newest
