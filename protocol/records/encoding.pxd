# The C types of encoding.py. Timestamps stay Python's integers, because their differences can exceed 64 bits.
cimport cython
from libc.stdint cimport int64_t, uint64_t

cdef int _NULL
cdef Py_ssize_t _UNINTERRUPTED_RECORDS

@cython.final
cdef class RecordEncoder:
    cdef readonly bytearray data
    cdef readonly list numbers
    cdef readonly Py_ssize_t bytes_max
    cdef readonly object base_timestamp, max_timestamp
    cdef object _timestamp
    cdef uint64_t _timestamp_zigzag

    @cython.locals(out=bytearray, start=Py_ssize_t, size=Py_ssize_t, name=str, longer=bytearray)
    cdef append(self, int64_t offset_delta, timestamp, key, value, headers)

@cython.locals(encoder=RecordEncoder, index=Py_ssize_t, delta=int64_t, last_delta=int64_t)
cpdef bytearray encode_records(list records, base_offset, base_timestamp)

@cython.locals(encoder=RecordEncoder, index=Py_ssize_t, size=Py_ssize_t, count=Py_ssize_t)
cpdef distribute(dict encoders, Py_ssize_t start, partitions, numbers, timestamps, keys, values, headers)

@cython.locals(zigzag=uint64_t)
cdef _put_field(bytearray out, data)

cdef _put(bytearray out, uint64_t zigzag)
