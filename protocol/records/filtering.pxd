# The C types of filtering.py. `advance` keeps offsets below the end offset, so their sums cannot overflow.
cimport cython
from libc.stdint cimport int64_t, uint64_t

from millstream.protocol.records.key_table cimport KeyTable
from millstream.protocol.records.plain_batch cimport Fields, read_header_fields

cdef uint64_t _NULL, _VARINT_MASK, _VARLONG_MASK
cdef int _VARINT_BITS, _VARLONG_BITS
cdef int64_t _UNINTERRUPTED_RECORDS, CHECKED_FROM, COPIED_BYTES_MAX, LOG_OVERHEAD, RECORD_BATCH_HEADER_SIZE
cdef int64_t COMPRESSION_MASK, CONTROL_BIT, DELETE_HORIZON_BIT, LOG_APPEND_TIME_BIT, TRANSACTIONAL_BIT
cdef list _VARINTS
cdef object crc32c

@cython.final
cdef class BatchCursor:
    cdef readonly int64_t end, base_offset, last_offset, next_offset, base_timestamp, max_timestamp
    cdef readonly int64_t producer_id, producer_epoch, record_count
    cdef readonly bint is_compressed, is_transactional, is_control, has_delete_horizon, has_tombstones
    cdef object _decompressed_bytes_max
    cdef bytes _data, _block
    cdef list _kept
    cdef int64_t _leader_epoch, _end_offset, _start, _attributes, _block_end, _records_left
    cdef int64_t _record_at, _record_end, _offset_at, _delta, _last_delta, _key_at, _key_end
    cdef bint _is_tombstone

    cpdef load(self, bytes data, int64_t leader_epoch, int64_t end_offset)

    @cython.locals(
        data=bytes, start=int64_t, end=int64_t, checked_at=int64_t, header=Fields, base_offset=int64_t, length=int64_t,
        leader_epoch=int64_t, magic=int64_t, crc=int64_t, attributes=int64_t, last_offset_delta=int64_t,
        base_timestamp=int64_t, max_timestamp=int64_t, producer_id=int64_t, producer_epoch=int64_t, _=int64_t,
        record_count=int64_t,
    )
    cpdef bint advance(self) except -1

    cpdef header(self)

    cpdef bytes unchanged(self)

    cpdef map_keys(self, KeyTable table, bint only_tombstones)

    @cython.locals(order=int)
    cpdef int64_t select_latest(self, KeyTable table, bint drops_tombstones) except -1

    @cython.locals(old_base=object, new_base=object, max_delta=object)
    cpdef bytes filtered(self, delete_horizon_ms)

    @cython.locals(
        block=bytes, parts=list, is_copied=bint, max_delta=int64_t, delta=int64_t, piece_at=int64_t, piece_end=int64_t,
        index=int64_t, record_at=int64_t, encoded=bytes,
    )
    cdef tuple _join_selected(self, shift_ms)

    @cython.locals(size=uint64_t, zigzag=uint64_t, at=int64_t, half=int64_t)
    cdef int64_t _read_timestamp_delta(self, int64_t record_at) except? -2

    @cython.locals(at=int64_t)
    cdef _begin_records(self)

    @cython.locals(
        data=bytes, at=int64_t, end=int64_t, delta=int64_t, left=int64_t, size=uint64_t, number=uint64_t, _=uint64_t,
    )
    cdef bint _next_record(self) except -1

@cython.locals(zigzag=uint64_t, shift=int, byte=uint64_t)
cdef (uint64_t, int64_t) _read_zigzag(bytes data, int64_t at, int bits)

cdef bytes _varint(value)
