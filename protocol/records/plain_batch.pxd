# The C types of plain_batch.py. Timestamps stay Python's integers, because their sums can exceed 64 bits.
cimport cython
from libc.stdint cimport int64_t

ctypedef (
    int64_t, int64_t, int64_t, int64_t, int64_t, int64_t, int64_t, int64_t, int64_t, int64_t, int64_t, int64_t, int64_t
) Fields

cdef int64_t _HEADER_BYTES, _CHECKED_FROM, _RECORDS_MAX, _UINT32_COUNT
cdef bint _IS_COMPILED
cdef object _unpack, _HEADERS_MAX, crc32c, INT64_MIN, walk_records

@cython.locals(
    base_offset=int64_t, length=int64_t, magic=int, attributes=int, last_offset_delta=int64_t, count=int64_t,
    base_timestamp=object, max_timestamp=object, crc=object, header=Fields, _=int64_t,
)
cpdef tuple read_plain_batch(bytes data, int64_t start, int64_t end, bint needs_keys=*)

cpdef Fields read_header_fields(bytes data, int64_t at)

@cython.locals(bytes_left=int64_t, size=int64_t, header=tuple)
cpdef tuple read_intact_header(batches, int64_t start)

@cython.locals(first=int64_t)
cdef int64_t _uint32(bytes data, int64_t at) except -1
cdef int64_t _int32(bytes data, int64_t at) except? -1
cdef int64_t _int64(bytes data, int64_t at) except? -1

cdef tuple _walk_compressed(codec, block, int64_t count)
