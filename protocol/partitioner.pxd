# The C types of partitioner.py.
cimport cython
from libc.stdint cimport uint32_t

cdef uint32_t _MASK, _SEED, _MULTIPLIER

cpdef partition_of(bytes key, uint32_t partition_count)

@cython.locals(length=Py_ssize_t, at=Py_ssize_t, value=uint32_t, word=uint32_t)
cpdef uint32_t murmur2(bytes data) except? 0
