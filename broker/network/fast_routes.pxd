# The C types of fast_routes.py.
cimport cython
from libc.stdint cimport int64_t

from millstream.broker.network.connection cimport Connection

cdef int64_t _int32(bytes data, int64_t at) except? -1

@cython.final
cdef class FastRoutes:
    cdef object _dispatch_general, _dispatch_measured, _read_header, _services
    cdef dict _routes

    cpdef dispatch(self, Connection connection, data, start, end)

    @cython.locals(frame=bytes, client_id=bytes, position=int64_t)
    cpdef serve(self, Connection connection, data, int64_t start, int64_t end)
