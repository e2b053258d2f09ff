# The C types of produce_bytes.py.
cimport cython
from libc.stdint cimport int64_t

cdef int _FLEXIBLE_SINCE, _LOG_START_SINCE, _RECORD_ERRORS_SINCE, _TOPIC_IDS_SINCE, _ZSTD_SINCE
cdef object _END, _FLEXIBLE_END, _FLEXIBLE_NO_ERRORS, _NO_ERRORS, _pack_header, _pack_result
cdef dict _ONE_BATCH

cdef int64_t _int16(bytes data, int64_t at) except? -1
cdef int64_t _int32(bytes data, int64_t at) except? -1

cpdef tuple read_produce(bytes data, int64_t position, int64_t end, int version)

@cython.locals(
    at=int64_t, topic_count=int64_t, name_size=int64_t, end_of_name=int64_t, partition_count=int64_t, size=int64_t,
    start=int64_t, heading_at=int64_t,
)
cdef tuple _read_fixed(bytes data, int64_t position, int64_t end, int version)

@cython.locals(
    at=int64_t, topic_count=int64_t, name_size=int64_t, partition_count=int64_t, size=int64_t, start=int64_t,
    low=int64_t, high=int64_t, heading_at=int64_t,
)
cdef tuple _read_flexible(bytes data, int64_t position, int64_t end, int version)

@cython.locals(length=int64_t, shift=int, at=int64_t, byte=int64_t)
cdef (int64_t, int64_t) _compact_length(bytes data, int64_t position)

cdef bint _is_zstd(bytes data, int64_t start, int64_t end) except -1

@cython.locals(parts=list, key=object)
cpdef bytes produce_response(int version, correlation_id, list results)
