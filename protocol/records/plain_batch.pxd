# The C types of plain_batch.py. Timestamps stay Python's integers, because their sums can exceed 64 bits.
cimport cython
from libc.stdint cimport int64_t

cdef int64_t _HEADER_BYTES, _CHECKED_FROM, _RECORDS_MAX

@cython.locals(length=int64_t, magic=int, attributes=int, last_offset_delta=int64_t, count=int64_t)
cpdef tuple read_plain_batch(bytes data, int64_t start, int64_t end)

cdef tuple _walk_compressed(codec, block, int64_t count)
