# The C types of fast_routes.py.
cimport cython
from libc.stdint cimport int64_t

cdef object _unpack_header_start

@cython.final
cdef class FastRoutes:
    cdef object _dispatch_general, _dispatch_measured, _on_failure, _route_of, _services
    cdef dict _routes

    @cython.locals(frame=bytes, client_id=bytes, position=int64_t)
    cpdef bint serve(self, connection, data, int64_t start, end) except -1

cdef _read_client_id(connection, data, start, end)
