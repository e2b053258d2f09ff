# The C types of filtering.py. Offsets and timestamps stay Python's integers.
cimport cython

cdef Py_ssize_t _DIGEST_BYTES, _UNINTERRUPTED_RECORDS
cdef list _VARINTS

@cython.locals(index=Py_ssize_t, outline=tuple)
cpdef map_keys(list outlines, dict offsets)

@cython.locals(index=Py_ssize_t, outline=tuple, kept=list)
cpdef list keep_latest(list outlines, dict offsets)

@cython.locals(index=Py_ssize_t, outline=tuple, parts=list, start=Py_ssize_t, end=Py_ssize_t, delta=bytes)
cpdef tuple join_records(bytes block, list kept, base_timestamp)

cdef bytes _shortened(bytes key)

cdef bytes _varint(value)
