# The C types of decoding.py. Offsets and timestamps stay Python's integers, because their sums can exceed 64 bits.
cimport cython
from libc.stdint cimport int64_t, uint64_t

cdef int _VARINT_BITS, _VARLONG_BITS
cdef uint64_t _VARINT_MASK, _VARLONG_MASK
cdef int64_t _UNINTERRUPTED_BYTES
cdef object INT64_MAX, INT64_MIN

@cython.final
cdef class _Cursor:
    cdef bytes data
    cdef int64_t size, at, offset_at, end, pause_at, count, records_left, offset_delta, last_offset_delta
    cdef int64_t timestamp_delta
    cdef object offset, base_offset, timestamp, base_timestamp
    cdef bint is_log_append_time

    @cython.locals(size=int64_t, timestamp_delta=int64_t, delta=int64_t)
    cdef bint begin_record(self) except -1

    @cython.locals(size=int64_t, start=int64_t, end=int64_t)
    cdef bytes read_field(self)

    @cython.locals(size=int64_t)
    cdef int64_t skip_field(self) except -2

    @cython.locals(count=int64_t)
    cdef int64_t read_header_count(self) except -1

    @cython.locals(_=int64_t, name=bytes)
    cdef list read_headers(self, int64_t count)

    @cython.locals(_=int64_t)
    cdef skip_headers(self, int64_t count)

    @cython.locals(zigzag=uint64_t, byte=uint64_t, shift=int, half=int64_t)
    cdef int64_t read_number(self, int bits) except? -2

cdef list _read_all(_Cursor cursor)

@cython.locals(cursor=_Cursor, offsets=list, timestamps=list, keys=list, values=list, headers=list, count=int64_t)
cpdef read_columns(bytes block, header, into, bint with_headers=*)

@cython.locals(cursor=_Cursor)
cpdef list read_outlines(bytes block, header)
