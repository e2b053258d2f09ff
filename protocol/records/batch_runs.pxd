# The C types of batch_runs.py. A run's offsets stay below the end offset, so their sums cannot overflow.
cimport cython
from libc.stdint cimport int64_t

ctypedef (int64_t, int64_t, int64_t, int64_t, int64_t, int64_t) Fields

cdef int64_t CHECKED_FROM, LOG_OVERHEAD, RECORD_BATCH_HEADER_SIZE, _UINT32_COUNT
cdef bytes _BRIDGE
cdef bint _IS_COMPILED
cdef object crc32c, _unpack

@cython.locals(
    at=int64_t, count=int64_t, last_at=int64_t, end=int64_t, chained=bytearray, following=Fields, base_offset=int64_t,
    length=int64_t, epoch=int64_t, magic=int64_t, crc=int64_t, last_offset_delta=int64_t,
)
cpdef tuple verify_run(bytes data, int64_t offset, int64_t end_offset, int64_t leader_epoch, int64_t batches_max)

cdef Fields _read_header(bytes data, size_t at)

@cython.locals(first=int64_t)
cdef inline int64_t _uint32(bytes data, size_t at) except -1
@cython.locals(number=int64_t)
cdef inline int64_t _int32(bytes data, size_t at) except? -1

@cython.locals(index=size_t)
cdef inline int _write_link(bytearray chained, size_t at, int64_t crc, bytes bridge) except -1
