# The C types of offset_waiters.py.
cimport cython

cdef object NO_ERROR

@cython.final
cdef class OffsetWaiters:
    cdef readonly object progress
    cdef object _queue
