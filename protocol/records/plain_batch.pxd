# The C types of plain_batch.py. Timestamps stay Python's integers, because their sums can exceed 64 bits.
cimport cython
from libc.stdint cimport int64_t

cdef int64_t _HEADER_BYTES, _CHECKED_FROM, _RECORDS_MAX
cdef object _unpack, _HEADERS_MAX, crc32c, INT64_MIN

@cython.locals(length=int64_t, magic=int, attributes=int, last_offset_delta=int64_t, count=int64_t)
cpdef tuple read_plain_batch(bytes data, int64_t start, int64_t end)

@cython.locals(bytes_left=int64_t, size=int64_t, header=tuple)
cpdef tuple read_intact_header(batches, int64_t start)

cdef tuple _walk_compressed(codec, block, int64_t count)
