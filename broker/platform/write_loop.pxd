# The C types of write_loop.py.
cimport cython
from libc.stdint cimport int64_t, uint64_t
from posix.uio cimport iovec

ctypedef ssize_t (*Pwritev2)(int, const iovec *, int, int64_t, int) noexcept nogil

cdef uint64_t _STOP, _WRITE

@cython.final
cdef class WriteLoop:
    cdef readonly bint is_writing
    cdef Pwritev2 _pwritev2
    cdef int _begun, _descriptor, _ended, _error_number, _flags
    cdef bytes _data
    cdef iovec _buffer
    cdef int64_t _position, _written_bytes
    cdef double _took_s

    cpdef begin(self, int descriptor, bytes data, int64_t position, int flags)

    @cython.locals(messages=uint64_t)
    cpdef run(self)

    cdef void _write(self) noexcept nogil

@cython.locals(is_sent=bint)
cdef bint _send(int eventfd, uint64_t message) noexcept nogil

@cython.locals(messages=uint64_t)
cdef uint64_t _receive(int eventfd) noexcept nogil

@cython.locals(seconds=double)
cdef double _now_s() noexcept nogil
