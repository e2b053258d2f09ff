# The C types of fast_path.py.
cimport cython
from libc.stdint cimport int64_t

from millstream.broker.handlers.produce.pending cimport PendingProduce
from millstream.broker.log.replica.pending_batches cimport PendingBatches
from millstream.broker.network.connection cimport Connection
from millstream.protocol.produce_bytes cimport produce_response, read_produce

cdef int ACKS_ALL
cdef int64_t _LONG_REQUEST_BYTES_MIN
cdef object PIPELINED

cdef class FastProduce(PendingProduce):
    # `connection` has no C type, because the meter replaces it with a wrapper.
    cdef public object connection, deferred, frame
    cdef object correlation_id, encode, encoded
    cdef readonly Py_ssize_t partition_count
    cdef dict corrections
    cdef int64_t request_bytes, throttle_ms

    @cython.locals(place=Py_ssize_t, is_late=bint, partitions=dict, pending=PendingBatches, span=tuple)
    cdef list append_all(self, data, list batches, dict local, set written)
    cdef tuple _append_general(self, place, partition, data, tuple span, now_ms)
    cdef _find(self, topic, index)
    cpdef complete(self)

@cython.locals(spans=tuple, acks=int, batches=list, span=tuple, local=dict, request=FastProduce)
cpdef begin(services, Connection connection, encode, correlation_id, version, data, int64_t position, int64_t end)

cdef bint _may_write(authorizer, session, topic, dict partitions) except -1
