# The C types of pending_batches.py. Offsets stay Python's integers, because their sums can exceed 64 bits.
cimport cython
from libc.stdint cimport int64_t

from millstream.protocol.records.plain_batch cimport Fields, read_header_fields, read_plain_batch

cdef int64_t _UNKNOWN, CHECKED_FROM, COPIED_BYTES_MAX, LOG_OVERHEAD, PLAIN_BATCH_BYTES_MIN, RECORD_BATCH_HEADER_SIZE
cdef int64_t BATCHES_KEPT, CONTROL_BIT, TRANSACTIONAL_BIT
cdef object crc32c, pack_unchecked

@cython.final
cdef class PendingBatches:
    cdef readonly list buffers
    cdef readonly int64_t count, size_bytes
    cdef public int64_t leader_epoch, roll_timestamp, segment_bytes_left
    cdef public object end_offset
    cdef list _indexed
    cdef bint _needs_keys
    cdef int64_t _index_interval_bytes, _merged_bytes, _plain_batch_bytes_max, _unindexed_bytes
    cdef int64_t _indexed_timestamp, _timestamp_after_max_ms
    cdef object _last_offset_max, _newest_merged_offset, _producers

    cpdef bint fits(self, last_offset, int64_t size, int64_t timestamp) except -1

    cpdef list to_index(self)

    @cython.locals(distance=int64_t)
    cpdef add(self, last_offset, int64_t size, int64_t timestamp, head=*, rest=*)

    @cython.locals(size=int64_t, plain=tuple, timestamp=int64_t, is_too_new=bint)
    cpdef append_plain(self, bytes data, int64_t start, int64_t end, int64_t leader_epoch, int64_t now_ms)

    @cython.locals(
        position=int64_t, end=int64_t, copy=bytes, at=int64_t, header=Fields, base_offset=object, timestamp=int64_t,
        length=int64_t, size=int64_t, epoch=int64_t, magic=int64_t, crc=int64_t, checksum=int64_t, _=int64_t,
        attributes=int64_t, last_positions=dict, needed=set, positions=list,
    )
    cpdef int64_t append_run(self, records, int64_t start, int64_t latest_epoch) except -1
